# Generated from deploy/prometheus/rules.yaml: make manifests

# Prometheus alerting rules for Rondo. Add this file to rule_files, as prometheus.yml does. The rules
# assume one cluster, scraped by a job named "rondo". The runbooks are in docs/operations/alerts.md.
groups:
  - name: rondo
    rules:
      # Critical alerts: page the on-call engineer.

      # This alert and the next work even if no node exports metrics. This one also fires if
      # service discovery finds no targets.
      - alert: RondoClusterDown
        expr: absent(up{job="rondo"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No Rondo node is reachable.
          description: >-
            Start all nodes together. If they are running, check the network, their TLS certificates
            and the Prometheus user's password.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondoclusterdown

      # Read replicas do not count toward quorums, so this uses the roles that the nodes report. If
      # no reachable node has a ring, it falls back to the share of successful scrapes.
      - alert: RondoMajorityDown
        expr: >-
          max(sum by (instance) (rondo_region_alive_members{role="primary"})
          / sum by (instance) (rondo_region_members{role="primary"})) <= 0.5
          or (avg(up{job="rondo"}) > 0 <= 0.5 unless on() rondo_region_members)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: At least half of the nodes in primary regions are unreachable, so quorum requests are likely to fail.
          description: >-
            Run "rondo status" to see which nodes are down, and restart or reconnect them.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondomajoritydown

      - alert: RondoCertificateExpired
        expr: rondo_http_certificate_expiry_seconds <= 0
        labels: {severity: critical}
        annotations:
          summary: The TLS certificate of {{ $labels.instance }} has expired.
          description: >-
            Clients reject it. Replace the --http-cert and --http-key files. No restart is needed.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondocertificateexpired

      - alert: RondoRequestsFail
        expr: >-
          sum by (op) (rate(rondo_quorum_operations_total{outcome=~"quorum_unavailable|quorum_timeout"}[5m])) > 0.1
          or sum by (op) (rate(rondo_http_errors_total{op=~"get|put|patch|delete|list|batch|txn",error="not_ready"}[5m])) > 0.1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Client {{ $labels.op }} operations are failing because too few replicas respond.
          description: >-
            Run "rondo status" to see which nodes are down, and restart or reconnect them.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondorequestsfail

      - alert: RondoDiskFull
        expr: rondo_impaired{cause="disk_full"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is full, and the node rejects new values.
          description: >-
            Writes succeed only while enough other replicas have space. Enlarge the volume, or
            drop a bucket that you do not need. Never delete files in the data directory.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondodiskfull

      - alert: RondoTwoRings
        expr: rondo_ring_conflict == 1 or increase(rondo_ring_safety_violations_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Split brain detected. {{ $labels.instance }} found a conflicting ring with the same cluster name.
          description: >-
            A second ring was bootstrapped, another cluster has one of this cluster's addresses, or a disk
            was rolled back. Rondo does not merge rings. Run "rondo status" on this node.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondotworings

      - alert: RondoNodeFenced
        expr: rondo_fenced == 1
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} was fenced by a rebuild or a forced failover, and rejects reads and writes.
          description: >-
            Move its clients to the surviving nodes. Save its unreplicated writes with "rondo
            export --salvage", then empty its data directory.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondonodefenced

      # Warning alerts: these can usually wait until working hours.

      # Ignore nodes that are not ready: an isolated node sees every region as down.
      - alert: RondoRegionUnreachable
        expr: count by (region) (rondo_region_alive_members == 0 and on(instance) rondo_ready == 1)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Region {{ $labels.region }} is down or partitioned from another region.
          description: >-
            Run "rondo status" to see which requests still succeed. Check the network between the
            regions.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondoregionunreachable

      - alert: RondoReplicationLagHigh
        expr: max by (region) (rondo_region_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The replication lag of region {{ $labels.region }} is {{ $value | humanizeDuration }}.
          description: >-
            Its local reads are stale, and a forced failover to it would lose the writes that it has
            not received. Check its disks and the bandwidth between the regions.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondoreplicationlaghigh

      - alert: RondoNodeLagging
        expr: max by (peer, region) (rondo_lagging_peer_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The replication lag of node {{ $labels.peer }} is {{ $value | humanizeDuration }}.
          description: >-
            It is up, but has missed writes, so reads at r=one through it can be stale. Check its
            disk and its network.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondonodelagging

      - alert: RondoStaleReads
        expr: >-
          rate(rondo_staleness_stale_reads_total{kind="served"}[10m])
          / rate(rondo_staleness_reads_total{kind="served"}[10m]) > 0.05
          and increase(rondo_staleness_samples_total{kind="served"}[10m]) >= 100
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: About {{ $value | humanizePercentage }} of the reads at r={{ $labels.level }} through {{ $labels.instance }} are stale.
          description: >-
            They miss writes that were already acknowledged. Look for a node that lags in
            "rondo status", and for the affected buckets in "rondo advise".
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondostalereads

      - alert: RondoNodeDown
        expr: up{job="rondo"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is unreachable.
          description: >-
            Restart it, or check its machine and network. It catches up on missed writes
            automatically.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondonodedown

      - alert: RondoMemberRemoved
        expr: max(rondo_auto_removed_members) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A dead member was removed automatically, and no node has taken its place.
          description: >-
            Run "rondo events" to see which one. Start it again, or add a node.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondomemberremoved

      - alert: RondoNodeCutOff
        expr: max(rondo_impaired{cause="unreachable"}) and on() min(up{job="rondo"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Network partition detected. Prometheus can reach every node, but some nodes cannot reach each other.
          description: >-
            Run "rondo status" against each node to see which connections fail. Check the gossip and
            peer ports, and --advertise.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondonodecutoff

      # The excluded causes have alerts of their own, or are normal for a node that joins or is a spare.
      - alert: RondoNodeImpaired
        expr: max by (member, cause) (rondo_impaired{cause!~"clock|disk_full|isolated|not_member|recovering|unreachable"} unless on(instance) rondo_fenced == 1)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.member }} cannot do all of its work ({{ $labels.cause }}).
          description: >-
            Run "rondo status", or request /v1/cluster/health, to see which requests are at risk and
            what to do. Do not stop other nodes until then.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondonodeimpaired

      # The excluded codes have alerts of their own.
      - alert: RondoHealthWarning
        expr: max by (code) (rondo_warnings{code!~"auto_removal|backup|gc_blocked|read_only|ring_conflict"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The health report has had the warning {{ $labels.code }} for 30 minutes.
          description: >-
            Run "rondo status", or request /v1/cluster/health, to see the nodes and what to do.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondohealthwarning

      - alert: RondoOverloaded
        expr: sum by (instance) (rate(rondo_http_errors_total{error="overloaded"}[2m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is overloaded, and rejects {{ $value | humanize }} requests per second.
          description: >-
            Check rondo_limit_rejections_total, rondo_compaction_write_rejections_total and
            rondo_http_body_bytes to see which limit is reached.
            Reduce the clients' concurrency, or add nodes.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondooverloaded

      - alert: RondoReadOnly
        expr: max(rondo_read_only) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster is read-only, and rejects all writes.
          description: >-
            Run "rondo status" to see the reason. When the maintenance is over, run "rondo read-only
            off".
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondoreadonly

      - alert: RondoLogLinesLost
        expr: increase(rondo_log_dropped_lines_total[15m]) + increase(rondo_log_write_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has lost log lines, which may include audit records.
          description: >-
            Check whatever reads its standard error, such as journald or the Docker log driver, and
            the free space for the log.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondologlineslost

      - alert: RondoSlow
        expr: >-
          histogram_quantile(0.99, sum by (le, instance) (rate(rondo_http_request_seconds_bucket{op=~"get|put|patch|delete"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 request latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          description: >-
            Check rondo_store_fsync_seconds for a slow disk. Start the node with --slow 250ms to log
            a timing breakdown of slow requests.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondoslow

      - alert: RondoDiskFills
        expr: predict_linear(rondo_disk_free_bytes[6h], 24 * 3600) < rondo_disk_reserve_bytes and rondo_disk_full == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is predicted to be full within 24 hours.
          description: >-
            Enlarge the volume or add nodes. The node rejects new values when free space falls below
            its reserve.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondodiskfills

      - alert: RondoDamage
        expr: increase(rondo_store_corrupt_objects_total[1h]) + increase(rondo_damaged_objects_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has detected corrupt data on disk.
          description: >-
            The corrupt data was not served, and is restored from other replicas automatically.
            Check the disk, because it is likely to fail again.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondodamage

      # rondo_members has no series for members that are down while there are none.
      - alert: RondoRepairBehind
        expr: max by (instance) (rondo_repair_lag_seconds) > 3600 unless on() rondo_members{health!="alive",state="member"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The repair lag of {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          description: >-
            Anti-entropy normally takes minutes while all nodes are up. Run "rondo status
            --partitions" to see which peer the node cannot synchronize with.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondorepairbehind

      # By default, a dead member is removed after one hour, which ends the wait.
      - alert: RondoTombstonesBlocked
        expr: max by (member) (rondo_tombstones_blocked{member!=""}) == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} has blocked tombstone collection for two hours, so deleted and expired keys and old history accumulate.
          description: >-
            Run "rondo tombstones" to see why. If the member is down, restart or replace it, or
            remove it if the other disks have room for its data.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondotombstonesblocked

      - alert: RondoDataMissing
        expr: rondo_impaired{cause="recovering"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} lost data and has not finished recovering it.
          description: >-
            A replica that it needs is probably down. Run "rondo status --partitions" to identify
            that replica, and bring it back.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondodatamissing

      - alert: RondoRingChangeStuck
        expr: max(rondo_ring_phase) > 0 and on() sum(increase(rondo_ring_received_bytes_total[30m])) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A ring change has stopped making progress.
          description: >-
            Run "rondo ring status" to see which node it is waiting for. Bring that node back, or
            cancel the change.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondoringchangestuck

      - alert: RondoBackupFailing
        expr: max(rondo_backup_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last backup failed, or backups are suspended.
          description: >-
            GET /v1/jobs and the console's Backups page show the error, and what to do.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondobackupfailing

      # The limit is twice --backup-interval, and at least an hour. Without a schedule, it is two days.
      - alert: RondoBackupOld
        expr: min(rondo_backup_age_seconds) > (clamp_min(2 * max(rondo_backup_interval_seconds), 3600) or vector(2 * 86400))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The last successful backup is {{ $value | humanizeDuration }} old.
          description: >-
            Look for a job that has failed or is still running in GET /v1/jobs.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondobackupold

      # The metric is absent until the first backup succeeds, so RondoBackupOld does not cover this.
      # A long "for" would start over whenever the cluster or Prometheus is switched off.
      - alert: RondoBackupMissing
        expr: absent(rondo_backup_age_seconds) and on() abs(time() - min(rondo_cluster_founded_timestamp_seconds)) > 26 * 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The cluster has never been backed up.
          description: >-
            Set --backup-to and --backup-interval, or look for a failed job in GET /v1/jobs.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondobackupmissing

      - alert: RondoBackupDamaged
        expr: max(rondo_backups_damaged) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the backups cannot be restored completely."
          description: >-
            GET /v1/backups shows which. Check the storage, and put back good copies of the files,
            or delete those backups.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondobackupdamaged

      - alert: RondoBackupsLost
        expr: max(rondo_backups_lost) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Backups have vanished from the backup location.
          description: >-
            Check its mount and its lifecycle rules. Put the files back, or accept the loss with a
            forced backup.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondobackupslost

      - alert: RondoCertificateExpiresSoon
        expr: rondo_http_certificate_expiry_seconds > 0 < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          description: >-
            Renew the --http-cert and --http-key files. No restart is needed.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondocertificateexpiressoon

      - alert: RondoClockWrong
        expr: rondo_clock_skew_seconds and on(instance) rondo_impaired{cause="clock"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}.
          description: >-
            The node uses the time of the others, and is not ready. Check NTP on its machine.
          runbook_url: https://github.com/rondodb/rondo/blob/main/docs/operations/alerts.md#rondoclockwrong
