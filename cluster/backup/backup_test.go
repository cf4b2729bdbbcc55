package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/test/effort"
)

// memory is a store that stops working after some operations, as if the process had been killed.
type memory struct {
	mu    sync.Mutex
	files map[string][]byte
	times map[string]time.Time
	left  int // operations; negative = no end
}

var errKilled = errors.New("killed")

func newMemory() *memory {
	return &memory{files: map[string][]byte{}, times: map[string]time.Time{}, left: -1}
}

func (m *memory) operate(do func()) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.left == 0 {
		return errKilled
	}
	m.left--
	do()
	return nil
}

func (m *memory) Put(_ context.Context, name string, b []byte) error {
	if len(b) == 0 {
		return errors.New("S3 takes no empty file")
	}
	return m.operate(func() { m.files[name], m.times[name] = bytes.Clone(b), time.Now() })
}

func (m *memory) Get(_ context.Context, name string) (b []byte, err error) {
	there := false
	err = m.operate(func() { b, there = m.files[name] })
	if err == nil && !there {
		err = store.ErrNotFound
	}
	return b, err
}

func (m *memory) List(_ context.Context, folder string) (files []store.File, err error) {
	return files, m.operate(func() {
		for name, b := range m.files {
			if strings.HasPrefix(name, folder+"/") {
				files = append(files, store.File{
					Name: name, Size: int64(len(b)), Modified: m.times[name],
				})
			}
		}
	})
}

func (m *memory) Remove(_ context.Context, name string) error {
	return m.operate(func() { delete(m.files, name) })
}

func (m *memory) copy(left int) *memory {
	return &memory{files: maps.Clone(m.files), times: maps.Clone(m.times), left: left}
}

// table has the values of keys, which nodes list in this order.
type table struct {
	keys       []string // bucket/key
	values     map[string]string
	rangeBits  int
	recipients Recipients
}

func newTable(keys, size int) *table {
	r := rand.New(rand.NewPCG(1, 2))
	t := &table{values: map[string]string{}, rangeBits: 16}
	for i := range keys {
		key := fmt.Sprintf("b%d/key-%d", i*3/keys, i)
		value := make([]byte, size)
		for j := range value {
			value[j] = 'a' + byte(r.Uint32()>>28)
		}
		t.keys, t.values[key] = append(t.keys, key), string(value)
	}
	return t
}

// write makes a backup as the command does.
func (t *table) write(s store.Store, keep string) (w *Writer, b *Backup, err error) {
	ctx := context.Background()
	l, err := OpenLocation(ctx, s, asCluster("c"))
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, l.Discard(ctx), l.Close(ctx)) }()
	if err := l.Claim(ctx); err != nil {
		return nil, nil, err
	}
	w, err = l.NewWriter(ctx, t.recipients)
	if err != nil {
		return nil, nil, err
	}
	w.rangeBits = t.rangeBits
	defer w.Abort()
	last := ""
	for _, name := range t.keys {
		value, there := t.values[name]
		bucket, key, _ := strings.Cut(name, "/")
		if bucket != last {
			w.BeginBucket(bucket, api.DefaultBucket)
			last = bucket
		}
		if !there {
			continue
		}
		v := api.Value{Data: []byte(value), ContentType: "text/plain"}
		if err := w.Add(ctx, key, []api.Value{v}); err != nil {
			return w, nil, err
		}
	}
	b, err = w.Close(ctx)
	if err != nil || keep == "" {
		return w, b, err
	}
	var rules Retention
	if err := rules.Set(keep); err != nil {
		return w, b, err
	}
	_, err = l.Prune(ctx, rules)
	return w, b, err
}

