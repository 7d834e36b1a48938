-- The tables that load.py fills, and the views that answer questions. All times are in UTC.
BEGIN;

CREATE TABLE IF NOT EXISTS events (seq UBIGINT PRIMARY KEY, kind TEXT, time TIMESTAMP, run_id TEXT, event JSON);
CREATE TABLE IF NOT EXISTS stream_position AS SELECT 0::UBIGINT AS seq;

-- One row for each run, from its latest event. `status` and `ended_at` are NULL until the run has ended.
CREATE OR REPLACE VIEW runs AS
SELECT run_id,
    event->>'namespace' AS namespace,
    event->>'$.origin.repository' AS repository,
    event->>'pipelineName' AS pipeline,
    event->>'$.origin.commit' AS commit_id,
    (event->>'$.origin.commitTime')::TIMESTAMP AS committed_at,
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
    (event->>'queuedMs')::BIGINT / 1000 AS queued_seconds,
    (event->'agentLabels')::MAP(TEXT, TEXT) AS agent_labels,
    coalesce((event->>'$.usage.cpuSeconds')::DOUBLE, 0)
        + coalesce((event->>'$.sidecarUsage.cpuSeconds')::DOUBLE, 0) AS cpu_seconds,
    (event->>'$.usage.memoryPeakBytes')::BIGINT AS memory_peak_bytes
FROM events
WHERE kind IN ('task-retry', 'task-lost', 'task-end');

CREATE OR REPLACE VIEW queue_time_by_agent_label AS
SELECT label.key || '=' || label.value AS agent_label,
    count(*) AS attempts,
    median(queued_seconds) AS median_seconds,
    quantile_cont(queued_seconds, 0.95) AS p95_seconds,
    max(queued_seconds) AS max_seconds
FROM (SELECT unnest(map_entries(agent_labels)) AS label, queued_seconds FROM attempts)
GROUP BY ALL
ORDER BY p95_seconds DESC, agent_label;

-- A task is flaky if it has both failed and succeeded for one commit. A run without a commit counts as its own commit.
CREATE OR REPLACE VIEW flaky_tasks AS
WITH outcomes AS (
    SELECT namespace, repository, pipeline, task, matrix_index,
        coalesce(commit_id, run_id) AS code,
        bool_or(attempts.status = 'failed') AND bool_or(attempts.status = 'succeeded') AS is_flaky
    FROM attempts JOIN runs USING (run_id)
    GROUP BY ALL
)
SELECT namespace, repository, pipeline, task,
    count(DISTINCT code) FILTER (is_flaky) AS flaky_commits,
    count(DISTINCT code) AS commits
FROM outcomes
GROUP BY ALL
HAVING flaky_commits > 0
ORDER BY flaky_commits DESC, task;

CREATE OR REPLACE VIEW cpu_by_team AS
SELECT team,
    count(DISTINCT run_id) AS runs,
    round(sum(cpu_seconds), 3) AS cpu_seconds,
    max(memory_peak_bytes) AS memory_peak_bytes
FROM attempts JOIN runs USING (run_id)
GROUP BY ALL
ORDER BY 3 DESC;

CREATE OR REPLACE VIEW deployment_frequency AS
SELECT repository, environment,
    date_trunc('week', ended_at)::DATE AS week,
    count(*) FILTER (status = 'succeeded') AS deployments,
    count(*) FILTER (status IN ('failed', 'infrafailed', 'timeout')) AS failures
FROM runs
WHERE environment IS NOT NULL AND ended_at IS NOT NULL
GROUP BY ALL
ORDER BY ALL;

-- The time from a commit to the end of its first deployment. Only the commit of a run counts, not its ancestors.
CREATE OR REPLACE VIEW lead_time AS
WITH deployed AS (
    SELECT repository, environment, commit_id, epoch(min(ended_at) - min(committed_at)) / 3600 AS hours
    FROM runs
    WHERE environment IS NOT NULL AND status = 'succeeded' AND committed_at IS NOT NULL
    GROUP BY ALL
)
SELECT repository, environment, count(*) AS commits, median(hours) AS median_hours, max(hours) AS max_hours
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
