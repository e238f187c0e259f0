"""The results of the typed methods, and their conversion from messages. All times are in UTC."""

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

import lianadb.pb as pb
from lianadb._errors import EPOCH, LianaError
from lianadb._types import ListKind, MetricWindow, Vertex


class _OpenEnum(enum.Enum):
    """Maps the values that a newer server may send to UNSPECIFIED."""

    @classmethod
    def _missing_(cls, value: object) -> Any:
        return cls(0)


class ChangeKind(_OpenEnum):
    UNSPECIFIED = 0
    EDGE_ADDED = pb.EDGE_ADDED
    EDGE_DELETED = pb.EDGE_DELETED
    EDGE_UPDATED = pb.EDGE_UPDATED
    COUNTER_CHANGED = pb.COUNTER_CHANGED


class Cause(_OpenEnum):
    """Why an edge or a counter changed. Only APPLICATION means that a user may just have acted."""

    UNSPECIFIED = 0
    APPLICATION = pb.APPLICATION  # an ordinary write
    IMPORT = pb.IMPORT  # a write that copies existing data, such as one with `as_import`
    UNDO = pb.UNDO  # a write of "liana undo"
    JOB = pb.JOB  # A vertex was hidden, unhidden or deleted, or a list was cleared.
    EXPIRY = pb.EXPIRY  # The edge reached its expiry.
    DERIVED = pb.DERIVED  # The counter is computed from edges.
    REPAIR = pb.REPAIR  # A check has repaired the edge, and its previous state is unknown.
    SNAPSHOT = pb.SNAPSHOT  # A sink repeats existing data. A watch never reports this cause.


class VertexState(_OpenEnum):
    """The state of a vertex. It is ACTIVE again after its deletion."""

    UNSPECIFIED = 0
    ACTIVE = pb.VERTEX_ACTIVE
    DELETING = pb.VERTEX_DELETING
    HIDING = pb.VERTEX_HIDING
    HIDDEN = pb.VERTEX_HIDDEN
    UNHIDING = pb.VERTEX_UNHIDING


class TraversalLimit(_OpenEnum):
    """Names the `limit` of a step, or the `limit` or `max_edges` of a traversal."""

    UNSPECIFIED = 0
    STEP_LIMIT = pb.TraverseTruncation.STEP_LIMIT
    VERTICES = pb.TraverseTruncation.VERTICES
    MAX_EDGES = pb.TraverseTruncation.MAX_EDGES


@dataclass(slots=True)
class QuotaStatus:
    """The cost that writes may still have in the current period of a quota, and when that period ends."""

    remaining: int
    reset_at: datetime


@dataclass(slots=True)
class WriteResult:
    """The result of adding, updating or deleting an edge.

    `count` is the number of edges of the type that point to the destination. It is None without `return_count`,
    or if the write succeeded but the count could not be read in time. `created` is true if the edge is new.
    `quota` is None unless the write has a quota.
    """

    changed: bool
    count: int | None
    previous_label: str
    created: bool = False
    quota: QuotaStatus | None = None


@dataclass(slots=True)
class ToggleResult:
    """The result of a toggle. `exists` is true if it added the edge or label. See WriteResult for `count`."""

    exists: bool
    count: int | None
    previous_label: str
    quota: QuotaStatus | None = None


@dataclass(slots=True)
class MutationResult:
    """The result of one mutation in a batch."""

    changed: bool
    previous_label: str
    quota: QuotaStatus | None = None


@dataclass(slots=True)
class IncrResult:
    """The value after an increment. `changed` is false if the sum would have crossed a bound."""

    value: int
    changed: bool
    quota: QuotaStatus | None = None


@dataclass(slots=True)
class Edge:
    """A directed edge. `expire_at` is None if it does not expire."""

    src: Vertex
    type: str
    dst: Vertex
    time: datetime
    properties: dict[str, str]
    labels: list[str]
    expire_at: datetime | None


@dataclass(slots=True)
class EdgeDetails:
    """The fields of an edge other than its type and vertices."""

    time: datetime
    properties: dict[str, str]
    labels: list[str]
    expire_at: datetime | None


@dataclass(slots=True)
class EdgeLookups:
    """One element per destination. `details` is empty unless it was requested, and has None for a missing edge."""

    exists: list[bool]
    details: list[EdgeDetails | None]


@dataclass(slots=True)
class EdgePage:
    """A page of edges. `next_page_token` is empty on the last page."""

    edges: list[Edge]
    next_page_token: str


