//go:build system

package faults

import (
	"bytes"
	"context"
	"crypto/hmac"
	crand "crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

// contents are the keys of a bucket, each with its sorted values.
type contents map[api.Key][]string

// set records the unexpired values of a key.
func (c contents) set(key api.Key, values []api.Value) {
	delete(c, key)
	for _, v := range values {
		if v.Expires.IsZero() || v.Expires.After(time.Now()) {
			c[key] = append(c[key], string(v.Data))
		}
	}
	slices.Sort(c[key])
}

// compare returns an error that names a key in which c differs from want.
func (c contents) compare(want contents) error {
	for _, keys := range []contents{c, want} {
		for key := range keys {
			if !slices.Equal(c[key], want[key]) {
				return fmt.Errorf("key %q has %.120q, want %.120q", key, c[key], want[key])
			}
		}
	}
	return nil
}

// readBucket lists a bucket with quorum reads.
func readBucket(ctx context.Context, c *client.Client, bucket string) (contents, error) {
	all := contents{}
	query := url.Values{"values": {"true"}}
	for {
		page, err := admin.ListPage[api.Object](ctx, c, bucket, query)
		if err != nil {
			return nil, fmt.Errorf("list %s: %w", bucket, err)
		}
		for _, object := range page.Keys {
			all.set(object.Key, object.Values)
		}
		if page.Cursor == "" {
			return all, nil
		}
		query.Set("cursor", page.Cursor)
	}
}

// compareBucket returns an error unless a bucket has exactly the wanted contents.
func compareBucket(ctx context.Context, c *client.Client, bucket string, want contents) error {
	got, err := readBucket(ctx, c, bucket)
	if err != nil {
		return err
	}
	return got.compare(want)
}

// padded returns a value of about 1 KB that starts with name and a space, and hardly compresses.
func padded(name string) string {
	value := name + " " + inspect.Hidden
	for len(value) < 1000 {
		value += crand.Text()
	}
	return value
}

// fillArchive writes the keys of archiveBucket.
func (s *soak) fillArchive() {
	s.archive = contents{}
	for _, key := range numbered("key", 1000) {
		value := padded(key)
		s.until(soakPatience, func(ctx context.Context) error {
			_, err := s.app.Put(ctx, archiveBucket, key, []byte(value))
			return err
		})
	}
	// A repeated write may have left a sibling.
	s.until(soakPatience, func(ctx context.Context) (err error) {
		s.archive, err = readBucket(ctx, s.app.With(client.Options{R: "all"}), archiveBucket)
		return err
	})
	if len(s.archive) != 1000 {
		s.t.Fatalf("the archive has %d keys, want 1000", len(s.archive))
	}
}

// checkIndex checks that the index of siblingsBucket finds exactly the keys of the bucket.
func (s *soak) checkIndex() {
	s.eventually("the index finds every key", func(ctx context.Context) error {
		found := contents{}
		for object, err := range s.app.Find(ctx, siblingsBucket, client.Query{By: verify.SearchIndex}) {
			if err != nil {
				return err
			}
			found.set(object.Key, object.Values)
		}
		if err := compareBucket(ctx, s.app, siblingsBucket, found); err != nil {
			return fmt.Errorf("compare the bucket with the keys that its index finds: %w", err)
		}
		s.counts.add("keys compared with the index", len(found))
		return nil
	})
}

// bucketWatcher follows a bucket for the whole run, and keeps a copy of it.
type bucketWatcher struct {
	s      *soak
	client *client.Client
	bucket string

	mu   sync.Mutex
	seen map[api.Key][]api.Value
}

func (w *bucketWatcher) run(ctx context.Context) {
	var last error
	for object, err := range w.client.Watch(ctx, w.bucket, "") {
		if err != nil {
			last = err // Watch reconnects, or ends if the error is permanent
			continue
		}
		w.s.counts.add("watch events", 1)
		w.record(object)
	}
	if ctx.Err() == nil {
		w.s.failf("the watch of %s has ended: %v", w.bucket, last)
	}
}

func (w *bucketWatcher) record(object *api.Object) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(object.Values) == 0 {
		delete(w.seen, object.Key)
		return
	}
	w.seen[object.Key] = object.Values
}

