import asyncio
import contextlib
import math
import time
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

import lianadb
from lianadb._call import STALL_TICKS, Call, CallLimit


def full_limit(holds_threads: bool = False) -> tuple[CallLimit, list[Call]]:
    limit, calls = CallLimit(2, holds_threads), [Call(math.inf), Call(math.inf)]
    for call in calls:
        limit.enter(call)
    return limit, calls


def advance(limit: CallLimit, ticks: int) -> None:
    for _ in range(ticks):
        limit.tick()


def enqueue(threads: ThreadPoolExecutor, limit: CallLimit, call: Call) -> Future[None]:
    entered = threads.submit(limit.enter, call)
    while call not in limit.pending:
        time.sleep(0.001)
    return entered


def test_the_limit_applies_only_while_the_client_is_stalled() -> None:
    limit, _ = full_limit()
    advance(limit, STALL_TICKS - 1)
    limit.enter(Call(math.inf))

    advance(limit, 1)
    with pytest.raises(lianadb.UnavailableError, match="max_waiting_calls"):
        limit.enter(Call(math.inf))

    limit.answered()
    limit.enter(Call(math.inf))


def test_threads_above_the_limit_take_turns_until_the_client_stalls() -> None:
    limit, calls = full_limit(holds_threads=True)
    with ThreadPoolExecutor() as threads:
        first, second = (enqueue(threads, limit, Call(time.monotonic() + 30)) for _ in range(2))
        limit.leave(calls[0])
        first.result()

        advance(limit, STALL_TICKS)
        with pytest.raises(lianadb.UnavailableError, match="TOO_MANY_WAITING_CALLS"):
            second.result()


def test_a_queued_call_ends_at_its_deadline() -> None:
    limit, _ = full_limit(holds_threads=True)
    with pytest.raises(lianadb.UnavailableError, match="TOO_MANY_WAITING_CALLS"):
        limit.enter(Call(time.monotonic() + 0.01))


def test_a_busy_event_loop_is_not_an_outage() -> None:
    limit, _ = full_limit()
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        limit.loop = loop
        advance(limit, 2 * STALL_TICKS)
        assert not limit.stalled
        for _ in range(STALL_TICKS):
            loop.run_until_complete(asyncio.sleep(0))
            advance(limit, 1)
        assert limit.stalled
