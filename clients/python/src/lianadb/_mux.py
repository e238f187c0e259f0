"""Carries the concurrent calls of an event loop on one gRPC stream. See proto/callmux/doc.go for the protocol."""

import asyncio
import contextlib
import math
import queue
import struct
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import grpc
from google.protobuf.message import DecodeError

from lianadb._errors import Code, from_call, from_status, unavailable
from lianadb._node import Node, Result
from lianadb.v1.multiplexer_pb2 import CallFrame

MAX_REQUEST_BYTES = 32 << 10
FULL_FRAME_BYTES = 24 << 10  # One more request keeps a frame below the server's limit of 60 KiB.
MAX_CALLS = 512
IDLE_SECONDS = 5
READY_SECONDS = 0.5  # On a channel that is partly down, a stream must become ready within this time.
# A frame costs as much CPU as several calls. While most calls are in flight, a frame therefore waits this long
# for their callers to return and join it.
LINGER_SECONDS = 0.002
MAX_CALLS_WITHOUT_LINGER = 4

_HEADER = struct.Struct("<BIIBI")  # kind, call ID, timeout in microseconds, method size, payload size
_CALL, _CANCEL, _READY, _RESPONSE, _ERROR, _DECLINED, _END, _TRACE = range(1, 9)


def post(loop: asyncio.AbstractEventLoop, callback: Callable[..., None], *args: Any) -> None:
    """Runs a callback on a loop from another thread, unless the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(callback, *args)


def resolve(future: asyncio.Future[Result], result: Result) -> None:
    if not future.done():
        future.set_result(result)


class Multiplexer:
    """A stream to one node. Only its loop uses it, except that two threads read and write the frames.

    A call costs one future. The calls of one loop iteration share a frame, and all calls share one timer.
    """

    def __init__(self, node: Node, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.ready = False
        self._unsent: list[bytes] = []  # the parts of the next frame
        self._unsent_bytes = 0
        self._unsent_calls = 0
        self._linger: asyncio.TimerHandle | None = None
        self._node = node
        self._frames: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._pending: dict[int, tuple[asyncio.Future[Result], float]] = {}
        self._last_id = 0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_deadline = math.inf
        self._call: Any = None
        self._canceled = False

        node.multiplexers.append(self)
        if node.partly_down_until:
            loop.call_later(READY_SECONDS, self._cancel_if_unused)
        threading.Thread(target=self._read_frames, name="liana-multiplexer", daemon=True).start()

    def full(self) -> bool:
        return len(self._pending) >= MAX_CALLS

    def send(self, path: bytes, request: bytes, deadline: float, traceparent: str) -> asyncio.Future[Result] | None:
        """Queues a call. It returns None if the call needs a gRPC call of its own."""
        micros = int((deadline - time.monotonic()) * 1e6)
        size = len(request)
        if not self.ready or size > MAX_REQUEST_BYTES or self.full() or not 0 < micros < 1 << 32:
            return None

        if not self._unsent:
            self.loop.call_soon(self._flush_or_linger)

        self._last_id = call_id = self._last_id + 1  # The server ends a stream long before this overflows.
        if traceparent:
            self._unsent += (_HEADER.pack(_TRACE, call_id, 0, 0, len(traceparent)), traceparent.encode())
            self._unsent_bytes += _HEADER.size + len(traceparent)
        self._unsent += (_HEADER.pack(_CALL, call_id, micros, len(path), size), path, request)
        self._unsent_bytes += _HEADER.size + len(path) + size
        self._unsent_calls += 1
        if self._unsent_bytes >= FULL_FRAME_BYTES:
            self._flush()

        future = self.loop.create_future()
        self._pending[call_id] = (future, deadline)
        if deadline < self._timer_deadline:
            self._set_timer(deadline)
        return future

    def _flush_or_linger(self) -> None:
        in_flight = len(self._pending) - self._unsent_calls
        if in_flight <= max(self._unsent_calls, MAX_CALLS_WITHOUT_LINGER):
            self._flush()
        elif self._unsent and not self._linger:
            self._linger = self.loop.call_later(LINGER_SECONDS, self._flush)

    def _flush(self) -> None:
        if self._linger:
            self._linger.cancel()
            self._linger = None
        if self._unsent:
            self._frames.put(CallFrame(records=b"".join(self._unsent)).SerializeToString())
            self._unsent, self._unsent_bytes, self._unsent_calls = [], 0, 0

    def _set_timer(self, deadline: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_deadline = deadline
        self._timer = self.loop.call_later(deadline - time.monotonic(), self._expire) if deadline < math.inf else None

    def _expire(self) -> None:
        now = time.monotonic()
        for call_id, (future, deadline) in list(self._pending.items()):
            if deadline <= now:
                del self._pending[call_id]
                resolve(future, unavailable("the deadline passed", Code.DEADLINE_EXCEEDED))
                self._drain()  # If the node is stuck, further frames would accumulate without a limit.
        self._set_timer(min((deadline for _, deadline in self._pending.values()), default=math.inf))
        self._cancel_if_unused()

    def _cancel_if_unused(self) -> None:
        """Ends a stream that has no calls and accepts none. A paused node would never end it."""
        if self.ready or self._pending or self._call is None:
            return
        self._canceled = True
        self._detach()
        self._call.cancel()

    def _detach(self) -> None:
        self.ready = False
        with contextlib.suppress(ValueError):
            self._node.multiplexers.remove(self)

    def _drain(self) -> None:
        """Stops accepting calls. The server then answers the remaining ones and ends the stream."""
        self._detach()
        self._flush()
        self._frames.put(None)

    def _finish(self, failure: str | None) -> None:
        """Fails the remaining calls, or declines them if there is no failure."""
        self._drain()
        self._set_timer(math.inf)
        pending, self._pending = self._pending, {}
        for future, _ in pending.values():
            # The stream's own status could wrongly suggest that the calls had no effect.
            resolve(future, None if failure is None else unavailable(f"the call stream broke: {failure}"))

    def _dispatch(self, frame: bytes) -> None:
        try:
            records, end = CallFrame.FromString(frame).records, 0
            while end < len(records):
                kind, call_id, _, path_size, size = _HEADER.unpack_from(records, end)
                start = end + _HEADER.size + path_size
                end = start + size
                if end > len(records) or not _READY <= kind <= _END:
                    raise DecodeError("a record is truncated or has an unknown kind")

                if kind == _READY:
                    self.ready = self in self._node.multiplexers
                elif kind == _END:
                    self._finish(None)
                elif call := self._pending.pop(call_id, None):
                    if kind == _RESPONSE:
                        resolve(call[0], records[start:end])
                    elif kind == _ERROR:
                        resolve(call[0], self._node.failed(from_status(records[start:end])))
                    else:
                        resolve(call[0], None)
                        self._drain()  # The server would probably decline the next call too.
        except (DecodeError, struct.error) as error:
            self._finish(str(error))

        if self._linger:
            self.loop.call_soon(self._flush_or_linger)  # This runs after the callers that were just woken.

    def _write_frames(self) -> Iterator[bytes]:
        """Runs on a thread of gRPC. It closes an idle stream, even if the loop has stopped."""
        with contextlib.suppress(queue.Empty):
            while (frame := self._frames.get(timeout=IDLE_SECONDS)) is not None:
                yield frame
        self._detach()

    def _read_frames(self) -> None:
        node, failure = self._node, "the connection was closed"
        node.calls.add(self)
        try:
            multiplex: Any = node.channel.stream_stream("/liana.v1.Multiplexer/Multiplex")
            self._call = multiplex(self._write_frames(), metadata=node.metadata)
            for frame in self._call:
                node.heard = True
                post(self.loop, self._dispatch, frame)
        except grpc.RpcError as error:
            if not self._canceled:
                failure = node.failed(from_call(error)).message
        except ValueError:
            pass  # The channel is closed.
        finally:
            node.calls.discard(self)
            self._detach()
            self._frames.put(None)
            post(self.loop, self._finish, failure)
