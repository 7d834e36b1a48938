"""Pairs of runs, of which one is just within a limit of the engine and the other just exceeds it."""

import bisect
import contextlib
import functools
import itertools

import documents
from cluster import RefusedError
from documents import (
    NO_AGENT,
    custom_task,
    gate,
    numbers,
    params,
    pipeline,
    pipeline_run,
    run_task,
    task,
)

FLAGS = {
    "enable-api-fields": "alpha",
    "enable-cel-in-whenexpression": "true",
    "results-from": "sidecar-logs",
    "max-result-size": "1000000",
}
# Each run gets another name of the same length, so that its size and its number are constant.
RUN_NAMES = (f"budget-{number:04}" for number in itertools.count())
# A result with this number of entries almost reaches the size limit of a run.
LARGE_ENTRIES = 160_000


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
    """Lets runs grow after their start, because further runs would wait at half of the limit."""
    hold = custom_task("hold", "Approval", runAfter=["large"])
    growing = [[large_result(LARGE_ENTRIES, 0, runAfter=["gate"]), hold]] * 4
    growing.append([large_result(entries, padding, runAfter=["gate"])])
    *others, last = [submit_to(cluster, "full", gate(), *tasks) for tasks in growing]
    for run in others:
        cluster.approve(run)
        cluster.wait_for_event(run, "task-start", "hold")
    cluster.approve(last)
    ended = cluster.wait(last)
    for run in others:
        cluster.cancel(run)
    return has_exceeded(ended, "common size limit")


def exceeds_memory_share(cluster, entries, padding):
    """Returns whether a run makes the next one wait. It also reserves memory for a later task."""
    later = [task("later", runAfter=["gate"])]
    large = start_large_run(cluster, "full", entries, padding, later)
    small = submit_to(cluster, "full", task("small"))
    waits = has_waited(cluster, small)
    cluster.cancel(large)
    cluster.wait(small, "succeeded")
    return waits


def exceeds_small_submission(cluster, count, padding):
    """Returns whether a run counts as large, so that it waits for the backlog of its namespace."""
    wide = task("wide", "#" + "x" * padding, spec={"volumes": empty_volumes(count)})
    run = submit_to(cluster, "full", wide, taskRunTemplate=NO_AGENT)
    waits = has_waited(cluster, run)
    cluster.cancel(run)
    return waits


def empty_volumes(count):
    return [{"name": f"v{number}", "emptyDir": {}} for number in range(count)]


def submit_to(cluster, namespace, *tasks, **fields):
    run = pipeline_run(next(RUN_NAMES), *tasks, **fields)
    return cluster.submit(run, flags=FLAGS, namespace=namespace)


def start_large_run(cluster, namespace, entries=LARGE_ENTRIES, padding=0, later=()):
    """Starts a run that keeps a large result until it is cancelled."""
    tasks = [large_result(entries, padding), gate(runAfter=["large"]), *later]
    run = submit_to(cluster, namespace, *tasks)
    cluster.wait_for_event(run, "task-start", "gate")
    return run


def has_waited(cluster, run):
    queued = cluster.get_events(run, "run-queued")
    return any(event["reason"] == "CoordinatorMemoryLimit" for event in queued)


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
    """Keeps runs active that use most of the memory share of the namespace `full`."""
    runs = [start_large_run(cluster, "full") for _ in range(4)]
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
            (exceeds_shared_size, LARGE_ENTRIES, 500),
            (exceeds_memory_share, 100_000, 500),
            (exceeds_small_submission, 500, 5_000),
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


def cluster_memory(cluster):
    """Fills half of the cluster's memory. Then only namespaces with little memory can start runs."""
    large = [start_large_run(cluster, f"crowded-{number}") for number in range(17)]
    for has_room in [True, False]:
        runs = [submit_to(cluster, name, task("small")) for name in ["crowded-0", "empty"]]
        assert [has_waited(cluster, run) for run in runs] == [not has_room, False]
        if has_room:
            large.append(start_large_run(cluster, "crowded-17"))
    for run in large:
        cluster.cancel(run)
    for run in runs:
        cluster.wait(run, "succeeded")


def waiting_pods(cluster):
    """Submits a matrix of large Pods, of which only a part is created while no agent takes them."""
    count = 64
    spec = {"volumes": empty_volumes(200)}
    rows = task("rows", spec=spec, matrix={"params": params(n=numbers(count))})
    run = submit_to(cluster, "default", rows, taskRunTemplate=NO_AGENT)
    cluster.wait_for_event(run, "task-queued", "rows")
    cluster.cancel(run)
    waiting = len(cluster.get_events(run, "task-queued"))
    assert 0 < waiting < count, waiting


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
