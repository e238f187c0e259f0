"""The arguments of the typed methods, and their conversion to messages."""

import enum
from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Literal, NamedTuple

import lianadb.pb as pb
from lianadb._errors import EPOCH, invalid

# A vertex is "type:id", a pair of a type and an ID such as a Vertex, or a message.
VertexLike = str | tuple[str, int | str] | pb.Vertex


class Vertex(NamedTuple):
    """A vertex in a result. Its ID is a string, even if the type has integer IDs."""

    type: str
    id: str

    def __str__(self) -> str:
        return f"{self.type}:{self.id}"


class Order(enum.Enum):
    """Sorts edges by their time, or by the ID of the vertex at the other end."""

    NEWEST_FIRST = pb.NEWEST_FIRST
    OLDEST_FIRST = pb.OLDEST_FIRST
    ID_ASCENDING = pb.ID_ASCENDING
    ID_DESCENDING = pb.ID_DESCENDING


class CalendarStep(enum.Enum):
    """The length of the periods of a `Calendar`."""

    HOUR = pb.HOUR
    DAY = pb.DAY
    WEEK = pb.WEEK
    MONTH = pb.MONTH


class EdgeField(enum.Enum):
    """A part of an edge that an update can replace."""

    TIME = pb.TIME
    PROPERTIES = pb.PROPERTIES
    LABELS = pb.LABELS
    EXPIRE_AT = pb.EXPIRE_AT
    ALL_FIELDS = pb.ALL_FIELDS


class SetOp(enum.Enum):
    """Selects the vertices that are in both lists, only in the first, or in either."""

    INTERSECTION = pb.INTERSECTION
    DIFFERENCE = pb.DIFFERENCE
    UNION = pb.UNION


@dataclass(frozen=True, slots=True)
class Quota:
    """Limits the writes of a source vertex, or the sum of a counter's deltas, per period of 1 second to 366 days.

    An edge write costs 1 if it adds the edge or any label.

    Periods are aligned to the Unix epoch in the time zone that is `utc_offset` east of UTC. The first write that is
    charged in a period fixes the period's end, so another period or offset cannot make the quota reset earlier.

    For whole days with summer time, set `time_zone` to a zone of the schema instead, such as "Europe/Berlin".
    """

    name: str
    limit: int
    period: timedelta
    utc_offset: timedelta = timedelta()
    time_zone: str = ""


@dataclass(frozen=True, slots=True)
class Condition:
    """Requires an edge of this type between the vertices of a write, or with `absent`, that there is none.

    `reverse` checks the edge from the write's destination to its source.
    """

    type: str
    _: KW_ONLY
    reverse: bool = False
    absent: bool = False


@dataclass(frozen=True, slots=True)
class Window:
    """A range of edge times. `since` is inclusive, and `until` is exclusive. Times before 1971 need `allow_1970`."""

    since: datetime | None = None
    until: datetime | None = None
    allow_1970: bool = False


@dataclass(frozen=True, slots=True)
class MetricWindow:
    """A time range of a metric that keeps periods. `since` is inclusive, and `until` is exclusive.

    `last` starts the window that long before each call, so use it instead of `since` in a constant. A window without
    a start has all periods that are kept, and one that starts before them raises InvalidError. A start without an end
    selects the periods that begin at or after it, or else the current one. Any other bound in the past must be the
    start of a period.
    """

    metric: str
    _: KW_ONLY
    since: datetime | None = None
    until: datetime | None = None
    last: timedelta | None = None


@dataclass(frozen=True, slots=True)
class ListKind:
    """Selects an edge list of each vertex in a batch, optionally only one label or type of neighbor."""

    type: str
    _: KW_ONLY
    incoming: bool = False
    neighbor_type: str = ""
    label: str = ""


@dataclass(frozen=True, slots=True)
class EdgeList:
    """An operand of a set operation: the vertices at the other end of a vertex's edges."""

    vertex: VertexLike
    type: str
    _: KW_ONLY
    incoming: bool = False
    neighbor_type: str = ""
    window: Window | None = None


@dataclass(frozen=True, slots=True)
class Calendar:
    """Divides time into the hours, days, weeks or months of a time zone, which is UTC by default.

    `time_zone` is an IANA name, such as "Europe/Berlin". For a fixed zone, set `utc_offset` instead. `week_start` is
    the first day of a week, from "monday", which is the default, to "sunday".
    """

    step: CalendarStep
    _: KW_ONLY
    time_zone: str = ""
    utc_offset: timedelta = timedelta()
    week_start: str = ""


@dataclass(frozen=True, slots=True)
class Via:
    """Selects the neighbors whose lists `list_edges_via` merges. It uses the newest `limit` edges, by default 10,000.

    `extra_types` names up to 3 further edge types whose lists are merged, with the same direction and filters.
    """

    type: str
    _: KW_ONLY
    incoming: bool = False
    neighbor_type: str = ""
    label: str = ""
    limit: int | None = None
    extra_types: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Step:
    """One hop of a traversal. It follows up to `limit` edges from each vertex, by default 1,000."""

    type: str
    _: KW_ONLY
    incoming: bool = False
    neighbor_type: str = ""
    window: Window | None = None
    order: Order = Order.NEWEST_FIRST
    limit: int | None = None


