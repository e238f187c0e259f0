"""Tests what the conformance suite cannot see, against a real server."""

import asyncio
import os
import pickle
import signal
import socket
import time
from collections.abc import AsyncGenerator, Callable, Generator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, assert_type

import pytest

import lianadb
from lianadb import pb, rpc
from lianadb._call import Call
from lianadb._mux import Multiplexer
from lianadb._transport import AsyncTransport
from lianadb.testing import Server
from lianadb.v1 import counters_pb2, graph_pb2

if TYPE_CHECKING:
    async def check_types(client: lianadb.Client, async_client: lianadb.AsyncClient) -> None:
        assert_type(client.session().has_edge("user:1", "like", "note:1"), bool)
        assert_type(await async_client.session().toggle_edge("user:1", "like", "note:1"), lianadb.ToggleResult)
        assert_type(client.edges("user:1", "like"), Generator[lianadb.Edge])
        assert_type(async_client.watch(), AsyncGenerator[lianadb.ChangeBatch])
        assert_type(await async_client.call(rpc.HideVertex, pb.HideVertexRequest()), pb.VertexJob)
        client.add_edge("user:1", "like", 7)  # type: ignore[arg-type]
        async_client.has_edge("user:1", "like", "note:1")  # type: ignore[unused-coroutine]


def test_every_application_method_is_listed() -> None:
    services = [*graph_pb2.DESCRIPTOR.services_by_name.values(), *counters_pb2.DESCRIPTOR.services_by_name.values()]
    declared = {
        (f"/{service.full_name}/{m.name}", m.input_type.name, m.output_type.name)
        for service in services
        for m in service.methods
        if not m.client_streaming
    }
    methods = [m for m in vars(rpc).values() if isinstance(m, rpc.Method)]
    assert {(m.path, m.request.__name__, m.response.__name__) for m in methods} == declared
    assert all(m.write == ("writer" in m.request.DESCRIPTOR.fields_by_name) for m in methods)


@pytest.mark.parametrize(
    ("field", "action"),
    [
        ("addrs", lambda c: lianadb.Client([])),
        ("addrs[1]", lambda c: lianadb.Client(["a:1", "https://user:secret@a:1"])),
        ("api_key", lambda c: lianadb.Client("192.0.2.1:7400", api_key="secret")),
        ("api_key", lambda c: lianadb.Client("127.0.0.1:1", api_key="secret\n")),
        ("tls", lambda c: lianadb.Client("127.0.0.1:1", tls=lianadb.TLS(key=b"secret"))),
        ("timeout", lambda c: c.with_timeout(0)),
        ("token", lambda c: c.token),
        ("src", lambda c: c.has_edge("42", "like", "note:1")),
        ("dst", lambda c: c.has_edge("user:1", "like", ("note", 2.0**60))),
        ("ids", lambda c: c.get_vertices("note", [1, True])),
        ("ids", lambda c: c.get_vertices("note", "123")),
        ("labels", lambda c: c.add_edge("user:1", "like", "note:1", labels="heart")),
        ("time", lambda c: c.add_edge("user:1", "like", "note:1", time=datetime(2024, 1, 1))),
        ("time", lambda c: c.add_edge("user:1", "like", "note:1", time=1704067200)),
        ("quota.period", lambda c: c.incr_by(key="k", quota=lianadb.Quota("q", 1, timedelta(seconds=1.5)))),
        ("dsts", lambda c: c.has_edges(["user:1"], "like", ["note:1", "post:1"])),
        ("max_waiting_calls", lambda c: lianadb.Client("127.0.0.1:1", max_waiting_calls=0)),
        ("counter", lambda c: c.get_counter("note:1")),
        ("request", lambda c: c.call(rpc.AddEdge, pb.ToggleEdgeRequest())),
    ],
)
def test_invalid_arguments(field: str, action: Callable[[Any], object]) -> None:
    with pytest.raises(lianadb.InvalidError) as caught:
        action(lianadb.Client("127.0.0.1:1", timeout=0.1))
    assert caught.value.metadata["field"] == field
    assert "secret" not in repr(caught.value)


