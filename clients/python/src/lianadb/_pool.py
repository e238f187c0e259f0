"""Connections to the nodes, failure detection and fork safety.

Both clients use gRPC's threaded API. grpc.aio binds a channel to one event loop and has a global thread that
does not survive a fork.

A paused node leaves its sockets open, and gRPC keepalive needs more than 10 seconds to notice that. A monitor
thread therefore sends health checks while a node is silent. If the node stays silent while another responds,
the monitor closes its channel, which fails its calls so that they are retried elsewhere. The monitor counts
ticks instead of measuring time, so a pause of this process is not mistaken for a failure of a node.

If no node responds, the connections themselves may be dead, as after a NAT timeout. The monitor then opens a second
channel to each silent node, called a witness. A witness that responds replaces a channel that stays silent.

Behind a proxy that balances calls, one channel reaches several nodes. If some probes get no response while later
ones do, the channel is partly down, and attempts on it get a short time limit. gRPC cannot cancel a blocking call,
so the monitor replaces the channel once to end the attempts that have no limit yet.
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

import grpc

import lianadb._gevent as _gevent
import lianadb.pb as pb
from lianadb._balancer import Balancer, HedgePolicy
from lianadb._call import CallLimit
from lianadb._errors import ClosedError, Code, LianaError, invalid, unavailable
from lianadb._node import CLOSE_AFTER_TICKS, PROBE_AFTER_TICKS, TICK, TLS, Address, Node, Stream, Witness
from lianadb._routes import RouteTable

# If no node responds, the local network may be down. A node's count of silent ticks then stops here, so that all
# nodes have time to respond when the network recovers.
UNREACHABLE_TICKS = CLOSE_AFTER_TICKS - PROBE_AFTER_TICKS
WITNESS_PROBE_TICKS = 4
WITNESS_LIFE_TICKS = 24
WITNESS_LEAD_TICKS = 3  # A node that resumes answers on both connections, but not at the same instant.
PARTLY_DOWN_SECONDS = 60
IDLE_AFTER_TICKS = 20
# These are the seconds between DNS lookups if all nodes are up, and otherwise.
RESOLVE_INTERVAL = 30
RESOLVE_INTERVAL_AFTER_FAILURE = 1
DISCONNECT_SECONDS = 5

_ADDRESS = re.compile(r"(?:\[([0-9A-Fa-f:.]+)\]|([\w.-]{1,253})):(\d{1,5})", re.ASCII)


def _parse_addresses(addrs: str | Sequence[str]) -> list[Address]:
    texts = addrs.split(",") if addrs and isinstance(addrs, str) else addrs
    return [_parse_address(text.strip(), f"addrs[{i}]") for i, text in enumerate(texts)]


def _parse_address(text: str, field: str) -> Address:
    match = _ADDRESS.fullmatch(text)
    if not match or not 0 < int(match[3]) < 65536:
        # The error omits the address, because it may be a URL that contains a password.
        raise invalid(field, "must have the form host:port, such as 127.0.0.1:7400")
    host = match[1] or match[2]
    try:
        return Address(host, int(match[3]), str(ipaddress.ip_address(host)))
    except ValueError:
        return Address(host, int(match[3]), "")


def _is_loopback(ip: str) -> bool:
    return bool(ip) and ipaddress.ip_address(ip).is_loopback


class Pool:
    """The state that all sessions of a client share. It connects on first use and is safe for concurrent use."""

    def __init__(
        self, addrs: str | Sequence[str], tls: TLS | None, api_key: str | None, allow_insecure: bool,
        max_waiting_calls: int | None, blocking: bool = False,
    ) -> None:
        if max_waiting_calls is not None and max_waiting_calls < 1:
            raise invalid("max_waiting_calls", f"got {max_waiting_calls}, but it must be at least 1")
        self._max_waiting_calls = max_waiting_calls
        self._blocking = blocking

        self._seeds = _parse_addresses(addrs)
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
        authorization = [("authorization", "Bearer " + api_key)] if api_key else []
        self._metadata = (("liana-packed-strings", "1"), *authorization)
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
        self.limit = CallLimit(self._max_waiting_calls, holds_threads=self._blocking and not _gevent.active())
        self._active = self._monitoring = self._resolving = False
        self._monitor_id: object = None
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
                if _gevent.blocked_by_grpc():
                    return LianaError(_gevent.REMEDY, code=Code.FAILED_PRECONDITION)

                self._connect()
                if not self._monitoring:
                    self._monitor_id = monitor_id = object()
                    threading.Thread(target=self._monitor, args=[monitor_id], name="liana-monitor", daemon=True).start()
                    self._monitoring = True
                nodes = self._nodes

        if not nodes:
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

    def _open(self, address: Address) -> Node:
        _registry.prepare()
        return Node(address, self._tls, self._metadata)

    def _connect(self) -> None:
        """Makes the nodes match the addresses, and starts a DNS lookup if one is due."""
        old = {node.address: node for node in self._nodes}
        addresses = dict.fromkeys(itertools.chain(*self._resolved.values()))
        self._nodes = [old.pop(a) if a in old else self._open(a) for a in addresses]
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

    def _monitor(self, monitor_id: object) -> None:
        """Checks the nodes until the client is idle or closed."""
        idle_ticks = 0
        while self._monitor_id is monitor_id:  # Unlike a thread, a greenlet survives a fork.
            with self._lock:
                busy = self._active or bool(self.limit.pending) or any(node.calls for node in self._nodes)
                self._active = False
                idle_ticks = 0 if busy else idle_ticks + 1
                if self.closed or idle_ticks > IDLE_AFTER_TICKS:
                    self._monitoring = False
                    if self.closed or not self._active:  # A concurrent pick may have seen the old flag.
                        for node in self._nodes:
                            node.close_witness()
                        return
                    self._monitoring = True
                if self._nodes or busy:
                    self._tick()
            time.sleep(TICK)

    def _tick(self) -> None:
        responding = False
        for node in self._nodes:
            if node.heard:
                node.heard, node.silent_ticks, responding = False, 0, True
            elif not node.up and not node.calls:
                node.silent_ticks = 0  # No call depends on this node, so it may take its time to connect.

        old = self._nodes
        self._nodes = [self._check(node, responding) for node in old]
        for node in old:
            if node not in self._nodes:
                node.close()
        self._connect()
        self.limit.tick()

        probe_all = any(node.silent_ticks >= PROBE_AFTER_TICKS for node in self._nodes)
        for node in self._nodes:
            node.check_streams()
            if node.slow:  # Behind a proxy, consecutive probes reach different nodes.
                node.probe()
                node.probe()
            elif probe_all or node.suspect or not node.up:
                node.probe()
            if responding or node.silent_ticks < UNREACHABLE_TICKS:
                node.silent_ticks += 1

    def _check(self, node: Node, responding: bool) -> Node:
        """Returns the node, or a new one that must replace it."""
        if node.silent_ticks >= CLOSE_AFTER_TICKS:
            return node.take_witness() or self._open(node.address)
        now = time.monotonic()
        if node.lost_probe():
            if not node.partly_down_until:
                node = self._open(node.address)
            node.partly_down_until = now + PARTLY_DOWN_SECONDS
        elif now > node.partly_down_until:
            node.partly_down_until = 0
        return self._check_witness(node, responding) or node

    def _check_witness(self, node: Node, responding: bool) -> Node | None:
        """Returns the witness of a node once it has shown that the node's connection is dead."""
        if node.silent_ticks < UNREACHABLE_TICKS:
            node.close_witness()
            return None
        if node.witness is None:
            if responding:
                return None
            node.witness = Witness(self._open(node.address))
        witness = node.witness
        if witness.node.up:
            witness.lead_ticks += 1
        elif witness.ticks >= WITNESS_LIFE_TICKS:
            node.close_witness()  # Its connection may have died too.
        elif witness.ticks % WITNESS_PROBE_TICKS == 0:
            witness.node.probe()
        witness.ticks += 1
        return node.take_witness() if witness.lead_ticks >= WITNESS_LEAD_TICKS else None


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
