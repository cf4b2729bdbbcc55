package httpapi

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// maxSlowLogsPerSecond limits the slow request log. When all requests are slow, ten samples are as
// informative as thousands.
const maxSlowLogsPerSecond = 10

// logIfSlow logs where the time of a client request went, if it took at least
// Config.SlowRequestThreshold.
func (x *serverCall) logIfSlow() {
	s := x.server
	latency := time.Since(x.Start)
	isSlow := s.config.SlowRequestThreshold > 0 && latency >= s.config.SlowRequestThreshold
	if !isSlow || !x.CountsAsInFlight {
		return
	}
	if !s.slowLogRate.allow(uint64(x.Start.Unix()), maxSlowLogsPerSecond) {
		return
	}

	attrs := []any{
		"took", latency.Round(time.Microsecond),
		"status", x.Response.Status,
		"bytes", len(x.Body),
	}
	if layout := s.config.Node.Layout(); layout != nil && x.Key != "" {
		attrs = append(attrs, "partition", layout.Partition(ring.NewKey(cmp.Or(x.BucketID, x.Bucket), x.Key).Token))
	}
	if asked := x.LogDetails.ReplicasAsked; !asked.IsZero() { // the time to receive and admit the request
		attrs = append(attrs, "before_replicas", asked.Sub(x.Start).Round(time.Microsecond))
	}
	if replicas := x.replicaResults(); len(replicas) > 0 {
		attrs = append(attrs, "replicas", describeReplicas(replicas))
	}
	x.Logger().Warn("slow request", attrs...)
}

// replicaResults returns the result of each replica, from the request's error or from its receipt.
func (x *serverCall) replicaResults() []api.ReplicaReceipt {
	var quorumErr *request.Error
	if errors.As(x.err, &quorumErr) {
		return quorumErr.Replicas
	}
	return x.LogDetails.Replicas
}

// describeReplicas formats the result and the latency of each replica.
func describeReplicas(replicas []api.ReplicaReceipt) string {
	descriptions := make([]string, len(replicas))
	for i, replica := range replicas {
		result := "responded"
		switch {
		case !replica.OK:
			result = replica.Error
		case replica.Durable:
			result = "fsynced"
		}
		descriptions[i] = fmt.Sprintf("%s %s after %.1f ms", replica.Node, result, replica.MS)
	}
	return strings.Join(descriptions, "; ")
}

// rateLimiter limits the events per second, without a lock. The zero value is ready.
type rateLimiter struct {
	state atomic.Uint64 // the current Unix second in the high bits, and its count in the low countBits
}

const (
	countBits  = 16
	countMask  = 1<<countBits - 1
	secondMask = 1<<(64-countBits) - 1
)

// allow counts an event in the given Unix second. It returns false if that second already has limit
// events.
func (l *rateLimiter) allow(second, limit uint64) bool {
	for {
		old := l.state.Load()
		next := old + 1
		if old>>countBits != second&secondMask {
			next = second<<countBits + 1
		}
		if next&countMask > limit {
			return false
		}
		if l.state.CompareAndSwap(old, next) {
			return true
		}
	}
}
