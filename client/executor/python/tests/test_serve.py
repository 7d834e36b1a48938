"""Tests of an executor that is connected to coordinators."""

import os
import subprocess
import sys
import threading
import time
import unittest
from collections.abc import Mapping

from tenon_executor import (
    Answer,
    Cluster,
    Ended,
    Executor,
    Failed,
    Gone,
    NotYet,
    Refused,
    Running,
    Succeeded,
    Task,
    serve,
)
from tenon_executor import executors_pb2 as pb

from .coordinator import TIMEOUT, Coordinator, attempt


class Greeting(Executor):
    """An executor whose task succeeds at the first check."""

    def __init__(self) -> None:
        self.begun = threading.Event()
        self.may_go_on = threading.Event()
        self.may_go_on.set()
        self.acting = 0
        self.most = 0

    def start(self, task: Task) -> Answer:
        self.acting += 1
        self.most = max(self.most, self.acting)
        self.begun.set()
        self.may_go_on.wait(TIMEOUT)
        self.acting -= 1
        return Running("greets", state=b"1", check_after=0.5, lines=["hm"])

    def check(self, task: Task) -> Answer:
        if task.params["who"] == "nobody":
            raise ValueError("whom?")
        if task.state == b"1":
            task.tell(Running("still", lines=["hm", "hm"]))
            return Succeeded(results={"text": f"Hello, {task.params['who']}!"})
        return Failed("too late", for_good=True)

    def kill(self, task: Task, reason: str) -> Ended:
        return NotYet("a moment", 1) if task.state else Gone()


class Serving:
    """An executor that runs in a background thread."""

    def __init__(self, *urls: str, executors: Mapping[str, Executor] | None = None) -> None:
        self.greeting = Greeting()
        self.stop = threading.Event()
        self.error: Exception | None = None
        self.thread = threading.Thread(target=self.run, args=(urls, executors), daemon=True)
        self.thread.start()

    def run(self, urls: list[str], executors: Mapping[str, Executor] | None) -> None:
        try:
            serve(
                "g",
                executors or {"example.com/v1/Greeting": self.greeting},
                cluster=Cluster(urls),
                stop=self.stop,
            )
        except Refused as error:
            self.error = error

    def end(self) -> None:
        self.stop.set()
        self.thread.join(TIMEOUT)
        assert not self.thread.is_alive()


class ServeTests(unittest.TestCase):
    def test_a_task_from_its_beginning_to_its_end(self) -> None:
        node = Coordinator()
        serving = Serving(node.url)
        hello = node.hellos.get(timeout=TIMEOUT)
        self.assertEqual((hello.name, hello.kinds[0].kind), ("g", "Greeting"))
        node.ask(pb.VERB_START, attempt(lines=4))
        begun = node.answer()
        self.assertEqual((begun.call, begun.phase, begun.version), (1, pb.PHASE_RUNNING, 1))
        self.assertEqual((begun.check_after_ms, getattr(begun.output, "from")), (500, 4))
        known = attempt(phase=begun.phase, version=1, state=b"1", lines=5)
        node.ask(pb.VERB_CHECK, known, 2)
        news, done = node.answer(), node.answer()
        self.assertEqual((news.call, news.attempt.key, news.version), (0, "a", 2))
        self.assertEqual(
            (done.phase, dict(done.results)), (pb.PHASE_SUCCEEDED, {"text": "Hello, you!"})
        )
        node.ask(pb.VERB_KILL, known, 3)
        self.assertEqual(node.answer().phase, pb.PHASE_RUNNING)
        node.ask(pb.VERB_KILL, attempt(), 4)
        self.assertEqual(node.answer().phase, pb.PHASE_GONE)
        node.ask(pb.VERB_FINALIZE, known, 5)
        self.assertEqual(node.answer().phase, pb.PHASE_GONE)
        serving.end()

    def test_it_finds_the_leader_and_the_next_one(self) -> None:
        one, other = Coordinator(), Coordinator()
        follower = Coordinator(leader=one.url)
        serving = Serving(follower.url, other.url)
        one.hellos.get(timeout=TIMEOUT)
        # The coordinator loses its leadership, and ends the session.
        one.leader = other.url
        one.calls.put(None)
        other.hellos.get(timeout=TIMEOUT)
        serving.end()

    def test_calls_for_one_attempt_do_not_overlap(self) -> None:
        node = Coordinator()
        serving = Serving(node.url)
        greeting = serving.greeting
        greeting.may_go_on.clear()
        for number in range(1, 5):
            node.ask(pb.VERB_START, attempt(), number)
        greeting.begun.wait(TIMEOUT)
        # A call whose timeout expires while it waits for another call is never executed.
        node.ask(pb.VERB_START, attempt(), 5, within=1)
        node.ask(pb.VERB_CHECK, attempt("b"), 6)
        self.assertEqual(node.answer().call, 6)
        time.sleep(0.002)
        greeting.may_go_on.set()
        self.assertEqual({node.answer().call for _ in range(4)}, {1, 2, 3, 4})
        self.assertEqual(greeting.most, 1)
        serving.end()

    def test_calls_in_progress_are_answered_before_shutdown(self) -> None:
        node = Coordinator()
        serving = Serving(node.url)
        serving.greeting.may_go_on.clear()
        node.ask(pb.VERB_START, attempt())
        serving.greeting.begun.wait(TIMEOUT)
        serving.stop.set()
        serving.greeting.may_go_on.set()
        self.assertEqual(node.answer().call, 1)
        serving.end()

    def test_a_process_exits_cleanly_after_repeated_signals(self) -> None:
        node = Coordinator()
        program = "from tests.test_serve import *; serve('p', {'a/v1/B': Greeting()})"
        variables = {**os.environ, "TENON_SERVER": node.url, "TENON_TOKEN": "", "TENON_CA": ""}
        with subprocess.Popen([sys.executable, "-c", program], env=variables) as process:
            node.hellos.get(timeout=TIMEOUT)
            late = time.monotonic() + TIMEOUT
            while process.poll() is None and time.monotonic() < late:
                process.terminate()
            self.assertEqual(process.wait(TIMEOUT), 0)

    def test_an_exception_is_an_error_of_the_executor(self) -> None:
        node = Coordinator()
        serving = Serving(node.url)
        known = attempt()
        known.object_json = known.object_json.replace("you", "nobody")
        with self.assertLogs("tenon_executor", "ERROR"):
            node.ask(pb.VERB_CHECK, known)
            answer = node.answer()
        self.assertTrue(answer.system_failure)
        self.assertEqual(answer.message, "ValueError: whom?")
        serving.end()


class InvalidInputTests(unittest.TestCase):
    def test_addresses(self) -> None:
        for servers, token, why in [
            ([], "", "no server is configured"),
            (["c1:7070"], "", "invalid server address"),
            (["http://c1:7070"], "tna_x", "requires an https:// address"),
        ]:
            with self.assertRaisesRegex(ValueError, why):
                Cluster(servers, token=token)

    def test_kinds(self) -> None:
        with self.assertRaisesRegex(ValueError, "example.com/v1/Greeting"):
            serve("g", {"Greeting": Greeting()}, cluster=Cluster(["http://127.0.0.1:1"]))

    def test_states_are_small(self) -> None:
        from tenon_executor._answers import encode_answer

        with self.assertRaisesRegex(ValueError, "65537 bytes"):
            encode_answer(Running(state=bytes(65537)), attempt())


if __name__ == "__main__":
    unittest.main()
