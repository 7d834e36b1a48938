# Alert rules for a Tenon cluster. docs/operate/alerts.md describes them.
groups:
  - name: tenon
    rules:
      - alert: TenonNodeDown
        expr: up{job="tenon"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The coordinator {{ $labels.instance }} does not respond"
          description: "The cluster keeps working as long as a majority of its coordinators is available."
      - alert: TenonNoLeader
        expr: max(tenon_raft_is_leader) == 0 or absent(tenon_raft_is_leader)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader"
          description: "The cluster accepts no runs and starts no tasks. Start coordinators until a majority is running."
      - alert: TenonMemberCutOff
        expr: tenon_raft_has_leader == 0 and on () max(tenon_raft_is_leader) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the leader"
          description: "Check its log. Common causes are a wrong secrets key, a rejected certificate, and network problems."
      - alert: TenonElections
        expr: increase(tenon_elections_total[10m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} starts elections repeatedly"
          description: "Common causes are a slow disk, a slow network, and an overloaded machine."
      - alert: TenonApplyBehind
        expr: tenon_raft_commit_index - tenon_raft_applied_index > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind"
          description: "The coordinator is too slow. Check its disk and its load."
      - alert: TenonSlowDisk
        expr: histogram_quantile(0.99, rate(tenon_log_sync_seconds_bucket[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync"
          description: "Every change of the cluster waits for the Raft log. Use a faster disk."
      - alert: TenonProposalsFail
        expr: rate(tenon_proposals_failed_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Proposals of {{ $labels.instance }} are not committed in time"
          description: "Check the disks, the network and the load of the coordinators."
      - alert: TenonNoAgents
        expr: sum(tenon_tasks{state="waiting"}) > 0 and max(tenon_agents) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Tasks are waiting, but no agent is connected"
      - alert: TenonAgentsMissing
        expr: max(tenon_agents_known) - max(tenon_agents) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents are disconnected"
          description: "`tenon agents list` shows these agents. Remove an agent that will not return with `tenon agents remove`."
      - alert: TenonTracingBackendDown
        expr: |
          sum(increase(tenon_span_failures_total[3m])) > 0 and sum(tenon_span_backlog_records) > 0
          unless sum(increase(tenon_spans_total[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The tracing backend is unavailable"
          description: "The spans are sent when it returns. The log of the leader contains the error."
      - alert: TenonLoggingBackendDown
        expr: |
          sum(increase(tenon_line_failures_total[3m])) > 0 and sum(tenon_line_backlog_records) > 0
          unless sum(increase(tenon_lines_total[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The logging backend is unavailable"
          description: "The lines are sent when it returns, unless their runs are removed first. The log of the leader contains the error."
      - alert: TenonMetricsBackendDown
        expr: |
          increase(tenon_metric_pushes_total{outcome="failed"}[10m]) > 0
          unless ignoring (outcome) increase(tenon_metric_pushes_total{outcome="taken"}[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The OpenTelemetry backend does not accept the metrics of {{ $labels.instance }}"
          description: "The log of this coordinator contains the error."
      - alert: TenonSpansFail
        expr: increase(tenon_spans_lost_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Traces have gaps: the tracing backend rejects spans, or was unavailable for longer than events are kept"
          description: "The log of the leader contains the response of the backend."
      - alert: TenonLinesFail
        expr: increase(tenon_lines_lost_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Log lines are missing in the logging backend, because it rejects them or was unavailable for too long"
          description: "The log of the leader contains the response of the backend."
      - alert: TenonPipelineFails
        expr: |
          sum by (namespace, repository, pipeline) (tenon_pipeline_recent_failures) > 2
          unless
          time() - max by (namespace, repository, pipeline) (max_over_time(tenon_pipeline_last_success_timestamp_seconds[1h]) > 0) < 3600
        labels: {severity: warning}
        annotations:
          summary: "Pipeline {{ $labels.namespace }}/{{ with $labels.repository }}{{ . }}/{{ end }}{{ $labels.pipeline }} has failed {{ $value }} times in an hour, without a success"
      - alert: TenonSinkFails
        expr: max by (sink) (tenon_sink_failing) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The sink {{ $labels.sink }} accepts no messages"
          description: "`tenon sinks show {{ $labels.sink }}` shows the error."
      - alert: TenonSinkLosesEvents
        expr: max by (sink) (tenon_sink_lost_records) > min by (sink) (min_over_time(tenon_sink_lost_records[1h]))
        labels: {severity: warning}
        annotations:
          summary: "The sink {{ $labels.sink }} has rejected events, or was unavailable for longer than events are kept"
      - alert: TenonDiskFills
        expr: |
          tenon_disk_free_bytes / tenon_disk_size_bytes < 0.1
          or
          predict_linear(tenon_disk_free_bytes[6h], 24 * 3600) < 0 and tenon_disk_free_bytes / tenon_disk_size_bytes < 0.3
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, or will be within a day"
          description: "A coordinator with a full disk stops. `tenon runs prune` and retention rules free space within minutes."
      - alert: TenonStorageUnavailable
        expr: tenon_storage_reads_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read from the object store"
          description: "Tasks with workspaces or artifacts wait until the store is back. `tenon cluster status` shows the error."
      - alert: TenonStorageRefusesFiles
        expr: tenon_storage_writes_failing == 1 unless tenon_storage_reads_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot store new files"
          description: "The object store refuses uploads, or the coordinator's disk has no room. `tenon cluster status` shows the error."
      - alert: TenonFilesLost
        expr: max(tenon_lost_claims + tenon_lost_artifacts) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The files of {{ $value }} claims or artifacts are missing or damaged in the store"
          description: "`tenon claims list` and `tenon artifacts list` mark them as lost. Put the files back, or remove these claims and artifacts."
      - alert: TenonAgentDiskFills
        expr: min by (agent, pool) (tenon_fleet_disk_free_bytes / tenon_fleet_disk_size_bytes) < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A disk of {{ $labels.agent }}{{ $labels.pool }} is nearly full"
          description: "Below --disk-floor-mib, an agent accepts no new tasks. `tenon cluster status` shows the free space of each agent."
      - alert: TenonLongWaits
        expr: |
          sum(min_over_time(tenon_tasks{state="waiting"}[30m])) > 0
          or
          histogram_quantile(0.9, sum by (le) (rate(tenon_task_wait_seconds_bucket[30m]))) > 900
        labels: {severity: warning}
        annotations:
          summary: "Tasks have been waiting for an agent for a long time"
          description: "`tenon runs explain RUN` shows whether a task needs a free agent, or an agent with certain labels."
      - alert: TenonAgentsNotReady
        expr: max(tenon_agents_not_ready) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents accept no new tasks"
          description: "`tenon agents list` shows the reason: the Docker daemon does not respond, or a disk lacks space or inodes."
      - alert: TenonCertificateExpires
        expr: tenon_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "A certificate expires in {{ $value | humanizeDuration }}: {{ $labels.certificate }}, as reported by {{ $labels.instance }}"
          description: "Certificates are normally renewed weeks earlier. The log of the coordinator or agent shows why the renewal has failed. `tenon certificates list` shows the certificates of agents."
      - alert: TenonConnectionNeedsAttention
        expr: max(tenon_connections_with_warnings) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The token of an organisation expires soon, or its repositories cannot be listed"
          description: "`tenon orgs list` shows the problem, and the command that solves it."
      - alert: TenonArchiveFails
        expr: min_over_time(tenon_archive_backlog_parts[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The archive accepts no events, so they stay on the disks of the coordinators"
          description: "The log of {{ $labels.instance }} contains the error of the object store."
      - alert: TenonArtifactsFill
        expr: max(tenon_artifacts_limit_used_percent) >= 45
        labels: {severity: warning}
        annotations:
          summary: "Artifacts use {{ $value }} % of their limit"
          description: "Tasks with artifacts fail at 50 % for forks, at 75 % for other pull requests, and at 100 % for all runs. `tenon artifacts usage` shows the namespaces, and `tenon artifacts limits` raises the limits."
      - alert: TenonBackupOld
        expr: time() - max(tenon_backup_last_timestamp_seconds) > 2 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No backup was made for two days"
          description: "Create a backup with `tenon cluster backup FILE`. Remove this alert if the cluster needs no backups."
      - alert: TenonWebhooksMissed
        expr: sum(increase(tenon_webhooks_missed_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Webhooks did not report some pushes, so their runs started late"
          description: "`tenon repos deliveries` lists these pushes. The webhook settings of the forge show the result of each delivery."
      - alert: TenonCommitStatusesFailing
        expr: sum(increase(tenon_commit_statuses_total{outcome!="accepted"}[12m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A forge does not accept commit statuses, so it may show outdated results"
          description: "The leader's log names the repository, and `tenon repos test NAME` shows the reason. Tenon sends the statuses once the forge accepts them."
