"""Connections to the nodes, failure detection and fork safety.

Both clients use gRPC's threaded API. grpc.aio binds a channel to one event loop and has a global thread that
does not survive a fork.

A paused node leaves its sockets open, and gRPC keepalive needs more than 10 seconds to notice that. A monitor
thread therefore sends health checks while a node is silent. If the node stays silent while another responds,
the monitor closes its channel, which fails its calls so that they are retried elsewhere. The monitor counts
ticks instead of measuring time, so a pause of this process is not mistaken for a failure of a node.
"""

import atexit
import ipaddress
import itertools
import os
import re
import socket
import threading
import time
import weakref
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

import grpc

from liana import pb
from liana._balancer import Balancer, HedgePolicy, Member
from liana._errors import ClosedError, Code, LianaError, from_call, invalid, unavailable
from liana._routes import RouteTable

if TYPE_CHECKING:
    from liana._mux import Multiplexer

TICK = 0.125
PROBE_AFTER_TICKS = 3
CLOSE_AFTER_TICKS = 10
IDLE_AFTER_TICKS = 20
# These are the seconds between DNS lookups if all nodes are up, and otherwise.
RESOLVE_INTERVAL = 30
RESOLVE_INTERVAL_AFTER_FAILURE = 1
DISCONNECT_SECONDS = 5

_SERVING = b"\x08\x01"  # an encoded grpc.health.v1.HealthCheckResponse
_ADDRESS = re.compile(r"(?:\[([0-9A-Fa-f:.]+)\]|([\w.-]{1,253})):(\d{1,5})", re.ASCII)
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


def _parse_address(text: str, index: int) -> Address:
    match = _ADDRESS.fullmatch(text)
    if not match or not 0 < int(match[3]) < 65536:
        # The error omits the address, because it may be a URL that contains a password.
        raise invalid(f"addrs[{index}]", "must have the form host:port, such as 127.0.0.1:7400")
    host = match[1] or match[2]
    try:
        return Address(host, int(match[3]), str(ipaddress.ip_address(host)))
    except ValueError:
        return Address(host, int(match[3]), "")


def _is_loopback(ip: str) -> bool:
    return bool(ip) and ipaddress.ip_address(ip).is_loopback


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Node(Member):
    """A gRPC channel to one IP address. Requests and responses are encoded messages."""

    def __init__(self, address: Address, tls: TLS | None, metadata: tuple[tuple[str, str], ...]) -> None:
        target = ("ipv6:" if ":" in address.ip else "ipv4:") + _join(address.ip, address.port)
        options = (*_OPTIONS, ("grpc.default_authority", _join(address.host, address.port)))
        _registry.prepare()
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
        self.multiplexer: Multiplexer | None = None
        self.next_open = float("-inf")  # the earliest time at which another multiplexer may start
        self.heard = False  # The node has responded since the last tick.
        self.suspect = False  # The node's health may have changed.
        self.silent_ticks = 0
        self._probing = False
        self._methods: dict[str, Any] = {}

    def close(self) -> None:
        self.channel.close()
        self.up = False  # The balancer may still refer to this node.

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
        if not self._probing:
            self._probing, self.suspect = True, False
            check = self.unary("/grpc.health.v1.Health/Check")
            call = check.future(b"", timeout=CLOSE_AFTER_TICKS * TICK, metadata=self.metadata)
            call.add_done_callback(self._probed)

    def _probed(self, call: Any) -> None:
        code = call.code()
        # A timeout proves nothing, because this process may have been paused.
        if code not in (Code.DEADLINE_EXCEEDED, Code.CANCELLED):
            # Other errors show that the node responds, for example by rejecting the API key. A node that is
            # not serving counts as silent, so that the calls that are stuck there move to another node.
            self.up = call.result() == _SERVING if code is Code.OK else code is not Code.UNAVAILABLE
            self.heard = self.heard or self.up
        self._probing = False


class Stream:
    """A call with a stream of responses."""

    def __init__(self, node: Node, path: str, request: bytes, timeout: float | None) -> None:
        self._node = node
        method: Any = node.channel.unary_stream(path)
        self._call = method(request, timeout=timeout, metadata=node.metadata)
        node.calls.add(self)

    def read(self) -> bytes | LianaError | None:
        """Blocks until the next message arrives. It returns None if the stream has ended normally."""
        try:
            message: bytes | None = next(self._call, None)
        except grpc.RpcError as error:
            # Closing a stream interrupts its read, which says nothing about the node.
            return self._node.failed(from_call(error)) if self in self._node.calls else None
        except ValueError:
            return unavailable("the connection was closed")
        self._node.heard = True
        return message

    def close(self) -> None:
        self._node.calls.discard(self)
        self._call.cancel()


