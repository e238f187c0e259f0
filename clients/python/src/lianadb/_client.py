"""The blocking and asyncio clients. Each method is written once, as a generator; see lianadb._transport."""

import asyncio
import functools
import math
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from time import monotonic
from typing import Any, Concatenate, Protocol, Self, cast, overload

from google.protobuf.message import Message

import lianadb._retry as _retry
import lianadb.pb as pb
import lianadb.rpc as rpc
from lianadb._call import Call
from lianadb._errors import BatchError, Code, InvalidError, LianaError, WrongClusterError, invalid, unavailable
from lianadb._methods import SharedMethod, define_methods
from lianadb._node import TLS
from lianadb._observer import CallObserver, observe
from lianadb._packed import edge_page_of
from lianadb._page import Page
from lianadb._pool import Pool
from lianadb._results import (
    ChangeBatch, ChangeKind, Counter, Edge, EdgeLookups, EdgePage, Feed, IncrResult, Intersection, Jobs, LabelCounts,
    MemberCount, MemberPage, MutationResult, PeriodCount, Ranking, SetMember, ToggleResult, Totals, Traversal,
    VertexJob, VerticesRejectedError, ViaPage, WindowSum, WriteResult, count_of, counter_of, edge_of,
    incr_results_of, job_of, jobs_of, label_counts_of, lookups_of, member_of, member_page_of, mutation_results_of,
    period_counts_of, quota_of, range_of, ranking_of, totals_of, traversal_of, vertex_of,
)
from lianadb._retry import Emit
from lianadb._session import Tracker
from lianadb._transport import AsyncTransport, Steps, Transport
from lianadb._types import (
    Calendar, Condition, CounterRef, EdgeField, EdgeList, Increment, ListKind, MetricWindow, Mutation, Order, Quota,
    SetOp, Step, Vertex, VertexLike, Via, Window, set_ids, split_vertex, to_batch, to_calendar, to_cause, to_conditions,
    to_counter, to_direction, to_edge, to_edge_list, to_increment, to_list, to_list_kind, to_list_tops,
    to_metric_window, to_micros, to_mutation, to_quota, to_step, to_uniform_batch, to_units, to_update_mask, to_vertex,
    to_via, to_wait, to_window,
)

type Items[T] = Generator[Emit[T] | Any, Any]

DEFAULT_TIMEOUT = 30.0
MAX_TIMEOUT = 86_400
MAX_STALENESS = 86_400
DEFAULT_HEARTBEAT = timedelta(seconds=5)


class _Operation[**P, T](Protocol):
    """The type of a method that blocks in a Client, and is a coroutine in an AsyncClient."""

    @overload
    def __get__(self, client: Client, owner: Any, /) -> Callable[P, T]: ...
    @overload
    def __get__(self, client: AsyncClient, owner: Any, /) -> Callable[P, Coroutine[Any, Any, T]]: ...


class _Iteration[**P, T](Protocol):
    """The type of a method that returns a generator in a Client, and an asynchronous one in an AsyncClient."""

    @overload
    def __get__(self, client: Client, owner: Any, /) -> Callable[P, Generator[T]]: ...
    @overload
    def __get__(self, client: AsyncClient, owner: Any, /) -> Callable[P, AsyncGenerator[T]]: ...


def _operation[**P, T](steps: Callable[Concatenate[Any, P], Steps[T]]) -> _Operation[P, T]:
    return cast("_Operation[P, T]", SharedMethod(steps, iterates=False))


def _iteration[**P, T](steps: Callable[Concatenate[Any, P], Items[T]]) -> _Iteration[P, T]:
    return cast("_Iteration[P, T]", SharedMethod(steps, iterates=True))


def _seconds(duration: float | timedelta) -> float:
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def _deadline_after(limit: float | timedelta | None) -> float:
    return math.inf if limit is None else monotonic() + _seconds(limit)


def _check_timeout(timeout: float | timedelta) -> float:
    seconds = _seconds(timeout)
    if not 0 < seconds <= MAX_TIMEOUT:
        raise invalid("timeout", f"got {seconds}, but it must be more than 0 and at most {MAX_TIMEOUT} seconds")
    return seconds


def _staleness_ms(limit: float | timedelta) -> int:
    seconds = _seconds(limit)
    if seconds != 0 and not 1 <= seconds <= MAX_STALENESS:
        raise invalid("max_staleness", f"got {seconds}, but it must be 0, or 1 to {MAX_STALENESS} seconds")
    return round(seconds * 1000)


@functools.lru_cache(maxsize=256)
def _feed_template(
    types: tuple[str, ...], incoming: tuple[str, ...], outgoing: tuple[str, ...], metrics: tuple[str, ...],
    edges: tuple[str, ...],
) -> bytes:
    """Encodes the fields that all pages of a feed share. Decoding them is much faster than building them."""
    counts = [pb.ListKind(type=t, direction=pb.IN) for t in incoming] + [pb.ListKind(type=t) for t in outgoing]
    return pb.GetVerticesRequest(
        vertices=pb.VertexBatch(types=types), counts=counts, metrics=metrics, viewer_edges=edges, dense=True
    ).SerializeToString()


