"""Finds the node that leads the shard of a write. See "Write hints" in clients/README.md."""

from typing import Any, Generic, TypeVar

import lianadb.pb as pb

N = TypeVar("N")

ALL_SLOTS = range(4096)
MAX_ID_DIGITS = 20
_MASK = (1 << 64) - 1


def _edge_of(request: Any) -> Any:
    """Returns the message with the type and source of a request that writes a single edge, and otherwise None."""
    if isinstance(request, (pb.AddEdgeRequest, pb.UpdateEdgeRequest, pb.ToggleEdgeRequest)):
        return request.edge
    return request if isinstance(request, pb.DeleteEdgeRequest) else None


def _contains(outer: range, inner: range) -> bool:
    return outer.start <= inner.start and inner.stop <= outer.stop


def _overlaps(a: range, b: range) -> bool:
    return a.start < b.stop and b.start < a.stop


class RouteTable(Generic[N]):
    """Remembers which nodes have sent a hint for which slots.

    Threads share it without a lock. A race can only lose an update, which a later response repeats.
    """

    def __init__(self) -> None:
        self._routes: list[tuple[range, N]] = []  # The ranges are disjoint. The list is replaced, not modified.
        self._seeds: dict[str, int] = {}  # by edge type

    def leader(self, request: Any) -> N | None:
        """Returns the node that leads the shard of a write, if that is known."""
        return self._leader_of(self._slots_of(request))

    def learn(self, request: Any, node: N, hint: pb.WriteHint) -> None:
        """Records the hint with which a node responded to a write."""
        hinted = range(hint.first_slot, hint.last_slot + 1)
        edge = None if hinted == ALL_SLOTS else _edge_of(request)
        if edge is not None:
            self._seeds[edge.type] = hint.seed
        if self._leader_of(hinted) is not node:
            others = [(slots, leader) for slots, leader in self._routes if not _overlaps(slots, hinted)]
            self._routes = [*others, (hinted, node)]

    def forget(self, request: Any, node: N) -> None:
        """Drops the route of a write if it leads to this node, which has failed or has sent no hint."""
        written = self._slots_of(request)
        if self._leader_of(written) is node:
            self._routes = [(slots, leader) for slots, leader in self._routes if not _contains(slots, written)]

    def _leader_of(self, wanted: range) -> N | None:
        for slots, leader in self._routes:
            if _contains(slots, wanted):
                return leader
        return None

    def _slots_of(self, request: Any) -> range:
        """Returns the slot of a write, or all slots if it is unknown."""
        edge = _edge_of(request) if self._seeds else None
        if edge is None:
            return ALL_SLOTS
        seed = self._seeds.get(edge.type)
        source = edge.src.id
        if seed is None or not source.isdecimal() or len(source) > MAX_ID_DIGITS:
            return ALL_SLOTS
        x = (int(source) + seed) & _MASK
        x = ((x ^ x >> 30) * 0xBF58476D1CE4E5B9) & _MASK
        x = ((x ^ x >> 27) * 0x94D049BB133111EB) & _MASK
        slot = x >> 52
        return range(slot, slot + 1)