@dataclass(slots=True)
class Mutation:
    """An item for `mutate_edges`. See `add_edge`, `update_edge` and `delete_edge` for the fields."""

    op: Literal["add", "delete", "update", "upsert"]
    src: VertexLike
    type: str
    dst: VertexLike
    _: KW_ONLY
    labels: Sequence[str] = ()
    properties: Mapping[str, str] | None = None
    time: datetime | None = None
    expire_at: datetime | None = None
    quota: Quota | None = None
    conditions: Sequence[Condition] = ()
    update_mask: Sequence[EdgeField] | None = None


@dataclass(frozen=True, slots=True)
class CounterRef:
    """An item for `get_counters`: a metric of a vertex, or a free-form key."""

    vertex: VertexLike | None = None
    metric: str = ""
    _: KW_ONLY
    key: str | bytes = ""


@dataclass(slots=True)
class Increment:
    """An item for `batch_incr_by`. See `incr_by` for the fields."""

    vertex: VertexLike | None = None
    metric: str = ""
    delta: int = 1
    _: KW_ONLY
    key: str | bytes = ""
    min: int | None = None
    max: int | None = None
    expire_at: datetime | None = None
    quota: Quota | None = None
    receipt: str = ""
    receipt_ttl: timedelta | None = None
    time: datetime | None = None


def id_text(value: int | str, field: str) -> str:
    # A float may already have been rounded, so it is rejected.
    if isinstance(value, bool) or not isinstance(value, (int, str)):
        raise invalid(field, f"an ID must be an int or a str, not {type(value).__name__}")
    return value if isinstance(value, str) else str(int(value))


def set_ids(batch: pb.VertexBatch, ids: Any, mixed_types: bool = False) -> None:
    """Stores IDs in a batch. It packs integers, which is much faster than formatting them."""
    ids = tuple(to_list(ids, "ids"))
    if set(map(type, ids)) == {int} and not mixed_types:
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


def to_micros(value: datetime | None, field: str) -> int | None:
    if value is None:
        return None
    if not isinstance(value, datetime):
        raise invalid(field, f"must be a datetime, not {type(value).__name__}")
    if value.utcoffset() is None:
        raise invalid(field, "the datetime has no time zone; use one such as datetime.now(timezone.utc)")
    if value == EPOCH:
        raise invalid(field, "must not be the Unix epoch, which the server takes for an absent time")
    return (value - EPOCH) // timedelta(microseconds=1)


def to_list(values: Any, field: str) -> Any:
    """Rejects a string where a sequence is required, because it would be split into characters."""
    if isinstance(values, (str, bytes)):
        raise invalid(field, "must be a list or a tuple, not a single string")
    return values


def to_counter(vertex: VertexLike | None, metric: str, key: str | bytes) -> pb.CounterRef:
    if (vertex is not None, bool(metric)) != (not key, not key):
        raise invalid("counter", "pass either a vertex and a metric, or a key")
    if vertex is None:
        return pb.CounterRef(key=key) if isinstance(key, str) else pb.CounterRef(binary_key=key)
    return pb.CounterRef(vertex=to_vertex(vertex, "vertex"), metric=metric)


def to_edge(
    src: VertexLike, type: str, dst: VertexLike, labels: Sequence[str], properties: Mapping[str, str] | None,
    time: datetime | None, expire_at: datetime | None,
) -> pb.Edge:
    return pb.Edge(
        src=to_vertex(src, "src"), type=type, dst=to_vertex(dst, "dst"), labels=to_list(labels, "labels"),
        properties=properties, time=to_micros(time, "time"), expire_at=to_micros(expire_at, "expire_at"),
    )


def to_units(value: timedelta, unit: Literal["seconds", "milliseconds"], field: str) -> int:
    size = timedelta(**{unit: 1})
    if not isinstance(value, timedelta) or value % size:
        raise invalid(field, f"must be a timedelta of whole {unit}")
    return value // size


def to_batch(types: str | Sequence[str], ids: Sequence[int | str]) -> pb.VertexBatch:
    batch = pb.VertexBatch(types=[types] if isinstance(types, str) else types)
    set_ids(batch, ids, mixed_types=len(batch.types) > 1)
    return batch


def to_uniform_batch(vertices: Sequence[VertexLike], field: str) -> pb.VertexBatch:
    """Converts vertices that must all have the same type."""
    types, ids = set[str](), list[int | str]()
    for vertex in to_list(vertices, field):
        vertex_type, text = split_vertex(vertex, field)
        types.add(vertex_type)
        ids.append(vertex[1] if isinstance(vertex, tuple) else text)
    if len(types) != 1:
        raise invalid(field, f"got vertices of {len(types)} types, but need exactly one; make one call per type")
    return to_batch(types.pop(), ids)


def to_direction(incoming: bool) -> pb.Direction | None:
    return pb.IN if incoming else None


