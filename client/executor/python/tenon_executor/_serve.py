"""Connects an executor to the leader of a cluster, answers its calls, and reconnects."""

from __future__ import annotations

import atexit
import logging
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from queue import SimpleQueue
from typing import Any

import grpc

from . import executors_pb2 as pb
from ._answers import Answer, encode_answer, encode_ended, encode_executor_error
from ._cluster import Cluster
from ._route import Route
from ._task import Executor, decode_task

WELCOME_TIMEOUT, SHUTDOWN_TIMEOUT, FLUSH_TIMEOUT = 5.0, 10.0, 1.0
"""Timeouts in seconds: to open a session, to finish calls at shutdown, and to send their responses."""
PERMANENT_ERRORS = ("conflict", "denied", "invalid", "unauthenticated")
"""The categories of error codes for which neither a retry nor another coordinator can help."""

MONOTONIC_EPOCH = time.time() - time.monotonic()
"""The time at which the monotonic clock started, in seconds since 1970. The wall clock can jump."""

log = logging.getLogger("tenon_executor")


class Refused(Exception):
    """The cluster has rejected this executor, and a retry cannot help."""


def serve(
    name: str,
    executors: Mapping[str, Executor],
    *,
    cluster: Cluster | None = None,
    parallel: int = 16,
    stop: threading.Event | None = None,
) -> None:
    """Executes custom tasks for a cluster until SIGTERM or Ctrl-C arrives, or `stop` is set.

    The keys of `executors` consist of the `apiVersion` and the `kind`, for example
    `{"example.com/v1/Greeting": Greeting()}`. A second process replaces the first if it has the
    same `name`, and a token for the same namespaces. `parallel` limits the concurrent calls.
    """
    service = _Service(name, executors, parallel)
    cluster = cluster or Cluster.from_environment()
    stopping = threading.Event()
    # Unlike an Event, a SimpleQueue is safe to use in nested signal handlers.
    woken: SimpleQueue[None] = SimpleQueue()
    if threading.current_thread() is threading.main_thread():
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: woken.put(None))
            # Python resets the handler at exit, so a second signal would then kill the process.
            atexit.register(signal.signal, number, signal.SIG_IGN)
    failures: list[Exception] = []

    def connect() -> None:
        try:
            service.connect(cluster, stopping)
        except Exception as error:
            failures.append(error)
        woken.put(None)

    def listen(stop: threading.Event) -> None:
        stop.wait()
        woken.put(None)

    if stop is not None:
        threading.Thread(target=listen, args=(stop,), daemon=True).start()
    connector = threading.Thread(target=connect, name="connect", daemon=True)
    connector.start()
    woken.get()
    stopping.set()
    connector.join(SHUTDOWN_TIMEOUT + 2 * FLUSH_TIMEOUT)
    if failures:
        raise failures[0]


