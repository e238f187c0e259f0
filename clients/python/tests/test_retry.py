"""Tests sequences of failures that a real cluster cannot produce on demand."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest
from google.protobuf.message import Message

import lianadb
from lianadb import pb, rpc
from lianadb._call import Call
from lianadb._errors import Code, invalid, new_error, unavailable
from lianadb._session import MAX_TOKEN_BYTES, Tracker
from lianadb._transport import Transport


class Script(Transport):
    """Returns the given results in order, and records the requests."""

    def __init__(self, *results: Message | lianadb.LianaError | None) -> None:
        self.client = lianadb.Client("127.0.0.1:1")
        super().__init__(self.client._transport.pool)
        self.client._transport = self
        self.results = list(results)
        self.requests: list[Any] = []

    def send(self, method: rpc.Method[Any, Any], request: bytes, call: Call, multiplex: bool = True) -> object:
        self.requests.append(method.request.FromString(request))
        result = self.results.pop(0)
        return result.SerializeToString() if isinstance(result, Message) else result


def rejection(reason: str, **metadata: str) -> lianadb.LianaError:
    return new_error("rejected", reason, Code.FAILED_PRECONDITION, metadata)


def outcomes(*values: pb.Outcome) -> pb.MutateEdgesResponse:
    failed = [i for i, value in enumerate(values) if value == pb.FAILED]
    errors = [pb.ItemError(index=i, reason="NO_LEADER", retryable=True) for i in failed]
    return pb.MutateEdgesResponse(outcomes=values, errors=errors)


def likes(*users: int) -> list[lianadb.Mutation]:
    return [lianadb.Mutation("add", ("user", user), "like", "note:1") for user in users]


def test_retry_keeps_the_sequence_and_reports_its_age() -> None:
    script = Script(unavailable("lost"), None, pb.IncrByResponse(), pb.IncrByResponse())
    script.client.incr_by(key="k")
    script.client.incr_by(key="k")
    writers = [request.writer for request in script.requests]
    assert [(w.sequence, w.age_millis > 0) for w in writers] == [(1, False), (1, True), (1, True), (2, False)]
    assert len({(w.id_high, w.id_low) for w in writers}) == 1


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (unavailable("lost"), rejection("VERTEX_HIDDEN"), lianadb.OutcomeUnknownError),
        (unavailable("lost"), rejection("QUOTA_EXCEEDED"), lianadb.QuotaExceededError),
        (unavailable("refused", sent=False), rejection("VERTEX_HIDDEN"), lianadb.VertexInactiveError),
        (rejection("INVERSE_PENDING"), rejection("VERTEX_HIDDEN"), lianadb.InversePendingError),
        (unavailable("lost"), invalid("token", "damaged"), lianadb.OutcomeUnknownError),
    ],
)
def test_error_covers_all_attempts(first: lianadb.LianaError, second: lianadb.LianaError, expected: Any) -> None:
    with pytest.raises(expected):
        Script(first, second).client.session("cookie").add_edge("user:1", "like", "note:1")


@pytest.mark.parametrize("code", [Code.UNKNOWN, Code.INTERNAL])
def test_interrupted_response_is_retried(code: Code) -> None:
    """gRPC reports these codes without details if a node dies behind a proxy during a response."""
    requests = list[bytes]()

    def respond(request: bytes, context: Any) -> Any:
        requests.append(request)
        if len(requests) % 2:
            context.abort(code, "Stream removed")
        yield b""

    server = grpc.server(ThreadPoolExecutor())
    handler: Any = grpc.unary_stream_rpc_method_handler(respond)
    for service, method in (("liana.v1.Counters", "IncrBy"), ("liana.v1.Changes", "Watch")):
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service, {method: handler})])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        with lianadb.Client(f"127.0.0.1:{port}") as client:
            client.incr_by(key="k")
            assert len(list(client.watch(until_caught_up=True))) == 1
    finally:
        server.stop(None).wait()


def test_batch_keeps_earlier_results() -> None:
    script = Script(outcomes(pb.CHANGED, pb.FAILED), outcomes(pb.FAILED, pb.UNCHANGED))
    assert [result.changed for result in script.client.mutate_edges(likes(1, 2))] == [True, False]
    assert script.requests[0].mutations == script.requests[1].mutations


def test_batch_keeps_the_quota_of_each_item() -> None:
    first = outcomes(pb.CHANGED, pb.INVERSE_PENDING, pb.FAILED)
    for i in (0, 1):
        first.quotas[i].CopyFrom(pb.QuotaStatus(remaining=2, reset_at=7))
    last = outcomes(pb.FAILED, pb.FAILED, pb.CHANGED)
    with pytest.raises(lianadb.BatchError) as caught:
        Script(first, last, rejection("FORBIDDEN")).client.mutate_edges(likes(1, 2, 3))
    results, errors = caught.value.results, caught.value.errors
    assert (results[0].quota.remaining, results[2].quota) == (2, None)
    assert errors[1].metadata == {"remaining": "2", "reset_at": "7"}


def test_empty_update_mask_is_not_sent() -> None:
    with pytest.raises(lianadb.InvalidError, match="update_mask"):
        Script().client.update_edge("user:1", "like", "note:1", update_mask=[])


def test_batch_is_not_reordered() -> None:
    with pytest.raises(lianadb.BatchError) as caught:
        Script(outcomes(pb.FAILED, pb.CHANGED)).client.mutate_edges(likes(1, 1))
    assert {i: type(error) for i, error in caught.value.errors.items()} == {0: lianadb.UnavailableError}


def test_session_replaces_a_damaged_token() -> None:
    pending = rejection("INVERSE_PENDING", token="pending")
    script = Script(invalid("token", "damaged"), pending, rejection("VERTEX_HIDDEN"))
    session = script.client.session("cookie")
    with pytest.raises(lianadb.InversePendingError):
        session.add_edge("user:1", "like", "note:1")
    assert [(r.token, r.writer.sequence) for r in script.requests] == [("cookie", 1), (".", 2), (".", 2)]
    assert session.token == "pending"


def test_tracker() -> None:
    assert Tracker("a;b").state[0] == Tracker("a" * (MAX_TOKEN_BYTES + 1)).state[0] == ""
    tracker = Tracker("a")
    sent = tracker.state[1]
    tracker.update(sent, "b")
    tracker.update(sent, "c")
    assert tracker.state[0] == "b.c"
    for letter in "def":
        tracker.update(sent, letter * 1000)
    assert tracker.state[0] == "f" * 1000 + ".~"
    tracker.update(tracker.state[1], "g")
    assert tracker.state[0] == "g"