@dataclass(slots=True)
class ViaPage:
    """A page of merged lists. If `limit_reached` is true, the limit of `Via` has left out some neighbors."""

    edges: list[Edge]
    next_page_token: str
    limit_reached: bool


@dataclass(slots=True)
class PeriodCount:
    """The number of edges whose time is at or after `since`, and before `until`, which may be in the future."""

    since: datetime
    until: datetime
    count: int


@dataclass(slots=True)
class LabelCounts:
    """The counts of the most used labels in descending order, and the sum of the counts of all other labels."""

    top: dict[str, int]
    other: int


@dataclass(slots=True)
class PeriodRange:
    """Consecutive periods of a metric. Period i starts at `since + i * step`. `until` may be in the future."""

    since: datetime
    until: datetime
    step: timedelta


@dataclass(slots=True)
class WindowSum:
    """The sum of a metric in `range`. Only `get_metric_periods` fills in `periods`, with the oldest first."""

    value: int
    range: PeriodRange
    periods: list[int]


@dataclass(slots=True)
class WindowColumn:
    """The sum of a metric in `range` for each vertex of a feed page."""

    values: list[int]
    range: PeriodRange


@dataclass(slots=True)
class Feed:
    """The columns of a feed page, under the keys of the request. Each has one value per vertex, in request order."""

    incoming: dict[str, list[int]]
    outgoing: dict[str, list[int]]
    metrics: dict[str, list[int]]
    viewer_edges: dict[str, list[bool]]
    edge_details: dict[str, list[EdgeDetails | None]]
    counts: dict[ListKind, list[int]]
    top_labels: dict[ListKind, list[LabelCounts]]
    newest_neighbors: dict[ListKind, list[list[Vertex]]]
    metric_windows: dict[MetricWindow, WindowColumn]


@dataclass(slots=True)
class RankedVertex:
    """A vertex with its number of edges, the sum of their weights or the value of its metric."""

    vertex: Vertex
    count: int


@dataclass(slots=True)
class Ranking:
    """The top vertices in descending order. `since` is the start of the ranking's window, if it has one."""

    entries: list[RankedVertex]
    since: datetime | None


@dataclass(slots=True)
class Totals:
    """The totals of the whole database. They omit hidden edges, and count a symmetric edge once."""

    edges: dict[tuple[str, str], int]  # by edge type and destination type, such as ("like", "note")
    metrics: dict[tuple[str, str], int]  # by vertex type and metric, such as ("note", "views")
    overflowed: list[tuple[str, str]]  # the metrics that have no total, because their sum does not fit in 64 bits


@dataclass(slots=True)
class ReachedVertex:
    """A vertex that is `depth` hops from the start, and was reached from `parent`."""

    vertex: Vertex
    depth: int
    parent: Vertex


@dataclass(slots=True)
class Truncation:
    """Reports that the edges of this many `vertices` were not read completely at the hop `depth`."""

    limit: TraversalLimit
    depth: int
    vertices: int


@dataclass(slots=True)
class Traversal:
    """The reached vertices by depth, and the limits that applied. It is complete if it has no truncations."""

    vertices: list[ReachedVertex]
    truncations: list[Truncation]
    step_limits: list[int]
    limit: int
    max_edges: int
    edges_read: int


@dataclass(slots=True)
class SetMember:
    """A vertex with the time of its edge in each list, or None if it is not in that list."""

    vertex: Vertex
    a_time: datetime | None
    b_time: datetime | None


@dataclass(slots=True)
class MemberPage:
    """A page of a set operation. It may be empty although it has a `next_page_token`."""

    members: list[SetMember]
    next_page_token: str


@dataclass(slots=True)
class MemberCount:
    """The size of a set. If `limit_reached`, there may be more members, which a call with the token counts."""

    count: int
    limit_reached: bool
    next_page_token: str


@dataclass(slots=True)
class Intersection:
    """The newest members of an intersection. `more` is true if a limit was reached.

    `count` is the size of the intersection if the call sets `include_counts`. It is a lower bound if `limit_reached`.
    """

    members: list[SetMember]
    more: bool
    count: int = 0
    limit_reached: bool = False


@dataclass(slots=True)
class RejectedVertex:
    """A vertex that a call did not change. `reason` is VERTEX_DELETING or VERTEX_BUSY."""

    vertex: Vertex
    reason: str


