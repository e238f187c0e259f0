"""The state of a call, and the limit on the calls that wait during an outage."""

import asyncio
import contextlib
import queue
import time

from lianadb._errors import Code, UnavailableError
from lianadb._node import PROBE_AFTER_TICKS, TICK, Node

STALL_TICKS = 8

DEFAULT_MAX_CALLS = 1000
DEFAULT_MAX_THREADS = 16  # This is half of the largest default pool of concurrent.futures, and 40% of Starlette's.

# On a connection that is partly down, each attempt may reach the paused node again. Many short attempts make it
# unlikely that all do. The limit then doubles with each attempt, so that slow calls finish.
ATTEMPT_SECONDS = 0.3
SHORT_ATTEMPTS = 10
MAX_ATTEMPT_DOUBLINGS = 10


class Call:
    """Holds what the attempts of a call share. Times are values of time.monotonic."""

    node: Node | None = None  # the node of the latest attempt, which a retry avoids
    request: object = None  # the message of a write
    traceparent = ""
    retries = 0
    abandoned = 0  # the number of attempts that reached their time limit
    abandon_at: float | None = None  # when the current attempt ends, if that is before the deadline
    ticks: int | None = 0  # the age of the current attempt, or None between attempts
    shard_down = False  # A node has answered with SHARD_DOWN.

    def __init__(self, deadline: float) -> None:
        self.deadline = deadline

    def attempt_seconds(self) -> float:
        doublings = max(self.abandoned + 1 - SHORT_ATTEMPTS, 0)
        return ATTEMPT_SECONDS * (1 << min(doublings, MAX_ATTEMPT_DOUBLINGS))

    def limit_attempt(self) -> float:
        """Returns the deadline of an attempt on a connection that is partly down."""
        end = time.monotonic() + self.attempt_seconds()
        self.abandon_at = end if end < self.deadline else None
        return min(end, self.deadline)


class CallLimit:
    """Bounds the calls that pile up during an outage.

    The client is stalled if calls have been pending for a second and none has had a conclusive answer. It then
    rejects the calls above its limit. It never ends a call that it has begun to send.

    A busy web server runs out of threads in less than a second. A call that holds a thread is therefore never sent
    above the limit. It waits for its turn, and a stall can still reject it meanwhile.

    Threads share this object without a lock, which a signal handler or a fork could leave held.
    """

    def __init__(self, max_waiting_calls: int | None, holds_threads: bool = False) -> None:
        self.pending: dict[Call, None] = {}  # in order of arrival, including the calls that wait for their turn
        self.loop: asyncio.AbstractEventLoop | None = None  # the loop of the latest call
        self._busy_loop: asyncio.AbstractEventLoop | None = None
        self._limit = max_waiting_calls or (DEFAULT_MAX_THREADS if holds_threads else DEFAULT_MAX_CALLS)
        self._holds_threads = holds_threads
        self._wakeups: dict[Call, queue.SimpleQueue[None]] = {}  # of the calls that wait for their turn
        self._quiet_ticks = 0

    @property
    def stalled(self) -> bool:
        return self._quiet_ticks >= STALL_TICKS

    def enter(self, call: Call) -> None:
        """Returns when a new call may be sent. The call must leave, even if this raises an error."""
        self.pending[call] = None
        if len(self.pending) <= self._limit:
            return

        admitted = self._await_turn(call) if self._holds_threads else not self.stalled
        if not admitted:
            message = (
                f"the call was not sent, because the limit of {self._limit} waiting calls is reached; "
                "try again later or raise max_waiting_calls"
            )
            raise UnavailableError(message, "TOO_MANY_WAITING_CALLS", Code.UNAVAILABLE, {"limit": str(self._limit)})

    def _await_turn(self, call: Call) -> bool:
        """Blocks until the call is among the oldest ones. It returns False after a stall or the call's deadline."""
        wakeup = self._wakeups[call] = queue.SimpleQueue()
        try:
            while call not in self._oldest():
                remaining = call.deadline - time.monotonic()
                if self.stalled or remaining <= 0:
                    return False
                with contextlib.suppress(queue.Empty):
                    wakeup.get(timeout=min(remaining, TICK))
            return True
        finally:
            del self._wakeups[call]

    def _oldest(self) -> list[Call]:
        return list(self.pending)[: self._limit]

    def leave(self, call: Call) -> None:
        self.pending.pop(call, None)
        if not self._wakeups:
            return
        for other in self._oldest():
            if wakeup := self._wakeups.get(other):
                wakeup.put(None)

    def answered(self) -> None:
        """Records a result that a retry would not change."""
        self._quiet_ticks = 0

    def tick(self) -> None:
        self._age_attempts()
        if not self.pending:
            self._quiet_ticks = 0
        elif self._loop_has_run():
            self._quiet_ticks += 1

    def _age_attempts(self) -> None:
        for call in list(self.pending):
            ticks = call.ticks
            if ticks is None or call.node is None:
                continue
            call.ticks = ticks + 1
            if ticks >= PROBE_AFTER_TICKS:
                call.node.slow = True

    def _loop_has_run(self) -> bool:
        """Reports whether the event loop could have seen an answer. A busy loop must not look like an outage."""
        loop = self.loop
        if loop is None:
            return True
        if loop is self._busy_loop:
            return False
        self._busy_loop = loop
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(self._loop_ran)
        return True

    def _loop_ran(self) -> None:
        self._busy_loop = None
