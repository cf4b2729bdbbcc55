package backup

import (
	"encoding/hex"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
)

// sectorOf uses few sectors, so that changed keys share them with unchanged ones.
func sectorOf(name string) int { return int(crc32.ChecksumIEEE([]byte(name)) % 500) }

func (t *table) subsectorOf(name string) api.SubsectorDigest {
	subsector := api.FirstSubsector(sectorOf(name)) + api.Subsector(crc32.ChecksumIEEE([]byte(name))%3)
	return api.SubsectorDigest{Subsector: subsector, Digest: xxhash.Sum64String(name + t.values[name])}
}

// readSubsectors is a SubsectorReader.
func (t *table) readSubsectors(sectors []int) (subsectors api.SubsectorDigests, ok bool) {
	for name := range t.values {
		if slices.Contains(sectors, sectorOf(name)) {
			subsectors = append(subsectors, t.subsectorOf(name))
		}
	}
	return subsectors, true
}

func (t *table) digests() *Digests {
	digests := &Digests{Epoch: "1"}
	for name, value := range t.values {
		digests.Sectors[sectorOf(name)] ^= uint64(crc32.ChecksumIEEE([]byte(name + value)))
	}
	return digests
}

// writeChanges makes a backup that is incremental if it can be.
func writeChanges(t *testing.T, keys *table, s store.Store, digests *Digests) (*Writer, *Backup) {
	t.Helper()
	l, err := OpenLocation(t.Context(), s, asCluster("c"))
	require.NoError(t, err)
	defer func() { assert.NoError(t, l.Close(t.Context())) }()
	require.NoError(t, l.Claim(t.Context()))
	w, err := l.NewWriter(t.Context(), keys.recipients)
	require.NoError(t, err)
	w.rangeBits = keys.rangeBits
	changes, err := w.Inherit(t.Context(), digests, keys.readSubsectors)
	require.NoError(t, err)
	for _, name := range slices.Sorted(maps.Keys(keys.values)) {
		if changes != nil && !changes.Contains(keys.subsectorOf(name).Subsector) {
			continue
		}
		bucket, key, _ := strings.Cut(name, "/")
		w.BeginBucket(bucket, api.DefaultBucket)
		versions := []api.Value{{Data: []byte(keys.values[name]), ContentType: "text/plain"}}
		require.NoError(t, w.AddInSubsector(t.Context(), key, versions, keys.subsectorOf(name)))
	}
	w.SetDigests(digests)
	b, err := w.Close(t.Context())
	require.NoError(t, err)
	return w, b
}

func encryptToNewKey(t *testing.T, keys *table) age.Identity {
	t.Helper()
	//lint:ignore SA1019 X25519 keys must keep working, because existing backups use them.
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	keys.recipients, err = ParseRecipients([]string{identity.Recipient().String()})
	require.NoError(t, err)
	return identity
}

func TestIncrementalBackupsSurvivePruning(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newMemory()
			keys := newTable(1000, 200)
			var identities Identities
			if encrypted {
				identities = append(identities, encryptToNewKey(t, keys))
			}
			original := maps.Clone(keys.values)
			first, _ := writeChanges(t, keys, s, keys.digests())
			for round := 1; round <= 4; round++ {
				time.Sleep(3 * day)
				keys.change(5, strings.Repeat("x", round))
				if round == 4 {
					keys.values = original // lines that were removed come back
				}
				w, b := writeChanges(t, keys, s, keys.digests())
				_, err := prune(t, s, keepOneDay)
				require.NoError(t, err)
				assert.Equal(t, round, b.Increments)
				assert.Empty(t, b.FullReason)
				assert.Less(t, w.WrittenBytes.Load(), first.WrittenBytes.Load()/4)
				assert.Len(t, keys.values, int(b.Keys))
				assert.Equal(t, keys.values, restore(t, s, b, identities...))
			}
		})
	}
}

func TestUnknownDigestNeverMatches(t *testing.T) {
	digests := &Digests{}
	digests.Sectors[7] = api.UnknownDigest
	changed, _ := digests.changedSince(digests.encode())
	assert.Equal(t, []int{7}, changed)
}

