//go:build system && linux

package conformance

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/test/poll"
)

// applicationScenarios check what applications take for granted. They begin like featureScenarios.
var applicationScenarios = scenarios{
	"update changes only the value": (*scenario).identityUpdate,
	"update of a large integer":     (*scenario).largeInteger,
	"bytes stay bytes":              (*scenario).bytesStayBytes,
	"TTL that has run out":          (*scenario).elapsedTTL,
	"buckets":                       (*scenario).buckets,
	"cursors":                       (*scenario).cursors,
	"try a lock":                    (*scenario).tryLock,
	"watch is ready":                (*scenario).watchIsReady,
	"linearizable session":          (*scenario).linearizableSession,
	"short configuration":           (*scenario).shortConfiguration,
	"timeout covers retries":        (*scenario).timeoutCoversRetries,
	"canceled lock":                 (*scenario).canceledLock,
	"canceled watch":                (*scenario).canceledWatch,
}

// longLease outlasts a test, so that only a release can free the lock.
const longLease = 10 * time.Minute

func (s *scenario) identityUpdate() {
	for _, test := range []struct {
		bucket, value string
		options       client.Options
	}{
		{siblings, "a,b\n", client.Options{ContentType: "text/csv", TTL: time.Hour}},
		{siblings, "12", client.Options{ContentType: "application/octet-stream"}},
		{linearizable, `{"a":1}`, client.Options{ContentType: "application/ld+json", TTL: time.Hour}},
		{merged, `{"a":1}`, client.Options{TTL: time.Hour}},
		{expiring, "1", client.Options{TTL: client.NoExpiry}},
	} {
		_, err := s.admin.With(test.options).Put(s.Context(), test.bucket, s.key, []byte(test.value))
		require.NoError(s, err)
		before := s.read(test.bucket, s.key)
		s.do(s.command("rewrite", test.bucket, ""))
		after := s.read(test.bucket, s.key)

		require.Len(s, after.Values, 1, test.bucket)
		assert.NotEqual(s, before.Context, after.Context, "%s: the update must write", test.bucket)
		assert.Equal(s, test.value, string(after.Values[0].Data), test.bucket)
		assert.Equal(s, before.Values[0].ContentType, after.Values[0].ContentType, test.bucket)
		assert.Equal(s, before.Values[0].Expires, after.Values[0].Expires, test.bucket)
	}

	s.remove(expiring, s.key)
	s.do(s.command("update", expiring, "new"))
	assert.NotZero(s, s.read(expiring, s.key).Values[0].Expires, "a new key gets the bucket's TTL")
}

func (s *scenario) largeInteger() {
	const value = `{"id":1234567890123456789}`
	s.store(linearizable, s.key, value)
	if failure := s.try(s.command("rewrite", linearizable, "")).Error; failure != nil {
		assert.Equal(s, CodeInexactNumber, failure.Code)
	}
	assert.Equal(s, []string{value}, s.stored(linearizable, s.key))
}

func (s *scenario) bytesStayBytes() {
	want := "application/octet-stream"
	if s.driver.name == "go" {
		want = "application/json" // in Go, JSON is bytes too, so the node detects the type
	}
	const number = "123456"
	s.do(s.command("put", linearizable, number))
	s.only(batchOf(linearizable, s.operation("put", "batch", number)))
	s.do(commitOf(s.operation("put", "commit", number)))
	s.do(Command{Op: "transact", Bucket: linearizable, Keys: [][]byte{[]byte(s.key + "transact")}, Value: []byte(number)})
	for _, suffix := range []string{"", "batch", "commit", "transact"} {
		assert.Equal(s, want, s.read(linearizable, s.key+suffix).Values[0].ContentType, suffix)
	}
}

func (s *scenario) elapsedTTL() {
	s.failWith(api.CodeInvalidArgument, api.NotApplied, s.command("put", siblings, "v").with(Options{TTLMS: -1}))
}

