package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	damageKeys  = 150
	damageHints = 20
)

var damageFields = map[string][]string{"people": {"age"}}

var damageTarget = ring.NodeID(strings.Repeat("a", 32))

func damageValue(i int) string {
	return strings.Repeat(string(rune('a'+i%26)), 400) + fmt.Sprint(i)
}

// fillToDamage writes objects in several tables and a journal, hints of both kinds, settings and a
// stable timestamp.
func fillToDamage(t testing.TB, s *Store) {
	t.Helper()
	for i := range damageKeys {
		mustPut(t, s, testKey(i), damageValue(i))
	}
	for i := range damageHints {
		require.NoError(t, s.Hints().AddHint(damageTarget, testKey(i), nil))
		require.NoError(t, s.Hints().AddHint(damageTarget, testKey(1000+i), object(9, 1, "kept")))
	}
	require.NoError(t, s.PutMeta("setting", []byte("value")))
	require.NoError(t, s.hints.setDivergent(damageTarget, 3, true))
	mustSetIndexes(t, s, damageFields)
	for i := range damageKeys {
		update(t, s, ring.NewKey("people", fmt.Sprint(i)), jsonValue(`{"age":%d}`, i%9))
	}
	for i := 0; i < damageKeys; i += 7 { // some in the journal alone
		mustPut(t, s, testKey(i), damageValue(i))
	}
	require.NoError(t, wait(s))
}

// contents is what a store holds of what fillToDamage put there.
type contents struct {
	objects, own, kept int
	meta, divergent    bool
}

var allContents = contents{damageKeys, damageHints, damageHints, true, true}

// readDamaged reads everything. What can be read must be what was written. An error must be damage.
func readDamaged(t testing.TB, s *Store) (found contents, err error) {
	t.Helper()
	note := func(e error) {
		if e != nil && !errors.Is(e, ErrCorrupt) {
			t.Fatalf("read: got %v, want nil or ErrCorrupt", e)
		}
		err = errors.Join(err, e)
	}
	for i := range damageKeys {
		object, _, err := s.Get(testKey(i))
		note(err)
		if err != nil || object == nil {
			continue
		}
		require.Equal(t, []string{damageValue(i)}, values(t, object), "key %d", i)
		found.objects++
	}
	note(s.Hints().ScanHints(damageTarget, nil, func(h Hint) bool {
		switch {
		case h.Own:
			found.own++
		case !slices.Equal(values(t, h.Object), []string{"kept"}):
			t.Fatalf("a hint holds %.40q", h.Object)
		default:
			found.kept++
		}
		return true
	}))
	value, merr := s.GetMeta("setting")
	note(merr)
	if value != nil && string(value) != "value" {
		t.Fatalf("setting: got %q, want nil or %q", value, "value")
	}
	found.meta = value != nil
	note(s.Listing().List("b", "", allPartitions(), -1, "", func(int, string, vclock.State) bool {
		return true
	}))
	stats, _ := s.Hints().HintStats()
	for _, h := range stats {
		found.divergent = found.divergent || slices.Equal(h.Divergent, []int{3})
	}
	return found, err
}

// heal opens a damaged store again and again, as the supervisor of a node does, until nothing of it
// is damaged.
func heal(t testing.TB, cfg Config) (s *Store, found contents) {
	t.Helper()
	for range 4 {
		s = mustOpen(t, cfg)
		s.db.background.Wait()
		var err error
		found, err = readDamaged(t, s)
		if err == nil && !s.db.failure.reported.Load() {
			return s, found
		}
		require.Equal(t, Corruption, brokenBy(t, s).Cause)
		if err := s.Close(); err != nil {
			t.Logf("close: %v", err)
		}
	}
	t.Fatal("the store does not heal")
	return nil, found
}

