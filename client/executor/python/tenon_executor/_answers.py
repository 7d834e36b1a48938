"""The responses of an executor, and their conversion to protobuf messages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from . import executors_pb2 as pb

MAX_STATE_BYTES = 64 << 10
"""The maximum size of the state that a coordinator stores for an attempt."""


@dataclass(frozen=True)
class _AttemptStatus:
    message: str = ""
    """A message for users: what the task does or waits for, or why it has failed."""
    reason: str = field(default="", kw_only=True)
    """A reason for programs, in CamelCase."""
    state: bytes | None = field(default=None, kw_only=True)
    """Data of at most 64 KiB that the next call receives. None keeps the current state."""
    check_after: float = field(default=0, kw_only=True)
    """The seconds until the next call. With 0, the coordinator decides."""
    lines: Sequence[str] = field(default=(), kw_only=True)
    """New lines for the log of the run. They follow the first `Task.lines` lines."""


@dataclass(frozen=True)
class NotReady(_AttemptStatus):
    """The task cannot start yet. The coordinator calls `start` again, without using a retry."""


@dataclass(frozen=True)
class Running(_AttemptStatus):
    """The task is in progress."""


@dataclass(frozen=True)
class Succeeded(_AttemptStatus):
    """The task has succeeded."""

    results: Mapping[str, str] = field(default_factory=dict, kw_only=True)


@dataclass(frozen=True)
class Failed(_AttemptStatus):
    """The task has failed. If `for_good` is set, it is not retried."""

    for_good: bool = field(default=False, kw_only=True)


@dataclass(frozen=True)
class Gone:
    """The task has stopped, and its resources are removed."""


@dataclass(frozen=True)
class NotYet:
    """The task is still stopping. The coordinator repeats the call."""

    message: str = ""
    check_after: float = 0


Answer = NotReady | Running | Succeeded | Failed
Ended = Gone | NotYet


def encode_answer(answer: Answer, attempt: pb.Attempt, newer_by: int = 0) -> pb.Answer:
    """Converts a response to its message. The version only increases if something has changed."""
    state = attempt.state if answer.state is None else answer.state
    if len(state) > MAX_STATE_BYTES:
        raise ValueError(f"the state has {len(state)} bytes, but the limit is {MAX_STATE_BYTES}")
    message = pb.Answer(
        reason=answer.reason or type(answer).__name__,
        message=answer.message,
        state=state,
        check_after_ms=_millis(answer.check_after),
    )
    match answer:
        case NotReady():
            message.phase = pb.PHASE_NOT_READY
        case Running():
            message.phase = pb.PHASE_RUNNING
        case Succeeded(results=results):
            message.phase = pb.PHASE_SUCCEEDED
            message.results.update(results)
        case Failed(for_good=for_good):
            message.phase = pb.PHASE_FAILED_FOR_GOOD if for_good else pb.PHASE_FAILED
    if answer.lines:
        setattr(message.output, "from", attempt.lines)
        message.output.lines.extend(answer.lines)
    is_new = message.phase != attempt.phase or state != attempt.state
    message.version = attempt.version + max(newer_by, int(is_new))
    return message


def encode_ended(ended: Ended, attempt: pb.Attempt) -> pb.Answer:
    """Converts the response of `kill` or `finalize` to its message."""
    match ended:
        case NotYet(message=text, check_after=after):
            return encode_answer(Running(text, reason="Ending", check_after=after), attempt)
        case Gone():
            return pb.Answer(phase=pb.PHASE_GONE, version=attempt.version + 1)


def encode_executor_error(text: str) -> pb.Answer:
    """Returns the message for an error of the executor itself. The coordinator repeats the call."""
    return pb.Answer(reason="ExecutorFailed", message=text, system_failure=True)


def _millis(seconds: float) -> int:
    # Round small values up, because 0 lets the coordinator decide.
    return max(int(seconds * 1000), int(seconds > 0))
