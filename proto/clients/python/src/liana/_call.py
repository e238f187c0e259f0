"""The state of a call, and the gate at which calls wait together during an outage."""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable

from liana._errors import Code, LianaError, UnavailableError
from liana._node import PROBE_AFTER_TICKS, Node

STALL_TICKS = 8
STALL_TICKS_WITHOUT_NODES = 2

DEFAULT_MAX_CALLS = 1000
DEFAULT_MAX_THREADS = 16  # This is half of the largest default pool of concurrent.futures, and 40% of Starlette's.
SILENT_TICKS = 3  # After this time without any response, not even to a probe, the cluster counts as silent.
STUCK_TICKS = 16  # While nodes respond, calls are stuck if they are this old and no slow call has ended in that time.
DOWN_TICKS = 40  # After this much silence, only one thread waits by default, because the caller's pool may be small.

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
    age = 0  # in ticks
    shed: LianaError | None = None  # the error with which the gate has ended the call
    interrupt: Callable[[], object] | None = None  # ends the current attempt, unless that blocks inside gRPC

    def __init__(self, deadline: float) -> None:
        self.deadline = deadline

    def blocked_in_grpc(self) -> bool:
        return self.interrupt is None and self.node is not None and self.ticks is not None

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

    A stalled client rejects the new calls that exceed its limit. That is too late for calls that hold a thread,
    because a busy web server runs out of threads in less than a second. The gate therefore also sheds such calls
    after they have started, the newest first, once it has evidence that they are not merely slow.

    Threads share a gate without a lock, which a signal handler or a fork could leave held. The next tick corrects
    the result of any race.
    """

    def __init__(self, max_waiting_calls: int | None, holds_threads: bool = False) -> None:
        self.pending: set[Call] = set()
        self._answered = False  # A call has got a conclusive answer since the last tick.
        self.stalled = False
        self.disconnected = False  # No node is usable.
        self.last_failure = "no node responds"
        self.loop: asyncio.AbstractEventLoop | None = None  # the loop of the latest call
        self._busy_loop: asyncio.AbstractEventLoop | None = None
        self._max_waiting_calls = max_waiting_calls
        self._holds_threads = holds_threads
        self.shedding = False  # Calls may soon be shed, so their attempts must be interruptible.
        self.silent = False
        self.silent_ticks = 0
        self._ever_responded = False
        self._ticks_since_slow_answer = STUCK_TICKS
        self._parked: dict[Call, Callable[[], object]] = {}
        self._quiet_ticks = 0
        self._admitted_tick = STALL_TICKS  # when a call last exceeded the limit

    def _limit(self) -> int:
        if self._max_waiting_calls is not None:
            return self._max_waiting_calls
        if not self._holds_threads:
            return DEFAULT_MAX_CALLS
        return 1 if self.silent_ticks >= DOWN_TICKS else DEFAULT_MAX_THREADS

    def _too_many_calls(self) -> LianaError:
        limit = self._limit()
        message = (
            f"the cluster is not answering, and the limit of {limit} waiting calls is reached; "
            "try again later or raise max_waiting_calls"
        )
        return UnavailableError(message, "TOO_MANY_WAITING_CALLS", Code.UNAVAILABLE, {"limit": str(limit)})

    def check_limit(self) -> None:
        """Raises an error if a stalled client has no room for another call."""
        if len(self.pending) < self._limit() or (self._quiet_ticks < STALL_TICKS and not self.silent):
            return
        # The waiting calls may all need one dead shard, so one new call per second may try another.
        if not self.disconnected and self._quiet_ticks >= self._admitted_tick + STALL_TICKS:
            self._admitted_tick = self._quiet_ticks
            return
        raise self._too_many_calls()

    def park(self, call: Call, wake: Callable[[], object]) -> None:
        """Arranges for some thread to run `wake` once, when the call may try again."""
        self._parked[call] = wake
        if not self.stalled or call.shed:
            self._wake(call)

    def unpark(self, call: Call) -> None:
        self._parked.pop(call, None)

    def answer(self, call: Call) -> None:
        """Records the conclusive answer to a call."""
        self._answered = True
        if call.age >= STUCK_TICKS // 2:  # A fast answer proves nothing about the calls to another shard.
            self._ticks_since_slow_answer = 0
        if self.stalled:
            self.open()

    def open(self) -> None:
        self.stalled = self.silent = False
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

    def shed(self, responding: bool) -> set[Node]:
        """Ends the calls that hold a thread in excess of the limit, unless they may just be slow.

        It follows each tick, and takes whether any node has responded since the last one. It returns the silent
        nodes whose channel must be closed, because nothing else interrupts some of those calls.
        """
        if not self._holds_threads:
            return set()

        self._ticks_since_slow_answer += 1
        self._ever_responded |= responding
        if responding:
            self.silent_ticks = 0
        elif self.pending:
            self.silent_ticks += 1

        # A new client gets more time, because it is still connecting.
        patience = SILENT_TICKS if self._ever_responded else STUCK_TICKS
        self.silent = self.silent_ticks >= patience and self._quiet_ticks >= SILENT_TICKS - 1
        self.stalled |= self.silent

        # A call that was shed stays pending until its thread runs. It comes first, so that no other takes its place.
        calls = sorted(self.pending.copy(), key=lambda call: (call.shed is None, call.age))
        excess = len(calls) - self._limit()
        self.shedding = excess > 0 and calls[-1].age >= SILENT_TICKS
        if self.silent:
            victims = [call for call in calls if call.age >= SILENT_TICKS]
        elif self._ticks_since_slow_answer >= STUCK_TICKS:
            # Closing the channel of a node that responds would also fail the calls to other shards.
            victims = [call for call in calls if call.age >= STUCK_TICKS and not call.blocked_in_grpc()]
        else:
            return set()

        blocked = set[Node]()
        for call in victims[: max(excess, 0)]:
            call.shed = self._too_many_calls()
            self._wake(call)
            if interrupt := call.interrupt:
                interrupt()
            elif call.blocked_in_grpc() and call.node:
                blocked.add(call.node)
        return blocked

    def _age_attempts(self) -> None:
        for call in self.pending.copy():
            call.age += 1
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
