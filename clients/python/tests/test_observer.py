import asyncio
import contextlib
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import lianadb
from lianadb._node import Metadata, Node
from lianadb.testing import Server


def test_opentelemetry_example(liana_server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    readme = (Path(__file__).parent.parent / "README.md").read_text()
    example: dict[str, Any] = {"lianadb": lianadb}
    exec(re.findall(r"```python\n(import contextlib.*?)```", readme, re.DOTALL)[0], example)
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracer = example["tracer"] = provider.get_tracer("test")
    sent = set[str]()

    def record(node: Node, traceparent: str) -> Metadata:
        sent.add(traceparent.rpartition("-")[0])
        return ()

    async def read_missing_edge() -> None:
        async with lianadb.AsyncClient(liana_server.addr, observer=example["observe"], multiplex=False) as client:
            with pytest.raises(lianadb.NotFoundError):
                await client.get_edge("user:1", "like", "note:2")

    monkeypatch.setattr(Node, "metadata_with", record)
    client = lianadb.Client(liana_server.addr, observer=example["observe"])
    with client, tracer.start_as_current_span("handler") as handler:
        watch = client.watch()
        next(watch)
        client.session("damaged").add_edge("user:1", "like", "note:1")  # This takes two attempts.
        watch.close()
        asyncio.run(read_missing_edge())

    spans: Any = exporter.get_finished_spans()[:-1]
    assert [(span.name, span.status.is_ok) for span in spans] == [
        ("liana.v1.Graph/AddEdge", True), ("liana.v1.Changes/Watch", True), ("liana.v1.Graph/GetEdge", False),
    ]
    assert all(span.parent == handler.get_span_context() for span in spans)
    assert sent == {f"00-{span.context.trace_id:032x}-{span.context.span_id:016x}" for span in spans}


def test_observer_cannot_change_a_result(liana_server: Server, caplog: pytest.LogCaptureFixture) -> None:
    @contextlib.contextmanager
    def faulty(method: str) -> Iterator[str]:
        if method.endswith("/Get"):
            raise RuntimeError("at the start")
        with contextlib.suppress(lianadb.LianaError):
            yield "not\nvalid"
            raise RuntimeError("at the end")

    with lianadb.Client(liana_server.addr, observer=faulty) as client:
        assert client.get_counter(key="k") == 0
        assert client.incr_by(key="k").value == 1
        with pytest.raises(lianadb.NotFoundError):
            client.get_edge("user:1", "like", "note:1")
    for text in ("at the start", "at the end", "printable ASCII"):
        assert text in caplog.text


def test_observer_sees_a_cancellation() -> None:
    errors = []

    @contextlib.contextmanager
    def observe(method: str) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            errors.append(type(error))
            raise

    async def cancel() -> None:
        async with lianadb.AsyncClient("127.0.0.1:1", observer=observe) as client:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(client.incr_by(key="k"), 0.01)
            assert not client._transport.pool.limit.pending

    asyncio.run(cancel())
    assert errors == [asyncio.CancelledError]
