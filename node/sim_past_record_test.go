package node

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
)

// This file judges reads of the past by a record of all writes. Each write sets the field with its own ID, so a
// value shows which writes it consists of.

// pastWrite is one write of one key.
type pastWrite struct {
	id      string
	method  string
	seen    []string    // the writes that its context covers
	outcome api.Outcome // "" if it was acknowledged
	ended   time.Time

	// The timestamp lies between these. They are equal for an acknowledged write.
	earliest, latest time.Time
}

func (w *pastWrite) String() string {
	return fmt.Sprintf("%s %s %q over %v, at %s to %s, answered %s", w.id, w.method, w.outcome, w.seen, clockTime(w.earliest), clockTime(w.latest), clockTime(w.ended))
}

func (w *pastWrite) wasAcknowledgedBefore(t time.Time) bool {
	return w.outcome == "" && w.ended.Before(t)
}

func (w *pastWrite) mayBeUpTo(t time.Time) bool {
	return w.outcome != api.NotApplied && !w.earliest.After(t)
}

func clockTime(t time.Time) string { return t.UTC().Format("04:05.000000000") }

// timestampOf returns the timestamp in the context with which a write was acknowledged.
func timestampOf(context string) time.Time {
	if revision, err := strconv.ParseInt(context, 10, 64); err == nil {
		return time.Unix(0, revision)
	}
	token, err := base64.RawURLEncoding.DecodeString(context)
	if err != nil {
		panic(err)
	}
	return time.Unix(0, int64(binary.BigEndian.Uint64(token[1:])))
}

// writesIn returns the IDs of the writes that values consist of, in order, and the sum of their balances.
func writesIn(values []api.Value) (ids []string, balance int) {
	for _, value := range values {
		var fields map[string]int
		if err := json.Unmarshal(value.Data, &fields); err != nil {
			return []string{err.Error()}, 0
		}
		balance += fields["balance"]
		delete(fields, "balance")
		ids = slices.AppendSeq(ids, maps.Keys(fields))
	}
	slices.Sort(ids)
	return ids, balance
}

// pastRecord has all writes of one key.
type pastRecord struct {
	bucket bucketType
	key    string
	writes []*pastWrite
}

// hasTotalOrder reports whether a PUT or DELETE replaces all writes with earlier timestamps, not those that it has seen.
func (k *pastRecord) hasTotalOrder() bool {
	return k.bucket != siblingsBucket && k.bucket != mergeBucket
}

// mayReplace reports whether w, if it was applied, can have replaced old. For two acknowledged writes, it has.
func (k *pastRecord) mayReplace(w, old *pastWrite) bool {
	if k.hasTotalOrder() {
		return w.method != http.MethodPatch && w.latest.After(old.earliest)
	}
	return slices.Contains(w.seen, old.id)
}

// checkOrigins returns an error if a state of the given time has a write that cannot have happened by then.
func (k *pastRecord) checkOrigins(ids []string, at time.Time) error {
	for _, id := range ids {
		if !slices.ContainsFunc(k.writes, func(w *pastWrite) bool { return w.id == id && w.mayBeUpTo(at) }) {
			return fmt.Errorf("the state at %s has %s, which is later or was not applied", clockTime(at), id)
		}
	}
	return nil
}

// checkState judges the result of a read with "at".
func (k *pastRecord) checkState(ids []string, at, began time.Time) error {
	for _, old := range k.writes {
		isCertain := func(w *pastWrite) bool { return w.wasAcknowledgedBefore(began) && w.mayBeUpTo(at) }
		isPresent := slices.Contains(ids, old.id)
		mayBeReplaced := false
		for _, w := range k.writes {
			isTie := k.bucket == lwwBucket && w != old && w.latest.Equal(old.earliest)
			mayBeReplaced = mayBeReplaced || w != old && w.mayBeUpTo(at) && (isTie || k.mayReplace(w, old))
			isOrdered := !k.hasTotalOrder() || old.latest.Before(w.earliest)
			if isPresent && isCertain(w) && isOrdered && k.mayReplace(w, old) {
				return fmt.Errorf("the state at %s has %s, which %s had replaced", clockTime(at), old.id, w.id)
			}
		}
		if isCertain(old) && old.method != http.MethodDelete && !isPresent && !mayBeReplaced {
			return fmt.Errorf("the state at %s is %v, which lacks %s", clockTime(at), ids, old.id)
		}
	}
	return k.checkOrigins(ids, at)
}

// mayHaveProduced reports whether a version can be the result of a write.
func (k *pastRecord) mayHaveProduced(w *pastWrite, version api.PastVersion) bool {
	if !w.mayBeUpTo(version.Modified) || w.latest.Before(version.Modified) {
		return false
	}
	if w.method == http.MethodDelete {
		return version.Deleted || k.bucket == mergeBucket // where it leaves the fields that it has not seen
	}
	ids, _ := writesIn(version.Values)
	return slices.Contains(ids, w.id)
}

// checkHistory judges all pages of a read with "history".
func (k *pastRecord) checkHistory(versions []api.PastVersion, began time.Time) error {
	for i, version := range versions {
		ids, _ := writesIn(version.Values)
		if err := k.checkOrigins(ids, version.Modified); err != nil {
			return err
		}
		if !slices.ContainsFunc(k.writes, func(w *pastWrite) bool { return k.mayHaveProduced(w, version) }) {
			return fmt.Errorf("no write explains the version at %s, which has %v", clockTime(version.Modified), ids)
		}
		if i > 0 && version.Modified.After(versions[i-1].Modified) {
			return fmt.Errorf("the version at %s is out of order", clockTime(version.Modified))
		}
	}
	for _, w := range k.writes {
		isListed := slices.ContainsFunc(versions, func(v api.PastVersion) bool { return k.mayHaveProduced(w, v) })
		if w.wasAcknowledgedBefore(began) && !isListed {
			return fmt.Errorf("the history lacks %s", w.id)
		}
	}
	return nil
}

// checkChain returns an error unless each PATCH in the history of a linearizable key was applied to the version before it.
func (k *pastRecord) checkChain(versions []api.PastVersion) error {
	var before []string
	for _, version := range slices.Backward(versions) {
		ids, _ := writesIn(version.Values)
		follows := func(w *pastWrite) bool {
			want := append(slices.Clone(before), w.id)
			slices.Sort(want)
			return k.mayHaveProduced(w, version) && (w.method != http.MethodPatch || slices.Equal(want, ids))
		}
		if !slices.ContainsFunc(k.writes, follows) {
			return fmt.Errorf("the version at %s has %v, but the one before it has %v", clockTime(version.Modified), ids, before)
		}
		before = ids
	}
	return nil
}

// checkChanged judges whether a listing with "changed_since" has named the key.
func (k *pastRecord) checkChanged(isNamed bool, since, until, began time.Time) error {
	mayHaveChanged := false
	for _, w := range k.writes {
		isInside := !w.latest.Before(since) && !w.earliest.After(until)
		if isInside && w.wasAcknowledgedBefore(began) && !isNamed {
			return fmt.Errorf("the changes from %s to %s lack %s", clockTime(since), clockTime(until), w.id)
		}
		mayHaveChanged = mayHaveChanged || isInside // an abandoned proposal counts
	}
	if isNamed && !mayHaveChanged {
		return fmt.Errorf("the key is among the changes from %s to %s", clockTime(since), clockTime(until))
	}
	return nil
}
