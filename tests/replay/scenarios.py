"""Runs that use the features of the engine. The assertions check that each has its intended effect."""

import hashlib
import io
import json
import re
import shutil
import signal
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import documents
from cluster import RefusedError, wait_until
from documents import WORKSPACES, custom_task, gate, params, pipeline, pipeline_run, run_task, task


def conformance_cases(cluster):
    """Runs all valid cases that support the host backend."""

    def run_case(text):
        expected = json.loads("".join(re.findall(r"^#:(.*)", text, re.MULTILINE)))
        if "host" not in expected.get("backends", ["host"]):
            return
        flags = dict(argument.split("=") for argument in expected.get("args", [])[1::2])
        try:
            cluster.run(text, flags=flags, status=None)
        except RefusedError:
            if expected.get("status") == "True":
                raise

    files = sorted((Path(__file__).parent.parent / "conformance").glob("*.yaml"))
    cases = [case for file in files for case in re.split(r"\n(?=#= )", file.read_text())]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(run_case, cases))


def cancellations(cluster):
    tasks = [task("slow", "echo started; sleep 4", retries=1), task("next", runAfter=["slow"])]
    final = [task("report", "echo $(params.status)", params=params(status="$(tasks.status)"))]
    modes = ["Cancelled", "CancelledRunFinally", "StoppedRunFinally"]
    for option in ["--now", *(f"--mode={mode}" for mode in modes)]:
        run = cluster.submit(pipeline_run("cancel", *tasks, final=final))
        cluster.wait_for_event(run, "step-log", "slow")
        cluster.tenon("runs", "cancel", run, option, "--message", "no longer needed")
        cluster.wait(run, "cancelled")

    pending = pipeline_run("pending", task("a"), status="PipelineRunPending")
    cluster.cancel(cluster.submit(pending))
    run = cluster.submit(pending)
    cluster.tenon("runs", "release", run)
    cluster.wait(run, "succeeded")


def custom_tasks(cluster):
    after = task("after", "echo $(params.m)", params=params(m="$(tasks.gate.results.message)"))
    approved, rejected = (cluster.submit(pipeline_run("gated", gate(), after)) for _ in range(2))
    cluster.approve(approved)
    cluster.wait(approved, "succeeded")
    cluster.tenon("runs", "reject", rejected)
    cluster.wait(rejected, "failed")
    expiring = gate(params=params(deadline="1s"), retries=1)
    cluster.run(pipeline_run("expired", expiring), status="failed")
    waits = custom_task("wait", "Wait", matrix={"params": params(until=["1s", "2s"])})
    cluster.run(pipeline_run("waits", waits))

    producer = task("a", "printf inner > $(results.r.path)")
    child = pipeline("child", producer, results=params(r="$(tasks.a.results.r)"))
    consumer = task("use", "echo $(params.r)", params=params(r="$(tasks.child.results.r)"))
    cluster.run(pipeline_run("parent", run_task("child", "child"), consumer), child)
    parent = pipeline_run("impatient", run_task("child", "child", timeout="2s"))
    cluster.run(parent, pipeline("child", gate()), status="failed")


def reruns(cluster):
    first = task("first", "printf kept > $(results.r.path)", workspaces=WORKSPACES)
    # Only the original fails, because its reruns get generated names.
    script = "test $(context.pipelineRun.name) != flaky"
    flaky = task(
        "flaky", script, workspaces=WORKSPACES, params=params(r="$(tasks.first.results.r)")
    )
    document = pipeline_run("flaky", first, flaky, workspaces=documents.CLAIM_TEMPLATE)
    document["metadata"].update(name="flaky", generateName="flaky-")
    run = cluster.run(document, status="failed", idempotencyKey="once")
    assert cluster.submit(document, idempotencyKey="once") == run
    for body in [{"fromFailed": True}, {}]:
        cluster.wait(cluster.request(f"/v1/runs/{run}/rerun", body)["run"]["id"], "succeeded")
    for command in ["pin", "unpin"]:
        cluster.tenon("runs", command, run)
    cluster.tenon("runs", "remove", run, "--force")


