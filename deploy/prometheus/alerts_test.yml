# Tests of alerts.yml: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster has no alerts
    interval: 1m
    input_series:
      - {series: 'up{job="tenon",instance="c1"}', values: 1x120}
      - {series: 'tenon_raft_is_leader{instance="c1"}', values: 1x120}
      - {series: 'tenon_raft_is_leader{instance="c2"}', values: 0x120}
      - {series: 'tenon_raft_has_leader{instance="c1"}', values: 1x120}
      - {series: 'tenon_raft_has_leader{instance="c2"}', values: 1x120}
      - {series: 'tenon_disk_size_bytes{instance="c1"}', values: 1000x120}
      - {series: 'tenon_disk_free_bytes{instance="c1"}', values: 500x120}
      # Tasks come and go.
      - {series: 'tenon_tasks{instance="c1",state="waiting"}', values: 0 5x20 0x20 5x20 0x60}
      - {series: 'tenon_agents{instance="c1"}', values: 3x120}
      - {series: 'tenon_agents_known{instance="c1"}', values: 3x120}
      - {series: 'tenon_agents_not_ready{instance="c1"}', values: 0x120}
      - {series: 'tenon_archive_backlog_parts{instance="c1"}', values: 3 0 3 0 3 0x120}
      - {series: 'tenon_backup_last_timestamp_seconds{instance="c1"}', values: 0x120}
      - {series: 'tenon_certificate_expiry_timestamp_seconds{instance="c1",certificate="node"}', values: 7776000x120}
      - {series: 'tenon_webhooks_missed_total{instance="c1"}', values: 2x120}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 50m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2h}

  # Each of the following tests checks that one alert fires (`exp_samples`), and that it is silent at other times.
  - name: a coordinator stops responding
    interval: 1m
    input_series:
      - {series: 'up{job="tenon",instance="c1"}', values: 1x4 0x4 1x4}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonNodeDown",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonNodeDown",alertstate="firing"})', eval_time: 5m}
      - {expr: 'count(ALERTS{alertname="TenonNodeDown",alertstate="firing"})', eval_time: 7m, exp_samples: &fires [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertname="TenonNodeDown",alertstate="firing"})', eval_time: 11m}

  - name: the cluster loses its leader
    interval: 1m
    input_series:
      - {series: 'tenon_raft_is_leader{instance="c1"}', values: 1x4 0x4 1x4}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonNoLeader",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonNoLeader",alertstate="firing"})', eval_time: 7m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonNoLeader",alertstate="firing"})', eval_time: 11m}
      - {expr: 'count(ALERTS{alertname="TenonNoLeader",alertstate="firing"})', eval_time: 25m, exp_samples: *fires}

  - name: a follower loses contact, and later the leader is lost too
    interval: 1m
    input_series:
      - {series: 'tenon_raft_is_leader{instance="c1"}', values: 1x9 0x9}
      - {series: 'tenon_raft_has_leader{instance="c2"}', values: 1x4 0x14}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonMemberCutOff",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonMemberCutOff",alertstate="firing"})', eval_time: 8m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonMemberCutOff",alertstate="firing"})', eval_time: 15m}

  - name: a few elections, and then many
    interval: 1m
    input_series:
      - {series: 'tenon_elections_total{instance="c1"}', values: 0 1 2x18 3+1x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonElections",alertstate="firing"})', eval_time: 10m}
      - {expr: 'count(ALERTS{alertname="TenonElections",alertstate="firing"})', eval_time: 29m, exp_samples: *fires}

  - name: a coordinator falls behind
    interval: 1m
    input_series:
      - {series: 'tenon_raft_commit_index{instance="c1"}', values: 0+2000x20}
      - {series: 'tenon_raft_applied_index{instance="c1"}', values: 0+2000x5 10000x15}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonApplyBehind",alertstate="firing"})', eval_time: 9m}
      - {expr: 'count(ALERTS{alertname="TenonApplyBehind",alertstate="firing"})', eval_time: 18m, exp_samples: *fires}

  - name: the disk becomes slow
    interval: 1m
    input_series:
      - {series: 'tenon_log_sync_seconds_bucket{instance="c1",le="0.0256"}', values: 0+100x14 1400x20}
      - {series: 'tenon_log_sync_seconds_bucket{instance="c1",le="0.2048"}', values: 0+100x35}
      - {series: 'tenon_log_sync_seconds_bucket{instance="c1",le="+Inf"}', values: 0+100x35}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonSlowDisk",alertstate="firing"})', eval_time: 14m}
      - {expr: 'count(ALERTS{alertname="TenonSlowDisk",alertstate="firing"})', eval_time: 30m, exp_samples: *fires}

  - name: one proposal fails, and later many
    interval: 1m
    input_series:
      - {series: 'tenon_proposals_failed_total{instance="c1"}', values: 0 1x18 2+1x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonProposalsFail",alertstate="firing"})', eval_time: 7m}
      - {expr: 'count(ALERTS{alertname="TenonProposalsFail",alertstate="firing"})', eval_time: 28m, exp_samples: *fires}

  - name: the last agent leaves while tasks wait
    interval: 1m
    input_series:
      - {series: 'tenon_tasks{instance="c1",state="waiting"}', values: 1x9 0x9}
      - {series: 'tenon_agents{instance="c1"}', values: 1x4 0x14}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonNoAgents",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonNoAgents",alertstate="firing"})', eval_time: 8m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonNoAgents",alertstate="firing"})', eval_time: 15m}

  - name: an agent disconnects
    interval: 1m
    input_series:
      - {series: 'tenon_agents_known{instance="c1"}', values: 3x30}
      - {series: 'tenon_agents{instance="c1"}', values: 3x11 2x18}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonAgentsMissing",alertstate="firing"})', eval_time: 11m}
      - {expr: 'count(ALERTS{alertname="TenonAgentsMissing",alertstate="firing"})', eval_time: 18m}
      - {expr: 'count(ALERTS{alertname="TenonAgentsMissing",alertstate="firing"})', eval_time: 23m, exp_samples: *fires}

  - name: the tracing backend is down, and then only fails at times
    interval: 1m
    input_series:
      - {series: 'tenon_span_failures_total{instance="c1"}', values: 0x4 1+2x19 40+2x20}
      - {series: 'tenon_span_backlog_records{instance="c1"}', values: 0x4 10+1x40}
      - {series: 'tenon_spans_total{instance="c1"}', values: 7x24 8+5x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonTracingBackendDown",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonTracingBackendDown",alertstate="firing"})', eval_time: 7m}
      - {expr: 'count(ALERTS{alertname="TenonTracingBackendDown",alertstate="firing"})', eval_time: 11m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonTracingBackendDown",alertstate="firing"})', eval_time: 40m}

  - name: the logging backend is down, and then only fails at times
    interval: 1m
    input_series:
      - {series: 'tenon_line_failures_total{instance="c1"}', values: 0x4 1+2x19 40+2x20}
      - {series: 'tenon_line_backlog_records{instance="c1"}', values: 0x4 10+1x40}
      - {series: 'tenon_lines_total{instance="c1"}', values: 7x24 8+5x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonLoggingBackendDown",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonLoggingBackendDown",alertstate="firing"})', eval_time: 7m}
      - {expr: 'count(ALERTS{alertname="TenonLoggingBackendDown",alertstate="firing"})', eval_time: 11m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonLoggingBackendDown",alertstate="firing"})', eval_time: 40m}

  - name: one export of metrics fails, and later all
    interval: 1m
    input_series:
      - {series: 'tenon_metric_pushes_total{instance="c1",outcome="failed"}', values: 0 1x13 2+1x20}
      - {series: 'tenon_metric_pushes_total{instance="c1",outcome="taken"}', values: 0+1x14 14x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonMetricsBackendDown",alertstate="firing"})', eval_time: 9m}
      - {expr: 'count(ALERTS{alertname="TenonMetricsBackendDown",alertstate="firing"})', eval_time: 32m, exp_samples: *fires}

  - name: spans are rejected once
    interval: 1m
    input_series:
      - {series: 'tenon_spans_lost_total{instance="c1"}', values: 0x4 4x70}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonSpansFail",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonSpansFail",alertstate="firing"})', eval_time: 6m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonSpansFail",alertstate="firing"})', eval_time: 70m}

  - name: lines are rejected once
    interval: 1m
    input_series:
      - {series: 'tenon_lines_lost_total{instance="c1"}', values: 0x4 4x70}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonLinesFail",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonLinesFail",alertstate="firing"})', eval_time: 6m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonLinesFail",alertstate="firing"})', eval_time: 70m}

  - name: a pipeline fails three times between two scrapes
    interval: 1m
    input_series:
      - {series: 'tenon_pipeline_recent_failures{instance="c1",namespace="web",pipeline="build"}', values: _x5 3x59 stale}
      - {series: 'tenon_pipeline_last_success_timestamp_seconds{instance="c1",namespace="web",pipeline="build"}', values: _x5 0x59 stale}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 7m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 64m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 66m}

  - name: the success of a manual run does not silence the alert of a repository
    interval: 1m
    input_series:
      - {series: 'tenon_pipeline_recent_failures{instance="c1",namespace="web",pipeline="build",repository="app"}', values: 3x10}
      - {series: 'tenon_pipeline_last_success_timestamp_seconds{instance="c1",namespace="web",pipeline="build"}', values: 60x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 7m, exp_samples: *fires}

  - name: failures add up across leaders
    interval: 1m
    input_series:
      - {series: 'tenon_pipeline_recent_failures{instance="c1",namespace="web",pipeline="build"}', values: 2x10}
      - {series: 'tenon_pipeline_recent_failures{instance="c2",namespace="web",pipeline="build"}', values: _x5 1x5}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 7m, exp_samples: *fires}

  - name: a success counts for an hour, even if its coordinator restarts
    interval: 1m
    input_series:
      - {series: 'tenon_pipeline_last_success_timestamp_seconds{instance="c1",namespace="web",pipeline="build"}', values: _ 60x4 stale}
      - {series: 'tenon_pipeline_recent_failures{instance="c2",namespace="web",pipeline="build"}', values: _x30 4x40}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 31m}
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 60m}
      - {expr: 'count(ALERTS{alertname="TenonPipelineFails",alertstate="firing"})', eval_time: 62m, exp_samples: *fires}

  - name: a sink is down for a while
    interval: 1m
    input_series:
      - {series: 'tenon_sink_failing{instance="c1",sink="chat"}', values: 0x4 1x14 0x4}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonSinkFails",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonSinkFails",alertstate="firing"})', eval_time: 10m}
      - {expr: 'count(ALERTS{alertname="TenonSinkFails",alertstate="firing"})', eval_time: 16m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonSinkFails",alertstate="firing"})', eval_time: 21m}

  - name: a sink rejects another event
    interval: 1m
    input_series:
      - {series: 'tenon_sink_lost_records{instance="c1",sink="chat"}', values: 2x4 3x70}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonSinkLosesEvents",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonSinkLosesEvents",alertstate="firing"})', eval_time: 5m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonSinkLosesEvents",alertstate="firing"})', eval_time: 70m}

  - name: the disk is nearly full
    interval: 1m
    input_series:
      - {series: 'tenon_disk_size_bytes{instance="c1"}', values: 1000x40}
      - {series: 'tenon_disk_free_bytes{instance="c1"}', values: 500x14 90x25}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonDiskFills",alertstate="firing"})', eval_time: 14m}
      - {expr: 'count(ALERTS{alertname="TenonDiskFills",alertstate="firing"})', eval_time: 30m, exp_samples: *fires}

  - name: the disk loses a tenth in six hours
    interval: 1m
    input_series:
      - {series: 'tenon_disk_size_bytes{instance="c1"}', values: 36000x120}
      - {series: 'tenon_disk_free_bytes{instance="c1"}', values: 11400-10x120}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonDiskFills",alertstate="firing"})', eval_time: 50m}
      - {expr: 'count(ALERTS{alertname="TenonDiskFills",alertstate="firing"})', eval_time: 90m, exp_samples: *fires}

  - name: tasks wait without interruption
    interval: 1m
    input_series:
      - {series: 'tenon_tasks{instance="c1",state="waiting"}', values: 0 5x20 0 5x40}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonLongWaits",alertstate="firing"})', eval_time: 40m}
      - {expr: 'count(ALERTS{alertname="TenonLongWaits",alertstate="firing"})', eval_time: 55m, exp_samples: *fires}

  - name: most tasks have waited for more than 15 minutes
    interval: 1m
    input_series:
      - {series: 'tenon_task_wait_seconds_bucket{le="900"}', values: 0+1x9 9x20}
      - {series: 'tenon_task_wait_seconds_bucket{le="1800"}', values: 0+1x30}
      - {series: 'tenon_task_wait_seconds_bucket{le="+Inf"}', values: 0+1x30}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonLongWaits",alertstate="firing"})', eval_time: 9m}
      - {expr: 'count(ALERTS{alertname="TenonLongWaits",alertstate="firing"})', eval_time: 25m, exp_samples: *fires}

  - name: agents are not ready
    interval: 1m
    input_series:
      - {series: 'tenon_agents_not_ready{instance="c1"}', values: 0x11 2x18}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonAgentsNotReady",alertstate="firing"})', eval_time: 11m}
      - {expr: 'count(ALERTS{alertname="TenonAgentsNotReady",alertstate="firing"})', eval_time: 18m}
      - {expr: 'count(ALERTS{alertname="TenonAgentsNotReady",alertstate="firing"})', eval_time: 23m, exp_samples: *fires}

  - name: a certificate is not renewed
    interval: 1m
    input_series:
      - {series: 'tenon_certificate_expiry_timestamp_seconds{instance="c1",certificate="agent"}', values: 609000x150}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonCertificateExpires",alertstate="firing"})', eval_time: 65m}
      - {expr: 'count(ALERTS{alertname="TenonCertificateExpires",alertstate="firing"})', eval_time: 140m, exp_samples: *fires}

  - name: the token of an organisation expires soon
    interval: 1m
    input_series:
      - {series: 'tenon_connections_with_warnings{instance="c1"}', values: 1x70}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonConnectionNeedsAttention",alertstate="firing"})', eval_time: 30m}
      - {expr: 'count(ALERTS{alertname="TenonConnectionNeedsAttention",alertstate="firing"})', eval_time: 65m, exp_samples: *fires}

  - name: the archive stops accepting events
    interval: 1m
    input_series:
      - {series: 'tenon_archive_backlog_parts{instance="c1"}', values: 3 0 3 0 1+1x40}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonArchiveFails",alertstate="firing"})', eval_time: 20m}
      - {expr: 'count(ALERTS{alertname="TenonArchiveFails",alertstate="firing"})', eval_time: 40m, exp_samples: *fires}

  - name: artifacts approach their limit
    interval: 1m
    input_series:
      - {series: 'tenon_artifacts_limit_used_percent{instance="c1"}', values: 0+1x60}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonArtifactsFill",alertstate="firing"})', eval_time: 40m}
      - {expr: 'count(ALERTS{alertname="TenonArtifactsFill",alertstate="firing"})', eval_time: 50m, exp_samples: *fires}

  - name: the last backup becomes two days old
    interval: 1m
    input_series:
      - {series: 'tenon_backup_last_timestamp_seconds{instance="c1"}', values: -168600x150}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonBackupOld",alertstate="firing"})', eval_time: 65m}
      - {expr: 'count(ALERTS{alertname="TenonBackupOld",alertstate="firing"})', eval_time: 140m, exp_samples: *fires}

  - name: a webhook is missed once
    interval: 1m
    input_series:
      - {series: 'tenon_webhooks_missed_total{instance="c1"}', values: 2x4 3x70}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonWebhooksMissed",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonWebhooksMissed",alertstate="firing"})', eval_time: 6m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonWebhooksMissed",alertstate="firing"})', eval_time: 70m}

  - name: a forge rejects one status, and later all
    interval: 1m
    input_series:
      - {series: 'tenon_commit_statuses_total{instance="c1",outcome="rejected"}', values: 0x4 1x30 2+1x30}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonCommitStatusesFailing",alertstate="firing"})', eval_time: 21m}
      - {expr: 'count(ALERTS{alertname="TenonCommitStatusesFailing",alertstate="firing"})', eval_time: 55m, exp_samples: *fires}

  - name: the object store refuses uploads, then stops responding, and recovers
    interval: 1m
    input_series:
      - {series: 'tenon_storage_writes_failing{instance="c1"}', values: 0x4 1x9 0x4}
      - {series: 'tenon_storage_reads_failing{instance="c1"}', values: 0x9 1x4 0x4}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonStorageRefusesFiles",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonStorageRefusesFiles",alertstate="firing"})', eval_time: 7m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonStorageUnavailable",alertstate="firing"})', eval_time: 7m}
      - {expr: 'count(ALERTS{alertname="TenonStorageRefusesFiles",alertstate="firing"})', eval_time: 12m}
      - {expr: 'count(ALERTS{alertname="TenonStorageUnavailable",alertstate="firing"})', eval_time: 12m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonStorageUnavailable",alertstate="firing"})', eval_time: 16m}

  - name: an artifact is lost, and then removed
    interval: 1m
    input_series:
      - {series: 'tenon_lost_claims{instance="c1"}', values: 0x30}
      - {series: 'tenon_lost_artifacts{instance="c1"}', values: 0x4 1x14 0x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonFilesLost",alertstate="firing"})', eval_time: 4m}
      - {expr: 'count(ALERTS{alertname="TenonFilesLost",alertstate="firing"})', eval_time: 12m, exp_samples: *fires}
      - {expr: 'count(ALERTS{alertname="TenonFilesLost",alertstate="firing"})', eval_time: 22m}

  - name: the disk of an agent fills up
    interval: 1m
    input_series:
      - {series: 'tenon_fleet_disk_size_bytes{instance="c1",agent="a1"}', values: 1000x30}
      - {series: 'tenon_fleet_disk_free_bytes{instance="c1",agent="a1"}', values: 500x9 50x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="TenonAgentDiskFills",alertstate="firing"})', eval_time: 15m}
      - {expr: 'count(ALERTS{alertname="TenonAgentDiskFills",alertstate="firing"})', eval_time: 25m, exp_samples: *fires}