def test_an_empty_batch_returns_nothing(liana_client: lianadb.Client) -> None:
    likes = lianadb.ListKind("like", incoming=True)
    assert liana_client.mutate_edges([]) == []
    assert liana_client.batch_incr_by([]) == []
    assert liana_client.get_counters([]) == []
    assert liana_client.has_edges(["user:1"], "like", []).exists == []
    assert liana_client.has_edges([], "like", [], include_details=True).details == []
    assert liana_client.batch_count_edges("note", [], [likes]) == {likes: []}
    assert liana_client.intersect_many(lianadb.EdgeList("user:1", "follow"), "note", [], "like", incoming=True) == []
    feed = liana_client.get_vertices("note", [], incoming=["like"], viewer="user:1", viewer_edges=["like"])
    assert (feed.incoming, feed.viewer_edges) == ({"like": []}, {"like": []})


def test_a_timeline_merges_lists(liana_client: lianadb.Client) -> None:
    session = liana_client.session()
    for user in (701, 702):
        session.add_edge("user:700", "follow", ("user", user))
        session.add_edge(("user", user), "like", "note:700")

    page = session.list_edges_via("user:700", "like", lianadb.Via("follow"))
    assert ([edge.src.id for edge in page.edges], page.limit_reached) == (["702", "701"], False)
    assert session.list_edges_via("user:700", "like", lianadb.Via("follow", limit=1)).limit_reached


SCHEMA = """
vertices: [{name: user}, {name: post, metrics: [{name: claps}]}]
edges: [{name: react, from: user, to: post, labels: one}, {name: save, from: user, to: post}]
"""


@pytest.mark.parametrize("liana_schema", [SCHEMA], ids=["reactions"])
def test_options(liana_client: lianadb.Client) -> None:
    session, big, when = liana_client.session(), 2**64 - 2, datetime(2024, 1, 1, 0, 0, 0, 1, UTC)
    post = ("post", big)
    added = session.add_edge("user:1", "react", post, labels=["heart"], properties={"via": "web"}, time=when)
    assert added == lianadb.WriteResult(changed=True, count=None, previous_label="", created=True)
    edge = session.get_edge("user:1", "react", post)
    assert (edge.dst.id, edge.time, dict(edge.properties)) == (str(big), when, {"via": "web"})
    assert session.count_edges(edge.dst, "react", incoming=True, label="heart", window=lianadb.Window(since=when)) == 1
    assert session.count_edges(edge.dst, "react", incoming=True, window=lianadb.Window(until=when)) == 0
    assert session.toggle_edge("user:1", "react", post, label="laugh") == lianadb.ToggleResult(True, None, "heart")
    with pytest.raises(lianadb.ConditionFailedError):
        session.add_edge("user:1", "save", post, conditions=[lianadb.Condition(type="react", absent=True)])
    with pytest.raises(lianadb.NotFoundError):
        session.get_edge("user:1", "save", post)

    assert session.incr_by(post, "claps", 5, max=5) == lianadb.IncrResult(5, True)
    assert session.incr_by(post, "claps", max=5) == lianadb.IncrResult(5, False)
    assert [session.incr_by(key="k", request_id="once").value for _ in range(2)] == [1, 1]
    limited = lianadb.Increment(key="limited", delta=2, quota=lianadb.Quota("q", 1, timedelta(minutes=1)))
    with pytest.raises(lianadb.BatchError) as caught:
        session.batch_incr_by([lianadb.Increment(key="k"), limited])
    batch = pickle.loads(pickle.dumps(caught.value.errors))
    assert (list(batch), type(batch[1]), batch[1].metadata["limit"]) == ([1], lianadb.QuotaExceededError, "1")
    assert caught.value.results[0].value == session.get_counter(key="k") == 2

    for first in (big, str(big)):
        assert session.get_vertices("post", [first, 1], incoming=["react"], metrics=["claps"]) == lianadb.Feed(
            incoming={"react": [1, 0]}, outgoing={}, metrics={"claps": [5, 0]}, viewer_edges={}, edge_details={},
            counts={}, top_labels={}, newest_neighbors={}, metric_windows={},
        )
    with pytest.raises(lianadb.InvalidError, match="ids"):
        session.get_vertices("post", [1, 2**64], metrics=["claps"])
    assert session.get_vertices("user", [1], outgoing=["react", "save"]).outgoing == {"react": [1], "save": [0]}

    results = session.mutate_edges(lianadb.Mutation("add", "user:1", "save", ("post", n)) for n in (1, 2, 1))
    assert [result.changed for result in results] == [True, True, False]
    saved, reacted = (lianadb.EdgeList(edge.src, name) for name in ("save", "react"))
    members = session.members(lianadb.SetOp.UNION, saved, reacted, page_size=1)
    assert [member.vertex.id for member in members] == ["1", "2", str(big)]

    request = pb.HasEdgesRequest(type="save", src_ids=["1"], dst_ids=["1"])
    assert session.call(rpc.HasEdges, request).exists == [True]
    assert not request.HasField("consistency")

    session.hide_vertex(edge.src)
    assert session.wait_for_job("user:1").state is lianadb.VertexState.HIDDEN
    with pytest.raises(lianadb.InvalidError, match="send fewer items"):
        session.incr_by(key="k" * (5 << 20))

    session.close()
    assert session.get_counter(key="k") == 2
    liana_client.close()
    with pytest.raises(lianadb.ClosedError):
        session.incr_by(key="k")


