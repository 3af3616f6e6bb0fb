# Alert rules for Prometheus. Labels `job` and `namespace` tell clusters apart. deploy/observe/alerts.test.yaml tests each rule.
groups:
  - name: ringfort
    rules:
      - alert: RingfortNoNodeReady
        expr: 'count by (job, namespace) (max_over_time(ringfort_node_ready[1d])) unless count by (job, namespace) (ringfort_node_ready == 1)'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'No node of {{ $labels.job }} reports that it is ready'
          runbook: docs/operate/alerts.md#ringfortnonodeready
      - alert: RingfortNoRouterReady
        expr: 'count by (job, namespace) (max_over_time(ringfort_router_ready[1d])) unless count by (job, namespace) (ringfort_router_ready == 1)'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'No router of {{ $labels.job }} reports that it is ready'
          runbook: docs/operate/alerts.md#ringfortnorouterready
      - alert: RingfortUnavailable
        expr: 'min by (job, namespace) (ringfort_cluster_state{state="unavailable"}) == 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The cluster has lost its majority, or serves no shard'
          runbook: docs/operate/alerts.md#ringfortunavailable
      - alert: RingfortShardsUnavailable
        expr: 'min by (job, namespace, state) (ringfort_cluster_shards{state!="serving"}) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Shards are in the state {{ $labels.state }}, so their keys get 503'
          runbook: docs/operate/alerts.md#ringfortshardsunavailable
      - alert: RingfortShardClosed
        expr: 'ringfort_shards{state="closed"} > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'A shard is closed on {{ $labels.instance }}'
          runbook: docs/operate/alerts.md#ringfortshardclosed
      - alert: RingfortNodeDown
        expr: 'max by (job, namespace, node) (ringfort_cluster_node_info{state=~"down|unreachable"} and on (job, namespace, instance) ringfort_node_ready == 1) == 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'Node {{ $labels.node }} is down, or at least one ready node cannot reach it'
          runbook: docs/operate/alerts.md#ringfortnodedown
      - alert: RingfortNotScraped
        expr: 'up == 0 and on (job, namespace, instance) max_over_time(ringfort_build_info[1d])'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The metrics of {{ $labels.instance }} cannot be read'
          runbook: docs/operate/alerts.md#ringfortnotscraped
      - alert: RingfortNodeNotReady
        expr: 'ringfort_node_ready == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} runs, but is not ready'
          runbook: docs/operate/alerts.md#ringfortnodenotready
      - alert: RingfortRouterNotReady
        expr: 'ringfort_router_ready == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The router {{ $labels.instance }} runs, but is not ready'
          runbook: docs/operate/alerts.md#ringfortrouternotready
      - alert: RingfortUnderReplicated
        expr: 'max by (job, namespace) (ringfort_cluster_shards_under_replicated and on (job, namespace, instance) ringfort_node_ready == 1) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Shards lack copies, so they may not survive another failure'
          runbook: docs/operate/alerts.md#ringfortunderreplicated
      - alert: RingfortNodeProblem
        expr: 'max by (job, namespace, node, problem) (ringfort_cluster_node_problem{problem!="cordoned"}) == 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'Node {{ $labels.node }} has the problem {{ $labels.problem }}'
          runbook: docs/operate/alerts.md#ringfortnodeproblem
      - alert: RingfortFilesLost
        expr: 'ringfort_node_lost_files == 1'
        labels: {severity: critical}
        annotations:
          summary: 'Data files of {{ $labels.instance }} are gone: save a backup before you restart it'
          runbook: docs/operate/alerts.md#ringfortfileslost
      - alert: RingfortDiskFull
        expr: 'ringfort_disk_full == 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is full'
          runbook: docs/operate/alerts.md#ringfortdiskfull
      - alert: RingfortDiskAlmostFull
        expr: 'ringfort_disk_free_bytes < 2 * ringfort_disk_reserve_bytes unless increase(ringfort_keys_evicted_total[1d]) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is almost full'
          runbook: docs/operate/alerts.md#ringfortdiskalmostfull
      - alert: RingfortMemoryFull
        expr: 'ringfort_memory_full == 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The memory of {{ $labels.instance }} is full'
          runbook: docs/operate/alerts.md#ringfortmemoryfull
      - alert: RingfortMemoryAlmostFull
        expr: '(ringfort_memory_limit_bytes > 0) - ringfort_memory_used_bytes < 2 * ringfort_memory_reserve_bytes unless increase(ringfort_keys_evicted_total[1d]) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The memory of {{ $labels.instance }} is almost full'
          runbook: docs/operate/alerts.md#ringfortmemoryalmostfull
      # Every node reports the usage of the whole cluster. A cache that evicts is meant to be almost full.
      - alert: RingfortQuotaAlmostFull
        expr: 'max by (job, namespace, quota) (ringfort_quota_used_bytes / ringfort_quota_limit_bytes unless ringfort_quota_evicts == 1) > 0.9'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The quota {{ $labels.quota }} has used over 90% of its limit, and refuses writes when it is full'
          runbook: docs/operate/alerts.md#ringfortquotaalmostfull
      - alert: RingfortQuotaRefusing
        expr: 'sum by (job, namespace, quota) (increase(ringfort_quota_refused_total[5m])) > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The quota {{ $labels.quota }} refuses writes'
          runbook: docs/operate/alerts.md#ringfortquotarefusing
      - alert: RingfortCacheBlocked
        expr: 'max by (job, namespace, quota) (ringfort_quota_blocked) == 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The cache {{ $labels.quota }} is full of data that it cannot evict'
          runbook: docs/operate/alerts.md#ringfortcacheblocked
      - alert: RingfortRequestsFailing
        expr: 'sum by (job, namespace) (rate(ringfort_requests_total{status=~"429|5..",operation!="other"}[5m])) / sum by (job, namespace) (rate(ringfort_requests_total{operation!="other"}[5m])) > 0.01'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'More than 1% of the requests for data get 429 or a 5xx status'
          runbook: docs/operate/alerts.md#ringfortrequestsfailing
      # The threshold is the bound of a bucket. Between two bounds, the quantile is only a guess.
      - alert: RingfortRequestsSlow
        expr: 'histogram_quantile(0.99, sum by (job, namespace, le) (rate(ringfort_request_duration_seconds_bucket{operation=~"get|put|delete|increment|expire"}[5m]))) > 0.524288'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'More than 1% of the single-key requests take over 524 ms'
          runbook: docs/operate/alerts.md#ringfortrequestsslow
      - alert: RingfortHotKey
        expr: 'sum by (job, namespace, hash, shard, leader) (ringfort_hot_key_operations_per_second) >= 250 >= on (job, namespace) group_left 0.25 * sum by (job, namespace) (ringfort_key_operations_per_second)'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'One key of shard {{ $labels.shard }}, which {{ $labels.leader }} leads, gets at least a quarter of the single-key operations'
          runbook: docs/operate/alerts.md#ringforthotkey
      # No node reports a group while its shard changes the leader. The last value keeps these two alerts from ending then.
      - alert: RingfortJobsWaiting
        expr: 'max by (job, namespace, stream, group) (last_over_time(ringfort_queue_group_oldest_waiting_seconds[2m])) > 900'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Messages of the stream {{ $labels.stream }} have waited for the group {{ $labels.group }} for over 15 minutes'
          runbook: docs/operate/alerts.md#ringfortjobswaiting
      - alert: RingfortDeadMessages
        expr: 'max by (job, namespace, stream, group) (last_over_time(ringfort_queue_group_dead_messages[2m])) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The group {{ $labels.group }} of the stream {{ $labels.stream }} has dead messages'
          runbook: docs/operate/alerts.md#ringfortdeadmessages
      # The median ignores the moments in which no node or two nodes report a shard, because its leader changes.
      - alert: RingfortMessagesMissed
        expr: 'sum by (job, namespace) (ringfort_queue_missed_messages) > quantile_over_time(0.5, sum by (job, namespace) (ringfort_queue_missed_messages)[1h:1m])'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Messages expired or were trimmed before a consumer group had finished them'
          runbook: docs/operate/alerts.md#ringfortmessagesmissed
      - alert: RingfortCompactionsFailing
        expr: 'increase(ringfort_engine_compactions_failed_total[5m]) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Compactions fail on {{ $labels.instance }}'
          runbook: docs/operate/alerts.md#ringfortcompactionsfailing
      - alert: RingfortBackupOverdue
        expr: 'max by (job, namespace) (ringfort_backup_overdue) == 1'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The last good backup is too old'
          runbook: docs/operate/alerts.md#ringfortbackupoverdue
      - alert: RingfortBackupFailing
        expr: 'max by (job, namespace) (ringfort_backup_failures) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Scheduled backups fail'
          runbook: docs/operate/alerts.md#ringfortbackupfailing
      - alert: RingfortBackupGap
        expr: 'time() - max by (job, namespace) (ringfort_backup_gap_timestamp_seconds > 0) < 3600'
        labels: {severity: warning}
        annotations:
          summary: 'A continuous backup has lost its position within the last hour'
          runbook: docs/operate/alerts.md#ringfortbackupgap
      - alert: RingfortMirrorLag
        expr: 'max by (job, namespace) (ringfort_mirror_lag_seconds) > 30'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The mirror may be more than 30 seconds behind its source'
          runbook: docs/operate/alerts.md#ringfortmirrorlag
      - alert: RingfortMirrorProblem
        expr: 'max by (job, namespace) (ringfort_mirror_problem) == 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A mirror or its primary needs an operator'
          runbook: docs/operate/alerts.md#ringfortmirrorproblem
      - alert: RingfortRestoreUnfinished
        expr: 'max by (job, namespace) (ringfort_restore_under_way) == 1'
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'A restore has kept its range closed for an hour'
          runbook: docs/operate/alerts.md#ringfortrestoreunfinished
      - alert: RingfortCertificateExpiring
        expr: 'ringfort_certificate_expiry_days < 14'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.setting }} of {{ $labels.instance }} expires within two weeks, or has expired'
          runbook: docs/operate/alerts.md#ringfortcertificateexpiring
      - alert: RingfortCertificateProblem
        expr: 'ringfort_certificate_warnings > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} warns about its certificates'
          runbook: docs/operate/alerts.md#ringfortcertificateproblem
      - alert: RingfortIdentityProviderFailing
        expr: 'ringfort_jwks_unreadable + ringfort_jwks_unusable_keys > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot use keys of the identity provider'
          runbook: docs/operate/alerts.md#ringfortidentityproviderfailing
      - alert: RingfortLoginsFailing
        expr: 'sum by (job, namespace) (rate(ringfort_auth_refusals_total[5m])) > 0.1'
        for: 15m
        labels: {severity: info}
        annotations:
          summary: 'More than 6 requests a minute are refused for their credentials or permissions'
          runbook: docs/operate/alerts.md#ringfortloginsfailing
      - alert: RingfortMixedVersions
        expr: 'count by (job, namespace) (count by (job, namespace, version) (ringfort_cluster_node_info{version!="",state!="left"})) > 1'
        for: 1h
        labels: {severity: info}
        annotations:
          summary: 'The nodes run different versions'
          runbook: docs/operate/alerts.md#ringfortmixedversions
      - alert: RingfortRouterSaturated
        expr: 'ringfort_router_saturation > 0.9'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'A worker of the router {{ $labels.instance }} uses over 90% of its processor core or of one of its limits'
          runbook: docs/operate/alerts.md#ringfortroutersaturated
      - alert: RingfortLogLinesLost
        expr: 'increase(ringfort_logging_lines_lost_total[10m]) > 0'
        for: 5m
        labels: {severity: info}
        annotations:
          summary: 'The log of {{ $labels.instance }} is incomplete'
          runbook: docs/operate/alerts.md#ringfortloglineslost
      - alert: RingfortTracesLost
        expr: 'ringfort_traces_failing == 1 or increase(ringfort_traces_rejected_spans_total[5m]) > 0'
        for: 10m
        labels: {severity: info}
        annotations:
          summary: '{{ $labels.instance }} loses traces'
          runbook: docs/operate/alerts.md#ringforttraceslost
