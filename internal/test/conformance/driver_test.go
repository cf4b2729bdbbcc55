//go:build system && linux

package conformance

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// driver is a running driver of one client.
type driver struct {
	name     string // of the implementation
	process  *os.Process
	commands *json.Encoder
	replies  *json.Decoder
}

// startDriver runs a client's driver until the test ends, with the usual limit of 1,024 file descriptors.
func (c *cluster) startDriver(t *testing.T, impl implementation) *driver {
	limited := []string{"sh", "-c", `ulimit -n 1024 && exec "$@"`, "sh"}
	cmd := impl.command(t.Context(), append(limited, impl.driver...)...)
	cmd.Env = append(cmd.Env, "RONDO_CA="+c.caFile)
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context has killed it
	return &driver{name: impl.name, process: cmd.Process, commands: json.NewEncoder(stdin), replies: json.NewDecoder(stdout)}
}

// scenario is one run of a scenario with one client.
type scenario struct {
	testing.TB
	*cluster
	driver   *driver
	key      string        // no other run uses keys or buckets whose names begin with it
	patience time.Duration // for one command
}

var scenarioCount atomic.Int64

func (c *cluster) newScenario(t testing.TB, d *driver) *scenario {
	return &scenario{TB: t, cluster: c, driver: d, key: fmt.Sprintf("s%06d", scenarioCount.Add(1)), patience: patience}
}

// try sends a command, and returns the reply.
func (s *scenario) try(c Command) Reply {
	s.Helper()
	watchdog := time.AfterFunc(s.patience, func() { _ = s.driver.process.Kill() })
	defer watchdog.Stop()
	require.NoError(s, s.driver.commands.Encode(c))
	var reply Reply
	require.NoError(s, s.driver.replies.Decode(&reply), "the driver has crashed or hung in %s", c.Op)
	return reply
}

// do sends a command that must succeed.
func (s *scenario) do(c Command) Reply {
	s.Helper()
	reply := s.try(c)
	require.Nil(s, reply.Error, "%s %.40q", c.Op, c.Key)
	return reply
}

// fail sends a command that must fail.
func (s *scenario) fail(c Command) Failure {
	s.Helper()
	reply := s.try(c)
	require.NotNil(s, reply.Error, "%s must fail", c.Op)
	return *reply.Error
}

// failWith sends a write that must fail with a code and an outcome.
func (s *scenario) failWith(code api.Code, outcome api.Outcome, c Command) {
	s.Helper()
	failure := s.fail(c)
	assert.Equal(s, code, failure.Code, "the code of %q", failure.Message)
	assert.Equal(s, outcome, failure.Outcome, "the outcome of %q", failure.Message)
}

func (s *scenario) openCommand(urls ...string) Command {
	return Command{Op: "open", Nodes: urls, TimeoutMS: requestTimeout.Milliseconds(), User: s.user.Name, Password: s.user.Password}
}

// open replaces the client. With a single URL, it cannot hedge, so even a slow machine does not make
// an outcome unknown.
func (s *scenario) open(urls ...string) {
	s.Helper()
	s.do(s.openCommand(urls...))
}

// command returns a command on the scenario's key.
func (s *scenario) command(op, bucket, value string) Command {
	return Command{Op: op, Bucket: bucket, Key: []byte(s.key), Value: []byte(value)}
}

func (c Command) with(options Options) Command {
	c.Options = options
	return c
}

// addOne is the patch that shows how often it was applied.
const addOne = `{"n":{"$add":1}}`

// increment returns a write that is not safe to repeat.
func (s *scenario) increment() Command { return s.command("patch", merged, addOne) }

// incrementOnce returns a write that gets an idempotency key.
func (s *scenario) incrementOnce() Command {
	return s.command("patch", linearizable, addOne).with(Options{Once: true})
}

// assertCount checks how often the scenario's key was incremented.
func (s *scenario) assertCount(bucket string, want int) {
	s.Helper()
	assert.Equal(s, []string{fmt.Sprintf(`{"n":%d}`, want)}, s.stored(bucket, s.key), "the number of increments")
}

// read reads a key without the client under test.
func (s *scenario) read(bucket, key string) *api.Object {
	s.Helper()
	object, err := s.admin.Get(s.Context(), bucket, key)
	require.NoError(s, err)
	return object
}

func (s *scenario) stored(bucket, key string) (values []string) {
	s.Helper()
	for _, value := range s.read(bucket, key).Values {
		values = append(values, string(value.Data))
	}
	return values
}

// store writes a key without the client under test. Like remove, it may be called from any goroutine.
func (s *scenario) store(bucket, key, value string) {
	s.Helper()
	_, err := s.admin.With(client.Options{Once: bucket == linearizable}).Put(s.Context(), bucket, key, []byte(value))
	assert.NoError(s, err)
}

func (s *scenario) remove(bucket, key string) {
	s.Helper()
	_, err := s.admin.With(client.Options{Once: bucket == linearizable}).Delete(s.Context(), bucket, key)
	assert.NoError(s, err)
}

func (r Reply) texts() (values []string) {
	for _, value := range r.Values {
		values = append(values, string(value))
	}
	return values
}

func (r Reply) keys() (keys []string) {
	for _, object := range r.Objects {
		keys = append(keys, string(object.Key))
	}
	return keys
}

// watchView is the newest value of each key, according to a watch.
type watchView map[string]string

// watchUntil applies changes to a view until it equals want.
func (s *scenario) watchUntil(view, want watchView) {
	s.Helper()
	for !maps.Equal(view, want) {
		change := s.do(Command{Op: "next"})
		delete(view, string(change.Key))
		if len(change.Values) > 0 {
			view[string(change.Key)] = string(change.Values[0])
		}
	}
}
