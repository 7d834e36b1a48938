"""A disposable cluster with one coordinator, which the scenarios use through its public API."""

import contextlib
import http.client
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path

TIMEOUT_SECONDS = 180


class RefusedError(Exception):
    """The cluster has refused a request."""


def wait_until(description, condition):
    """Returns the first true result of the condition."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timeout while waiting for {description}"
        time.sleep(0.1)
    return result


@contextlib.contextmanager
def start_cluster(program):
    with tempfile.TemporaryDirectory(prefix="tenon-") as folder:
        cluster = Cluster(program.resolve(), Path(folder))
        try:
            cluster.start_coordinator()
            cluster.start_agent("a1", "host")
            yield cluster
        finally:
            cluster.stop()


class Cluster:
    def __init__(self, program, folder):
        self.program = program
        self.folder = folder
        self.data_dir = folder / "c1"
        self.address = "127.0.0.1:0"
        self.processes = {}
        # Steps print HOME, so it must not be a path of this machine.
        self.env = {
            "PATH": os.environ["PATH"],
            "HOME": "/nonexistent",
            "TENON_STATE_DIR": str(folder / "state"),
        }
        (folder / "secrets.key").write_text("0" * 64)

    def start_process(self, role, name, options):
        command = [self.program, role, "--name", name, "--data-dir", self.folder / name]
        self.processes[name] = subprocess.Popen(
            [*command, "--log", "error", *options],
            env=self.env,
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
        )
        return self.processes[name]

    def start_coordinator(self):
        options = ["--bootstrap", "--listen", self.address, "--secrets-key", "secrets.key"]
        options += ["--public-url", "https://ci.example.com"]
        options += ["--lease-ms", "15000", "--lease-margin-ms", "1000"]
        line = self.start_process("coordinator", "c1", options).stdout.readline()
        self.address = line.strip().removeprefix("listening on http://")
        wait_until("the coordinator", lambda: self.request("/v1/cluster").get("ready"))

    def start_agent(self, name, backend):
        options = ["--backend", backend, "--server", f"http://{self.address}", "--slots", "32"]
        options += ["--cpus", "8", "--memory-mib", "8192", "--image-gc-high", "100"]
        self.start_process("agent", name, options)

        def is_up():
            agents = self.request("/v1/cluster").get("agents", [])
            return any(agent["name"] == name and agent["state"] == "up" for agent in agents)

        wait_until(f"the agent {name}", is_up)

    def stop_process(self, name):
        process = self.processes.pop(name)
        process.terminate()
        try:
            process.wait(30)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    def stop(self):
        for name in sorted(self.processes, key=lambda name: name == "c1"):
            self.stop_process(name)

    def tenon(self, *args, env=None):
        env = env or {"TENON_SERVER": f"http://{self.address}"}
        result = subprocess.run(
            [self.program, *args],
            env=self.env | env,
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
        assert result.returncode == 0, f"tenon {args}: {result.stderr}"
        return result.stdout

    def request(self, path, body=None, headers=None):
        """Sends a GET request, or a POST request if there is a body."""
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_SECONDS)
        with contextlib.closing(connection):
            if body is None:
                connection.request("GET", path)
            else:
                headers = {"Content-Type": "application/json"} | (headers or {})
                connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            content = json.load(response)
        if 400 <= response.status < 500:
            raise RefusedError(content)
        assert response.status < 300, content
        return content

    def submit(self, *documents, flags=None, **fields):
        """Submits objects or YAML texts, and returns the ID of the run."""
        texts = [text if isinstance(text, str) else json.dumps(text) for text in documents]
        body = {"manifest": "\n---\n".join(texts), "featureFlags": flags or {}, **fields}
        return self.request("/v1/runs", body)["run"]["id"]

    def get_run(self, run):
        return self.request(f"/v1/runs/{run}")

    def wait(self, run, status=None):
        """Waits for the end of a run, checks its status if one is given, and returns the run."""
        wait_until(f"the end of {run}", lambda: self.get_run(run).get("endedAt"))
        ended = self.get_run(run)
        assert status in (None, ended["status"]), f"expected the status {status}: {ended}"
        return ended

    def run(self, *documents, status="succeeded", **fields):
        return self.wait(self.submit(*documents, **fields), status)["id"]

    def wait_for_event(self, run, kind, task):
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_SECONDS)
        with contextlib.closing(connection):
            connection.request("GET", f"/v1/runs/{run}/events?follow=true&kind={kind}")
            events = (json.loads(line) for line in connection.getresponse() if line.strip())
            assert any(event.get("task") == task for event in events), self.get_run(run)

    def get_events(self, run, kind):
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_SECONDS)
        with contextlib.closing(connection):
            connection.request("GET", f"/v1/runs/{run}/events?kind={kind}")
            return [json.loads(line) for line in connection.getresponse() if line.strip()]

    def approve(self, run):
        """Approves the task `gate` as soon as it has started."""
        self.wait_for_event(run, "task-start", "gate")
        self.tenon("runs", "approve", run, "--task", "gate", "--message", "looks good")

    def cancel(self, run):
        self.tenon("runs", "cancel", run, "--mode", "Cancelled")
        return self.wait(run)
