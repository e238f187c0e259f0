"""The retry rules, which follow those of the Go client. See lianadb._transport for how these generators wait."""

import enum
import random
import secrets
import time
from collections.abc import Iterable
from typing import Any

from google.protobuf.message import DecodeError

import lianadb.pb as pb
import lianadb.rpc as rpc
from lianadb._call import Call
from lianadb._errors import (
    BatchError, Code, LianaError, OutcomeUnknownError, ambiguous, conclusive, item_error, temporary, unavailable,
)
from lianadb._results import change_batch_of
from lianadb._session import Tracker
from lianadb._transport import Steps, Transport

MIN_BACKOFF = 0.01
MAX_BACKOFF_DOUBLINGS = 5  # The delay stays below 0.5 s, so a call completes soon after a leader election.
MAX_RETRY_SECONDS = 300  # The server does not apply a writer's call after this time.
MAX_TRAVERSAL_BYTES = 128 << 20  # This exceeds the size of 100,000 vertices with the longest IDs.
MIN_ATTEMPT_SECONDS = 0.005  # An attempt without any time would turn a clean failure into an unknown outcome.
UNSENT_ATTEMPTS_PER_SECOND = 500  # Many calls that retry without a connection would otherwise keep a core busy.
HEARTBEAT_GRACE_SECONDS = 1
WATCH_PATH = "/liana.v1.Changes/Watch"

# The server remembers these errors for the ID of a write, and returns them for every attempt.
_STORED_REASONS = frozenset(
    ("QUOTA_EXCEEDED", "DEGREE_LIMIT_EXCEEDED", "EDGE_NOT_FOUND", "LABEL_LIMIT_EXCEEDED", "CONDITION_FAILED",
     "WRITE_TOO_OLD")
)


class Emit[T]:
    """A step that passes items to the consumer of an iterator."""

    def __init__(self, items: Iterable[T]) -> None:
        self.items = items


def backoff(error: LianaError, retries: int, deadline: float) -> float | None:
    """Returns the seconds to wait before the next attempt, or None if the deadline allows no attempt."""
    delay = MIN_BACKOFF * (1 << min(retries, MAX_BACKOFF_DOUBLINGS))
    if error.reason not in ("STOPPING", "REPLICA_BEHIND", "SHARD_FAILED", "SHARD_DOWN"):  # Another node may serve it.
        delay = max(delay, error.retry_after.total_seconds())
    delay *= random.uniform(1, 1.5)
    return delay if time.monotonic() + delay < deadline else None


def _decode(response_type: Any, result: bytes | LianaError) -> Any:
    if isinstance(result, LianaError):
        return result
    try:
        return response_type.FromString(result)
    except DecodeError as error:
        return LianaError(f"cannot decode the response: {error}", code=Code.INTERNAL)


def _wait_for_retry(transport: Transport, call: Call, error: LianaError, deadline: float) -> Steps[bool]:
    """Waits after a failed attempt, and reports whether another one may follow."""
    call.ticks = 0
    if error._abandoned:
        return time.monotonic() < deadline

    # One node may just be cut off from the shard, so the call ends only when a second one agrees.
    if error.reason == "SHARD_DOWN":
        if call.shard_down:
            return False
        call.shard_down = True

    delay = backoff(error, call.retries, deadline)
    if delay is None:
        return False

    limit = transport.pool.limit
    if limit.stalled and not error._sent:
        spread = len(limit.pending) / UNSENT_ATTEMPTS_PER_SECOND
        delay = max(delay, min(spread, deadline - time.monotonic()))

    call.ticks = None
    yield transport.sleep(delay)
    call.retries += 1
    call.ticks = 0
    return time.monotonic() + MIN_ATTEMPT_SECONDS < deadline


def _check_abandoned(call: Call, result: Any) -> Any:
    """Makes the error of an attempt temporary if only the attempt's own time limit has passed."""
    abandon_at, call.abandon_at = call.abandon_at, None
    if abandon_at is None or not isinstance(result, LianaError) or conclusive(result):
        return result
    if result.code is not Code.DEADLINE_EXCEEDED and time.monotonic() < abandon_at:
        return result
    call.abandoned += 1
    if call.node:
        call.node.slow = True
    error = unavailable(f"a node behind the proxy does not respond: {result}")
    error._abandoned = True
    return error


def _read_all(transport: Transport, path: str, request: bytes, call: Call) -> Steps[bytes | LianaError]:
    """Concatenates the messages of a stream. Decoding the result merges them."""
    stream = transport.open(path, request, call, call.deadline - time.monotonic())
    if isinstance(stream, LianaError):
        return stream
    try:
        merged = bytearray()
        while isinstance(message := (yield transport.read(stream)), bytes):
            merged += message
            if len(merged) > MAX_TRAVERSAL_BYTES:
                return LianaError(f"the result exceeds {MAX_TRAVERSAL_BYTES} bytes; lower the limit of the request")
        return message or bytes(merged)
    finally:
        call.abandoned += stream.abandoned
        stream.close()