func (s *scenario) buckets() {
	bucket := s.key
	s.do(Command{Op: "configure_bucket", Bucket: bucket, Settings: Settings{Resolve: "lww", Index: []string{"a,b"}}})
	s.do(Command{Op: "configure_bucket", Bucket: bucket, Settings: Settings{TTLMS: time.Hour.Milliseconds()}})
	direct, err := s.connect(s.nodes[0].URL()) // other nodes may not know the settings yet
	require.NoError(s, err)
	defer direct.Close()
	settings, err := admin.Bucket(s.Context(), direct, bucket)
	require.NoError(s, err)
	assert.Equal(s, "lww", settings.Resolve)
	assert.Equal(s, []string{"a,b"}, settings.Index)
	assert.Equal(s, "1h", settings.TTL)

	wantIndexes := func(want ...string) {
		settings, err := admin.Bucket(s.Context(), direct, bucket)
		require.NoError(s, err)
		assert.Equal(s, want, settings.Index)
		assert.Equal(s, "1h", settings.TTL)
	}
	// A new version of the application starts, and then an instance of the old one.
	s.do(Command{Op: "configure_bucket", Bucket: bucket, Settings: Settings{Index: []string{"c", "a,b"}}})
	s.do(Command{Op: "configure_bucket", Bucket: bucket, Settings: Settings{Index: []string{"a,b"}}})
	wantIndexes("a,b", "c")
	for range 2 {
		s.do(Command{Op: "drop_index", Bucket: bucket, By: "a,b"})
		wantIndexes("c")
	}

	for _, key := range []string{"a/1", "a/2", "b/1"} {
		s.do(Command{Op: "put", Bucket: bucket, Key: []byte(key)})
	}
	s.failWith(api.CodeInvalidArgument, api.NotApplied, Command{Op: "delete_prefix", Bucket: bucket})
	assert.Equal(s, 2, s.do(Command{Op: "delete_prefix", Bucket: bucket, Prefix: []byte("a/")}).Deleted)
	assert.Equal(s, []string{"b/1"}, s.do(Command{Op: "list", Bucket: bucket}).keys())

	s.do(Command{Op: "drop_bucket", Bucket: bucket})
	assert.Empty(s, s.do(Command{Op: "list", Bucket: bucket}).keys())
	s.do(s.command("get", bucket+api.RecoveredSuffix, ""))
}

func (s *scenario) cursors() {
	prefix := []byte(s.key + "/")
	var keys []string
	for _, name := range strings.Fields("a b c d e") {
		keys = append(keys, string(prefix)+name)
		s.store(sorted, string(prefix)+name, fmt.Sprintf(`{"owner":%q,"name":%q}`, s.key, name))
	}
	for _, c := range []Command{
		{Op: "list_page", Prefix: prefix},
		{Op: "group_page", Prefix: prefix},
		{Op: "find_page", By: sortedIndex, Is: []string{s.key}},
	} {
		c.Bucket = sorted
		c.Limit = 2
		var found []string
		for hasMore := true; hasMore; hasMore = c.Cursor != "" {
			s.open(s.nodes[0].URL()) // like another request to a web application
			page := s.do(c)
			require.LessOrEqual(s, len(page.Objects), c.Limit, c.Op)
			for _, object := range page.Objects {
				assert.Len(s, object.Values, 1, c.Op)
			}
			found = append(found, page.keys()...)
			require.LessOrEqual(s, len(found), len(keys), c.Op)
			c.Cursor = page.Cursor
		}
		assert.Equal(s, keys, found, c.Op)
	}
}

func (s *scenario) tryLock() {
	try := s.command("try_lock", linearizable, "me").with(Options{TTLMS: longLease.Milliseconds()})
	s.do(try)
	assert.Equal(s, []string{"me"}, s.stored(linearizable, s.key))
	s.do(Command{Op: "unlock"})

	s.store(linearizable, s.key, "other")
	assert.Equal(s, CodeLockHeld, s.fail(try).Code)
	s.open("http://" + s.nodes[0].Host + ":2")
	s.failWith(client.CodeUnreachable, api.NotApplied, try)
}