@pytest.mark.parametrize("liana_schema", [SCHEMA], ids=["reactions"])
def test_results_line_up_with_their_requests(liana_client: lianadb.Client) -> None:
    session, when = liana_client.session(), datetime(2024, 1, 1, tzinfo=UTC)
    session.mutate_edges(lianadb.Mutation("add", ("user", n), "save", "post:2", time=when) for n in (1, 2, 3))
    session.add_edge("user:1", "react", "post:2", labels=["heart"], time=when)
    saves, reactions = lianadb.ListKind("save", incoming=True), lianadb.ListKind("react", incoming=True)
    details = [None, lianadb.EdgeDetails(when, {}, ["heart"], None)]

    edges = session.edges("post:2", "save", incoming=True, order=lianadb.Order.ID_ASCENDING, skip=1, page_size=1)
    assert list(edges) == [session.get_edge(("user", n), "save", "post:2") for n in (2, 3)]
    assert session.has_edges(["user:1"], "react", ["post:1", ("post", 2)], include_details=True).details == details
    assert session.batch_count_edges("post", [1, 2], [saves, reactions]) == {saves: [0, 3], reactions: [0, 1]}
    for viewer, expected in (("user:1", details), (None, [None, None])):
        feed = session.get_vertices(
            ["user", "post"], [1, 2], incoming=["react"], counts=[saves], viewer=viewer, viewer_edges=["react"],
            include_details=True, top_labels={reactions: 1}, newest_neighbors={reactions: 1},
        )
        assert feed.edge_details == {"react": expected}
        assert feed.counts == {saves: [0, 3]}
        assert feed.top_labels[reactions][1] == lianadb.LabelCounts({"heart": 1}, 0)
        assert feed.newest_neighbors[reactions] == [[], [lianadb.Vertex("user", "1")]]

    expiry = datetime.now(UTC) + timedelta(days=1)
    session.set_counter(key=b"\xff", value=7, expire_at=expiry)
    counters = session.get_counters([lianadb.CounterRef(key=b"\xff")])
    assert counters == [lianadb.Counter(None, "", b"\xff", 7, True, expiry)]
    assert session.delete_counter(key=b"\xff")
    assert not session.get_metrics("post:2")["claps"].exists


def test_write_to_unreachable_cluster_is_not_unknown() -> None:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        client = lianadb.Client(f"127.0.0.1:{reserved.getsockname()[1]}")
        error = client._transport.send(rpc.IncrBy, b"", Call(time.monotonic() + 30))
        client.close()
    assert isinstance(error, lianadb.UnavailableError)
    assert not lianadb._errors.ambiguous(error)


