package node

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/httpapi/ops"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// This file defines the metrics that are sampled from the node's components at each scrape. Each list
// of definitions precedes the function that sends their values. After a change, regenerate
// docs/metrics.md with: go test ./node -run TestMetricsPage -rewrite

// newMetrics returns a registry with the definitions of this file.
func newMetrics() *metrics.Metrics {
	return metrics.New(slices.Concat(
		miscMetrics, clusterMetrics, regionMetrics, ringMetrics, peerMetrics,
		storeMetrics, levelDBMetrics, diskMetrics, hintMetrics, repairMetrics, consistencyMetrics,
	)...)
}

var miscMetrics = []metrics.Definition{
	metrics.Requests.Gauge("rondo_http_certificate_expiry_seconds", "Time until the TLS certificate in --http-cert expires; negative once it has. Absent without that setting."),
	metrics.Requests.Counter("rondo_log_dropped_lines_total", "Log lines, including audit records, that were dropped because the log was blocked or too slow."),
	metrics.Requests.Counter("rondo_log_write_errors_total", "Log lines, including audit records, that were lost to write errors, such as a full disk."),
	metrics.Storage.Gauge("rondo_dropped_keys", "Keys of dropped buckets that this node has not deleted yet."),
	metrics.Storage.Counter("rondo_recovered_keys_total", "Keys that this node has moved to a bucket NAME~recovered, because it or their coordinator was removed from the ring, or bucket NAME was created, while it was unreachable."),
	metrics.Storage.Gauge("rondo_large_groups", "Key groups that had more than 1,000,000 keys or 1 GiB within the last hour, which is too large for one partition. GET /v1/node lists them."),
}

// Metrics sends the current metrics of the components below the coordinator.
func (in *instance) Metrics(send metrics.SampleFunc) {
	status := in.repairer.Status()
	in.sendClusterMetrics(send)
	sendRingMetrics(send, in.Layout(), in.topology.LocalProgress(), in.store.NodeID())
	in.sendPeerMetrics(send)
	in.sendConsistencyMetrics(send)

	stats := in.store.Stats()
	sendStoreMetrics(send, stats, in.reopened)
	sendLevelDBMetrics(send, stats)
	sendDiskMetrics(send, stats)

	if in.https != nil {
		send("rondo_http_certificate_expiry_seconds", time.Until(in.https.ExpiresAt()).Seconds())
	}
	if logs := in.config.LogQueue; logs != nil {
		send("rondo_log_dropped_lines_total", logs.Dropped())
		send("rondo_log_write_errors_total", logs.WriteErrors())
	}
	in.sendHintMetrics(send, status.Hints)
	send("rondo_dropped_keys", in.store.KeysToPurge())
	send("rondo_recovered_keys_total", in.recovered.keys.Load())
	send("rondo_large_groups", len(in.groups.lastLargeGroups()))
	sendRepairMetrics(send, status.Repair, status.Tombstones, time.Since(in.openedAt))
}

