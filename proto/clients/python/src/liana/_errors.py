"""Typed errors, and their conversion from gRPC statuses."""

import re
from collections.abc import Mapping
from typing import Any

import grpc
from google.protobuf.message import DecodeError
from google.rpc import error_details_pb2, status_pb2

Code = grpc.StatusCode


class LianaError(Exception):
    """A failed call or batch item.

    A write has changed nothing unless the error is an OutcomeUnknownError, an InversePendingError or a
    BatchError.

    Attributes:
        message: A description whose wording may change.
        reason: One of the stable reasons in docs/api.md. It is empty if no server responded.
        code: The gRPC status code. It is UNKNOWN for a batch item.
        metadata: Details, such as the "field" and "limit" of an invalid argument.
        retry_after: The delay that the server suggested, in seconds, or 0.
    """

    def __init__(
        self, message: str, reason: str = "", code: Code = Code.UNKNOWN, metadata: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(f"{message} ({reason})" if reason else message)
        self.message = message
        self.reason = reason
        self.code = code
        self.metadata = dict(metadata or {})
        self.retry_after = 0.0
        self._sent = True  # The request may have reached a node.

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
    """The quota is used up. The metadata has "limit" and "reset_at" (Unix microseconds)."""


class ListFullError(LianaError):
    """The edge list has reached a limit, such as max_out_degree."""


class ConditionFailedError(LianaError):
    """A condition of the write does not hold."""


class VertexInactiveError(LianaError):
    """A vertex of the edge is hidden or is being deleted."""


class UnauthorizedError(LianaError):
    """The API key is missing, is invalid or does not permit the call."""


class UnavailableError(LianaError):
    """The cluster was unreachable, overloaded or too slow until the timeout."""


class OldTimelineError(LianaError):
    """A page or resume token is from before a restore or from another cluster."""


class ChangesTrimmedError(LianaError):
    """A watch cannot resume, because the change log no longer has its changes."""


class ClosedError(LianaError):
    """The client has been closed."""


class BatchError(LianaError):
    """Some items of a batch failed. The other items were applied.

    Attributes:
        errors: The error of each failed item, by its index in the batch.
        response: The MutateEdgesResponse or IncrByBatchResponse. It is valid only for the other items.
    """

    errors: dict[int, LianaError]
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
    "OLD_TIMELINE": OldTimelineError,
    "CHANGES_TRIMMED": ChangesTrimmedError,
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


def item_error(reason: str, message: str, retryable: bool, limit: int, reset_at: int) -> LianaError:
    """Returns the error of a batch item, with the same metadata keys as the error of a single write."""
    metadata = {key: str(value) for key, value in (("limit", limit), ("reset_at", reset_at)) if value}
    if retryable and reason not in ("OUTCOME_UNKNOWN", "INVERSE_PENDING"):
        metadata["retryable"] = "true"
    return new_error(message, reason, Code.UNKNOWN, metadata)


def from_status(encoded: bytes) -> LianaError:
    """Converts an encoded google.rpc.Status."""
    info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
    try:
        status = status_pb2.Status.FromString(encoded)
        for detail in status.details:
            if not detail.Unpack(info):
                detail.Unpack(retry)
    except DecodeError:
        return LianaError("cannot decode the server's error", code=Code.INTERNAL)
    error = new_error(status.message, info.reason, _CODES.get(status.code, Code.UNKNOWN), info.metadata)
    error.retry_after = retry.retry_delay.ToNanoseconds() / 1e9
    return error


def from_call(call: Any) -> LianaError:
    """Converts the status of a failed gRPC call."""
    for key, value in call.trailing_metadata() or ():
        if key == "grpc-status-details-bin":
            return from_status(value)
    code, message = call.code(), call.details() or ""
    if code is Code.CANCELLED:  # The client closed the channel, or a proxy reset the stream.
        return unavailable(f"the connection was closed: {message}")
    if code is Code.UNAVAILABLE:
        # gRPC has no other way to report that a call never got a connection. If this text changes, such
        # writes are reported as "outcome unknown", which is still correct.
        return unavailable(message, sent=not message.startswith("failed to connect to all addresses"))
    if code is Code.RESOURCE_EXHAUSTED and (sizes := _OVERSIZED.match(message)):
        return invalid("request", f"got {sizes[1]} bytes, but the server accepts {sizes[2]}; send fewer items")
    return new_error(message, "", code, {})


def temporary(error: LianaError) -> bool:
    """Reports whether the same request may succeed soon."""
    return error.code is Code.UNAVAILABLE or error.metadata.get("retryable") == "true"


def ambiguous(error: LianaError) -> bool:
    """Reports whether a write that failed with this error may have been applied."""
    if error.reason:
        return error.reason in ("OUTCOME_UNKNOWN", "CONNECTION_LOST", "INTERNAL", "DEADLINE_EXCEEDED", "CANCELED")
    codes = (Code.UNAVAILABLE, Code.UNKNOWN, Code.INTERNAL, Code.DEADLINE_EXCEEDED, Code.CANCELLED)
    return error._sent and error.code in codes