func TestChangedSectorsAreNarrowedToSubsectors(t *testing.T) {
	const sectors = 2*api.MaxListedSectors + 1
	var changed []int
	lines := map[int][]oldLine{}
	for sector := range sectors {
		changed = append(changed, sector)
		for i := range api.Subsector(maxChangedSubsectors + 1) {
			entry := new(Writer).newIndexEntry(api.SubsectorDigest{Subsector: api.FirstSubsector(sector) + i, Digest: 7}, nil)
			lines[sector] = append(lines[sector], oldLine{indexEntry: entry})
		}
	}
	changes := narrowChanges(changed, lines, func(batch []int) (subsectors api.SubsectorDigests, ok bool) {
		assert.LessOrEqual(t, len(batch)*len(lines[0]), maxComparedLines)
		for _, sector := range batch {
			for _, line := range lines[sector] {
				isDeleted := line.subsector() == 1 || sector == 900
				if !isDeleted {
					subsectors = append(subsectors, api.SubsectorDigest{Subsector: line.subsector(), Digest: 7})
				}
			}
		}
		if batch[0] == 0 {
			unknown := api.SubsectorDigest{Subsector: 300, Digest: api.UnknownDigest} // for two replica counts
			subsectors = append(subsectors, api.SubsectorDigest{Subsector: 200, Digest: 8}, unknown, unknown)
		}
		return subsectors, !slices.Contains(batch, sectors-1)
	})
	assert.Equal(t, []api.Subsector{1, 200, 300}, changes.Subsectors)
	assert.Equal(t, 900, changes.Sectors[0], "too many subsectors differ")
	assert.Contains(t, changes.Sectors, sectors-1, "the cluster gave no digests")
}

func TestBackupReadsAllKeysWhenInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base := newMemory()
		keys := newTable(50, 100)
		writeChanges(t, keys, base, keys.digests())
		keys.change(3, "x")
		_, previous := writeChanges(t, keys, base, keys.digests())
		keys.change(3, "xx")
		r := previous.Ranges[0]
		damage := func(file File) func(*memory, *Backup) {
			return func(s *memory, _ *Backup) { s.files[file.path()] = make([]byte, file.Size) }
		}

		for name, doubt := range map[string]func(*memory, *Backup){
			"missing range":      func(s *memory, _ *Backup) { delete(s.files, r.File.path()) },
			"damaged index":      damage(r.Index.Base),
			"damaged bitmap":     damage(*r.Removed),
			"damaged digests":    damage(previous.Digests.Base),
			"no digests":         func(_ *memory, b *Backup) { b.Digests = nil },
			"other cluster":      func(_ *memory, b *Backup) { b.Cluster = "other" },
			"many increments":    func(_ *memory, b *Backup) { b.Increments = maxIncrements },
			"many removed lines": func(_ *memory, b *Backup) { b.RemovedBytes = b.Bytes },
		} {
			s := base.copy(-1)
			manifest := *previous
			doubt(s, &manifest)
			text, err := encodeManifest(&manifest)
			require.NoError(t, err)
			s.files[manifest.path()] = text

			_, b := writeChanges(t, keys, s, keys.digests())
			assert.Zero(t, b.Increments, name)
			assert.NotEmpty(t, b.FullReason, name)
			assert.Equal(t, keys.values, restore(t, s, b), name)
			require.NoError(t, Verify(t.Context(), s, []*Backup{b}, nil, func(File) {}, func(err *FileError) { t.Error(name, err) }))
		}

		for i := range 2 {
			identity := encryptToNewKey(t, keys)
			_, b := writeChanges(t, keys, base, keys.digests())
			assert.Zero(t, b.Increments, "key %d", i)
			assert.Contains(t, b.FullReason, "encryption keys")
			assert.Equal(t, keys.values, restore(t, base, b, identity))
		}
	})
}

func TestPublicKeyDoesNotOpenMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(50, 100)
		encryptToNewKey(t, keys)
		writeChanges(t, keys, s, keys.digests())
		keys.values["b0/pin"] = "1234"
		w, b := writeChanges(t, keys, s, keys.digests())
		require.Equal(t, 1, b.Increments)

		attacker, err := ParseRecipients([]string{keys.recipients.text})
		require.NoError(t, err)
		manifest := string(s.files[b.path()])
		guess := new(Backup).appendLine(nil, "b0", "pin", []api.Value{{Data: []byte("1234"), ContentType: "text/plain"}})
		require.Contains(t, manifest, hex.EncodeToString(keys.recipients.saltedHash(guess)), "the guess must be right")
		assert.NotContains(t, manifest, hex.EncodeToString(attacker.saltedHash(guess)))

		w.recipients = attacker
		_, _, err = w.readSidecar(t.Context(), b.Digests)
		assert.Error(t, err, "read the digests")
		_, _, err = w.readSidecar(t.Context(), b.Ranges[0].Index)
		assert.Error(t, err, "read an index")
	})
}

// With the same secret, a backup for a new public key must not inherit files that only the old one opens.
func TestNewPublicKeyWithSameSecretInheritsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(50, 100)
		for range 2 {
			identity := encryptToNewKey(t, keys)
			var err error
			keys.recipients, err = keys.recipients.WithSecret(make([]byte, minSecretSize))
			require.NoError(t, err)
			_, b := writeChanges(t, keys, s, keys.digests())
			assert.Equal(t, keys.values, restore(t, s, b, identity))
		}
	})
}