// restore reads a whole backup.
func restore(t *testing.T, s store.Store, b *Backup, identities ...age.Identity) map[string]string {
	t.Helper()
	r, err := NewReader(s, b, identities)
	require.NoError(t, err)
	values := map[string]string{}
	for _, part := range r.RangesOfBucket("") {
		var objects []api.Object
		err := r.ForEachBatch(t.Context(), part, func(batch []api.Object) error {
			objects = append(objects, batch...)
			return nil
		})
		require.NoError(t, err)
		for _, o := range objects {
			values[o.Bucket+"/"+string(o.Key)] = string(o.Values[0].Data)
		}
	}
	return values
}

// change replaces some values, deletes a few keys, and adds as many.
func (t *table) change(keys int, round string) {
	r := rand.New(rand.NewPCG(uint64(len(round)), 1))
	for i := range keys {
		at := r.IntN(len(t.keys))
		switch key := t.keys[at]; i % 10 {
		case 0:
			delete(t.values, key)
		case 1:
			key = fmt.Sprint(key, "-", round)
			t.keys, t.values[key] = slices.Insert(t.keys, at+1, key), "new "+round
		default:
			t.values[key] = fmt.Sprint("changed ", round, i)
		}
	}
}

// A second backup after 100 changes in 20,000 keys writes less than 1 % of the first, and both can
// be read. After many rounds, what has changed is still small.
func TestSecondBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, keys := newMemory(), newTable(20_000, 200)
		keys.rangeBits = 19
		first, b1, err := keys.write(s, "")
		require.NoError(t, err)
		want1 := maps.Clone(keys.values)
		assert.GreaterOrEqual(t, len(b1.Ranges), 4)
		assert.LessOrEqual(t, len(b1.Ranges), 30)
		assert.Equal(t, int64(len(b1.Ranges))+1, first.WrittenFiles.Load())
		again, b2, err := keys.write(s, "")
		require.NoError(t, err, "nothing has changed")
		assert.Equal(t, int64(1), again.WrittenFiles.Load(), "nothing has changed")
		assert.Less(t, b1.Number, b2.Number, "nothing has changed")
		for round := range 3 {
			keys.change(100, strings.Repeat("x", round+1))
			next, b, err := keys.write(s, "")
			require.NoError(t, err)
			share := 100 * float64(next.WrittenBytes.Load()) / float64(first.WrittenBytes.Load())
			t.Logf("%d bytes, then %d: %.2f %%", first.WrittenBytes.Load(), next.WrittenBytes.Load(), share)
			if share >= 1 {
				t.Errorf("%.2f %% of the first, want less than 1 %%", share)
			}
			if got := restore(t, s, b); !maps.Equal(got, keys.values) {
				t.Errorf("backup contents differ: got %d keys, want the %d current keys and values", len(got), len(keys.values))
			}
		}
		if got := restore(t, s, b1); !maps.Equal(got, want1) {
			t.Errorf("first backup differs: got %d keys, want the %d original keys and values", len(got), len(want1))
		}
		keys.values = want1
		back, b, err := keys.write(s, "")
		require.NoError(t, err)
		assert.Equal(t, int64(1), back.WrittenFiles.Load(), "the ranges of the first backup should be reused")
		assert.Equal(t, want1, restore(t, s, b))
	})
}