def concurrency_groups(cluster):
    for policy in ["queue", "cancel-running", "reject"]:
        annotations = {
            "tenon.dev/concurrency-key": "deploy-$(params.target)",
            "tenon.dev/concurrency-limit": "2",
            "tenon.dev/concurrency-policy": policy,
        }
        run = pipeline_run(policy, gate(), annotations=annotations, params=params(target=policy))
        runs = []
        for _ in range(4):
            runs.append(cluster.submit(run))
            if policy == "cancel-running":
                # The next run would otherwise replace this one while it still waits.
                cluster.wait_for_event(runs[-1], "task-start", "gate")
        ended = {"queue": [], "cancel-running": runs[:2], "reject": runs[2:]}[policy]
        for run in runs:
            if run not in ended:
                cluster.approve(run)
            assert (cluster.wait(run)["status"] == "succeeded") == (run not in ended)


def quotas(cluster):
    cluster.tenon("quotas", "set", "team", "--tasks", "1", "--cpu", "2", "--runs", "5")
    cluster.run(pipeline_run("serial", task("a", "sleep 1"), task("b")), namespace="team")
    step = documents.step("true", computeResources={"requests": {"cpu": "3"}})
    large = pipeline_run("large", task("a", spec={"steps": [step]}))
    cluster.run(large, namespace="team", status="failed")
    runs = [cluster.submit(pipeline_run("counted", gate()), namespace="team") for _ in range(5)]
    try:
        cluster.submit(pipeline_run("refused", gate()), namespace="team")
    except RefusedError:
        for run in runs:
            cluster.cancel(run)
    else:
        raise AssertionError("the quota has not refused the sixth run")


def artifacts(cluster):
    def save(size, status="succeeded", namespace="files"):
        # Equal files only have the same snapshot if their times are equal too.
        script = f"head -c {size} /dev/zero > out; touch -t 202601020304 out"
        build = task("build", script, {"tenon.dev/artifacts": "out"}, workspaces=WORKSPACES)
        run = pipeline_run("artifact", build, workspaces=documents.CLAIM_TEMPLATE)
        return cluster.run(run, namespace=namespace, status=status)

    cluster.tenon("artifacts", "limits", "--per-artifact", "2000", "--per-namespace", "3000")
    save(2000)
    save(2001, "failed")
    # Equal files count once.
    copies = [save(500), save(500)]
    save(501, "failed")
    for run in copies:
        cluster.tenon("artifacts", "remove", run, "--all")
    save(1000)
    save(1, "failed")

    # A namespace can use an equal part of the cluster's limit, although the other one exceeds its part.
    cluster.tenon("artifacts", "limits", "--per-cluster", "3000")
    save(1501, "failed", namespace="other")
    save(1500, namespace="other")
    cluster.tenon("artifacts", "limits", "--per-cluster", "1GB")


def test_reports(cluster):
    def run(script, status, of_task=None, of_run=None):
        test = task("test", script, of_task, workspaces=WORKSPACES)
        spec = {"workspaces": documents.CLAIM_TEMPLATE, "params": params(report="out.tap")}
        cluster.run(pipeline_run("report", test, annotations=of_run, **spec), status=status)

    reports = {"tenon.dev/test-reports": "*.tap"}
    complete = "{ echo 1..1; echo ok 1 good; } > out.tap"
    cut_off = "{ echo 1..2; echo ok 1 good; } > out.tap"
    # A summary lists 50 failed tests.
    many = "{ echo 1..52; echo ok 1 good; seq 2 52 | sed 's/.*/not ok & bad-&/'; } > out.tap"
    run(many, "succeeded", of_task=reports)
    run(complete, "succeeded", of_task={"tenon.dev/test-reports": "$(params.report)"})
    run(complete, "succeeded", of_task=reports, of_run={"tenon.dev/test-reports": "*.xml"})
    for script in ["true", cut_off]:
        run(script, "failed", of_task=reports)
        run(script, "succeeded", of_task=reports | {"tenon.dev/incomplete-test-reports": "warn"})
    # A task that only inherits the annotation needs no report.
    run("true", "succeeded", of_run=reports)
    run(cut_off, "failed", of_run=reports)