func (s *scenario) watchIsReady() {
	prefix := s.key + "/" // the keys of a group are listed in one request
	s.store(sorted, prefix+"a", "1")
	s.store(sorted, prefix+"b", "1")
	s.do(Command{Op: "watch", Bucket: sorted, Prefix: []byte(prefix)})
	assert.False(s, s.do(Command{Op: "next"}).Ready, "at the first key")
	assert.False(s, s.do(Command{Op: "next"}).Ready, "at the last key")
	s.store(sorted, prefix+"c", "1")
	assert.True(s, s.do(Command{Op: "next"}).Ready, "at the first change")
}

func (s *scenario) linearizableSession() {
	s.openSession()
	increment := s.operation("patch", "", addOne)
	for _, patch := range []Command{s.command("patch", linearizable, addOne), batchOf(linearizable, increment), commitOf(increment)} {
		s.do(s.command("get", linearizable, ""))
		s.store(linearizable, s.key, `{"n":1}`)
		s.do(patch)
		s.assertCount(linearizable, 2)
		s.failWith(api.CodePreconditionFailed, api.NotApplied, s.command("put", linearizable, "v"))
	}

	s.do(s.command("get", linearizable, ""))
	s.store(linearizable, s.key, "unseen")
	s.failWith(api.CodePreconditionFailed, api.NotApplied, s.command("put", linearizable, "v"))

	s.do(Command{Op: "delete_prefix", Bucket: linearizable, Prefix: []byte(s.key)})
	s.do(s.command("put", linearizable, "v"))
}

// shortConfiguration has the addresses in one string, and a password without a user.
func (s *scenario) shortConfiguration() {
	open := s.openCommand(strings.Join(s.urls(), ","))
	open.User = ""
	s.do(open)
	s.do(s.command("get", siblings, ""))
}

// timeoutCoversRetries counts requests, because a busy machine allows no limit on the time.
func (s *scenario) timeoutCoversRetries() {
	openImpatient := func() *proxy {
		p := s.startProxy()
		open := s.openCommand(p.urls[0])
		open.TimeoutMS = 300
		s.do(open)
		return p
	}
	for _, c := range s.readModifyWrites() {
		p := openImpatient()
		p.reads.always(stall)
		assert.Equal(s, api.NotApplied, s.fail(c).Outcome, c.Op)
		assert.LessOrEqual(s, len(p.reads.requests()), 1, c.Op)
	}

	p := openImpatient()
	p.writes.always(stall)
	s.fail(s.incrementOnce())
	assert.LessOrEqual(s, len(p.writes.requests()), 1)

	openImpatient().writes.always(problem(http.StatusPreconditionFailed, api.CodePreconditionFailed, api.NotApplied))
	s.fail(s.command("update", linearizable, "x"))
}

// cancelCommand is a fault that makes the driver cancel the call which is waiting for this response.
func (s *scenario) cancelCommand(x *exchange) {
	assert.NoError(s, s.driver.process.Signal(syscall.SIGUSR2))
	stall(x)
}

func (s *scenario) canceledLock() {
	p := s.startProxy()
	s.open(p.urls[0])
	p.writes.next(applied(s.cancelCommand))
	s.fail(s.command("lock", linearizable, "me").with(Options{TTLMS: longLease.Milliseconds()}))
	// A client that lets its attempt finish would otherwise wait half a minute for the response.
	p.servers[0].CloseClientConnections()
	poll.Until(s, "the release of the lock", patience, pollTick, func() error {
		return poll.Equal(0, len(s.stored(linearizable, s.key)))
	})
}

func (s *scenario) canceledWatch() {
	p := s.startProxy()
	s.open(p.urls[0])
	p.reads.next(pass, s.cancelCommand) // the stream, and the listing
	s.do(Command{Op: "watch", Bucket: siblings, Prefix: []byte(s.key)})
	s.fail(Command{Op: "next"})
	for _, x := range p.reads.requests() {
		poll.Until(s, "the end of "+x.request.URL.Path, patience, pollTick, func() error {
			return poll.Expect(x.request.Context().Err() != nil, "its connection is open")
		})
	}
}