// contents returns what the bucket contains according to the events so far.
func (w *bucketWatcher) contents() contents {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := contents{}
	for key, values := range w.seen {
		all.set(key, values)
	}
	return all
}

// checkWatchers checks that the watchers arrive at the final state of every key, including the keys
// of earlier rounds, which were deleted.
func (s *soak) checkWatchers() {
	var group sync.WaitGroup
	for _, w := range s.watchers {
		group.Go(func() {
			s.eventually("the watcher of "+w.bucket+" sees the final state", func(ctx context.Context) error {
				want, err := readBucket(ctx, s.app, w.bucket)
				if err != nil {
					return err
				}
				if err := w.contents().compare(want); err != nil {
					return err
				}
				s.counts.add("keys compared with a watcher", len(want))
				return nil
			})
		})
	}
	group.Wait()
}

// overwriter is the only client of its keys, and records a history of blind writes and reads. It
// serves the buckets that package verify has no workload for. With a single writer, they must behave
// like a bucket with siblings.
type overwriter struct {
	s       *soak
	bucket  string
	keys    []string
	put     func(ctx context.Context, key, value string) error
	get     func(ctx context.Context, key string) (values []string, err error)
	history check.Recorder
}

// newOverwriters returns the workloads of the last-writer-wins bucket and of the DynamoDB table.
func (s *soak) newOverwriters(prefix string) []*overwriter {
	lww := &overwriter{s: s, bucket: lwwBucket, keys: numbered(prefix, 20)}
	lww.put = func(ctx context.Context, key, value string) error {
		_, err := s.app.Put(ctx, lwwBucket, key, []byte(value))
		return err
	}
	lww.get = func(ctx context.Context, key string) (values []string, err error) {
		object, err := s.app.Get(ctx, lwwBucket, key)
		if err != nil {
			return nil, err
		}
		for _, v := range object.Values {
			values = append(values, string(v.Data))
		}
		return values, nil
	}
	table := &overwriter{s: s, bucket: tableBucket, keys: lww.keys, put: s.table.putItem, get: s.table.getItem}
	return []*overwriter{lww, table}
}

func (w *overwriter) run(ctx context.Context) {
	for count := 0; wait(ctx, 50*time.Millisecond); count++ {
		op := check.Op{Kind: check.Read, Key: w.keys[rand.IntN(len(w.keys))]}
		if rand.IntN(3) > 0 {
			op.Kind = check.Put
			op.Value = strconv.Itoa(count)
		}
		// The end of the round must not abandon a request.
		if w.execute(context.WithoutCancel(ctx), op) == nil {
			w.s.counts.add("served: "+w.bucket, 1)
		}
	}
}

// execute performs and records an operation. The outcome of a failed one stays unknown.
func (w *overwriter) execute(ctx context.Context, op check.Op) error {
	ctx, cancel := context.WithTimeout(ctx, 2*soakTimeout)
	defer cancel()
	op.Client = w.bucket
	op.Strict = true
	id := w.history.Invoke(op)

	var values []string
	var err error
	if op.Kind == check.Put {
		err = w.put(ctx, op.Key, padded(op.Value))
	} else {
		values, err = w.get(ctx, op.Key)
	}
	w.history.Return(id, func(op *check.Op) {
		if err != nil {
			op.Reason = err.Error()
			return
		}
		op.Outcome = check.OK
		for _, value := range values {
			name, _, _ := strings.Cut(value, " ")
			op.Values = append(op.Values, name)
		}
	})
	return err
}

// finish makes the final reads, and checks the history.
func (w *overwriter) finish() *verify.Result {
	for _, key := range w.keys {
		w.s.eventually(key+" of "+w.bucket+" can be read", func(ctx context.Context) error {
			return w.execute(ctx, check.Op{Kind: check.Read, Key: key, Final: true})
		})
	}
	return verify.CheckHistory(w.history.History())
}

