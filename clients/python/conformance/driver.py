"""The driver of the conformance suite in tests/conformance. It uses only the client's public API.

Both modes share the coroutines below. In the mode sync, each runs on a thread of its own and never suspends.
"""

import asyncio
import contextlib
import inspect
import json
import re
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from exercises import EXERCISES

import lianadb

Json = dict[str, Any]
AnyClient = lianadb.Client | lianadb.AsyncClient

KINDS: dict[type[Exception], str] = {
    lianadb.InvalidError: "invalid",
    lianadb.NotFoundError: "not_found",
    lianadb.QuotaExceededError: "quota_exceeded",
    lianadb.ConditionFailedError: "condition_failed",
    lianadb.ListFullError: "list_full",
    lianadb.LabelLimitError: "label_limit",
    lianadb.WriteTooOldError: "write_too_old",
    lianadb.VertexInactiveError: "vertex_inactive",
    lianadb.VertexBusyError: "vertex_busy",
    lianadb.ChangesTrimmedError: "changes_trimmed",
    lianadb.UnauthorizedError: "unauthorized",
    lianadb.UnavailableError: "unavailable",
    lianadb.OutcomeUnknownError: "outcome_unknown",
    lianadb.InversePendingError: "inverse_pending",
    lianadb.WrongClusterError: "wrong_cluster",
}


async def value[T](result: Awaitable[T] | T) -> T:
    return await result if inspect.isawaitable(result) else result


async def each[T](items: Iterator[T] | AsyncIterator[T]) -> AsyncIterator[T]:
    if isinstance(items, Iterator):
        for item in items:
            yield item
    else:
        async for item in items:
            yield item


def run_blocking(coroutine: Coroutine[Any, Any, None]) -> None:
    with contextlib.suppress(StopIteration):
        coroutine.send(None)
        raise RuntimeError("a blocking call has suspended")


def with_count(response: Json, count: int | None) -> Json:
    return response if count is None else {**response, "count": str(count)}


def with_quota(response: Json, quota: lianadb.QuotaStatus | lianadb.QuotaExceededError | None) -> Json:
    if quota is None:
        return response
    return {**response, "quota": {"remaining": quota.remaining, "reset_at": quota.reset_at.isoformat()}}


def quota_of(fields: Json) -> lianadb.Quota:
    return lianadb.Quota(fields["name"], fields["limit"], timedelta(seconds=fields["period_seconds"]))


def time_of(r: Json, key: str) -> datetime | None:
    return datetime.strptime(r[key], "%Y-%m-%dT%H:%M:%S%z") if key in r else None


def window_of(r: Json) -> lianadb.MetricWindow:
    last = timedelta(seconds=r["last_seconds"]) if "last_seconds" in r else None
    return lianadb.MetricWindow(r["metric"], since=time_of(r, "since"), until=time_of(r, "until"), last=last)


def dump_range(periods: lianadb.PeriodRange) -> Json:
    step = int(periods.step.total_seconds())
    return {"since": periods.since.isoformat(), "until": periods.until.isoformat(), "step_seconds": step}


def micros_of(time: datetime | None) -> int:
    return (time - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1) if time else 0


def dump_edge(edge: lianadb.Edge) -> Json:
    return {
        "src": str(edge.src), "type": edge.type, "dst": str(edge.dst), "time": micros_of(edge.time),
        "labels": edge.labels, "properties": edge.properties, "expire_at": micros_of(edge.expire_at),
    }


def update_of(r: Json) -> Json:
    mask = [lianadb.EdgeField[name] for name in r.get("update_mask", [])]
    return {"properties": r.get("properties"), "update_mask": mask or None}


def dump_error(error: lianadb.LianaError) -> str:
    if isinstance(error, lianadb.BatchError):
        return repr((error.results, {i: dump_error(item) for i, item in error.errors.items()}))
    if isinstance(error, lianadb.VerticesRejectedError):
        return repr(error.job)
    return repr((error, error.metadata))


