"""A client for Liana, with load balancing, failover, safe retries and sessions.

    with lianadb.Client("127.0.0.1:7400") as client:
        client.add_edge("user:42", "like", "note:7")
"""

import lianadb.pb as pb
import lianadb.rpc as rpc
from lianadb._client import AsyncClient, Client
from lianadb._errors import (
    BatchError, ChangesTrimmedError, ClosedError, ConditionFailedError, InvalidError, InversePendingError,
    LabelLimitError, LianaError, ListFullError, NotFoundError, OutcomeUnknownError, QuotaExceededError,
    UnauthorizedError, UnavailableError, VertexBusyError, VertexInactiveError, WriteTooOldError, WrongClusterError,
)
from lianadb._node import TLS
from lianadb._observer import CallObserver
from lianadb._results import (
    Backfill, Cause, Change, ChangeBatch, ChangeKind, Counter, DropJob, Edge, EdgeDetails, EdgeLookups, EdgePage, Feed,
    IncrResult, Intersection, Jobs, LabelCounts, MemberCount, MemberPage, MutationResult, PeriodCount, PeriodRange,
    QuotaStatus, RankedVertex, Ranking, ReachedVertex, RejectedVertex, SetMember, ToggleResult, Totals, Traversal,
    TraversalLimit, Truncation, VertexJob, VertexState, VerticesRejectedError, ViaPage, WindowColumn, WindowSum,
    WriteResult,
)
from lianadb._session import COOKIE_NAME
from lianadb._types import (
    Calendar, CalendarStep, Condition, CounterRef, EdgeField, EdgeList, Increment, ListKind, MetricWindow, Mutation,
    Order, Quota, SetOp, Step, Vertex, VertexLike, Via, Window,
)

__all__ = [
    "COOKIE_NAME", "TLS", "AsyncClient", "Backfill", "BatchError", "Calendar", "CalendarStep", "CallObserver", "Cause",
    "Change", "ChangeBatch", "ChangeKind", "ChangesTrimmedError", "Client", "ClosedError", "Condition",
    "ConditionFailedError", "Counter", "CounterRef", "DropJob", "Edge", "EdgeDetails", "EdgeField", "EdgeList",
    "EdgeLookups", "EdgePage", "Feed", "IncrResult", "Increment", "Intersection", "InvalidError", "InversePendingError",
    "Jobs", "LabelCounts", "LabelLimitError", "LianaError", "ListFullError", "ListKind", "MemberCount", "MemberPage",
    "MetricWindow", "Mutation", "MutationResult", "NotFoundError", "Order", "OutcomeUnknownError", "PeriodCount",
    "PeriodRange", "Quota", "QuotaExceededError", "QuotaStatus", "RankedVertex", "Ranking", "ReachedVertex",
    "RejectedVertex", "SetMember", "SetOp", "Step", "ToggleResult", "Totals", "Traversal", "TraversalLimit",
    "Truncation", "UnauthorizedError", "UnavailableError", "Vertex", "VertexBusyError", "VertexInactiveError",
    "VertexJob", "VertexLike", "VertexState", "VerticesRejectedError", "Via", "ViaPage", "Window", "WindowColumn",
    "WindowSum", "WriteResult", "WriteTooOldError", "WrongClusterError", "pb", "rpc",
]
