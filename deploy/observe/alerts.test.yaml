# promtool test rules deploy/observe/alerts.test.yaml
# All is well for 30 minutes, and then everything goes wrong.
rule_files: [../chart/files/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'ringfort_node_ready{instance="r:7402"}', values: '1x200'}
      - {series: 'ringfort_cluster_node_info{node="r",state="down",instance="a:7402"}', values: '_x35 1x160'}
      - {series: 'ringfort_build_info{version="1",instance="a:7402"}', values: '1x200'}
      - {series: 'ringfort_disk_reserve_bytes{instance="a:7402"}', values: '100x200'}
      - {series: 'ringfort_memory_limit_bytes{instance="a:7402"}', values: '1000x200'}
      - {series: 'ringfort_memory_reserve_bytes{instance="a:7402"}', values: '100x200'}
      - {series: 'ringfort_jwks_unusable_keys{instance="a:7402"}', values: '0x200'}
      - {series: 'ringfort_requests_total{operation="put",status="200",instance="a:7402"}', values: '0+600x200'}
      - {series: 'ringfort_request_duration_seconds_bucket{operation="put",le="2",instance="a:7402"}', values: '0+60x200'}
      - {series: 'ringfort_request_duration_seconds_bucket{operation="put",le="+Inf",instance="a:7402"}', values: '0+60x200'}
      - {series: 'ringfort_node_ready{job="gone",instance="g:7402"}', values: '1x30 _x170'}
      - {series: 'ringfort_cluster_state{state="unavailable",instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_cluster_shards{state="no_leader",instance="a:7402"}', values: '0x30 3x170'}
      - {series: 'ringfort_shards{state="closed",instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_cluster_node_info{node="b",state="unreachable",version="9",instance="r:7402"}', values: '_x30 1x170'}
      - {series: 'up{instance="a:7402"}', values: '1x30 0x170'}
      - {series: 'ringfort_node_ready{instance="a:7402"}', values: '1x30 0x170'}
      - {series: 'ringfort_cluster_shards_under_replicated{instance="r:7402"}', values: '0x30 5x170'}
      - {series: 'ringfort_cluster_node_problem{node="c",problem="cordoned",instance="a:7402"}', values: '_x30 1x170'}
      - {series: 'ringfort_cluster_node_problem{node="b",problem="slow_disk",instance="a:7402"}', values: '_x30 1x170'}
      - {series: 'ringfort_node_lost_files{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_disk_full{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_mirror_lag_seconds{instance="a:7402"}', values: '1x30 60x170'}
      - {series: 'ringfort_mirror_problem{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_backup_overdue{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_backup_failures{instance="a:7402"}', values: '0x30 2x170'}
      - {series: 'ringfort_backup_gap_timestamp_seconds{instance="a:7402"}', values: '0x90 5400x110'}
      - {series: 'ringfort_restore_under_way{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_disk_free_bytes{instance="a:7402"}', values: '900x30 150x170'}
      - {series: 'ringfort_memory_full{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_memory_used_bytes{instance="a:7402"}', values: '100x30 900x170'}
      - {series: 'ringfort_requests_total{operation="put",status="503",instance="a:7402"}', values: '0x30 0+60x170'}
      - {series: 'ringfort_request_duration_seconds_bucket{operation="put",le="0.1",instance="a:7402"}', values: '0+60x30 1800+0x170'}
      - {series: 'ringfort_engine_compactions_failed_total{instance="a:7402"}', values: '0x30 0+1x170'}
      - {series: 'ringfort_certificate_expiry_days{setting="security.peer_cert",instance="a:7402"}', values: '200x30 9x170'}
      - {series: 'ringfort_certificate_warnings{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_jwks_unreadable{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_auth_refusals_total{code="unauthenticated",instance="a:7402"}', values: '0x30 0+60x170'}
      - {series: 'ringfort_cluster_node_info{node="r",state="active",version="1",instance="r:7402"}', values: '1x30 1x170'}
      - {series: 'ringfort_router_saturation{instance="a:7402"}', values: '0.2x30 0.95x170'}
      - {series: 'ringfort_logging_lines_lost_total{instance="a:7402"}', values: '0x30 0+5x170'}
      - {series: 'ringfort_traces_failing{instance="a:7402"}', values: '0x30 1x170'}
      - {series: 'ringfort_key_operations_per_second{instance="a:7402"}', values: '2000x30 1000x170'}
      - {series: 'ringfort_hot_key_operations_per_second{hash="1f",shard="7",leader="b",instance="a:7402"}', values: '300x200'}
    alert_rule_test:
      - {alertname: RingfortNoNodeReady, eval_time: 29m}
      - alertname: RingfortNoNodeReady
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "critical", "job": "gone"}
            exp_annotations: {"summary": "No node of gone reports that it is ready", "runbook": "docs/operate/alerts.md#ringfortnonodeready"}
      - {alertname: RingfortUnavailable, eval_time: 29m}
      - alertname: RingfortUnavailable
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "critical"}
            exp_annotations: {"summary": "The cluster has lost its majority, or serves no shard", "runbook": "docs/operate/alerts.md#ringfortunavailable"}
      - {alertname: RingfortShardsUnavailable, eval_time: 29m}
      - alertname: RingfortShardsUnavailable
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "critical", "state": "no_leader"}
            exp_annotations: {"summary": "Shards are in the state no_leader, so their keys get 503", "runbook": "docs/operate/alerts.md#ringfortshardsunavailable"}
      - {alertname: RingfortShardClosed, eval_time: 29m}
      - alertname: RingfortShardClosed
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402", "state": "closed"}
            exp_annotations: {"summary": "A shard is closed on a:7402", "runbook": "docs/operate/alerts.md#ringfortshardclosed"}
      - {alertname: RingfortNodeDown, eval_time: 29m}
      - alertname: RingfortNodeDown
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "node": "b"}
            exp_annotations: {"summary": "Node b is down, or at least one ready node cannot reach it", "runbook": "docs/operate/alerts.md#ringfortnodedown"}
      - {alertname: RingfortNotScraped, eval_time: 29m}
      - alertname: RingfortNotScraped
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "The metrics of a:7402 cannot be read", "runbook": "docs/operate/alerts.md#ringfortnotscraped"}
      - {alertname: RingfortNodeNotReady, eval_time: 29m}
      - alertname: RingfortNodeNotReady
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "a:7402 runs, but is not ready", "runbook": "docs/operate/alerts.md#ringfortnodenotready"}
      - {alertname: RingfortUnderReplicated, eval_time: 29m}
      - alertname: RingfortUnderReplicated
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "Shards lack copies, so they may not survive another failure", "runbook": "docs/operate/alerts.md#ringfortunderreplicated"}
      - {alertname: RingfortNodeProblem, eval_time: 29m}
      - alertname: RingfortNodeProblem
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "node": "b", "problem": "slow_disk"}
            exp_annotations: {"summary": "Node b has the problem slow_disk", "runbook": "docs/operate/alerts.md#ringfortnodeproblem"}
      - {alertname: RingfortFilesLost, eval_time: 29m}
      - alertname: RingfortFilesLost
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "critical", "instance": "a:7402"}
            exp_annotations: {"summary": "Data files of a:7402 are gone: save a backup before you restart it", "runbook": "docs/operate/alerts.md#ringfortfileslost"}
      - {alertname: RingfortDiskFull, eval_time: 29m}
      - alertname: RingfortDiskFull
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "The disk of a:7402 is full", "runbook": "docs/operate/alerts.md#ringfortdiskfull"}
      - {alertname: RingfortDiskAlmostFull, eval_time: 29m}
      - alertname: RingfortDiskAlmostFull
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "The disk of a:7402 is almost full", "runbook": "docs/operate/alerts.md#ringfortdiskalmostfull"}
      - {alertname: RingfortMemoryFull, eval_time: 29m}
      - alertname: RingfortMemoryFull
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "critical", "instance": "a:7402"}
            exp_annotations: {"summary": "The memory of a:7402 is full", "runbook": "docs/operate/alerts.md#ringfortmemoryfull"}
      - {alertname: RingfortMemoryAlmostFull, eval_time: 29m}
      - alertname: RingfortMemoryAlmostFull
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "The memory of a:7402 is almost full", "runbook": "docs/operate/alerts.md#ringfortmemoryalmostfull"}
      - {alertname: RingfortRequestsFailing, eval_time: 29m}
      - alertname: RingfortRequestsFailing
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "critical"}
            exp_annotations: {"summary": "More than 1% of the requests for data get 429 or a 5xx status", "runbook": "docs/operate/alerts.md#ringfortrequestsfailing"}
      - {alertname: RingfortRequestsSlow, eval_time: 29m}
      - alertname: RingfortRequestsSlow
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "More than 1% of the single-key requests take over 524 ms", "runbook": "docs/operate/alerts.md#ringfortrequestsslow"}
      - {alertname: RingfortCompactionsFailing, eval_time: 29m}
      - alertname: RingfortCompactionsFailing
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "Compactions fail on a:7402", "runbook": "docs/operate/alerts.md#ringfortcompactionsfailing"}
      - {alertname: RingfortCertificateExpiring, eval_time: 29m}
      - alertname: RingfortCertificateExpiring
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402", "setting": "security.peer_cert"}
            exp_annotations: {"summary": "security.peer_cert of a:7402 expires within two weeks, or has expired", "runbook": "docs/operate/alerts.md#ringfortcertificateexpiring"}
      - {alertname: RingfortCertificateProblem, eval_time: 29m}
      - alertname: RingfortCertificateProblem
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "a:7402 warns about its certificates", "runbook": "docs/operate/alerts.md#ringfortcertificateproblem"}
      - {alertname: RingfortIdentityProviderFailing, eval_time: 29m}
      - alertname: RingfortIdentityProviderFailing
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "a:7402 cannot use keys of the identity provider", "runbook": "docs/operate/alerts.md#ringfortidentityproviderfailing"}
      - {alertname: RingfortLoginsFailing, eval_time: 29m}
      - alertname: RingfortLoginsFailing
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "info"}
            exp_annotations: {"summary": "More than 6 requests a minute are refused for their credentials or permissions", "runbook": "docs/operate/alerts.md#ringfortloginsfailing"}
      - {alertname: RingfortMixedVersions, eval_time: 29m}
      - alertname: RingfortMixedVersions
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "info"}
            exp_annotations: {"summary": "The nodes run different versions", "runbook": "docs/operate/alerts.md#ringfortmixedversions"}
      - {alertname: RingfortRouterSaturated, eval_time: 29m}
      - alertname: RingfortRouterSaturated
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "instance": "a:7402"}
            exp_annotations: {"summary": "A worker of the router a:7402 uses over 90% of its processor core or of one of its limits", "runbook": "docs/operate/alerts.md#ringfortroutersaturated"}
      - {alertname: RingfortLogLinesLost, eval_time: 29m}
      - alertname: RingfortLogLinesLost
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "info", "instance": "a:7402"}
            exp_annotations: {"summary": "The log of a:7402 is incomplete", "runbook": "docs/operate/alerts.md#ringfortloglineslost"}
      - {alertname: RingfortHotKey, eval_time: 29m}
      - alertname: RingfortHotKey
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning", "hash": "1f", "shard": "7", "leader": "b"}
            exp_annotations: {"summary": "One key of shard 7, which b leads, gets at least a quarter of the single-key operations", "runbook": "docs/operate/alerts.md#ringforthotkey"}
      - {alertname: RingfortTracesLost, eval_time: 29m}
      - alertname: RingfortTracesLost
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "info", "instance": "a:7402"}
            exp_annotations: {"summary": "a:7402 loses traces", "runbook": "docs/operate/alerts.md#ringforttraceslost"}
      - {alertname: RingfortBackupOverdue, eval_time: 29m}
      - alertname: RingfortBackupOverdue
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "The last good backup is too old", "runbook": "docs/operate/alerts.md#ringfortbackupoverdue"}
      - {alertname: RingfortBackupFailing, eval_time: 29m}
      - alertname: RingfortBackupFailing
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "Scheduled backups fail", "runbook": "docs/operate/alerts.md#ringfortbackupfailing"}
      - {alertname: RingfortBackupGap, eval_time: 29m}
      - alertname: RingfortBackupGap
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "A continuous backup has lost its position within the last hour", "runbook": "docs/operate/alerts.md#ringfortbackupgap"}
      - {alertname: RingfortMirrorLag, eval_time: 29m}
      - alertname: RingfortMirrorLag
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "critical"}
            exp_annotations: {"summary": "The mirror may be more than 30 seconds behind its source", "runbook": "docs/operate/alerts.md#ringfortmirrorlag"}
      - {alertname: RingfortMirrorProblem, eval_time: 29m}
      - alertname: RingfortMirrorProblem
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "A mirror or its primary needs an operator", "runbook": "docs/operate/alerts.md#ringfortmirrorproblem"}
      - {alertname: RingfortRestoreUnfinished, eval_time: 29m}
      - alertname: RingfortRestoreUnfinished
        eval_time: 100m
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "A restore has kept its range closed for an hour", "runbook": "docs/operate/alerts.md#ringfortrestoreunfinished"}
  # One job has a router that was never ready. The other job still has one ready router.
  - interval: 1m
    input_series:
      - {series: 'ringfort_router_ready{job="cut-off",instance="x:7402"}', values: '0x20'}
      - {series: 'ringfort_router_ready{job="half",instance="y:7402"}', values: '0x3 1x16'}
      - {series: 'ringfort_router_ready{job="half",instance="z:7402"}', values: '1x5 _x15'}
    alert_rule_test:
      - {alertname: RingfortNoRouterReady, eval_time: 1m}
      - alertname: RingfortNoRouterReady
        eval_time: 20m
        exp_alerts:
          - exp_labels: {"severity": "critical", "job": "cut-off"}
            exp_annotations: {"summary": "No router of cut-off reports that it is ready", "runbook": "docs/operate/alerts.md#ringfortnorouterready"}
      - {alertname: RingfortRouterNotReady, eval_time: 4m}
      - alertname: RingfortRouterNotReady
        eval_time: 20m
        exp_alerts:
          - exp_labels: {"severity": "warning", "job": "cut-off", "instance": "x:7402"}
            exp_annotations: {"summary": "The router x:7402 runs, but is not ready", "runbook": "docs/operate/alerts.md#ringfortrouternotready"}
  # These states resemble those of alerts, but the alerts' texts would be false: all requests take 300 ms, and a removed node is older.
  - interval: 1m
    input_series:
      - {series: 'ringfort_request_duration_seconds_bucket{operation="put",le="0.262144"}', values: '0x70'}
      - {series: 'ringfort_request_duration_seconds_bucket{operation="put",le="0.524288"}', values: '0+60x70'}
      - {series: 'ringfort_request_duration_seconds_bucket{operation="put",le="+Inf"}', values: '0+60x70'}
      - {series: 'ringfort_cluster_node_info{node="a",state="active",version="2"}', values: '1x70'}
      - {series: 'ringfort_cluster_node_info{node="b",state="left",version="1"}', values: '1x70'}
    alert_rule_test:
      - {alertname: RingfortRequestsSlow, eval_time: 70m}
      - {alertname: RingfortMixedVersions, eval_time: 70m}
  # Node b takes over a queue from node a, whose consumers have stopped, after a gap. Later, the dead messages are retried.
  - interval: 1m
    input_series:
      - {series: 'ringfort_queue_group_oldest_waiting_seconds{stream="jobs",group="workers",instance="a:7402"}', values: '0+60x18 stale'}
      - {series: 'ringfort_queue_group_oldest_waiting_seconds{stream="jobs",group="workers",instance="b:7402"}', values: '_x20 1200+60x20'}
      - {series: 'ringfort_queue_group_dead_messages{stream="jobs",group="workers",instance="a:7402"}', values: '0x15 2x2 stale'}
      - {series: 'ringfort_queue_group_dead_messages{stream="jobs",group="workers",instance="b:7402"}', values: '_x20 2x9 0x10'}
    alert_rule_test:
      - {alertname: RingfortJobsWaiting, eval_time: 15m}
      - alertname: RingfortJobsWaiting
        eval_time: 22m
        exp_alerts:
          - exp_labels: {"severity": "warning", "stream": "jobs", "group": "workers"}
            exp_annotations: {"summary": "Messages of the stream jobs have waited for the group workers for over 15 minutes", "runbook": "docs/operate/alerts.md#ringfortjobswaiting"}
      - {alertname: RingfortDeadMessages, eval_time: 15m}
      - alertname: RingfortDeadMessages
        eval_time: 22m
        exp_alerts:
          - exp_labels: {"severity": "warning", "stream": "jobs", "group": "workers"}
            exp_annotations: {"summary": "The group workers of the stream jobs has dead messages", "runbook": "docs/operate/alerts.md#ringfortdeadmessages"}
      - {alertname: RingfortDeadMessages, eval_time: 35m}
  # The count of missed messages moves from node a to node b, with a gap and an overlap. It rises only after 40 minutes.
  - interval: 1m
    input_series:
      - {series: 'ringfort_queue_missed_messages{instance="a:7402"}', values: '7x19 0x4 7 0x100'}
      - {series: 'ringfort_queue_missed_messages{instance="b:7402"}', values: '0x22 7x16 8x80'}
    alert_rule_test:
      - {alertname: RingfortMessagesMissed, eval_time: 25m}
      - {alertname: RingfortMessagesMissed, eval_time: 27m}
      - {alertname: RingfortMessagesMissed, eval_time: 39m}
      - alertname: RingfortMessagesMissed
        eval_time: 45m
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "Messages expired or were trimmed before a consumer group had finished them", "runbook": "docs/operate/alerts.md#ringfortmessagesmissed"}
      - {alertname: RingfortMessagesMissed, eval_time: 80m}
  # The quota "shop" fills, refuses writes, and is emptied. The cache "pages" is always full, and is paused later. "logs" has no limit.
  - interval: 1m
    input_series:
      - {series: 'ringfort_quota_used_bytes{quota="shop",instance="a:7402"}', values: '50x9 95x9 100x9 10x20'}
      - {series: 'ringfort_quota_used_bytes{quota="shop",instance="b:7402"}', values: '50x9 95x9 100x9 10x20'}
      - {series: 'ringfort_quota_limit_bytes{quota="shop",instance="a:7402"}', values: '100x50'}
      - {series: 'ringfort_quota_limit_bytes{quota="shop",instance="b:7402"}', values: '100x50'}
      - {series: 'ringfort_quota_evicts{quota="shop",instance="a:7402"}', values: '0x50'}
      - {series: 'ringfort_quota_refused_total{quota="shop",instance="a:7402"}', values: '0x50'}
      - {series: 'ringfort_quota_refused_total{quota="shop",instance="b:7402"}', values: '0x19 1+1x9 10x20'}
      - {series: 'ringfort_quota_used_bytes{quota="pages",instance="a:7402"}', values: '94x50'}
      - {series: 'ringfort_quota_limit_bytes{quota="pages",instance="a:7402"}', values: '100x50'}
      - {series: 'ringfort_quota_evicts{quota="pages",instance="a:7402"}', values: '1x39 0x10'}
      - {series: 'ringfort_quota_used_bytes{quota="logs",instance="a:7402"}', values: '900x50'}
      - {series: 'ringfort_quota_blocked{quota="pages",instance="a:7402"}', values: '0x9 1x9 0x30'}
    alert_rule_test:
      - alertname: RingfortCacheBlocked
        eval_time: 15m
        exp_alerts:
          - exp_labels: {"severity": "warning", "quota": "pages"}
            exp_annotations: {"summary": "The cache pages is full of data that it cannot evict", "runbook": "docs/operate/alerts.md#ringfortcacheblocked"}
      - {alertname: RingfortCacheBlocked, eval_time: 25m}
      - {alertname: RingfortQuotaAlmostFull, eval_time: 9m}
      - alertname: RingfortQuotaAlmostFull
        eval_time: 18m
        exp_alerts:
          - exp_labels: {"severity": "warning", "quota": "shop"}
            exp_annotations: {"summary": "The quota shop has used over 90% of its limit, and refuses writes when it is full", "runbook": "docs/operate/alerts.md#ringfortquotaalmostfull"}
      - {alertname: RingfortQuotaRefusing, eval_time: 18m}
      - alertname: RingfortQuotaRefusing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"severity": "warning", "quota": "shop"}
            exp_annotations: {"summary": "The quota shop refuses writes", "runbook": "docs/operate/alerts.md#ringfortquotarefusing"}
      - {alertname: RingfortQuotaRefusing, eval_time: 40m}
      - alertname: RingfortQuotaAlmostFull
        eval_time: 48m
        exp_alerts:
          - exp_labels: {"severity": "warning", "quota": "pages"}
            exp_annotations: {"summary": "The quota pages has used over 90% of its limit, and refuses writes when it is full", "runbook": "docs/operate/alerts.md#ringfortquotaalmostfull"}
