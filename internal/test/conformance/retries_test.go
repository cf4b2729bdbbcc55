//go:build system && linux

package conformance

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/poll"
)

// retryScenarios check the rules of docs/design/clients.md. On a busy machine, a client may hedge any
// request that is safe to repeat, so they never count those.
func retryScenarios() scenarios {
	all := scenarios{
		"unreachable nodes":        (*scenario).unreachableNodes,
		"refused write":            (*scenario).refusedWrite,
		"client errors":            (*scenario).clientErrors,
		"leaving a node":           (*scenario).leavingNode,
		"unknown, then refused":    (*scenario).unknownThenRefused,
		"unknown, then superseded": (*scenario).unknownThenSuperseded,
		"several rounds":           (*scenario).severalRounds,
		"lost conditional writes":  (*scenario).lostConditionalWrites,
		"lost patch if exists":     (*scenario).lostPatchIfExists,
		"lost transaction":         (*scenario).lostTransaction,
		"lost update":              (*scenario).lostUpdate,
		"conflicts":                (*scenario).conflicts,
		"failed read of an update": (*scenario).failedReadOfUpdate,
		"partly failed batch":      (*scenario).partlyFailedBatch,
		"deadline":                 (*scenario).deadline,
		"wrong clock":              (*scenario).wrongClock,
		"broken watch":             (*scenario).brokenWatch,
		"silent node, safe":        (*scenario).silenceOnSafeRequest,
		"silent node, unsafe":      (*scenario).silenceOnUnsafeWrite,
		"silent node, slots":       (*scenario).silenceOnAllSlots,
		"contended lock":           (*scenario).contendedLock,
	}
	for name, loss := range map[string]fault{
		"disconnect":  applied(disconnect),
		"truncation":  truncate,
		"proxy's 503": applied(errorPage(http.StatusServiceUnavailable)),
		"node's 504":  applied(problem(http.StatusGatewayTimeout, api.CodeQuorumTimeout, api.Unknown)),
	} {
		all[name+", reads"] = func(s *scenario) { s.lostReads(loss) }
		all[name+", unsafe writes"] = func(s *scenario) { s.lostUnsafeWrites(loss) }
		all[name+", idempotent write"] = func(s *scenario) { s.lostIdempotentWrite(loss) }
	}
	return all
}

func (s *scenario) lostReads(loss fault) {
	get := s.operation("get", "", "")
	for _, read := range []Command{s.command("get", siblings, ""), batchOf(siblings, get), commitOf(get)} {
		s.openProxied().reads.next(loss)
		s.do(read)
	}
}

func (s *scenario) lostUnsafeWrites(loss fault) {
	for _, write := range []Command{
		s.increment(),
		batchOf(merged, s.operation("get", "other", ""), s.operation("patch", "", addOne)),
		s.command("put", siblings, "v"),
		s.command("delete", siblings, ""),
	} {
		p := s.openProxied()
		s.do(s.command("get", siblings, "")) // some HTTP libraries resend on a connection that was reused
		p.writes.next(loss)
		reply := s.try(write)
		require.Len(s, p.writes.requests(), 1, "the attempts of %s", write.Op)
		require.NotNil(s, reply.Error, write.Op)
		assert.Equal(s, api.Unknown, reply.Error.Outcome, write.Op)
	}
	s.assertCount(merged, 2)
}

func (s *scenario) lostIdempotentWrite(loss fault) {
	s.openProxied().writes.next(loss)
	s.do(s.incrementOnce())
	s.assertCount(linearizable, 1)
	s.do(s.incrementOnce()) // it needs a new idempotency key
	s.assertCount(linearizable, 2)
}