// A backup that is killed between any two file operations leaves older backups intact, and the next
// one completes.
func TestKilledAtAnyMoment(t *testing.T) {
	effort.Require(t, effort.Full)
	synctest.Test(t, func(t *testing.T) {
		s, keys := newMemory(), newTable(600, 1000)
		want := map[time.Time]map[string]string{}
		for i := range 3 {
			_, b, err := keys.write(s, "")
			require.NoError(t, err)
			want[b.Ended] = maps.Clone(keys.values)
			keys.change(100, fmt.Sprint(i))
			time.Sleep(48 * time.Hour)
		}
		done := 0
		for left := 0; done == 0; left++ {
			killed := s.copy(left)
			_, b, err := keys.write(killed, "1d")
			if err == nil {
				done = left
			} else if !errors.Is(err, errKilled) {
				t.Fatalf("interrupted backup: got %v, want %v", err, errKilled)
			}
			killed.left = -1
			catalog, err := ReadCatalog(t.Context(), killed)
			all := catalog.IntactBackups()
			require.NoError(t, err)
			require.Contains(t, []int{2, 3, 4}, len(all), "backups when killed after %d operations", left)
			if b == nil {
				require.Len(t, all, 3, "backups when killed after %d operations", left)
			}
			for _, old := range all {
				values := want[old.Ended]
				if values == nil {
					values = keys.values // it is the last one
				}
				if got := restore(t, killed, old); !maps.Equal(got, values) {
					t.Errorf("killed after %d operations: backup %s differs: got %d keys, want the %d original keys and values",
						left, old.Name(), len(got), len(values))
				}
			}
			if left%5 != 0 {
				continue
			}
			time.Sleep(48 * time.Hour)
			_, b, err = keys.write(killed, "1d")
			require.NoError(t, err, "after a backup that was killed")
			if got := restore(t, killed, b); !maps.Equal(got, keys.values) {
				t.Errorf("killed after %d operations: next backup differs: got %d keys, want the %d current keys and values",
					left, len(got), len(keys.values))
			}
		}
		t.Logf("%d operations", done)
		assert.GreaterOrEqual(t, done, 15, "a backup with %d operations shows little", done)
	})
}

// After a backup whose clock was ahead, later ones have correct times and are still ordered after
// it.
func TestBackupsAfterClockWasAhead(t *testing.T) {
	s := newMemory()
	ahead := &Backup{Format: manifestFormat, Cluster: "c", Number: time.Now().AddDate(1, 0, 0).Unix(), Ended: time.Now().AddDate(1, 0, 0)}
	ahead.Ended = ahead.Ended.Truncate(time.Second)
	text, err := encodeManifest(ahead)
	require.NoError(t, err)
	s.files[ahead.path()] = text
	b := mustWrite(t, newTable(1, 10), s, "")
	require.LessOrEqual(t, time.Until(b.Ended), time.Second, "the next backup ended at %v", b.Ended)
	catalog, err := ReadCatalog(t.Context(), s)
	require.NoError(t, err)
	require.Len(t, catalog, 2)
	require.Equal(t, ahead.Number+1, catalog.LastIntact().Number)
	chosen := catalog.Until(ahead.Ended).LastIntact()
	assert.Equal(t, ahead.Number, chosen.Number)
}

// The newest backup of each hour, day and week is kept, as far back as the rules say.
func TestRetention(t *testing.T) {
	var all []*Backup
	began := time.Date(2026, 11, 2, 0, 30, 0, 0, time.UTC) // a Monday
	for i := range 2 * 24 * 28 {
		all = append(all, &Backup{Ended: began.Add(time.Duration(i) * 30 * time.Minute)})
	}
	for rules, want := range map[string][]string{
		"1h":       {"11-29 23", "11-30 00"}, // two always stay
		"3h":       {"11-29 22", "11-29 23", "11-30 00"},
		"2h,3d":    {"11-28 23", "11-29 23", "11-30 00"},
		"2d,3w":    {"11-22 23", "11-29 23", "11-30 00"},
		"1h,100w":  {"11-08 23", "11-15 23", "11-22 23", "11-29 23", "11-30 00"},
		" 2d , 1h": {"11-29 23", "11-30 00"},
	} {
		var k Retention
		require.NoError(t, k.Set(rules))
		var got []string
		stay := k.selectKept(all)
		for _, b := range all {
			if stay[b] {
				got = append(got, b.Ended.Format("01-02 15"))
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s keeps %q, want %q", rules, got, want)
		}
	}
	for _, wrong := range []string{"", "7", "d", "0d", "-1d", "7x", "7d,,3w"} {
		if err := new(Retention).Set(wrong); err == nil {
			t.Errorf("%q is taken", wrong)
		}
	}
}

func TestKeepPrefersCompleteBackups(t *testing.T) {
	at := func(day, hour int) time.Time { return time.Date(2026, 11, day, hour, 0, 0, 0, time.UTC) }
	all := []*Backup{
		{Ended: at(1, 1)},
		{Ended: at(1, 2), MayMissWrites: true},
		{Ended: at(2, 1), MayMissWrites: true},
		{Ended: at(2, 2), MayMissWrites: true},
		{Ended: at(3, 1)},
		{Ended: at(3, 2)},
	}
	stay := (&Retention{{count: 3, unit: 'd'}}).selectKept(all)
	for i, want := range []bool{true, false, false, true, true, true} {
		if stay[all[i]] != want {
			t.Errorf("backup %d stays: %t, want %t", i, stay[all[i]], want)
		}
	}
}

// Files that only removed backups need are deleted too.
func TestPrune(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, keys := newMemory(), newTable(20, 1000)
		for i := range 10 {
			// so much that all is rewritten
			keys.values[keys.keys[0]] = strings.Repeat(fmt.Sprint(i), 3000)
			keys.values[keys.keys[9]] = newTable(1, 3000+i).values["b0/key-0"]
			_, _, err := keys.write(s, "2d")
			require.NoError(t, err)
			time.Sleep(25 * time.Hour)
		}
		catalog, err := ReadCatalog(t.Context(), s)
		all := catalog.IntactBackups()
		assert.NoError(t, err)
		assert.Len(t, all, 2)
		for _, b := range all {
			restore(t, s, b)
		}
		assert.LessOrEqual(t, len(s.namesIn(dataDir)), 3)
	})
}