// checkHealed checks what must hold after any corruption: all data loss is reported, the index
// matches the objects, and writes are accepted.
func checkHealed(t testing.TB, s *Store, found contents) {
	t.Helper()
	if found != allContents && !reportsLoss(t, s) {
		t.Errorf("contents: got %+v, want %+v or a reported loss", found, allContents)
	}
	if what := inconsistent(s); what != "" {
		t.Error(what)
	}
	mustSetIndexes(t, s, damageFields) // as a node does
	if what := inconsistent(s); what != "" {
		t.Error(what)
	}
	if what := s.miscounted(t); what != "" {
		t.Error(what)
	}
	mustPut(t, s, testKey(1), damageValue(1))
	assert.NoError(t, s.Hints().AddHint(damageTarget, testKey(1), nil))
	assert.NoError(t, wait(s))
}

// damage is done to one file, by what the file is and how.
type damage struct {
	what  string
	types storage.FileType
	edit  func(b []byte, rng *rand.Rand) []byte // nil removes the file
	// No data can be lost here, whether or not a loss is reported.
	exact bool
}

func flipOne(b []byte, rng *rand.Rand) []byte {
	if len(b) > 0 {
		b[rng.IntN(len(b))] ^= 1 << rng.IntN(8)
	}
	return b
}

func flipEnd(b []byte, rng *rand.Rand) []byte {
	if len(b) > 0 {
		b[len(b)-1-rng.IntN(min(len(b), disk.FooterLen))] ^= 1 << rng.IntN(8)
	}
	return b
}

var damages = []damage{
	{"a bit of a table", storage.TypeTable, flipOne, false},
	{"a bit of a table's footer", storage.TypeTable, flipEnd, false},
	{"a table cut short", storage.TypeTable, func(b []byte, rng *rand.Rand) []byte { return b[:rng.IntN(len(b)+1)] }, false},
	{"a table with zeroes at its end", storage.TypeTable, func(b []byte, _ *rand.Rand) []byte { return append(b, make([]byte, 100)...) }, false},
	{"an empty table", storage.TypeTable, func([]byte, *rand.Rand) []byte { return []byte{} }, false},
	{"a table removed", storage.TypeTable, func([]byte, *rand.Rand) []byte { return nil }, false},
	{"a bit of a manifest", storage.TypeManifest, flipOne, true},
	{"a manifest cut short", storage.TypeManifest, func(b []byte, rng *rand.Rand) []byte { return b[:rng.IntN(len(b)+1)] }, true},
	{"an empty manifest", storage.TypeManifest, func([]byte, *rand.Rand) []byte { return []byte{} }, true},
	{"a manifest removed", storage.TypeManifest, func([]byte, *rand.Rand) []byte { return nil }, true},
	{"a bit of a journal", storage.TypeJournal, flipOne, false},
	{"a journal cut short", storage.TypeJournal, func(b []byte, rng *rand.Rand) []byte { return b[:rng.IntN(len(b)+1)] }, false},
	{"a journal removed", storage.TypeJournal, func([]byte, *rand.Rand) []byte { return nil }, false},
}

// F32, F33: whatever happens to any file while a node is stopped, it starts automatically and
// serves what remains. It reports every loss of synced data.
func TestAnyDamageAtRestHeals(t *testing.T) {
	race.SkipSlow(t)
	rounds := effort.Pick(3, 12)
	for _, c := range damages {
		for _, clean := range []bool{true, false} {
			t.Run(c.what+
				map[bool]string{true: " after a clean stop", false: " after a kill"}[clean],
				func(t *testing.T) {
					t.Parallel()
					live := memdisk.New()
					cfg := small(t, live)
					s := mustOpen(t, cfg)
					fillToDamage(t, s)
					killed := live.Crash(memdisk.Everything, nil)
					mustClose(t, s)
					if clean {
						killed = live.Crash(memdisk.Everything, nil)
					} else {
						unclean(t, cfg.Dir)
					}
					for round := range rounds {
						rng := rand.New(rand.NewPCG(uint64(round), 7))
						at := cfg
						at.Dir = filepath.Join(t.TempDir(), "data")
						moveDir(t, at.Dir, cfg.Dir)
						disk := killed.Crash(memdisk.Everything, nil)
						at.Backend = disk
						files := slices.DeleteFunc(disk.Files(), func(fd storage.FileDesc) bool {
							return fd.Type&c.types == 0
						})
						fd := files[rng.IntN(len(files))]
						disk.Edit(fd, func(b []byte) []byte { return c.edit(b, rng) })
						again, found := heal(t, at)
						checkHealed(t, again, found)
						assert.Equal(t, s.NodeID(), again.NodeID())
						if found != allContents {
							assert.NotEqual(t, s.Incarnation(), again.Incarnation(), "a loss must start a new incarnation")
						}
						if c.exact && found.objects != damageKeys {
							t.Errorf("%s: got contents %+v, want %d objects", fd, found, damageKeys)
						}
						if t.Failed() {
							t.Fatalf("round %d, %s", round, fd)
						}
						mustClose(t, again)
					}
				})
		}
	}
}

