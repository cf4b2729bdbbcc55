package storage

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

// F33: whatever happens to CURRENT or the manifest, the store opens automatically, and reports any
// missing data.
func TestCorruptCurrentOrManifest(t *testing.T) {
	for _, clean := range []bool{true, false} {
		for name, damage := range map[string]func(db string) error{
			"CURRENT removed": func(db string) error {
				return errors.Join(os.Remove(filepath.Join(db, "CURRENT")), ignoreMissing(os.Remove(filepath.Join(db, "CURRENT.bak"))))
			},
			"CURRENT empty": func(db string) error {
				return os.WriteFile(filepath.Join(db, "CURRENT"), nil, 0o600)
			},
			"CURRENT with a flipped bit": func(db string) error { return flipAll(db, "CURRENT") },
			"CURRENT of nothing": func(db string) error {
				return os.WriteFile(filepath.Join(db, "CURRENT"), []byte("MANIFEST-999999\n"), 0o600)
			},
			"CURRENT of something else": func(db string) error {
				return os.WriteFile(filepath.Join(db, "CURRENT"), []byte("../../node.json\n"), 0o600)
			},
			"manifest removed": func(db string) error { return each(db, "MANIFEST-*", os.Remove) },
			"manifest empty": func(db string) error {
				return each(db, "MANIFEST-*", func(f string) error { return os.Truncate(f, 0) })
			},
			"whole database removed": os.RemoveAll,
			"all of the database's content": func(db string) error {
				return each(db, "*", os.Remove)
			},
		} {
			t.Run(name+map[bool]string{true: " after a clean stop", false: " after a kill"}[clean],
				func(t *testing.T) {
					cfg := Config{Dir: filepath.Join(t.TempDir(), "data"), WriteBuffer: 64 << 10}
					s := mustOpen(t, cfg)
					for i := range 300 {
						mustPut(t, s, testKey(i), strings.Repeat("x", 1000))
					}
					mustClose(t, s)
					if !clean {
						unclean(t, cfg.Dir)
					}
					require.NoError(t, damage(filepath.Join(cfg.Dir, databaseName)))
					again := mustOpen(t, cfg)
					defer mustClose(t, again)
					whole := true
					for i := range 300 {
						object, _, err := again.Get(testKey(i))
						whole = whole && err == nil && object != nil
					}
					if !whole && !reportsLoss(t, again) {
						t.Error("opened short, and does not say so")
					}
					assert.NotEqual(t, s.Incarnation(), again.Incarnation(), "the incarnation was used again")
				})
		}
	}
}

func ignoreMissing(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func each(dir, pattern string, do func(file string) error) error {
	files, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(files) == 0 {
		return errors.Join(err, errors.New("nothing to damage: "+pattern))
	}
	for _, f := range files {
		if err := do(f); err != nil {
			return err
		}
	}
	return nil
}

func flipAll(dir, pattern string) error {
	return each(dir, pattern, func(f string) error {
		b, err := os.ReadFile(f)
		if err != nil {
			return err
		}
		b[len(b)/2] ^= 0x10
		return os.WriteFile(f, b, 0o600)
	})
}

// F36: a start that is obstructed reports why, and changes no existing file.
func TestObstructedDirectory(t *testing.T) {
	for name, obstruct := range map[string]func(dir string) error{
		"a directory in place of node.json": func(dir string) error {
			return errors.Join(os.Rename(filepath.Join(dir, identityName), filepath.Join(dir, "was")),
				os.Mkdir(filepath.Join(dir, identityName), 0o700))
		},
		"a directory in place of the lock": func(dir string) error {
			return errors.Join(ignoreMissing(os.Remove(filepath.Join(dir, lockName))), os.MkdirAll(filepath.Join(dir, lockName, "x"), 0o700))
		},
		"a file in place of the database": func(dir string) error {
			db := filepath.Join(dir, databaseName)
			return errors.Join(os.Rename(db, filepath.Join(dir, "was")), os.WriteFile(db, []byte("x"), 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: filepath.Join(t.TempDir(), "data")}
			s := mustOpen(t, cfg)
			mustPut(t, s, testKey(1), "v")
			mustClose(t, s)
			require.NoError(t, obstruct(cfg.Dir))
			before := tree(t, cfg.Dir)
			if s, err := Open(cfg); err == nil {
				t.Errorf("opened, with health %v", s.Healthy())
				mustClose(t, s)
			} else if !strings.Contains(err.Error(), cfg.Dir) {
				t.Errorf("error: got %v, want it to contain %q", err, cfg.Dir)
			}
			if after := tree(t, cfg.Dir); !maps.Equal(before, after) {
				t.Errorf("files after a refused start: got %.200q, want %.200q", after, before)
			}
		})
	}
}

// F37: the machine's clock is at the epoch or a century ahead, and objects arrive from nodes with
// correct clocks. What is stored does not depend on the local clock.
func TestWrongClockDoesNotAffectMerges(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{lastWriteWins: func(bucket string) bool {
		return bucket == "b"
	}}})
	defer mustClose(t, s)
	k := testKey(1)
	var last []byte
	for actor, at := range []time.Time{
		time.Unix(0, 1), time.Unix(1<<33, 0), time.Now(), time.Unix(0, 2),
	} {
		o, _ := vclock.Object{}.Put(vclock.Actor(actor+1), vclock.Clock{},
			vclock.Sibling{Time: uint64(at.UnixNano()), Value: []byte(at.String())})
		b := vclock.AppendObject(nil, o)
		require.NoError(t, s.Merge(k, bytes.Clone(b)))
		if actor == 1 {
			last = b
		}
	}
	want := values(t, last)
	wantValues(t, s, k, want...)
}
