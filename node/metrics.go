package node

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/httpapi/ops"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/nodename"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// This file defines the metrics that are sampled from the node's components at each scrape. To add
// one, add it to the table of the state that it reads, and regenerate docs/metrics.md with "make docs".

// newMetrics returns a registry with the definitions of all tables that instance.Metrics sends.
func newMetrics(names *nodename.Directory) *metrics.Metrics {
	return metrics.New(names, slices.Concat(
		instanceMetrics.Definitions(),
		txnMetrics.Definitions(),
		clusterMetrics.Definitions(),
		regionMetrics.Definitions(),
		ringMetrics.Definitions(),
		peerMetrics.Definitions(),
		storeMetrics.Definitions(),
		levelDBMetrics.Definitions(),
		admissionMetrics.Definitions(),
		diskMetrics.Definitions(),
		hintMetrics.Definitions(),
		repairMetrics.Definitions(),
		tombstoneMetrics.Definitions(),
		stalenessMetrics.Definitions(),
		lagMetrics.Definitions(),
	)...)
}

// Metrics sends the current metrics of the components below the coordinator.
func (in *instance) Metrics(send metrics.SampleFunc) {
	instanceMetrics.Send(send, in)
	txnMetrics.Send(send, in.transactions.Stats())
	in.sendClusterMetrics(send)
	sendRingMetrics(send, in.Layout(), in.topology.LocalProgress(), in.store.NodeID())
	in.sendConsistencyMetrics(send)
	// A name can pass to a replacement at any moment, and a duplicate series would fail the scrape.
	peers := map[string]peer.PeerStats{}
	for _, p := range in.client.Stats() {
		peers[in.names.UniqueName(p.Peer)] = p
	}
	for name, p := range peers {
		peerMetrics.Send(send, p, "peer", name)
	}

	stats := in.store.Stats()
	storeMetrics.Send(send, stats)
	levelDBMetrics.Send(send, stats)
	admissionMetrics.Send(send, in.coordinator.AdmissionStats())
	diskMetrics.Send(send, stats)

	status := in.repairer.Status()
	in.sendHintMetrics(send, status.Hints)
	repairMetrics.Send(send, repairState{Repair: status.Repair, uptime: time.Since(in.openedAt)})
	tombstoneMetrics.Send(send, status.Tombstones)
}

// limits returns all counted limits of the node, which docs/operations/limits.md must list.
func (in *instance) limits() []budget.Metered {
	return slices.Concat(in.api.Limits(), in.coordinator.Limits(), in.transactions.Limits(), in.memory.All())
}

