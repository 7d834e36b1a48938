-- The tables that load.py fills, and the views that answer questions. All times are in UTC.
BEGIN;

CREATE TABLE IF NOT EXISTS events (seq UBIGINT PRIMARY KEY, kind TEXT, time TIMESTAMP, run_id TEXT, event JSON);
CREATE TABLE IF NOT EXISTS stream_position AS SELECT 0::UBIGINT AS seq;

-- One row for each run, from its latest event. `status` and `ended_at` are NULL until the run has ended.
CREATE OR REPLACE VIEW runs AS
SELECT run_id,
    event->>'namespace' AS namespace,
    event->>'$.origin.repository' AS repository,
    -- Pull requests and side branches choose their own labels, so their label `environment` proves nothing.
    NOT json_exists(event, '$.origin.fork')
        AND (repository IS NULL OR json_exists(event, '$.origin.mainBranch') OR json_exists(event, '$.origin.tag'))
        AS may_deploy,
    event->>'pipelineName' AS pipeline,
    event->>'$.origin.commit' AS commit_id,
    (event->>'$.origin.commitTime')::TIMESTAMP AS committed_at,
    event->>'$.origin.parentRun' AS parent_run,
    event->>'$.origin.rerunOf' AS rerun_of,
    event->>'params' AS params,
    event->>'$.labels.team' AS team,
    event->>'$.labels.environment' AS environment,
    event->>'status' AS status,
    CASE WHEN kind = 'run-end' THEN time END AS ended_at
FROM events
WHERE kind IN ('run-start', 'run-end')
QUALIFY row_number() OVER (PARTITION BY run_id ORDER BY seq DESC) = 1;

-- One row for each ended attempt of a task, including attempts that were retried or lost their agent.
CREATE OR REPLACE VIEW attempts AS
SELECT run_id,
    event->>'task' AS task,
    event->>'$.matrix.index' AS matrix_index,
    event->>'status' AS status,
    event->>'customKind' AS custom_kind,
    (event->>'queuedMs')::BIGINT / 1000 AS queued_seconds,
    (event->'agentLabels')::MAP(TEXT, TEXT) AS agent_labels,
    (event->'requestedLabels')::MAP(TEXT, TEXT) AS requested_labels,
    coalesce((event->>'$.usage.cpuSeconds')::DOUBLE, 0)
        + coalesce((event->>'$.sidecarUsage.cpuSeconds')::DOUBLE, 0) AS cpu_seconds,
    (event->>'$.usage.memoryPeakBytes')::BIGINT AS memory_peak_bytes
FROM events
WHERE kind IN ('task-retry', 'task-lost', 'task-end');

-- An attempt that never got an agent counts for the labels that it requested.
CREATE OR REPLACE VIEW queue_time_by_agent_label AS
SELECT label.key || '=' || label.value AS agent_label,
    count(*) AS attempts,
    median(queued_seconds) AS median_seconds,
    quantile_cont(queued_seconds, 0.95) AS p95_seconds,
    max(queued_seconds) AS max_seconds
FROM (SELECT unnest(map_entries(coalesce(agent_labels, requested_labels))) AS label, queued_seconds FROM attempts)
GROUP BY ALL
ORDER BY p95_seconds DESC, agent_label;

-- A task is flaky if it has both succeeded and failed, or timed out on an agent, for one commit. A run without a commit
-- counts as its own commit, together with its reruns. A rerun that replaces a workspace loses its commit.
CREATE OR REPLACE VIEW flaky_tasks AS
WITH RECURSIVE originals(run_id, original, depth) AS (
    SELECT run_id, run_id, 0 FROM runs
    UNION ALL
    SELECT originals.run_id, rerun.rerun_of, depth + 1
    FROM originals JOIN runs rerun ON rerun.run_id = original JOIN runs earlier ON earlier.run_id = rerun.rerun_of
    WHERE rerun.commit_id IS NOT DISTINCT FROM earlier.commit_id AND rerun.params IS NOT DISTINCT FROM earlier.params
), outcomes AS (
    SELECT namespace, repository, pipeline, task, matrix_index,
        coalesce(commit_id, original) AS code,
        bool_or(attempts.status = 'failed' OR attempts.status = 'timeout' AND agent_labels IS NOT NULL)
            AND bool_or(attempts.status = 'succeeded') AS is_flaky
    FROM attempts JOIN runs USING (run_id)
        JOIN (SELECT run_id, arg_max(original, depth) AS original FROM originals GROUP BY run_id) USING (run_id)
    WHERE custom_kind IS DISTINCT FROM 'Approval'
    GROUP BY ALL
)
SELECT namespace, repository, pipeline, task,
    count(DISTINCT code) FILTER (is_flaky) AS flaky_commits,
    count(DISTINCT code) AS commits