class _BaseClient:
    def __init__(
        self, transport: Transport, timeout: float | timedelta, max_staleness: float | timedelta,
        observer: CallObserver | None,
    ) -> None:
        self._observer = observer
        self._transport = transport
        self._timeout = _check_timeout(timeout)
        self._linearizable = False
        self._max_staleness_ms = _staleness_ms(max_staleness)
        self._tracker: Tracker | None = None

    def _view(self, **changes: object) -> Self:
        view = object.__new__(type(self))
        view.__dict__.update(self.__dict__, **changes)
        return view

    def session(self, token: str | None = None) -> Self:
        """Returns a view whose reads include its earlier writes, on any node.

        It resumes the session whose `token` is given. A damaged token starts a new session. A session is cheap
        to create, is safe for concurrent use and need not be closed.
        """
        return self._view(_tracker=Tracker(token or ""))

    @property
    def token(self) -> str:
        """The state of a session, which is safe in a cookie and is not a secret. Save it after each write."""
        if self._tracker is None:
            raise invalid("token", "only a session has a token; call session() first")
        return self._tracker.state[0]

    def linearizable(self) -> Self:
        """Returns a view whose reads include every write that was acknowledged before they started."""
        return self._view(_linearizable=True)

    def with_max_staleness(self, limit: float | timedelta) -> Self:
        """Returns a view whose reads may return data that is up to this old while no newer copy can be reached.

        That happens during the loss of the primary region. The limit is 1 to 86,400 seconds. With 0, a read without
        a token needs a current copy. The reads of a session still include its writes, and linearizable reads ignore
        the limit.
        """
        return self._view(_max_staleness_ms=_staleness_ms(limit))

    def with_timeout(self, timeout: float | timedelta) -> Self:
        """Returns a view with another timeout, in seconds. It applies to each call or page, including its retries."""
        return self._view(_timeout=_check_timeout(timeout))

    def _close(self) -> None:
        if self._tracker is None:
            self._transport.pool.close()

    def _call_copy[Request: Message, Response: Message](
        self, method: rpc.Method[Request, Response], request: Request
    ) -> Steps[Response]:
        if not isinstance(request, method.request):
            raise invalid("request", f"{method.path} takes a {method.request.__name__}")
        copy = method.request()
        copy.CopyFrom(request)
        return (yield from self._call(method, copy))

    def _call[Request: Message, Response: Message](
        self, method: rpc.Method[Request, Response], request: Request
    ) -> Steps[Response]:
        """Makes a call with retries. It modifies the request."""
        if (self._linearizable or self._max_staleness_ms) and method.has_token and not method.write:
            self._apply_read_options(cast(Any, request).consistency)
        send = _retry.write if method.write else _retry.read
        call = Call(monotonic() + self._timeout)
        if self._tracker and method.has_token:
            steps = self._call_in_session(self._tracker, send, method, request, call)
        else:
            steps = send(self._transport, method, request, call)
        return steps if self._observer is None else observe(self._observer, method.path, call, steps)

    def _apply_read_options(self, consistency: pb.Consistency) -> None:
        if self._linearizable:
            consistency.level = pb.LINEARIZABLE
            consistency.max_staleness_ms = 0
        elif consistency.level != pb.LINEARIZABLE and not consistency.max_staleness_ms:
            consistency.max_staleness_ms = self._max_staleness_ms

    def _call_batch[Request: Message, Response: Message, T](
        self, method: rpc.Method[Request, Response], request: Request, convert: Callable[[Response], list[T]]
    ) -> Steps[list[T]]:
        try:
            return convert((yield from self._call(method, request)))
        except BatchError as error:
            error.results = {i: result for i, result in enumerate(convert(error.response)) if i not in error.errors}
            raise

    def _call_in_session(
        self, tracker: Tracker, send: Callable[..., Steps[Any]], method: rpc.Method[Any, Any], request: Any,
        call: Call,
    ) -> Steps[Any]:
        holder = request if method.write else request.consistency
        own, retried = holder.token, False
        while True:
            sent, version = tracker.state
            # The server compacts the token of a write only if the request has one.
            holder.token = f"{own}.{sent}" if own and sent else own or sent or ("." if method.write else "")

            try:
                response = yield from send(self._transport, method, request, call)
            except LianaError as error:
                if token := error.response.token if isinstance(error, BatchError) else error.metadata.get("token"):
                    tracker.update(version, token)

                # If the session's token is unusable, the call retries once without it.
                field = error.metadata.get("field")
                damaged = isinstance(error, InvalidError) and field in ("token", "consistency.token")
                if retried or not sent or not (damaged or (isinstance(error, WrongClusterError) and not method.write)):
                    raise
                tracker.update(version, "")
                retried = True
                continue

            if token := response.end.token if method is rpc.Traverse else response.token:
                tracker.update(version, token)
            return response

    @_operation
    def add_edge(
        self, src: VertexLike, type: str, dst: VertexLike, *, labels: Sequence[str] = (),
        properties: Mapping[str, str] | None = None, time: datetime | None = None, expire_at: datetime | None = None,
        upsert: bool = False, quota: Quota | None = None, conditions: Sequence[Condition] = (),
        return_count: bool = False, request_id: str = "", wait_for_inverse: bool = True, allow_1970: bool = False,
        allow_old: bool = False,
    ) -> Steps[WriteResult]:
        """Adds an edge. It leaves an existing edge unchanged, unless `upsert` is set.

        Args:
            time: The time of the edge. The default is the server's current time.
            expire_at: When the edge is deleted. The default follows from the `ttl` of its type.
            quota: A quota of the source, which the write consumes if it adds the edge or any label. The result tells
                what remains.
            conditions: Up to 4 conditions. If one does not hold, the call raises ConditionFailedError.
            return_count: Also returns the count of the destination. It requires `wait_for_inverse`.
            request_id: Up to 64 bytes. A write with the same ID within 10 minutes is not applied again.
            wait_for_inverse: If false, the destination's incoming edges are updated in the background.
            allow_1970: Accepts a time in 1970, which usually results from a wrong unit.
            allow_old: Accepts a time before the period of `conflicts.by_time`. Use it only to load history.
        """
        request = pb.AddEdgeRequest(
            edge=to_edge(src, type, dst, labels, properties, time, expire_at), upsert=upsert, quota=to_quota(quota),
            conditions=to_conditions(conditions), return_count=return_count, request_id=request_id,
            wait=to_wait(wait_for_inverse), allow1970=allow_1970, allow_old=allow_old,
        )
        response = yield from self._call(rpc.AddEdge, request)
        return WriteResult(
            response.changed, count_of(response), response.previous_label, response.created, quota_of(response.quota)
        )

    @_operation
    def update_edge(
        self, src: VertexLike, type: str, dst: VertexLike, *, labels: Sequence[str] = (),
        properties: Mapping[str, str] | None = None, time: datetime | None = None, expire_at: datetime | None = None,
        update_mask: Sequence[EdgeField] | None = None, conditions: Sequence[Condition] = (),
        return_count: bool = False, request_id: str = "", wait_for_inverse: bool = True, allow_1970: bool = False,
    ) -> Steps[WriteResult]:
        """Replaces the fields that you pass and that are not empty, or raises NotFoundError.

        With `update_mask`, it replaces those fields instead. The others keep their stored values. A replaced field
        that you do not pass gets its default, which for the time is the current one. A type with `conflicts.by_time`
        rejects updates. Use `add_edge` for it, which also adds an edge that was deleted earlier. See `add_edge` for the
        other options.
        """
        request = pb.UpdateEdgeRequest(
            edge=to_edge(src, type, dst, labels, properties, time, expire_at), conditions=to_conditions(conditions),
            return_count=return_count, request_id=request_id, wait=to_wait(wait_for_inverse), allow1970=allow_1970,
            update_mask=to_update_mask(update_mask),
        )
        response = yield from self._call(rpc.UpdateEdge, request)
        return WriteResult(response.changed, count_of(response), response.previous_label)

    @_operation
    def delete_edge(
        self, src: VertexLike, type: str, dst: VertexLike, *, labels: Sequence[str] = (), time: datetime | None = None,
        conditions: Sequence[Condition] = (), return_count: bool = False, request_id: str = "",
        wait_for_inverse: bool = True, allow_1970: bool = False, allow_old: bool = False,
    ) -> Steps[WriteResult]:
        """Deletes an edge, or only the given labels. A missing edge is not an error.

        `time` is the time of the delete, for a type with `conflicts.by_time`. See `add_edge` for the other options.
        """
        request = pb.DeleteEdgeRequest(
            src=to_vertex(src, "src"), type=type, dst=to_vertex(dst, "dst"), labels=to_list(labels, "labels"),
            time=to_micros(time, "time"), conditions=to_conditions(conditions), return_count=return_count,
            request_id=request_id, wait=to_wait(wait_for_inverse), allow1970=allow_1970, allow_old=allow_old,
        )
        response = yield from self._call(rpc.DeleteEdge, request)
        return WriteResult(response.changed, count_of(response), response.previous_label)

    @_operation
    def toggle_edge(
        self, src: VertexLike, type: str, dst: VertexLike, *, label: str = "",
        properties: Mapping[str, str] | None = None, time: datetime | None = None, expire_at: datetime | None = None,
        quota: Quota | None = None, conditions: Sequence[Condition] = (), return_count: bool = False,
        request_id: str = "", wait_for_inverse: bool = True, allow_1970: bool = False,
    ) -> Steps[ToggleResult]:
        """Atomically deletes an edge or a label if it exists, and adds it otherwise. See `add_edge` for the options."""
        request = pb.ToggleEdgeRequest(
            edge=to_edge(src, type, dst, [label] if label else (), properties, time, expire_at), quota=to_quota(quota),
            conditions=to_conditions(conditions), return_count=return_count, request_id=request_id,
            wait=to_wait(wait_for_inverse), allow1970=allow_1970,
        )
        response = yield from self._call(rpc.ToggleEdge, request)
        return ToggleResult(response.exists, count_of(response), response.previous_label, quota_of(response.quota))

    @_operation
    def mutate_edges(
        self, mutations: Iterable[Mutation], *, request_id: str = "", wait_for_inverse: bool = True,
        allow_1970: bool = False, allow_old: bool = False, as_import: bool = False,
    ) -> Steps[list[MutationResult]]:
        """Applies up to 10,000 mutations. It raises BatchError if some fail.

        `as_import` marks a copy of existing data. Its changes have the cause IMPORT, so listeners can avoid
        notifying users of them. See `add_edge` for the other options.
        """
        request = pb.MutateEdgesRequest(
            mutations=[to_mutation(item) for item in mutations], request_id=request_id, wait=to_wait(wait_for_inverse),
            allow1970=allow_1970, allow_old=allow_old, cause=to_cause(as_import),
        )
        if not request.mutations:
            return []
        return (yield from self._call_batch(rpc.MutateEdges, request, mutation_results_of))

    @_operation
    def has_edge(self, src: VertexLike, type: str, dst: VertexLike) -> Steps[bool]:
        """Reports whether an edge exists."""
        request = pb.HasEdgeRequest(src=to_vertex(src, "src"), type=type, dst=to_vertex(dst, "dst"))
        return (yield from self._call(rpc.HasEdge, request)).exists

    @_operation
    def has_edges(
        self, srcs: Sequence[VertexLike], type: str, dsts: Sequence[VertexLike], *, include_details: bool = False
    ) -> Steps[EdgeLookups]:
        """Looks up the edges to up to 10,000 destinations of one type, or with `include_details`, up to 1,000.

        `srcs` has either one source for all destinations, or one source per destination.
        """
        if len(dsts) == 0 and len(srcs) <= 1:
            return EdgeLookups([], [])
        sources, destinations = to_uniform_batch(srcs, "srcs"), to_uniform_batch(dsts, "dsts")
        request = pb.HasEdgesRequest(
            type=type, include_details=include_details,
            src_type=sources.types[0], src_ids=sources.ids, packed_src_ids=sources.packed_ids,
            dst_type=destinations.types[0], dst_ids=destinations.ids, packed_dst_ids=destinations.packed_ids,
        )
        return lookups_of((yield from self._call(rpc.HasEdges, request)), include_details)

    @_operation
    def get_edge(self, src: VertexLike, type: str, dst: VertexLike) -> Steps[Edge]:
        """Returns an edge with its time, properties, labels and expiry, or raises NotFoundError."""
        request = pb.GetEdgeRequest(src=to_vertex(src, "src"), type=type, dst=to_vertex(dst, "dst"))
        return edge_of((yield from self._call(rpc.GetEdge, request)).edge)

    @_operation
    def count_edges(
        self, vertex: VertexLike, type: str, *, incoming: bool = False, label: str = "", neighbor_type: str = "",
        window: Window | None = None,
    ) -> Steps[int]:
        """Counts the outgoing or incoming edges of a vertex that match all filters."""
        request = pb.CountEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=to_direction(incoming), label=label,
            neighbor_type=neighbor_type, window=to_window(window),
        )
        return (yield from self._call(rpc.CountEdges, request)).count

    @_operation
    def count_edges_by_period(
        self, vertex: VertexLike, type: str, calendar: Calendar, *, window: Window, incoming: bool = False,
        label: str = "", neighbor_type: str = "",
    ) -> Steps[list[PeriodCount]]:
        """Counts the edges in each of up to 1,000 periods, oldest first. It ends with the current period at the latest.

        `window` needs a start. Without an end, it selects the periods that begin at or after its start, or else the
        current one. With an end, each bound that has passed must be the start of a period.
        """
        request = pb.CountEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=to_direction(incoming), label=label,
            neighbor_type=neighbor_type, window=to_window(window), by_period=to_calendar(calendar),
        )
        return period_counts_of((yield from self._call(rpc.CountEdges, request)))

    @_operation
    def batch_count_edges(
        self, type: str | Sequence[str], ids: Sequence[int | str], lists: Sequence[ListKind], *,
        window: Window | None = None,
    ) -> Steps[dict[ListKind, list[int]]]:
        """Returns one count per vertex for each list, up to 10,000 in total. `type` is as in `get_vertices`."""
        if len(ids) == 0:
            return {kind: [] for kind in lists}
        request = pb.BatchCountEdgesRequest(
            vertices=to_batch(type, ids), lists=[to_list_kind(kind) for kind in lists], window=to_window(window)
        )
        counts = (yield from self._call(rpc.BatchCountEdges, request)).counts[:]
        return {kind: counts[i :: len(lists)] for i, kind in enumerate(lists)}

    @_operation
    def top_labels(
        self, vertex: VertexLike, type: str, limit: int, *, incoming: bool = False, neighbor_type: str = "",
        window: Window | None = None,
    ) -> Steps[LabelCounts]:
        """Returns the counts of the 1 to 100 most used labels among the edges of a vertex."""
        if limit < 1:
            raise invalid("limit", f"got {limit}, but it must be 1 to 100")
        request = pb.CountEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=to_direction(incoming), top_labels=limit,
            neighbor_type=neighbor_type, window=to_window(window),
        )
        return label_counts_of((yield from self._call(rpc.CountEdges, request)).labels)

    @_operation
    def list_edges(
        self, vertex: VertexLike, type: str, *, incoming: bool = False, label: str = "", neighbor_type: str = "",
        window: Window | None = None, order: Order = Order.NEWEST_FIRST, page_size: int = 100, skip: int = 0,
        page_token: str = "", omit_details: bool = False, include_hidden: bool = False,
    ) -> Steps[EdgePage]:
        """Returns one page of up to 10,000 edges. It starts either after `skip` edges or at `page_token`.

        With `omit_details`, the edges have no properties, labels or expiry, which is faster. With `include_hidden`,
        the page also has the edges that `hide_vertex` has hidden. That cannot be combined with `label`.
        """
        request = pb.ListEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=to_direction(incoming), label=label,
            neighbor_type=neighbor_type, window=to_window(window), order=order.name, page_size=page_size, skip=skip,
            page_token=page_token, omit_details=omit_details, include_hidden=include_hidden, allow_packed=True,
        )
        return edge_page_of((yield from self._call(rpc.ListEdges, request)), vertex_of(request.vertex))

    @_operation
    def list_edges_via(
        self, vertex: VertexLike, type: str, via: Via, *, incoming: bool = False, label: str = "",
        neighbor_type: str = "", window: Window | None = None, order: Order = Order.NEWEST_FIRST, page_size: int = 100,
        page_token: str = "", omit_details: bool = False,
    ) -> Steps[ViaPage]:
        """Returns one page of the merged lists of the neighbors that `via` selects, ordered by time.

        The other arguments describe the lists of those neighbors, so `list_edges_via(me, "published", Via("follow"))`
        reads a timeline.
        """
        request = pb.ListEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=to_direction(incoming), label=label,
            neighbor_type=neighbor_type, window=to_window(window), order=order.name, page_size=page_size,
            page_token=page_token, omit_details=omit_details, via=to_via(via),
        )
        response = yield from self._call(rpc.ListEdges, request)
        return ViaPage([edge_of(e) for e in response.edges], response.next_page_token, response.via_limit_reached)

    @_iteration
    def edges(
        self, vertex: VertexLike, type: str, *, incoming: bool = False, label: str = "", neighbor_type: str = "",
        window: Window | None = None, order: Order = Order.NEWEST_FIRST, page_size: int = 100, skip: int = 0,
        omit_details: bool = False, include_hidden: bool = False,
    ) -> Items[Edge]:
        """Iterates over the outgoing or incoming edges of a vertex. It reads each page when it is needed."""
        request = pb.ListEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=to_direction(incoming), label=label,
            neighbor_type=neighbor_type, window=to_window(window), order=order.name, page_size=page_size, skip=skip,
            omit_details=omit_details, include_hidden=include_hidden, allow_packed=True,
        )
        return self._pages(rpc.ListEdges, request, lambda page: edge_page_of(page, vertex_of(request.vertex)).edges)

    @_operation
    def combine_lists(
        self, op: SetOp, a: EdgeList, b: EdgeList, *, page_size: int = 100, max_edges: int | None = None,
        page_token: str = "",
    ) -> Steps[MemberPage]:
        """Returns one page of a set operation. A page scans up to `max_edges` edges, by default 100,000."""
        request = pb.CombineListsRequest(
            op=op.name, a=to_edge_list(a, "a"), b=to_edge_list(b, "b"), page_size=page_size, max_edges=max_edges,
            page_token=page_token,
        )
        return member_page_of((yield from self._call(rpc.CombineLists, request)))

    @_iteration
    def members(
        self, op: SetOp, a: EdgeList, b: EdgeList, *, page_size: int = 100, max_edges: int | None = None
    ) -> Items[SetMember]:
        """Iterates over all pages of `combine_lists`."""
        request = pb.CombineListsRequest(
            op=op.name, a=to_edge_list(a, "a"), b=to_edge_list(b, "b"), page_size=page_size, max_edges=max_edges
        )
        return self._pages(rpc.CombineLists, request, lambda page: member_page_of(page).members)

    def _pages[T](self, method: rpc.Method[Any, Any], request: Any, items: Callable[[Any], list[T]]) -> Items[T]:
        while True:
            page = yield from self._call_copy(method, request)
            yield Emit(items(page))
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token
            if method is rpc.ListEdges:
                request.skip = 0

    @_operation
    def count_members(
        self, op: SetOp, a: EdgeList, b: EdgeList, *, max_edges: int | None = None, page_token: str = ""
    ) -> Steps[MemberCount]:
        """Returns the size of an intersection or a difference. It scans up to `max_edges` edges, by default 100,000."""
        request = pb.CombineListsRequest(
            op=op.name, a=to_edge_list(a, "a"), b=to_edge_list(b, "b"), max_edges=max_edges, page_token=page_token,
            count_only=True,
        )
        response = yield from self._call(rpc.CombineLists, request)
        return MemberCount(response.count, response.limit_reached, response.next_page_token)

    @_operation
    def intersect_many(
        self, a: EdgeList, type: str | Sequence[str], ids: Sequence[int | str], edge_type: str, *,
        incoming: bool = False, window: Window | None = None, limit: int = 3, max_edges: int | None = None,
        include_counts: bool = False,
    ) -> Steps[list[Intersection]]:
        """Intersects `a` with a list of each of up to 1,000 vertices, and returns up to `limit` members for each.

        `type` is as in `get_vertices`. The call scans up to `max_edges` edges, by default 100,000. With
        `include_counts`, it also returns the size of each intersection.
        """
        if len(ids) == 0:
            return []
        request = pb.IntersectManyRequest(
            a=to_edge_list(a, "a"), vertices=to_batch(type, ids), type=edge_type, direction=to_direction(incoming),
            window=to_window(window), limit=limit, max_edges=max_edges, include_counts=include_counts,
        )
        response = yield from self._call(rpc.IntersectMany, request)
        return [
            Intersection([member_of(m) for m in result.members], result.more, result.count, result.limit_reached)
            for result in response.results
        ]

    @_operation
    def traverse(
        self, start: VertexLike, steps: Sequence[Step], *, depth: int | None = None, limit: int | None = None,
        max_edges: int | None = None,
    ) -> Steps[Traversal]:
        """Follows edges for 1 to 16 hops. The last step repeats until `depth` is reached.

        It stops at `limit` vertices (by default 10,000), or after reading `max_edges` edges (by default 1,000,000).
        """
        request = pb.TraverseRequest(
            start=to_vertex(start, "start"), steps=[to_step(step) for step in steps], depth=depth, limit=limit,
            max_edges=max_edges,
        )
        return traversal_of((yield from self._call(rpc.Traverse, request)))

    @_operation
    def get_vertices(
        self, type: str | Sequence[str], ids: Sequence[int | str], *, incoming: Sequence[str] = (),
        outgoing: Sequence[str] = (), metrics: Sequence[str] = (), viewer: VertexLike | None = None,
        viewer_edges: Sequence[str] = (), include_details: bool = False, counts: Sequence[ListKind] = (),
        top_labels: Mapping[ListKind, int] | None = None, newest_neighbors: Mapping[ListKind, int] | None = None,
        metric_windows: Sequence[MetricWindow] = (),
    ) -> Steps[Feed]:
        """Reads a feed page of up to 1,000 vertices.

        Args:
            type: One vertex type for all IDs, or one type per ID.
            incoming, outgoing: The edge types to count.
            viewer: The vertex that views the page, or None for an anonymous visitor, who has no edges.
            viewer_edges: The edge types to look up from the viewer to each vertex.
            include_details: Also returns the details of the viewer's edges.
            counts: Further lists to count, such as those with one label.
            top_labels: The number of most used labels to return for each list, 1 to 100.
            newest_neighbors: The number of newest neighbors to return for each list, 1 to 20.
            metric_windows: The windows of metrics to add up.
        """
        types = (type,) if isinstance(type, str) else tuple(type)
        to_list(viewer_edges, "viewer_edges")
        template = _feed_template(
            types, tuple(to_list(incoming, "incoming")), tuple(to_list(outgoing, "outgoing")),
            tuple(to_list(metrics, "metrics")), () if viewer is None else tuple(viewer_edges),
        )
        request = pb.GetVerticesRequest.FromString(template)
        set_ids(request.vertices, ids, len(types) > 1)

        if viewer is not None:
            target = request.viewer
            target.type, target.id = split_vertex(viewer, "viewer")
            if include_details:
                request.include_details = True

        for kind in counts:
            request.counts.append(to_list_kind(kind))
        if top_labels:
            request.top_labels.extend(to_list_tops(top_labels))
        if newest_neighbors:
            request.newest_neighbors.extend(to_list_tops(newest_neighbors))
        for window in metric_windows:
            request.metric_windows.append(to_metric_window(window))

        response = yield from self._call(rpc.GetVertices, request)
        rows = len(request.vertices.packed_ids) or len(request.vertices.ids)
        page = Page(request, response, rows)
        if viewer is None:
            page.edges = [[False] * rows for _ in viewer_edges]
            page.details = [[None] * rows for _ in viewer_edges]

        # The three kinds of counts take their columns in turn. zip stops as soon as it has no more keys.
        count_columns = iter(page.counts)
        return Feed(
            incoming=dict(zip(incoming, count_columns, strict=False)),
            outgoing=dict(zip(outgoing, count_columns, strict=False)),
            counts=dict(zip(counts, count_columns, strict=True)),
            metrics=dict(zip(metrics, page.metrics, strict=True)),
            viewer_edges=dict(zip(viewer_edges, page.edges, strict=True)),
            edge_details=dict(zip(viewer_edges, page.details, strict=True)) if include_details else {},
            top_labels=dict(zip(top_labels or (), page.labels, strict=True)),
            newest_neighbors=dict(zip(newest_neighbors or (), page.neighbors, strict=True)),
            metric_windows=dict(zip(metric_windows, page.windows, strict=True)),
        )

    @_operation
    def get_ranking(self, name: str, limit: int = 100) -> Steps[Ranking]:
        """Returns the top 1 to 1,000 vertices of a ranking, which omits hidden vertices.

        The result is up to 10 seconds old, even in a session.
        """
        return ranking_of((yield from self._call(rpc.GetRanking, pb.GetRankingRequest(name=name, limit=limit))))

    @_operation
    def get_totals(self) -> Steps[Totals]:
        """Returns the number of edges of each type, and the sum of each metric.

        The result is up to 10 seconds old, even in a session, and is exact once writes stop.
        """
        return totals_of((yield from self._call(rpc.GetTotals, pb.GetTotalsRequest())))

    @_operation
    def incr_by(
        self, vertex: VertexLike | None = None, metric: str = "", delta: int = 1, *, key: str | bytes = "",
        min: int | None = None, max: int | None = None, expire_at: datetime | None = None,
        quota: Quota | None = None, receipt: str = "", receipt_ttl: timedelta | None = None,
        time: datetime | None = None, request_id: str = "",
    ) -> Steps[IncrResult]:
        """Adds `delta` to a metric of a vertex, or to the counter with a free-form `key`.

        A sum outside of `min` and `max` leaves the counter unchanged. `expire_at` applies only to a free-form counter
        that this increment creates, and a metric rejects it. Every later increment of this counter with the same
        `receipt` raises ConditionFailedError. The receipt expires after `receipt_ttl`, or by default never.

        `time` is when the event happened, and requires a metric with periods. If its period is no longer kept, the
        increment changes only the total.
        """
        item = Increment(
            vertex, metric, delta, key=key, min=min, max=max, expire_at=expire_at, quota=quota, receipt=receipt,
            receipt_ttl=receipt_ttl, time=time,
        )
        request = pb.IncrByRequest(increment=to_increment(item), request_id=request_id)
        response = yield from self._call(rpc.IncrBy, request)
        return IncrResult(response.value, response.changed, quota_of(response.quota))

    @_operation
    def batch_incr_by(
        self, increments: Iterable[Increment], *, request_id: str = "", as_import: bool = False
    ) -> Steps[list[IncrResult]]:
        """Applies up to 10,000 increments. It raises BatchError if some fail. See `mutate_edges` for `as_import`."""
        request = pb.BatchIncrByRequest(
            increments=[to_increment(item) for item in increments], request_id=request_id, cause=to_cause(as_import)
        )
        if not request.increments:
            return []
        return (yield from self._call_batch(rpc.BatchIncrBy, request, incr_results_of))

    @_operation
    def get_counter(self, vertex: VertexLike | None = None, metric: str = "", *, key: str | bytes = "") -> Steps[int]:
        """Returns a metric of a vertex, or the counter with a free-form `key`. A missing counter is 0."""
        request = pb.GetCounterRequest(counter=to_counter(vertex, metric, key))
        return (yield from self._call(rpc.GetCounter, request)).counters[0].value

    @_operation
    def get_counters(self, counters: Iterable[CounterRef]) -> Steps[list[Counter]]:
        """Returns up to 10,000 counters with their expiry, in request order."""
        request = pb.BatchGetCountersRequest(counters=[to_counter(c.vertex, c.metric, c.key) for c in counters])
        if not request.counters:
            return []
        response = yield from self._call(rpc.BatchGetCounters, request)
        return [counter_of(counter) for counter in response.counters]

    @_operation
    def get_metrics(self, vertex: VertexLike, metrics: Sequence[str] = ()) -> Steps[dict[str, Counter]]:
        """Returns the given metrics of a vertex by name, or by default all of them."""
        ref = pb.CounterRef(vertex=to_vertex(vertex, "vertex"))
        request = pb.GetCounterRequest(counter=ref, metrics=to_list(metrics, "metrics"))
        response = yield from self._call(rpc.GetCounter, request)
        return {counter.metric: counter for counter in map(counter_of, response.counters)}

    @_operation
    def get_metric_window(self, vertex: VertexLike, window: MetricWindow) -> Steps[WindowSum]:
        """Returns the sum of a window of a vertex's metric, such as a note's views in the last 7 days."""
        return self._sum_window(vertex, window, by_period=False)

    @_operation
    def get_metric_periods(self, vertex: VertexLike, window: MetricWindow) -> Steps[WindowSum]:
        """Works like `get_metric_window`, but also returns the value of each period, for example for a chart."""
        return self._sum_window(vertex, window, by_period=True)

    def _sum_window(self, vertex: VertexLike, window: MetricWindow, by_period: bool) -> Steps[WindowSum]:
        request = pb.GetCounterRequest(
            counter=to_counter(vertex, window.metric, ""), window=to_metric_window(window).window, by_period=by_period
        )
        counter = (yield from self._call(rpc.GetCounter, request)).counters[0]
        return WindowSum(counter.value, range_of(counter.range), counter.periods[:])

    @_operation
    def set_counter(
        self, vertex: VertexLike | None = None, metric: str = "", *, key: str | bytes = "", value: int,
        expire_at: datetime | None = None, request_id: str = "", as_import: bool = False,
    ) -> Steps[None]:
        """Sets the value and the expiry of a counter. Without `expire_at`, the counter does not expire.

        See `mutate_edges` for `as_import`.
        """
        request = pb.SetCounterRequest(
            counter=to_counter(vertex, metric, key), value=value, expire_at=to_micros(expire_at, "expire_at"),
            request_id=request_id, cause=to_cause(as_import),
        )
        yield from self._call(rpc.SetCounter, request)

    @_operation
    def delete_counter(
        self, vertex: VertexLike | None = None, metric: str = "", *, key: str | bytes = "", request_id: str = "",
        as_import: bool = False,
    ) -> Steps[bool]:
        """Deletes a counter, and reports whether it existed. See `mutate_edges` for `as_import`."""
        request = pb.DeleteCounterRequest(
            counter=to_counter(vertex, metric, key), request_id=request_id, cause=to_cause(as_import)
        )
        return (yield from self._call(rpc.DeleteCounter, request)).changed

    @_operation
    def delete_vertex(self, vertex: VertexLike) -> Steps[VertexJob]:
        """Starts a job that deletes a vertex with all its edges. See `wait_for_job`."""
        request = pb.DeleteVertexRequest(vertex=to_vertex(vertex, "vertex"))
        return job_of((yield from self._call(rpc.DeleteVertex, request)))

    @_operation
    def hide_vertex(self, vertex: VertexLike) -> Steps[VertexJob]:
        """Starts a job that hides all edges of a vertex until `unhide_vertex`. See `wait_for_job`."""
        request = pb.HideVertexRequest(vertex=to_vertex(vertex, "vertex"))
        return job_of((yield from self._call(rpc.HideVertex, request)))

    @_operation
    def unhide_vertex(self, vertex: VertexLike) -> Steps[VertexJob]:
        """Starts a job that unhides the edges of a hidden vertex. See `wait_for_job`."""
        request = pb.UnhideVertexRequest(vertex=to_vertex(vertex, "vertex"))
        return job_of((yield from self._call(rpc.UnhideVertex, request)))

    @_operation
    def delete_vertices(self, vertices: Iterable[VertexLike]) -> Steps[VertexJob]:
        """Works like `delete_vertex` for a list. See `hide_vertices`."""
        return self._call_for_list(rpc.DeleteVertex, vertices)

    @_operation
    def hide_vertices(self, vertices: Iterable[VertexLike]) -> Steps[VertexJob]:
        """Starts one job that hides up to 10,000 vertices of any types, which is much faster than a call for each.

        If some have a conflicting job, it hides the others and raises VerticesRejectedError. See `wait_for_jobs`.
        """
        return self._call_for_list(rpc.HideVertex, vertices)

    @_operation
    def unhide_vertices(self, vertices: Iterable[VertexLike]) -> Steps[VertexJob]:
        """Works like `unhide_vertex` for a list. See `hide_vertices`."""
        return self._call_for_list(rpc.UnhideVertex, vertices)

    def _call_for_list(self, method: rpc.Method[Any, pb.VertexJob], vertices: Iterable[VertexLike]) -> Steps[VertexJob]:
        listed = [Vertex(*split_vertex(vertex, "vertices")) for vertex in to_list(vertices, "vertices")]
        if not listed:
            return job_of(pb.VertexJob())
        request = method.request(vertices=to_batch([v.type for v in listed], [v.id for v in listed]))
        job = job_of((yield from self._call(method, request)), listed)
        if not job.rejected:
            return job

        first = job.rejected[0]
        error = VerticesRejectedError(
            f"{len(job.rejected)} of {len(listed)} vertices were rejected, first {first.vertex}: {first.reason}"
        )
        error.job = job
        raise error

    @_operation
    def clear_edges(
        self, vertex: VertexLike, type: str, *, incoming: bool = False, since: datetime | None = None,
        until: datetime | None = None,
    ) -> Steps[VertexJob]:
        """Starts a job that deletes the edges of one list. See `wait_for_job`.

        It deletes only the edges whose time is `since` or later, and earlier than `until` or else than the call.
        """
        request = pb.ClearEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=to_direction(incoming),
            since=to_micros(since, "since"), until=to_micros(until, "until"),
        )
        return job_of((yield from self._call(rpc.ClearEdges, request)))

    @_operation
    def get_vertex_job(self, vertex: VertexLike, type: str = "") -> Steps[VertexJob]:
        """Returns the state and the job of a vertex, or with `type`, only a job that clears that edge type."""
        request = pb.GetVertexJobRequest(vertex=to_vertex(vertex, "vertex"), type=type)
        return job_of((yield from self._call(rpc.GetVertexJob, request)))

    @_operation
    def get_vertex_jobs(self, vertices: Iterable[VertexLike]) -> Steps[VertexJob]:
        """Returns the combined progress of the jobs of up to 10,000 vertices."""
        return self._call_for_list(rpc.GetVertexJob, vertices)

    @_operation
    def wait_for_job(
        self, vertex: VertexLike, type: str = "", *, max_wait: float | timedelta | None = None
    ) -> Steps[VertexJob]:
        """Polls until the vertex has no running job, or with `type`, no job that clears that edge type.

        The timeout applies to each poll. If the job still runs after `max_wait` seconds, it raises UnavailableError,
        and the job continues. By default, the wait has no limit.
        """
        request = pb.GetVertexJobRequest(vertex=to_vertex(vertex, "vertex"), type=type)
        deadline, delay = _deadline_after(max_wait), _retry.MIN_BACKOFF
        while True:
            job = job_of((yield from self._call(rpc.GetVertexJob, request)))
            if not job.running:
                return job
            delay = yield from self._wait_for_next_poll(delay, deadline)

    @_operation
    def wait_for_jobs(
        self, vertices: Iterable[VertexLike], *, max_wait: float | timedelta | None = None
    ) -> Steps[VertexJob]:
        """Works like `wait_for_job` for up to 10,000 vertices. The result covers only those that finished last."""
        deadline, delay = _deadline_after(max_wait), _retry.MIN_BACKOFF
        while True:
            job = yield from self._call_for_list(rpc.GetVertexJob, vertices)
            if not job.running:
                return job
            vertices = job.unfinished
            delay = yield from self._wait_for_next_poll(delay, deadline)

    def _wait_for_next_poll(self, delay: float, deadline: float) -> Steps[float]:
        """Sleeps, and returns the next delay."""
        remaining = deadline - monotonic()
        if remaining <= 0:
            raise unavailable("the job is still running after max_wait; wait for it again", Code.DEADLINE_EXCEEDED)
        yield self._transport.sleep(min(delay, remaining))
        return min(2 * delay, 1)

    @_operation
    def list_jobs(self) -> Steps[Jobs]:
        """Returns the running jobs, including up to 10,000 vertex jobs."""
        return jobs_of((yield from self._call(rpc.ListJobs, pb.ListJobsRequest())))

    @_iteration
    def watch(
        self, *, resume_token: str = "", from_oldest: bool = False, complete_after: datetime | None = None,
        until_caught_up: bool = False, kinds: Sequence[ChangeKind] = (), edge_types: Sequence[str] = (),
        vertex_types: Sequence[str] = (), vertex: VertexLike | None = None, heartbeat: timedelta = DEFAULT_HEARTBEAT,
    ) -> Items[ChangeBatch]:
        """Iterates over batches of committed changes that match all filters. Delivery is at least once.

        The first batch and heartbeats have no changes. Store a batch's `resume_token` after processing it. Once
        started, the watch resumes after failures without a time limit. With `from_oldest`, it raises
        ChangesTrimmedError unless all changes since `complete_after` are still retained.

        The reads of a session include the effects of all changes that its watch has reported. Other reads can miss
        a change at its destination vertex, even if they are linearizable.
        """
        request = pb.WatchRequest(
            resume_token=resume_token, until_caught_up=until_caught_up, kinds=[kind.name for kind in kinds],
            edge_types=to_list(edge_types, "edge_types"), vertex_types=to_list(vertex_types, "vertex_types"),
            heartbeat_ms=to_units(heartbeat or DEFAULT_HEARTBEAT, "milliseconds", "heartbeat"),
            vertex=None if vertex is None else to_vertex(vertex, "vertex"),
        )
        if not resume_token:
            request.start = pb.WATCH_START_OLDEST if from_oldest else pb.WATCH_START_NOW
            request.complete_after = to_micros(complete_after, "complete_after") or 0
        return self._watch(request)

    def _watch(self, request: pb.WatchRequest) -> Items[ChangeBatch]:
        call = Call(monotonic() + self._timeout)
        steps = _retry.watch(self._transport, request, call, self._tracker)
        if self._observer is not None:
            steps = observe(self._observer, _retry.WATCH_PATH, call, steps)
        yield from steps


