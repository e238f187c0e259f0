"""Finds the node that leads the shard of a write. See "Write hints" in clients/README.md."""

import hashlib
from typing import Any, NamedTuple

import lianadb.pb as pb

ALL_SLOTS = range(4096)
MAX_ID_DIGITS = 20
_MASK = (1 << 64) - 1


class SlotHash(NamedTuple):
    """The hash function of one vertex type. See "Slots" in clients/README.md."""

    seed: int
    string_ids: bool

    def slot(self, vertex_id: str) -> int | None:
        """Returns the slot of a vertex, or None for an ID that the server will reject."""
        if self.string_ids:
            digest = hashlib.sha256((self.seed & 0xFFFF).to_bytes(2, "big") + vertex_id.encode()).digest()
            return int.from_bytes(digest[:2], "big") >> 4

        if not vertex_id.isdecimal() or len(vertex_id) > MAX_ID_DIGITS:
            return None
        x = (int(vertex_id) + self.seed) & _MASK
        x = ((x ^ x >> 30) * 0xBF58476D1CE4E5B9) & _MASK
        x = ((x ^ x >> 27) * 0x94D049BB133111EB) & _MASK
        return x >> 52


# Writes of one kind have the same hash function. A kind is "edge" and an edge type, or "counter" and a vertex type.
_Kind = tuple[str, str]


def _source_of(request: Any) -> tuple[_Kind, str] | None:
    """Returns the kind of a write of one edge or metric, and the ID that determines its slot."""
    if isinstance(request, (pb.AddEdgeRequest, pb.UpdateEdgeRequest, pb.ToggleEdgeRequest)):
        return ("edge", request.edge.type), request.edge.src.id
    if isinstance(request, pb.DeleteEdgeRequest):
        return ("edge", request.type), request.src.id
    if isinstance(request, pb.IncrByRequest) and request.increment.counter.HasField("vertex"):
        vertex = request.increment.counter.vertex
        return ("counter", vertex.type), vertex.id
    return None


def _contains(outer: range, inner: range) -> bool:
    return outer.start <= inner.start and inner.stop <= outer.stop


def _overlaps(a: range, b: range) -> bool:
    return a.start < b.stop and b.start < a.stop


class RouteTable[N]:
    """Remembers which nodes have sent a hint for which slots.

    Threads share it without a lock. A race can only lose an update, which a later response repeats.
    """

    def __init__(self) -> None:
        self._routes: list[tuple[range, N]] = []  # The ranges are disjoint. The list is replaced, not modified.
        self._hashes: dict[_Kind, SlotHash] = {}

    def leader(self, request: Any) -> N | None:
        """Returns the node that leads the shard of a write, if that is known."""
        return self._leader_of(self._slots_of(request))

    def learn(self, request: Any, node: N, hint: pb.WriteHint) -> None:
        """Records the hint with which a node responded to a write."""
        hinted = range(hint.first_slot, hint.last_slot + 1)
        source = None if hinted == ALL_SLOTS else _source_of(request)
        if source is not None:
            kind, _ = source
            self._hashes[kind] = SlotHash(hint.seed, hint.string_ids)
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
        source = _source_of(request) if self._hashes else None
        if source is None:
            return ALL_SLOTS
        kind, vertex_id = source
        slot_hash = self._hashes.get(kind)
        slot = None if slot_hash is None else slot_hash.slot(vertex_id)
        return ALL_SLOTS if slot is None else range(slot, slot + 1)
