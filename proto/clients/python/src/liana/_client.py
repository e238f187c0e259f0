"""The blocking and asyncio clients. Each method is written once, as a generator; see liana._transport."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterable, Mapping, Sequence
from time import monotonic
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar, cast, overload

from liana import _retry, pb, rpc
from liana._errors import BatchError, Code, InvalidError, LianaError, OldTimelineError, invalid, unavailable
from liana._pool import TLS, Pool
from liana._retry import Emit
from liana._session import Tracker
from liana._transport import AsyncTransport, Steps, Transport
from liana._types import (
    Feed, IncrResult, TimeLike, ToggleResult, VertexLike, WriteResult, count_of, set_ids, split_vertex, to_counter,
    to_edge, to_list, to_micros, to_vertex,
)
from liana.rpc import Request, Response

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
Items = Generator[Emit[T] | Any, Any, None]

DEFAULT_TIMEOUT = 30.0
MAX_TIMEOUT = 86_400


class _Operation(Protocol[P, T_co]):
    """The type of a method that blocks in a Client, and is a coroutine in an AsyncClient."""

    @overload
    def __get__(self, client: Client, owner: Any, /) -> Callable[P, T_co]: ...
    @overload
    def __get__(self, client: AsyncClient, owner: Any, /) -> Callable[P, Coroutine[Any, Any, T_co]]: ...


class _Iteration(Protocol[P, T_co]):
    """The type of a method that returns a generator in a Client, and an asynchronous one in an AsyncClient."""

    @overload
    def __get__(self, client: Client, owner: Any, /) -> Callable[P, Generator[T_co, None, None]]: ...
    @overload
    def __get__(self, client: AsyncClient, owner: Any, /) -> Callable[P, AsyncGenerator[T_co, None]]: ...


def _operation(steps: Callable[Concatenate[Any, P], Steps[T]]) -> _Operation[P, T]:
    @functools.wraps(steps)
    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return self._run(steps(self, *args, **kwargs))

    return cast("_Operation[P, T]", method)


def _iteration(steps: Callable[Concatenate[Any, P], Items[T]]) -> _Iteration[P, T]:
    @functools.wraps(steps)
    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return self._iterate(steps(self, *args, **kwargs))

    return cast("_Iteration[P, T]", method)


def _check_timeout(seconds: float) -> float:
    if not 0 < seconds <= MAX_TIMEOUT:
        raise invalid("timeout", f"got {seconds}, but it must be more than 0 and at most {MAX_TIMEOUT} seconds")
    return seconds


def _direction(incoming: bool) -> pb.Direction | None:
    return pb.IN if incoming else None


def _window(since: TimeLike | None, until: TimeLike | None) -> pb.Window | None:
    if since is None and until is None:
        return None
    return pb.Window(since=to_micros(since, "since"), until=to_micros(until, "until"))


@functools.lru_cache(maxsize=256)
def _feed_template(
    type: str, incoming: tuple[str, ...], outgoing: tuple[str, ...], metrics: tuple[str, ...], edges: tuple[str, ...]
) -> bytes:
    """Encodes the fields that all pages of a feed share. Decoding them is much faster than building them."""
    counts = [pb.ListKind(type=t, direction=pb.IN) for t in incoming] + [pb.ListKind(type=t) for t in outgoing]
    return pb.GetVerticesRequest(
        vertices=pb.VertexBatch(types=[type]), counts=counts, metrics=metrics, viewer_edges=edges
    ).SerializeToString()


class _BaseClient:
    def __init__(self, transport: Transport, timeout: float) -> None:
        self._transport = transport
        self._timeout = _check_timeout(timeout)
        self._linearizable = False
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

    def with_timeout(self, seconds: float) -> Self:
        """Returns a view with another timeout. It applies to each call or page, including its retries."""
        return self._view(_timeout=_check_timeout(seconds))

    def _close(self) -> None:
        if self._tracker is None:
            self._transport.pool.close()

    def _call_copy(self, method: rpc.Method[Request, Response], request: Request) -> Steps[Response]:
        if not isinstance(request, method.request):
            raise invalid("request", f"{method.path} takes a {method.request.__name__}")
        copy = method.request()
        copy.CopyFrom(request)
        return (yield from self._call(method, copy))

    def _call(self, method: rpc.Method[Request, Response], request: Request) -> Steps[Response]:
        """Makes a call with retries. It modifies the request."""
        if self._linearizable and method.has_token and not method.write:
            cast(Any, request).consistency.level = pb.LINEARIZABLE
        send, deadline = _retry.write if method.write else _retry.read, monotonic() + self._timeout
        if self._tracker and method.has_token:
            return self._call_in_session(self._tracker, send, method, request, deadline)
        return send(self._transport, method, request, deadline)

    def _call_in_session(
        self, tracker: Tracker, send: Callable[..., Steps[Any]], method: rpc.Method[Any, Any], request: Any,
        deadline: float,
    ) -> Steps[Any]:
        holder = request if method.write else request.consistency
        own, retried = holder.token, False
        while True:
            sent, version = tracker.state
            # The server compacts the token of a write only if the request has one.
            holder.token = f"{own}.{sent}" if own and sent else own or sent or ("." if method.write else "")
            try:
                response = yield from send(self._transport, method, request, deadline)
            except LianaError as error:
                if token := error.response.token if isinstance(error, BatchError) else error.metadata.get("token"):
                    tracker.update(version, token)
                field = error.metadata.get("field")
                damaged = isinstance(error, InvalidError) and field in ("token", "consistency.token")
                if retried or not sent or not (damaged or (isinstance(error, OldTimelineError) and not method.write)):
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
        properties: Mapping[str, str] | None = None, time: TimeLike | None = None, expire_at: TimeLike | None = None,
        upsert: bool = False, quota: pb.Quota | None = None, conditions: Sequence[pb.Condition] = (),
        return_count: bool = False, request_id: str = "",
    ) -> Steps[WriteResult]:
        """Adds an edge. It leaves an existing edge unchanged, unless `upsert` is set."""
        request = pb.AddEdgeRequest(
            edge=to_edge(src, type, dst, labels, properties, time, expire_at), upsert=upsert, quota=quota,
            conditions=conditions, return_count=return_count, request_id=request_id,
        )
        response = yield from self._call(rpc.AddEdge, request)
        return WriteResult(response.changed, count_of(response), response.previous_label)

    @_operation
    def delete_edge(
        self, src: VertexLike, type: str, dst: VertexLike, *, labels: Sequence[str] = (),
        conditions: Sequence[pb.Condition] = (), return_count: bool = False, request_id: str = "",
    ) -> Steps[WriteResult]:
        """Deletes an edge, or only the given labels. A missing edge is not an error."""
        request = pb.DeleteEdgeRequest(
            src=to_vertex(src, "src"), type=type, dst=to_vertex(dst, "dst"), labels=to_list(labels, "labels"),
            conditions=conditions, return_count=return_count, request_id=request_id,
        )
        response = yield from self._call(rpc.DeleteEdge, request)
        return WriteResult(response.changed, count_of(response), response.previous_label)

    @_operation
    def toggle_edge(
        self, src: VertexLike, type: str, dst: VertexLike, *, label: str = "", quota: pb.Quota | None = None,
        conditions: Sequence[pb.Condition] = (), return_count: bool = False, request_id: str = "",
    ) -> Steps[ToggleResult]:
        """Atomically deletes an edge or a label if it exists, and adds it otherwise."""
        request = pb.ToggleEdgeRequest(
            edge=to_edge(src, type, dst, [label] if label else (), None, None, None), quota=quota,
            conditions=conditions, return_count=return_count, request_id=request_id,
        )
        response = yield from self._call(rpc.ToggleEdge, request)
        return ToggleResult(response.exists, count_of(response), response.previous_label)

    @_operation
    def mutate(self, mutations: Iterable[pb.Mutation], *, request_id: str = "") -> Steps[list[bool]]:
        """Applies 1 to 10,000 mutations, and returns whether each changed its edge.

        It raises BatchError if some of them fail. See `liana.mutation`.
        """
        request = pb.MutateEdgesRequest(mutations=mutations, request_id=request_id)
        response = yield from self._call(rpc.MutateEdges, request)
        return [outcome == pb.CHANGED for outcome in response.outcomes]

    @_operation
    def has_edge(self, src: VertexLike, type: str, dst: VertexLike) -> Steps[bool]:
        """Reports whether an edge exists."""
        request = pb.HasEdgeRequest(src=to_vertex(src, "src"), type=type, dst=to_vertex(dst, "dst"))
        return (yield from self._call(rpc.HasEdge, request)).exists

    @_operation
    def get_edge(self, src: VertexLike, type: str, dst: VertexLike) -> Steps[pb.Edge]:
        """Returns an edge with its time, properties, labels and expiry, or raises NotFoundError."""
        request = pb.GetEdgeRequest(src=to_vertex(src, "src"), type=type, dst=to_vertex(dst, "dst"))
        return (yield from self._call(rpc.GetEdge, request)).edge

    @_operation
    def count_edges(
        self, vertex: VertexLike, type: str, *, incoming: bool = False, label: str = "",
        since: TimeLike | None = None, until: TimeLike | None = None,
    ) -> Steps[int]:
        """Counts the outgoing or incoming edges of a vertex. `since` is inclusive, and `until` is exclusive."""
        request = pb.CountEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=_direction(incoming), label=label,
            window=_window(since, until),
        )
        return (yield from self._call(rpc.CountEdges, request)).count

    @_iteration
    def edges(
        self, vertex: VertexLike, type: str, *, incoming: bool = False, label: str = "",
        since: TimeLike | None = None, until: TimeLike | None = None, order: pb.Order = pb.NEWEST_FIRST,
        page_size: int = 100,
    ) -> Items[pb.Edge]:
        """Iterates over the outgoing or incoming edges of a vertex. It reads each page when it is needed."""
        request = pb.ListEdgesRequest(
            vertex=to_vertex(vertex, "vertex"), type=type, direction=_direction(incoming), label=label,
            window=_window(since, until), order=order, page_size=page_size,
        )
        return self._pages(rpc.ListEdges, request, "edges")

    @_iteration
    def combine_lists(self, request: pb.CombineListsRequest) -> Items[pb.SetMember]:
        """Iterates over the intersection, difference or union of two edge lists."""
        return self._pages(rpc.CombineLists, pb.CombineListsRequest.FromString(request.SerializeToString()), "members")

    def _pages(self, method: rpc.Method[Any, Any], request: Any, field: str) -> Items[Any]:
        while True:
            page = yield from self._call_copy(method, request)
            yield Emit(getattr(page, field))
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    @_operation
    def feed(
        self, type: str, ids: Sequence[int | str], *, incoming: Sequence[str] = (), outgoing: Sequence[str] = (),
        metrics: Sequence[str] = (), viewer: VertexLike | None = None, viewer_edges: Sequence[str] = (),
    ) -> Steps[Feed]:
        """Reads a feed page of up to 1,000 vertices of one type.

        `incoming` and `outgoing` name the edge types to count. `viewer_edges` names the edge types to look up
        from the viewer to each vertex.
        """
        template = _feed_template(
            type, tuple(to_list(incoming, "incoming")), tuple(to_list(outgoing, "outgoing")),
            tuple(to_list(metrics, "metrics")), tuple(to_list(viewer_edges, "viewer_edges")),
        )
        request = pb.GetVerticesRequest.FromString(template)
        set_ids(request.vertices, ids)
        if viewer is not None:
            target = request.viewer
            target.type, target.id = split_vertex(viewer, "viewer")
        page = yield from self._call(rpc.GetVertices, request)
        # A slice is the fastest way to copy a repeated field to a list.
        feed = Feed({}, {}, {}, {})
        for i, name in enumerate(incoming):
            feed.incoming[name] = page.counts[i].values[:]
        for i, name in enumerate(outgoing, len(incoming)):
            feed.outgoing[name] = page.counts[i].values[:]
        for i, name in enumerate(metrics):
            feed.metrics[name] = page.metrics[i].values[:]
        for i, name in enumerate(viewer_edges):
            feed.viewer_edges[name] = page.viewer_edges[i].exists[:]
        return feed

    @_operation
    def ranking(self, name: str, limit: int = 100) -> Steps[list[pb.RankedVertex]]:
        """Returns the top 1 to 1,000 vertices of a ranking. It is up to 10 seconds old, even in a session."""
        return list((yield from self._call(rpc.GetRanking, pb.GetRankingRequest(name=name, limit=limit))).entries)

    @_operation
    def incr(
        self, vertex: VertexLike | None = None, metric: str = "", delta: int = 1, *, key: str = "",
        min: int | None = None, max: int | None = None, expire_at: TimeLike | None = None,
        quota: pb.Quota | None = None, request_id: str = "",
    ) -> Steps[IncrResult]:
        """Adds `delta` to a metric of a vertex, or to the counter with a free-form `key`."""
        increment = pb.Increment(
            counter=to_counter(vertex, metric, key), delta=delta, min=min, max=max,
            expire_at=to_micros(expire_at, "expire_at"), quota=quota,
        )
        response = yield from self._call(rpc.IncrBy, pb.IncrByRequest(increment=increment, request_id=request_id))
        return IncrResult(response.value, response.changed)

    @_operation
    def incr_batch(self, increments: Iterable[pb.Increment], *, request_id: str = "") -> Steps[list[IncrResult]]:
        """Applies 1 to 10,000 increments. It raises BatchError if some of them fail. See `liana.increment`."""
        request = pb.IncrByBatchRequest(increments=increments, request_id=request_id)
        response = yield from self._call(rpc.IncrByBatch, request)
        return [IncrResult(result.value, result.changed) for result in response.results]

    @_operation
    def get_counter(self, vertex: VertexLike | None = None, metric: str = "", *, key: str = "") -> Steps[int]:
        """Returns a metric of a vertex, or the counter with a free-form `key`. A missing counter is 0."""
        request = pb.GetCounterRequest(counter=to_counter(vertex, metric, key))
        return (yield from self._call(rpc.GetCounter, request)).counters[0].value

    @_operation
    def wait_job(self, vertex: VertexLike, type: str = "") -> Steps[pb.VertexJob]:
        """Polls until the vertex has no running job, or with `type`, no job that clears that edge type.

        It raises UnavailableError after the timeout, but the job continues.
        """
        request = pb.GetVertexJobRequest(vertex=to_vertex(vertex, "vertex"), type=type)
        deadline, delay = monotonic() + self._timeout, _retry.MIN_BACKOFF
        while True:
            job: pb.VertexJob = yield from _retry.read(self._transport, rpc.GetVertexJob, request, deadline)
            if not job.clearing and job.state not in (pb.VERTEX_DELETING, pb.VERTEX_HIDING, pb.VERTEX_RESTORING):
                return job
            if monotonic() + delay > deadline:
                raise unavailable("the job is still running; wait again or raise the timeout", Code.DEADLINE_EXCEEDED)
            yield self._transport.sleep(delay)
            delay = min(2 * delay, 1)

    @_iteration
    def watch(
        self, *, resume_token: str = "", from_oldest: bool = False, until_caught_up: bool = False,
        kinds: Sequence[pb.ChangeKind] = (), edge_types: Sequence[str] = (), vertex_types: Sequence[str] = (),
        vertex: VertexLike | None = None, heartbeat_ms: int = 5000,
    ) -> Items[pb.WatchResponse]:
        """Iterates over batches of committed changes that match all filters. Delivery is at least once.

        The first batch and heartbeats have no changes. Store a batch's `resume_token` after processing it. Once
        started, the watch resumes after failures without a time limit.
        """
        request = pb.WatchRequest(
            resume_token=resume_token, start=pb.OLDEST if from_oldest and not resume_token else None,
            until_caught_up=until_caught_up, kinds=kinds, edge_types=to_list(edge_types, "edge_types"),
            vertex_types=to_list(vertex_types, "vertex_types"), heartbeat_ms=heartbeat_ms,
            vertex=None if vertex is None else to_vertex(vertex, "vertex"),
        )
        return _retry.watch(self._transport, request, self._timeout)


class Client(_BaseClient):
    """A blocking client. Share one among all threads. It connects on first use and works after a fork.

    Args:
        addrs: The nodes as host:port, in a list or separated by commas. A name may resolve to several nodes.
        tls: Enables TLS.
        api_key: The key to send with every call. Without TLS, it is sent only to loopback addresses.
        allow_insecure_api_key: Allows sending the key in clear text to any address.
        timeout: The seconds that a call may take, including its retries.
    """

    def __init__(
        self, addrs: str | Sequence[str], *, tls: TLS | None = None, api_key: str | None = None,
        allow_insecure_api_key: bool = False, timeout: float = DEFAULT_TIMEOUT,
    ) -> None:
        super().__init__(Transport(Pool(addrs, tls, api_key, allow_insecure_api_key)), timeout)

    def call(self, method: rpc.Method[Request, Response], request: Request) -> Response:
        """Calls any method in `liana.rpc`, with retries and the session. It does not modify the request."""
        return self._run(self._call_copy(method, request))

    def close(self) -> None:
        """Closes the connections of the client and all its views. On a session it does nothing."""
        self._close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self, steps: Steps[T]) -> T:
        try:
            result = next(steps)
            while True:
                result = steps.send(result)
        except StopIteration as stop:
            return cast(T, stop.value)

    def _iterate(self, steps: Items[T]) -> Generator[T, None, None]:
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

    The client sends concurrent calls together on one stream per node. Set `multiplex` to false if a proxy
    must see each call. If a task is canceled during a write, the outcome of the write is unknown.
    """

    def __init__(
        self, addrs: str | Sequence[str], *, tls: TLS | None = None, api_key: str | None = None,
        allow_insecure_api_key: bool = False, timeout: float = DEFAULT_TIMEOUT, multiplex: bool = True,
    ) -> None:
        super().__init__(AsyncTransport(Pool(addrs, tls, api_key, allow_insecure_api_key), multiplex), timeout)

    async def call(self, method: rpc.Method[Request, Response], request: Request) -> Response:
        """Calls any method in `liana.rpc`, with retries and the session. It does not modify the request."""
        return await self._run(self._call_copy(method, request))

    async def close(self) -> None:
        """Closes the connections of the client and all its views. On a session it does nothing."""
        await asyncio.to_thread(self._close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _run(self, steps: Steps[T]) -> T:
        try:
            step = next(steps)
            while True:
                step = steps.send(await step)
        except StopIteration as stop:
            return cast(T, stop.value)
        finally:
            steps.close()  # If the task was canceled, this releases its writer.

    async def _iterate(self, steps: Items[T]) -> AsyncGenerator[T, None]:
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
