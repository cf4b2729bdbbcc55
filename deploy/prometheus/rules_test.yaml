# Unit tests for the alerting rules. Run them with: promtool test rules rules_test.yaml
rule_files: [rules.yaml]
evaluation_interval: 1m

tests:
  - name: all nodes are down
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1 0x10}
      - {series: 'up{job="rondo", instance="n2"}', values: 1 0x10}
      - {series: 'up{job="rondo", instance="n3"}', values: 1 0x10}
    promql_expr_test:
      - expr: &firing count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RondoClusterDown", severity="critical"}', value: 1}
          - {labels: '{alertname="RondoNodeDown", severity="warning"}', value: 3}

  - name: discovery finds no node
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RondoClusterDown", severity="critical"}', value: 1}

  - name: two of three nodes are down
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x10}
      - {series: 'up{job="rondo", instance="n2"}', values: 0x10}
      - {series: 'up{job="rondo", instance="n3"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RondoMajorityDown", severity="critical"}', value: 1}
          - {labels: '{alertname="RondoNodeDown", severity="warning"}', value: 2}

  - name: one of three nodes is down
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x10}
      - {series: 'up{job="rondo", instance="n2"}', values: 1x10}
      - {series: 'up{job="rondo", instance="n3"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RondoNodeDown", severity="warning"}', value: 1}

  - name: a member blocks tombstone collection
    interval: 4m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x40}
      - {series: 'rondo_tombstones_blocked{instance="n1", member="n4"}', values: 1x40}
      - {series: 'rondo_tombstones_blocked{instance="n2", member="n4"}', values: 1x40}
      - {series: 'rondo_tombstones_blocked{instance="n3"}', values: 1x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 90m
        exp_samples: []
      - expr: count by (alertname, member) (ALERTS{alertstate="firing"})
        eval_time: 130m
        exp_samples:
          - {labels: '{alertname="RondoTombstonesBlocked", member="n4"}', value: 1}

  - name: the first backup succeeds only after 28 hours
    interval: 4m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x450}
      - {series: 'rondo_cluster_founded_timestamp_seconds', values: 0x450}
      - {series: 'rondo_backup_age_seconds', values: _x420 0+240x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 25h
        exp_samples: []
      - expr: *firing
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="RondoBackupMissing", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 29h
        exp_samples: []

  - name: a cluster without a backup runs for eight hours a day
    interval: 4m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x120 _x240 1x120}
      - {series: 'rondo_cluster_founded_timestamp_seconds', values: 0x120 _x240 0x120}
    promql_expr_test:
      - expr: *firing
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="RondoBackupMissing", severity="warning"}', value: 1}

  - name: a certificate expires
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x60}
      - {series: 'rondo_http_certificate_expiry_seconds', values: 2000000x19 1000x19 0-60x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="RondoCertificateExpiresSoon", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="RondoCertificateExpired", severity="critical"}', value: 1}

  - name: a read replica is down, which affects no quorum
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="eu1"}', values: 1x10}
      - {series: 'rondo_ready{instance="eu1"}', values: 1x10}
      - {series: 'rondo_region_members{instance="eu1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="eu1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_members{instance="eu1", region="us", role="replica"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="eu1", region="us", role="replica"}', values: 0x10}
      - {series: 'up{job="rondo", instance="us1"}', values: 0x10}
      - {series: 'rondo_region_lag_seconds{instance="eu1", region="us", role="replica"}', values: 0+60x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoNodeDown", severity="warning"}', value: 1}
          - {labels: '{alertname="RondoRegionUnreachable", severity="warning"}', value: 1}
          - {labels: '{alertname="RondoReplicationLagHigh", severity="warning"}', value: 1}

  - name: most nodes are up, but only one in the primary region
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="us1"}', values: 1x10}
      - {series: 'rondo_ready{instance="us1"}', values: 1x10}
      - {series: 'rondo_region_members{instance="us1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="us1", region="eu", role="primary"}', values: 1x10}
      - {series: 'rondo_region_members{instance="us1", region="us", role="replica"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="us1", region="us", role="replica"}', values: 3x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoMajorityDown", severity="critical"}', value: 1}

  - name: two primary regions are partitioned from each other
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="eu1"}', values: 1x10}
      - {series: 'rondo_ready{instance="eu1"}', values: 1x10}
      - {series: 'rondo_region_members{instance="eu1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="eu1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_members{instance="eu1", region="us", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="eu1", region="us", role="primary"}', values: 0x10}
      - {series: 'up{job="rondo", instance="us1"}', values: 1x10}
      - {series: 'rondo_ready{instance="us1"}', values: 1x10}
      - {series: 'rondo_region_members{instance="us1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="us1", region="eu", role="primary"}', values: 0x10}
      - {series: 'rondo_region_members{instance="us1", region="us", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="us1", region="us", role="primary"}', values: 3x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoMajorityDown", severity="critical"}', value: 1}
          - {labels: '{alertname="RondoRegionUnreachable", severity="warning"}', value: 2}

  - name: an isolated node does not trigger a region alert
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="eu1"}', values: 1x10}
      - {series: 'rondo_ready{instance="eu1"}', values: 1x10}
      - {series: 'rondo_region_members{instance="eu1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="eu1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_members{instance="eu1", region="us", role="replica"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="eu1", region="us", role="replica"}', values: 2x10}
      - {series: 'up{job="rondo", instance="us1"}', values: 1x10}
      - {series: 'rondo_ready{instance="us1"}', values: 0x10}
      - {series: 'rondo_region_members{instance="us1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="us1", region="eu", role="primary"}', values: 0x10}
      - {series: 'rondo_region_members{instance="us1", region="us", role="replica"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="us1", region="us", role="replica"}', values: 1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []

  - name: a brief spike in replication lag
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="eu1"}', values: 1x10}
      - {series: 'rondo_ready{instance="eu1"}', values: 1x10}
      - {series: 'rondo_region_members{instance="eu1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="eu1", region="eu", role="primary"}', values: 3x10}
      - {series: 'rondo_region_members{instance="eu1", region="us", role="replica"}', values: 3x10}
      - {series: 'rondo_region_alive_members{instance="eu1", region="us", role="replica"}', values: 3x10}
      - {series: 'rondo_region_lag_seconds{instance="eu1", region="us", role="replica"}', values: 0x6 120x2 0}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []

  - name: a node has met another ring
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x10}
      - {series: 'rondo_ring_conflict{instance="n1"}', values: 1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoTwoRings", severity="critical"}', value: 1}

  - name: a warning outlasts a rolling restart
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x40}
      - {series: 'rondo_warnings{instance="n1", code="version_mismatch"}', values: 1x40}
      - {series: 'rondo_warnings{instance="n1", code="backup"}', values: 1x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="RondoHealthWarning", severity="warning"}', value: 1}

  - name: a node is fenced
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="eu1"}', values: 1x10}
      - {series: 'rondo_fenced{instance="eu1"}', values: 1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoNodeFenced", severity="critical"}', value: 1}

  - name: a member was removed automatically
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x10}
      - {series: 'rondo_auto_removed_members{instance="n1"}', values: 0 1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoMemberRemoved", severity="warning"}', value: 1}

  - name: a node lags
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x30}
      - {series: 'rondo_lagging_peer_seconds{instance="n1", peer="n3", region="eu"}', values: 10+60x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoNodeLagging", severity="warning"}', value: 1}

  - name: a node that was away for an hour catches up
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x30}
      - {series: 'rondo_lagging_peer_seconds{instance="n1", peer="n3", region="eu"}', values: _x6 3600 3660 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []

  - name: reads at r=one are stale
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x30}
      - {series: 'rondo_staleness_samples_total{instance="n1", level="one", kind="served"}', values: 0+50x30}
      - {series: 'rondo_staleness_reads_total{instance="n1", level="one", kind="served"}', values: 0+6400x30}
      - {series: 'rondo_staleness_stale_reads_total{instance="n1", level="one", kind="served"}', values: 0+640x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RondoStaleReads", severity="warning"}', value: 1}

  - name: staleness that is only predicted, or has too few samples
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x30}
      - {series: 'rondo_staleness_samples_total{instance="n1", level="one", kind="predicted"}', values: 0+6400x30}
      - {series: 'rondo_staleness_reads_total{instance="n1", level="one", kind="predicted"}', values: 0+6400x30}
      - {series: 'rondo_staleness_stale_reads_total{instance="n1", level="one", kind="predicted"}', values: 0+640x30}
      - {series: 'rondo_staleness_samples_total{instance="n1", level="one", kind="served"}', values: 0+2x30}
      - {series: 'rondo_staleness_reads_total{instance="n1", level="one", kind="served"}', values: 0+256x30}
      - {series: 'rondo_staleness_stale_reads_total{instance="n1", level="one", kind="served"}', values: 0+128x30}
      - {series: 'rondo_staleness_samples_total{instance="n1", level="local", kind="served"}', values: 0+50x30}
      - {series: 'rondo_staleness_reads_total{instance="n1", level="local", kind="served"}', values: 0+6400x30}
      - {series: 'rondo_staleness_stale_reads_total{instance="n1", level="local", kind="served"}', values: 0+64x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: []

  - name: log lines are dropped, and later cannot be written
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x45}
      - {series: 'rondo_log_dropped_lines_total', values: 0x4 90x40}
      - {series: 'rondo_log_write_errors_total', values: 0x30 7x14}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RondoLogLinesLost", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 25m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="RondoLogLinesLost", severity="warning"}', value: 1}

  - name: read-only mode is forgotten
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x20}
      - {series: 'rondo_read_only', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RondoReadOnly", severity="warning"}', value: 1}

  - name: one burst of overload, and then lasting overload
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x20}
      - {series: 'rondo_http_errors_total{op="put", error="overloaded"}', values: 0 5000x9 5000+60x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RondoOverloaded", severity="warning"}', value: 1}

  - name: clients keep using a node that is not ready
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x10}
      - {series: 'rondo_http_errors_total{op="get", error="not_ready"}', values: 0+60x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoRequestsFail", severity="critical"}', value: 1}

  - name: repair falls behind while all members are alive
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x70}
      - {series: 'rondo_members{health="alive", state="member"}', values: 3x70}
      - {series: 'rondo_repair_lag_seconds', values: 3600+60x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="RondoRepairBehind", severity="warning"}', value: 1}

  - name: a partition explains the repair lag
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x70}
      - {series: 'rondo_members{health="dead", state="member"}', values: 1x70}
      - {series: 'rondo_impaired{cause="unreachable"}', values: 1x70}
      - {series: 'rondo_repair_lag_seconds', values: 3600+60x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="RondoNodeCutOff", severity="warning"}', value: 1}

  - name: a disk stalls, and recovers
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x20}
      - {series: 'rondo_impaired{member="n1", cause="disk_stalled"}', values: 1x5 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RondoNodeImpaired", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 8m
        exp_samples: []

  - name: a wrong clock is corrected
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x55}
      - {series: 'rondo_clock_skew_seconds', values: 90x15 0x40}
      - {series: 'rondo_impaired{cause="clock"}', values: 1x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RondoClockWrong", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 50m
        exp_samples: []

  - name: a disk fills up
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x90}
      - {series: 'rondo_disk_free_bytes', values: 900-10x80 100x9}
      - {series: 'rondo_disk_reserve_bytes', values: 100x90}
      - {series: 'rondo_disk_full', values: 0x80 1x9}
      - {series: 'rondo_impaired{cause="disk_full"}', values: _x81 1x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="RondoDiskFills", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="RondoDiskFull", severity="critical"}', value: 1}

  - name: requests are slow
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x15}
      - {series: 'rondo_http_request_seconds_bucket{op="get", le="1"}', values: 0+90x15}
      - {series: 'rondo_http_request_seconds_bucket{op="get", le="5"}', values: 0+100x15}
      - {series: 'rondo_http_request_seconds_bucket{op="get", le="+Inf"}', values: 0+100x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RondoSlow", severity="warning"}', value: 1}

  - name: a node finds corrupt data, and cannot recover it
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x70}
      - {series: 'rondo_store_corrupt_objects_total', values: 0 1x70}
      - {series: 'rondo_damaged_objects_total', values: 0x70}
      - {series: 'rondo_impaired{cause="recovering"}', values: _ 1x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RondoDamage", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="RondoDataMissing", severity="warning"}', value: 1}

  - name: a ring change stops transferring data
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x80}
      - {series: 'rondo_ring_phase', values: 1x80}
      - {series: 'rondo_ring_received_bytes_total', values: 0+100x10 1000x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 35m
        exp_samples: []
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="RondoRingChangeStuck", severity="warning"}', value: 1}

  - name: the last backup is three days old
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x15}
      - {series: 'rondo_backup_age_seconds', values: 259200+60x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RondoBackupOld", severity="warning"}', value: 1}

  - name: a weekly backup is three days old
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x15}
      - {series: 'rondo_backup_age_seconds', values: 259200+60x15}
      - {series: 'rondo_backup_interval_seconds', values: 604800x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []

  - name: an hourly backup is three hours old
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x15}
      - {series: 'rondo_backup_age_seconds', values: 10800+60x15}
      - {series: 'rondo_backup_interval_seconds', values: 3600x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RondoBackupOld", severity="warning"}', value: 1}

  - name: backups fail, and then succeed
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x25}
      - {series: 'rondo_backup_failing', values: 1x20 0x4}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RondoBackupFailing", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 25m
        exp_samples: []

  - name: two backups are damaged, and then deleted
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x15}
      - {series: 'rondo_backups_damaged', values: 2x10 0x4}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoBackupDamaged", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples: []

  - name: backups vanish, and then return
    interval: 1m
    input_series:
      - {series: 'up{job="rondo", instance="n1"}', values: 1x15}
      - {series: 'rondo_backups_lost', values: 1x10 0x4}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RondoBackupsLost", severity="warning"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples: []
