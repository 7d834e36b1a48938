"""A coordinator that a test controls. It listens on a free port."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from queue import Queue
from typing import Any

import grpc

from tenon_executor import executors_pb2 as pb

TIMEOUT = 20.0
"""The timeout for each operation of a test, in seconds."""


def attempt(key: str = "a", **more: Any) -> pb.Attempt:
    """Returns an attempt of the custom task Greeting."""
    reference = {"apiVersion": "example.com/v1", "kind": "Greeting"}
    spec = {"customRef": reference, "params": [{"name": "who", "value": "you"}]}
    return pb.Attempt(key=key, number=1, object_json=json.dumps({"spec": spec}), **more)


class Coordinator(grpc.GenericRpcHandler):  # type: ignore[misc]
    """Accepts sessions, or redirects them if `leader` is set."""

    def __init__(self, leader: str = "") -> None:
        self.leader = leader
        self.hellos: Queue[pb.Hello] = Queue()
        self.answers: Queue[pb.Answer] = Queue()
        self.calls: Queue[pb.Call | None] = Queue()
        self.server = grpc.server(ThreadPoolExecutor(8), handlers=[self])
        self.url = f"http://127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def service(self, handler_call_details: Any) -> Any:
        """Returns the handler for the only gRPC method."""
        assert handler_call_details.method == "/tenon.executor.v1.Executors/Serve"
        return grpc.stream_stream_rpc_method_handler(
            self.serve,
            request_deserializer=pb.ExecutorMessage.FromString,
            response_serializer=pb.CoordinatorMessage.SerializeToString,
        )

    def serve(self, messages: Iterator[pb.ExecutorMessage], context: Any) -> Iterator[Any]:
        """Runs one session, which ends when None is put into `calls`."""
        if self.leader:
            context.set_trailing_metadata(
                [("tenon-code", "unavailable/not-leader"), ("tenon-leader", self.leader)]
            )
            context.abort(grpc.StatusCode.UNAVAILABLE, "this node is not the leader")
        self.hellos.put(next(messages).hello)
        reader = ThreadPoolExecutor(1)
        reader.submit(self.listen, messages)
        yield pb.CoordinatorMessage(welcome=pb.Welcome(node_name="c1"))
        while (call := self.calls.get()) is not None:
            yield pb.CoordinatorMessage(call=call)

    def listen(self, messages: Iterator[pb.ExecutorMessage]) -> None:
        """Collects the responses of the executor. Ends the session when the executor closes it."""
        try:
            for message in messages:
                self.answers.put(message.answer)
        finally:
            self.calls.put(None)

    def ask(self, verb: pb.Verb, known: pb.Attempt, number: int = 1, within: int = 0) -> None:
        """Calls the executor."""
        self.calls.put(pb.Call(id=number, verb=verb, attempt=known, answer_within_ms=within))

    def answer(self) -> pb.Answer:
        """Returns the next response of the executor."""
        return self.answers.get(timeout=TIMEOUT)

    def wait(self, of: Callable[[], Any]) -> Any:
        """Calls a blocking function with a timeout."""
        return ThreadPoolExecutor(1).submit(of).result(TIMEOUT)
