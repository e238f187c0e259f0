"""The two ways to wait: by blocking a thread, and on an event loop.

The logic of a call is a generator that both clients share. It passes whatever a transport returns to `yield`,
and receives the result. A blocking transport returns the result itself, and an asyncio transport returns a
future. Errors are results too, so that a failed attempt needs no exception.
"""

import asyncio
import functools
import queue
import threading
import time
from collections.abc import Callable, Generator
from typing import Any

import grpc

from lianadb._call import Call
from lianadb._errors import Code, LianaError, from_call, unavailable
from lianadb._mux import Multiplexer, post, resolve
from lianadb._node import Node, Result, Stream
from lianadb._pool import Pool
from lianadb.rpc import Method

type Steps[T] = Generator[Any, Any, T]

# The interval between attempts to open a stream limits the cost of a server that rejects them.
REOPEN_SECONDS = 0.25
MAX_STREAMS = 4  # One client can thus fill half of the multiplexed calls that a server allows.


def _channel_closed() -> LianaError:
    return unavailable("the connection was closed", sent=False)


def _call(node: Node, path: str, request: bytes, deadline: float, trace: str) -> bytes | LianaError:
    """Makes a unary call on this thread. `trace` is a traceparent, or is empty."""
    if node.under_gevent:
        return _call_with_future(node, path, request, deadline, trace)
    metadata = node.metadata_with(trace)
    key = object()
    node.calls.add(key)
    try:
        response: bytes = node.unary(path)(request, timeout=deadline - time.monotonic(), metadata=metadata)
    except grpc.RpcError as error:
        return node.failed(from_call(error))
    except ValueError:
        return _channel_closed()
    finally:
        node.calls.discard(key)
    node.heard = True
    return response


def _start_call(
    node: Node, path: str, request: bytes, deadline: float, trace: str, report: Callable[[bytes | LianaError], None]
) -> Callable[[], object]:
    """Starts a unary call, and returns a function that cancels it. Any thread may run `report`."""

    def done(call: Any) -> None:
        node.calls.discard(call)
        if call.code() is Code.OK:
            node.heard = True
            report(call.result())
        elif not call.cancelled():
            report(node.failed(from_call(call)))

    metadata = node.metadata_with(trace)
    try:
        call = node.unary(path).future(request, timeout=deadline - time.monotonic(), metadata=metadata)
    except ValueError:
        report(_channel_closed())
        return lambda: None
    node.calls.add(call)
    call.add_done_callback(done)
    cancel: Callable[[], object] = call.cancel
    return cancel


def _call_with_future(node: Node, path: str, request: bytes, deadline: float, trace: str) -> bytes | LianaError:
    """Is like _call, but waits outside of gRPC, which lets other greenlets run. It costs more to start."""
    results: queue.SimpleQueue[bytes | LianaError] = queue.SimpleQueue()
    cancel = _start_call(node, path, request, deadline, trace, results.put)
    try:
        return results.get()
    finally:
        cancel()


class Transport:
    """Makes single attempts, and blocks until they end."""

    _stream_type: type[Stream] = Stream

    def __init__(self, pool: Pool) -> None:
        self.pool = pool

    def sleep(self, seconds: float) -> object:
        time.sleep(seconds)
        return None

    def send(self, method: Method[Any, Any], request: bytes, call: Call, multiplex: bool = True) -> object:
        """Produces a Result. It is None only if the call was multiplexed."""
        node = self.pool.pick(method.write, call.node, call.request)
        if isinstance(node, LianaError):
            return node

        retry = call.node is not None
        call.node = node
        deadline, trace = call.deadline, call.traceparent
        if node.partly_down_until:
            deadline = call.limit_attempt()

        if method.write or retry or not self.pool.has_several_nodes():
            return _call(node, method.path, request, deadline, trace)

        start = time.monotonic()
        result = self._read_hedged(node, method.path, request, deadline, call)
        if isinstance(result, bytes):
            self.pool.hedging.observe(method.path, time.monotonic() - start)
        return result

    def _read_hedged(self, node: Node, path: str, request: bytes, deadline: float, call: Call) -> Result:
        """Lets a slow read time out, and then sends it to both its node and another one.

        Only a gRPC future could keep the first request running, and that would double the CPU time of every read.
        """
        hedging, trace = self.pool.hedging, call.traceparent
        slow_at = time.monotonic() + hedging.delay(path)
        if slow_at >= deadline or not hedging.allowed():
            return _call(node, path, request, deadline, trace)
        result = _call(node, path, request, slow_at, trace)
        if isinstance(result, bytes):
            return result
        if result.code is not Code.DEADLINE_EXCEEDED and time.monotonic() < slow_at:
            return result
        other = self.pool.pick_for_hedge(node)
        hedging.spend()  # The repeated request is extra load too.
        if other is None:
            return _call(node, path, request, deadline, trace)
        return self._race(node, other, path, request, deadline, call)

    def _race(self, slow: Node, other: Node, path: str, request: bytes, deadline: float, call: Call) -> Result:
        """Returns the result of the slow node, unless the other one succeeds earlier."""
        results: queue.SimpleQueue[tuple[Node, Result]] = queue.SimpleQueue()
        trace = call.traceparent
        cancel_first = _start_call(slow, path, request, deadline, trace, lambda result: results.put((slow, result)))
        cancel_hedge = _start_call(other, path, request, deadline, trace, lambda result: results.put((other, result)))
        try:
            while True:
                node, result = results.get()
                if node is slow:
                    return result
                if isinstance(result, bytes):
                    self.pool.balancer.avoid(slow, time.monotonic())
                    return result
        finally:
            cancel_first()
            cancel_hedge()

    def open(self, path: str, request: bytes, call: Call, timeout: float | None) -> Stream | LianaError:
        """Starts a call with a stream of responses. It does not wait."""
        node = self.pool.pick()
        if isinstance(node, LianaError):
            return node
        try:
            return self._stream_type(node, path, request, timeout, call.traceparent, call.attempt_seconds())
        except ValueError:
            return _channel_closed()

    def read(self, stream: Any) -> object:
        """Produces the result of Stream.read."""
        return stream.read()