def lost_agent(cluster):
    """Moves a task and its claim to another agent, and then starts a new Raft term."""
    cluster.tenon("claims", "create", "data")
    write = task("write", "echo saved > file", workspaces=WORKSPACES)
    read = task("read", "cat file; sleep 5", workspaces=WORKSPACES, runAfter=["write"])
    claim = documents.shared_claim("data")
    run = cluster.submit(pipeline_run("moved", write, read, gate(), workspaces=claim))
    cluster.wait_for_event(run, "step-log", "read")
    cluster.processes["a1"].send_signal(signal.SIGSTOP)
    try:
        cluster.start_agent("a2", "host")
        wait_until("a lost agent", lambda: cluster.request("/v1/agents/a1")["state"] == "down")
        cluster.wait_for_event(run, "task-end", "read")
    finally:
        cluster.processes["a1"].send_signal(signal.SIGCONT)
    cluster.stop_process("c1")
    cluster.start_coordinator()
    cluster.approve(run)
    cluster.wait(run, "succeeded")
    cluster.tenon("agents", "drain", "a2")
    cluster.tenon("claims", "remove", "data")


def create_archive(files, links=()):
    """Returns a tar archive with executable files, and with links to busybox."""
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            entry.mode = 0o755
            archive.addfile(entry, io.BytesIO(data))
        for name in links:
            entry = tarfile.TarInfo(name)
            entry.type = tarfile.SYMTYPE
            entry.linkname = "busybox"
            archive.addfile(entry)
    return content.getvalue()


def start_container_agent(cluster):
    """Starts an agent whose only image contains the statically linked busybox of this machine."""
    busybox = Path(shutil.which("busybox"))
    tools = subprocess.check_output([busybox, "--list"], text=True).split()
    links = [f"bin/{tool}" for tool in tools if tool != "busybox"]
    layer = create_archive({"bin/busybox": busybox.read_bytes()}, links)
    config = {
        "os": "linux",
        "architecture": cluster.request("/v1/agents/a1")["labels"]["kubernetes.io/arch"],
        "config": {"Env": ["PATH=/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [documents.IMAGE], "Layers": ["layer.tar"]}]
    files = {
        "layer.tar": layer,
        "config.json": json.dumps(config).encode(),
        "manifest.json": json.dumps(manifest).encode(),
    }
    (cluster.folder / "image.tar").write_bytes(create_archive(files))
    images = {"TENON_IMAGES_DIR": str(cluster.folder / "a3/images")}
    cluster.tenon("images", "load", "image.tar", env=images)
    cluster.start_agent("a3", "containers")


def caches(cluster):
    start_container_agent(cluster)

    def build(source, **fields):
        script = "printf $(params.source) > $(results.r.path)"
        # One of the two identical tasks waits for the result of the other.
        twins = [task(name, script, {"tenon.dev/cache": "true"}) for name in ["one", "two"]]
        checkout = task("checkout", f"echo {source} > source", workspaces=WORKSPACES)
        annotations = {
            "tenon.dev/inputs": "source",
            "tenon.dev/cache-paths": "/objects",
            "tenon.dev/artifacts": "app",
        }
        script = "cat source >> /objects/all; cp source app"
        make = task("make", script, annotations, workspaces=WORKSPACES, runAfter=["checkout"])
        spec = {"workspaces": documents.CLAIM_TEMPLATE, "params": params(source=source)}
        cluster.run(pipeline_run("cached", *twins, checkout, make, **spec), **fields)

    for source in ["old", "old", "new"]:
        build(source)
    for mode in ["refresh", "off"]:
        build("new", cache=mode)
    for option in ["--tasks", "--directories"]:
        cluster.tenon("cache", "clear", option)
    build("new")
