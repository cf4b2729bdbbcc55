package history

import (
	"cmp"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// Values of api.Event.Severity.
const (
	severityWarning  = "warning"
	severityResolved = "resolved"
	severityInfo     = "info"
)

// setSeverityAndText sets the severity and the human-readable text of an event.
func setSeverityAndText(e *api.Event) {
	lasted := humanize.Duration(time.Duration(e.DurationS * float64(time.Second)).Round(time.Second))
	after := ""
	if e.DurationS > 0 {
		after = " after " + lasted
	}
	because := ""
	if e.Detail != "" {
		because = ": " + e.Detail
	}
	name := humanize.Quote(e.Node)
	many := int(e.Count)
	e.Severity = severityInfo
	switch e.Kind {
	case nodeStarted:
		e.Text = name + " started" + because + "."
		if isUncleanStart(e) {
			e.Severity = severityWarning
		}
	case nodeStopped:
		e.Text = name + " was stopped."
	case nodeDown:
		e.Severity = severityWarning
		e.Text = name + " is down."
	case nodeUp:
		e.Severity = severityResolved
		e.Text = name + " is back" + after + "."
	case writesDelivered:
		e.Severity = severityResolved
		e.Text = fmt.Sprintf("%s has caught up: %s delivered by hinted handoff%s.", name, humanize.Plural(many, "write"), after)
	case requestsFailed:
		e.Severity = severityWarning
		e.Text = fmt.Sprintf("%s failed within %s.", humanize.Plural(many, "client request"), lasted)
	case ringFormed:
		e.Text = "The first ring has formed" + because + "."
	case ringChanging:
		e.Text = "A ring change started" + because + "."
	case ringChanged:
		e.Severity = severityResolved
		e.Text = fmt.Sprintf("Ring %d is complete%s%s.", e.Ring, after, because)
	case forcedFailover:
		e.Severity = severityWarning
		e.Text = "A forced failover has fenced " + e.Detail + ": writes that only they held are lost."
	case ringRebuilt:
		e.Severity = severityWarning
		e.Text = "A rebuild has fenced the lost members: writes that only they held are lost. If keys are missing, restore the last backup from before the loss; keys deleted since then return. Add new addresses to --join (RONDO_JOIN), and keep the lost ones."
	case nodeFenced:
		e.Severity = severityWarning
		e.Text = name + " is fenced: a rebuild or a forced failover has left it out of the cluster."
	case diskFull:
		e.Severity = severityWarning
		e.Text = "The disk of " + name + " is full: it rejects new values."
	case diskHasRoom:
		e.Severity = severityResolved
		e.Text = "The disk of " + name + " has free space again" + after + "."
	case damageFound:
		e.Severity = severityWarning
		e.Text = fmt.Sprintf("%s found %s on its disk. They are not served, and will be repaired from other replicas.", name, humanize.Plural(many, "damaged object"))
	case dataLost:
		e.Severity = severityWarning
		e.Text = fmt.Sprintf("%s is recovering missing data from other replicas%s.", name, because)
	case dataRestored:
		e.Severity = severityResolved
		e.Text = name + " has recovered its data" + after + "."
	case readOnly:
		e.Text = "The cluster is read-only" + because + "."
	case writesAllowed:
		e.Text = "The cluster accepts writes again."
	case writesRecovered:
		e.Severity = severityWarning
		e.Text = fmt.Sprintf("%s returned with writes to bucket %s that could not be merged safely. They were moved to bucket %s: review them, copy what you need, and drop it.", name, humanize.Quote(e.Detail), humanize.Quote(e.Detail+api.RecoveredSuffix))
	case jobSucceeded:
		e.Text = fmt.Sprintf("%s completed %s.", name, e.Detail)
	case jobFailed:
		e.Severity = severityWarning
		e.Text = fmt.Sprintf("%s did not complete %s.", name, e.Detail)
	case operatorAction:
		e.Text = cmp.Or(e.User, "An anonymous user") + " " + e.Action
		if e.Detail != "" {
			e.Text += " " + actionTargets(e)
		}
		if many > 1+len(e.MoreTargets) {
			e.Text += ", " + humanize.Plural(many, "time") + " in total"
		}
		e.Text += "."
	default: // a kind from a newer version
		e.Text = e.Kind + because
	}
}

// notePartialCount extends the text of an event whose count is a sum over all nodes, if the share of
// an unreachable node may be missing from it.
func notePartialCount(e *api.Event, unreachable map[string]string) {
	if e.Kind != writesDelivered && e.Kind != requestsFailed {
		return
	}
	for name := range unreachable {
		if name != e.Node { // a node stores no hints for itself
			e.Text += " Unreachable nodes may have counted more."
			return
		}
	}
}

// actionTargets lists the targets of an operator's action.
func actionTargets(e *api.Event) string {
	names := []string{humanize.Quote(e.Detail)}
	for _, name := range e.MoreTargets {
		names = append(names, humanize.Quote(name))
	}
	if len(names) > maxTargets {
		names = append(names[:maxTargets], "others")
	}
	return humanize.AndList(names)
}