// Damaged files are detected, and the next backup rewrites them once they are removed.
func TestVerify(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, keys := newMemory(), newTable(1000, 1000)
		for i := range 2 {
			_, _, err := keys.write(s, "")
			require.NoError(t, err)
			keys.change(10, fmt.Sprint(i))
			time.Sleep(24 * time.Hour)
		}
		verify := func() (files int, wrong []string) {
			catalog, err := ReadCatalog(t.Context(), s)
			all := catalog.IntactBackups()
			require.NoError(t, err)
			var mu sync.Mutex
			err = Verify(t.Context(), s, all, nil, func(File) { mu.Lock(); files++; mu.Unlock() },
				func(d *FileError) { wrong = append(wrong, d.File) })
			require.NoError(t, err)
			return files, wrong
		}
		files, wrong := verify()
		assert.Equal(t, len(s.namesIn(dataDir)), files, "files read")
		assert.Nil(t, wrong, "damaged files")
		var victim string
		for name := range s.files {
			if strings.HasPrefix(name, dataDir) {
				victim = max(victim, name)
			}
		}
		s.files[victim][7] ^= 1
		if _, wrong := verify(); !slices.Equal(wrong, []string{victim}) {
			t.Errorf("damaged: %v, want %s", wrong, victim)
		}
		delete(s.files, victim)
		if _, wrong := verify(); !slices.Equal(wrong, []string{victim}) {
			t.Errorf("missing: %v, want %s", wrong, victim)
		}
		_, b, err := keys.write(s, "")
		require.NoError(t, err)
		if got := restore(t, s, b); !maps.Equal(got, keys.values) {
			t.Errorf("next backup differs: got %d keys, want the %d current keys and values", len(got), len(keys.values))
		}
	})
}

func TestVerifyReportsEachDamagedFileOfRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(20, 100)
		mustWrite(t, keys, s, "")
		keys.values[keys.keys[0]] = "changed"
		b := mustWrite(t, keys, s, "")
		damaged := []string{b.Ranges[0].File.path(), b.Ranges[0].Changes.path()}
		for _, name := range damaged {
			s.files[name][7] ^= 1
		}

		var reported []string
		require.NoError(t, Verify(t.Context(), s, []*Backup{b}, nil, func(File) {}, func(e *FileError) { reported = append(reported, e.File) }))
		assert.ElementsMatch(t, damaged, reported)
	})
}
