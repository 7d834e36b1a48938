"""Runs that stop at a failure, repeat only failed rows, get warnings, or are refused a host."""

import socket

import documents
from documents import WORKSPACES, gate, numbers, params, pipeline_run, task

FAIL_FAST = {"tenon.dev/fail-fast": "true"}


def matrix(script, annotations=None):
    declared = {"params": [{"name": "n"}]}
    return task("rows", script, annotations, declared, matrix={"params": params(n=numbers(3))})


def get_statuses(cluster, run):
    return sorted(event["status"] for event in cluster.get_events(run, "task-end"))


def fail_fast(cluster):
    # Neither an ignored failure nor one before the last retry stops the run.
    tasks = [
        task("ignored", "false", onError="continue"),
        task("failing", "false", retries=1, runAfter=["ignored"]),
        task("slow", "sleep 60"),
        gate(),
    ]
    final = [task("report", "echo $(params.r)", params=params(r="$(tasks.slow.reason)"))]
    run = pipeline_run("fail-fast", *tasks, annotations=FAIL_FAST, final=final)
    assert get_statuses(cluster, cluster.run(run, status="failed")).count("cancelled") == 2

    rows = matrix("test $(params.n) != 0 && sleep 60", FAIL_FAST)
    run = cluster.run(pipeline_run("fail-fast", rows, task("other", "sleep 2")), status="failed")
    assert get_statuses(cluster, run) == ["cancelled", "cancelled", "failed", "succeeded"]


def kept_rows(cluster):
    # Only the original fails, because its rerun gets a generated name.
    check = "test $(context.pipelineRun.name)-$(params.n) != rows-1"
    rows = matrix(f"printf $(params.n) > $(results.r.path); {check}")
    step = documents.step('test "$*" = "0 1 2"', args=["$(params.all[*])"])
    use = task("use", spec={"steps": [step]}, params=params(all=["$(tasks.rows.results.r[*])"]))
    document = pipeline_run("rows", rows, use)
    document["metadata"]["generateName"] = "rows-"
    run = cluster.run(document, status="failed")
    rerun = cluster.request(f"/v1/runs/{run}/rerun", {"fromFailed": True})["run"]["id"]
    cluster.wait(rerun, "succeeded")
    assert len(cluster.get_events(rerun, "task-skip")) == 2


def warnings(cluster):
    # The deadline of the approval is later than the timeout of its task.
    late = gate(params=params(deadline="2h"), timeout="1h")
    run = cluster.submit(pipeline_run("warned", late))
    cluster.approve(run)
    cluster.wait(run, "succeeded")
    assert cluster.get_events(run, "run-start")[0]["warnings"]


def missing_objects(cluster):
    """In generation 17, a task with a missing claim or ServiceAccount runs with a warning."""
    for code, spec in [
        ("claim/missing", {"workspaces": documents.shared_claim("missing")}),
        ("service-account/missing", {"taskRunTemplate": {"serviceAccountName": "missing"}}),
    ]:
        spec = {"workspaces": documents.CLAIM_TEMPLATE} | spec
        run = cluster.run(pipeline_run("missing", task("a", workspaces=WORKSPACES), **spec))
        assert [event["reason"] for event in cluster.get_events(run, "task-message")] == [code]


def allowed_hosts(cluster):
    """Needs the agent for containers. The tasks only ask for a port that this function has bound."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        host = f"host.tenon.internal:{server.getsockname()[1]}"
        # The statically linked wget crashes in an image without the libraries of glibc.
        request = f"printf 'CONNECT {host} HTTP/1.1\\r\\n\\r\\n'; sleep 1"
        fetch = task("fetch", f"({request}) | nc 127.0.0.1 ${{HTTP_PROXY##*:}} | grep ' 200 '")
        listed = {"tenon.dev/allowed-hosts": "*.a.test, b.test:22"}
        run = cluster.run(pipeline_run("hosts", fetch, annotations=listed), status="failed")
        assert cluster.get_events(run, "task-end")[0]["hosts"]["refused"]
        # The list of the operator also applies to a run that records its hosts.
        cluster.tenon("hosts", "set", "--namespace", "limited", "*.a.test")
        recording = pipeline_run("hosts", fetch, annotations={"tenon.dev/record-hosts": "true"})
        cluster.run(recording, namespace="limited", status="failed")
