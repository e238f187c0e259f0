"""The state of a call, and the gate at which calls wait together during an outage."""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable

from liana._errors import Code, UnavailableError
from liana._node import PROBE_AFTER_TICKS, Node

STALL_TICKS = 8
STALL_TICKS_WITHOUT_NODES = 2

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


class Gate:
    """Parks calls while the client is stalled, which means that calls are pending and none gets a conclusive answer.

    Each tick of the monitor releases one call as a scout, and a conclusive answer releases all. New calls bypass
    the gate while any node is usable, so a dead shard does not block the calls to other shards.

    Threads share a gate without a lock, which a signal handler or a fork could leave held. The next tick corrects
    the result of any race.
    """

    def __init__(self, max_waiting_calls: int) -> None:
        self.pending: set[Call] = set()
        self._answered = False  # A call has got a conclusive answer since the last tick.
        self.stalled = False
        self.disconnected = False  # No node is usable.
        self.last_failure = "no node responds"
        self.loop: asyncio.AbstractEventLoop | None = None  # the loop of the latest call
        self._busy_loop: asyncio.AbstractEventLoop | None = None
        self._limit = max_waiting_calls
        self._parked: dict[Call, Callable[[], object]] = {}
        self._quiet_ticks = 0
        self._admitted_tick = STALL_TICKS  # when a call last exceeded the limit

    def check_limit(self) -> None:
        """Raises an error if a stalled client has no room for another call."""
        if len(self.pending) < self._limit or self._quiet_ticks < STALL_TICKS:
            return
        # The waiting calls may all need one dead shard, so one new call per second may try another.
        if not self.disconnected and self._quiet_ticks >= self._admitted_tick + STALL_TICKS:
            self._admitted_tick = self._quiet_ticks
            return
        message = (
            f"the cluster is not answering, and the limit of {self._limit} waiting calls is reached; "
            "the call was not sent, so try again later or raise max_waiting_calls"
        )
        raise UnavailableError(message, "TOO_MANY_WAITING_CALLS", Code.UNAVAILABLE, {"limit": str(self._limit)})

    def park(self, call: Call, wake: Callable[[], object]) -> None:
        """Arranges for some thread to run `wake` once, when the call may try again."""
        self._parked[call] = wake
        if not self.stalled:
            self._wake(call)

    def unpark(self, call: Call) -> None:
        self._parked.pop(call, None)

    def answer(self) -> None:
        """Records a conclusive answer."""
        self._answered = True
        if self.stalled:
            self.open()

    def open(self) -> None:
        self.stalled = False
        self._quiet_ticks = 0
        self._admitted_tick = STALL_TICKS
        for call in list(self._parked):
            self._wake(call)

    def _wake(self, call: Call) -> None:
        if wake := self._parked.pop(call, None):
            wake()

    def tick(self, disconnected: bool) -> None:
        self._age_attempts()
        self.disconnected = disconnected
        if self._answered or not self.pending:
            self._answered = False
            self.open()
            return
        if self._loop_has_run():
            self._quiet_ticks += 1
        if self._quiet_ticks >= (STALL_TICKS_WITHOUT_NODES if disconnected else STALL_TICKS):
            self.stalled = True
        if parked := list(self._parked):
            # The oldest call has little time left, and the newest may be the previous scout.
            self._wake(random.choice(parked))

    def _age_attempts(self) -> None:
        for call in self.pending.copy():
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
