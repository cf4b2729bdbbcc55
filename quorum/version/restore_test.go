package version

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

var restoreTime = time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC)

const savedDocument = `{"n":"text","o":{"a":1},"v":"saved"}`

// restoreTest writes one key of a bucket. Each write has another coordinator.
type restoreTest struct {
	*testing.T
	kind  request.BucketType
	actor vclock.Actor
}

func forEachLeaderlessType(t *testing.T, test func(r *restoreTest)) {
	for name, settings := range map[string]request.Bucket{"siblings": {}, "lww": {LWW: true}, "merge": {Merge: true}} {
		t.Run(name, func(t *testing.T) { test(&restoreTest{T: t, kind: settings.Type()}) })
	}
}

func putOf(text string) Write {
	return Write{Value: request.Value{ContentType: vclock.TypeJSON, Bytes: []byte(text)}}
}

func patchOf(text string) Write {
	w := putOf(text)
	w.Value.Patch = true
	return w
}

func deletion() Write { return Write{Value: request.Value{Delete: true}} }

func restoreAfterReading(read vclock.Object) Write {
	w := putOf(savedDocument)
	w.Value.Restore = &request.Restore{IfMissing: true}
	w.Context = new(read.Context())
	w.Base = ReadBase{Now: Nanos(restoreTime), FromEachRegion: true}
	return w
}

// try applies a write on a coordinator whose clock is at an offset from restoreTime.
func (r *restoreTest) try(stored vclock.Object, offset time.Duration, w Write, floor uint64) (vclock.Object, error) {
	r.actor++
	w.Type = r.kind
	w.Actor = r.actor
	w.MaxValue = 1 << 20
	w.Now = func() time.Time { return restoreTime.Add(offset) }
	object, err := w.Apply(stored, floor)
	if err != nil {
		return object, err
	}
	return vclock.DecodeObject(vclock.AppendObject(nil, object))
}

func (r *restoreTest) write(stored vclock.Object, offset time.Duration, w Write) vclock.Object {
	object, err := r.try(stored, offset, w, 0)
	require.NoError(r, err)
	return object
}

func (r *restoreTest) restore(stored vclock.Object) vclock.Object {
	return r.write(stored, 0, restoreAfterReading(stored))
}

func (r *restoreTest) merge(a, b vclock.Object) vclock.Object {
	merged := ResolveSiblings(r.kind, vclock.MergeObjects(a, b))
	assert.Equal(r, merged, ResolveSiblings(r.kind, vclock.MergeObjects(b, a)), "in the other order")
	return merged
}

func (r *restoreTest) values(object vclock.Object) (values []string) {
	visible, err := Visible(object, func() time.Time { return restoreTime })
	require.NoError(r, err)
	for _, s := range visible.Siblings {
		if !s.Tombstone {
			values = append(values, string(s.Value))
		}
	}
	return values
}

func TestRestoreLosesAgainstUnseenPut(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		for _, offset := range []time.Duration{-time.Hour, -1, 0, time.Second} {
			written := r.write(vclock.Object{}, offset, putOf(`{"v":1}`))
			merged := r.merge(written, r.restore(vclock.Object{}))
			assert.Equal(r, []string{`{"v":1}`}, r.values(merged), offset)

			next := putOf(`{"v":2}`)
			next.Context = new(written.Context())
			assert.Equal(r, []string{`{"v":2}`}, r.values(r.write(merged, time.Hour, next)), "after the next write")
		}
	})
}

func TestRestoreLosesAgainstUnseenDelete(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		for _, offset := range []time.Duration{-time.Hour, 0, time.Hour} {
			merged := r.merge(r.write(vclock.Object{}, offset, deletion()), r.restore(vclock.Object{}))
			assert.Empty(r, r.values(merged), offset)
			assert.Equal(r, vclock.Deleted, merged.State())
			at, _ := merged.CollectableAt()
			assert.GreaterOrEqual(r, at, Nanos(restoreTime), "a late message must not bring the restored version back")
			assert.Equal(r, []string{savedDocument}, r.values(r.restore(merged)), "after another restore")
		}
	})
}

func TestCoordinatorChecksThatKeyIsStillMissing(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		var none vclock.Object
		deleted := r.write(none, -time.Second, deletion())
		_, err := r.try(deleted, 0, restoreAfterReading(none), 0)
		assert.ErrorContains(r, err, "has changed")

		restored, err := r.try(deleted, 0, restoreAfterReading(none), deleted.MaxTime())
		require.NoError(r, err, "other replicas may have collected the tombstone")
		assert.Equal(r, []string{savedDocument}, r.values(restored))
		assert.Equal(r, []string{savedDocument}, r.values(r.write(restored, 0, restoreAfterReading(none))), "after a retry")

		expiring := putOf(`{"x":1}`)
		expiring.TTL = time.Minute
		assert.Equal(r, []string{savedDocument}, r.values(r.restore(r.write(none, -time.Hour, expiring))))
		live := r.write(none, 0, expiring)
		_, err = r.try(live, time.Hour, restoreAfterReading(live), 0)
		assert.ErrorContains(r, err, "exists", "it has expired only by the coordinator's clock")
	})
}

