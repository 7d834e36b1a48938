"""Runs that an EventListener starts for pushes, pull requests and a fork."""

import documents
from caching import CACHED, get_cache_status
from cluster import wait_until
from documents import WORKSPACES, gate, params, pipeline_run, task

NAMESPACE = "hooks"
PATH = f"/v1/listeners/{NAMESPACE}/ci"


def create_listener(cluster):
    script = "head -c $(params.size) /dev/zero > out"
    tasks = [
        task("cached", "printf built > $(results.r.path)", CACHED),
        gate(runAfter=["cached"]),
        task(
            "save", script, {"tenon.dev/artifacts": "out"}, workspaces=WORKSPACES, runAfter=["gate"]
        ),
    ]
    annotations = {
        "tenon.dev/concurrency-key": "ci",
        "tenon.dev/concurrency-policy": "cancel-running",
    }
    spec = {"workspaces": documents.CLAIM_TEMPLATE, "params": params(size="$(tt.params.size)")}
    run = pipeline_run("hook-$(uid)", *tasks, annotations=annotations, **spec)
    trigger = {
        "name": "all",
        "bindings": params(size="$(body.size)"),
        "template": {"spec": {"params": [{"name": "size"}], "resourcetemplates": [run]}},
    }
    version = "triggers.tekton.dev/v1beta1"
    listener = documents.document("EventListener", "ci", {"triggers": [trigger]})
    path = f"/apis/{version}/namespaces/{NAMESPACE}/eventlisteners"
    cluster.request(path, listener | {"apiVersion": version})
    cluster.tenon("listeners", "allow", "ci", "--forks", "--namespace", NAMESPACE)


def describe_pull_request(number, is_fork):
    target = {"id": 1, "full_name": "team/app"}
    source = {"id": 2, "full_name": "eve/app"} if is_fork else target
    head = {"ref": "topic", "repo": source}
    request = {"number": number, "head": head, "base": {"repo": target}}
    return {"repository": target, "pull_request": request}


def deliveries(cluster):
    create_listener(cluster)

    def list_runs():
        return {run["id"] for run in cluster.request(f"/v1/runs?namespace={NAMESPACE}")["runs"]}

    def deliver(body, size=1):
        earlier = list_runs()
        cluster.request(PATH, body | {"size": str(size)})
        (run,) = wait_until("the run of a delivery", lambda: list_runs() - earlier)
        return run

    def finish(run, status="succeeded"):
        cluster.approve(run)
        cluster.wait(run, status)
        cluster.tenon("artifacts", "remove", run, "--all")
        return get_cache_status(cluster, run, "cached")

    push, request, fork = {}, describe_pull_request(1, False), describe_pull_request(2, True)
    # Forks can use half of the namespace's space for artifacts, and other pull requests three quarters.
    cluster.tenon("artifacts", "limits", "--per-namespace", "2000")
    for body, limit in [(fork, 1000), (request, 1500), (push, 2000)]:
        assert finish(deliver(body, limit)) == "stored"
        assert finish(deliver(body, limit + 1), "failed") == "hit"

    # A pull request only cancels its own earlier run.
    old = deliver(request)
    cluster.wait_for_event(old, "task-start", "gate")
    new = deliver(request)
    cluster.wait(old, "cancelled")
    waiting = deliver(fork)
    finish(new)
    finish(waiting)