var clusterMetrics = []metrics.Definition{
	metrics.Membership.Gauge("rondo_ready", "1 if the node is in the ring and serves requests, else 0."),
	metrics.Membership.Gauge("rondo_read_only", "1 while an operator has made the cluster read-only, else 0."),
	metrics.Membership.Gauge("rondo_ring_version", "Ring version on this node, or 0 if it has no ring."),
	metrics.Membership.Gauge("rondo_backup_age_seconds", "Time since the last backup of the cluster finished. Absent if none was recorded."),
	metrics.Membership.Gauge("rondo_gossip_health_score", "Local health score of the failure detector: 0 if this node keeps up with its probes, higher if it is slow itself."),
	metrics.Membership.Counter("rondo_gossip_rejoin_attempts_total", "Attempts to reconnect to missing nodes."),
	metrics.Membership.Counter("rondo_gossip_refused_nodes_total", "Nodes rejected because they belong to another cluster or have incompatible settings."),
	metrics.Membership.Counter("rondo_gossip_packet_bytes_total", "Bytes sent in probes and gossip messages. Full state syncs are not included."),
	metrics.Membership.Gauge("rondo_member_info", "1 for each known node, labeled with its id, name, region and zone."),
	metrics.Membership.Gauge("rondo_members", "Known nodes, by health (alive, suspect, dead) and state (member, joining, leaving, lost, none)."),
	metrics.Membership.Gauge("rondo_auto_removal_seconds", "Time until dead members are removed automatically. Absent if no removal is scheduled."),
	metrics.Membership.Gauge("rondo_auto_removal_blocked", "1 if dead members will not be removed automatically, else 0. rondo status says why."),
	metrics.Membership.Gauge("rondo_auto_removed_members", "Members that were removed automatically, and whose place no node has taken. Any ring change by an operator resets it."),
	metrics.Membership.Gauge("rondo_ring_conflict", "1 if this node has met another ring with the same cluster name within the last minute, or is superseded by one, else 0."),
	metrics.RingChanges.Counter("rondo_ring_safety_violations_total", "Safety violations: two different rings with the same version (split brain), or agreement on an invalid ring. The rings are not merged. This must never happen: investigate at once."),
	metrics.Regions.Gauge("rondo_fenced", "1 if a forced failover has excluded this node from the cluster, else 0."),
}

func (in *instance) sendClusterMetrics(send metrics.SampleFunc) {
	ready, _ := in.Ready()
	cluster := in.Cluster()
	gossip := &in.members.Stats
	send("rondo_ready", ready)
	send("rondo_read_only", kv.ReadOnlyReason(in.Layout()) != "")
	send("rondo_ring_version", cluster.Ring)
	if last := ops.LastBackupTime(in.Layout()); last != nil {
		send("rondo_backup_age_seconds", time.Since(*last).Seconds())
	}
	send("rondo_gossip_health_score", in.members.HealthScore())
	send("rondo_gossip_rejoin_attempts_total", gossip.JoinAttempts.Load())
	send("rondo_gossip_refused_nodes_total", gossip.Refused.Load()+gossip.OtherCluster.Load())
	send("rondo_gossip_packet_bytes_total", gossip.PacketBytes.Load())
	send("rondo_ring_conflict", cluster.Conflict != nil)
	send("rondo_ring_safety_violations_total", gossip.LayoutAlarms.Load()+in.topology.SafetyViolations())

	type memberKind struct{ health, state string }
	counts := map[memberKind]int{}
	for _, m := range cluster.Members {
		counts[memberKind{m.Health, m.State}]++
		send("rondo_member_info", 1, "id", m.ID, "name", m.Name, "region", m.Region, "zone", m.Zone)
	}
	for kind, count := range counts {
		send("rondo_members", count, "health", kind.health, "state", kind.state)
	}

	sendRemovalMetrics(send, in.Layout(), cluster.AutoRemoval)
	send("rondo_fenced", cluster.Fenced)
	if !cluster.Fenced { // a fenced node would report the surviving regions as unreachable
		sendRegionMetrics(send, cluster.Regions)
	}
}

// sendRemovalMetrics sends the state of automatic removal. layout and removal may be nil.
func sendRemovalMetrics(send metrics.SampleFunc, layout *ring.Layout, removal *api.AutoRemoval) {
	if removal != nil && removal.RemainingS != nil {
		send("rondo_auto_removal_seconds", *removal.RemainingS)
	}
	send("rondo_auto_removal_blocked", removal != nil && removal.RemainingS == nil)
	vacancies := 0
	if layout != nil {
		for _, region := range layout.Regions() {
			vacancies += len(layout.Vacancies(region.Name))
		}
	}
	send("rondo_auto_removed_members", vacancies)
}