// moveDir copies a directory, but for a database in it, as if it had been moved: it is not taken
// for a copy.
func moveDir(t testing.TB, to, from string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(to, 0o700))
	b, err := os.ReadFile(filepath.Join(from, identityName))
	if err == nil {
		err = os.WriteFile(filepath.Join(to, identityName), b, 0o600)
	}
	require.NoError(t, err)
	d, err := directory.Open(to, false)
	require.NoError(t, err)
	err = d.UpdateIdentity(func(node *directory.Identity) { node.IsCopy = false })
	err = errors.Join(err, d.Close())
	require.NoError(t, err)
}

// If files are corrupted while the node runs, reads return either the written data or ErrCorrupt,
// and the store asks to be reopened.
func TestAnyDamageWhileOpenHeals(t *testing.T) {
	t.Parallel()
	rounds := effort.Pick(4, 20)
	met := 0
	for round := range rounds {
		rng := rand.New(rand.NewPCG(uint64(round), 8))
		live := memdisk.New()
		cfg := small(t, live)
		s := mustOpen(t, cfg)
		fillToDamage(t, s)
		for range 3 {
			for _, fd := range live.Files() {
				if fd.Type == storage.TypeTable && rng.IntN(3) == 0 {
					live.Rot(fd, func(b []byte) { flipOne(b, rng) })
				}
			}
		}
		found, err := readDamaged(t, s)
		if err == nil && found != allContents {
			t.Fatalf("round %d: contents without damage: got %+v, want %+v", round, found, allContents)
		}
		if err != nil {
			met++
			b := brokenBy(t, s)
			require.Equal(t, Corruption, b.Cause, "round %d", round)
			require.ErrorIs(t, b, ErrCorrupt, "round %d", round)
		}
		killed := round%2 == 0
		if killed { // the note must not need a clean stop
			cfg.Backend = live.Crash(memdisk.Everything, nil)
			was := cfg.Dir
			cfg.Dir = filepath.Join(t.TempDir(), "data")
			moveDir(t, cfg.Dir, was)
		}
		if err := s.Close(); err != nil && !killed {
			t.Logf("round %d: close: %v", round, err)
		}
		again, found := heal(t, cfg)
		checkHealed(t, again, found)
		if err != nil && !again.Stats().SkippedRecords {
			t.Errorf("round %d: damage was met, and not salvaged", round)
		}
		mustClose(t, again)
		if t.Failed() {
			t.Fatalf("round %d", round)
		}
	}
	assert.GreaterOrEqual(t, met, rounds/4, "rounds that hit damage")
}

// No flipped bit in a table's footer, which no checksum covers, crashes the process or causes a
// wrong result.
func TestEveryBitOfAFooter(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Parallel()
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	fillToDamage(t, s)
	mustClose(t, s)
	var fd storage.FileDesc
	for _, f := range live.Files() {
		if f.Type == storage.TypeTable {
			fd = f
		}
	}
	step := effort.Pick(7, 1)
	for bit := 0; bit < disk.FooterLen*8; bit += step {
		cut := live.Crash(memdisk.Everything, nil)
		cut.Edit(fd, func(b []byte) []byte { b[len(b)-disk.FooterLen+bit/8] ^= 1 << (bit % 8); return b })
		at := cfg
		at.Backend, at.Dir = cut, t.TempDir()
		again, found := heal(t, at)
		if found != allContents && !reportsLoss(t, again) {
			t.Errorf("bit %d: got contents %+v, want %+v or a reported loss", bit, found, allContents)
		}
		mustClose(t, again)
	}
}