FROM outcomes
GROUP BY ALL
HAVING flaky_commits > 0
ORDER BY flaky_commits DESC, task;

-- A nested run without a team belongs to the team of its parent.
CREATE OR REPLACE VIEW cpu_by_team AS
WITH RECURSIVE teams(run_id, team) AS (
    SELECT run_id, team FROM runs WHERE team IS NOT NULL
    UNION ALL
    SELECT child.run_id, teams.team FROM teams JOIN runs child ON child.parent_run = teams.run_id AND child.team IS NULL
)
SELECT team,
    count(DISTINCT run_id) AS runs,
    round(sum(cpu_seconds), 3) AS cpu_seconds,
    max(memory_peak_bytes) AS memory_peak_bytes
FROM attempts LEFT JOIN teams USING (run_id)
GROUP BY ALL
ORDER BY 3 DESC;

-- One row for each run with an environment that has deployed or failed to. Success needs a task that did work, not just
-- approvals and `finally` tasks. A run is no failure if it only lacked an approval.
CREATE OR REPLACE VIEW deployments AS
WITH tasks AS (
    SELECT run_id,
        event->>'status' AS status,
        event->>'reason' AS reason,
        (event->>'customKind') IS NOT DISTINCT FROM 'Approval' AS is_approval
    FROM events
    WHERE kind IN ('task-end', 'task-skip') AND NOT json_exists(event, '$.finally')
), outcomes AS (
    SELECT run_id,
        bool_or(NOT is_approval AND (status = 'succeeded' OR reason = 'rerun/kept')) AS has_worked,
        bool_and(is_approval) FILTER (status IN ('failed', 'infrafailed', 'timeout')) AS only_lacks_approval
    FROM tasks
    GROUP BY ALL
)
SELECT runs.*
FROM runs LEFT JOIN outcomes USING (run_id)
WHERE environment IS NOT NULL AND may_deploy
    AND (status = 'succeeded' AND has_worked
        OR status IN ('failed', 'infrafailed', 'timeout') AND only_lacks_approval IS NOT TRUE);

CREATE OR REPLACE VIEW deployment_frequency AS
SELECT namespace, repository, environment,
    date_trunc('week', ended_at)::DATE AS week,
    count(*) FILTER (status = 'succeeded') AS deployments,
    count(*) FILTER (status <> 'succeeded') AS failures
FROM deployments
GROUP BY ALL
ORDER BY ALL;

-- The time from a commit to the end of its first deployment. Only the commit of a run counts, not its ancestors.
CREATE OR REPLACE VIEW lead_time AS
WITH deployed AS (
    SELECT namespace, repository, environment, commit_id, epoch(min(ended_at) - min(committed_at)) / 3600 AS hours
    FROM deployments
    WHERE status = 'succeeded' AND committed_at IS NOT NULL
    GROUP BY ALL
)
SELECT namespace, repository, environment, count(*) AS commits, median(hours) AS median_hours, max(hours) AS max_hours
FROM deployed
GROUP BY ALL
ORDER BY ALL;

-- The chain of tasks that determined the end of each run. It leads from the last task back through the dependency that
-- ended last. `seq` decides the order, because the clocks of agents can differ.
CREATE OR REPLACE VIEW critical_path AS
WITH RECURSIVE tasks AS (
    SELECT seq, run_id, kind,
        event->>'task' AS task,
        event->>'taskRun' AS task_run,
        (event->'after')::TEXT[] AS dependencies,
        json_exists(event, '$.finally') AS is_finally,
        (event->>'taskDurationMs')::BIGINT / 1000 AS seconds
    FROM events
    WHERE kind IN ('task-end', 'task-skip') AND run_id IN (SELECT run_id FROM runs WHERE ended_at IS NOT NULL)
), links AS (
    SELECT later.seq, max(earlier.seq) AS previous
    FROM tasks later JOIN tasks earlier ON earlier.run_id = later.run_id AND earlier.seq < later.seq
    WHERE list_contains(later.dependencies, earlier.task) OR later.is_finally AND NOT earlier.is_finally
    GROUP BY ALL
), path(seq) AS (
    SELECT max(seq) FROM tasks WHERE kind = 'task-end' GROUP BY run_id
    UNION ALL
    SELECT previous FROM path JOIN links USING (seq)
)
SELECT run_id, pipeline, row_number() OVER (PARTITION BY run_id ORDER BY seq) AS position, task, task_run, seconds
FROM path JOIN tasks USING (seq) JOIN runs USING (run_id)
WHERE kind = 'task-end'
ORDER BY run_id, position;

COMMIT;