class Client(_BaseClient):
    """A blocking client. Share one among all threads. It connects on first use and works after a fork.

    Args:
        addrs: The nodes as host:port, in a list or separated by commas. A name may resolve to several nodes.
        max_staleness: The default of `with_max_staleness`.
        tls: Enables TLS.
        api_key: The key to send with every call. Without TLS, it is sent only to loopback addresses.
        allow_insecure_api_key: Allows sending the key in clear text to any address.
        timeout: The time that a call may take, including its retries. A number is in seconds.
        max_waiting_calls: How many calls may be in flight. Further calls wait for their turn, and fail unsent once
            the cluster has answered no call for a second. The default is 16. Set it to half the size of your thread
            pool. Under gevent and in an AsyncClient, the default is 1,000, and applies only after that second.
        observer: Takes the name of each call's method, and returns a context manager that surrounds the call. Its
            value is a W3C traceparent for the server, or None.
    """

    def __init__(
        self, addrs: str | Sequence[str], *, tls: TLS | None = None, api_key: str | None = None,
        allow_insecure_api_key: bool = False, timeout: float | timedelta = DEFAULT_TIMEOUT,
        max_waiting_calls: int | None = None, observer: CallObserver | None = None,
        max_staleness: float | timedelta = 0,
    ) -> None:
        pool = Pool(addrs, tls, api_key, allow_insecure_api_key, max_waiting_calls, blocking=True)
        super().__init__(Transport(pool), timeout, max_staleness, observer)

    def call[Request: Message, Response: Message](
        self, method: rpc.Method[Request, Response], request: Request
    ) -> Response:
        """Calls any method in `lianadb.rpc`, with retries and the session. It does not modify the request."""
        return self._run(self._call_copy(method, request))

    def close(self) -> None:
        """Closes the connections of the client and all its views. On a session it does nothing."""
        self._close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run[T](self, steps: Steps[T]) -> T:
        try:
            result = next(steps)
            while True:
                result = steps.send(result)
        except StopIteration as stop:
            return cast(T, stop.value)

    def _iterate[T](self, steps: Items[T]) -> Generator[T]:
        try:
            step = next(steps)
            while True:
                if isinstance(step, Emit):
                    yield from step.items
                step = steps.send(step)
        except StopIteration:
            return
        finally:
            steps.close()