class Pool:
    """The state that all sessions of a client share. It connects on first use and is safe for concurrent use."""

    def __init__(self, addrs: str | Sequence[str], tls: TLS | None, api_key: str | None, allow_insecure: bool) -> None:
        texts = addrs.split(",") if isinstance(addrs, str) else addrs
        self._seeds = [_parse_address(text.strip(), i) for i, text in enumerate(texts)]
        if not self._seeds:
            raise invalid("addrs", "must contain at least one host:port address")
        if api_key and not re.fullmatch(r"[!-~]+", api_key):
            raise invalid("api_key", "must be printable ASCII without spaces or line breaks")
        if tls and (tls.cert is None) != (tls.key is None):
            raise invalid("tls", "set both cert and key, or neither")
        self._loopback_only = bool(api_key) and tls is None and not allow_insecure
        if self._loopback_only and not all(s.host == "localhost" or _is_loopback(s.ip) for s in self._seeds):
            raise invalid("api_key", "refusing to send the key without TLS; set tls or allow_insecure_api_key")
        self._tls = tls
        self._metadata = (("authorization", "Bearer " + api_key),) if api_key else ()
        self._resolved = {seed: [seed] if seed.ip else [] for seed in self._seeds}
        self._resolve_error = "the DNS lookup has not finished"
        self._nodes: list[Node] = []  # It is replaced instead of modified, so reading it needs no lock.
        self.closed = False
        self._reset()
        with _registry.lock:
            _registry.pools.add(self)

    def _reset(self) -> None:
        """Initializes the state that a child process must not share with its parent."""
        # Destroying a channel of another process is unsafe. Only a fork that bypasses Python's hooks leaves any.
        _registry.inherited += self._nodes
        self._nodes = []
        self._lock = threading.RLock()
        self._writers: list[pb.WriterCall] = []
        self.balancer: Balancer[Node] = Balancer()
        self.routes: RouteTable[Node] = RouteTable()
        self.hedging = HedgePolicy()
        self._active = self._monitoring = self._resolving = False
        self._resolved_at = float("-inf")
        self._pid = os.getpid()

    def writers(self) -> list[pb.WriterCall]:
        """Returns this process's stack of idle writers."""
        if self._pid != os.getpid():
            self._reset()
        return self._writers

    def pick(self, write: bool = False, exclude: Node | None = None, request: object = None) -> Node | LianaError:
        """Connects if necessary, and returns the result of Balancer.pick. A write needs its request."""
        if self._pid != os.getpid():
            self._reset()
        self._active = True
        nodes = self._nodes
        if not nodes or not self._monitoring:
            with self._lock:
                if self.closed:
                    return ClosedError("the client is closed", code=Code.FAILED_PRECONDITION)
                if _registry.grpc_broken:  # Using gRPC would crash or hang this process.
                    message = "this process was forked without gRPC's fork support; unset GRPC_ENABLE_FORK_SUPPORT"
                    return LianaError(message, code=Code.FAILED_PRECONDITION)
                self._connect()
                if not self._monitoring:
                    threading.Thread(target=self._monitor, name="liana-monitor", daemon=True).start()
                    self._monitoring = True
                if not (nodes := self._nodes):
                    return unavailable(f"no node has an address: {self._resolve_error}", sent=False)
        leader = self.routes.leader(request) if write else None
        return self.balancer.pick(nodes, write, exclude, time.monotonic(), leader)

    def has_several_nodes(self) -> bool:
        return len(self._nodes) > 1

    def pick_for_hedge(self, slow: Node) -> Node | None:
        """Returns another node for a slow read, or None if there is none or the budget is used up."""
        if not self.hedging.allowed():
            return None
        other = self.pick(exclude=slow)
        if not isinstance(other, Node) or other is slow:
            return None
        self.hedging.spend()
        return other

    def close(self) -> None:
        with self._lock:
            self.closed = True
            self._disconnect()

    def _disconnect(self) -> None:
        nodes, self._nodes = self._nodes, []
        for node in nodes:
            node.close()
        # Blocking calls leave gRPC shortly after their channel has closed. A stream stays listed until its
        # consumer reads again, but it no longer uses gRPC.
        deadline = time.monotonic() + DISCONNECT_SECONDS
        while any(not isinstance(call, Stream) for node in nodes for call in node.calls.copy()):
            if time.monotonic() > deadline:
                break  # A signal handler may have interrupted a call of this thread.
            time.sleep(0.001)

    def _connect(self) -> None:
        """Makes the nodes match the addresses, and starts a DNS lookup if one is due."""
        old = {node.address: node for node in self._nodes}
        addresses = dict.fromkeys(itertools.chain(*self._resolved.values()))
        self._nodes = [old.pop(a) if a in old else Node(a, self._tls, self._metadata) for a in addresses]
        for node in old.values():
            node.close()
        healthy = all(self._resolved.values()) and all(node.up for node in self._nodes)
        interval = RESOLVE_INTERVAL if healthy else RESOLVE_INTERVAL_AFTER_FAILURE
        due = not self._resolving and time.monotonic() - self._resolved_at > interval
        if due and not all(seed.ip for seed in self._seeds):
            self._resolving = True
            threading.Thread(target=self._resolve, name="liana-resolver", daemon=True).start()

    def _resolve(self) -> None:
        """Looks up the names. It has its own thread, because a lookup can block for many seconds."""
        for seed in self._seeds:
            if seed.ip:
                continue
            try:
                ips = [str(info[4][0]) for info in socket.getaddrinfo(seed.host, seed.port, type=socket.SOCK_STREAM)]
            except (OSError, UnicodeError) as error:
                self._resolve_error = f"cannot resolve {seed.host}: {error}"
                continue  # The previous addresses remain in use.
            if self._loopback_only and not (ips := [ip for ip in ips if _is_loopback(ip)]):
                self._resolve_error = f"{seed.host} is not a loopback address, so the API key requires TLS"
            self._resolved[seed] = [seed._replace(ip=ip) for ip in ips]
        self._resolved_at, self._resolving = time.monotonic(), False

    def _monitor(self) -> None:
        """Checks the nodes until the client is idle or closed."""
        idle_ticks = 0
        while True:
            with self._lock:
                busy, self._active = self._active or any(node.calls for node in self._nodes), False
                idle_ticks = 0 if busy else idle_ticks + 1
                if self.closed or idle_ticks > IDLE_AFTER_TICKS:
                    self._monitoring = False
                    if self.closed or not self._active:  # A concurrent pick may have seen the old flag.
                        return
                    self._monitoring = True
                if self._nodes or busy:
                    self._tick()
            time.sleep(TICK)

    def _tick(self) -> None:
        responding = False
        for node in self._nodes:
            if node.heard or len(self._nodes) == 1:
                node.heard, node.silent_ticks, responding = False, 0, True
            elif not node.up and not node.calls:
                node.silent_ticks = 0  # No call depends on this node, so it may take its time to connect.
        silent = [node for node in self._nodes if node.silent_ticks >= CLOSE_AFTER_TICKS]
        self._nodes = [node for node in self._nodes if node not in silent]
        for node in silent:
            node.close()
        self._connect()
        probe_all = any(node.silent_ticks >= PROBE_AFTER_TICKS for node in self._nodes)
        for node in self._nodes:
            if probe_all or node.suspect or not node.up:
                node.probe()
            # If no node responds, the local network may be down. The count then stays below the limit, so
            # that all nodes have time to respond when the network recovers.
            if responding or node.silent_ticks < CLOSE_AFTER_TICKS - PROBE_AFTER_TICKS:
                node.silent_ticks += 1


