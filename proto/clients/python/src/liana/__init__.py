"""A client for Liana, with load balancing, failover, safe retries and sessions.

    with liana.Client("127.0.0.1:7400") as client:
        client.add_edge("user:42", "like", "note:7")
"""

from liana import pb, rpc
from liana._client import AsyncClient, Client
from liana._errors import (
    BatchError, ChangesTrimmedError, ClosedError, ConditionFailedError, InvalidError, InversePendingError, LianaError,
    ListFullError, NotFoundError, OldTimelineError, OutcomeUnknownError, QuotaExceededError, UnauthorizedError,
    UnavailableError, VertexInactiveError,
)
from liana._pool import TLS
from liana._session import COOKIE_NAME
from liana._types import Feed, IncrResult, TimeLike, ToggleResult, VertexLike, WriteResult, increment, mutation

__all__ = [
    "COOKIE_NAME", "TLS", "AsyncClient", "BatchError", "ChangesTrimmedError", "Client", "ClosedError",
    "ConditionFailedError", "Feed", "IncrResult", "InvalidError", "InversePendingError", "LianaError", "ListFullError",
    "NotFoundError", "OldTimelineError", "OutcomeUnknownError", "QuotaExceededError", "TimeLike", "ToggleResult",
    "UnauthorizedError", "UnavailableError", "VertexInactiveError", "VertexLike", "WriteResult", "increment",
    "mutation", "pb", "rpc",
]