var regionMetrics = []metrics.Definition{
	metrics.Regions.Gauge("rondo_region_members", "Members of a region."),
	metrics.Regions.Gauge("rondo_region_alive_members", "Members of a region that this node does not consider dead."),
	metrics.Regions.Gauge("rondo_region_lag_seconds", "Replication lag of a region: the age of the oldest write from another region that it may lack. Absent until it has been measured."),
}

func sendRegionMetrics(send metrics.SampleFunc, regions []api.Region) {
	for _, r := range regions {
		labels := []string{"region", r.Name, "role", string(r.Role)}
		send("rondo_region_members", r.Members, labels...)
		send("rondo_region_alive_members", r.Alive, labels...)
		if r.LagS != nil {
			send("rondo_region_lag_seconds", *r.LagS, labels...)
		}
	}
}

var ringMetrics = []metrics.Definition{
	metrics.RingChanges.Gauge("rondo_ring_phase", "Phase of the current ring change on this node: 0 = none, 1 = transferring, 2 = joint."),
	metrics.RingChanges.Gauge("rondo_ring_phase_seconds", "Age of the current ring version while a change is in progress, else 0."),
	metrics.RingChanges.Gauge("rondo_ring_pending_replica_groups", "Replica groups that this node still has to receive for the current change."),
	metrics.RingChanges.Counter("rondo_ring_received_bytes_total", "Bytes that this node has received for the current change, or for the last one during its cleanup. Resets with each change."),
	metrics.RingChanges.Gauge("rondo_ring_transfer_limit_bytes", "Bytes per second that this node may receive for the current change. 0 if there is no limit or no change."),
	metrics.RingChanges.Gauge("rondo_ring_cleanup_replica_groups", "Replica groups that this node stores but no longer owns. They are handed off and deleted after a change."),
	metrics.RingChanges.Gauge("rondo_ring_acked_version", "Latest joint ring version that this node has acknowledged. 0 if no change or cleanup is in progress."),
	metrics.RingChanges.Gauge("rondo_ring_synced_version", "Latest ring version for which this node has received all data that it gains. 0 if no change or cleanup is in progress."),
	metrics.RingChanges.Gauge("rondo_ring_retired_version", "Latest stable ring version under which this node stores only data that it owns. 0 if no change or cleanup is in progress."),
	metrics.RingChanges.Gauge("rondo_ring_waits", "Number of conditions that the current change is waiting for, as this node sees it. GET /v1/cluster/ring lists them."),
}

// sendRingMetrics sends this node's progress in the current ring change. layout and change may be
// nil. The metrics exist even without a change, so that alerts can rely on them.
func sendRingMetrics(send metrics.SampleFunc, layout *ring.Layout, change *api.RingProgress, self ring.NodeID) {
	phase := ring.Stable
	phaseSeconds := 0.0
	var own api.NodeProgress
	change = cmp.Or(change, &api.RingProgress{})
	for _, n := range change.Nodes {
		if n.ID == string(self) {
			own = n
		}
	}
	if layout != nil && layout.Phase() != ring.Stable {
		phase = layout.Phase()
		phaseSeconds = change.SinceS
	}

	send("rondo_ring_phase", phase)
	send("rondo_ring_phase_seconds", phaseSeconds)
	send("rondo_ring_pending_replica_groups", own.ReplicaGroupsLeft)
	send("rondo_ring_received_bytes_total", own.Received)
	send("rondo_ring_transfer_limit_bytes", change.Limit)
	send("rondo_ring_cleanup_replica_groups", own.CleanupReplicaGroups)
	send("rondo_ring_acked_version", own.Acked)
	send("rondo_ring_synced_version", own.Synced)
	send("rondo_ring_retired_version", own.Retired)
	send("rondo_ring_waits", len(change.WaitsFor))
}

