package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// healthReportMethod asks a node for the problems that only it can know about.
var healthReportMethod = rpc.Method[struct{}, health.Report]{ID: rpc.HealthReport}

// journalWarningPeriod is how long a deleted journal is reported. RondoHealthWarning fires after half of it.
const journalWarningPeriod = time.Hour

// refusalWarningPeriod is how long a write that was refused because of compaction is reported.
const refusalWarningPeriod = time.Minute

// hintsStalledAfter is how long hints for a live node may wait without a warning. It covers several retries.
const hintsStalledAfter = time.Minute

// gcBlockedAfter is how long garbage collection may be blocked without a warning. It covers a host's reboot.
const gcBlockedAfter = 15 * time.Minute

// ownWarnings lists the problems of this node itself. It must be cheap, and not block. A message says
// what is wrong and what to do, and follows a prefix such as "On n1 and n2: ". Nodes stays unset,
// unless the message names its node and needs no prefix.
func (in *instance) ownWarnings() []api.Warning {
	warnings := in.oversizedKeyWarnings()
	if problem := in.jobs.AccessProblem(); problem != "" {
		warnings = append(warnings, api.Warning{Code: api.WarningBackupLocation, Message: problem})
	}
	if time.Since(in.store.JournalDeletedAt()) < journalWarningPeriod {
		outcome := "and the node has saved its contents"
		if in.store.LacksJournal() {
			outcome = "and the node must keep running until it can save its contents"
		}
		warnings = append(warnings, api.Warning{
			Code:    api.WarningJournalDeleted,
			Message: "another program has deleted the journal or manifest of the database, " + outcome + "; exclude the data directory from cleanup jobs, because db/*.log is data.",
		})
	}
	switch {
	case in.store.Backlog() >= admission.StopsLarge:
		warnings = append(warnings, api.Warning{Code: api.WarningWriteBacklog, Message: admission.ErrBehind.Error() + compactionAdvice + "."})
	case time.Since(in.coordinator.AdmissionStats().LastRefusalAt) < refusalWarningPeriod:
		warnings = append(warnings, api.Warning{
			Code:    api.WarningWriteBacklog,
			Message: "writes were refused within the last minute, because compaction on their replicas cannot keep up; write less, or add nodes.",
		})
	}
	if in.repairer.HintsStalledFor() >= hintsStalledAfter {
		warnings = append(warnings, api.Warning{
			Code:    api.WarningHintsStalled,
			Message: `hints for a live node are not being delivered, so reads may miss sloppy writes; with the name of each of these nodes, GET /v1/hints?node=NAME says why, and if delivery is paused, POST /v1/hints?node=NAME with the body {"paused":false} resumes it.`,
		})
	}
	if in.repairer.CollectionBlockedFor() >= gcBlockedAfter {
		warnings = append(warnings, api.Warning{
			Code:    api.WarningGCBlocked,
			Message: "garbage collection has been blocked for at least 15 minutes, so deleted and expired keys and old history accumulate on disk; with the name of one of these nodes, GET /v1/tombstones?node=NAME says what it waits for.",
		})
	}
	if message := in.historyWarning.Load(); message != nil && *message != "" {
		warnings = append(warnings, api.Warning{Code: api.WarningHistorySize, Message: *message})
	}
	if message := in.describeClockDoubt(); message != "" {
		warnings = append(warnings, api.Warning{Code: api.WarningClocksDisagree, Message: message})
	}
	for _, variable := range in.config.UnknownVariables {
		warnings = append(warnings, api.Warning{
			Code:    api.WarningUnknownSetting,
			Message: "the unknown setting " + variable + " is ignored; correct or remove it, and restart the node (recreate it if it is a container).",
		})
	}
	for _, message := range in.provisioner.Warnings() {
		warnings = append(warnings, api.Warning{Code: api.WarningProvisioning, Message: message + "."})
	}
	if in.members.HasLayoutConflict() {
		warnings = append(warnings, api.Warning{
			Code:    api.WarningRingConflict,
			Message: "another member has different bucket settings, users or members, as after an undetected rollback of a volume, and the next change keeps only one side; compare GET /v1/buckets and GET /v1/users on each node, then repeat the changes that any of them lacks, above all revocations.",
		})
	}
	if in.members.Replaced() {
		warnings = append(warnings, formerMemberWarning(in.config.Name, in.members.GossipAddr(), "has been replaced, but is still running"))
	}
	for addr, name := range in.members.FencedNodes() {
		warnings = append(warnings, formerMemberWarning(name, addr, "is fenced, but was running within the last minute"))
	}
	return warnings
}

