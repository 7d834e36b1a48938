"""The interface of an executor, and the attempt of a custom task that each call receives."""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from . import executors_pb2 as pb
from ._answers import Answer, Ended, Gone


@dataclass(frozen=True)
class Decision:
    """A decision that a user has made with `tenon runs approve` or `tenon runs reject`."""

    by: str
    roles: Sequence[str]
    time_ms: int
    approved: bool
    message: str


@dataclass(frozen=True)
class Task:
    """One attempt of a custom task."""

    run_id: str
    """The ID of the run that contains the task."""
    custom_run: str
    """The name of the CustomRun, which is unique in the run."""
    number: int
    """The number of the attempt, starting at 1. Each retry has the next number."""
    key: str
    """A unique name of the attempt, of letters, digits and dashes. Use it to name your resources."""
    object: dict[str, Any]
    """The CustomRun object (tekton.dev/v1beta1), with all variables replaced."""
    state: bytes
    """The state from the previous response of the executor."""
    has_begun: bool
    """Whether the coordinator has already stored a `Running` response for this attempt."""
    started_ms: int
    """The start time of the attempt, in milliseconds since 1970."""
    deadline_ms: int | None
    """The deadline of the attempt, in milliseconds since 1970. None if it has no timeout."""
    lines: int
    """The number of log lines that the coordinator has stored for this attempt."""
    decisions: Sequence[Decision]
    """The approvals and rejections by users, the oldest first."""
    answer_within: float
    """The timeout for this call in seconds. 0 means no timeout."""
    tell: Callable[[Answer], bool] = field(compare=False, repr=False)
    """Reports a status before the next call. Returns False if no coordinator is connected."""

    @property
    def params(self) -> dict[str, Any]:
        """The params of the task. Each value is a string, a list or a dictionary of strings."""
        return {it["name"]: it["value"] for it in self.object["spec"].get("params") or []}

    @property
    def spec(self) -> Any:
        """The `spec` of an embedded `taskSpec`, or None if the task has a `taskRef`."""
        return (self.object["spec"].get("customSpec") or {}).get("spec")

    @property
    def name(self) -> str:
        """The name in the `taskRef`, or an empty string if it has none."""
        return str((self.object["spec"].get("customRef") or {}).get("name") or "")


def decode_task(attempt: pb.Attempt, answer_within: float, tell: Callable[[Answer], bool]) -> Task:
    """Converts the protobuf message of an attempt to a `Task`."""
    return Task(
        run_id=attempt.run_id,
        custom_run=attempt.custom_run,
        number=attempt.number,
        key=attempt.key,
        object=json.loads(attempt.object_json),
        state=attempt.state,
        has_begun=attempt.phase == pb.PHASE_RUNNING,
        started_ms=attempt.started_ms,
        deadline_ms=attempt.deadline_ms if attempt.HasField("deadline_ms") else None,
        lines=attempt.lines,
        decisions=[
            Decision(it.by, list(it.roles), it.time_ms, it.approved, it.message)
            for it in attempt.decisions
        ],
        answer_within=answer_within,
        tell=tell,
    )


class Executor(ABC):
    """Executes one kind of custom task.

    Each method must be idempotent, because the coordinator repeats a call if its response is lost.
    Name your resources after `Task.key`, so that a repeated call finds them. Calls for one attempt
    never overlap within a process.

    A call must return within `Task.answer_within` seconds. Start longer work in one call, and check
    it in later calls. An exception counts as an error of the executor, not of the task, and the
    coordinator repeats the call.
    """

    @abstractmethod
    def start(self, task: Task) -> Answer:
        """Starts the attempt, unless an earlier call has already started it."""

    def check(self, task: Task) -> Answer:
        """Returns the status of the attempt. By default, calls `start`."""
        return self.start(task)

    @abstractmethod
    def kill(self, task: Task, reason: str) -> Ended:
        """Stops the attempt, which may not have started. Is repeated until it returns `Gone`."""

    def finalize(self, task: Task) -> Ended:
        """Removes the resources of an ended attempt. Is called before the next attempt starts."""
        return Gone()