var peerMetrics = []metrics.Definition{
	metrics.Peers.Gauge("rondo_peer_connections", "Open connections to a peer."),
	metrics.Peers.Gauge("rondo_peer_in_flight", "Calls to a peer that are waiting for a response, except for the long polls of watchers."),
	metrics.Peers.Counter("rondo_peer_requests_total", "Requests of any kind sent to other nodes, including anti-entropy and the polls of watchers."),
	metrics.Peers.Counter("rondo_peer_dials_total", "Connection attempts to a peer, successful or not."),
	metrics.Peers.Counter("rondo_peer_sent_bytes_total", "Bytes sent to a peer."),
	metrics.Peers.Counter("rondo_peer_received_bytes_total", "Bytes received from a peer."),
}

func (in *instance) sendPeerMetrics(send metrics.SampleFunc) {
	send("rondo_peer_requests_total", in.client.RequestsSent())
	for _, p := range in.client.Stats() {
		peer := []string{"peer", string(p.Peer)}
		send("rondo_peer_connections", p.Connected, peer...)
		send("rondo_peer_in_flight", p.InFlight, peer...)
		send("rondo_peer_dials_total", p.Connects, peer...)
		send("rondo_peer_sent_bytes_total", p.BytesOut, peer...)
		send("rondo_peer_received_bytes_total", p.BytesIn, peer...)
	}
}

var storeMetrics = []metrics.Definition{
	metrics.Storage.Counter("rondo_store_gets_total", "Reads of the local store."),
	metrics.Storage.Counter("rondo_store_cache_hits_total", "Reads of the local store that were served from the object cache."),
	metrics.Storage.Counter("rondo_store_merges_total", "Objects from other nodes merged into the local store."),
	metrics.Storage.Counter("rondo_store_updates_total", "New versions created in the local store."),
	metrics.Storage.Counter("rondo_store_unchanged_total", "Merges and updates that changed nothing, and so wrote nothing."),
	metrics.Storage.Counter("rondo_store_syncs_total", "Times that writes waited for an fsync."),
	metrics.Storage.Gauge("rondo_store_sync_waiting", "Writes currently waiting for an fsync."),
	metrics.Storage.Counter("rondo_store_corrupt_objects_total", "Reads that found a corrupt object. Corrupt objects are never served."),
	metrics.Storage.Gauge("rondo_store_damaged", "1 if the store has lost data that has not yet been restored from other replicas, else 0."),
	metrics.Storage.Gauge("rondo_store_unclean_start", "1 if the previous shutdown was not clean, else 0."),
	metrics.Storage.Gauge("rondo_store_salvaged", "1 if corrupt records were dropped at startup, else 0."),
	metrics.Storage.Gauge("rondo_store_disk_bytes", "Size of tables and journals on disk."),
	metrics.Storage.Gauge("rondo_store_cache_bytes", "Memory used by the object cache."),
	metrics.Storage.Gauge("rondo_store_cache_entries", "Objects in the object cache."),
	metrics.Storage.Gauge("rondo_store_table_index_bytes", "Memory used by the indexes and Bloom filters of tables. Starts at 0 and grows as tables are read, up to four times --cache, or 32 MiB if that is more."),
	metrics.Storage.Counter("rondo_store_table_evictions_total", "Tables closed for lack of memory or file descriptors. If this grows, reads and writes are slower than necessary, and the log says which limit to raise."),
	metrics.Storage.Counter("rondo_store_lookup_fallbacks_total", "Key lookups repeated on the slow path, because a table was closed during the read or had an unexpected format. Results are not affected."),
	metrics.Storage.Histogram("rondo_store_fsync_seconds", "Latency of fsync calls, by file (journal, other)."),
	metrics.Storage.Counter("rondo_store_reopens_total", "Times that the store was closed and reopened to recover, by cause (damage, disk_failed, disk_full, long_manifest), since the process started."),
	metrics.Storage.Gauge("rondo_store_keys", "Keys with at least one value in the local store."),
}

