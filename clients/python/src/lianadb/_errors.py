"""Typed errors, and their conversion from gRPC statuses."""

import re
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import grpc
from google.protobuf.message import DecodeError

import lianadb.pb as pb
from lianadb._status import ErrorInfo, RetryInfo, Status

Code = grpc.StatusCode
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class LianaError(Exception):
    """A failed call or batch item.

    A write has changed nothing unless the error is an OutcomeUnknownError, an InversePendingError, a
    BatchError or a VerticesRejectedError.

    Attributes:
        message: A description whose wording may change.
        reason: One of the stable reasons in docs/reference/errors.md. It is empty if no server responded.
        code: The gRPC status code. It is UNKNOWN for a batch item.
        metadata: Details, such as the "field" and "limit" of an invalid argument.
        retry_after: The delay that the server suggested, or zero.
    """

    def __init__(
        self, message: str, reason: str = "", code: Code = Code.UNKNOWN, metadata: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(f"{message} ({reason})" if reason else message)
        self.message = message
        self.reason = reason
        self.code = code
        self.metadata = dict(metadata or {})
        self.retry_after = timedelta()
        self._sent = True  # The request may have reached a node.
        self._abandoned = False  # The client has ended the attempt, and may retry at once.

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.message, self.reason), self.__dict__


class OutcomeUnknownError(LianaError):
    """The write may have been applied, or may still be applied."""


class InversePendingError(LianaError):
    """The edge is durable, but its destination's incoming edges may not include it yet. Do not retry."""


class InvalidError(LianaError, ValueError):
    """An argument is invalid. The metadata names the "field"."""


class NotFoundError(LianaError):
    """The edge does not exist."""


class QuotaExceededError(LianaError):
    """The quota is used up. The metadata has the "limit"."""

    @property
    def remaining(self) -> int:
        """What remains of the quota. It is less than the cost of the write, and so 0 for an edge."""
        return int(self.metadata.get("remaining", 0))

    @property
    def reset_at(self) -> datetime:
        """When the next period of the quota starts."""
        return EPOCH + timedelta(microseconds=int(self.metadata["reset_at"]))


class ListFullError(LianaError):
    """The edge list has reached a limit, such as max_out_degree."""


class ConditionFailedError(LianaError):
    """A condition of the write does not hold."""


class VertexInactiveError(LianaError):
    """A vertex of the edge is hidden or is being deleted."""


class LabelLimitError(LianaError):
    """The edge has no room for another label."""


class WriteTooOldError(LianaError):
    """The time of the write is older than the conflicts.by_time period of its edge type."""


class VertexBusyError(LianaError):
    """A job cannot start, because the vertex has a different one."""


class UnauthorizedError(LianaError):
    """The API key is missing, is invalid or does not permit the call."""


class UnavailableError(LianaError):
    """The cluster was unreachable, overloaded or too slow, a shard is down, or too many calls were waiting.

    The call changed nothing. The reason SHARD_STOPPED means that an operator must act.
    """


class WrongClusterError(LianaError):
    """A resume token is from another cluster, for example after a restore."""


class ChangesTrimmedError(LianaError):
    """A watch cannot resume, because the change log no longer has its changes."""


class ClosedError(LianaError):
    """The client has been closed."""


class BatchError(LianaError):
    """Some items of a batch failed. The other items were applied.

    Attributes:
        errors: The error of each failed item, by its index in the batch.
        results: From `mutate_edges` and `batch_incr_by`, the result of each other item, by its index.
        response: The MutateEdgesResponse or BatchIncrByResponse. It is valid only for the other items.
    """

    errors: dict[int, LianaError]
    results: dict[int, Any]
    response: Any


_BY_REASON: dict[str, type[LianaError]] = {
    "OUTCOME_UNKNOWN": OutcomeUnknownError,
    "INVERSE_PENDING": InversePendingError,
    "INVALID_FIELD": InvalidError,
    "QUOTA_EXCEEDED": QuotaExceededError,
    "LIST_FULL": ListFullError,
    "DEGREE_LIMIT_EXCEEDED": ListFullError,
    "CONDITION_FAILED": ConditionFailedError,
    "VERTEX_HIDDEN": VertexInactiveError,
    "VERTEX_DELETING": VertexInactiveError,
    "LABEL_LIMIT_EXCEEDED": LabelLimitError,
    "WRITE_TOO_OLD": WriteTooOldError,
    "VERTEX_BUSY": VertexBusyError,
    "WRONG_CLUSTER": WrongClusterError,
    "CHANGES_TRIMMED": ChangesTrimmedError,
    "SHARD_STOPPED": UnavailableError,  # A batch item has no code.
    "DEADLINE_EXCEEDED": UnavailableError,
}
_BY_CODE: dict[Code, type[LianaError]] = {
    Code.INVALID_ARGUMENT: InvalidError,
    Code.NOT_FOUND: NotFoundError,
    Code.UNAUTHENTICATED: UnauthorizedError,
    Code.PERMISSION_DENIED: UnauthorizedError,
    Code.UNAVAILABLE: UnavailableError,
    Code.DEADLINE_EXCEEDED: UnavailableError,
}
_CODES = {code.value[0]: code for code in Code}
_OVERSIZED = re.compile(r"grpc: received message larger than max \((\d+) vs\. (\d+)\)")


