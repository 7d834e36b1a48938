"""Tests examples/duckdb: its loader survives kills and a restore, and its views are correct."""

import json
import shutil
import sys
from pathlib import Path
from typing import Any

import duckdb
from cluster import (
    ROOT,
    WEBHOOK_SECRET,
    Cluster,
    Repository,
    pipeline_run,
    start_cluster,
    task,
    wait_until,
    webhook_headers,
)

LOADER = [sys.executable, str(ROOT / "examples/duckdb/load.py"), "events.duckdb"]
KINDS = "run-start,run-end,task-start,task-retry,task-lost,task-skip,task-end,step-end"
BUSY_LOOP = "i=0; while [ $i -lt 100000 ]; do i=$((i + 1)); done"


def deployment(release_script: str) -> dict[str, Any]:
    """The task `test` fails once in each run. `docs` is not on the critical path."""
    tasks = [
        task("lint", "true"),
        task("build", f"sleep 1; {BUSY_LOOP}", runAfter=["lint"]),
        task("docs", "true"),
        task("test", "test $(context.task.retry-count) = 1", runAfter=["build"], retries=1),
        task("release", release_script, runAfter=["test", "docs"]),
    ]
    run = pipeline_run("deploy", tasks, team="shop", environment="production")
    run["spec"]["pipelineSpec"]["finally"] = [task("notify", "true")]
    return run


def select_pool(run: dict[str, Any], pool: str) -> dict[str, Any]:
    run["spec"]["taskRunTemplate"] = {"podTemplate": {"nodeSelector": {"pool": pool}}}
    return run


def push(repository: Repository, run: dict[str, Any], age_hours: int) -> str:
    """Pushes a commit, and returns the ID of its run."""
    return deliver(repository, "push", repository.push(select_pool(run, "general"), age_hours))


def propose(repository: Repository, run: dict[str, Any]) -> str:
    """Opens a pull request, and returns the ID of its run."""
    commit = repository.push(select_pool(run, "general"))["after"]
    request = {
        "number": 7,
        "author_association": "MEMBER",
        "user": {"login": "ada"},
        "head": {"sha": commit, "ref": "topic", "repo": repository.description},
        "base": {"ref": "main", "repo": repository.description},
    }
    event = {"action": "opened", "pull_request": request, "repository": repository.description}
    return deliver(repository, "pull_request", event)


def deliver(repository: Repository, kind: str, event: dict[str, Any]) -> str:
    body = json.dumps(event).encode()
    response = repository.cluster.request("/v1/hooks/app", body, **webhook_headers(kind, body))
    delivery = repository.wait_for_delivery(json.loads(response)["id"])
    return str(delivery["runs"][0]["run"])


def submit(cluster: Cluster, run: dict[str, Any]) -> str:
    response = cluster.request("/v1/runs", json.dumps({"manifest": json.dumps(run)}).encode())
    return str(json.loads(response)["run"]["id"])


def train_models(cluster: Cluster) -> None:
    """Runs two tasks on the agent with one slot, so that one of them waits for the other."""
    tasks = [task("small", "sleep 0.5"), task("large", "sleep 0.5")]
    run = select_pool(pipeline_run("train", tasks, team="data"), "gpu")
    assert cluster.wait_for_end(submit(cluster, run)) == "succeeded"


def read_events(cluster: Cluster) -> dict[int, Any]:
    events = map(json.loads, cluster.request(f"/v1/events?kind={KINDS}").splitlines())
    return {event["seq"]: event for event in events}


def stored_position() -> int:
    lines = Path("loader.log").read_text().split("\n")[:-1]
    return max((int(line.split()[-1]) for line in lines if line.startswith("stored")), default=0)


def query(sql: str) -> list[tuple[Any, ...]]:
    with duckdb.connect("events.duckdb", read_only=True) as connection:
        return connection.execute(sql).fetchall()