func (s *scenario) unreachableNodes() {
	// Only this cluster uses its loopback address, and fetch refuses some other low ports by itself.
	closed := []string{"http://" + s.nodes[0].Host + ":2", "http://" + s.nodes[0].Host + ":3"}
	s.open(closed...)
	s.failWith(client.CodeUnreachable, api.NotApplied, s.increment())
	s.failWith(client.CodeUnreachable, api.NotApplied, s.incrementOnce())

	// Wherever the client starts, the refusal makes it begin the next write at a closed port.
	p := s.startProxy()
	s.open(closed[0], p.urls[0])
	p.writes.next(forbidden)
	s.failWith("permission_denied", api.NotApplied, s.increment())
	s.do(s.increment())
	s.assertCount(merged, 1)
}

func (s *scenario) refusedWrite() {
	s.openProxied().writes.next(unavailable)
	s.do(s.increment())
	s.assertCount(merged, 1)

	p := s.openProxied()
	p.writes.always(unavailable)
	s.failWith(api.CodeQuorumUnavailable, api.NotApplied, s.increment())
	assert.LessOrEqual(s, len(p.writes.requests()), len(s.nodes))

	s.openProxied().writes.next(unavailable, disconnect)
	assert.Equal(s, api.Unknown, s.fail(s.increment()).Outcome)
}

// clientErrors checks the statuses below 500 that only a proxy returns.
func (s *scenario) clientErrors() {
	for status, outcome := range map[int]api.Outcome{
		http.StatusRequestTimeout:        api.Unknown,
		http.StatusRequestEntityTooLarge: api.NotApplied,
		http.StatusTemporaryRedirect:     api.NotApplied,
	} {
		p := s.openProxied()
		p.writes.next(withHeader("Location", p.urls[0]+"/elsewhere", errorPage(status)))
		assert.Equal(s, outcome, s.fail(s.increment()).Outcome, "after %d", status)
		assert.Len(s, p.writes.requests(), 1, "after %d", status)
	}
	s.openProxied().reads.always(errorPage(http.StatusNotFound))
	s.fail(s.command("get", siblings, "")) // it does not mean that the key is missing
}

func (s *scenario) leavingNode() {
	for name, reason := range map[string]fault{
		"disconnect": disconnect,
		"403":        forbidden,
		"502":        errorPage(http.StatusBadGateway),
		"draining":   withHeader("Connection", "close", pass),
	} {
		p := s.openProxied()
		p.writes.next(reason)
		s.try(s.increment())
		s.do(s.increment())
		writes := p.writes.requests()
		require.Len(s, writes, 2, name)
		assert.NotEqual(s, writes[0].node.Name, writes[1].node.Name, name)
	}
}

func (s *scenario) unknownThenRefused() {
	s.store(linearizable, s.key, "taken")
	for _, nodes := range []int{3, 1} { // in one round, and in two
		p := s.startProxy()
		s.open(p.urls[:nodes]...)
		p.writes.next(disconnect)
		s.failWith(api.CodePreconditionFailed, api.Unknown, s.command("put", linearizable, "v").with(Options{IfAbsent: true}))
	}

	// Not even a rejection of the idempotency key allows a new one.
	p := s.startProxy()
	s.open(p.urls[0])
	p.writes.next(disconnect, problem(http.StatusConflict, api.CodeOutcomeExpired, api.NotApplied))
	s.failWith(api.CodeOutcomeExpired, api.Unknown, s.command("put", linearizable, "v").with(Options{Once: true}))
}

func (s *scenario) unknownThenSuperseded() {
	s.store(linearizable, s.key, "old")
	old := s.read(linearizable, s.key).Context
	s.store(linearizable, s.key, "new")
	s.openProxied().writes.next(disconnect)
	s.failWith(api.CodePreconditionFailed, api.NotApplied, s.command("put", linearizable, "v").with(Options{IfMatch: old}))
}