def test_name_is_resolved_again(liana_server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    port = int(liana_server.addr.rpartition(":")[2])
    answers = ["::1", "127.0.0.1"]  # The server does not listen on the first address.

    def lookup(*_: object, **__: object) -> list[Any]:
        return [(0, 0, 0, "", (answers.pop(0) if len(answers) > 1 else answers[0], port))]

    monkeypatch.setattr(socket, "getaddrinfo", lookup)
    with lianadb.Client(f"lianadb.test:{port}") as client:
        assert client.incr_by(key="k").value == 1


def test_key_is_not_sent_to_remote_localhost(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [(0, 0, 0, "", ("192.0.2.1", 1))])
    with lianadb.Client("localhost:1", api_key="secret") as client:
        pool = client._transport.pool
        pool._resolve()
        assert not any(pool._resolved.values())
        assert "requires TLS" in str(pool.pick())


def test_asyncio_multiplexing(liana_server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    client, unary_calls = lianadb.AsyncClient(liana_server.addr), list[object]()
    send_unary = AsyncTransport._send_unary

    def spy(*args: Any) -> object:
        unary_calls.append(args)
        return send_unary(*args)

    monkeypatch.setattr(AsyncTransport, "_send_unary", spy)

    async def until_multiplexed() -> Multiplexer:
        while True:
            unary_calls.clear()
            await asyncio.gather(*(client.get_counter(key="k") for _ in range(8)))
            multiplexer = next(iter(client._transport.pool._nodes[0].multiplexers), None)
            if not unary_calls and isinstance(multiplexer, Multiplexer):
                return multiplexer

    async def use_stream() -> None:
        await until_multiplexed()
        with pytest.raises(lianadb.NotFoundError, match="EDGE_NOT_FOUND"):
            await client.get_edge("user:1", "like", "note:1")
        # These calls exceed the limits of a frame, of the calls on a stream, and of a request.
        results = await asyncio.gather(*(client.incr_by(key=f"{n:200}", delta=n) for n in range(1, 531)))
        assert [result.value for result in results] == list(range(1, 531))
        assert len(await client.batch_incr_by([lianadb.Increment(key="b" * 500)] * 130)) == 130
        # A call waits only briefly for slow calls.
        multiplexer = await until_multiplexed()
        slow = {-n: (multiplexer.loop.create_future(), float("inf")) for n in range(1, 9)}
        multiplexer._pending.update(slow)
        assert await client.get_counter(key="k") == 0
        assert not any(future.done() for future, _ in slow.values())

    async def survive_pause() -> None:
        await until_multiplexed()
        os.kill(liana_server.pid, signal.SIGSTOP)
        os.waitpid(liana_server.pid, os.WUNTRACED)  # noqa: ASYNC222
        try:
            patient, canceled = (asyncio.ensure_future(client.incr_by(key=key)) for key in ("patient", "canceled"))
            await asyncio.sleep(0)
            canceled.cancel()
            with pytest.raises(lianadb.OutcomeUnknownError):
                await client.with_timeout(0.05).incr_by(key="hasty")
            assert not patient.done()
        finally:
            os.kill(liana_server.pid, signal.SIGCONT)
        assert (await patient).value == 1

    async def close_when_idle() -> None:
        multiplexer = await until_multiplexed()
        while multiplexer in multiplexer._node.calls:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    monkeypatch.setattr("lianadb._mux.IDLE_SECONDS", 0.3)
    for scenario in (use_stream, survive_pause, close_when_idle):  # Each has an event loop of its own.
        asyncio.run(asyncio.wait_for(scenario(), 60))
    asyncio.run(client.close())

    async def disable() -> None:
        async with lianadb.AsyncClient(liana_server.addr, multiplex=False) as plain:
            await asyncio.gather(*(plain.get_counter(key="k") for _ in range(16)))
            assert not plain._transport.pool._nodes[0].multiplexers

    asyncio.run(disable())


def test_asyncio_opens_more_streams_when_full(liana_server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lianadb._mux.MAX_CALLS", 4)
    monkeypatch.setattr("lianadb._transport.REOPEN_SECONDS", 0)

    async def scenario() -> None:
        async with lianadb.AsyncClient(liana_server.addr) as client:
            await client.get_counter(key="streams")
            node, calls = client._transport.pool._nodes[0], 0

            async def burst() -> None:
                nonlocal calls
                calls += 32
                await asyncio.gather(*(client.incr_by(key="streams") for _ in range(32)))

            while len(node.multiplexers) < 4:
                await burst()
            for _ in range(10):
                await burst()
            broken, *others = node.multiplexers
            assert len(others) == 3

            assert isinstance(broken, Multiplexer)
            broken._call.cancel()
            while broken in node.multiplexers or len(node.multiplexers) < 4:
                await burst()
            assert node.multiplexers[:3] == others
            assert await client.linearizable().get_counter(key="streams") == calls

        while node.multiplexers:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    asyncio.run(asyncio.wait_for(scenario(), 30))


def test_server_reports_failures_and_cleans_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with pytest.raises(FileNotFoundError, match="LIANAD"):
        Server(lianad=tmp_path / "missing")
    with pytest.raises(RuntimeError, match="vertexes"):
        Server("vertexes: []")
    with Server() as server:
        assert list(tmp_path.iterdir())
    assert not list(tmp_path.iterdir())
    with pytest.raises(ProcessLookupError):
        os.kill(server.pid, 0)
