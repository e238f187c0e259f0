"""The two ways to wait: by blocking a thread, and on an event loop.

The logic of a call is a generator that both clients share. It passes whatever a transport returns to `yield`,
and receives the result. A blocking transport returns the result itself, and an asyncio transport returns a
future. Errors are results too, so that a failed attempt needs no exception.
"""

import asyncio
import queue
import threading
import time
from collections.abc import Generator
from typing import Any, TypeVar

import grpc

from liana._errors import LianaError, from_call, unavailable
from liana._mux import Multiplexer, Result, post, resolve
from liana._pool import Node, Pool, Stream
from liana.rpc import Method

T = TypeVar("T")
Steps = Generator[Any, Any, T]

# A stream opens once a node gets this many calls within a tick. With fewer, it costs more than it saves.
MIN_CALLS_TO_MULTIPLEX = 4


def _channel_closed() -> LianaError:
    return unavailable("the connection was closed", sent=False)


class Transport:
    """Makes single attempts, and blocks until they end."""

    def __init__(self, pool: Pool) -> None:
        self.pool = pool

    def sleep(self, seconds: float) -> object:
        time.sleep(seconds)
        return None

    def send(self, method: Method[Any, Any], request: bytes, deadline: float, multiplex: bool = True) -> object:
        """Produces a Result. It is None only if the call was multiplexed."""
        node = self.pool.pick()
        if isinstance(node, LianaError):
            return node
        call = object()
        node.calls.add(call)
        try:
            response = node.unary(method.path)(request, timeout=deadline - time.monotonic(), metadata=node.metadata)
        except grpc.RpcError as error:
            return node.failed(from_call(error))
        except ValueError:
            return _channel_closed()
        finally:
            node.calls.discard(call)
        node.heard = True
        return response

    def open(self, path: str, request: bytes, timeout: float | None) -> Stream | LianaError:
        """Starts a call with a stream of responses. It does not wait."""
        node = self.pool.pick()
        try:
            return node if isinstance(node, LianaError) else self._new_stream(node, path, request, timeout)
        except ValueError:
            return _channel_closed()

    def _new_stream(self, node: Node, path: str, request: bytes, timeout: float | None) -> Stream:
        return Stream(node, path, request, timeout)

    def read(self, stream: Any) -> object:
        """Produces the result of Stream.read."""
        return stream.read()


class _AsyncStream(Stream):
    """Reads on a daemon thread. An executor's thread would keep the process from exiting during a watch."""

    def __init__(self, node: Node, path: str, request: bytes, timeout: float | None) -> None:
        super().__init__(node, path, request, timeout)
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

    def __init__(self, pool: Pool, multiplex: bool) -> None:
        super().__init__(pool)
        self._multiplex = multiplex
        self._latest: Multiplexer | None = None

    def sleep(self, seconds: float) -> object:
        return asyncio.sleep(seconds)

    def send(self, method: Method[Any, Any], request: bytes, deadline: float, multiplex: bool = True) -> object:
        loop = asyncio.get_running_loop()
        # The calls of one loop iteration go to the same node, because the cost of a frame exceeds that of a call.
        mux = self._latest
        joinable = multiplex and mux and mux.unsent and mux.loop is loop
        if joinable and mux and (future := mux.send(method.encoded_path, request, deadline)):
            return future
        node = self.pool.pick()
        if isinstance(node, LianaError):
            future = loop.create_future()
            future.set_result(node)
            return future
        if multiplex and self._multiplex:
            mux = self._latest = node.multiplexer
            if mux is None:
                node.recent_calls += 1
                if node.recent_calls == MIN_CALLS_TO_MULTIPLEX:
                    Multiplexer(node, loop)
            elif mux.loop is loop and (future := mux.send(method.encoded_path, request, deadline)):
                return future
        return self._send_unary(loop, node, method.path, request, deadline)

    def _send_unary(
        self, loop: asyncio.AbstractEventLoop, node: Node, path: str, request: bytes, deadline: float
    ) -> asyncio.Future[Result]:
        future: asyncio.Future[Result] = loop.create_future()

        def done(call: Any) -> None:
            node.calls.discard(future)
            if call.code() is grpc.StatusCode.OK:
                node.heard = True
                post(loop, resolve, future, call.result())
            elif not future.cancelled():
                post(loop, resolve, future, node.failed(from_call(call)))

        try:
            call = node.unary(path).future(request, timeout=deadline - time.monotonic(), metadata=node.metadata)
        except ValueError:
            future.set_result(_channel_closed())
            return future
        node.calls.add(future)
        call.add_done_callback(done)
        future.add_done_callback(lambda _: call.cancel())
        return future

    def _new_stream(self, node: Node, path: str, request: bytes, timeout: float | None) -> Stream:
        return _AsyncStream(node, path, request, timeout)

    def read(self, stream: Any) -> object:
        future = asyncio.get_running_loop().create_future()
        stream.reads.put(future)
        return future
