"""Runs that reach the keys and limits of caches. They need the agent that `scenarios.caches` starts."""

import documents
from documents import CLAIM_TEMPLATE, WORKSPACES, params, pipeline_run, task

CACHED = {"tenon.dev/cache": "true"}


def get_cache_status(cluster, run, name):
    (end,) = (event for event in cluster.get_events(run, "task-end") if event["task"] == name)
    return end["cache"]["status"]


def build_caches(cluster):
    """Changes the parts of the key of a build cache, and a param that is not part of it."""

    def build(version="1", profile="debug", number="1", paths="/target", status="succeeded"):
        detect = task("detect", f"printf {version} > $(results.r.path)")
        annotations = {"tenon.dev/build-cache-paths": paths, "tenon.dev/cache-ignore": "number"}
        script = "echo $(params.version) $(params.profile) $(params.number) >> /target/all"
        used = params(version="$(tasks.detect.results.r)", profile=profile, number=number)
        run = pipeline_run("build-cache", detect, task("make", script, annotations, params=used))
        cluster.run(run, status=status)

    build()
    build(number="2")
    build(profile="release")
    build(version="2")
    build(paths="/proc", status="failed")


def task_keys(cluster):
    """Runs a cached task with annotations that are part of its key, and with a failed step."""

    def run(annotations):
        checkout = task("checkout", "echo source > source", workspaces=WORKSPACES)
        annotations = {"tenon.dev/inputs": "source, optional:missing"} | annotations
        script = "{ echo 1..1; echo ok 1 good; } > out.tap"
        test = task("test", script, annotations, workspaces=WORKSPACES, runAfter=["checkout"])
        document = pipeline_run("keys", checkout, test, workspaces=CLAIM_TEMPLATE)
        return get_cache_status(cluster, cluster.run(document), "test")

    reports = {"tenon.dev/test-reports": "*.tap"}
    for annotations in [{}, reports, {"tenon.dev/clean-copy": "w"}]:
        assert run(annotations) == "stored", annotations
    assert run(reports) == "hit"

    steps = [documents.step("exit 1", onError="continue")]
    ignored = pipeline_run("ignored-failure", task("t", annotations=CACHED, spec={"steps": steps}))
    assert get_cache_status(cluster, cluster.run(ignored), "t") == "not-cached"


def task_limits(cluster):
    def is_cached(namespace, value):
        run = pipeline_run("evicted", task("t", f"echo {value}", CACHED))
        return get_cache_status(cluster, cluster.run(run, namespace=namespace), "t") == "hit"

    cluster.tenon("cache", "limits", "--tasks-per-namespace", "2")
    # The third result evicts the least recently used one.
    hits = [is_cached("one", value) for value in "abacab"]
    assert hits == [False, False, True, False, True, False], hits

    # In a full cluster, the namespace with the most results loses one.
    cluster.tenon("cache", "clear", "--tasks")
    cluster.tenon("cache", "limits", "--tasks-total", "3")
    uses = [("two", "a"), ("one", "a"), ("one", "b"), ("three", "a"), ("two", "a"), ("one", "a")]
    hits = [is_cached(*use) for use in uses]
    assert hits == [False, False, False, False, True, False], hits