var instanceMetrics = metrics.Table[*instance]{
	metrics.Series(metrics.Requests.Counter("rondo_limit_rejections_total", "Operations that a limit on concurrency or memory has refused, by limit."),
		func(in *instance, emit metrics.Emit) {
			for _, limit := range in.limits() {
				emit(limit.Rejections(), "limit", limit.Name())
			}
		}),
	metrics.Value(metrics.Requests.Gauge("rondo_watch_log_bytes", "Approximate memory for the keys of watched buckets that have changed in the last ten minutes. It is limited to about 32 MiB."),
		func(in *instance) any { return in.changes.LogBytes() + in.watchers.LogBytes() }),
	metrics.Series(metrics.Storage.Gauge("rondo_change_log_bytes", "Size of this node's log of changed keys before compression, by bucket with keep_changes."),
		func(in *instance, emit metrics.Emit) {
			for id, log := range in.store.Changes().Stats() {
				emit(log.Bytes, "bucket", ring.BucketName(id))
			}
		}),
	metrics.Series(metrics.Storage.Gauge("rondo_change_log_age_seconds", "Age of the oldest entry in this node's log of changed keys, by bucket with keep_changes; 0 if it is empty."),
		func(in *instance, emit metrics.Emit) {
			for id, log := range in.store.Changes().Stats() {
				emit(log.Age.Seconds(), "bucket", ring.BucketName(id))
			}
		}),
	metrics.Value(metrics.Storage.Gauge("rondo_change_log_limit_bytes", "Limit for the sum of rondo_change_log_bytes, at which entries are trimmed before keep_changes has passed. It shrinks when the volume is nearly full."),
		func(in *instance) any { return in.store.Changes().MaxBytes() }),
	metrics.Series(metrics.Storage.Gauge("rondo_key_history_bytes", "Size of the earlier versions of keys on this node before compression, by bucket with keep_history."),
		func(in *instance, emit metrics.Emit) {
			for name, size := range historySizes(in.buckets, in.store) {
				emit(size.Bytes, "bucket", name)
			}
		}),
	metrics.Series(metrics.Storage.Gauge("rondo_key_history_versions", "Earlier versions of keys on this node, by bucket with keep_history."),
		func(in *instance, emit metrics.Emit) {
			for name, size := range historySizes(in.buckets, in.store) {
				emit(size.Versions, "bucket", name)
			}
		}),
	metrics.Series(metrics.Requests.Gauge("rondo_http_certificate_expiry_seconds", "Time until the TLS certificate in RONDO_HTTP_CERT expires; negative once it has. Absent without that setting."),
		func(in *instance, emit metrics.Emit) {
			if in.https != nil {
				emit(time.Until(in.https.ExpiresAt()).Seconds())
			}
		}),
	metrics.Series(metrics.Requests.Counter("rondo_log_dropped_lines_total", "Log lines, including audit records, that were dropped because the log was blocked or too slow."),
		func(in *instance, emit metrics.Emit) {
			if logs := in.config.LogQueue; logs != nil {
				emit(logs.Dropped())
			}
		}),
	metrics.Series(metrics.Requests.Counter("rondo_log_write_errors_total", "Log lines, including audit records, that were lost to write errors, such as a full disk."),
		func(in *instance, emit metrics.Emit) {
			if logs := in.config.LogQueue; logs != nil {
				emit(logs.WriteErrors())
			}
		}),
	metrics.Value(metrics.Peers.Gauge("rondo_clock_skew_seconds", "How far this node's clock is ahead of the cluster time; negative if it is behind. 0 while it is within two seconds of a majority."),
		func(in *instance) any { return in.clock.Status().Offset.Seconds() }),
	metrics.Value(metrics.Quorums.Gauge("rondo_txn_lock_waiters", "Requests and transactions that are waiting on this node for a locked key."),
		func(in *instance) any {
			return in.coordinator.Linearizable().LockWaiters() + in.transactions.Stats().Waiting
		}),
	metrics.Value(metrics.Storage.Gauge("rondo_dropped_keys", "Keys of dropped buckets, and versions of ended histories, that this node has not deleted yet."),
		func(in *instance) any { return in.store.KeysToPurge() }),
	metrics.Value(metrics.Storage.Counter("rondo_recovered_keys_total", "Keys that this node has moved to a bucket NAME~recovered, because it or their coordinator was removed from the ring, or bucket NAME was created, while it was unreachable."),
		func(in *instance) any { return in.purger.RecoveredKeys() }),
	metrics.Value(metrics.Tombstones.Counter("rondo_expired_objects_shrunk_total", "Objects whose expired values this node replaced by small markers, because garbage collection was overdue."),
		func(in *instance) any { return in.shrinker.Shrunk() }),
	metrics.Value(metrics.Storage.Gauge("rondo_large_groups", "Key groups that had more than 1,000,000 keys or 1 GiB within the last hour, which is too large for one partition. GET /v1/node lists them."),
		func(in *instance) any { return len(in.groups.lastLargeGroups()) }),
	metrics.Value(metrics.Membership.Gauge("rondo_ready", "1 if the node is in the ring and serves requests, else 0."),
		func(in *instance) any {
			ready, _ := in.Ready()
			return ready
		}),
	metrics.Series(metrics.Membership.Gauge("rondo_impaired", "1 for each impairment that this node has, or observes in another member, by member and cause. Absent if there is none."),
		func(in *instance, emit metrics.Emit) {
			for _, impairment := range in.knownImpairments() {
				emit(1, "member", in.names.UniqueName(ring.NodeID(impairment.NodeID)), "cause", impairment.Cause)
			}
		}),
	metrics.Series(metrics.Membership.Gauge("rondo_warnings", "Warnings of GET /v1/cluster/health that this node observes itself, by code."),
		func(in *instance, emit metrics.Emit) {
			for code, count := range in.countLocalWarnings() {
				emit(count, "code", code)
			}
		}),
	metrics.Value(metrics.Membership.Gauge("rondo_read_only", "1 while an operator has made the cluster read-only, else 0."),
		func(in *instance) any { return ring.ReadOnlyReason(in.Layout()) != "" }),
	metrics.Series(metrics.Membership.Gauge("rondo_cluster_founded_timestamp_seconds", "Unix time at which the cluster was founded, or 0 if it was not recorded. Absent while the node has no ring."),
		func(in *instance, emit metrics.Emit) {
			if layout := in.Layout(); layout != nil {
				emit(max(0, layout.Founding().Time.Unix()))
			}
		}),
	metrics.Series(metrics.Membership.Gauge("rondo_backup_age_seconds", "Time since the last backup of the cluster finished. Absent if none was recorded."),
		func(in *instance, emit metrics.Emit) {
			if last := ops.LastBackupTime(in.Layout()); last != nil {
				emit(time.Since(*last).Seconds())
			}
		}),
	metrics.Series(metrics.Membership.Gauge("rondo_backup_interval_seconds", "Time between scheduled backups. Absent if this node schedules none."),
		func(in *instance, emit metrics.Emit) {
			if interval := in.jobs.Interval(); interval > 0 {
				emit(interval.Seconds())
			}
		}),
	metrics.Value(metrics.Membership.Gauge("rondo_backup_failing", "1 if the last backup job failed or replaced a failed consistent one, or backups are suspended, else 0."),
		func(in *instance) any { return in.jobs.Status().IsFailing }),
	metrics.Value(metrics.Membership.Gauge("rondo_backups_damaged", "Backups in the location that are known to have a damaged, missing or unreadable file."),
		func(in *instance) any { return in.jobs.Status().Damaged }),
	metrics.Value(metrics.Membership.Gauge("rondo_backups_lost", "1 if backups have vanished from the location, else 0."),
		func(in *instance) any { return in.jobs.Status().HasLost }),
	metrics.Series(metrics.Membership.Gauge("rondo_job_running", "1 while the cluster runs a job of this kind (backup, restore, deletion or undo), else 0."),
		func(in *instance, emit metrics.Emit) {
			running := in.jobs.Status().Running
			for _, kind := range []api.JobKind{api.JobBackup, api.JobRestore, api.JobDeletion, api.JobUndo} {
				emit(kind == running, "kind", string(kind))
			}
		}),
	metrics.Value(metrics.Membership.Gauge("rondo_gossip_health_score", "Local health score of the failure detector: 0 if this node keeps up with its probes, higher if it is slow itself."),
		func(in *instance) any { return in.members.HealthScore() }),
	metrics.Value(metrics.Membership.Counter("rondo_gossip_rejoin_attempts_total", "Attempts to reconnect to missing nodes."),
		func(in *instance) any { return in.members.Stats.JoinAttempts.Load() }),
	metrics.Value(metrics.Membership.Counter("rondo_gossip_refused_nodes_total", "Nodes rejected because they belong to another cluster or have incompatible settings."),
		func(in *instance) any { return in.members.Stats.Refused.Load() + in.members.Stats.OtherCluster.Load() }),
	metrics.Value(metrics.Membership.Counter("rondo_gossip_packet_bytes_total", "Bytes sent in probes and gossip messages. Full state syncs are not included."),
		func(in *instance) any { return in.members.Stats.PacketBytes.Load() }),
	metrics.Value(metrics.Membership.Gauge("rondo_auto_removed_members", "Members that were removed automatically, and whose place no node has taken. Any ring change by an operator resets it."),
		func(in *instance) any {
			vacancies := 0
			if layout := in.Layout(); layout != nil {
				for _, region := range layout.Regions() {
					vacancies += len(layout.Vacancies(region.Name))
				}
			}
			return vacancies
		}),
	metrics.Value(metrics.Membership.Gauge("rondo_ring_conflict", "1 if this node has met another ring with the same cluster name within the last minute, is superseded by one, or has a member whose settings contradict its own, else 0."),
		func(in *instance) any { return in.ringConflict() != nil || in.members.HasLayoutConflict() }),
	metrics.Value(metrics.RingChanges.Counter("rondo_ring_safety_violations_total", "Safety violations: two different rings with the same version (split brain), or agreement on an invalid ring. The rings are not merged. This must never happen: investigate at once."),
		func(in *instance) any { return in.members.Stats.LayoutAlarms.Load() + in.topology.SafetyViolations() }),
	metrics.Value(metrics.Peers.Counter("rondo_peer_requests_total", "Requests of any kind sent to other nodes, including anti-entropy and the polls of watchers."),
		func(in *instance) any { return in.client.RequestsSent() }),
	metrics.Series(metrics.Storage.Counter("rondo_store_reopens_total", "Times that the store was closed and reopened to recover, by cause (damage, disk_failed, disk_full, long_manifest), since the process started."),
		func(in *instance, emit metrics.Emit) {
			emit(in.reopened[storage.Corruption], "cause", "damage")
			emit(in.reopened[storage.DiskFailed], "cause", "disk_failed")
			emit(in.reopened[storage.DiskFull], "cause", "disk_full")
			emit(in.reopened[storage.LongManifest], "cause", "long_manifest")
		}),
}

