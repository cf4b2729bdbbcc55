package verify

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
)

// Phases of a verification.
const (
	PhaseLoad     = "load"        // clients work
	PhaseConverge = "settle"      // the replicas of every key become equal
	PhaseQuiet    = "quiet"       // abandoned requests time out
	PhaseFinal    = "final reads" // every key through every node, and from each replica
	PhaseCheck    = "check"       // the history is checked
)

// Progress says what happened since the last call.
type Progress struct {
	Phase   string
	Elapsed time.Duration // since the Verifier was made

	// Interval is the time that the following figures cover: about a second.
	Interval            time.Duration
	OK, Failed, Unknown int
	P99                 time.Duration // of successful operations; 0 = there were none

	Done, Total int // keys, in the phases after load
	Nodes       []NodeState
	Events      []Event // since the last call
}

// phase is a phase in progress.
type phase struct {
	name string
	keys int
	done atomic.Int64 // keys done
}

// startPhase begins a phase over a number of keys.
func (v *Verifier) startPhase(name string, keys int) {
	v.phase.Store(&phase{name: name, keys: keys})
}

// reportProgress calls Progress about once a second until ctx ends, and then once more.
func (v *Verifier) reportProgress(ctx context.Context) {
	for more := v.config.Progress != nil; more; {
		more = sleep(ctx, time.Second)
		p := v.recorder.takeProgress()
		now := v.phase.Load()
		p.Phase = now.name
		p.Done = int(now.done.Load())
		p.Total = now.keys
		for _, t := range v.targets {
			p.Nodes = append(p.Nodes, t.currentState())
		}
		v.config.Progress(p)
	}
}

// whileMonitoring runs work while it watches the nodes and reports progress. Everything has stopped
// when it returns.
func (v *Verifier) whileMonitoring(ctx context.Context, work func()) {
	watching, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer v.background.Wait()
	defer stop()
	for _, t := range v.targets {
		v.background.Go(func() { v.monitorNode(watching, t) })
	}
	v.background.Go(func() { v.reportProgress(watching) })
	work()
}

// How nodes are monitored.
const (
	probeEvery   = 250 * time.Millisecond
	probeTimeout = time.Second
)

// NodeState is the state of a node as seen from here.
type NodeState struct {
	Name       string
	Known      bool          // it was checked
	Ready      bool          // it is ready to serve requests
	Responding bool          // it responds, whether ready or not
	For        time.Duration // since the last change
	since      time.Time
}

// currentState returns the current state of a node.
func (t *target) currentState() NodeState {
	s := NodeState{Name: t.name}
	if known := t.state.Load(); known != nil {
		s = *known
		s.For = time.Since(s.since)
	}
	return s
}

// monitorNode probes a node until ctx ends, and records an event for every change.
func (v *Verifier) monitorNode(ctx context.Context, t *target) {
	for ; ctx.Err() == nil; sleep(ctx, probeEvery) {
		now := NodeState{Name: t.name, Known: true, since: time.Now()}
		limited, cancel := context.WithTimeout(ctx, probeTimeout)
		err := admin.CheckReady(limited, t.client)
		cancel()
		if ctx.Err() != nil {
			return // this side has stopped
		}
		var answer *client.Error
		now.Ready = err == nil
		now.Responding = now.Ready || errors.As(err, &answer) && answer.Status != 0
		was := t.currentState()
		if was.Known && was.Ready == now.Ready && was.Responding == now.Responding {
			continue
		}
		t.state.Store(&now)
		switch {
		case now.Ready && was.Known:
			v.RecordEvent(fmt.Sprintf("%s is back after %.1f s", t.name, now.since.Sub(was.since).Seconds()))
		case now.Ready:
		case now.Responding:
			v.RecordEvent(t.name + " answers, but is not ready")
		case was.Known:
			v.RecordEvent(t.name + " stopped answering")
		default:
			v.RecordEvent(t.name + " does not answer")
		}
	}
}
