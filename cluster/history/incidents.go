package history

import (
	"cmp"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/rpc"
)

// nodeCrashed is a kind of incident. The other kinds are those of the events that begin them.
const nodeCrashed = "node_crashed"

// startTolerance is how much earlier than a node itself the others may report its start.
const startTolerance = 5 * time.Second

// incident is an api.Incident while findIncidents looks for its end.
type incident struct {
	api.Incident
	cause api.Event

	// unobservedSince is the first time at which an outage may have ended without an event, because a
	// witness has restarted or the ring has changed. It is zero if there is none.
	unobservedSince time.Time
}

// findIncidents derives the incidents from events. Both are sorted newest first. nodes lists the
// present members, and other nodes that are alive.
func findIncidents(events []api.Event, nodes []rpc.Node) []api.Incident {
	var found []*incident
	for _, event := range slices.Backward(events) {
		isKnown := false
		for _, earlier := range found {
			earlier.apply(&event)
			isKnown = isKnown || earlier.includes(&event)
		}
		if begun := beginIncident(event); begun != nil && !isKnown {
			found = append(found, begun)
		}
	}

	incidents := []api.Incident{}
	for _, in := range slices.Backward(found) {
		if in.End.IsZero() && isOutage(in.Kind) {
			in.endUnlessStillDown(nodes)
		}
		incidents = append(incidents, in.Incident)
	}
	return incidents
}

func isOutage(kind string) bool { return kind == nodeDown || kind == nodeStopped }

func isUncleanStart(event *api.Event) bool { return event.Kind == nodeStarted && event.Detail != "" }

// beginIncident returns the incident that an event reports, or nil.
func beginIncident(event api.Event) *incident {
	begun := api.Incident{Kind: event.Kind, Node: event.Node, Start: event.At}
	switch {
	case isUncleanStart(&event):
		begun.Kind = nodeCrashed
		begun.End = event.At
	case !isOutage(event.Kind) && event.Kind != diskFull && event.Kind != dataLost:
		return nil
	}
	return &incident{Incident: begun, cause: event}
}

// concerns reports whether the incident is about a node. An empty node with the name of a dead member
// is another node. Not all events have an ID.
func (in *incident) concerns(name, id string) bool {
	if id != "" && in.cause.NodeID != "" {
		return id == in.cause.NodeID
	}
	return name == in.Node
}

// apply updates the incident with a later event.
func (in *incident) apply(event *api.Event) {
	if !in.End.IsZero() {
		return
	}
	sameNode := in.concerns(event.Node, event.NodeID)
	witnessRestarted := event.Kind == nodeStarted && slices.Contains(in.cause.SeenBy, event.Node)
	switch {
	case sameNode && in.isResolvedBy(event.Kind), slices.Contains(event.Removed, in.Node):
		in.End = event.At
	case !isOutage(in.Kind):
	case sameNode && isOutage(event.Kind):
		// Without a gap in the observation, this is only a late report by another witness.
		in.End = in.unobservedSince
	case witnessRestarted || event.Kind == ringChanged:
		in.unobservedSince = cmp.Or(in.unobservedSince, event.At)
	}
}

func (in *incident) isResolvedBy(kind string) bool {
	switch kind {
	case nodeStarted: // the node reports again what persists
		return true
	case nodeUp:
		return isOutage(in.Kind)
	case diskHasRoom:
		return in.Kind == diskFull
	case dataRestored:
		return in.Kind == dataLost
	}
	return false
}

// includes reports whether a later event is another report of this incident.
func (in *incident) includes(event *api.Event) bool {
	if !in.concerns(event.Node, event.NodeID) {
		return false
	}
	if isUncleanStart(event) {
		return in.Kind == nodeDown && event.At.Sub(in.End) < startTolerance
	}
	sameKind := in.Kind == event.Kind || isOutage(in.Kind) && isOutage(event.Kind)
	return sameKind && in.End.IsZero()
}

// endUnlessStillDown ends an outage whose end nobody has recorded, if the node is gone or back.
func (in *incident) endUnlessStillDown(nodes []rpc.Node) {
	i := slices.IndexFunc(nodes, func(n rpc.Node) bool { return in.concerns(n.Name, string(n.ID)) })
	switch {
	case i < 0:
		in.End = cmp.Or(in.unobservedSince, in.Start)
	case nodes[i].Alive:
		in.End = in.unobservedSince // zero if its witness still cannot reach it
	}
}
