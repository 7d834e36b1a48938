"""Calls every operation of docs/openapi.json with a generated client, on a cluster with data."""

import json
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from checked_client import CheckedClient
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
from services import Services

REPORT = '<testsuite><testcase name="adds"><failure message="no"/></testcase></testsuite>'


def build(exit_code: int) -> dict[str, Any]:
    """Returns a run with a claim, an artifact, a test report and a skipped task."""
    workspaces = [{"name": "source"}, {"name": "data"}]
    script = "cd $(workspaces.source.path); mkdir dist; echo hello > dist/index.html"
    compile_ = task("compile", f"echo ::group::Compile; {script}")
    compile_["workspaces"] = compile_["taskSpec"]["workspaces"] = workspaces[:1]
    compile_["taskSpec"]["metadata"] = {"annotations": {"tenon.dev/artifacts": "dist"}}
    test = task("test", f"echo '{REPORT}' > r.xml; echo ::error::no; exit {exit_code}")
    test["taskSpec"]["steps"][0]["workingDir"] = "/workspace"
    test["taskSpec"]["metadata"] = {"annotations": {"tenon.dev/test-reports": "r.xml"}}
    test["workspaces"] = test["taskSpec"]["workspaces"] = workspaces[1:]
    test["runAfter"] = ["compile"]
    skipped = task("skipped", "true", when=[{"input": "a", "operator": "in", "values": ["b"]}])
    run = pipeline_run("build", [compile_, test, skipped])
    run["spec"]["pipelineSpec"]["workspaces"] = workspaces
    run["spec"]["workspaces"] = [
        {"name": "source", "volumeClaimTemplate": {"spec": {}}},
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
    ]
    return run


def submit(api: CheckedClient, run: dict[str, Any]) -> str:
    return str(api("submitRun", body={"manifest": json.dumps(run)})["run"]["id"])


def read_lists(api: CheckedClient) -> None:
    """Calls each operation that reads something and needs no arguments."""
    special = ["getTrends", "startSignIn", "finishSignIn", "listPersonalTokens"]
    for name, operation in api.operations.items():
        if operation["method"] == "get" and "{" not in operation["path"] and name not in special:
            api(name)


def read_run(api: CheckedClient, run: str) -> None:
    """Calls each operation that reads something and needs only the ID of a run."""
    special = ["compareRuns", "readLog", "markLog", "searchLogs"]
    for name, operation in api.operations.items():
        path = operation["path"]
        is_of_run = path.startswith("/v1/runs/{id}") and path.count("{") == 1
        if operation["method"] == "get" and is_of_run and name not in special:
            api(name, run)


def add_settings(api: CheckedClient, services: Services) -> None:
    api("setIssuer", body={"url": "https://ci.example.com"})
    api("rotateIssuerKey", body={})
    api("setQuota", body={"namespace": "default", "name": "cpu", "hard": {"requests.cpu": "64"}})
    api("setHostList", body={"namespace": "limited", "hosts": ["pypi.org"]})
    api("setSecret", body={"name": "password", "key": "value", "value": "open-sesame-2"})
    api("setArtifactLimits", body={"defaultRetentionDays": 7})
    rules = [{"name": "all", "keep": 100}]
    api("setRetention", body={"rules": rules})
    api("createPoolToken", body={"pool": "spot", "maxAgents": 2})
    api("createJoinToken", body={"kind": "agent"})
    api("addSink", body={"name": "hook", "format": "webhook", "url": f"{services.url}/sink"})
    api("getSink", "hook")
    api("testSink", "hook")
    api("createClaim", "default", "data", snapshots="task-end")
    api("getClaim", "default", "data")