class AsyncClient(_BaseClient):
    """An asyncio client with the methods and arguments of Client. It is not bound to an event loop.

    The client sends concurrent calls together on shared streams. Set `multiplex` to false if a proxy
    must see each call. If a task is canceled during a write, the outcome of the write is unknown.
    """

    def __init__(
        self, addrs: str | Sequence[str], *, tls: TLS | None = None, api_key: str | None = None,
        allow_insecure_api_key: bool = False, timeout: float | timedelta = DEFAULT_TIMEOUT, multiplex: bool = True,
        max_waiting_calls: int | None = None, observer: CallObserver | None = None,
        max_staleness: float | timedelta = 0,
    ) -> None:
        pool = Pool(addrs, tls, api_key, allow_insecure_api_key, max_waiting_calls)
        super().__init__(AsyncTransport(pool, multiplex), timeout, max_staleness, observer)

    async def call[Request: Message, Response: Message](
        self, method: rpc.Method[Request, Response], request: Request
    ) -> Response:
        """Calls any method in `lianadb.rpc`, with retries and the session. It does not modify the request."""
        return await self._run(self._call_copy(method, request))

    async def close(self) -> None:
        """Closes the connections of the client and all its views. On a session it does nothing."""
        await asyncio.to_thread(self._close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _run[T](self, steps: Steps[T]) -> T:
        try:
            step = next(steps)
            while True:
                step = steps.send(await step)
        except StopIteration as stop:
            return cast(T, stop.value)
        except asyncio.CancelledError as error:
            steps.throw(error)  # This releases the writer, and tells the observer.
            raise
        finally:
            steps.close()

    async def _iterate[T](self, steps: Items[T]) -> AsyncGenerator[T]:
        try:
            step = next(steps)
            while True:
                if isinstance(step, Emit):
                    for item in step.items:
                        yield item
                    step = next(steps)
                else:
                    step = steps.send(await step)
        except StopIteration:
            return
        finally:
            steps.close()


define_methods(Client, asynchronous=False)
define_methods(AsyncClient, asynchronous=True)