func TestWriteAfterRestoreKeepsItAsSibling(t *testing.T) {
	r := &restoreTest{T: t, kind: request.DefaultBucket.Type()}
	added := putOf("1")
	added.EmptyContext = true
	restored := r.restore(vclock.Object{})
	want := []string{"1", savedDocument}
	assert.Equal(t, want, r.values(r.write(restored, time.Second, added)))
	assert.Equal(t, want, r.values(r.merge(restored, r.write(vclock.Object{}, time.Hour, added))), "much later, through a stale replica")
}

func TestRestoredFieldsLoseAfterPatch(t *testing.T) {
	r := &restoreTest{T: t, kind: request.Merging}
	patched := r.write(r.restore(vclock.Object{}), time.Second, patchOf(`{"p":1}`))
	for _, change := range []string{`2`, `{"$add":2}`} {
		unseen := r.write(vclock.Object{}, -time.Second, patchOf(fmt.Sprintf(`{"n":%s,"o":%[1]s}`, change)))
		assert.Equal(t, []string{`{"n":2,"o":2,"p":1,"v":"saved"}`}, r.values(r.merge(patched, unseen)), change)
	}
}

func TestOverruledRestoreLeavesDocumentAsItWas(t *testing.T) {
	r := &restoreTest{T: t, kind: request.Merging}
	expiring := putOf(`{"old":1}`)
	expiring.TTL = time.Minute
	old := r.write(vclock.Object{}, -time.Hour, expiring)
	extension := patchOf(`{"new":1}`)
	extension.Value.TTL = -1
	unseen := r.write(old, -time.Hour, extension)
	assert.Equal(t, []string{`{"new":1,"old":1}`}, r.values(r.merge(unseen, r.restore(old))), "the TTL was extended")

	deleted := r.write(old, -time.Hour, deletion())
	assert.Equal(t, []string{`{"new":1}`}, r.values(r.merge(unseen, r.restore(deleted))), "deleted fields stay deleted")
}

func TestStableTombstoneDoesNotDiscardRestoredDocument(t *testing.T) {
	r := &restoreTest{T: t, kind: request.Merging}
	uncollected := r.write(vclock.Object{}, -time.Hour, deletion())
	patch := patchOf(`{"n":1}`)
	patch.Base = ReadBase{Object: r.restore(vclock.Object{}), StableTimestamp: uncollected.MaxTime()}
	assert.Equal(t, []string{`{"n":1,"o":{"a":1},"v":"saved"}`}, r.values(r.write(uncollected, time.Second, patch)))
}

func TestRestoreDoesNotReplaceAnotherRestore(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		other := restoreAfterReading(vclock.Object{})
		other.Value.Bytes = []byte(`{"v":"other"}`)
		_, err := r.try(r.restore(vclock.Object{}), time.Hour, other, 0)
		assert.ErrorContains(r, err, "has changed")
	})
}

func TestDeleteOfFirstAttemptCoversRepeatedRestore(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		restore := restoreAfterReading(vclock.Object{})
		restore.Value.Bytes = []byte(`{"z": null, "$a": [1, 2]}`)
		if r.kind == request.DefaultBucket.Type() {
			for i := range request.MaxSiblings - 1 {
				restore.Value.Restore.Older = append(restore.Value.Restore.Older, vclock.Sibling{Value: []byte{byte(i)}})
			}
		}
		first := r.write(vclock.Object{}, 0, restore)
		repeated := r.write(first, time.Second, restore)
		require.Equal(r, r.values(first), r.values(repeated))

		remove := deletion()
		remove.Context = new(first.Context())
		assert.Empty(r, r.values(r.write(repeated, 2*time.Second, remove)))
	})
}

// The offsets from restoreTime at which a key is backed up, and then deleted by mistake.
const (
	backupOffset  = -20 * time.Minute
	mistakeOffset = -10 * time.Minute
)

func (r *restoreTest) restoreBackup(stored vclock.Object, began time.Duration, text string) vclock.Object {
	w := restoreAfterReading(stored)
	w.Value.Bytes = []byte(text)
	w.Value.Restore.SavedAt = Nanos(restoreTime.Add(began))
	return r.write(stored, 0, w)
}