// tableClient calls DynamoDB's API. The AWS SDK is not a dependency of this module.
type tableClient struct {
	http *http.Client
	urls []string
	user *api.User
}

// createTable creates tableBucket, and the client that appUser uses for it.
func (s *soak) createTable() {
	var owner *api.User
	s.until(soakPatience, func(ctx context.Context) (err error) {
		owner, err = s.recreateUser(ctx, "owner", "admin")
		return err
	})
	config := s.clientConfig(nil, s.running...)
	s.table = &tableClient{
		http: &http.Client{Transport: &http.Transport{TLSClientConfig: config.TLS}},
		urls: config.Nodes,
		user: owner,
	}
	s.t.Cleanup(s.table.http.CloseIdleConnections)
	s.until(soakPatience, func(ctx context.Context) error {
		_, err := s.table.call(ctx, "CreateTable", `{"TableName":%q,"BillingMode":"PAY_PER_REQUEST","AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}],"KeySchema":[{"AttributeName":"id","KeyType":"HASH"}]}`, tableBucket)
		if err != nil && strings.Contains(err.Error(), "ResourceInUseException") {
			return nil // an earlier attempt with an unknown outcome has created it
		}
		return err
	})
	s.table.user = s.appUser
}

func (c *tableClient) putItem(ctx context.Context, key, value string) error {
	_, err := c.call(ctx, "PutItem", `{"TableName":%q,"Item":{"id":{"S":%q},"text":{"S":%q}}}`, tableBucket, key, value)
	return err
}

func (c *tableClient) getItem(ctx context.Context, key string) ([]string, error) {
	body, err := c.call(ctx, "GetItem", `{"TableName":%q,"Key":{"id":{"S":%q}}}`, tableBucket, key)
	if err != nil {
		return nil, err
	}
	var response struct{ Item map[string]struct{ S string } }
	if err := json.Unmarshal(body, &response); err != nil || response.Item == nil {
		return nil, err
	}
	return []string{response.Item["text"].S}, nil
}

// call sends a signed request with a formatted body to a random node, and returns the response.
func (c *tableClient) call(ctx context.Context, operation, format string, args ...any) ([]byte, error) {
	body := fmt.Appendf(nil, format, args...)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.urls[rand.IntN(len(c.urls))]+"/", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/x-amz-json-1.0")
	request.Header.Set("X-Amz-Target", "DynamoDB_20120810."+operation)
	c.sign(request, body)
	return fetch(c.http, request)
}

// sign adds Signature Version 4 to a request.
func (c *tableClient) sign(request *http.Request, body []byte) {
	const headers = "host;x-amz-date;x-amz-target"
	timestamp := time.Now().UTC().Format("20060102T150405Z")
	scope := timestamp[:8] + "/local/dynamodb/aws4_request"
	canonical := fmt.Appendf(nil, "POST\n/\n\nhost:%s\nx-amz-date:%s\nx-amz-target:%s\n\n%s\n%x", request.Host, timestamp, request.Header.Get("X-Amz-Target"), headers, sha256.Sum256(body))
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", timestamp, scope, sha256.Sum256(canonical))

	// The signing key is a chain of HMACs over the scope, and the signature is one more link.
	signature := []byte("AWS4" + c.user.Password)
	for _, part := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, signature)
		mac.Write([]byte(part))
		signature = mac.Sum(nil)
	}
	request.Header.Set("X-Amz-Date", timestamp)
	request.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", c.user.AccessKey, scope, headers, signature))
}

// fetch returns the body of a response. A status other than 200 is an error.
func fetch(c *http.Client, request *http.Request) ([]byte, error) {
	response, err := c.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return body, err
}

