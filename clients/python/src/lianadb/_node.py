"""A channel to one address, with its health probes and streams. See lianadb._pool for how they detect failures."""

import asyncio
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

import grpc

import lianadb._gevent as _gevent
from lianadb._balancer import Member
from lianadb._errors import Code, LianaError, from_call, unavailable

TICK = 0.125
PROBE_AFTER_TICKS = 3
CLOSE_AFTER_TICKS = 10
LOST_AFTER_TICKS = 4  # A probe is lost if it has no response for this long after a later probe got one.
MAX_PROBES = 8

# The result of an attempt is an encoded response, an error, or None if the call was declined.
Result = bytes | LianaError | None
Metadata = tuple[tuple[str, str], ...]

_SERVING = b"\x08\x01"  # an encoded grpc.health.v1.HealthCheckResponse
_OPTIONS = (
    ("grpc.use_local_subchannel_pool", 1),  # A new channel must not reuse the socket of a closed one.
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
    ("grpc.keepalive_time_ms", 15_000),  # The server disconnects clients that ping more often than every 10 s.
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 5_000),  # Despite its name, this is the timeout for connecting.
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.max_receive_message_length", 64 << 20),
    ("grpc.max_metadata_size", 1 << 20),  # The error of a watch contains a resume token.
)


@dataclass(frozen=True, kw_only=True)
class TLS:
    """TLS settings. Each field holds PEM data. Without `ca`, the client trusts gRPC's default authorities."""

    ca: bytes | None = None
    cert: bytes | None = None
    key: bytes | None = field(default=None, repr=False)


class Address(NamedTuple):
    host: str  # the name that the user gave, which TLS verifies
    port: int
    ip: str  # empty if the host is a name that has not been resolved


class CallStream(Protocol):
    """The interface of lianadb._mux.Multiplexer."""

    loop: asyncio.AbstractEventLoop

    def full(self) -> bool: ...

    def send(self, path: bytes, request: bytes, deadline: float, traceparent: str) -> asyncio.Future[Result] | None: ...


