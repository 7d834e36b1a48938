"""Pairs of runs, of which one is just within a limit of the engine and the other just exceeds it."""

import bisect
import contextlib
import functools
import itertools

import documents
from cluster import RefusedError
from documents import NO_AGENT, gate, numbers, params, pipeline, pipeline_run, run_task, task

FLAGS = {
    "enable-api-fields": "alpha",
    "enable-cel-in-whenexpression": "true",
    "results-from": "sidecar-logs",
    "max-result-size": "1000000",
}
# Each run gets another name of the same length, so that its size and its number are constant.
RUN_NAMES = (f"budget-{number:04}" for number in itertools.count())


def large_result(entries, padding, **fields):
    """Returns a task whose result is cheap to replay, but counts as 385 bytes for each entry."""
    commas = f"head -c {entries:6} /dev/zero | tr '\\0' ,"
    letters = f"head -c {padding:6} /dev/zero | tr '\\0' x"
    return task("large", f"(printf {{; {commas}; {letters}) > $(results.r.path)", **fields)


def varied_tasks():
    """Returns tasks with many kinds of charges, so that a change of any moves the boundary."""
    template = {"stepTemplate": {"env": params(RUN="$(context.pipelineRun.name)")}}
    annotations = {"tenon.dev/inputs": "src", "tenon.dev/cache-paths": "objects"}
    return [
        task("first", "printf '<a>' > $(results.r.path)", annotations, template),
        task("rows", matrix={"params": params(n=numbers(2))}, when=[{"cel": "'a' in ['a']"}]),
        task("retry", "test $(context.task.retry-count) = 1", retries=1),
        task("use", params=params(r="$(tasks.first.results.r)"), workspaces=documents.WORKSPACES),
    ]


def exceeds_size(cluster, entries, padding):
    tasks = varied_tasks()
    last = large_result(entries, padding, runAfter=[other["name"] for other in tasks])
    run = pipeline_run(next(RUN_NAMES), *tasks, last, workspaces=documents.CLAIM_TEMPLATE)
    return has_exceeded(cluster.wait(cluster.submit(run, flags=FLAGS)), "MiB for a run")


def exceeds_shared_size(cluster, entries, padding):
    run = pipeline_run(next(RUN_NAMES), large_result(entries, padding))
    ended = cluster.wait(cluster.submit(run, flags=FLAGS, namespace="full"))
    return has_exceeded(ended, "common size limit")


def exceeds_operations(cluster, workspaces, padding):
    optional = [{"name": f"w{number}", "optional": True} for number in range(workspaces)]
    wide = task("wide", "#" + "x" * padding, spec={"workspaces": optional})
    spec = {"workspaces": documents.CLAIM_TEMPLATE, "taskRunTemplate": NO_AGENT}
    run = cluster.submit(pipeline_run(next(RUN_NAMES), *varied_tasks(), wide, **spec), flags=FLAGS)
    return has_exceeded(cancel_if_active(cluster, run), "million operations")


def cancel_if_active(cluster, run):
    with contextlib.suppress(RefusedError):
        cluster.request(f"/v1/runs/{run}/cancel", {"mode": "Cancelled"})
    return cluster.wait(run)


def has_exceeded(run, limit):
    assert run["status"] != "failed" or limit in run["message"], run
    return run["status"] == "failed"


@contextlib.contextmanager
def fill_namespace(cluster):
    """Keeps runs active that use most of the common size limit of the namespace `full`."""
    runs = []
    for _ in range(4):
        run = pipeline_run(next(RUN_NAMES), large_result(160_000, 0), gate(runAfter=["large"]))
        runs.append(cluster.submit(run, flags=FLAGS, namespace="full"))
        cluster.wait_for_event(runs[-1], "task-start", "gate")
    yield
    for run in runs:
        cluster.cancel(run)