def use_runs(api: CheckedClient) -> str:
    """Returns the ID of a failed run."""
    good = submit(api, build(0))
    assert api.cluster.wait_for_end(good) == "succeeded", api("getRun", good)["message"]
    bad = submit(api, build(1))
    assert api.cluster.wait_for_end(bad) == "failed"
    read_run(api, bad)
    assert api("listTests")["tests"]
    api("compareRuns", bad, baseline=good)
    api("getTrends", run=bad)
    assert api("readLog", bad, task="test")["lines"]
    api("markLog", bad, task="test")
    assert '"hit"' in api("searchLogs", bad, q="no")
    api("listFiles", bad, "source")
    assert api("readFile", bad, "source", path="dist/index.html").payload.read() == b"hello\n"
    artifact = str(api("listArtifacts", run=bad)["artifacts"][0]["id"])
    for name in ["getArtifact", "downloadArtifact", "viewArtifact", "removeArtifact"]:
        api(name, artifact)
    badge = api("addBadge", body={"pipeline": {"namespace": "default", "name": "build"}})
    assert "<svg" in api("getBadgeImage", badge["path"].split("/")[2])
    api("pinRun", good, body={"message": "the last good one"})
    api("testRetention", body={"rules": [{"name": "few", "keep": 1}], "runs": [good, bad]})
    read_lists(api)
    api("unpinRun", good, body={})
    api("removeBadge", str(badge["id"]))
    api("removeRun", good)
    api.cluster.wait_for_end(api("rerunRun", bad, body={"fromFailed": True})["run"]["id"])
    return bad


def use_waiting_runs(api: CheckedClient) -> None:
    approval = {"name": "go", "taskRef": {"apiVersion": "tenon.dev/v1", "kind": "Approval"}}
    manifest = pipeline_run("deploy", [approval, task("sleep", "echo started; sleep 60")])
    manifest["spec"]["status"] = "PipelineRunPending"
    run = submit(api, manifest)
    read_run(api, run)
    assert api("listWaiting")["items"]
    api("releaseRun", run, body={})
    wait_until("the approval", lambda: api("listWaiting")["items"])
    wait_until("the step", lambda: "step-log" in api("runEvents", run))
    read_run(api, run)
    read_lists(api)
    api("decideRun", run, body={"approved": True})
    api("cancelRun", run, body={"mode": "Cancelled", "now": True})
    api.cluster.wait_for_end(run)
    read_run(api, run)


def use_schedules(api: CheckedClient) -> None:
    files = [{"name": "a.yaml", "text": json.dumps(pipeline_run("nightly", [task("t", "true")]))}]
    api("addSchedule", body={"name": "nightly", "cron": "0 3 1 1 *", "files": files})
    for name in ["pauseSchedule", "resumeSchedule", "startSchedule", "getSchedule"]:
        api(name, "default", "nightly")


def use_listeners(api: CheckedClient) -> None:
    template = {"spec": {"resourcetemplates": [pipeline_run("posted", [task("t", "true")])]}}
    version = "triggers.tekton.dev/v1beta1"
    listener = {"apiVersion": version, "kind": "EventListener", "metadata": {"name": "ci"}}
    body = json.dumps(listener | {"spec": {"triggers": [{"template": template}]}})
    api.cluster.request(f"/apis/{version}/namespaces/default/eventlisteners", body.encode())
    api("setListenerPermissions", "default", "ci", body={"forks": True})
    delivery = api("postToListener", "default", "ci", body={"ref": "main"})["eventID"]

    def is_processed() -> bool:
        [listed] = api("listListenerDeliveries", "default", "ci")["deliveries"]
        return bool(listed["state"] == "done")

    wait_until("the delivery", is_processed)
    api("repeatListenerDelivery", "default", "ci", delivery)
    wait_until("the repeated delivery", is_processed)
    assert api("listListeners")["listeners"]


def deliver(api: CheckedClient, repository: Repository, event: str, body: Any) -> Any:
    signed = json.dumps(body, ensure_ascii=False, separators=(",", ":")).encode()
    api.http.headers.update(webhook_headers(event, signed))
    return repository.wait_for_delivery(api("hook", "app", body=body)["id"])


