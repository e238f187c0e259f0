"""Chooses the node for a call, and decides when a slow read is also sent to another node.

Threads share these objects without a lock, which a signal handler or a fork could leave held. A race can only
lose an update of a count. Times are values of time.monotonic.
"""

import itertools
import random
from collections.abc import Sequence

# A streak ends after this many calls or seconds. No call waits for a streak to end.
STREAK_CALLS = 32
STREAK_SECONDS = 0.1
LEADER_WRITE_LOAD = 3  # This is about how much more a write costs its leader than a follower, measured in reads.
MAX_LOAD = 4 * STREAK_CALLS  # This limits how long a node goes without reads after a burst of writes.
AVOID_SECONDS = 0.5

# A read is slow after this multiple of its method's average latency, but not before MIN_HEDGE_SECONDS.
HEDGE_FACTOR = 3
MIN_HEDGE_SECONDS = 0.02
INITIAL_LATENCY_SECONDS = 0.03
LATENCY_SAMPLES = 32
READS_PER_HEDGE = 20  # It takes this many successful reads to earn a hedge, so hedges cannot feed an overload.
MAX_CREDIT = 64 * READS_PER_HEDGE


class Member:
    """What the balancer knows about a node."""

    up = False
    load = 0  # the work sent to this node beyond that of the least loaded one, in reads
    avoid_until = float("-inf")


class Balancer[M: Member]:
    """Sends a streak of reads to each node, so concurrent reads share a frame however many nodes there are.

    The next streak goes to the node that has been sent the least work. That includes writes, so a leader gets
    fewer reads.
    """

    def __init__(self) -> None:
        self._streak: M | None = None
        self._streak_left = 0
        self._streak_end = 0.0
        self._rotation = itertools.count(random.randrange(1 << 16))

    def pick(self, nodes: Sequence[M], write: bool, exclude: M | None, now: float, leader: M | None = None) -> M:
        """Returns a node that is up, or any node if none is. It returns `exclude` only as the last of those."""
        if leader and leader.up and leader is not exclude:
            leader.load = min(leader.load + LEADER_WRITE_LOAD, MAX_LOAD)
            return leader
        streak = self._streak
        if not streak or not streak.up or streak is exclude or self._streak_left <= 0 or now >= self._streak_end:
            streak = self._start_streak(nodes, write, exclude, now)
        self._streak_left -= 1
        streak.load = min(streak.load + 1, MAX_LOAD)
        return streak

    def avoid(self, node: M, now: float) -> None:
        """Keeps calls away from a slow node for a while, except for the writes that it leads."""
        node.avoid_until = now + AVOID_SECONDS
        if self._streak is node:
            self._streak = None

    def _start_streak(self, nodes: Sequence[M], write: bool, exclude: M | None, now: float) -> M:
        candidates = [node for node in nodes if node.up] or nodes
        candidates = [node for node in candidates if node is not exclude] or candidates
        fast = [node for node in candidates if now >= node.avoid_until]
        if 2 * len(fast) >= len(candidates):  # If most nodes are slow, the others could not take their load.
            candidates = fast
        if write:  # Writes rotate, so that one of them finds the leader.
            streak = candidates[next(self._rotation) % len(candidates)]
        else:  # Breaking ties at random keeps clients from visiting the nodes in step.
            streak = min(candidates, key=lambda node: node.load + random.random())
        least = min(node.load for node in candidates)
        for node in nodes:
            node.load = max(node.load - least, 0)  # An avoided node does not have to catch up.
        self._streak = streak
        self._streak_left = STREAK_CALLS
        self._streak_end = now + STREAK_SECONDS
        return streak


class HedgePolicy:
    """Holds the average latency of each method, and the budget for hedges."""

    def __init__(self) -> None:
        self._average: dict[str, float] = {}
        self._credit = MAX_CREDIT

    def delay(self, path: str) -> float:
        return max(HEDGE_FACTOR * self._average.get(path, INITIAL_LATENCY_SECONDS), MIN_HEDGE_SECONDS)

    def observe(self, path: str, latency: float) -> None:
        """Records a successful read. It caps the latency, so that one stall does not delay the next hedges."""
        sample = min(latency, self.delay(path))
        average = self._average.get(path, INITIAL_LATENCY_SECONDS)
        self._average[path] = average + (sample - average) / LATENCY_SAMPLES
        self._credit = min(self._credit + 1, MAX_CREDIT)

    def allowed(self) -> bool:
        return self._credit >= READS_PER_HEDGE

    def spend(self) -> None:
        self._credit -= READS_PER_HEDGE
