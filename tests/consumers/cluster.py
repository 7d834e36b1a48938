"""A secured cluster with one coordinator, and a Git repository, for the tests of this folder."""

import contextlib
import hashlib
import hmac
import json
import os
import re
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS = 60
WEBHOOK_SECRET = "open-sesame"

T = TypeVar("T")


def wait_until(what: str, condition: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timeout while waiting for {what}"
        time.sleep(0.05)
    return result


class Cluster:
    """Works in the current directory, and runs the program in the variable TENON."""

    def __init__(self, options: list[str]) -> None:
        self.options = options
        self.processes: list[subprocess.Popen[bytes]] = []
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(Path.cwd()),
            "TENON_STATE_DIR": str(Path("state").resolve()),
        }
        self.url = "https://127.0.0.1:0"

    def start_process(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        # The process must also end if the test is killed.
        command = ["setpriv", "--pdeathsig=TERM", "--", *command]
        with open(f"{name}.log", "ab") as log:
            process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)
        self.processes.append(process)
        return process

    def start_node(self, name: str, *options: str) -> tuple[subprocess.Popen[bytes], str]:
        """Starts the process of a coordinator, and returns it with its URL."""
        log = Path(f"{name}.log")
        known = log.stat().st_size if log.exists() else 0
        command = [os.environ["TENON"], "coordinator", "--name", name, *options]
        process = self.start_process(name, command)

        def find_url() -> str | None:
            assert process.poll() is None, f"{name} has exited"
            found = re.search(rb"^listening on (\S+)\n", log.read_bytes()[known:], re.MULTILINE)
            return found[1].decode() if found else None

        return process, wait_until(f"{name} to listen", find_url)

    def start_coordinator(self, data_dir: str) -> None:
        """Starts the coordinator. After the first time, it uses the same port again."""
        listen = self.url.removeprefix("https://")
        options = ["--bootstrap", "--tls", "--listen", listen, "--data-dir", data_dir]
        self.coordinator, self.url = self.start_node("c1", *options, *self.options)
        if "TENON_TOKEN" not in self.environment:
            token = Path(data_dir, "admin.token")
            self.token = wait_until("a token", lambda: token.exists() and token.read_text().strip())
            authority = str(Path(data_dir, "tls/ca.crt").resolve())
            self.tls = ssl.create_default_context(cafile=authority)
            self.environment.update(
                TENON_SERVER=self.url, TENON_TOKEN=self.token, TENON_CA=authority
            )
        wait_until("the coordinator to be ready", self.is_ready)

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(self.request("/readyz"))
        return False

    def start_agent(self, name: str, *options: str) -> subprocess.Popen[bytes]:
        token = json.loads(self.request("/v1/join-tokens", b"{}"))["token"]
        command = [os.environ["TENON"], "agent", "--name", name, "--backend", "host"]
        agent = self.start_process(name, [*command, "--join", token, *options])

        def is_up() -> bool:
            agents = self.get("/v1/agents")["agents"]
            return any((agent["name"], agent["state"]) == (name, "up") for agent in agents)

        wait_until(f"the agent {name}", is_up)
        return agent

    def run(self, *command: str, **variables: str) -> str:
        environment = self.environment | variables
        result = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )
        assert result.returncode == 0, (command, result.stdout, result.stderr)
        return result.stdout.strip()

    def tenon(self, *arguments: str) -> str:
        return self.run(os.environ["TENON"], *arguments)

    def request(self, path: str, body: bytes | None = None, **headers: str) -> bytes:
        headers |= {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(self.url + path, body, headers)
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS, context=self.tls) as response:
            return bytes(response.read())

    def get(self, path: str) -> Any:
        return json.loads(self.request(path))

    def wait_for_end(self, run: str) -> str:
        """Returns the final status of a run."""
        wait_until(f"the end of {run}", lambda: self.get(f"/v1/runs/{run}").get("endedAt"))
        return str(self.get(f"/v1/runs/{run}")["status"])


@contextlib.contextmanager
def start_cluster(*options: str) -> Iterator[Cluster]:
    cluster = Cluster(list(options))
    try:
        cluster.start_coordinator("c1")
        yield cluster
    except BaseException:
        for log in sorted(Path().glob("*.log")):
            print(f"--- {log}\n{log.read_text()[-3000:]}")
        raise
    finally:
        # Agents stop their steps first, while the coordinators are still there.
        cluster.processes.sort(key=lambda process: "coordinator" in str(process.args))
        for process in cluster.processes:
            process.terminate()
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()


class Repository:
    """The Git repository `app`, whose webhook deliveries have the format of GitHub."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.url = Path("app.git").resolve().as_uri()
        self.description = {
            "name": "app",
            "full_name": "shop/app",
            "html_url": self.url.removesuffix(".git"),
            "clone_url": self.url,
            "default_branch": "main",
            "owner": {"login": "shop"},
        }
        self.head = "0" * 40
        cluster.run("git", "init", "--quiet", "--bare", "--initial-branch=main", "app.git")
        cluster.run("git", "init", "--quiet", "--initial-branch=main", "work")

    def git(self, *arguments: str, **variables: str) -> str:
        author = ["-c", "user.name=Ada", "-c", "user.email=ada@example.com"]
        return self.cluster.run("git", "-C", "work", *author, *arguments, **variables)

    def push(self, run: dict[str, Any], age_hours: int = 0) -> dict[str, Any]:
        """Pushes a commit with this PipelineRun, and returns the body of the webhook delivery."""
        prefix = "pipelinesascode.tekton.dev"
        triggers = {
            f"{prefix}/on-event": "[push, pull_request]",
            f"{prefix}/on-target-branch": "[main]",
        }
        run["metadata"].setdefault("annotations", {}).update(triggers)
        Path("work/.tekton").mkdir(exist_ok=True)
        Path("work/.tekton/run.yaml").write_text(json.dumps(run))
        date = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - age_hours * 3600))
        self.git("add", "--all")
        self.git("commit", "--allow-empty", "--message=Change it", GIT_COMMITTER_DATE=date)
        self.git("push", self.url, "main")
        before, self.head = self.head, self.git("rev-parse", "HEAD")
        return {
            "ref": "refs/heads/main",
            "before": before,
            "after": self.head,
            "head_commit": {"id": self.head, "message": "Change it", "timestamp": date},
            "repository": self.description,
            "sender": {"login": "ada"},
        }

    def wait_for_delivery(self, delivery: str) -> Any:
        def find() -> Any:
            known = self.cluster.get("/v1/deliveries?repository=app")["deliveries"]
            return [one for one in known if one["id"] == delivery and one["state"] != "waiting"]

        return wait_until(f"the delivery {delivery}", find)[0]


def webhook_headers(event: str, body: bytes) -> dict[str, str]:
    signature = hmac.new(WEBHOOK_SECRET.encode(), body, hashlib.sha256).hexdigest()
    return {
        "X-GitHub-Event": event,
        "X-GitHub-Delivery": signature[:32],
        "X-Hub-Signature-256": f"sha256={signature}",
    }


def task(name: str, script: str, **fields: Any) -> dict[str, Any]:
    step = {"name": "step", "image": "busybox", "script": script}
    return {"name": name, "taskSpec": {"steps": [step]}, **fields}


def pipeline_run(name: str, tasks: list[dict[str, Any]], **labels: str) -> dict[str, Any]:
    return {
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"generateName": f"{name}-", "labels": labels},
        "spec": {"pipelineSpec": {"tasks": tasks}},
    }