class _Registry:
    """Closes all channels before a fork, because gRPC cannot fork safely while it has calls in flight.

    Both processes reconnect on their next call. The parent retries the calls that were interrupted.
    """

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.pools: weakref.WeakSet[Pool] = weakref.WeakSet()
        self.inherited: list[Node] = []
        self._locked: list[Pool] = []
        self._idle_channels: list[grpc.Channel] = []
        self.grpc_broken = False

    def prepare(self) -> None:
        """Installs the fork hooks before the first connection. Installing them twice does no harm."""
        if self._idle_channels:
            return
        # gRPC shuts down on a background thread when its last channel closes. A fork at that time would leave
        # the child with a lock that nobody releases. This channel prevents the shutdown, and never connects.
        self._idle_channels.append(grpc.insecure_channel("ipv4:127.0.0.1:1"))
        # The hook that is registered last runs first. This one must precede the hook that gRPC may just have
        # registered, which pauses the threads that closing a channel waits for.
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self.suspend, after_in_parent=self.resume, after_in_child=self.reset)

    def suspend(self) -> None:
        self.lock.acquire()
        for pool in [pool for pool in self.pools if pool._pid == os.getpid()]:
            pool._lock.acquire()
            self._locked.append(pool)
            pool._disconnect()

    def resume(self) -> None:
        while self._locked:
            self._locked.pop()._lock.release()
        self.lock.release()

    def reset(self) -> None:
        self.lock, self._locked = threading.RLock(), []
        self.grpc_broken = os.environ.get("GRPC_ENABLE_FORK_SUPPORT", "").lower() in ("0", "false", "no")
        for pool in self.pools:
            pool._reset()

    def disconnect(self) -> None:
        self.suspend()
        self.resume()


_registry = _Registry()
atexit.register(_registry.disconnect)