def find_boundary(exceeds, max_count, max_padding):
    """Returns the largest count, and then the largest padding, for which `exceeds` is false."""
    count = bisect.bisect_left(range(max_count), True, key=lambda count: exceeds(count, 0)) - 1
    padding = bisect.bisect_left(range(max_padding), True, key=lambda size: exceeds(count, size))
    return count, padding - 1


def find_budget_boundaries(cluster):
    boundaries = {}
    with fill_namespace(cluster):
        for exceeds, *ranges in [
            (exceeds_size, 200_000, 500),
            (exceeds_shared_size, 100_000, 500),
            (exceeds_operations, 2_000, 250_000),
        ]:
            boundaries[exceeds] = find_boundary(functools.partial(exceeds, cluster), *ranges)
            print(f"the boundary of {exceeds.__name__} is {boundaries[exceeds]}", flush=True)
    return boundaries


def budget_limits(cluster, boundaries):
    """Submits two runs for each budget, whose result or script differs by one byte."""
    with fill_namespace(cluster):
        for exceeds, (count, padding) in boundaries.items():
            # The boundary can differ by a few bytes between two clusters.
            nearby = range(padding - 20, padding + 20)
            while exceeds(cluster, count, padding):
                padding -= 1
                assert padding in nearby, exceeds.__name__
            while not exceeds(cluster, count, padding + 1):
                padding += 1
                assert padding in nearby, exceeds.__name__


def matrix_combinations(count):
    rows = task("rows", matrix={"params": params(n="$(params.all[*])")})
    return [pipeline_run("combinations", rows, params=params(all=numbers(count)))]


def nested_pipelines(depth):
    children = [{"name": "t", "pipelineRef": {"name": f"p{level}"}} for level in range(depth)]
    tasks = [*children[1:], task("t")]
    pipelines = [pipeline(f"p{level}", child) for level, child in enumerate(tasks)]
    return [pipeline_run("nested", children[0]), *pipelines]


def chained_defaults(depth):
    run = pipeline_run("defaults", task("t", f"echo $(params.p{depth})"))
    defaults = ["x", *(f"$(params.p{level})" for level in range(depth))]
    declared = [{"name": f"p{level}", "default": text} for level, text in enumerate(defaults)]
    # Only references to later params count as levels.
    run["spec"]["pipelineSpec"]["params"] = declared[::-1]
    return [run]


def sidecar_name(length):
    sidecar = documents.step("true", name="s" * length)
    return [pipeline_run("sidecar", task("t", spec={"sidecars": [sidecar]}))]


def concurrency_key(length):
    annotations = {"tenon.dev/concurrency-key": "$(params.key)"}
    return [
        pipeline_run("key", task("t"), annotations=annotations, params=params(key="k" * length))
    ]


def fixed_limits(cluster):
    for create_documents, limit in [
        (matrix_combinations, 256),
        (nested_pipelines, 16),
        (chained_defaults, 10),
        (sidecar_name, 253),
        (concurrency_key, 253),
    ]:
        for size, status in [(limit, "cancelled"), (limit + 1, "failed")]:
            run, *others = create_documents(size)
            run["spec"]["taskRunTemplate"] = NO_AGENT
            ended = cancel_if_active(cluster, cluster.submit(run, *others, flags=FLAGS))
            assert ended["status"] == status, (size, ended)

    # Events shorten the display name of a step, and omit large params.
    for excess in [0, 1]:
        step = documents.step("echo line", displayName="d" * (256 + excess))
        large = params(p="x" * (1017 + excess))
        shortened = task("t", spec={"steps": [step]}, params=large)
        cluster.run(pipeline_run("shortened", shortened, params=large))

    for size, status in [(65_000, "succeeded"), (66_000, "failed")]:
        child = pipeline(
            "child", large_result(0, size), results=params(r="$(tasks.large.results.r)")
        )
        parent = pipeline_run("custom-results", run_task("child", "child"))
        cluster.run(parent, child, flags=FLAGS, status=status)
