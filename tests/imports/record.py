#!/usr/bin/env python3
"""Runs the cases of this folder with act or gitlab-ci-local, and updates their `recorded` lines."""

import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

TIMEOUT_SECONDS = 120
ACT = (
    "act pull_request --json -P ubuntu-latest=-self-hosted --action-offline-mode --pull=false"
    " --artifact-server-addr 127.0.0.1 --cache-server-addr 127.0.0.1"
    " --artifact-server-path ../artifacts --cache-server-path ../cache"
)
GITLAB_CI_LOCAL = "gitlab-ci-local --shell-isolation --no-color --json-schema-validation=false"
GIT = (
    "git init -q -b local . && git add -A && git remote add origin https://localhost/a/b.git"
    " && git -c user.name=test -c user.email=test@example.invalid commit -qm Change"
)


def write_project(case: str, directory: Path) -> None:
    """Writes the files of a case, and commits them."""
    for section in case.split("\n-- ")[1:]:
        name, _, content = section.partition("\n")
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content.rstrip("\n") + "\n")
    subprocess.run(["sh", "-c", GIT], cwd=directory, check=True)


def run_tool(case: str, is_github: bool) -> str:
    """Returns the result of a case, followed by the sorted marker lines that it has printed."""
    with tempfile.TemporaryDirectory() as home:
        directory = Path(home, "project")
        write_project(case, directory)
        command = f"{ACT} {os.environ.get('ACT_OPTIONS', '')}" if is_github else GITLAB_CI_LOCAL
        script = f"ip link set lo up && exec {shlex.join(shlex.split(command))}"
        process = subprocess.run(
            ["unshare", "--net", "sh", "-c", script],
            cwd=directory,
            env={"PATH": os.environ["PATH"], "HOME": home},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    if os.environ.get("VERBOSE"):
        print(process.stdout, process.stderr)
    lines = process.stdout.splitlines()
    if is_github:
        entries = [json.loads(line) for line in lines if line.startswith("{")]
        printed = [entry["msg"].rstrip() for entry in entries if entry.get("raw_output")]
    else:
        # The summary repeats the output of failed jobs with an indentation.
        printed = [line.partition(" > ")[2] for line in lines if not line.startswith(" ")]
    markers = sorted(line for line in printed if line.startswith("@"))
    return " ".join(["green" if process.returncode == 0 else "red", *markers])


def record(path: Path, selected: list[str]) -> None:
    """Updates the selected cases of a file, or all of them if none is selected."""
    cases = re.split(r"^(?=== )", path.read_text(), flags=re.MULTILINE)
    for index, case in enumerate(cases):
        name = case.partition("\n")[0].removeprefix("== ")
        old = re.search(r"^recorded:.*", case, flags=re.MULTILINE)
        if old and (not selected or name in selected):
            result = run_tool(case, path.name.startswith("github"))
            print(f"{name}: {result}", flush=True)
            cases[index] = f"{case[: old.start()]}recorded: {result}{case[old.end() :]}"
    path.write_text("".join(cases))


if __name__ == "__main__":
    record(Path(sys.argv[1]), sys.argv[2:])