func (s *scenario) severalRounds() {
	p := s.startProxy()
	s.open(p.urls[0])
	p.writes.next(applied(disconnect), withHeader("Retry-After", "1", unavailable))
	s.do(s.incrementOnce())
	s.assertCount(linearizable, 1)
	writes := p.writes.requests()
	require.GreaterOrEqual(s, len(writes), 3)
	assert.Greater(s, writes[2].arrived.Sub(writes[1].arrived), 900*time.Millisecond, "the wait for Retry-After")
}

// lostPatchIfExists checks that the same call is retried in a linearizable bucket, but not in a merge bucket.
func (s *scenario) lostPatchIfExists() {
	s.store(merged, s.key, "{}")
	s.store(linearizable, s.key, "{}")
	exists := Options{IfMatch: api.Exists}
	increment := s.increment().with(exists)
	p := s.startProxy()
	s.open(p.urls[0])

	p.writes.next(pass, applied(disconnect)) // the node refuses the idempotency key
	assert.Equal(s, api.Unknown, s.fail(increment).Outcome)
	s.assertCount(merged, 1)

	s.do(increment) // from now on, the first request has no idempotency key
	p.writes.next(applied(disconnect))
	assert.Equal(s, api.Unknown, s.fail(increment).Outcome)
	s.assertCount(merged, 3)

	p.writes.next(applied(disconnect))
	s.do(s.command("patch", linearizable, addOne).with(exists))
	s.assertCount(linearizable, 1)
}

// lostConditionalWrites checks that a write does not conflict with its own first attempt.
func (s *scenario) lostConditionalWrites() {
	write := func(op string, options Options) string {
		s.openProxied().writes.next(applied(disconnect))
		return s.do(s.command(op, linearizable, "v").with(options)).Context
	}
	revision := write("put", Options{IfAbsent: true})
	revision = write("put", Options{IfMatch: revision})
	write("delete", Options{Context: revision})
	assert.Empty(s, s.stored(linearizable, s.key))
}

func (s *scenario) lostTransaction() {
	p := s.startProxy()
	s.open(p.urls[0])
	increment := s.operation("patch", "", addOne)
	p.writes.next(applied(disconnect))
	s.store(linearizable, s.key+"checked", "v")
	check := s.operation("check", "checked", "")
	check.Context = api.Exists
	reply := s.do(commitOf(increment, s.operation("put", "other", "v"), check))
	assert.True(s, reply.Replayed)
	require.Len(s, reply.Objects, 3)
	assert.Empty(s, reply.Objects[2].Context, "a replay does not reveal the revision of a key that only had to exist")
	assert.Equal(s, s.read(linearizable, s.key).Context, reply.Objects[0].Context)

	p.writes.next(applied(disconnect))
	assert.Equal(s, CodeResultExpired, s.fail(commitOf(increment, s.operation("get", "other", ""))).Code)
	s.assertCount(linearizable, 2)
}

// readModifyWrites returns the commands that append "x" to the scenario's key in a linearizable bucket.
func (s *scenario) readModifyWrites() []Command {
	return []Command{
		s.command("update", linearizable, "x"),
		{Op: "transact", Bucket: linearizable, Keys: [][]byte{[]byte(s.key), []byte(s.key + "other")}, Value: []byte("x")},
	}
}

func (s *scenario) lostUpdate() {
	s.openProxied().writes.next(applied(disconnect))
	s.failWith(client.CodeNoAnswer, api.Unknown, s.command("update", siblings, "x"))
	assert.Equal(s, []string{"x"}, s.stored(siblings, s.key))

	for _, c := range s.readModifyWrites() {
		s.store(linearizable, s.key, "a")
		s.openProxied().writes.next(applied(disconnect))
		s.do(c)
		assert.Equal(s, []string{"ax"}, s.stored(linearizable, s.key), c.Op)
	}
}

func (s *scenario) conflicts() {
	for _, c := range s.readModifyWrites() {
		s.store(linearizable, s.key, "a")
		s.openProxied().writes.always(after(func() { s.store(linearizable, s.key, "b") }))
		assert.GreaterOrEqual(s, s.do(c).Calls, 2, c.Op)
		assert.Equal(s, []string{"bx"}, s.stored(linearizable, s.key), c.Op)
	}
}