var txnMetrics = metrics.Table[txn.Stats]{
	metrics.Series(metrics.Quorums.Counter("rondo_txn_total", "Transactions that this node has coordinated, by outcome (committed, replayed, rejected, contention, failed, unknown). Rejected ones have failed a condition or a patch."),
		func(s txn.Stats, emit metrics.Emit) {
			emit(s.Committed, "outcome", "committed")
			emit(s.Replayed, "outcome", "replayed")
			emit(s.Rejected, "outcome", "rejected")
			emit(s.Contention, "outcome", "contention")
			emit(s.Failed, "outcome", "failed")
			emit(s.Unknown, "outcome", "unknown")
		}),
	metrics.Value(metrics.Quorums.Counter("rondo_txn_attempts_total", "Attempts to lock the keys of a transaction. Many more attempts than transactions indicate contention."),
		func(s txn.Stats) any { return s.Attempts }),
	metrics.Value(metrics.Quorums.Counter("rondo_txn_aborts_total", "Locks whose attempt this node has aborted, because an older transaction needed the key or the holder took too long."),
		func(s txn.Stats) any { return s.Aborts }),
	metrics.Value(metrics.Quorums.Counter("rondo_txn_slots_created_total", "Slots that this node has created. A slot holds the decision of one transaction after another."),
		func(s txn.Stats) any { return s.SlotsCreated }),
	metrics.Value(metrics.Quorums.Counter("rondo_txn_slots_deleted_total", "Idle slots that this node has deleted."),
		func(s txn.Stats) any { return s.SlotsDeleted }),
	metrics.Value(metrics.Quorums.Gauge("rondo_txn_slots", "Slots in the cluster at the last sweep. It is 0 on all nodes but the one that sweeps."),
		func(s txn.Stats) any { return s.Slots }),
}

