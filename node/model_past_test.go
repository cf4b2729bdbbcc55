package node

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// modelMoment is a bucket as it was at a time. Its values go on expiring.
type modelMoment struct {
	*modelBucket
	at time.Time
}

// checkPast starts the history of a bucket, and compares its past with copies of the model. It runs last, so that changes
// to it do not affect the seeds that planted bugs rely on.
func (r *modelRun) checkPast(bucket *modelBucket) {
	const moments, requestsBetween = 4, 5
	if r.fault == replicaRestarts && r.faulty.node == nil {
		r.stopOrStart()
	}
	bucket.keepsHistory = true
	if err := r.s.setBucket("n1", string(bucket.kind), bucket.settings()); err != nil {
		r.failf("start the history: %v", err)
	}
	time.Sleep(2 * time.Second) // until all nodes know the settings

	var past []modelMoment
	for i := range moments {
		past = append(past, r.copyModel(bucket))
		if r.fault == replicaRestarts && i%2 == 1 {
			r.stopOrStart()
		}
		for range requestsBetween {
			r.avoidExpiry(bucket, modelMargin)
			r.write(bucket, pick(r.random, modelKeys[:4]...))
		}
		r.checkMoment(pick(r.random, past...))
	}

	beforeUndo := r.copyModel(bucket)
	wanted := pick(r.random, past...)
	reversal := r.checkUndo(bucket, api.UndoRequest{Since: timeParameter(wanted.at)}, wanted)
	past = append(past, r.copyModel(bucket))
	if reversal.Since != "" {
		r.checkUndo(bucket, reversal, beforeUndo)
	}

	erased := pick(r.random, modelKeys[:4]...)
	if status := r.send(client.Request{Method: http.MethodDelete, Path: keyPath(bucket, erased), Query: url.Values{"erase": {"true"}}}, nil); status != http.StatusOK {
		r.failf("erase: status %d", status)
	}
	delete(bucket.keys, erased)
	for _, moment := range past {
		delete(moment.keys, erased)
		r.checkMoment(moment)
	}
}

// checkUndo expects an undo to bring an earlier state back, and returns its reversal.
func (r *modelRun) checkUndo(bucket *modelBucket, request api.UndoRequest, wanted modelMoment) api.UndoRequest {
	job := apiOf(r.t, r.s).undoJobOf("n1", string(bucket.kind), request)
	r.notef("undo %+v: %+v", request, job.Progress)
	if job.State != api.JobSucceeded || job.Progress.Spared != 0 {
		r.failf("undo: %+v", job)
	}
	bucket.keys = maps.Clone(wanted.keys)
	r.avoidExpiry(bucket, modelMargin)
	for _, key := range modelKeys {
		r.get(bucket, key)
	}
	return job.Reversal
}

// copyModel returns the present state, with a time that separates the earlier writes from the later ones on all clocks.
func (r *modelRun) copyModel(bucket *modelBucket) modelMoment {
	margin := r.skew.Abs() + 10*time.Millisecond
	time.Sleep(margin)
	defer time.Sleep(margin)
	moment := modelMoment{modelBucket: new(*bucket), at: time.Now()}
	moment.keys = maps.Clone(bucket.keys)
	for name, k := range moment.keys {
		moment.keys[name] = &modelKey{versions: slices.Clone(k.versions), document: k.document}
	}
	return moment
}

// checkMoment reads the past with a listing, a batch, a get and the history of a key.
func (r *modelRun) checkMoment(moment modelMoment) {
	bucket := moment.modelBucket
	query := url.Values{"at": {timeParameter(moment.at)}}
	key := pick(r.random, modelKeys[:4]...)
	time.Sleep(time.Until(moment.at.Add(4*time.Second + r.skew.Abs()))) // or a read could wait until a value expires
	r.avoidExpiry(bucket, 2*modelMargin)
	r.checkPage(bucket, maps.Clone(query), bucket.list("", time.Now()), false)

	var object api.Object
	r.send(client.Request{Path: keyPath(bucket, key), Query: query}, &object)
	r.checkValues(bucket, key, object.Values)

	var batch api.Results
	body := fmt.Appendf(nil, "[%s,%s]", api.AppendOperation(nil, &api.Operation{Key: api.Key(key), Get: true}), api.AppendOperation(nil, &api.Operation{Key: api.Key(modelKeys[4]), Get: true}))
	if status := r.send(client.Request{Method: http.MethodPost, Path: "/v1/kv/" + string(bucket.kind), Query: query, Body: body}, &batch); status != http.StatusOK {
		r.failf("batch: status %d", status)
	}
	r.checkValues(bucket, key, batch.Results[0].Values)
	r.checkValues(bucket, modelKeys[4], batch.Results[1].Values)

	var history api.KeyHistory
	if status := r.send(client.Request{Path: keyPath(bucket, key), Query: url.Values{"history": {"true"}}}, &history); status != http.StatusOK {
		r.failf("history: status %d", status)
	}
	var current api.PastVersion
	if i := slices.IndexFunc(history.Versions, func(v api.PastVersion) bool { return v.Modified.Before(moment.at) }); i >= 0 {
		current = history.Versions[i]
	}
	if bucket.kind != siblingsBucket { // there, a version lacks the siblings that its coordinator has missed
		r.checkValues(bucket, key, current.Values)
	}
}
