"""The arguments and results of the short methods."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Literal

from liana import pb
from liana._errors import invalid

# A vertex is "type:id", a pair of a type and an ID, or a message from a response.
VertexLike = str | tuple[str, int | str] | pb.Vertex
# A time is a datetime with a time zone, or microseconds since the Unix epoch.
TimeLike = datetime | int

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


@dataclass(slots=True)
class WriteResult:
    """The result of adding, updating or deleting an edge.

    `count` is the number of edges of the type that point to the destination. It is None without `return_count`,
    or if the write succeeded but the count could not be read in time.
    """

    changed: bool
    count: int | None
    previous_label: str


@dataclass(slots=True)
class ToggleResult:
    """The result of a toggle. `exists` is true if it added the edge or label. See WriteResult for `count`."""

    exists: bool
    count: int | None
    previous_label: str


@dataclass(slots=True)
class IncrResult:
    """The value after an increment. `changed` is false if the sum would have crossed a bound."""

    value: int
    changed: bool


@dataclass(slots=True)
class Feed:
    """The columns of a feed page by edge type or metric. Each has one value per vertex, in request order."""

    incoming: dict[str, list[int]]
    outgoing: dict[str, list[int]]
    metrics: dict[str, list[int]]
    viewer_edges: dict[str, list[bool]]


def id_text(value: int | str, field: str) -> str:
    # A float may already have been rounded, so it is rejected.
    if isinstance(value, bool) or not isinstance(value, (int, str)):
        raise invalid(field, f"an ID must be an int or a str, not {type(value).__name__}")
    return value if isinstance(value, str) else str(int(value))


def set_ids(batch: pb.VertexBatch, ids: Any) -> None:
    """Stores IDs in a batch. It packs integers, which is much faster than formatting them."""
    ids = tuple(to_list(ids, "ids"))
    if set(map(type, ids)) == {int}:
        try:
            batch.packed_ids.extend(ids)
            return
        except ValueError:  # An ID is out of range, which is valid only for a type with string IDs.
            batch.ClearField("packed_ids")
    batch.ids.extend([id_text(value, "ids") for value in ids])


def split_vertex(value: VertexLike, field: str) -> tuple[str, str]:
    """Returns the type and the ID of a vertex."""
    if isinstance(value, tuple) and len(value) == 2:
        return value[0], id_text(value[1], field)
    if isinstance(value, str):
        vertex_type, colon, vertex_id = value.partition(":")
        if colon:
            return vertex_type, vertex_id
    elif isinstance(value, pb.Vertex):
        return value.type, value.id
    raise invalid(field, 'must be a vertex such as "user:42" or ("user", 42)')


def to_vertex(value: VertexLike, field: str) -> pb.Vertex:
    vertex_type, vertex_id = split_vertex(value, field)
    return pb.Vertex(type=vertex_type, id=vertex_id)


def to_micros(value: TimeLike | None, field: str) -> int | None:
    if not isinstance(value, datetime):
        return value
    if value.utcoffset() is None:
        raise invalid(field, "the datetime has no time zone; use one such as datetime.now(timezone.utc)")
    if value == _EPOCH:
        raise invalid(field, "must not be the Unix epoch, which the server takes for an absent time")
    return (value - _EPOCH) // timedelta(microseconds=1)


def to_list(values: Any, field: str) -> Any:
    """Rejects a string where a sequence is required, because it would be split into characters."""
    if isinstance(values, (str, bytes)):
        raise invalid(field, "must be a list or a tuple, not a single string")
    return values


def to_counter(vertex: VertexLike | None, metric: str, key: str) -> pb.CounterRef:
    if (vertex is not None, bool(metric)) != (not key, not key):
        raise invalid("counter", "pass either a vertex and a metric, or a key")
    if vertex is None:
        return pb.CounterRef(key=key)
    return pb.CounterRef(vertex=to_vertex(vertex, "vertex"), metric=metric)


def to_edge(
    src: VertexLike, type: str, dst: VertexLike, labels: Sequence[str], properties: Mapping[str, str] | None,
    time: TimeLike | None, expire_at: TimeLike | None,
) -> pb.Edge:
    return pb.Edge(
        src=to_vertex(src, "src"), type=type, dst=to_vertex(dst, "dst"), labels=to_list(labels, "labels"),
        properties=properties, time=to_micros(time, "time"), expire_at=to_micros(expire_at, "expire_at"),
    )


def count_of(response: Any) -> int | None:
    return response.count if response.HasField("count") else None


def mutation(
    op: Literal["add", "delete", "update", "upsert"], src: VertexLike, type: str, dst: VertexLike
) -> pb.Mutation:
    """Returns an item for `mutate`. Set its other fields, such as `labels` or `quota`, on the result."""
    if op not in ("add", "delete", "update", "upsert"):
        raise invalid("op", 'must be "add", "delete", "update" or "upsert"')
    s, d = to_vertex(src, "src"), to_vertex(dst, "dst")
    return pb.Mutation(op=op.upper(), type=type, src_type=s.type, src_id=s.id, dst_type=d.type, dst_id=d.id)


def increment(vertex: VertexLike | None = None, metric: str = "", delta: int = 1, *, key: str = "") -> pb.Increment:
    """Returns an item for `incr_batch`. Set its other fields, such as `max` or `quota`, on the result."""
    return pb.Increment(counter=to_counter(vertex, metric, key), delta=delta)