// A salvage that is interrupted at any point, by a kill or power loss, starts over and gives the
// same result.
func TestSalvageSurvivesCrashes(t *testing.T) {
	race.SkipSlow(t)
	for name, damage := range map[string]func(d *memdisk.Disk){
		"a table": func(d *memdisk.Disk) {
			for _, fd := range d.Files() {
				if fd.Type == storage.TypeTable {
					d.Edit(fd, func(b []byte) []byte { b[len(b)/3] ^= 1; return b })
					return
				}
			}
		},
		"the entry point": func(d *memdisk.Disk) {
			for _, fd := range d.Files() {
				if fd.Type == storage.TypeManifest {
					d.Edit(fd, func([]byte) []byte { return nil })
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			live := memdisk.New()
			cfg := small(t, live)
			s := mustOpen(t, cfg)
			fillToDamage(t, s)
			mustClose(t, s)
			damage(live)
			var broken []Config
			_, end := underFault(live, func(op memdisk.Op, _ storage.FileDesc) error {
				if op == memdisk.OpRead || op == memdisk.OpOpen {
					return nil
				}
				for _, residue := range []memdisk.Residue{memdisk.Nothing, memdisk.Everything} {
					at := small(t, nil)
					at.Dir = filepath.Join(at.Dir, "data")
					// Do this first, because compactions run during a start, which may be writing
					// node.json.
					moveDir(t, at.Dir, cfg.Dir)
					at.Backend = live.Crash(residue, nil)
					broken = append(broken, at)
				}
				return nil
			})
			again, whole := heal(t, cfg)
			end()
			checkHealed(t, again, whole)
			mustClose(t, again)
			require.GreaterOrEqual(t, len(broken), 20, "crash points")
			step := effort.Pick(7, 1)
			for i := 0; i < len(broken); i += step {
				at := broken[i]
				s, found := heal(t, at)
				checkHealed(t, s, found)
				if found != whole {
					t.Errorf("%+v is left, without the break it is %+v", found, whole)
				}
				assert.Equal(t, again.NodeID(), s.NodeID())
				assert.True(t, reportsLoss(t, s), "the store must report a loss")
				mustClose(t, s)
				if t.Failed() {
					t.Fatalf("broken off at place %d of %d", i, len(broken))
				}
			}
		})
	}
}

// Salvages a corrupt directory of real files.
func TestSalvageOfFiles(t *testing.T) {
	current := filepath.Join(databaseName, "CURRENT")
	for what, do := range map[string]func(dir string) error{
		"no entry point": func(dir string) error {
			return errors.Join(os.Remove(filepath.Join(dir, current)), ignoreMissing(os.Remove(filepath.Join(dir, current+".bak"))))
		},
		"garbage in the entry point": func(dir string) error {
			return os.WriteFile(filepath.Join(dir, current), []byte("garbage"), 0o600)
		},
	} {
		t.Run(what, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), WriteBuffer: 16 << 10}
			s := mustOpen(t, cfg)
			fillToDamage(t, s)
			mustClose(t, s)
			require.NoError(t, do(cfg.Dir))
			healed, found := heal(t, cfg)
			defer mustClose(t, healed)
			checkHealed(t, healed, found)
			assert.Equal(t, allContents, found)
			assert.True(t, reportsLoss(t, healed), "the store must report a loss")
		})
	}
}

