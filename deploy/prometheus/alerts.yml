# Alert rules for a Tenon cluster. docs/alerts.md describes them.
groups:
  - name: tenon
    rules:
      - alert: TenonNodeDown
        expr: up{job="tenon"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The coordinator {{ $labels.instance }} does not answer"
          description: "The cluster goes on while more than half of its nodes do."
      - alert: TenonNoLeader
        expr: max(tenon_raft_is_leader) == 0 or absent(tenon_raft_is_leader)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No coordinator leads"
          description: "Nothing is accepted and nothing is placed. Start nodes until more than half are up."
      - alert: TenonMemberCutOff
        expr: tenon_raft_has_leader == 0 and on () max(tenon_raft_is_leader) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no contact with the leader, though there is one"
          description: "Its log says why: another secrets key, a certificate that the others refuse, or the network."
      - alert: TenonElections
        expr: increase(tenon_elections_total[10m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} begins elections again and again"
          description: "A slow disk, a slow network, or a machine that has too much to do."
      - alert: TenonApplyBehind
        expr: tenon_raft_commit_index - tenon_raft_applied_index > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind"
      - alert: TenonSlowDisk
        expr: histogram_quantile(0.99, rate(tenon_log_sync_seconds_bucket[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync"
      - alert: TenonProposalsFail
        expr: rate(tenon_proposals_failed_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "What {{ $labels.instance }} proposes is not done in time"
      - alert: TenonNoAgents
        expr: sum(tenon_tasks{state="waiting"}) > 0 and max(tenon_agents) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Tasks wait, and no agent is in contact"
      - alert: TenonAgentsMissing
        expr: max(tenon_agents_known) - max(tenon_agents) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents are out of contact"
          description: "`tenon agents list` says which; `tenon agents remove` forgets one that is gone for good."
      - alert: TenonSpansFail
        expr: increase(tenon_spans_lost_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Traces have gaps: the tracing backend refuses spans, or was away for longer than history is kept"
      - alert: TenonLinesFail
        expr: increase(tenon_lines_lost_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Lines of steps are missing in the backend that collects them: it refuses some, or was away for long"
      - alert: TenonPipelineFails
        expr: |
          sum by (namespace, pipeline) (increase(tekton_pipelines_controller_pipelinerun_duration_seconds_count{status="failed"}[1h])) > 2
          unless
          sum by (namespace, pipeline) (increase(tekton_pipelines_controller_pipelinerun_duration_seconds_count{status="success"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Pipeline {{ $labels.namespace }}/{{ $labels.pipeline }} fails, and has not succeeded for an hour"
      - alert: TenonSinkFails
        expr: sum(increase(tenon_sink_messages_total{outcome="failed"}[30m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "A sink takes nothing"
          description: "`tenon sinks list` says which, and `tenon sinks show` why."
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
      - alert: TenonLongWaits
        expr: |
          sum(min_over_time(tenon_tasks{state="waiting"}[30m])) > 0
          or
          histogram_quantile(0.9, sum by (le) (rate(tenon_task_wait_seconds_bucket[30m]))) > 900
        labels: {severity: warning}
        annotations:
          summary: "Tasks wait long for an agent"
          description: "`tenon runs explain RUN` says what a task waits for: more agents, or one with certain labels."
      - alert: TenonAgentsNotReady
        expr: max(tenon_agents_not_ready) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents take no new tasks"
          description: "`tenon agents list` says which and why: their Docker daemon does not answer, or their disk is nearly full."
      - alert: TenonCertificateExpires
        expr: tenon_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "A certificate expires in {{ $value | humanizeDuration }}: {{ $labels.certificate }}, as {{ $labels.instance }} knows it"
          description: "Nodes and agents renew their certificates weeks before that. The log of the node or agent says why it could not. `tenon certificates list` lists those of agents."
      - alert: TenonArchiveFails
        expr: min_over_time(tenon_archive_backlog_parts[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The archive takes no events, which stay on the disks of the coordinators"
          description: "The log of {{ $labels.instance }} says what the object store answers."
      - alert: TenonBackupOld
        expr: time() - max(tenon_backup_last_timestamp_seconds) > 2 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No backup was made for two days"
          description: "`tenon cluster backup FILE` makes one. Remove this alert if the cluster needs none."
      - alert: TenonWebhooksMissed
        expr: sum(increase(tenon_webhooks_missed_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Pushes were not reported by the webhooks of their repositories, and started their runs late"
          description: "`tenon repos deliveries` says which. The settings of the webhook at the forge show what became of each event."