// Unseen writes from before the backup act as if the key had never been deleted. Later ones act as they
// do on a version without a floor. The order and the repetition of merges make no difference.
func TestRestoreBeatsOnlyWritesBeforeItsBackup(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		expiring := putOf(`{"v":"expired"}`)
		expiring.TTL = time.Second
		writes := []Write{putOf(`{"v":2}`), putOf(`{"o":3,"v":{"x":1}}`), expiring, deletion()}
		if r.kind == request.Merging {
			writes = append(writes, patchOf(`{"n":{"$add":1},"o":{"a":{"$add":1}}}`), patchOf(`{"v":null}`))
		}
		first := r.write(vclock.Object{}, -2*time.Hour, putOf(`{"v":1}`))
		saved := r.write(first, backupOffset-time.Second, putOf(savedDocument))
		deleted := r.write(saved, mistakeOffset, deletion())
		restored := r.restoreBackup(deleted, backupOffset, savedDocument)
		offsets := []time.Duration{-time.Hour, backupOffset - time.Minute, backupOffset + 1, -time.Minute, time.Second}

		rapid.Check(r.T, func(t *rapid.T) {
			control := saved
			replicas := []vclock.Object{restored, first}
			var unseen vclock.Object
			for _, offset := range rapid.SliceOfN(rapid.SampledFrom(offsets), 1, 3).Draw(t, "offsets") {
				written := r.write(first, offset, rapid.SampledFrom(writes).Draw(t, "write"))
				replicas = append(replicas, written)
				unseen = r.merge(unseen, written)
				if offset > backupOffset {
					control = r.restore(deleted)
				}
			}
			want := r.merge(restored, unseen)
			require.Equal(t, r.values(r.merge(control, unseen)), r.values(want))

			var merged vclock.Object
			for _, replica := range rapid.Permutation(append(replicas, replicas...)).Draw(t, "order") {
				merged = r.merge(merged, replica)
			}
			require.Equal(t, vclock.AppendObject(nil, want), vclock.AppendObject(nil, merged))
		})
	})
}

func TestBackupWithFastClockLosesAgainstWriteAfterDelete(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		deleted := r.write(vclock.Object{}, mistakeOffset, deletion())
		unseen := r.write(vclock.Object{}, mistakeOffset+1, putOf(`{"v":1}`))
		for name, stored := range map[string]vclock.Object{"same cluster": deleted, "new cluster": {}} {
			restored := r.restoreBackup(stored, time.Hour, savedDocument)
			assert.Equal(r, []string{`{"v":1}`}, r.values(r.merge(restored, unseen)), name)
		}
	})
}

func TestRestoredCounterDoesNotCountTwice(t *testing.T) {
	r := &restoreTest{T: t, kind: request.Merging}
	add := patchOf(`{"n":{"$add":5}}`)
	add.TTL = 50 * time.Minute
	first := r.write(vclock.Object{}, -time.Hour, add)
	extension := patchOf(`{}`)
	extension.Value.TTL = -1
	unseen := r.write(first, -50*time.Minute, extension)
	saved := r.write(first, -40*time.Minute, add)
	deleted := r.write(saved, backupOffset+time.Second, deletion())

	for name, stored := range map[string]vclock.Object{"expired": saved, "deleted": deleted} {
		restored := r.restoreBackup(stored, backupOffset, `{"n":10}`)
		assert.Equal(t, []string{`{"n":10}`}, r.values(r.merge(restored, unseen)), name)
	}
}

func TestRestoreOfSiblingsPastTheLimitAddsToNoOthers(t *testing.T) {
	r := &restoreTest{T: t, kind: request.Siblings}
	versions := make([]vclock.Sibling, 3*request.MaxSiblings)
	var want []string
	for i := range versions {
		want = append(want, fmt.Sprint(i))
		versions[i] = vclock.Sibling{ContentType: vclock.TypeJSON, Value: []byte(want[i])}
	}
	restore := Write{Value: request.RestoreValue(versions, 0)}
	stored := r.write(vclock.Object{}, 0, putOf("1"))
	assert.Equal(t, want, r.values(r.write(stored, 0, restore)))

	restore.EmptyContext = true
	_, err := r.try(stored, 0, restore, 0)
	assert.ErrorContains(t, err, "concurrent versions")
}

func TestRestoreOfDocumentPastTheFieldLimit(t *testing.T) {
	r := &restoreTest{T: t, kind: request.Merging}
	fields := []byte(`{"":1`)
	for i := range 100_000 {
		fields = fmt.Appendf(fields, `,"%06d":1`, i)
	}
	restore := restoreAfterReading(vclock.Object{})
	restore.Value.Bytes = append(fields, '}')
	restored := r.write(vclock.Object{}, 0, restore)
	assert.Equal(t, []string{string(restore.Value.Bytes)}, r.values(restored))

	_, err := r.try(vclock.Object{}, 0, putOf(string(restore.Value.Bytes)), 0)
	assert.ErrorContains(t, err, "more than 100000 fields")
}