func sendStoreMetrics(send metrics.SampleFunc, stats storage.Stats, reopened map[storage.ReopenCause]int) {
	send("rondo_store_gets_total", stats.Gets)
	send("rondo_store_cache_hits_total", stats.CacheHits)
	send("rondo_store_merges_total", stats.Merges)
	send("rondo_store_updates_total", stats.Updates)
	send("rondo_store_unchanged_total", stats.Unchanged)
	send("rondo_store_syncs_total", stats.Syncs)
	send("rondo_store_sync_waiting", stats.SyncWaiting)
	send("rondo_store_corrupt_objects_total", stats.CorruptObjects)
	send("rondo_store_damaged", stats.DataLoss != "")
	send("rondo_store_unclean_start", stats.UncleanStart)
	send("rondo_store_salvaged", stats.SkippedRecords)
	send("rondo_store_disk_bytes", stats.DiskBytes)
	send("rondo_store_cache_bytes", stats.CacheBytes)
	send("rondo_store_cache_entries", stats.CacheEntries)
	send("rondo_store_table_index_bytes", stats.Lookups.Bytes)
	send("rondo_store_table_evictions_total", stats.Lookups.Evicted)
	send("rondo_store_lookup_fallbacks_total", stats.Lookups.Fallbacks)
	send("rondo_store_fsync_seconds", metrics.DurationHistogram(stats.JournalSyncs), "file", "journal")
	send("rondo_store_fsync_seconds", metrics.DurationHistogram(stats.OtherSyncs), "file", "other")
	send("rondo_store_reopens_total", reopened[storage.Corruption], "cause", "damage")
	send("rondo_store_reopens_total", reopened[storage.DiskFailed], "cause", "disk_failed")
	send("rondo_store_reopens_total", reopened[storage.DiskFull], "cause", "disk_full")
	send("rondo_store_reopens_total", reopened[storage.LongManifest], "cause", "long_manifest")
	if stats.LiveKeysKnown {
		send("rondo_store_keys", stats.LiveKeys)
	}
}

var levelDBMetrics = []metrics.Definition{
	metrics.LevelDB.Gauge("rondo_leveldb_open_tables", "File descriptors used by tables. A table can use two: one for key lookups, and one for listings and compactions."),
	metrics.LevelDB.Counter("rondo_leveldb_write_delays_total", "Writes throttled because compaction was behind."),
	metrics.LevelDB.Counter("rondo_leveldb_write_delay_seconds_total", "Time for which writes were throttled."),
	metrics.LevelDB.Gauge("rondo_leveldb_write_paused", "1 while writes are stalled waiting for compaction, else 0."),
	metrics.LevelDB.Counter("rondo_leveldb_compaction_seconds_total", "Time spent in compactions."),
	metrics.LevelDB.Counter("rondo_leveldb_compaction_read_bytes_total", "Bytes of tables read by compactions."),
	metrics.LevelDB.Counter("rondo_leveldb_compaction_written_bytes_total", "Bytes of tables written by compactions, including memtable flushes."),
	metrics.LevelDB.Counter("rondo_leveldb_compactions_total", "Compactions, by kind (memory, table)."),
	metrics.LevelDB.Gauge("rondo_leveldb_level_tables", "Number of tables, by level."),
	metrics.LevelDB.Gauge("rondo_leveldb_level_bytes", "Size of tables, by level."),
}

func sendLevelDBMetrics(send metrics.SampleFunc, stats storage.Stats) {
	send("rondo_leveldb_open_tables", stats.OpenTables)
	send("rondo_leveldb_write_delays_total", stats.WriteDelays)
	send("rondo_leveldb_write_delay_seconds_total", stats.WriteDelay)
	send("rondo_leveldb_write_paused", stats.WritePaused)
	send("rondo_leveldb_compaction_seconds_total", stats.CompactionTime)
	send("rondo_leveldb_compaction_read_bytes_total", stats.CompactionRead)
	send("rondo_leveldb_compaction_written_bytes_total", stats.CompactionWritten)
	send("rondo_leveldb_compactions_total", stats.MemoryCompactions, "kind", "memory")
	send("rondo_leveldb_compactions_total", stats.TableCompactions, "kind", "table")
	for i, level := range stats.Levels {
		labels := []string{"level", strconv.Itoa(i)}
		send("rondo_leveldb_level_tables", level.Tables, labels...)
		send("rondo_leveldb_level_bytes", level.Bytes, labels...)
	}
}