// formerMemberWarning gives the node's address, because a healthy member may have the same name.
func formerMemberWarning(name, addr, state string) api.Warning {
	message := "The old " + name + " at " + addr + " " + state + ": keep clients away from it, and see GET /readyz on that node for what to do."
	return api.Warning{Code: api.WarningFormerMember, Nodes: []string{name}, Message: message}
}

func (in *instance) healthReport() health.Report {
	self := in.store.NodeID()
	report := health.Report{
		Node:        in.nodeName(self),
		ID:          string(self),
		Impairments: in.impairments(),
		Observed:    in.observedImpairments(in.client.HasCheckedMTU),
		Warnings:    in.ownWarnings(),
	}
	for _, n := range in.members.Nodes() {
		if in.members.UDPBlocked(n.ID) {
			report.UDPBlocked = append(report.UDPBlocked, string(n.ID))
		}
	}
	return report
}

func (in *instance) handleHealthReport(context.Context, ring.NodeID, struct{}) (health.Report, error) {
	return in.healthReport(), nil
}

// Survey implements httpapi.Node.
func (in *instance) Survey(ctx context.Context, timeout time.Duration) (api.Cluster, []api.Impairment, []api.Warning) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var reports []health.Report
	for _, result := range healthReportMethod.Survey(ctx, in.rpc, in.nodesToQuery(), struct{}{}) {
		if result.Err == nil {
			reports = append(reports, result.Response)
		}
	}
	cluster := in.Cluster()
	return cluster, health.Impairments(&cluster, string(in.store.NodeID()), reports), in.warningsFrom(reports)
}

// countLocalWarnings counts, by code, the warnings that this node knows without asking others. It
// includes zeros, so that the metric exists before the first problem.
func (in *instance) countLocalWarnings() map[string]int {
	counts := map[string]int{
		api.WarningAutoRemoval:      0,
		api.WarningBackup:           0,
		api.WarningBackupLocation:   0,
		api.WarningClocksDisagree:   0,
		api.WarningFormerMember:     0,
		api.WarningGCBlocked:        0,
		api.WarningHintsStalled:     0,
		api.WarningHistorySize:      0,
		api.WarningJournalDeleted:   0,
		api.WarningOversizedKeys:    0,
		api.WarningProvisioning:     0,
		api.WarningReadOnly:         0,
		api.WarningRingConflict:     0,
		api.WarningSecurityMismatch: 0,
		api.WarningUDPBlocked:       0,
		api.WarningUnknownSetting:   0,
		api.WarningVersionMismatch:  0,
		api.WarningWriteBacklog:     0,
	}
	for _, warning := range in.warningsFrom([]health.Report{in.healthReport()}) {
		counts[warning.Code]++
	}
	return counts
}

// warningsFrom combines reports with what this node knows about the cluster.
func (in *instance) warningsFrom(reports []health.Report) []api.Warning {
	cluster := in.Cluster()
	warnings := health.Warnings(&cluster, reports)
	if in.Layout() == nil || in.OutOfService() {
		return warnings // it does not know the current state of the backups
	}
	if reason := ring.ReadOnlyReason(in.Layout()); reason != "" {
		message := "The cluster is read-only: " + strings.TrimSuffix(reason, ".") + ". To accept writes again, use DELETE /v1/cluster/read-only."
		warnings = append(warnings, api.Warning{Code: api.WarningReadOnly, Nodes: []string{}, Message: message})
	}
	if message := in.jobs.Status().Message; message != "" {
		warnings = append(warnings, api.Warning{Code: api.WarningBackup, Nodes: []string{}, Message: message})
	}
	return warnings
}

// describeClockDoubt returns the message of api.WarningClocksDisagree, or "" if the clocks agree.
func (in *instance) describeClockDoubt() string {
	status := in.clock.Status()
	switch {
	case status.SetBack > 0 && !status.NoMajority:
		return fmt.Sprintf("the clocks have been set back, so requests that depend on a TTL fail until they have caught up; check NTP on all nodes; if the clocks are correct, stop each of these nodes in turn, delete %s, and start it again.", in.clockFile())
	case status.NoMajority || in.clock.Lag() > 0:
		return "no majority of the members agrees on the time, so requests that depend on a TTL can fail; check NTP on all nodes, and start those that are down."
	}
	return ""
}
