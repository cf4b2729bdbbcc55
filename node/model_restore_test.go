package node

import (
	"bytes"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/bulk"
)

// checkRestoresUnderTraffic backs up the cluster, and restores each bucket while clients write to it.
// Ordinary requests to the restored keys follow.
func (r *modelRun) checkRestoresUnderTraffic(requestsAfterRestore int) {
	for _, bucket := range r.buckets {
		r.avoidExpiry(bucket, 2*modelMargin)
		for _, key := range modelKeys {
			if len(bucket.key(key, time.Now()).versions) == 0 {
				r.sendWrite(bucket, key, blindPut(`{"tag":"saved","saved":1}`), "")
			}
		}
	}

	r.avoidAllExpiry()
	saved := map[modelName][]modelVersion{}
	for _, bucket := range r.buckets {
		for _, key := range modelKeys {
			saved[modelName{bucket.kind, key}] = slices.Clone(bucket.key(key, time.Now()).versions)
		}
	}
	_, c := r.node()
	location := store.Dir(r.t.TempDir())
	made, err := bulk.Engine{Client: c}.NewBackup(location, bulk.BackupOptions{}).Run(r.t.Context())
	require.NoError(r.t, err)
	time.Sleep(15 * time.Second) // until the saved values with a short TTL have expired

	for _, bucket := range r.buckets {
		r.restoreUnderTraffic(bucket, saved, func(engine bulk.Engine) error {
			options := bulk.RestoreOptions{RestoreRequest: api.RestoreRequest{Bucket: string(bucket.kind)}}
			restore, err := engine.NewRestore(location, made.Backup, options)
			if err != nil {
				return err
			}
			_, err = restore.Run(r.t.Context())
			return err
		})
		r.checkPage(bucket, url.Values{}, bucket.list("", time.Now()), false)
		r.find(bucket)
		for _, key := range modelKeys {
			r.get(bucket, key)
		}
		for range requestsAfterRestore {
			r.avoidExpiry(bucket, modelMargin)
			r.request(bucket, pick(r.random, modelKeys...))
		}
	}
}

func blindPut(document string) modelWrite {
	return modelWrite{method: http.MethodPut, value: modelValue{data: document, contentType: "application/json"}}
}

// restoreUnderTraffic deletes most keys of a bucket, and runs a restore. Clients write to one key between
// the restore's read and its write, and to another during that write. The result must be as if the restore
// had left those keys alone.
func (r *modelRun) restoreUnderTraffic(bucket *modelBucket, saved map[modelName][]modelVersion, restore func(bulk.Engine) error) {
	remove := modelWrite{method: http.MethodDelete}
	keys := slices.Clone(modelKeys)
	r.random.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	for _, key := range keys[:len(keys)-1] {
		r.sendWrite(bucket, key, remove, "")
	}
	r.checkMirrors()                                                     // so that only the restore can report these keys again
	time.Sleep(pick[time.Duration](r.random, 0, 0, 5, 20) * time.Second) // tombstones may be collected

	hasRead := make(chan struct{})
	reportRead := sync.OnceFunc(func() { close(hasRead) })
	mayWrite := make(chan struct{})
	allowWrite := sync.OnceFunc(func() { close(mayWrite) })
	defer allowWrite()
	name, _ := r.node()
	c := clientWithRestoreHook(apiOf(r.t, r.s), name, func(send func() (*http.Response, error)) (*http.Response, error) {
		reportRead()
		<-mayWrite
		return send()
	})
	done := make(chan error, 1)
	go func() {
		done <- restore(bulk.Engine{Client: c})
		reportRead() // there may have been nothing to write
	}()
	<-hasRead

	r.notef("%s: a restore has read %s", name, bucket.kind)
	put := blindPut(`{"tag":"client"}`)
	r.sendWrite(bucket, keys[0], put, "")
	r.sendWrite(bucket, keys[0], pick(r.random, put, remove), "")
	time.AfterFunc(time.Duration(r.random.IntN(3000))*time.Microsecond, allowWrite)
	time.Sleep(time.Duration(r.random.IntN(3000)) * time.Microsecond)
	r.sendWrite(bucket, keys[1], put, "")
	if err := <-done; err != nil {
		r.failf("restore: %v", err)
	}
	r.notef("the restore has ended")
	time.Sleep(time.Second) // a write through a replica that lacks the restored value would still overlap

	r.step++
	for _, key := range keys[2:] {
		bucket.restore(key, saved[modelName{bucket.kind, key}], r.step, time.Now())
		r.learnRevision(bucket, key)
	}
}

// learnRevision records the revision that a restore has given to a linearizable key.
func (r *modelRun) learnRevision(bucket *modelBucket, key string) {
	var answer api.Object
	if !bucket.isLinearizable() || r.send(client.Request{Path: keyPath(bucket, key)}, &answer) != http.StatusOK {
		return
	}
	name := modelName{bucket.kind, key}
	revision := answer.Values[0].Revision()
	if revision < r.revision[name] {
		r.failf("%s/%q has gone back to revision %d", bucket.kind, key, revision)
	}
	r.revision[name] = revision
}

// restoreHook is called in place of each request with restore operations. send performs that request.
type restoreHook func(send func() (*http.Response, error)) (*http.Response, error)

// restoreInterceptor is an http.RoundTripper that calls a restoreHook.
type restoreInterceptor struct {
	next http.RoundTripper
	hook restoreHook
}

func (i restoreInterceptor) RoundTrip(request *http.Request) (*http.Response, error) {
	send := func() (*http.Response, error) { return i.next.RoundTrip(request) }
	if request.Body == nil {
		return send()
	}
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return nil, err
	}
	request.Body = io.NopCloser(bytes.NewReader(body))
	if bytes.HasPrefix(body, []byte(`[{"restore":`)) || bytes.Contains(body, []byte(`"if_unchanged"`)) {
		return i.hook(send)
	}
	return send()
}

// clientWithRestoreHook returns a client of one node.
func clientWithRestoreHook(a *apiTest, node string, hook restoreHook) *client.Client {
	h, _ := a.s.host(node)
	c, err := client.New(client.Config{Nodes: []string{h.ip}, Transport: restoreInterceptor{a.http.Transport, hook}})
	require.NoError(a.t, err)
	a.s.onClose = append(a.s.onClose, c.Close)
	return c
}