def to_wait(wait_for_inverse: bool) -> pb.Wait | None:
    return None if wait_for_inverse else pb.FORWARD


def to_cause(as_import: bool) -> pb.Cause | None:
    return pb.IMPORT if as_import else None


def to_update_mask(fields: Sequence[EdgeField] | None) -> list[str] | None:
    if fields is None:
        return None
    # The server would take an empty mask for the populated fields.
    if not fields or not all(isinstance(field, EdgeField) for field in fields):
        raise invalid("update_mask", "must list at least one lianadb.EdgeField; pass None for the populated fields")
    return [field.name for field in fields]


def to_window(window: Window | None) -> pb.Window | None:
    if window is None:
        return None
    since = 0 if window.since == EPOCH else to_micros(window.since, "window.since")
    until = 0 if window.until == EPOCH else to_micros(window.until, "window.until")
    return pb.Window(since=since, until=until, allow1970=window.allow_1970)


def to_metric_window(window: MetricWindow) -> pb.MetricWindow:
    """The result depends on the current time, so it must not be cached."""
    since = window.since
    if window.last is not None:
        if not isinstance(window.last, timedelta) or window.last <= timedelta() or since is not None:
            raise invalid("window.last", "must be a positive timedelta, and excludes since")
        since = datetime.now(UTC) - window.last
    return pb.MetricWindow(metric=window.metric, window=to_window(Window(since, window.until)))


def to_quota(quota: Quota | None) -> pb.Quota | None:
    if quota is None:
        return None
    return pb.Quota(
        name=quota.name, limit=quota.limit, period_seconds=to_units(quota.period, "seconds", "quota.period"),
        utc_offset_seconds=to_units(quota.utc_offset, "seconds", "quota.utc_offset"), time_zone=quota.time_zone,
    )


def to_conditions(conditions: Sequence[Condition]) -> list[pb.Condition] | None:
    if not conditions:
        return None
    return [pb.Condition(type=c.type, reverse=c.reverse, absent=c.absent) for c in conditions]


def to_list_kind(kind: ListKind) -> pb.ListKind:
    return pb.ListKind(
        type=kind.type, direction=to_direction(kind.incoming), neighbor_type=kind.neighbor_type, label=kind.label
    )


def to_list_tops(limits: Mapping[ListKind, int]) -> list[pb.ListTop]:
    return [pb.ListTop(list=to_list_kind(kind), limit=limit) for kind, limit in limits.items()]


def to_edge_list(edges: EdgeList, field: str) -> pb.EdgeList:
    return pb.EdgeList(
        vertex=to_vertex(edges.vertex, f"{field}.vertex"), type=edges.type, direction=to_direction(edges.incoming),
        neighbor_type=edges.neighbor_type, window=to_window(edges.window),
    )


def to_calendar(calendar: Calendar) -> pb.Calendar:
    if not isinstance(calendar.step, CalendarStep):
        raise invalid("calendar.step", "must be a CalendarStep, such as CalendarStep.DAY")
    return pb.Calendar(
        step=calendar.step.name, time_zone=calendar.time_zone, week_start=calendar.week_start,
        utc_offset_seconds=to_units(calendar.utc_offset, "seconds", "calendar.utc_offset"),
    )


def to_via(via: Via) -> pb.Via:
    return pb.Via(
        type=via.type, direction=to_direction(via.incoming), neighbor_type=via.neighbor_type, label=via.label,
        limit=via.limit, extra_types=to_list(via.extra_types, "via.extra_types"),
    )


def to_step(step: Step) -> pb.Step:
    return pb.Step(
        type=step.type, direction=to_direction(step.incoming), neighbor_type=step.neighbor_type,
        window=to_window(step.window), order=step.order.name, limit=step.limit,
    )


def to_mutation(item: Mutation) -> pb.Mutation:
    if item.op not in ("add", "delete", "update", "upsert"):
        raise invalid("op", 'must be "add", "delete", "update" or "upsert"')
    src_type, src_id = split_vertex(item.src, "src")
    dst_type, dst_id = split_vertex(item.dst, "dst")
    return pb.Mutation(
        op=item.op.upper(), type=item.type, src_type=src_type, src_id=src_id, dst_type=dst_type, dst_id=dst_id,
        labels=to_list(item.labels, "labels"), properties=item.properties, time=to_micros(item.time, "time"),
        expire_at=to_micros(item.expire_at, "expire_at"), quota=to_quota(item.quota),
        conditions=to_conditions(item.conditions), update_mask=to_update_mask(item.update_mask),
    )


def to_increment(item: Increment) -> pb.Increment:
    return pb.Increment(
        counter=to_counter(item.vertex, item.metric, item.key), delta=item.delta, min=item.min, max=item.max,
        expire_at=to_micros(item.expire_at, "expire_at"), quota=to_quota(item.quota), receipt=item.receipt,
        receipt_ttl_seconds=0 if item.receipt_ttl is None else to_units(item.receipt_ttl, "seconds", "receipt_ttl"),
        time=to_micros(item.time, "time"),
    )