@dataclass(slots=True)
class VertexJob:
    """The state of a vertex, and the progress of its job in edges. `done` can exceed `total`.

    The result of a call for a list has no `vertex`. Its start time and progress cover the vertices with a running job.
    Its state is that of the first such vertex, or else of the first vertex.
    """

    vertex: Vertex | None
    state: VertexState
    start_time: datetime | None
    total: int
    done: int
    clearing: bool  # The job deletes the edges of one list.
    caller: str  # the API key that started the job
    unfinished: list[Vertex]  # the vertices of the call's list that have a running job
    rejected: list[RejectedVertex]  # the vertices of the call's list that have a conflicting job

    @property
    def running(self) -> bool:
        """Whether the job has yet to finish."""
        return self.clearing or self.state in (VertexState.DELETING, VertexState.HIDING, VertexState.UNHIDING)


class VerticesRejectedError(LianaError):
    """Some vertices of a list have a conflicting job, and were skipped. The job runs for the others.

    Attributes:
        job: The job that has started. Its `rejected` lists the skipped vertices.
    """

    job: VertexJob


@dataclass(slots=True)
class Backfill:
    """The computation of a new derived metric. `done` is a fraction from 0 to 1."""

    vertex_type: str
    metric: str
    done: float


@dataclass(slots=True)
class DropJob:
    """The deletion of the data of dropped types and metrics. `done` is a fraction from 0 to 1."""

    dropped: list[str]
    done: float


@dataclass(slots=True)
class Jobs:
    """The running jobs of a cluster."""

    vertices: list[VertexJob]
    backfills: list[Backfill]
    drop: DropJob | None


@dataclass(slots=True)
class Counter:
    """A metric of a vertex, or a counter with a key. A missing counter has the value 0."""

    vertex: Vertex | None
    metric: str
    key: str | bytes
    value: int
    exists: bool
    expire_at: datetime | None


@dataclass(slots=True)
class Change:
    """A committed change. Either `edge` or `counter` holds the state after it."""

    kind: ChangeKind
    cause: Cause
    edge: Edge | None
    counter: Counter | None
    delta: int  # the counter's new value minus its previous value
    old_time: datetime | None
    old_properties: dict[str, str]
    old_labels: list[str]
    slot: int
    position: int  # It increases within a slot.
    commit_time: datetime


@dataclass(slots=True)
class ChangeBatch:
    """Changes, and the token to store once they are processed."""

    changes: list[Change]
    resume_token: str
    token: str = ""  # A session that starts from it, in any process, reads the effects of the changes.


MICROSECOND = timedelta(microseconds=1)


def time_of(micros: int) -> datetime:
    return EPOCH + MICROSECOND * micros  # Multiplying is faster than constructing a timedelta.


def optional_time_of(micros: int) -> datetime | None:
    return time_of(micros) if micros else None


def count_of(response: Any) -> int | None:
    return response.count if response.HasField("count") else None


def quota_of(status: pb.QuotaStatus | None) -> QuotaStatus | None:
    """Converts a field of a response. Only an absent one lacks the time of the reset."""
    if status is None or not status.reset_at:
        return None
    return QuotaStatus(status.remaining, time_of(status.reset_at))


def vertex_of(vertex: pb.Vertex) -> Vertex:
    return tuple.__new__(Vertex, (vertex.type, vertex.id))  # This skips the constructor, which is written in Python.


def dict_of(field: Mapping[str, str]) -> dict[str, str]:
    return dict(field) if field else {}  # Converting an empty map is slow.


def edge_of(edge: pb.Edge) -> Edge:
    return Edge(
        vertex_of(edge.src), edge.type, vertex_of(edge.dst), time_of(edge.time), dict_of(edge.properties),
        edge.labels[:], optional_time_of(edge.expire_at),
    )


def details_of(edge: pb.EdgeDetails) -> EdgeDetails:
    return EdgeDetails(time_of(edge.time), dict_of(edge.properties), edge.labels[:], optional_time_of(edge.expire_at))


def lookups_of(response: pb.HasEdgesResponse, with_details: bool) -> EdgeLookups:
    return EdgeLookups(response.exists[:], details_by_row(response) if with_details else [])


def details_by_row(column: pb.HasEdgesResponse) -> list[EdgeDetails | None]:
    """Returns one element per lookup. The server sends details only for the edges that exist."""
    details = (details_of(edge) for edge in column.details)
    return [next(details, None) if exists else None for exists in column.exists]


def neighbors_of(column: pb.NeighborsColumn) -> list[list[Vertex]]:
    return [list(map(vertex_of, neighbors.vertices)) for neighbors in column.values]