func (s *scenario) failedReadOfUpdate() {
	for _, c := range s.readModifyWrites() {
		s.openProxied().reads.always(problem(http.StatusForbidden, "permission_denied", ""))
		s.failWith("permission_denied", api.NotApplied, c)
	}
}

func (s *scenario) partlyFailedBatch() {
	partial := func(x *exchange) {
		x.w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(x.w, `{"results":[{"status":504,"code":"quorum_timeout","outcome":"unknown"},{"status":503,"code":"overloaded","outcome":"not_applied"}]}`)
	}
	outcomes := func(retry fault) []api.Outcome {
		s.openProxied().writes.next(partial, retry)
		var all []api.Outcome
		for _, result := range s.do(batchOf(merged, s.operation("patch", "unknown", addOne), s.operation("patch", "", addOne))).Objects {
			all = append(all, cmp.Or(result.Error, &Failure{}).Outcome)
		}
		return all
	}
	assert.Equal(s, []api.Outcome{api.Unknown, ""}, outcomes(pass))
	assert.Equal(s, []api.Outcome{api.Unknown, api.Unknown}, outcomes(applied(disconnect)))
	assert.Empty(s, s.stored(merged, s.key+"unknown"))
	s.assertCount(merged, 2)
}

func (s *scenario) deadline() {
	p := s.openProxied()
	began := time.Now()
	s.do(s.increment())
	query := p.writes.requests()[0].request.URL.Query()
	timeout, err := api.ParseDuration(query.Get("timeout"))
	require.NoError(s, err)
	assert.LessOrEqual(s, timeout, requestTimeout)
	assert.GreaterOrEqual(s, timeout, requestTimeout-2*time.Second-time.Since(began))
	deadline, err := time.Parse(time.RFC3339, query.Get("deadline"))
	require.NoError(s, err)
	assert.WithinRange(s, deadline, began.Add(requestTimeout), time.Now().Add(requestTimeout+5*time.Second))
}

func (s *scenario) wrongClock() {
	for _, ahead := range []time.Duration{time.Hour, -time.Hour} {
		for _, write := range []Command{s.increment(), batchOf(merged, s.operation("patch", "", addOne)), s.incrementOnce()} {
			p := s.startProxy()
			s.open(p.urls[0])
			p.writes.always(skew(ahead))
			s.do(write)
		}
	}
	s.assertCount(merged, 4)
	s.assertCount(linearizable, 2)
}

func (s *scenario) silenceOnSafeRequest() {
	p := s.openProxied()
	p.reads.next(stall)
	s.do(s.command("get", siblings, ""))
	p.writes.next(applied(stall))
	s.do(s.incrementOnce())
	s.assertCount(linearizable, 1)
}

func (s *scenario) silenceOnUnsafeWrite() {
	p := s.startProxy()
	p.writes.always(stall)
	open := s.openCommand(p.urls...)
	open.TimeoutMS = 600
	s.do(open)
	failure := s.fail(s.increment())
	attempts := len(p.writes.requests())
	assert.LessOrEqual(s, attempts, 1)
	if attempts > 0 { // on a busy machine, the time can be up before anything is sent
		assert.Equal(s, api.Unknown, failure.Outcome)
	}
}

// silenceOnAllSlots holds back as many writes as the client allows in flight, until one more arrives.
func (s *scenario) silenceOnAllSlots() {
	const limit = client.DefaultMaxInFlight
	thawed := make(chan struct{})
	frozen := func(x *exchange) {
		select {
		case <-thawed:
			pass(x)
		case <-x.request.Context().Done():
			disconnect(x)
		}
	}
	p := s.openProxied()
	p.writes.next(append(slices.Repeat([]fault{frozen}, limit), after(func() { close(thawed) }))...)
	s.do(Command{Op: "upload", Bucket: siblings, Key: []byte(s.key), Value: []byte("v"), Calls: limit + 1})
	for i := range limit + 1 {
		assert.Len(s, s.read(siblings, fmt.Sprint(s.key, "/", i)).Values, 1, "the versions of write %d", i)
	}
}