var clusterMetrics = metrics.Table[api.Cluster]{
	metrics.Value(metrics.Membership.Gauge("rondo_ring_version", "Ring version on this node, or 0 if it has no ring."),
		func(cluster api.Cluster) any { return cluster.Ring }),
	metrics.Series(metrics.Membership.Gauge("rondo_member_info", "1 for each known node, labeled with its id, name, region and zone."),
		func(cluster api.Cluster, emit metrics.Emit) {
			for _, m := range cluster.Members {
				emit(1, "id", m.ID, "name", m.Name, "region", m.Region, "zone", m.Zone)
			}
		}),
	metrics.Series(metrics.Membership.Gauge("rondo_members", "Known nodes, by health (alive, unreachable, dead) and state (member, joining, leaving, lost, none)."),
		func(cluster api.Cluster, emit metrics.Emit) {
			type memberKind struct{ health, state string }
			counts := map[memberKind]int{}
			for _, m := range cluster.Members {
				counts[memberKind{m.Health, m.State}]++
			}
			for kind, count := range counts {
				emit(count, "health", kind.health, "state", kind.state)
			}
		}),
	metrics.Series(metrics.Membership.Gauge("rondo_auto_removal_seconds", "Time until dead members are removed automatically. Absent if no removal is scheduled."),
		func(cluster api.Cluster, emit metrics.Emit) {
			if cluster.AutoRemoval != nil && cluster.AutoRemoval.RemainingS != nil {
				emit(*cluster.AutoRemoval.RemainingS)
			}
		}),
	metrics.Value(metrics.Membership.Gauge("rondo_auto_removal_blocked", "1 if dead members will not be removed automatically, else 0. GET /v1/cluster says why."),
		func(cluster api.Cluster) any {
			return cluster.AutoRemoval != nil && cluster.AutoRemoval.RemainingS == nil
		}),
	metrics.Value(metrics.Regions.Gauge("rondo_fenced", "1 if a rebuild or a forced failover has excluded this node from the cluster, else 0."),
		func(cluster api.Cluster) any { return cluster.Fenced }),
}

var regionMetrics = metrics.Table[api.Region]{
	metrics.Value(metrics.Regions.Gauge("rondo_region_members", "Members of a region."),
		func(r api.Region) any { return r.Members }),
	metrics.Value(metrics.Regions.Gauge("rondo_region_alive_members", "Members of a region that this node does not consider down."),
		func(r api.Region) any { return r.Alive }),
	metrics.Series(metrics.Regions.Gauge("rondo_region_lag_seconds", "Replication lag of a region: the age of the oldest write from another region that it may lack. Absent until it has been measured."),
		func(r api.Region, emit metrics.Emit) {
			if r.LagS != nil {
				emit(*r.LagS)
			}
		}),
}

func (in *instance) sendClusterMetrics(send metrics.SampleFunc) {
	cluster := in.Cluster()
	clusterMetrics.Send(send, cluster)
	if cluster.Fenced {
		return // a fenced node would report the surviving regions as unreachable
	}
	for _, r := range cluster.Regions {
		regionMetrics.Send(send, r, "region", r.Name, "role", string(r.Role))
	}
}

// ringChangeState is the current ring change. All its values are zero if there is none.
type ringChangeState struct {
	phase        ring.Phase
	phaseSeconds float64
	change       *api.RingProgress
	own          api.NodeProgress // of this node
}