var diskMetrics = []metrics.Definition{
	metrics.Disk.Gauge("rondo_disk_reserve_bytes", "Free space below which this node rejects client writes."),
	metrics.Disk.Gauge("rondo_disk_full", "1 while this node rejects client writes because its disk is full, else 0."),
	metrics.Disk.Gauge("rondo_disk_free_bytes", "Free space available to this node on its data disk."),
	metrics.Disk.Gauge("rondo_disk_total_bytes", "Size of the data disk."),
}

func sendDiskMetrics(send metrics.SampleFunc, stats storage.Stats) {
	send("rondo_disk_reserve_bytes", stats.ReserveBytes)
	send("rondo_disk_full", stats.Full)
	if stats.TotalBytes > 0 { // 0 means unknown
		send("rondo_disk_free_bytes", stats.FreeBytes)
		send("rondo_disk_total_bytes", stats.TotalBytes)
	}
}

var hintMetrics = []metrics.Definition{
	metrics.Hints.Gauge("rondo_hints_paused", "1 while an operator has paused hinted handoff, else 0."),
	metrics.Hints.Gauge("rondo_hints_pending", "Hints stored on this node, by the ID of the target node."),
	metrics.Hints.Gauge("rondo_hints_bytes", "Approximate size on disk of all hints on this node."),
	metrics.Hints.Gauge("rondo_hints_oldest_seconds", "Age of the oldest hint on this node, or 0 if there is none."),
	metrics.Hints.Counter("rondo_hints_delivered_total", "Hints that this node has delivered."),
	metrics.Hints.Gauge("rondo_hints_divergent_partitions", "Partitions whose hints were dropped at the size limit, and that anti-entropy has not yet repaired, summed over all target nodes."),
}

// sendHintMetrics sends the number of hints for every other node, including those without hints. The
// other metrics are totals, to keep the number of series low; GET /v1/hints has them by target.
func (in *instance) sendHintMetrics(send metrics.SampleFunc, hints api.Hints) {
	pending := map[string]int{}
	for _, n := range in.members.Nodes() {
		if n.ID != in.store.NodeID() {
			pending[string(n.ID)] = 0
		}
	}
	var total api.HintSummary
	for _, h := range hints.Targets {
		pending[h.ID] = h.Count
		total.Bytes += h.Bytes
		total.OldestS = max(total.OldestS, h.OldestS)
		total.Delivered += h.Delivered
		total.DivergentPartitions += h.DivergentPartitions
	}

	for id, count := range pending {
		send("rondo_hints_pending", count, "target", id)
	}
	send("rondo_hints_paused", hints.Paused)
	send("rondo_hints_bytes", total.Bytes)
	send("rondo_hints_oldest_seconds", total.OldestS)
	send("rondo_hints_delivered_total", total.Delivered)
	send("rondo_hints_divergent_partitions", total.DivergentPartitions)
}

