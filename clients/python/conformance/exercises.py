"""Calls each typed method so that together its calls set every field of the request."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import lianadb

Options = dict[str, Any]

TIME = datetime(2024, 1, 2, 3, 4, 5, 6, UTC)
USER, NOTE = "user:1", "note:2"
VERTICES = [USER, NOTE, "user:3"]
EDGE = (USER, "like", NOTE)
ID_LISTS: list[list[int | str]] = [[1], ["a"]]
QUOTA = lianadb.Quota("daily", 5, timedelta(days=1), timedelta(hours=8), "Europe/Berlin")
CONDITIONS = [lianadb.Condition("block", reverse=True, absent=True)]
WINDOW = lianadb.Window(TIME, TIME + timedelta(days=1), allow_1970=True)
METRIC_WINDOW = lianadb.MetricWindow("views", since=WINDOW.since, until=WINDOW.until)
KIND = lianadb.ListKind("like", incoming=True, neighbor_type="user", label="heart")
WEEKS = lianadb.Calendar(lianadb.CalendarStep.WEEK, time_zone="UTC", utc_offset=timedelta(hours=8), week_start="sunday")
VIA = lianadb.Via("follow", incoming=True, neighbor_type="user", label="close", limit=3, extra_types=["like"])

DETAILS: Options = {"properties": {"via": "web"}, "time": TIME, "expire_at": TIME}
BATCH: Options = {"request_id": "r", "wait_for_inverse": False, "allow_1970": True}
WRITE: Options = {**BATCH, "conditions": CONDITIONS, "return_count": True}
FILTER: Options = {"incoming": True, "neighbor_type": "user", "window": WINDOW}
PAGE: Options = {
    **FILTER, "label": "heart", "order": lianadb.Order.OLDEST_FIRST, "page_size": 5, "skip": 2, "omit_details": True,
    "include_hidden": True,
}
INCREMENT: Options = {
    "delta": 2, "min": 1, "max": 9, "expire_at": TIME, "quota": QUOTA, "receipt": "order",
    "receipt_ttl": timedelta(hours=1), "time": TIME,
}
COUNTERS: list[Options] = [{"vertex": NOTE, "metric": "views"}, {"key": "k"}, {"key": b"\xff"}]
FEED: Options = {
    "counts": [KIND], "metrics": ["views"], "viewer": USER, "viewer_edges": ["like"], "include_details": True,
    "top_labels": {KIND: 2}, "newest_neighbors": {KIND: 2},
    "metric_windows": [METRIC_WINDOW, lianadb.MetricWindow("views", last=timedelta(hours=1))],
}
WATCH: Options = {
    "until_caught_up": True, "kinds": [lianadb.ChangeKind.EDGE_ADDED], "edge_types": ["like"], "vertex_types": ["note"],
    "vertex": NOTE, "heartbeat": timedelta(seconds=1),
}

LIST = lianadb.EdgeList(NOTE, "like", **FILTER)
STEP = lianadb.Step("like", order=lianadb.Order.OLDEST_FIRST, limit=5, **FILTER)
MUTATION = lianadb.Mutation("add", *EDGE, labels=["heart"], quota=QUOTA, conditions=CONDITIONS, **DETAILS)
MASK = [lianadb.EdgeField.TIME]
UPDATE = lianadb.Mutation("update", *EDGE, update_mask=MASK)
IMPORT: Options = {"request_id": "r", "as_import": True}


def call(*args: Any, **options: Any) -> Callable[[Any], Any]:
    return lambda method: method(*args, **options)


EXERCISES = {
    "add_edge": [call(*EDGE, labels=["heart"], upsert=True, quota=QUOTA, allow_old=True, **DETAILS, **WRITE)],
    "update_edge": [call(*EDGE, labels=["heart"], update_mask=MASK, **DETAILS, **WRITE)],
    "toggle_edge": [call(*EDGE, label="heart", quota=QUOTA, **DETAILS, **WRITE)],
    "delete_edge": [call(*EDGE, labels=["heart"], time=TIME, allow_old=True, **WRITE)],
    "mutate_edges": [call([MUTATION, UPDATE], allow_old=True, as_import=True, **BATCH)],
    "get_edge": [call(*EDGE)],
    "has_edge": [call(*EDGE)],
    "has_edges": [call([("user", ids[0])], "like", [("note", ids[0])], include_details=True) for ids in ID_LISTS],
    "list_edges": [call(NOTE, "like", page_token="p", **PAGE)],
    "list_edges_via": [call(NOTE, "like", VIA)],
    "edges": [call(NOTE, "like", **PAGE)],
    "count_edges": [call(NOTE, "like", label="heart", **FILTER)],
    "count_edges_by_period": [call(NOTE, "like", WEEKS, label="heart", **FILTER)],
    "batch_count_edges": [call("note", ids, [KIND], window=WINDOW) for ids in ID_LISTS],
    "top_labels": [call(NOTE, "like", 3, **FILTER)],
    "get_vertices": [call("note", ids, **FEED) for ids in ID_LISTS],
    "get_ranking": [call("top", 5)],
    "get_totals": [call()],
    "traverse": [call(USER, [STEP], depth=2, limit=5, max_edges=9)],
    "combine_lists": [call(lianadb.SetOp.UNION, LIST, LIST, page_size=5, max_edges=9, page_token="p")],
    "members": [call(lianadb.SetOp.UNION, LIST, LIST, page_size=5, max_edges=9)],
    "count_members": [call(lianadb.SetOp.DIFFERENCE, LIST, LIST, max_edges=9, page_token="p")],
    "intersect_many": [
        call(LIST, "note", ids, "like", incoming=True, window=WINDOW, max_edges=9, include_counts=True)
        for ids in ID_LISTS
    ],
    "delete_vertex": [call(USER)],
    "hide_vertex": [call(USER)],
    "unhide_vertex": [call(USER)],
    "delete_vertices": [call(VERTICES)],
    "hide_vertices": [call(VERTICES)],
    "unhide_vertices": [call(VERTICES)],
    "clear_edges": [call(NOTE, "like", incoming=True, since=TIME, until=TIME)],
    "get_vertex_job": [call(USER, "like")],
    "get_vertex_jobs": [call(VERTICES)],
    "list_jobs": [call()],
    "incr_by": [call(request_id="r", **counter, **INCREMENT) for counter in COUNTERS],
    "batch_incr_by": [call([lianadb.Increment(**counter, **INCREMENT) for counter in COUNTERS], **IMPORT)],
    "get_counter": [call(**counter) for counter in COUNTERS],
    "get_counters": [call([lianadb.CounterRef(**counter) for counter in COUNTERS])],
    "get_metrics": [call(NOTE, ["views"])],
    "get_metric_window": [call(NOTE, METRIC_WINDOW)],
    "get_metric_periods": [call(NOTE, METRIC_WINDOW)],
    "set_counter": [call(value=3, expire_at=TIME, **IMPORT, **counter) for counter in COUNTERS],
    "delete_counter": [call(**IMPORT, **counter) for counter in COUNTERS],
    "watch": [call(from_oldest=True, complete_after=TIME, **WATCH), call(resume_token="t")],
}