def mutation_results_of(response: pb.MutateEdgesResponse) -> list[MutationResult]:
    labels, quotas = dict(response.previous_labels), dict(response.quotas)
    return [
        MutationResult(outcome == pb.CHANGED, labels.get(i, ""), quota_of(quotas.get(i)))
        for i, outcome in enumerate(response.outcomes)
    ]


def incr_results_of(response: pb.BatchIncrByResponse) -> list[IncrResult]:
    return [IncrResult(result.value, result.changed, quota_of(result.quota)) for result in response.results]


def label_counts_of(counts: pb.LabelCounts) -> LabelCounts:
    return LabelCounts({entry.label: entry.count for entry in counts.top}, counts.other)


def ranking_of(response: pb.GetRankingResponse) -> Ranking:
    entries = [RankedVertex(vertex_of(entry.vertex), entry.count) for entry in response.entries]
    return Ranking(entries, optional_time_of(response.since))


def totals_of(response: pb.GetTotalsResponse) -> Totals:
    edges = {(total.type, total.dst_type): total.count for total in response.edges}
    metrics = {(total.vertex_type, total.metric): total.sum for total in response.metrics}
    overflowed = [(total.vertex_type, total.metric) for total in response.overflowed]
    return Totals(edges, metrics, overflowed)


def range_of(periods: pb.PeriodRange) -> PeriodRange:
    return PeriodRange(time_of(periods.since), time_of(periods.until), timedelta(microseconds=periods.step))


def period_counts_of(response: pb.CountEdgesResponse) -> list[PeriodCount]:
    return [PeriodCount(time_of(p.since), time_of(p.until), p.count) for p in response.periods]


def traversal_of(response: pb.TraverseResponse) -> Traversal:
    end = response.end
    vertices = [ReachedVertex(vertex_of(v.vertex), v.depth, vertex_of(getattr(v, "from"))) for v in response.vertices]
    truncations = [Truncation(TraversalLimit(t.limit), t.depth, t.vertices) for t in end.truncations]
    return Traversal(vertices, truncations, end.step_limits[:], end.limit, end.max_edges, end.edges_read)


def member_of(member: pb.SetMember) -> SetMember:
    a_time = time_of(member.a_time) if member.HasField("a_time") else None
    b_time = time_of(member.b_time) if member.HasField("b_time") else None
    return SetMember(Vertex(member.type, member.id), a_time, b_time)


def member_page_of(response: pb.CombineListsResponse) -> MemberPage:
    members = [member_of(member) for member in response.members]
    return MemberPage(members, response.next_page_token)


def job_of(job: pb.VertexJob, vertices: Sequence[Vertex] = ()) -> VertexJob:
    """Converts a response. That of a call for a list names its `vertices` by their indexes."""
    vertex = vertex_of(job.vertex) if job.HasField("vertex") else None
    unfinished = [vertices[i] for i in job.unfinished] if vertices else []
    rejected = [RejectedVertex(vertices[r.index], r.reason) for r in job.rejected] if vertices else []
    return VertexJob(
        vertex, VertexState(job.state), optional_time_of(job.start_time), job.total, job.done, job.clearing,
        job.caller, unfinished, rejected,
    )


def jobs_of(response: pb.ListJobsResponse) -> Jobs:
    backfills = [Backfill(job.vertex_type, job.metric, job.done) for job in response.backfills]
    drop = DropJob(response.drop.dropped[:], response.drop.done) if response.HasField("drop") else None
    return Jobs([job_of(job) for job in response.vertices], backfills, drop)


def counter_of(message: pb.Counter | pb.Change) -> Counter:
    ref = message.counter
    vertex = vertex_of(ref.vertex) if ref.HasField("vertex") else None
    key = ref.binary_key or ref.key
    exists = message.exists if isinstance(message, pb.Counter) else not message.deleted
    return Counter(vertex, ref.metric, key, message.value, exists, optional_time_of(message.expire_at))


def change_of(change: pb.Change) -> Change:
    return Change(
        kind=ChangeKind(change.kind),
        cause=Cause(change.cause),
        edge=edge_of(change.edge) if change.HasField("edge") else None,
        counter=counter_of(change) if change.HasField("counter") else None,
        delta=change.delta,
        old_time=optional_time_of(change.old_time),
        old_properties=dict_of(change.old_properties),
        old_labels=change.old_labels[:],
        slot=change.slot,
        position=change.position,
        commit_time=time_of(change.commit_time),
    )


def change_batch_of(response: pb.WatchResponse) -> ChangeBatch:
    return ChangeBatch([change_of(change) for change in response.changes], response.resume_token, response.token)
