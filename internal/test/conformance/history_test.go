//go:build system && linux

package conformance

import (
	"sync"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
)

// oneJob keeps the clients from starting their jobs together, which a cluster refuses.
var oneJob sync.Mutex

// A session reads the past without leaving the present, undoes a delete, and erases the key.
func (s *scenario) past() {
	bucket := s.key
	open := s.openCommand(s.nodes[0].URL())
	open.Session = true
	s.do(open)
	s.do(Command{Op: "configure_bucket", Bucket: bucket, Settings: Settings{KeepHistoryMS: new(time.Hour.Milliseconds())}})
	s.store(bucket, "unchanged", "0")
	s.do(s.command("put", bucket, "1"))
	first := Options{At: s.read(bucket, s.key).Values[0].Modified}
	s.store(bucket, "later", "0")
	s.do(s.command("put", bucket, "2"))

	get := s.command("get", bucket, "")
	batch := Command{Op: "batch", Bucket: bucket, Operations: []Operation{{Action: api.TxnGet, Key: []byte(s.key)}}}
	assert.Equal(s, []string{"1"}, s.do(get.with(first)).texts())
	assert.Equal(s, []string{"1"}, s.do(batch.with(first)).Objects[0].texts())
	assert.Equal(s, map[string][]string{"unchanged": {"0"}, s.key: {"1"}}, s.do(Command{Op: "scan", Bucket: bucket, Options: first}).latest())
	assert.Equal(s, 2, s.do(Command{Op: "count", Bucket: bucket, Options: first}).Count)
	assert.Equal(s, api.CodeInvalidArgument, s.fail(get.with(Options{At: first.At.Add(-2 * time.Hour)})).Code)
	changed := Command{Op: "list_changed", Bucket: bucket, Since: first.At.Format(time.RFC3339Nano)}
	assert.ElementsMatch(s, []string{s.key, "later"}, s.do(changed).keys())

	undo := s.command("undo", bucket, "")
	undo.Since = s.read(bucket, s.key).Values[0].Modified.Add(time.Nanosecond).Format(time.RFC3339Nano)
	s.do(s.command("delete", bucket, ""))
	assert.Empty(s, s.stored(bucket, s.key), "a delete with the context of the past would leave a value")
	history := s.command("history", bucket, "")
	var states [][]string
	for _, state := range s.do(history).Objects {
		states = append(states, state.texts())
	}
	assert.Equal(s, [][]string{nil, nil, {"2"}, {"2"}, {"1"}, {"1"}}, states)

	open.User = auth.AdminName
	open.Password = s.secret.AdminPassword()
	s.do(open)
	oneJob.Lock()
	defer oneJob.Unlock()
	assert.Equal(s, 1, s.do(undo).Count)
	assert.Equal(s, []string{"2"}, s.stored(bucket, s.key))

	s.do(s.command("erase", bucket, ""))
	assert.Empty(s, s.do(get.with(first)).Values)
	assert.Empty(s, s.stored(bucket, s.key))
}
