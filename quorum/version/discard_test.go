package version

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestDiscardAndConcurrentWrites(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	expiredAt := start.Add(time.Minute)
	try := func(stored vclock.Object, actor vclock.Actor, at time.Time, w Write) (vclock.Object, error) {
		w.Type = request.Merging
		w.Actor = actor
		w.Now = func() time.Time { return at }
		w.MaxValue = 1 << 20
		w.Base = ReadBase{Object: stored, Now: Nanos(at), FromEachRegion: true}
		w.Value.ContentType = vclock.TypeJSON
		return w.Apply(stored, 0)
	}
	apply := func(stored vclock.Object, actor vclock.Actor, at time.Time, w Write) vclock.Object {
		object, err := try(stored, actor, at, w)
		require.NoError(t, err)
		return object
	}
	patch := func(body string, ttl time.Duration) Write {
		return Write{Value: request.Value{Patch: true, Bytes: []byte(body), TTL: ttl}, TTL: ttl}
	}
	read := func(object vclock.Object) string {
		visible, err := Visible(object, func() time.Time { return expiredAt })
		require.NoError(t, err)
		return string(visible.Siblings[0].Value)
	}
	discard := Write{Value: request.Value{Delete: true}, DiscardsExpired: true}

	first := apply(vclock.Object{}, 1, start, patch(`{"user":"ann","admin":true,"n":{"$add":5}}`, 10*time.Second))
	second := apply(first, 1, start, patch(`{"admin":null}`, 0))
	discarded := apply(second, 1, expiredAt, discard)
	assert.NotContains(t, string(discarded.Siblings[0].Value), "ann")
	_, err := try(second, 1, start, discard)
	assert.Error(t, err, "before the expiry")
	_, err = try(discarded, 1, expiredAt, discard)
	assert.Error(t, err, "a second time")

	restore := Write{Context: new(second.Context()), Value: request.Value{Bytes: []byte(`{"user":"bob"}`), Restore: &request.Restore{IfMissing: true}}}
	assert.Equal(t, `{"user":"bob"}`, read(apply(discarded, 3, expiredAt, restore)), "a restore that has read before the discard")

	const addOne = `{"n":{"$add":1}}`
	for name, test := range map[string]struct {
		other vclock.Object
		want  string
	}{
		"an older version":                     {first, ""},
		"a change that has expired too":        {apply(second, 3, start, patch(addOne, 0)), ""},
		"an extension":                         {apply(second, 3, start, patch(addOne, time.Hour)), `{"n":6,"user":"ann"}`},
		"an extension that has missed a write": {apply(first, 3, start, patch(addOne, time.Hour)), `{"n":1}`},
		"a new document":                       {apply(second, 1<<8, expiredAt, patch(addOne, time.Hour)), `{"n":1}`},
		"a restore":                            {apply(second, 3, expiredAt, restore), `{"user":"bob"}`},
	} {
		merged := vclock.MergeObjects(discarded, test.other)
		assert.Equal(t, test.want, read(merged), name)
		assert.Equal(t, test.want, read(vclock.MergeObjects(merged, apply(second, 2, expiredAt, discard))), "%s, and two discards", name)
		if test.want != "" {
			assert.Equal(t, test.want, read(apply(merged, 1, expiredAt, patch(`{}`, 0))), "%s, and a later write", name)
		}
	}
}