// A flipped bit loses only its block, and the repair fits on a volume that is more than half full:
// the other tables are untouched and stay in their levels.
func TestRepairLosesOneBlock(t *testing.T) {
	effort.Require(t, effort.Full)
	disk := memdisk.New()
	cfg := Config{Dir: t.TempDir(), Backend: disk, WriteBuffer: defaultWriteBuffer, CacheBytes: -1}
	// tables as on a large one
	cfg.measureVolume = func() (int64, int64, error) { return 1 << 40, 1 << 40, nil }
	s := mustOpen(t, cfg)
	const keys = 15_000
	rng := rand.NewChaCha8([32]byte{})
	for i := range keys {
		mustPut(t, s, testKey(i), noise(rng, 2000))
	}
	require.NoError(t, s.db.CompactRange(util.Range{}))
	levels := s.Stats().Levels
	mustClose(t, s)
	tables := slices.DeleteFunc(disk.Files(), func(fd storage.FileDesc) bool {
		return fd.Type != storage.TypeTable
	})
	disk.Edit(tables[len(tables)/2], func(b []byte) []byte { b[len(b)/3] ^= 1; return b })
	disk.SetCapacity(disk.Used() * 3 / 2)
	s = mustOpen(t, cfg)
	for i := range keys {
		if _, _, err := s.Get(testKey(i)); err != nil {
			break
		}
	}
	brokenBy(t, s)
	_ = s.Close()
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	lost := 0
	for i := range keys {
		if mustGet(t, s, testKey(i)) == nil {
			lost++
		}
	}
	after := s.Stats().Levels
	assert.NotZero(t, lost)
	assert.LessOrEqual(t, lost, 5)
	require.GreaterOrEqual(t, len(after), len(levels))
	assert.Equal(t, levels[len(levels)-1], after[len(levels)-1])
}