def use_repositories(api: CheckedClient, services: Services) -> None:
    repository = Repository(api.cluster)
    push = repository.push(pipeline_run("check", [task("t", "true")]))
    settings = {"url": repository.url, "forge": "github", "api": services.url, "token": "t0ken"}
    api("addRepository", body=settings | {"secret": WEBHOOK_SECRET, "poll": "0"})
    delivery = deliver(api, repository, "push", push)
    api.cluster.wait_for_end(delivery["runs"][0]["run"])
    read_run(api, delivery["runs"][0]["run"])
    api("repeatDelivery", delivery["id"], repository="app")
    for name in ["getRepository", "getRepositorySummary", "listRepositoryPipelines"]:
        api(name, "app")
    api("testRepository", "app")
    api("connectRepository", "app", body={})
    api("startRepositoryRun", "app", body={})
    limits = {"repository": "app", "create": True, "limits": {"branches": ["main"]}}
    api("limitSecret", "deploy-key", body=limits)

    stranger = {"login": "eve", "id": 7}
    side = {"ref": "main", "sha": repository.head, "repo": repository.description}
    fork = side | {"repo": {"html_url": f"{services.url}/eve/app"}}
    request = {"number": 1, "state": "open", "title": "Fix it", "user": stranger}
    request |= {"author_association": "NONE", "base": side, "head": fork}
    opened = {"action": "opened", "pull_request": request, "sender": stranger}
    deliver(api, repository, "pull_request", opened | {"repository": repository.description})
    assert api("listWaiting")["items"]
    assert api("listPullRequests")["pullRequests"]
    api("getPullRequestVerdict", "app", "1")
    assert api("getCommitVerdict", "app", repository.head)["checks"]
    api("getBranchVerdict", "app")
    decision = {"repository": "app", "number": 1, "commit": repository.head}
    api("decidePullRequest", body=decision | {"approved": True, "always": True})
    assert api("listContributors")["contributors"]
    read_lists(api)
    api("withdrawContributor", "app", "eve")


def use_connections(api: CheckedClient, services: Services) -> None:
    services.documents["/orgs/acme/repos"] = []
    settings = {"url": f"{services.url}/acme", "forge": "github", "api": services.url}
    api("addConnection", body=settings | {"token": "t0ken", "secret": WEBHOOK_SECRET})
    wait_until("the listing", lambda: not api("getConnection", "acme").get("discovering"))
    assert api("listConnections")["connections"]
    api.http.headers.update(webhook_headers("ping", b'{"zen":"a"}'))
    api("connectionHook", "acme", body={"zen": "a"})
    api("removeConnection", "acme")


def use_results(api: CheckedClient, run: str) -> None:
    results = api("listResults", "-")["results"]
    api("listResults", "-", fields="results.name")
    api("listRecords", "-", "-")
    api("summariseRecords", "-", "-", summary="total,avg_duration", group_by="namespace")
    name = api("getRun", run)["name"]
    # The run and its rerun have the same name.
    [log, _] = api("listLogs", "-", "-", filter_=f"data.spec.resource.name == '{name}'")["records"]
    namespace, _, result, _, record = log["name"].split("/")
    assert any(one["uid"] == result for one in results)
    api("getResult", namespace, result)
    api("getRecord", namespace, result, result)
    api("getLog", namespace, result, record)
    for name, operation in api.operations.items():
        if list(operation["responses"]) == ["default"]:
            api(name, *[namespace, result, record][: operation["path"].count("{")], status=501)
            api.succeeded.add(name)
    api("deleteResult", namespace, result)
    api("getResult", namespace, result, status=404)


def use_sign_in(api: CheckedClient) -> None:
    admin = api.http.headers.pop("Authorization")
    api("startSignIn", provider="company")
    sent = parse_qs(urlsplit(api.response.headers["location"]).query)
    api("finishSignIn", state=sent["state"][0], code=sent["nonce"][0])
    assert "Sign-in failed" in api("finishSignIn", state="old", code="old", status=403)
    # The client now has the cookie of a session.
    api.http.headers["Origin"] = api.cluster.url
    person = api("whoAmI")["name"]
    login = api("beginLogin", body={"secretHash": "a" * 64, "host": "laptop"})
    api("getLogin", login["code"])
    api("decideLogin", login["code"], body={"confirmed": True})
    assert api("loginStatus", login["tokenId"])["state"] == "confirmed"
    token = api("createPersonalToken", body={"name": "laptop", "role": "viewer"})
    api("listPersonalTokens")
    api("revokePersonalToken", token["info"]["id"])
    api("signOut")
    api.http.headers["Authorization"] = admin
    api("signIn")
    api.http.cookies.clear()
    del api.http.headers["Origin"]
    assert api("listPeople")["people"]
    api("revokePerson", person)