def read(transport: Transport, method: rpc.Method[Any, Any], request: Any, call: Call) -> Steps[Any]:
    """Sends a read until it succeeds or cannot be retried."""
    encoded, limit = request.SerializeToString(), transport.pool.limit
    try:
        limit.enter(call)

        while True:
            if method is rpc.Traverse:
                result = yield from _read_all(transport, method.path, encoded, call)
            elif (result := (yield transport.send(method, encoded, call))) is None:
                result = yield transport.send(method, encoded, call, multiplex=False)

            response = _decode(method.response, result)
            if not isinstance(response, LianaError):
                limit.answered()
                return response

            error = _check_abandoned(call, response)
            if conclusive(error):
                limit.answered()
            if not temporary(error) or not (yield from _wait_for_retry(transport, call, error, call.deadline)):
                raise error
    finally:
        limit.leave(call)


class _Progress(enum.IntEnum):
    NOT_APPLIED = 0
    MAYBE_APPLIED = 1
    INVERSE_PENDING = 2
    APPLIED = 3


class _WriteState:
    """Accumulates the results of all attempts to send a write or a batch item."""

    progress = _Progress.NOT_APPLIED
    last: LianaError | None = None
    pending: LianaError | None = None

    def record(self, error: LianaError | None) -> None:
        if error and self.last and self.last.reason in _STORED_REASONS:
            return  # The batch was repeated for other items. No attempt can change this item's result.
        self.last = error
        if error is None:
            self.progress = _Progress.APPLIED
        elif error.reason == "INVERSE_PENDING":
            self.progress, self.pending = max(self.progress, _Progress.INVERSE_PENDING), error
        elif self.progress is _Progress.MAYBE_APPLIED and error.reason in _STORED_REASONS:
            self.progress = _Progress.NOT_APPLIED
        elif ambiguous(error):
            self.progress = max(self.progress, _Progress.MAYBE_APPLIED)

    def retry_cause(self) -> LianaError | None:
        """Returns the last error if another attempt could help."""
        error = self.last
        if error is None or self.progress is _Progress.APPLIED or error.metadata.get("cause") == "call_expired":
            return None
        return error if temporary(error) or error.reason in ("OUTCOME_UNKNOWN", "INVERSE_PENDING") else None

    def error(self) -> LianaError | None:
        """Returns the error to report, or None if the write was applied."""
        if self.progress is _Progress.APPLIED:
            return None
        if self.progress is _Progress.INVERSE_PENDING:
            return self.pending
        if self.progress is _Progress.MAYBE_APPLIED and self.last and self.last.reason != "OUTCOME_UNKNOWN":
            message = f"the write may or may not have been applied; last error: {self.last}"
            return OutcomeUnknownError(message, "OUTCOME_UNKNOWN")
        return self.last


class _Batch:
    """Merges the results of the attempts to send a batch.

    The server deduplicates items by their index, so a batch is resent whole or not at all.
    """

    def __init__(self, request: Any) -> None:
        self._edges = isinstance(request, pb.MutateEdgesRequest)
        self._request = request
        self._items = request.mutations if self._edges else request.increments
        self._states = [_WriteState() for _ in self._items]
        self._response: Any = None

    def record(self, result: Any) -> LianaError | None:
        """Records a response or an error. It returns an error if the attempt failed as a whole."""
        if not isinstance(result, LianaError):
            if len(result.outcomes if self._edges else result.results) == len(self._states):
                self._merge(result)
                return None
            result = LianaError("the response has the wrong number of results", code=Code.INTERNAL)
        for state in self._states:
            state.record(result)
        error: LianaError = result
        return error

    def _merge(self, response: Any) -> None:
        earlier, self._response = self._response, response
        response.token = self._request.token = response.token or self._request.token
        errors = self._errors(response)
        del response.errors[:]  # The merged errors are reported in a BatchError.

        for i, state in enumerate(self._states):
            if state.progress is not _Progress.APPLIED:
                state.record(errors.get(i))
            elif self._edges:
                response.outcomes[i] = earlier.outcomes[i]
                if i in earlier.previous_labels:
                    response.previous_labels[i] = earlier.previous_labels[i]
                if i in earlier.quotas:
                    response.quotas[i].CopyFrom(earlier.quotas[i])
            else:
                response.results[i].CopyFrom(earlier.results[i])

    def _errors(self, response: Any) -> dict[int, LianaError]:
        details = {e.index: e for e in response.errors}
        if not self._edges:
            return {
                i: item_error(details[i].reason, details[i], result.quota)
                for i, result in enumerate(response.results)
                if i in details
            }

        errors = {}
        for i, outcome in enumerate(response.outcomes):
            if outcome not in (pb.CHANGED, pb.UNCHANGED):
                e = details.get(i, pb.ItemError())
                reasons = {pb.FAILED: e.reason or "UNREACHABLE", pb.INVERSE_PENDING: "INVERSE_PENDING"}
                errors[i] = item_error(reasons.get(outcome, "OUTCOME_UNKNOWN"), e, response.quotas.get(i))
        return errors

    def retry_cause(self) -> LianaError | None:
        """Returns the error of the first item to retry, unless a retry could apply items out of order."""
        if not any(state.retry_cause() for state in self._states):
            return None
        cause = None
        later: dict[object, _Progress] = {}
        for item, state in zip(reversed(self._items), reversed(self._states), strict=True):
            key = item.src_id if self._edges else item.counter.SerializeToString()
            progress = later.get(key, _Progress.NOT_APPLIED)
            if error := state.retry_cause():
                if state.progress < min(progress, _Progress.INVERSE_PENDING):
                    return None
                cause = error
            later[key] = max(progress, state.progress)
        return cause

    def result(self) -> Any:
        errors = {i: error for i, state in enumerate(self._states) if (error := state.error())}
        if not errors:
            return self._response
        index, first = next(iter(errors.items()))
        failure = BatchError(f"{len(errors)} of {len(self._states)} items failed, first item {index}: {first}")
        failure.errors, failure.response = errors, self._response
        failure.results = {}
        raise failure