async def first_result(result: Any) -> object:
    """Returns the result of a call, the first item of an iterator or the first batch with changes."""
    if not isinstance(result, (Iterator, AsyncIterator)):
        return await value(result)
    async for item in each(result):
        if not isinstance(item, lianadb.ChangeBatch) or item.changes:
            return item
    return None


class Observer:
    def __init__(self, traceparent: str) -> None:
        self.traceparent = traceparent
        self.ended: list[str] = []

    @contextlib.contextmanager
    def __call__(self, method: str) -> Iterator[str]:
        try:
            yield self.traceparent
        finally:
            self.ended.append(method)


class Driver:
    def __init__(self, blocking: bool) -> None:
        self.blocking = blocking
        self.clients: dict[str, AnyClient] = {}
        self.sessions: dict[tuple[str, str], AnyClient] = {}
        self.observers: dict[str, Observer] = {}
        self.output = threading.Lock()

    def reply(self, request: Json, response: Json) -> None:
        with self.output:
            print(json.dumps({"id": request["id"], **response}), flush=True)

    async def handle(self, request: Json) -> None:
        try:
            response = await self.execute(request)
        except lianadb.LianaError as e:
            kind = next((name for cls, name in KINDS.items() if isinstance(e, cls)), "other")
            error = {"kind": kind, "reason": e.reason, "message": e.message, "metadata": e.metadata}
            response = {"error": with_quota(error, e if isinstance(e, lianadb.QuotaExceededError) else None)}
        except Exception as e:
            response = {"error": {"kind": "other", "message": repr(e)}}
        self.reply(request, response)

    async def execute(self, r: Json) -> Json:
        name, session = r.get("client", ""), r.get("session", "")
        match r["op"]:
            case "connect":
                tls = lianadb.TLS(ca=Path(r["ca_file"]).read_bytes()) if r.get("ca_file") else None  # noqa: ASYNC240
                cls = lianadb.Client if self.blocking else lianadb.AsyncClient
                options: Json = {"tls": tls, "api_key": r.get("api_key")}
                options["max_staleness"] = timedelta(milliseconds=r.get("max_staleness_ms", 0))
                if r.get("max_waiting_calls"):
                    options["max_waiting_calls"] = r["max_waiting_calls"]
                if r.get("traceparent"):
                    options["observer"] = self.observers[name] = Observer(r["traceparent"])
                self.clients[name] = cls(r.get("addrs") or [], **options)
                return {}
            case "observed":
                return {"calls": len(self.observers[name].ended)}
            case "methods":
                return {"ids": [method for method in dir(self.clients[name]) if not method.startswith("_")]}
            case "close":
                await value(self.clients[name].close())
                return {}
            case "session":
                self.sessions[name, session] = self.clients[name].session(r.get("token"))
                return {}

        client = self.sessions[name, session] if session else self.clients[name]
        client = client.with_timeout((r.get("timeout_ms") or 5000) / 1000)
        if "max_staleness_ms" in r:
            client = client.with_max_staleness(r["max_staleness_ms"] / 1000)
        return await self.call(client.linearizable() if r.get("linearizable") else client, r)

    async def call(self, c: Any, r: Json) -> Json:
        src, edge_type, dst, vertex, metric = (r.get(key, "") for key in ("src", "type", "dst", "vertex", "metric"))
        labels, counted, incoming = r.get("labels") or [], r.get("return_count", False), r.get("in", False)
        quota = quota_of(r["quota"]) if r.get("quota") else None
        time = time_of(r, "time")

        result: Any
        match r["op"]:
            case "token":
                return {"token": c.token}
            case "add":
                result = await value(
                    c.add_edge(src, edge_type, dst, labels=labels, time=time, quota=quota, return_count=counted)
                )
                return with_quota(with_count({"changed": result.changed}, result.count), result.quota)
            case "update":
                return {"changed": (await value(c.update_edge(src, edge_type, dst, **update_of(r)))).changed}
            case "delete":
                result = await value(c.delete_edge(src, edge_type, dst, labels=labels, time=time, return_count=counted))
                return with_count({"changed": result.changed}, result.count)
            case "toggle":
                result = await value(c.toggle_edge(src, edge_type, dst, quota=quota, return_count=counted))
                return with_quota(with_count({"exists": result.exists}, result.count), result.quota)
            case "has":
                return {"exists": await value(c.has_edge(src, edge_type, dst))}
            case "count":
                return {"count": str(await value(c.count_edges(vertex, edge_type, incoming=incoming)))}
            case "series":
                calendar = lianadb.Calendar(lianadb.CalendarStep[r["step"]], time_zone=r["time_zone"])
                span = lianadb.Window(time_of(r, "since"), time_of(r, "until"))
                series = await value(
                    c.count_edges_by_period(vertex, edge_type, calendar, window=span, incoming=incoming)
                )
                return {"periods": [f"{p.since.timestamp():.0f} {p.until.timestamp():.0f} {p.count}" for p in series]}
            case "list":
                edges = c.edges(vertex, edge_type, incoming=incoming, page_size=r.get("page_size") or 100)
                return {"ids": [(edge.src if incoming else edge.dst).id async for edge in each(edges)]}
            case "edges":
                page = await value(c.list_edges(vertex, edge_type, incoming=incoming))
                return {"edges": [dump_edge(edge) for edge in page.edges]}
            case "feed":
                result = await value(c.get_vertices(
                    r["vertex_type"], r.get("ids") or [], incoming=[edge_type], metrics=[metric],
                    viewer=r.get("viewer") or None, viewer_edges=[edge_type],
                ))
                return {
                    "counts": [str(n) for n in result.incoming[edge_type]],
                    "exists": result.viewer_edges[edge_type],
                    "metrics": [str(n) for n in result.metrics[metric]],
                }
            case "mutate":
                return await self.mutate(c, r.get("mutations") or [], r.get("as_import", False))
            case "incr_batch":
                increments = [lianadb.Increment(v, metric, int(r["delta"])) for v in r["vertices"]]
                return await self.write_batch(lambda: c.batch_incr_by(increments))
            case "incr":
                delta = int(r.get("delta") or 0)
                result = await value(c.incr_by(vertex, metric, delta, quota=quota, time=time_of(r, "time")))
                return with_quota({"value": str(result.value)}, result.quota)
            case "get":
                return {"value": str(await value(c.get_counter(vertex, metric)))}
            case "window":
                get = c.get_metric_periods if r.get("by_period") else c.get_metric_window
                result = await value(get(vertex, window_of(r)))
                periods = [str(n) for n in result.periods]
                return {"value": str(result.value), "range": dump_range(result.range), "periods": periods}
            case "feed_window":
                feed = await value(c.get_vertices(r["vertex_type"], r["ids"], metric_windows=[window_of(r)]))
                result = feed.metric_windows[window_of(r)]
                return {"metrics": [str(n) for n in result.values], "range": dump_range(result.range)}
            case "totals":
                result = await value(c.get_totals())
                return {
                    "counts": [f"{name} {dst_type} {n}" for (name, dst_type), n in result.edges.items()],
                    "metrics": [f"{vertex_type} {name} {n}" for (vertex_type, name), n in result.metrics.items()],
                }
            case "count_members":
                op, lists = lianadb.SetOp[r["method"].upper()], [lianadb.EdgeList(v, edge_type) for v in r["vertices"]]
                n = await value(c.count_members(op, *lists, max_edges=r.get("max_edges"), page_token=r.get("token")))
                return {"value": str(n.count), "limit_reached": n.limit_reached, "token": n.next_page_token}
            case "job":
                return await self.run_job(c, r["method"], r.get("vertices", []))
            case "clear":
                since, until = time_of(r, "since"), time_of(r, "until")
                await value(c.clear_edges(vertex, edge_type, incoming=incoming, since=since, until=until))
                await value(c.wait_for_job(vertex))
                return {}
            case "wait":
                await value(c.wait_for_job(vertex, max_wait=r["max_wait_ms"] / 1000 if "max_wait_ms" in r else None))
                return {}
            case "exercise":
                return {"dump": await self.exercise(c, r["method"])}
            case "watch":
                await self.watch(c, r)

        raise ValueError(f"unknown op {r['op']}")

    async def run_job(self, c: Any, method: str, vertices: list[str]) -> Json:
        failed = False
        try:
            job = await value(getattr(c, method + "_vertices")(vertices))
        except lianadb.VerticesRejectedError as e:
            job, failed = e.job, True
        await value(c.wait_for_jobs(job.unfinished))
        return {"results": [f"{item.vertex} {item.reason}" for item in job.rejected], "failed": failed}

    async def mutate(self, c: Any, items: list[Json], as_import: bool) -> Json:
        mutations = [
            lianadb.Mutation(m["op"], m["src"], m["type"], m["dst"], time=time_of(m, "time"), **update_of(m))
            for m in items
        ]
        return await self.write_batch(lambda: c.mutate_edges(mutations, as_import=as_import))

    async def write_batch(self, write: Callable[[], Any]) -> Json:
        outcomes, failed = {}, False
        try:
            results = dict(enumerate(await value(write())))
        except lianadb.BatchError as e:
            results, failed = e.results, True
            outcomes = {i: error.reason for i, error in e.errors.items()}
        for i, result in results.items():
            outcomes[i] = "CHANGED" if result.changed else "UNCHANGED"
        return {"results": [outcomes[i] for i in range(len(outcomes))], "failed": failed}

    async def exercise(self, c: Any, method: str) -> str:
        name = re.sub("([A-Z])", r"_\1", method).lower()
        dumps = []
        for call in EXERCISES[name]:
            try:
                dumps.append(repr(await first_result(call(getattr(c, name)))))
            except lianadb.LianaError as e:
                dumps.append(dump_error(e))
        return "\n".join(dumps)

    async def watch(self, c: Any, r: Json) -> None:
        started = False
        batches = c.watch(edge_types=[r["type"]] if r.get("type") else [], from_oldest=r.get("from_oldest", False))
        async for batch in each(batches):
            if not started:
                started = True
                self.reply(r, {"started": True})
            for change in batch.changes:
                src, dst = (str(change.edge.src), str(change.edge.dst)) if change.edge else ("", "")
                fields = {"kind": change.kind.name, "cause": change.cause.name, "src": src, "dst": dst}
                self.reply(r, {"change": fields, "token": batch.token, "resume_token": batch.resume_token})

    async def serve(self) -> None:
        """Handles requests until the end of input, and then waits for all of them except watches."""
        loop, tasks = asyncio.get_running_loop(), set[asyncio.Future[None]]()
        watches = set[asyncio.Future[None]]()
        with ThreadPoolExecutor(512) as threads:
            while line := await asyncio.to_thread(sys.stdin.readline):
                request = json.loads(line)
                handler = self.handle(request)
                task = asyncio.ensure_future(
                    loop.run_in_executor(threads, run_blocking, handler) if self.blocking else handler
                )
                running = watches if request["op"] == "watch" else tasks
                running.add(task)
                task.add_done_callback(running.discard)
            await asyncio.gather(*tasks)
            for client in self.clients.values():
                await value(client.close())
            await asyncio.gather(*watches)


if __name__ == "__main__":
    if sys.argv[1:] not in (["sync"], ["asyncio"]):
        sys.exit("usage: driver.py sync|asyncio")
    asyncio.run(Driver(sys.argv[1] == "sync").serve())