var repairMetrics = []metrics.Definition{
	metrics.AntiEntropy.Gauge("rondo_repair_lag_seconds", "Longest time since any partition of this node was known to be in sync on all owners. Counts from the start of the process if one has never been."),
	metrics.AntiEntropy.Gauge("rondo_repair_never_in_sync_partitions", "Partitions of this node that have not been known to be in sync on all owners since the process started."),
	metrics.AntiEntropy.Gauge("rondo_catching_up_partitions", "Partitions of this node that have yet to sync with a live owner after a restart or loss of contact. Reads with r=1 prefer other replicas of them."),
	metrics.AntiEntropy.Gauge("rondo_recovering_replica_groups", "Replica groups for which this node does not count in read quorums until it has synchronized with the other owners."),
	metrics.AntiEntropy.Counter("rondo_antientropy_exchanges_total", "Merkle tree exchanges with another node, by result (ok, failed)."),
	metrics.AntiEntropy.Counter("rondo_antientropy_objects_total", "Objects transferred by Merkle tree exchanges, by direction (sent, received)."),
	metrics.AntiEntropy.Counter("rondo_antientropy_bytes_total", "Bytes sent and received in Merkle tree exchanges."),
	metrics.AntiEntropy.Counter("rondo_scrubbed_objects_total", "Objects on disk that the background scrub has verified."),
	metrics.AntiEntropy.Counter("rondo_damaged_objects_total", "Corrupt objects that the scrub has found. Corrupt objects are never served."),
	metrics.AntiEntropy.Counter("rondo_merkle_corrected_leaves_total", "Merkle tree leaves that did not match the stored objects, and were corrected."),
	metrics.AntiEntropy.Gauge("rondo_scrub_age_seconds", "Time since the last complete scrub. Counts from the start of the process if there has been none."),
	metrics.Tombstones.Gauge("rondo_tombstones_pending", "Tombstones and expired values waiting for garbage collection on this node. At most 64 are counted for each replica group."),
	metrics.Tombstones.Gauge("rondo_tombstones_oldest_seconds", "Age of the oldest tombstone or expired value, or 0 if there is none."),
	metrics.Tombstones.Counter("rondo_tombstones_collected_total", "Deleted and expired objects that were garbage collected on this node."),
	metrics.Tombstones.Counter("rondo_tombstones_refused_total", "Late versions rejected because they had already been garbage collected."),
	metrics.Tombstones.Gauge("rondo_tombstones_blocked", "1 while garbage collection is blocked, else 0. GET /v1/tombstones gives the reason."),
}

// sendRepairMetrics sends the metrics of anti-entropy, scrubbing and garbage collection. If a
// repair or a scrub has never completed, its age is the uptime, so that an alert on the age still
// fires.
func sendRepairMetrics(send metrics.SampleFunc, repair api.Repair, tombstones api.Tombstones, uptime time.Duration) {
	lag := repair.MaxSyncAgeS
	scrubAge := uptime.Seconds()
	if repair.NeverInSync > 0 {
		lag = max(lag, uptime.Seconds())
	}
	if repair.ScrubAgeS != nil {
		scrubAge = *repair.ScrubAgeS
	}

	send("rondo_repair_lag_seconds", lag)
	send("rondo_repair_never_in_sync_partitions", repair.NeverInSync)
	send("rondo_catching_up_partitions", repair.CatchingUp)
	send("rondo_recovering_replica_groups", repair.Recovering)
	send("rondo_antientropy_exchanges_total", repair.Exchanges-min(repair.Failed, repair.Exchanges), "result", "ok")
	send("rondo_antientropy_exchanges_total", repair.Failed, "result", "failed")
	send("rondo_antientropy_objects_total", repair.ObjectsSent, "direction", "sent")
	send("rondo_antientropy_objects_total", repair.ObjectsReceived, "direction", "received")
	send("rondo_antientropy_bytes_total", repair.Bytes)
	send("rondo_scrubbed_objects_total", repair.ScrubbedObjects)
	send("rondo_damaged_objects_total", repair.DamagedObjects)
	send("rondo_merkle_corrected_leaves_total", repair.CorrectedLeaves)
	send("rondo_scrub_age_seconds", scrubAge)

	send("rondo_tombstones_pending", tombstones.Waiting)
	send("rondo_tombstones_oldest_seconds", tombstones.OldestS)
	send("rondo_tombstones_collected_total", tombstones.Collected)
	send("rondo_tombstones_refused_total", tombstones.Refused)
	send("rondo_tombstones_blocked", tombstones.BlockedBy != "")
}