var ringMetrics = metrics.Table[ringChangeState]{
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_phase", "Phase of the current ring change on this node: 0 = none, 1 = transferring, 2 = joint."),
		func(s ringChangeState) any { return s.phase }),
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_phase_seconds", "Age of the current ring version while a change is in progress, else 0."),
		func(s ringChangeState) any { return s.phaseSeconds }),
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_pending_replica_groups", "Replica groups that this node still has to receive for the current change."),
		func(s ringChangeState) any { return s.own.ReplicaGroupsLeft }),
	metrics.Value(metrics.RingChanges.Counter("rondo_ring_received_bytes_total", "Bytes that this node has received for the current change, or for the last one during its cleanup. Resets with each change."),
		func(s ringChangeState) any { return s.own.Received }),
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_transfer_limit_bytes", "Bytes per second that this node may receive for the current change. 0 if there is no limit or no change."),
		func(s ringChangeState) any { return s.change.Limit }),
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_cleanup_replica_groups", "Replica groups that this node stores but no longer owns. They are handed off and deleted after a change."),
		func(s ringChangeState) any { return s.own.CleanupReplicaGroups }),
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_acked_version", "Latest joint ring version that this node has acknowledged. 0 if no change or cleanup is in progress."),
		func(s ringChangeState) any { return s.own.Acked }),
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_synced_version", "Latest ring version for which this node has received all data that it gains. 0 if no change or cleanup is in progress."),
		func(s ringChangeState) any { return s.own.Synced }),
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_retired_version", "Latest stable ring version under which this node stores only data that it owns. 0 if no change or cleanup is in progress."),
		func(s ringChangeState) any { return s.own.Retired }),
	metrics.Value(metrics.RingChanges.Gauge("rondo_ring_waits", "Number of conditions that the current change is waiting for, as this node sees it. GET /v1/cluster/ring lists them."),
		func(s ringChangeState) any { return len(s.change.WaitsFor) }),
}

// sendRingMetrics sends this node's progress in the current ring change. layout and change may be
// nil. The metrics exist even without a change, so that alerts can rely on them.
func sendRingMetrics(send metrics.SampleFunc, layout *ring.Layout, change *api.RingProgress, self ring.NodeID) {
	s := ringChangeState{phase: ring.Stable, change: cmp.Or(change, &api.RingProgress{})}
	for _, n := range s.change.Nodes {
		if n.ID == string(self) {
			s.own = n
		}
	}
	if layout != nil && layout.Phase() != ring.Stable {
		s.phase = layout.Phase()
		s.phaseSeconds = s.change.SinceS
	}
	ringMetrics.Send(send, s)
}

var peerMetrics = metrics.Table[peer.PeerStats]{
	metrics.Value(metrics.Peers.Gauge("rondo_peer_connections", "Open connections to a peer."),
		func(p peer.PeerStats) any { return p.Connected }),
	metrics.Value(metrics.Peers.Gauge("rondo_peer_in_flight", "Calls to a peer that are waiting for a response, except for the long polls of watchers."),
		func(p peer.PeerStats) any { return p.InFlight }),
	metrics.Value(metrics.Peers.Counter("rondo_peer_dials_total", "Connection attempts to a peer, successful or not."),
		func(p peer.PeerStats) any { return p.Connects }),
	metrics.Value(metrics.Peers.Counter("rondo_peer_sent_bytes_total", "Bytes sent to a peer."),
		func(p peer.PeerStats) any { return p.BytesOut }),
	metrics.Value(metrics.Peers.Counter("rondo_peer_received_bytes_total", "Bytes received from a peer."),
		func(p peer.PeerStats) any { return p.BytesIn }),
}

