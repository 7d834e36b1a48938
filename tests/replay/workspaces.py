"""Runs whose tasks use one workspace on several agents, or share it with a nested run."""

from documents import (
    CLAIM_TEMPLATE,
    WORKSPACES,
    pipeline,
    pipeline_run,
    run_task,
    shared_claim,
    task,
)

SEPARATE = {"tenon.dev/separate-workspaces": "true"}


def writer(name, script, *after, **fields):
    return task(name, script, workspaces=WORKSPACES, runAfter=after, **fields)


def reader(name, script, *after):
    declared = [{"name": "w", "readOnly": True}]
    return writer(name, script, *after, spec={"workspaces": declared})


def on_agents(**agents):
    """Returns the `taskRunSpecs` that assign each of these tasks to an agent."""
    return [
        {
            "pipelineTaskName": name,
            "podTemplate": {"nodeSelector": {"kubernetes.io/hostname": agent}},
        }
        for name, agent in agents.items()
    ]


def forked_run(left, right, join=None, annotations=SEPARATE):
    """Returns a run with two parallel writers, and optionally a task that needs both."""
    tasks = [
        writer("first", "echo first > file"),
        writer("left", left, "first"),
        writer("right", right, "first"),
    ]
    if join:
        tasks.append(writer("join", join, "left", "right"))
    return pipeline_run("separate", *tasks, annotations=annotations, workspaces=CLAIM_TEMPLATE)


def separate_workspaces(cluster):
    cluster.run(forked_run("touch left", "test ! -e left && touch right", "ls left right"))
    cluster.run(forked_run("echo same > file", "echo same > file", "grep same file"))
    conflict = ["echo left > file", "echo right > file"]
    run = cluster.run(forked_run(*conflict, "true"), status="failed")
    assert cluster.get_events(run, "task-end")[-1]["reason"] == "WorkspaceConflict"
    # A conflict fails nothing if no task needs it, or if it is in a private path or in a cache.
    cluster.run(forked_run(*conflict))
    private = SEPARATE | {"tenon.dev/private-paths": "/file"}
    cluster.run(forked_run(*conflict, "test ! -e file", private))
    caches = [f"mkdir .cache; echo {side} > .cache/file" for side in ["left", "right"]]
    cluster.run(forked_run(*caches, "cat .cache/file"))

    # A retry sees the changes of the earlier attempt, and a final task those of a failed task.
    retried = writer("retried", "test -e tried || ! touch tried", retries=1)
    failing = writer("failing", "touch failed; false", "retried")
    final = [writer("report", "ls tried failed")]
    spec = {"annotations": SEPARATE, "final": final, "workspaces": CLAIM_TEMPLATE}
    run = cluster.run(pipeline_run("retried", retried, failing, **spec), status="failed")
    assert cluster.get_events(run, "task-end")[-1]["status"] == "succeeded"


def several_agents(cluster):
    cluster.start_agent("a4", "host")
    specs = on_agents(first="a1", left="a1", right="a4")
    run = forked_run("touch left", "touch right", "ls file left right")
    run["spec"]["taskRunSpecs"] = specs
    cluster.run(run)

    tasks = [
        writer("first", "echo first > file"),
        reader("left", "grep first file; sleep 1", "first"),
        reader("right", "grep first file; sleep 1", "first"),
        writer("last", "echo last >> file", "left", "right"),
    ]
    cluster.tenon("claims", "create", "copied")
    for claim in [CLAIM_TEMPLATE, shared_claim("copied")]:
        cluster.run(pipeline_run("readers", *tasks, workspaces=claim, taskRunSpecs=specs))
    cluster.tenon("claims", "remove", "copied")
    cluster.tenon("agents", "drain", "a4")


def nested_runs(cluster):
    """A nested run gets an empty directory for a template, but the files of a named claim."""
    cluster.tenon("claims", "create", "nested")
    for claim, check in [(CLAIM_TEMPLATE, "test ! -e"), (shared_claim("nested"), "test -e")]:
        child = pipeline(
            "child", writer("inner", f"{check} outer && touch inner"), workspaces=WORKSPACES
        )
        tasks = [
            writer("outer", "touch outer"),
            run_task("child", "child", workspaces=WORKSPACES, runAfter=["outer"]),
            writer("after", f"{check} inner", "child"),
        ]
        cluster.run(pipeline_run("lender", *tasks, workspaces=claim), child)
    cluster.tenon("claims", "remove", "nested")