// addAndRemoveUsers creates users with new names, and removes each after one request.
func (s *soak) addAndRemoveUsers(ctx context.Context) {
	for count := 0; wait(ctx, 5*time.Second); count++ {
		name := fmt.Sprint("guest", count)
		err := s.visitAs(ctx, name, s.steady[count%len(s.steady)])
		if err == nil {
			s.counts.add("users added, used and removed", 1)
			continue
		}
		if !client.IsTemporary(err) && ctx.Err() == nil {
			s.failf("user %s: %v", name, err)
		}
		// The user may exist, and users must not accumulate.
		err = poll.WaitContext(ctx, soakPatience, time.Second, func(ctx context.Context) error {
			_, err := admin.RemoveUser(ctx, s.root, name)
			if statusOf(err) == http.StatusNotFound {
				return nil
			}
			return err
		})
		if err != nil && ctx.Err() == nil {
			s.failf("remove user %s: %v", name, err)
		}
	}
}

// visitAs adds a user, writes as that user through a node, and removes the user. It checks that the
// node applies each change that it has confirmed. Faults cause only temporary errors.
func (s *soak) visitAs(ctx context.Context, name string, p *proc.Process) error {
	// A client with several nodes might repeat a change, and get a conflict with its own attempt.
	root, err := client.New(s.clientConfig(nil, p))
	if err != nil {
		return err
	}
	defer root.Close()
	root = root.WithoutOverloadRetries()
	user, err := admin.AddUser(ctx, root, name, api.UserChange{Grants: []string{"write " + guestBucket}})
	if err != nil {
		return fmt.Errorf("add: %w", err)
	}

	other := s.steady[1-slices.Index(s.steady, p)]
	guest, err := client.New(s.clientConfig(user, other))
	if err != nil {
		return err
	}
	defer guest.Close()
	guest = guest.WithoutOverloadRetries()
	if !slices.Contains(user.Unreachable, other.Name) {
		if _, err := guest.Put(ctx, guestBucket, "latest", []byte(name)); err != nil {
			return fmt.Errorf("write through %s: %w", other.Name, err)
		}
	}

	removed, err := admin.RemoveUser(ctx, root, name)
	if err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	if slices.Contains(removed.Unreachable, other.Name) {
		return nil
	}
	_, err = guest.Get(ctx, guestBucket, "latest")
	if err == nil {
		return fmt.Errorf("%s has confirmed the removal, but still serves the user", other.Name)
	}
	if statusOf(err) != http.StatusUnauthorized {
		return fmt.Errorf("read through %s after the removal: %w", other.Name, err)
	}
	return nil
}

// backupDir is the location of the CLI's backups, so that each is an increment of the one before.
func (s *soak) backupDir() string { return filepath.Join(s.output, "backups") }