// A salvage keeps goleveldb's deletion records, so deleted and collected objects do not return.
func TestSalvageResurrectsNothing(t *testing.T) {
	for what, damage := range map[string]func(s *Store, disk *memdisk.Disk) error{
		"manifest": func(_ *Store, disk *memdisk.Disk) error {
			for _, fd := range disk.Files() {
				if fd.Type == storage.TypeManifest {
					disk.Edit(fd, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
				}
			}
			return nil
		},
		"the table that says it": func(s *Store, _ *memdisk.Disk) error {
			return s.db.Put(record.AppendDataKey(nil, testKey(5000)), []byte("nonsense"), nil)
		},
	} {
		t.Run(what, func(t *testing.T) {
			disk := memdisk.New()
			cfg := Config{Dir: t.TempDir(), Backend: disk, CacheBytes: -1}
			s := mustOpen(t, cfg)
			const keys = 100
			for i := range keys {
				update(t, s, testKey(i), vclock.Sibling{Value: []byte("secret")})
			}
			require.NoError(t, s.db.CompactRange(util.Range{}))
			for i := range keys {
				update(t, s, testKey(i), vclock.Sibling{Tombstone: true})
			}
			require.Equal(t, keys, collect(t, s, s.Trees().Groups(), 1000))
			require.NoError(t, damage(s, disk))
			mustClose(t, s)
			s = mustOpen(t, cfg) // the journal has become a table
			if _, _, err := s.Get(testKey(5000)); err != nil {
				brokenBy(t, s)
				mustClose(t, s)
				s = mustOpen(t, cfg)
			}
			defer mustClose(t, s)
			assert.True(t, reportsLoss(t, s), "nothing was repaired")
			for i := range keys {
				if object := mustGet(t, s, testKey(i)); object != nil {
					t.Fatalf("key %d: got %x, want no object", i, object)
				}
			}
		})
	}
}

// An object or hint that passes goleveldb's checksums but is invalid is dropped. Otherwise every
// start would detect it again.
func TestSalvageDropsInvalidRecords(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	fillToDamage(t, s)
	for k, v := range map[string][]byte{
		string(record.AppendDataKey(nil, testKey(5000))):               append(make([]byte, record.DigestLen), object1...),
		string(record.AppendDataKey(nil, testKey(5001))):               record.AppendDigestAndObject(nil, []byte("nonsense")),
		string(record.SpaceData) + "short":                             record.AppendDigestAndObject(nil, object1),
		string(record.AppendHintKey(nil, damageTarget, testKey(5002))): []byte("short"),
		string(record.AppendHintKey(nil, damageTarget, testKey(5003))): append(append(make([]byte, record.HintHeaderLen-1), record.HintWithObject),
			"nonsense"...),
		string(record.SpaceListing) + "x":                      {1},
		string(record.MetadataKey(record.MetaDivergent)) + "x": {1},
	} {
		require.NoError(t, s.db.Put([]byte(k), v, nil))
	}
	_, _, err := s.Get(testKey(5000))
	require.ErrorIs(t, err, ErrCorrupt)
	brokenBy(t, s)
	mustClose(t, s)
	healed, found := heal(t, cfg)
	defer mustClose(t, healed)
	checkHealed(t, healed, found)
	if found != allContents {
		t.Errorf("contents: got %+v, want %+v", found, allContents)
	}
	for i := 5000; i < 5002; i++ {
		wantValues(t, healed, testKey(i))
	}
}

// A salvaged store is as strict as any other: later corruption is reported by the compaction that
// detects it, and does not become "not found".
func TestCorruptionAfterSalvage(t *testing.T) {
	if race.Enabled {
		t.Skip("SKIPPED: goleveldb may send the error of a compaction on a closed channel, and recover; the race detector reports that. The plain run has this test")
	}
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	s.db.reportFailure(ErrCorrupt)
	mustClose(t, s)
	s = mustOpen(t, cfg)
	for i := range 60 {
		mustPut(t, s, testKey(i), strings.Repeat("x", 500))
	}
	require.NoError(t, s.db.CompactRange(util.Range{}))
	s.db.background.Wait()
	for _, fd := range live.Files() {
		if fd.Type == storage.TypeTable {
			live.Rot(fd, func(b []byte) { b[len(b)/4] ^= 1 })
		}
	}
	mustPut(t, s, testKey(60), "new") // so that there is something to merge
	require.Error(t, s.db.CompactRange(util.Range{}), "the compaction has left out what it could not read")
	assert.Equal(t, Corruption, brokenBy(t, s).Cause)
	if err := s.Close(); err != nil {
		t.Log(err)
	}
}

// A journal has lost records, and an unfinished compaction has left a table with missing pages.
// That table causes neither a rebuilt manifest nor a failure.
func TestOrphanedTableAndLostRecord(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	for i := range 200 {
		mustPut(t, s, testKey(i), fmt.Sprint(strings.Repeat("z", 100), i*7919))
	}
	require.NoError(t, s.db.CompactRange(util.Range{}))
	mustClose(t, s)
	journals := twoJournals(t, live, cfg)
	unclean(t, cfg.Dir)
	live.Edit(journals[0], func(b []byte) []byte {
		all := records(t, b)
		return memdisk.Journal(all[:len(all)-1])
	})
	var leftover []byte
	for _, fd := range live.Files() {
		if fd.Type == storage.TypeTable {
			live.Rot(fd, func(b []byte) {
				if len(b) > len(leftover) {
					leftover = slices.Clone(b)
				}
			})
		}
	}
	clear(leftover[4096:8192])
	w, err := live.Create(storage.FileDesc{Type: storage.TypeTable, Num: 1000})
	if err == nil {
		_, err = w.Write(leftover)
	}
	err = errors.Join(err, w.Sync(), w.Close())
	require.NoError(t, err)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.True(t, reportsLoss(t, s), "nobody is told of the loss")
	if bad := inconsistent(s); bad != "" {
		t.Error(bad)
	}
	for i := range 200 {
		mustGet(t, s, testKey(i))
	}
}

// A table that cannot be rewritten is not treated as unreadable, and the next start retries.
func TestRepairWriteError(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	fillToDamage(t, s)
	s.db.reportFailure(ErrCorrupt)
	mustClose(t, s)
	for _, fd := range live.Files() {
		if fd.Type == storage.TypeTable {
			live.Rot(fd, func(b []byte) { b[len(b)/3] ^= 1 })
			break
		}
	}
	remove := live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpWrite && fd.Type == storage.TypeTemp {
			return syscall.EIO
		}
		return nil
	})
	_, err := Open(cfg)
	require.ErrorIs(t, err, syscall.EIO, "opened beside a damaged table")
	remove()
	s, found := heal(t, cfg)
	defer mustClose(t, s)
	checkHealed(t, s, found)
}