def write(transport: Transport, method: rpc.Method[Any, Any], request: Any, call: Call) -> Steps[Any]:
    """Sends a write until it succeeds or cannot be retried. It modifies the request."""
    idle = transport.pool.writers()
    limit = transport.pool.limit
    writer = None
    try:
        limit.enter(call)

        has_request_id = method.has_request_id and request.request_id
        if not has_request_id and not request.HasField("writer"):
            try:
                writer = idle.pop()
            except IndexError:
                writer = pb.WriterCall(id_high=secrets.randbits(64), id_low=secrets.randbits(64))
            writer.sequence += 1
            request.writer.CopyFrom(writer)

        return (yield from _write(transport, method, request, call))
    finally:
        limit.leave(call)
        if writer is not None:
            request.ClearField("writer")
            idle.append(writer)


def _follow_hint(transport: Transport, call: Call, result: Any) -> None:
    """Updates the route of a write after an attempt."""
    if call.node is None:
        return
    routes = transport.pool.routes
    if isinstance(result, LianaError):
        if temporary(result) or ambiguous(result):
            routes.forget(call.request, call.node)
    elif result.HasField("hint"):
        routes.learn(call.request, call.node, result.hint)
    else:
        routes.forget(call.request, call.node)


def _write(transport: Transport, method: rpc.Method[Any, Any], request: Any, call: Call) -> Steps[Any]:
    start, state = time.monotonic(), _WriteState()
    writer = request.writer if request.HasField("writer") else None
    initial_age = writer.age_millis if writer else 0
    batch = _Batch(request) if method is rpc.MutateEdges or method is rpc.BatchIncrBy else None
    call.request = request

    while True:
        encoded = request.SerializeToString()
        result = yield transport.send(method, encoded, call)
        if result is None:
            result = yield transport.send(method, encoded, call, multiplex=False)
        result = _check_abandoned(call, _decode(method.response, result))

        if method.has_hint:
            _follow_hint(transport, call, result)
        if batch:
            state.record(batch.record(result))
        else:
            state.record(result if isinstance(result, LianaError) else None)

        cause = batch.retry_cause() if batch else state.retry_cause()
        if cause is None:
            if not isinstance(result, LianaError) or conclusive(result):
                transport.pool.limit.answered()
            break

        if not (yield from _wait_for_retry(transport, call, cause, min(call.deadline, start + MAX_RETRY_SECONDS))):
            break
        if writer:
            writer.age_millis = min(initial_age + int((time.monotonic() - start) * 1000), (1 << 32) - 1)

    if error := state.error():
        raise error
    return batch.result() if batch else result


def watch(transport: Transport, request: pb.WatchRequest, call: Call, tracker: Tracker | None) -> Steps[None]:
    """Emits the messages of a watch. The deadline limits only the retries before the first message."""
    deadline, retries, token = call.deadline, 0, ""
    while True:
        result = stream = transport.open(WATCH_PATH, request.SerializeToString(), call, None)
        if not isinstance(stream, LianaError):
            try:
                while (result := (yield transport.read(stream))) is not None:
                    if isinstance(result := _decode(pb.WatchResponse, result), LianaError):
                        break

                    if result.resume_token and result.resume_token != request.resume_token:
                        request.resume_token, retries = result.resume_token, 0
                        request.ClearField("start")
                        request.ClearField("complete_after")
                    result.resume_token, deadline = request.resume_token, float("inf")

                    # Only the first message has the token. A read replaces it with one that covers only the earlier
                    # changes, so each batch adds it to the session again.
                    result.token = token = result.token or token
                    if tracker and result.changes:
                        tracker.update(0, token)

                    stream.patience = request.heartbeat_ms / 1000 + HEARTBEAT_GRACE_SECONDS
                    call.abandoned = 0
                    yield Emit((change_batch_of(result),))
            finally:
                call.abandoned += stream.abandoned
                stream.close()

        if result is None and request.until_caught_up:
            return
        error = result if isinstance(result, LianaError) else unavailable("the server ended the watch")
        resumable = temporary(error) or error.reason == "SLOW_WATCHER"
        if not resumable or (delay := backoff(error, retries, deadline)) is None:
            raise error

        yield transport.sleep(delay)
        retries += 1