// runCLI runs a command of the rondo program, and includes its output in the error.
func runCLI(ctx context.Context, env []string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*soakPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("rondo %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// backUp takes a backup, removes old ones, and verifies the rest.
func (s *soak) backUp(ctx context.Context) error {
	env := []string{
		"RONDO_NODE=" + strings.Join(s.table.urls, ","),
		"RONDO_SECRET_FILE=" + s.nodes[0].SecretFile, // to verify the certificates
		"RONDO_USER=" + s.reader.Name,
		"RONDO_PASSWORD=" + s.reader.Password,
	}
	if err := errors.Join(ageManifests(s.backupDir()), ageManifests(s.scheduledDir())); err != nil {
		return err
	}
	if err := runCLI(ctx, env, "backup", s.backupDir(), "--keep", "1h"); err != nil {
		return err
	}
	return runCLI(ctx, nil, "backup", "verify", s.backupDir())
}

// ageManifests makes the backups in a location old enough for retention to remove them.
func ageManifests(location string) error {
	manifests, err := filepath.Glob(filepath.Join(location, "backups", "2*.json"))
	if err != nil {
		return err
	}
	for _, path := range manifests {
		err := os.Chtimes(path, time.Time{}, time.Now().Add(-72*time.Hour))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// backUpPeriodically takes backups regardless of faults. One may fail only because the cluster is
// unavailable.
func (s *soak) backUpPeriodically(ctx context.Context) {
	for wait(ctx, 40*time.Second) {
		err := s.backUp(context.WithoutCancel(ctx))
		var exit *exec.ExitError
		switch {
		case err == nil:
			s.counts.add("backups verified", 1)
		case errors.As(err, &exit) && exit.ExitCode() == shell.ExitUnavailable:
			s.counts.add("backups refused as unavailable", 1)
			s.logf("  %v", err)
		default:
			s.failf("%v", err)
		}
	}
}

// scheduledDir is the nodes' --backup-to.
func (s *soak) scheduledDir() string { return filepath.Join(s.output, "scheduled") }

// copyScheduledBackup replaces dir with a copy of scheduledDir, if the newest job has started after since
// and has succeeded. Unlike the original, the copy does not lose files to retention while it is read.
func (s *soak) copyScheduledBackup(ctx context.Context, dir string, since time.Time) error {
	before, err := admin.Jobs(ctx, s.root)
	if err != nil {
		return err
	}
	if len(before.Jobs) == 0 {
		return errors.New("no job has started")
	}
	job := before.Jobs[0]
	if job.State != api.JobSucceeded || job.Started.Before(since) {
		return fmt.Errorf("the newest job has started at %v, and is in the state %s %s", job.Started, job.State, job.Error)
	}
	if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(s.scheduledDir()))); err != nil {
		return err
	}
	after, err := admin.Jobs(ctx, s.root)
	if err != nil {
		return err
	}
	return poll.Expect(len(after.Jobs) > 0 && after.Jobs[0].ID == job.ID, "another job has started meanwhile")
}

// checkScheduledBackups counts the results of the nodes' own backups, and verifies their files.
func (s *soak) checkScheduledBackups(ctx context.Context) {
	dir := filepath.Join(s.t.TempDir(), "copy")
	counted := map[string]bool{}
	for since := s.began; wait(ctx, 2*time.Second); {
		jobs, err := admin.Jobs(ctx, s.root)
		if err != nil {
			continue // during a fault; checkCoverage notices if it lasts
		}
		for _, job := range jobs.Jobs {
			if job.Ended == nil || counted[job.ID] {
				continue
			}
			counted[job.ID] = true
			s.counts.add("scheduled backups ended", 1)
			if job.State != api.JobSucceeded {
				s.logf("  scheduled backup %s: %s", job.State, job.Error)
			}
		}

		now := time.Now()
		if s.copyScheduledBackup(ctx, dir, since) == nil {
			since = now
			s.check(runCLI(context.WithoutCancel(ctx), nil, "backup", "verify", dir))
			s.counts.add("scheduled backups verified", 1)
		}
	}
}

// restoreLastBackups restores one more backup of each kind. The load must have ended.
func (s *soak) restoreLastBackups() {
	idleSince := time.Now()
	if s.eventually("the last backup succeeds", s.backUp) {
		s.restoreAndCompare(s.backupDir())
	}
	dir := filepath.Join(s.t.TempDir(), "copy")
	copyBackup := func(ctx context.Context) error { return s.copyScheduledBackup(ctx, dir, idleSince) }
	if s.eventually("another scheduled backup succeeds", copyBackup) {
		s.restoreAndCompare(dir)
	}
}

// restoreAndCompare restores the newest backup in dir into a new cluster, and compares all buckets.
func (s *soak) restoreAndCompare(dir string) {
	target := loopback(s.t, 3)
	ctx, cancel := context.WithTimeout(s.t.Context(), soakPatience)
	defer cancel()
	s.must(proc.StartAll(ctx, target.nodes))
	env := []string{"RONDO_NODE=" + strings.Join(target.urls(), ",")}
	if err := runCLI(s.t.Context(), env, "restore", dir, "--skip-users"); err != nil {
		s.failf("%v", err)
		return
	}

	restored := target.clientFor(target.nodes[0])
	for _, bucket := range append([]string{archiveBucket}, roundBuckets...) {
		s.eventually("the restored "+bucket+" equals the original", func(ctx context.Context) error {
			want, err := readBucket(ctx, s.root, bucket)
			if err != nil {
				return err
			}
			if err := compareBucket(ctx, restored, bucket, want); err != nil {
				return err
			}
			s.counts.add("keys restored and compared", len(want))
			return nil
		})
	}
}