var storeMetrics = metrics.Table[storage.Stats]{
	metrics.Value(metrics.Storage.Counter("rondo_store_gets_total", "Reads of the local store."),
		func(stats storage.Stats) any { return stats.Gets }),
	metrics.Value(metrics.Storage.Counter("rondo_store_cache_hits_total", "Reads of the local store that were served from the object cache."),
		func(stats storage.Stats) any { return stats.CacheHits }),
	metrics.Value(metrics.Storage.Counter("rondo_store_merges_total", "Objects from other nodes merged into the local store."),
		func(stats storage.Stats) any { return stats.Merges }),
	metrics.Value(metrics.Storage.Counter("rondo_store_updates_total", "New versions created in the local store."),
		func(stats storage.Stats) any { return stats.Updates }),
	metrics.Value(metrics.Storage.Counter("rondo_store_unchanged_total", "Merges and updates that changed nothing, and so wrote nothing."),
		func(stats storage.Stats) any { return stats.Unchanged }),
	metrics.Value(metrics.Storage.Counter("rondo_store_syncs_total", "Times that writes waited for an fsync."),
		func(stats storage.Stats) any { return stats.Syncs }),
	metrics.Value(metrics.Storage.Gauge("rondo_store_sync_waiting", "Writes currently waiting for an fsync."),
		func(stats storage.Stats) any { return stats.SyncWaiting }),
	metrics.Value(metrics.Storage.Counter("rondo_store_corrupt_objects_total", "Reads that found a corrupt object. Corrupt objects are never served."),
		func(stats storage.Stats) any { return stats.CorruptObjects }),
	metrics.Value(metrics.Storage.Gauge("rondo_store_damaged", "1 if the store has lost data that has not yet been restored from other replicas, else 0."),
		func(stats storage.Stats) any { return stats.DataLoss != "" }),
	metrics.Value(metrics.Storage.Gauge("rondo_store_unclean_start", "1 if the previous shutdown was not clean, else 0."),
		func(stats storage.Stats) any { return stats.UncleanStart }),
	metrics.Value(metrics.Storage.Gauge("rondo_store_salvaged", "1 if corrupt records were dropped at startup, else 0."),
		func(stats storage.Stats) any { return stats.SkippedRecords }),
	metrics.Value(metrics.Storage.Gauge("rondo_store_disk_bytes", "Size of tables and journals on disk."),
		func(stats storage.Stats) any { return stats.DiskBytes }),
	metrics.Value(metrics.Storage.Gauge("rondo_store_cache_bytes", "Memory used by the object cache."),
		func(stats storage.Stats) any { return stats.CacheBytes }),
	metrics.Value(metrics.Storage.Gauge("rondo_store_cache_entries", "Objects in the object cache."),
		func(stats storage.Stats) any { return stats.CacheEntries }),
	metrics.Value(metrics.Storage.Gauge("rondo_store_table_index_bytes", "Memory used by the indexes and Bloom filters of tables. Starts at 0 and grows as tables are read, up to four times RONDO_CACHE, or 32 MiB if that is more."),
		func(stats storage.Stats) any { return stats.Lookups.Bytes }),
	metrics.Value(metrics.Storage.Counter("rondo_store_table_evictions_total", "Tables closed for lack of memory or file descriptors. If this grows, reads and writes are slower than necessary, and the log says which limit to raise."),
		func(stats storage.Stats) any { return stats.Lookups.Evicted }),
	metrics.Value(metrics.Storage.Counter("rondo_store_lookup_fallbacks_total", "Key lookups repeated on the slow path, because a table was closed during the read or had an unexpected format. Results are not affected."),
		func(stats storage.Stats) any { return stats.Lookups.Fallbacks }),
	metrics.Series(metrics.Storage.Histogram("rondo_store_fsync_seconds", "Latency of fsync calls, by file (journal, other)."),
		func(stats storage.Stats, emit metrics.Emit) {
			emit(metrics.DurationHistogram(stats.JournalSyncs), "file", "journal")
			emit(metrics.DurationHistogram(stats.OtherSyncs), "file", "other")
		}),
	metrics.Series(metrics.Storage.Gauge("rondo_store_keys", "Keys with at least one value in the local store."),
		func(stats storage.Stats, emit metrics.Emit) {
			if stats.LiveKeysKnown {
				emit(stats.LiveKeys)
			}
		}),
}

var admissionMetrics = metrics.Table[quorum.AdmissionStats]{
	metrics.Value(metrics.LevelDB.Counter("rondo_compaction_write_wait_seconds_total", "Time for which the writes of this node's clients have waited for compaction on their replicas."),
		func(stats quorum.AdmissionStats) any { return stats.Waited }),
	metrics.Value(metrics.LevelDB.Counter("rondo_compaction_write_rejections_total", "Writes and batches refused as not applied, because compaction on their replicas was behind."),
		func(stats quorum.AdmissionStats) any { return stats.Refusals }),
}

var levelDBMetrics = metrics.Table[storage.Stats]{
	metrics.Value(metrics.LevelDB.Gauge("rondo_compaction_backlog_tables", "How far compaction is behind. Heavy writers are slowed down from 20, and large writes stop at 46."),
		func(stats storage.Stats) any { return int(stats.Backlog) }),
	metrics.Value(metrics.LevelDB.Counter("rondo_compaction_background_wait_seconds_total", "Time for which repairs, transfers and index builds have waited for compaction."),
		func(stats storage.Stats) any { return stats.BackgroundWait }),
	metrics.Value(metrics.LevelDB.Gauge("rondo_leveldb_open_tables", "File descriptors used by tables. A table can use two: one for key lookups, and one for listings and compactions."),
		func(stats storage.Stats) any { return stats.OpenTables }),
	metrics.Value(metrics.LevelDB.Counter("rondo_leveldb_write_delays_total", "Writes that goleveldb itself has delayed for compaction. Admission control normally keeps this at 0."),
		func(stats storage.Stats) any { return stats.WriteDelays }),
	metrics.Value(metrics.LevelDB.Counter("rondo_leveldb_write_delay_seconds_total", "Time for which goleveldb itself has delayed writes."),
		func(stats storage.Stats) any { return stats.WriteDelay }),
	metrics.Value(metrics.LevelDB.Gauge("rondo_leveldb_write_paused", "1 while writes are stalled waiting for compaction, else 0."),
		func(stats storage.Stats) any { return stats.WritePaused }),
	metrics.Value(metrics.LevelDB.Counter("rondo_leveldb_compaction_seconds_total", "Time spent in compactions."),
		func(stats storage.Stats) any { return stats.CompactionTime }),
	metrics.Value(metrics.LevelDB.Counter("rondo_leveldb_compaction_read_bytes_total", "Bytes of tables read by compactions."),
		func(stats storage.Stats) any { return stats.CompactionRead }),
	metrics.Value(metrics.LevelDB.Counter("rondo_leveldb_compaction_written_bytes_total", "Bytes of tables written by compactions, including memtable flushes."),
		func(stats storage.Stats) any { return stats.CompactionWritten }),
	metrics.Series(metrics.LevelDB.Counter("rondo_leveldb_compactions_total", "Compactions, by kind (memory, table)."),
		func(stats storage.Stats, emit metrics.Emit) {
			emit(stats.MemoryCompactions, "kind", "memory")
			emit(stats.TableCompactions, "kind", "table")
		}),
	metrics.Series(metrics.LevelDB.Gauge("rondo_leveldb_level_tables", "Number of tables, by level."),
		func(stats storage.Stats, emit metrics.Emit) {
			for i, level := range stats.Levels {
				emit(level.Tables, "level", strconv.Itoa(i))
			}
		}),
	metrics.Series(metrics.LevelDB.Gauge("rondo_leveldb_level_bytes", "Size of tables, by level."),
		func(stats storage.Stats, emit metrics.Emit) {
			for i, level := range stats.Levels {
				emit(level.Bytes, "level", strconv.Itoa(i))
			}
		}),
}