@dataclass
class Witness:
    """A second channel to a silent node."""

    node: Node
    ticks: int = 0
    lead_ticks: int = 0  # the ticks since it responded


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Node(Member):
    """A gRPC channel to one IP address. Requests and responses are encoded messages."""

    def __init__(self, address: Address, tls: TLS | None, metadata: Metadata) -> None:
        target = ("ipv6:" if ":" in address.ip else "ipv4:") + _join(address.ip, address.port)
        options = (*_OPTIONS, ("grpc.default_authority", _join(address.host, address.port)))

        self.under_gevent = _gevent.active()
        if self.under_gevent:
            _gevent.threads.acquire()

        if tls is None:
            self.channel = grpc.insecure_channel(target, options)
        else:
            credentials = grpc.ssl_channel_credentials(tls.ca, tls.key, tls.cert)
            self.channel = grpc.secure_channel(
                target, credentials, (*options, ("grpc.ssl_target_name_override", address.host))
            )

        self.address = address
        self.metadata = metadata
        self.calls: set[object] = set()  # the calls and streams in flight
        self.multiplexers: list[CallStream] = []  # Other threads may remove elements.
        self.next_open = float("-inf")  # the earliest time at which another multiplexer may start
        self.heard = False  # The node has responded since the last tick.
        self.suspect = False  # The node's health may have changed.
        self.silent_ticks = 0
        self.slow = False  # A call has waited long for a response.
        self.partly_down_until = 0.0  # It is 0 unless the channel is partly down.
        self.witness: Witness | None = None
        self._probes: set[int] = set()  # the numbers of the probes in flight
        self._overtaken: dict[int, int] = {}  # by probe, the ticks since a later one got a response
        self._last_probe = 0
        self._last_answered_probe = 0
        self._methods: dict[str, Any] = {}

    def close(self) -> None:
        self.channel.close()
        self.up = False  # The balancer may still refer to this node.
        self.close_witness()
        if self.under_gevent:
            _gevent.threads.release()

    def take_witness(self) -> Node | None:
        witness, self.witness = self.witness, None
        return witness.node if witness else None

    def close_witness(self) -> None:
        if witness := self.take_witness():
            witness.close()

    def metadata_with(self, traceparent: str) -> Metadata:
        return (*self.metadata, ("traceparent", traceparent)) if traceparent else self.metadata

    def unary(self, path: str) -> Any:
        """Returns the callable for a method. Using it raises ValueError if the channel is closed."""
        method = self._methods.get(path)
        if method is None:
            method = self._methods[path] = self.channel.unary_unary(path)
        return method

    def failed(self, error: LianaError) -> LianaError:
        """Updates the node's health after a failed call, and returns the error."""
        if error.reason:
            self.heard = True
        if error.code is Code.UNAVAILABLE:
            self.suspect = True
            if error.reason in ("", "STOPPING", "NOT_READY"):
                self.up = False
        return error

    def probe(self) -> None:
        self.suspect = self.slow = False
        if len(self._probes) >= MAX_PROBES:
            return
        self._last_probe = number = self._last_probe + 1
        self._probes.add(number)
        check = self.unary("/grpc.health.v1.Health/Check")
        call = check.future(b"", timeout=CLOSE_AFTER_TICKS * TICK, metadata=self.metadata)
        call.add_done_callback(lambda call: self._probed(number, call))

    def _probed(self, number: int, call: Any) -> None:
        code = call.code()
        # A timeout proves nothing, because this process may have been paused.
        if code not in (Code.DEADLINE_EXCEEDED, Code.CANCELLED):
            # Other errors show that the node responds, for example by rejecting the API key. A node that is
            # not serving counts as silent, so that the calls that are stuck there move to another node.
            self.up = call.result() == _SERVING if code is Code.OK else code is not Code.UNAVAILABLE
            self.heard = self.heard or self.up
            if code is not Code.UNAVAILABLE:
                self._last_answered_probe = max(self._last_answered_probe, number)
        self._probes.discard(number)

    def lost_probe(self) -> bool:
        """Counts a tick, and reports whether a probe is lost. A node that is only slow answers probes in order."""
        overtaken = [number for number in self._probes.copy() if number < self._last_answered_probe]
        self._overtaken = {number: self._overtaken.get(number, 0) + 1 for number in overtaken}
        return any(ticks >= LOST_AFTER_TICKS for ticks in self._overtaken.values())

    def check_streams(self) -> None:
        for call in self.calls.copy():
            if isinstance(call, Stream):
                call.tick()


class Stream:
    """A call with a stream of responses.

    If the channel is partly down, the stream is abandoned when a message takes longer than `patience` seconds.
    """

    def __init__(
        self, node: Node, path: str, request: bytes, timeout: float | None, traceparent: str, patience: float
    ) -> None:
        self.patience = patience
        self.abandoned = False
        self._node = node
        self._reading = False
        self._ticks = 0
        method: Any = node.channel.unary_stream(path)
        self._call = method(request, timeout=timeout, metadata=node.metadata_with(traceparent))
        node.calls.add(self)

    def read(self) -> Result:
        """Blocks until the next message arrives. It returns None if the stream has ended normally."""
        self._ticks = 0
        self._reading = True
        try:
            message: bytes | None = next(self._call, None)
        except grpc.RpcError as error:
            if self.abandoned:
                return unavailable("a node behind the proxy does not respond")
            # Closing a stream interrupts its read, which says nothing about the node.
            return self._node.failed(from_call(error)) if self in self._node.calls else None
        except ValueError:
            return unavailable("the connection was closed")
        finally:
            self._reading = False
        self._node.heard = True
        return message

    def tick(self) -> None:
        if not self._reading:
            return
        if self._ticks * TICK >= self.patience:
            self._node.slow = True
            if self._node.partly_down_until:
                self.abandoned = True
                self._call.cancel()
        self._ticks += 1

    def close(self) -> None:
        self._node.calls.discard(self)
        self._call.cancel()