def new_error(message: str, reason: str, code: Code, metadata: Mapping[str, str]) -> LianaError:
    default = UnavailableError if metadata.get("retryable") == "true" else _BY_CODE.get(code, LianaError)
    return _BY_REASON.get(reason, default)(message, reason, code, metadata)


def invalid(field: str, message: str) -> InvalidError:
    return InvalidError(f"{field}: {message}", "INVALID_FIELD", Code.INVALID_ARGUMENT, {"field": field})


def unavailable(message: str, code: Code = Code.UNAVAILABLE, *, sent: bool = True) -> LianaError:
    error = UnavailableError(message, code=code)
    error._sent = sent
    return error


def item_error(reason: str, item: pb.ItemError, quota: pb.QuotaStatus | None) -> LianaError:
    """Returns the error of a batch item, with the same metadata keys as the error of a single write."""
    metadata = {key: str(value) for key, value in (("limit", item.limit), ("reset_at", item.reset_at)) if value}
    if quota is not None and quota.reset_at:
        metadata = {"remaining": str(quota.remaining), "reset_at": str(quota.reset_at), **metadata}
    if item.retryable and reason not in ("OUTCOME_UNKNOWN", "INVERSE_PENDING"):
        metadata["retryable"] = "true"
    return new_error(item.message, reason, Code.UNKNOWN, metadata)


def from_status(encoded: bytes) -> LianaError:
    """Converts an encoded google.rpc.Status."""
    info, retry = ErrorInfo(), RetryInfo()
    try:
        status = Status.FromString(encoded)
        for detail in status.details:
            if detail.type_url.endswith("/google.rpc.ErrorInfo"):
                info.ParseFromString(detail.value)
            elif detail.type_url.endswith("/google.rpc.RetryInfo"):
                retry.ParseFromString(detail.value)
    except DecodeError:
        return LianaError("cannot decode the server's error", code=Code.INTERNAL)
    metadata = {entry.key: entry.value for entry in info.metadata}
    error = new_error(status.message, info.reason, _CODES.get(status.code, Code.UNKNOWN), metadata)
    error.retry_after = timedelta(seconds=retry.retry_delay.seconds, microseconds=retry.retry_delay.nanos // 1000)
    return error


def from_call(call: Any) -> LianaError:
    """Converts the status of a failed gRPC call."""
    for key, value in call.trailing_metadata() or ():
        if key == "grpc-status-details-bin":
            return from_status(value)
    code, message = call.code(), call.details() or ""
    # The client closed the channel, or a proxy reset the stream or ended it without a status.
    if code in (Code.CANCELLED, Code.UNKNOWN, Code.INTERNAL):
        return unavailable(f"the connection was closed: {message}")
    if code is Code.UNAVAILABLE:
        # gRPC has no other way to report that a call never got a connection. If this text changes, such
        # writes are reported as "outcome unknown", which is still correct.
        return unavailable(message, sent=not message.startswith("failed to connect to all addresses"))
    if code is Code.RESOURCE_EXHAUSTED and (sizes := _OVERSIZED.match(message)):
        return invalid("request", f"got {sizes[1]} bytes, but the server accepts {sizes[2]}; send fewer items")
    return new_error(message, "", code, {})


def temporary(error: LianaError) -> bool:
    """Reports whether the same request may succeed soon. The code decides only if the server has not."""
    if "retryable" in error.metadata:
        return error.metadata["retryable"] == "true"
    return error.code is Code.UNAVAILABLE


def ambiguous(error: LianaError) -> bool:
    """Reports whether a write that failed with this error may have been applied."""
    if error.reason:
        return error.reason in ("OUTCOME_UNKNOWN", "CONNECTION_LOST", "INTERNAL", "DEADLINE_EXCEEDED", "CANCELED")
    codes = (Code.UNAVAILABLE, Code.UNKNOWN, Code.INTERNAL, Code.DEADLINE_EXCEEDED, Code.CANCELLED)
    return error._sent and error.code in codes


def conclusive(error: LianaError) -> bool:
    """Reports whether the error is a node's final answer, which shows that the cluster works."""
    return bool(error.reason) and not temporary(error) and not ambiguous(error)