var diskMetrics = metrics.Table[storage.Stats]{
	metrics.Value(metrics.Disk.Gauge("rondo_disk_reserve_bytes", "Free space below which this node rejects client writes."),
		func(stats storage.Stats) any { return stats.ReserveBytes }),
	metrics.Value(metrics.Disk.Gauge("rondo_disk_full", "1 while this node rejects client writes because its disk is full, else 0."),
		func(stats storage.Stats) any { return stats.Full }),
	metrics.Series(metrics.Disk.Gauge("rondo_disk_free_bytes", "Free space available to this node on its data disk."),
		func(stats storage.Stats, emit metrics.Emit) {
			if stats.TotalBytes > 0 { // 0 means unknown
				emit(stats.FreeBytes)
			}
		}),
	metrics.Series(metrics.Disk.Gauge("rondo_disk_total_bytes", "Size of the data disk."),
		func(stats storage.Stats, emit metrics.Emit) {
			if stats.TotalBytes > 0 {
				emit(stats.TotalBytes)
			}
		}),
}

// hintState summarizes the hints on this node.
type hintState struct {
	paused  bool
	pending map[string]int // by the name of the target
	total   api.HintSummary
}

var hintMetrics = metrics.Table[hintState]{
	metrics.Value(metrics.Hints.Gauge("rondo_hints_paused", "1 while an operator has paused hinted handoff, else 0."),
		func(s hintState) any { return s.paused }),
	metrics.Series(metrics.Hints.Gauge("rondo_hints_pending", "Hints stored on this node, by the name of the target node."),
		func(s hintState, emit metrics.Emit) {
			for name, count := range s.pending {
				emit(count, "target", name)
			}
		}),
	metrics.Value(metrics.Hints.Gauge("rondo_hints_bytes", "Approximate size on disk of all hints on this node."),
		func(s hintState) any { return s.total.Bytes }),
	metrics.Value(metrics.Hints.Gauge("rondo_hints_oldest_seconds", "Age of the oldest hint on this node, or 0 if there is none."),
		func(s hintState) any { return s.total.OldestS }),
	metrics.Value(metrics.Hints.Counter("rondo_hints_delivered_total", "Hints that this node has delivered."),
		func(s hintState) any { return s.total.Delivered }),
	metrics.Value(metrics.Hints.Gauge("rondo_hints_divergent_partitions", "Partitions whose hints were dropped at the size limit, and that anti-entropy has not yet repaired, summed over all target nodes."),
		func(s hintState) any { return s.total.DivergentPartitions }),
}

// sendHintMetrics sends the number of hints for every other node, including those without hints. The
// other metrics are totals, to keep the number of series low; GET /v1/hints has them by target.
func (in *instance) sendHintMetrics(send metrics.SampleFunc, hints api.Hints) {
	pending := map[string]int{}
	for _, n := range in.members.Nodes() {
		if n.ID != in.store.NodeID() {
			pending[in.names.UniqueName(n.ID)] = 0
		}
	}
	var total api.HintSummary
	for _, h := range hints.Targets {
		pending[in.names.UniqueName(ring.NodeID(h.ID))] += h.Count
		total.Bytes += h.Bytes
		total.OldestS = max(total.OldestS, h.OldestS)
		total.Delivered += h.Delivered
		total.DivergentPartitions += h.DivergentPartitions
	}
	hintMetrics.Send(send, hintState{paused: hints.Paused, pending: pending, total: total})
}