def remove_everything(api: CheckedClient) -> None:
    token = api("createToken", body={"name": "reader", "role": "viewer"})
    api("listTokens")
    api("revokeToken", token["info"]["id"])
    api("removeSchedule", "default", "nightly")
    api("removeRepository", "app")
    api("removeSink", "hook")
    api("removeSecret", "password")
    api("removeQuota", "default", "cpu")
    api("removeHostList", namespace="limited")
    api("removeClaim", "default", "data")
    api("clearCachedTasks")
    api("clearCachedDirectories")
    api("setCacheLimits", body={"unusedDays": 7})
    api("revokePoolTokens", "spot")


def change_machines(api: CheckedClient, agent: Any) -> None:
    for name in ["getAgent", "cordonAgent", "uncordonAgent"]:
        api(name, "a1")
    api("drainAgent", "a1", deadline="1h")
    agent.terminate()
    wait_until("the agent to stop", lambda: api("getAgent", "a1")["state"] == "stopped")
    api("revokeCertificate", "a1")
    api("removeAgent", "a1")

    token = api("createJoinToken", body={"kind": "node"})["token"]
    _, url = api.cluster.start_node("c2", "--listen=127.0.0.1:0", "--data-dir=c2", "--join", token)
    wait_until(
        "a second voter",
        lambda: [member["role"] for member in api("clusterStatus")["members"]] == ["voter"] * 2,
    )
    api("clusterAdd", body={"url": url})
    api("confirmBackup")
    api("clusterTransfer", body={"to": "c1"})
    api("clusterRemove", "c2", force=True)

    _, api.http.base_url = api.cluster.start_node("new", "--listen=127.0.0.1:0", "--data-dir=new")
    api("clusterInit", body={})
    api.http.base_url = api.cluster.url


def call_without_credentials(api: CheckedClient) -> None:
    """Checks that exactly the operations with a security requirement respond with 401."""
    del api.http.headers["Authorization"]
    for name, operation in api.operations.items():
        path = operation["path"].replace("{", "").replace("}", "")
        response = api.http.request(operation["method"], path)
        api.check_response(name, response)
        security = operation.get("security", api.document["security"])
        if {} not in security and name not in ["hook", "connectionHook"]:
            assert (response.status_code == 401) == bool(security), (name, response.text)


def call_everything(cluster: Cluster, services: Services) -> None:
    api = CheckedClient(cluster, ROOT / "docs/openapi.json")
    add_settings(api, services)
    agent = cluster.start_agent("a1")
    failed_run = use_runs(api)
    use_waiting_runs(api)
    use_schedules(api)
    use_listeners(api)
    use_repositories(api, services)
    use_connections(api, services)
    use_results(api, failed_run)
    use_sign_in(api)
    remove_everything(api)
    change_machines(api, agent)
    missing = sorted(api.operations.keys() - api.succeeded)
    assert not missing, f"add calls of these operations to {__file__}: {missing}"
    call_without_credentials(api)
    print(f"called {len(api.succeeded)} operations")


def main() -> None:
    services = Services()
    rules = [{"group": "staff", "role": "operator"}]
    provider = {"name": "company", "issuer": services.url, "clientId": "tenon", "rules": rules}
    Path("sign-in.yaml").write_text(json.dumps({"providers": [provider]}))
    hosts = ["--allow-sink-host", services.address, "--allow-reference-host", services.address]
    with start_cluster("--sign-in-config", "sign-in.yaml", *hosts) as cluster:
        call_everything(cluster, services)


if __name__ == "__main__":
    main()