def run_pipelines(cluster: Cluster, repository: Repository) -> tuple[str, dict[int, Any]]:
    """Returns the ID of the first deployment, and all events that the cluster has ever had."""
    cluster.start_agent("general", "--label", "pool=general")
    cluster.start_agent("gpu", "--label", "pool=gpu", "--slots", "1")
    settings = {"url": repository.url, "forge": "github", "secret": WEBHOOK_SECRET, "poll": "0"}
    cluster.request("/v1/repositories", json.dumps(settings).encode())

    # The loader is killed in the middle of a run.
    loader = cluster.start_process("loader", [*LOADER, "--follow"])
    first = push(repository, deployment("true"), age_hours=2)
    wait_until("the first batch", stored_position)
    loader.kill()
    loader.wait()
    assert cluster.wait_for_end(first) == "succeeded"
    assert query("SELECT count(*) FROM events")[0][0] > 0
    loader = cluster.start_process("loader", [*LOADER, "--follow"])
    assert cluster.wait_for_end(push(repository, deployment("true"), age_hours=4)) == "succeeded"
    assert cluster.wait_for_end(push(repository, deployment("exit 1"), age_hours=9)) == "failed"

    # The loader has read a run that the backup does not contain.
    cluster.tenon("cluster", "backup", "backup")
    train_models(cluster)
    loader.kill()
    loader.wait()
    cluster.run(*LOADER)
    events = read_events(cluster)
    loader = cluster.start_process("loader", [*LOADER, "--follow"])
    cluster.coordinator.kill()
    cluster.coordinator.wait()
    Path("restored").mkdir()
    shutil.copy("c1/secrets.key", "restored")
    cluster.tenon("cluster", "restore", "backup", "--data-dir=restored", "--advertise", cluster.url)
    cluster.start_coordinator("restored")
    train_models(cluster)
    wait_until("the loader to reconnect", lambda: stored_position() > max(events))
    loader.kill()
    loader.wait()
    cluster.run(*LOADER)
    return first, read_events(cluster) | events


def check_views(first: str, events: dict[int, Any]) -> None:
    stored = query("SELECT seq, event FROM events ORDER BY seq")
    assert [(seq, json.loads(event)) for seq, event in stored] == sorted(events.items())

    queues = {row[0]: row[1:] for row in query("FROM queue_time_by_agent_label")}
    # After the restore, an agent can lose an attempt, which then waits again.
    ends = ("task-retry", "task-lost", "task-end")
    attempts = [event for event in events.values() if event["kind"] in ends]
    lost = sum(event["kind"] == "task-lost" for event in attempts)
    assert (queues["pool=general"][0], queues["pool=gpu"][0]) == (3 * 7, 2 * 2 + lost), queues
    longest = max(event["queuedMs"] for event in attempts if event["agent"] == "gpu")
    assert queues["pool=gpu"][3] == longest / 1000 >= 0.5, queues

    # `release` has also failed, but not for a commit for which it has succeeded.
    assert query("FROM flaky_tasks") == [("default", "app", "deploy", "test", 3, 3)]

    teams = query("SELECT team, runs, cpu_seconds FROM cpu_by_team")
    assert [row[:2] for row in teams] == [("shop", 3), ("data", 2)], teams
    used = sum(event["usage"]["cpuSeconds"] for event in attempts if event["agent"] == "general")
    assert used > 0 and abs(teams[0][2] - used) < 0.001, (teams, used)

    # A new week can begin during the test.
    totals = "SELECT repository, environment, sum(deployments), sum(failures)"
    assert query(f"{totals} FROM deployment_frequency GROUP BY ALL") == [
        ("app", "production", 2, 1)
    ]

    [(*names, commits, median, longest)] = query("FROM lead_time")
    assert names == ["default", "app", "production"]
    assert (commits, round(median), round(longest)) == (2, 3, 4)

    path = query(f"SELECT task FROM critical_path WHERE run_id = '{first}' ORDER BY position")
    assert [name for (name,) in path] == ["lint", "build", "test", "release", "notify"], path


