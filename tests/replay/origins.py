"""Runs of a main branch, another branch, a pull request and a fork, which share claims and caches."""

import hmac
import json
import os
import subprocess
import threading
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cluster import wait_until
from documents import WORKSPACES, gate, pipeline_run, shared_claim, task

SECRET = "placeholder"


class ForgeHandler(BaseHTTPRequestHandler):
    """Serves a Git repository, accepts commit statuses, and describes pull requests like GitHub."""

    def do_GET(self):
        if self.path.endswith("service=git-upload-pack"):
            self.serve_git("advertisement", b"", "--advertise-refs")
        else:
            found = self.server.responses.get(self.path)
            self.respond(200 if found else 404, found or {})

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path.endswith("/git-upload-pack"):
            self.serve_git("result", body)
        else:
            self.respond(201, {})

    def serve_git(self, kind, body, *options):
        command = ["git", "upload-pack", "--stateless-rpc", *options, self.server.folder]
        env = {"PATH": os.environ["PATH"], "GIT_PROTOCOL": "version=2"}
        self.send_response(200)
        self.send_header("Content-Type", f"application/x-git-upload-pack-{kind}")
        self.end_headers()
        self.wfile.write(subprocess.check_output(command, input=body, env=env))

    def respond(self, status, body):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


class Repository:
    def __init__(self, cluster, run):
        self.cluster = cluster
        self.forge = ThreadingHTTPServer(("127.0.0.1", 0), ForgeHandler)
        self.forge.responses = {}
        threading.Thread(target=self.forge.serve_forever, daemon=True).start()
        self.api = f"http://127.0.0.1:{self.forge.server_port}"
        self.folder = cluster.folder / "app"
        self.forge.folder = self.folder
        (self.folder / ".tekton").mkdir(parents=True)
        (self.folder / ".tekton/run.yaml").write_text(json.dumps(run, indent=1))
        self.git("init", "--initial-branch=main")
        self.git("add", "--all")
        self.git("commit", "--message=Add the pipeline")
        url = f"{self.api}/team/app"
        self.description = {
            "id": 1,
            "name": "app",
            "full_name": "team/app",
            "html_url": url,
            "clone_url": url,
            "default_branch": "main",
            "owner": {"login": "team"},
        }
        (cluster.folder / "secret").write_text(SECRET)
        options = ["--forge", "github", "--api", self.api, "--poll", "0"]
        options += ["--secret-file", "secret", "--token-file", "secret"]
        cluster.tenon("repos", "add", url, *options)

    def git(self, *args):
        command = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com", *args]
        output = subprocess.check_output(command, cwd=self.folder, env=self.cluster.env, text=True)
        return output.strip()

    def commit(self, branch):
        commit = self.git("commit-tree", "main^{tree}", "-p", "main", "-m", f"Change {branch}")
        self.git("update-ref", f"refs/heads/{branch}", commit)
        return commit

    def deliver(self, event, body):
        """Sends a webhook delivery, and returns its ID after the cluster has processed it."""
        body = {"repository": self.description, "sender": {"login": "ann", "id": 1}} | body
        signature = hmac.new(SECRET.encode(), json.dumps(body).encode(), "sha256").hexdigest()
        delivery = str(uuid.uuid4())
        headers = {
            "X-GitHub-Delivery": delivery,
            "X-GitHub-Event": event,
            "X-Hub-Signature-256": f"sha256={signature}",
        }
        self.cluster.request("/v1/hooks/app", body, headers)
        self.wait_for_delivery(delivery)
        return delivery

    def wait_for_delivery(self, delivery):
        def find_processed():
            stored = self.cluster.request("/v1/deliveries?repository=app")["deliveries"]
            return [
                item for item in stored if item["id"] == delivery and item["state"] != "waiting"
            ]

        return wait_until(f"the delivery {delivery}", find_processed)[0]

    def find_run(self, delivery):
        processed = self.wait_for_delivery(delivery)
        assert processed.get("runs") and processed["runs"][0].get("run"), processed
        return processed["runs"][0]["run"]

    def push(self, branch):
        before = self.git("rev-parse", "main")
        commit = self.commit(branch)
        body = {"ref": f"refs/heads/{branch}", "before": before, "after": commit}
        body["head_commit"] = {"id": commit, "message": f"Change {branch}"}
        return self.find_run(self.deliver("push", body))

    def open_pull_request(self, number, is_fork):
        commit = self.commit(f"topic-{number}")
        fork = {"id": 2, "full_name": "eve/app", "html_url": f"{self.api}/eve/app"}
        source = self.description | (fork if is_fork else {})
        user = {"login": "eve", "id": 2} if is_fork else {"login": "ann", "id": 1}
        request = {
            "number": number,
            "state": "open",
            "title": "Change it",
            "user": user,
            "author_association": "NONE" if is_fork else "MEMBER",
            "head": {"ref": f"topic-{number}", "sha": commit, "repo": source},
            "base": {"ref": "main", "sha": self.git("rev-parse", "main"), "repo": self.description},
        }
        self.forge.responses[f"/repos/team/app/pulls/{number}"] = request
        body = {"action": "opened", "number": number, "pull_request": request, "sender": user}
        delivery = self.deliver("pull_request", body)
        if is_fork:
            self.cluster.tenon("repos", "approve", "app", str(number), commit)
        return self.find_run(delivery)


def pushes_and_pull_requests(cluster):
    cluster.tenon("claims", "create", "shared")
    annotations = {
        "pipelinesascode.tekton.dev/on-event": "[push, pull_request]",
        "pipelinesascode.tekton.dev/on-target-branch": "[*]",
        "tenon.dev/concurrency-key": "ci",
        "tenon.dev/concurrency-policy": "cancel-running",
        "tenon.dev/priority": "80",
    }
    tasks = [
        task("claim", "echo run >> runs; wc -l runs", workspaces=WORKSPACES),
        task("cached", "printf built > $(results.r.path)", {"tenon.dev/cache": "true"}),
        task("warm", "echo run >> /cache/runs", {"tenon.dev/cache-paths": "/cache"}),
        gate(runAfter=["claim", "cached", "warm"]),
    ]
    run = pipeline_run("ci", *tasks, annotations=annotations, workspaces=shared_claim("shared"))
    repository = Repository(cluster, run)

    def finish(*runs):
        for run in runs:
            cluster.approve(run)
            cluster.wait(run, "succeeded")

    # The main branch must not use the caches of this pull request.
    finish(repository.open_pull_request(1, is_fork=False))
    old = repository.push("main")
    cluster.wait_for_event(old, "task-start", "gate")
    new = repository.push("main")
    cluster.wait(old, "cancelled")
    # Neither an outdated rerun nor a pull request cancels the newest run of the main branch.
    finish(new, cluster.request(f"/v1/runs/{old}/rerun", {})["run"]["id"])
    finish(
        repository.push("main"),
        repository.open_pull_request(2, is_fork=False),
        repository.open_pull_request(3, is_fork=True),
    )
    finish(repository.push("feature"))
    finish(cluster.submit(pipeline_run("manual", *tasks, workspaces=shared_claim("shared"))))