func (s *scenario) brokenWatch() {
	changed := s.key + "changed"
	deleted := s.key + "deleted"
	for _, nodes := range []int{1, 3} { // the same node resumes, and another resets
		s.store(siblings, changed, "1")
		s.store(siblings, deleted, "1")
		p := s.startProxy()
		if nodes > 1 {
			p.reads.next(truncate)
		}
		s.open(p.urls[:nodes]...)
		s.do(Command{Op: "watch", Bucket: siblings, Prefix: []byte(s.key)})
		view := watchView{}
		s.watchUntil(view, watchView{changed: "1", deleted: "1"})
		s.store(siblings, changed, "2")
		s.watchUntil(view, watchView{changed: "2", deleted: "1"})

		p.hold(func() {
			for _, server := range p.servers {
				server.CloseClientConnections()
			}
			s.store(siblings, changed, "3")
			s.remove(siblings, deleted)
		})
		s.watchUntil(view, watchView{changed: "3"})
		if nodes == 1 {
			resumes := func(x *exchange) bool { return x.request.URL.Query().Get("since") != "" }
			assert.True(s, slices.ContainsFunc(p.reads.requests(), resumes), "a request has a resume token")
		}
	}
}

func (s *scenario) lock(lease time.Duration) Reply {
	s.Helper()
	return s.do(s.command("lock", linearizable, "me").with(Options{TTLMS: lease.Milliseconds()}))
}

// contendedLock makes the client wait for a lock, and loses the responses when it takes and releases it.
func (s *scenario) contendedLock() {
	s.store(linearizable, s.key, "other")
	p := s.startProxy()
	s.open(p.urls[0])
	p.reads.always(after(func() { s.remove(linearizable, s.key) }))
	p.writes.next(pass, applied(disconnect))
	token := s.lock(5 * time.Minute).Token

	held := s.read(linearizable, s.key)
	require.Len(s, held.Values, 1)
	assert.Equal(s, "me", string(held.Values[0].Data))
	assert.Equal(s, held.Context, token)
	assert.Greater(s, held.Values[0].Revision(), uint64(1<<53))

	p.writes.next(applied(disconnect))
	s.do(Command{Op: "unlock"})
	assert.Empty(s, s.stored(linearizable, s.key))
}

func (s *scenario) stolenLock() {
	s.lock(18 * time.Second) // a request may take a sixth of it
	s.store(linearizable, s.key, "thief")
	s.do(Command{Op: "await_lost"})
	assert.Equal(s, CodeLockLost, s.fail(Command{Op: "unlock"}).Code)
	assert.Equal(s, []string{"thief"}, s.stored(linearizable, s.key))
}

// renewedLock waits for a renewal, and loses its response. The lease leaves 25 s to recover from that.
func (s *scenario) renewedLock() {
	p := s.openProxied()
	var renewed atomic.Bool
	// The order of the requests does not identify the renewal: the client may hedge or abandon any of them.
	p.writes.always(func(x *exchange) {
		response := x.forward()
		isRenewal := x.request.Method == http.MethodPut && x.request.Header.Get("If-Match") != ""
		if isRenewal && response.StatusCode == http.StatusOK && !renewed.Swap(true) {
			disconnect(x)
		}
		x.relay(response)
	})
	s.lock(time.Minute)
	poll.Until(s, "a renewal", patience, pollTick, func() error {
		return poll.Expect(renewed.Load(), "no put with If-Match has succeeded")
	})

	s.do(Command{Op: "unlock"})
	assert.Empty(s, s.stored(linearizable, s.key))
}