// repairState is the state of anti-entropy and scrubbing.
type repairState struct {
	api.Repair
	// uptime is the age of a repair or a scrub that has never completed, so that an alert on the age
	// still fires.
	uptime time.Duration
}

var repairMetrics = metrics.Table[repairState]{
	metrics.Value(metrics.AntiEntropy.Gauge("rondo_repair_lag_seconds", "Longest time since any partition of this node was known to be in sync on all owners. Counts from the start of the process if one has never been."),
		func(s repairState) any {
			if s.NeverInSync > 0 {
				return max(s.MaxSyncAgeS, s.uptime.Seconds())
			}
			return s.MaxSyncAgeS
		}),
	metrics.Value(metrics.AntiEntropy.Gauge("rondo_repair_never_in_sync_partitions", "Partitions of this node that have not been known to be in sync on all owners since the process started."),
		func(s repairState) any { return s.NeverInSync }),
	metrics.Value(metrics.AntiEntropy.Gauge("rondo_catching_up_partitions", "Partitions of this node that have yet to sync with a live owner after a restart or loss of contact. Reads with r=1 prefer other replicas of them."),
		func(s repairState) any { return s.CatchingUp }),
	metrics.Value(metrics.AntiEntropy.Gauge("rondo_recovering_replica_groups", "Replica groups for which this node does not count in read quorums until it has synchronized with the other owners."),
		func(s repairState) any { return s.Recovering }),
	metrics.Series(metrics.AntiEntropy.Counter("rondo_antientropy_exchanges_total", "Merkle tree exchanges with another node, by result (ok, failed)."),
		func(s repairState, emit metrics.Emit) {
			emit(s.Exchanges-min(s.Failed, s.Exchanges), "result", "ok")
			emit(s.Failed, "result", "failed")
		}),
	metrics.Series(metrics.AntiEntropy.Counter("rondo_antientropy_objects_total", "Objects transferred by Merkle tree exchanges, by direction (sent, received)."),
		func(s repairState, emit metrics.Emit) {
			emit(s.ObjectsSent, "direction", "sent")
			emit(s.ObjectsReceived, "direction", "received")
		}),
	metrics.Value(metrics.AntiEntropy.Counter("rondo_antientropy_bytes_total", "Bytes sent and received in Merkle tree exchanges."),
		func(s repairState) any { return s.Bytes }),
	metrics.Value(metrics.AntiEntropy.Counter("rondo_scrubbed_objects_total", "Objects on disk that the background scrub has verified."),
		func(s repairState) any { return s.ScrubbedObjects }),
	metrics.Value(metrics.AntiEntropy.Counter("rondo_damaged_objects_total", "Corrupt objects that the scrub has found. Corrupt objects are never served."),
		func(s repairState) any { return s.DamagedObjects }),
	metrics.Value(metrics.AntiEntropy.Counter("rondo_merkle_corrected_leaves_total", "Merkle tree leaves that did not match the stored objects, and were corrected."),
		func(s repairState) any { return s.CorrectedLeaves }),
	metrics.Value(metrics.AntiEntropy.Gauge("rondo_scrub_age_seconds", "Time since the last complete scrub. Counts from the start of the process if there has been none."),
		func(s repairState) any {
			if s.ScrubAgeS == nil {
				return s.uptime.Seconds()
			}
			return *s.ScrubAgeS
		}),
}

var tombstoneMetrics = metrics.Table[api.Tombstones]{
	metrics.Value(metrics.Tombstones.Gauge("rondo_tombstones_pending", "At least this many tombstones, expired values and versions older than keep_history wait for garbage collection on this node. Counting stops at 64 in each replica group."),
		func(t api.Tombstones) any { return t.Waiting }),
	metrics.Value(metrics.Tombstones.Gauge("rondo_tombstones_oldest_seconds", "Age of the oldest tombstone or expired value, or 0 if there is none. A version in a history counts from the end of its keep_history."),
		func(t api.Tombstones) any { return t.OldestS }),
	metrics.Value(metrics.Tombstones.Counter("rondo_tombstones_collected_total", "Deleted and expired objects, and versions older than keep_history, that the garbage collector removed on this node. Anti-entropy may remove some first, so replicas can differ."),
		func(t api.Tombstones) any { return t.Collected }),
	metrics.Value(metrics.Tombstones.Counter("rondo_tombstones_refused_total", "Late versions rejected because they had already been garbage collected."),
		func(t api.Tombstones) any { return t.Refused }),
	metrics.Series(metrics.Tombstones.Gauge("rondo_tombstones_blocked", "1 while garbage collection is blocked, else 0. The label member names the member that blocks it, if any. GET /v1/tombstones gives the reason."),
		func(t api.Tombstones, emit metrics.Emit) { emit(t.BlockedBy != "", "member", t.BlockingMember) }),
}
