"""An executor for `kind: Script` of `example.com/v1`, which runs a shell script exactly once.

The script also runs only once if executors are killed. This program and `examples/script.rs` can
continue each other's tasks. The files of an attempt are in `jobs/KEY`. The running script holds the
lock file in this directory open as its standard input.
"""

import fcntl
import logging
import os
import shutil
import signal
import subprocess
from pathlib import Path

from tenon_executor import (
    Answer,
    Ended,
    Executor,
    Failed,
    Gone,
    NotYet,
    Running,
    Succeeded,
    Task,
    serve,
)

ONCE = 'echo $$ > new; mv new pid; sh -c "$1" > log 2>&1; echo $? > new; mv new exit'


class Script(Executor):
    """Runs a script."""

    def start(self, task: Task) -> Answer:
        """Starts the script, unless an earlier call has started it."""
        job = Path("jobs", task.key)
        job.mkdir(parents=True, exist_ok=True)
        goes_on = Running("the script runs", check_after=0.2)
        with open(job / "lock", "w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return goes_on
            if (job / "exit").exists():
                log = (job / "log").read_text()
                has_failed = (job / "exit").read_text().strip() != "0"
                return Failed(log) if has_failed else Succeeded(results={"log": log.strip()})
            if (job / "pid").exists():
                return Failed("the script was killed")
            command = ["sh", "-c", ONCE, "once", task.params["script"]]
            subprocess.Popen(command, cwd=job, stdin=lock, start_new_session=True)
            return goes_on

    def kill(self, task: Task, reason: str) -> Ended:
        """Kills the script and all of its child processes."""
        job = Path("jobs", task.key)
        if not job.exists():
            return Gone()
        with open(job / "lock", "w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return Gone()
            except BlockingIOError:
                os.killpg(int((job / "pid").read_text()), signal.SIGKILL)
                return NotYet("the script ends")

    def finalize(self, task: Task) -> Ended:
        """Removes the files of the attempt."""
        shutil.rmtree(Path("jobs", task.key), ignore_errors=True)
        return Gone()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    serve("scripts in Python", {"example.com/v1/Script": Script()})