def nest(inner: dict[str, Any]) -> dict[str, Any]:
    """Returns a task that runs `inner` in a nested run."""
    spec = {"pipelineSpec": {"tasks": [inner]}}
    return {"name": "nest", "taskSpec": {"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec}}


def run_special_cases(cluster: Cluster, repository: Repository) -> None:
    """Runs pipelines whose labels and final status alone would give wrong answers."""

    def start(name: str, *tasks: dict[str, Any], pool: str = "general", **labels: str) -> str:
        return submit(cluster, select_pool(pipeline_run(name, list(tasks), **labels), pool))

    def rerun(run: str, *options: str) -> str:
        cluster.wait_for_end(run)
        return cluster.tenon("runs", "rerun", run, *options)

    def decide(run: str, decision: str) -> str:
        path = f"/v1/events?kind=task-message&run={run}"
        wait_until("the request for approval", lambda: cluster.request(path))
        cluster.tenon("runs", decision, run)
        return run

    hang = "test $(context.task.retry-count) = 1 || sleep 60"
    succeeding = [
        start("hang", task("hang", hang, retries=1, timeout="3s"), pool="gpu"),
        start("nested", nest(nest(task("inner", BUSY_LOOP))), team="nest"),
    ]
    unplaced = start("unplaced", task("wait", "true", timeout="1s"), pool="absent")

    # Only the original fails. Its rerun, and the rerun of that, get names with other suffixes.
    check = task("check", "test $(context.pipelineRun.name) != manual-xxxxx")
    manual = pipeline_run("manual", [check])
    manual["metadata"]["name"] = "manual-xxxxx"
    original = submit(cluster, select_pool(manual, "general"))
    succeeding.append(rerun(rerun(original, "--from-failed")))

    gate = {"name": "gate", "taskRef": {"apiVersion": "tenon.dev/v1", "kind": "Approval"}}
    gated = start("gated", gate, task("ship", "true", runAfter=["gate"]), environment="gated")
    succeeding.append(decide(rerun(decide(gated, "reject")), "approve"))

    never = [{"input": "a", "operator": "in", "values": ["b"]}]
    skipped = pipeline_run("deploy", [task("ship", "true", when=never)], environment="skipped")
    skipped["spec"]["pipelineSpec"]["finally"] = [task("notify", "true")]
    succeeding.append(push(repository, skipped, age_hours=1))

    # Anybody who opens a pull request can set its labels.
    proposed = pipeline_run("deploy", [task("ship", "true")], environment="production")
    succeeding.append(propose(repository, proposed))

    assert [cluster.wait_for_end(run) for run in succeeding] == ["succeeded"] * 6
    assert cluster.wait_for_end(unplaced) == "failed"
    cluster.run(*LOADER)


def check_special_cases() -> None:
    [(attempts, longest)] = query(
        "SELECT attempts, max_seconds FROM queue_time_by_agent_label"
        " WHERE agent_label = 'pool=absent'"
    )
    assert attempts == 1 and longest > 0, (attempts, longest)

    # The approval that was rejected and then given is not flaky.
    flaky = query("SELECT task, flaky_commits, commits FROM flaky_tasks")
    assert flaky == [("test", 3, 3), ("check", 1, 1), ("hang", 1, 1)], flaky

    [(runs, seconds)] = query("SELECT runs, cpu_seconds FROM cpu_by_team WHERE team = 'nest'")
    assert runs == 3 and seconds > 0, (runs, seconds)

    totals = "SELECT environment, sum(deployments), sum(failures) FROM deployment_frequency"
    assert query(f"{totals} GROUP BY ALL ORDER BY ALL") == [("gated", 1, 0), ("production", 2, 1)]
    assert query("SELECT environment, commits FROM lead_time") == [("production", 2)]


if __name__ == "__main__":
    with start_cluster() as started:
        app = Repository(started)
        check_views(*run_pipelines(started, app))
        run_special_cases(started, app)
        check_special_cases()