class _AttemptLocks:
    """One lock for each attempt, so that a repeated call waits until the first call has returned."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._locks: dict[str, threading.Lock] = {}
        self._users: Counter[str] = Counter()

    def acquire(self, key: str, within: float) -> bool:
        with self._lock:
            lock = self._locks.setdefault(key, threading.Lock())
            self._users[key] += 1
        if lock.acquire(timeout=within or -1):
            return True
        self._leave(key)
        return False

    def release(self, key: str) -> None:
        self._locks[key].release()
        self._leave(key)

    def _leave(self, key: str) -> None:
        with self._lock:
            self._users[key] -= 1
            if not self._users[key]:
                del self._users[key], self._locks[key]


class _Session:
    """The outgoing messages of a session with one coordinator."""

    def __init__(self) -> None:
        self._queue: SimpleQueue[pb.ExecutorMessage | None] = SimpleQueue()
        self.is_open = True

    def send(self, message: pb.ExecutorMessage) -> bool:
        self._queue.put(message)
        return self.is_open

    def end(self) -> None:
        self.is_open = False
        self._queue.put(None)

    def __iter__(self) -> Iterator[pb.ExecutorMessage]:
        return iter(self._queue.get, None)


class _Service:
    def __init__(self, name: str, executors: Mapping[str, Executor], parallel: int) -> None:
        self.executors = dict(executors)
        kinds = [it.rsplit("/", 1) for it in executors]
        if any(len(kind) != 2 or "/" not in kind[0] for kind in kinds):
            raise ValueError(
                "name each executor by apiVersion and kind, like example.com/v1/Greeting"
            )
        self.hello = pb.Hello(
            name=name,
            kinds=[pb.Kind(api_version=version, kind=kind) for version, kind in kinds],
            parallel=parallel,
            software="tenon-executor 0.1.0 (Python)",
        )
        self.locks = _AttemptLocks()
        self.session = _Session()
        self.calls: set[threading.Thread] = set()

    def connect(self, cluster: Cluster, stopping: threading.Event) -> None:
        """Opens a new session whenever the previous one ends, until `stopping` is set."""
        route = Route(list(cluster.servers))
        has_warned = False
        while not stopping.is_set():
            url, pause = route.next_try()
            if stopping.wait(pause):
                return
            was_welcome, leader = False, ""
            try:
                was_welcome = self.run_session(cluster, url, stopping)
                why = "the coordinator has closed the session"
            except _SessionError as lost:
                was_welcome, leader, why = lost.was_welcome, lost.leader, lost.why
                if lost.code.split("/")[0] in PERMANENT_ERRORS:
                    raise Refused(f"{lost.why} [{lost.code}]") from None
            except OSError as error:
                why = str(error)
            if stopping.is_set():
                return
            if was_welcome:
                route.worked(url)
                has_warned = False
            route.failed(url, leader)
            # A redirect to the leader needs no warning.
            if not has_warned and not leader:
                has_warned = True
                log.warning("%s: %s; trying again", url, why)

    def run_session(self, cluster: Cluster, url: str, stopping: threading.Event) -> bool:
        """Runs one session. Returns whether the coordinator has accepted this executor."""
        session = self.session = _Session()
        self.hello.said_at_ms = int((MONOTONIC_EPOCH + time.monotonic()) * 1000)
        session.send(pb.ExecutorMessage(hello=self.hello))
        was_welcome = False
        with cluster.channel(url) as channel:
            method = channel.stream_stream(
                "/tenon.executor.v1.Executors/Serve",
                request_serializer=pb.ExecutorMessage.SerializeToString,
                response_deserializer=pb.CoordinatorMessage.FromString,
            )
            stream = method(iter(session), metadata=cluster.metadata())
            welcome_timer = threading.Timer(WELCOME_TIMEOUT, stream.cancel)
            welcome_timer.daemon = True
            welcome_timer.start()
            ended = threading.Event()
            closer = threading.Thread(
                target=self.close_on_shutdown, args=(session, stream, stopping, ended), daemon=True
            )
            closer.start()
            try:
                for message in stream:
                    if message.HasField("welcome"):
                        welcome_timer.cancel()
                        was_welcome = True
                        log.info("connected to %s at %s", message.welcome.node_name, url)
                    elif message.HasField("call") and not stopping.is_set():
                        self.start_call(message.call, session)
            except grpc.RpcError as error:
                raise _SessionError(error, was_welcome) from None
            finally:
                welcome_timer.cancel()
                session.end()
                ended.set()
        return was_welcome

    def close_on_shutdown(
        self, session: _Session, stream: Any, stopping: threading.Event, ended: threading.Event
    ) -> None:
        """Closes the session at shutdown, after the calls in progress have been answered."""
        while not stopping.wait(0.5):
            if ended.is_set():
                return
        until = time.monotonic() + SHUTDOWN_TIMEOUT
        for call in list(self.calls):
            call.join(max(0.0, until - time.monotonic()))
        session.end()
        ended.wait(FLUSH_TIMEOUT)
        stream.cancel()

    def start_call(self, call: pb.Call, session: _Session) -> None:
        """Answers a call in a new thread."""

        def work() -> None:
            try:
                answer = self.answer(call, session)
                if answer is not None:
                    answer.call = call.id
                    session.send(pb.ExecutorMessage(answer=answer))
            finally:
                self.calls.discard(threading.current_thread())

        thread = threading.Thread(target=work, name=f"call {call.id}", daemon=True)
        self.calls.add(thread)
        thread.start()

    def answer(self, call: pb.Call, session: _Session) -> pb.Answer | None:
        """Returns the response to a call, or None if the coordinator no longer waits for it."""
        key, within = call.attempt.key, call.answer_within_ms / 1000
        if not self.locks.acquire(key, within):
            return None
        try:
            # After the session has closed, another executor may own the attempt.
            return self.call_executor(call, within) if session.is_open else None
        except Exception as error:
            log.exception("%s of %s", pb.Verb.Name(call.verb), key)
            return encode_executor_error(f"{type(error).__name__}: {error}")
        finally:
            self.locks.release(key)

    def call_executor(self, call: pb.Call, within: float) -> pb.Answer:
        """Calls the method of the executor that the coordinator has requested."""
        attempt = call.attempt
        counts = Counter[str]()

        def tell(answer: Answer) -> bool:
            counts["updates"] += 1
            seen = pb.Attempt()
            seen.CopyFrom(attempt)
            seen.lines += counts["lines"]
            counts["lines"] += len(answer.lines)
            message = encode_answer(answer, seen, counts["updates"])
            for large in ("object_json", "decisions", "state"):
                seen.ClearField(large)
            message.attempt.CopyFrom(seen)
            return self.session.send(pb.ExecutorMessage(answer=message))

        task = decode_task(attempt, within, tell)
        reference = (
            task.object["spec"].get("customRef") or task.object["spec"].get("customSpec") or {}
        )
        kind = f"{reference.get('apiVersion')}/{reference.get('kind')}"
        executor = self.executors.get(kind)
        if executor is None:
            return encode_executor_error(f"executor {self.hello.name} does not support {kind}")
        match call.verb:
            case pb.VERB_START:
                return encode_answer(executor.start(task), attempt)
            case pb.VERB_CHECK:
                return encode_answer(executor.check(task), attempt)
            case pb.VERB_KILL:
                return encode_ended(executor.kill(task, call.reason), attempt)
            case pb.VERB_FINALIZE:
                return encode_ended(executor.finalize(task), attempt)
        return encode_executor_error(
            "this executor does not support the call; upgrade tenon-executor"
        )


class _SessionError(Exception):
    """The reason why a session has ended, from the status of its gRPC call."""

    def __init__(self, error: Any, was_welcome: bool) -> None:
        keys = {key: str(value) for key, value in error.trailing_metadata() or ()}
        self.was_welcome = was_welcome
        self.code = keys.get("tenon-code", "")
        self.leader = keys.get("tenon-leader", "")
        self.why = str(error.details())
        super().__init__(self.why)