class _AsyncStream(Stream):
    """Reads on a daemon thread. An executor's thread would keep the process from exiting during a watch."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.reads: queue.SimpleQueue[asyncio.Future[Result] | None] = queue.SimpleQueue()
        threading.Thread(target=self._serve, name="liana-stream", daemon=True).start()

    def _serve(self) -> None:
        while (future := self.reads.get()) is not None:
            post(future.get_loop(), resolve, future, self.read())

    def close(self) -> None:
        self.reads.put(None)
        super().close()


class AsyncTransport(Transport):
    """Makes single attempts, and returns futures of the running loop."""

    _stream_type = _AsyncStream

    def __init__(self, pool: Pool, multiplex: bool) -> None:
        super().__init__(pool)
        self._multiplex = multiplex

    def sleep(self, seconds: float) -> object:
        return asyncio.sleep(seconds)

    def send(self, method: Method[Any, Any], request: bytes, call: Call, multiplex: bool = True) -> object:
        self.pool.limit.loop = loop = asyncio.get_running_loop()
        # A declined call has not failed, so it may use the same node again.
        node = self.pool.pick(method.write, call.node if multiplex else None, call.request)
        if isinstance(node, LianaError):
            failed = loop.create_future()
            failed.set_result(node)
            return failed

        call.node = node
        deadline, trace = call.deadline, call.traceparent
        if node.partly_down_until:
            deadline = call.limit_attempt()

        future = None
        if multiplex and self._multiplex:
            future = self._send_multiplexed(loop, node, method.encoded_path, request, deadline, trace)
        if future is None:
            future = self._send_unary(loop, node, method.path, request, deadline, trace)

        if not method.write and self.pool.has_several_nodes():
            self._hedge_if_slow(future, node, method.path, request, deadline, trace)
        return future

    def _hedge_if_slow(
        self, first: asyncio.Future[Result], node: Node, path: str, request: bytes, deadline: float, trace: str
    ) -> None:
        """Sends a read to another node after a delay. If that succeeds earlier, it resolves `first`."""
        loop, pool, start = first.get_loop(), self.pool, time.monotonic()

        def overtake(result: Result) -> None:
            if isinstance(result, bytes) and not first.done():
                pool.balancer.avoid(node, time.monotonic())
                first.set_result(result)

        def send_hedge() -> None:
            other = None if first.done() else pool.pick_for_hedge(node)
            if other:
                cancel = _start_call(other, path, request, deadline, trace, functools.partial(post, loop, overtake))
                first.add_done_callback(lambda _: cancel())

        def finish(_: object) -> None:
            timer.cancel()
            if not first.cancelled() and isinstance(first.result(), bytes):
                pool.hedging.observe(path, time.monotonic() - start)

        timer = loop.call_later(pool.hedging.delay(path), send_hedge)
        first.add_done_callback(finish)

    def _send_multiplexed(
        self, loop: asyncio.AbstractEventLoop, node: Node, path: bytes, request: bytes, deadline: float, trace: str
    ) -> asyncio.Future[Result] | None:
        """Queues a call on the node's first stream that has room. If there is none, it opens one for later calls."""
        for mux in node.multiplexers:
            if mux.loop is not loop:
                return None
            if not mux.full():
                return mux.send(path, request, deadline, trace)

        now = time.monotonic()
        if node.up and len(node.multiplexers) < MAX_STREAMS and now >= node.next_open:
            node.next_open = now + REOPEN_SECONDS
            Multiplexer(node, loop)
        return None

    def _send_unary(
        self, loop: asyncio.AbstractEventLoop, node: Node, path: str, request: bytes, deadline: float, trace: str
    ) -> asyncio.Future[Result]:
        future: asyncio.Future[Result] = loop.create_future()
        cancel = _start_call(node, path, request, deadline, trace, lambda result: post(loop, resolve, future, result))
        future.add_done_callback(lambda _: cancel())
        return future

    def read(self, stream: Any) -> object:
        self.pool.limit.loop = loop = asyncio.get_running_loop()
        future = loop.create_future()
        stream.reads.put(future)
        return future
