import asyncio
import contextlib
import functools
import math

import pytest

import liana
from liana._call import DOWN_TICKS, SILENT_TICKS, STALL_TICKS, STALL_TICKS_WITHOUT_NODES, STUCK_TICKS, Call, Gate


@pytest.fixture
def gate() -> Gate:
    full = Gate(max_waiting_calls=5)
    full.pending.update(Call(math.inf) for _ in range(5))
    return full


def advance(gate: Gate, ticks: int, disconnected: bool = False) -> None:
    for _ in range(ticks):
        gate.tick(disconnected)


def test_a_tick_releases_one_call_and_an_answer_releases_all(gate: Gate) -> None:
    advance(gate, STALL_TICKS)
    released = list[Call]()
    for call in gate.pending:
        gate.park(call, functools.partial(released.append, call))
    advance(gate, 2)
    assert len(released) == 2
    gate.answer(released[0])
    assert len(released) == 5


def test_a_short_disconnection_rejects_no_call(gate: Gate) -> None:
    advance(gate, STALL_TICKS_WITHOUT_NODES, disconnected=True)
    assert gate.stalled
    gate.check_limit()
    advance(gate, STALL_TICKS, disconnected=True)
    with pytest.raises(liana.UnavailableError, match="max_waiting_calls"):
        gate.check_limit()


def test_calls_to_a_dead_shard_do_not_lock_out_all_others(gate: Gate) -> None:
    advance(gate, 2 * STALL_TICKS)
    gate.check_limit()
    with pytest.raises(liana.UnavailableError, match="TOO_MANY_WAITING_CALLS"):
        gate.check_limit()


def test_a_busy_event_loop_is_not_an_outage(gate: Gate) -> None:
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        gate.loop = loop
        advance(gate, 2 * STALL_TICKS)
        assert not gate.stalled
        for _ in range(STALL_TICKS):
            loop.run_until_complete(asyncio.sleep(0))
            advance(gate, 1)
        assert gate.stalled


def blocked_threads(limit: int | None, count: int) -> Gate:
    gate = Gate(limit, holds_threads=True)
    gate.shed(responding=True)
    gate.pending.update(Call(math.inf) for _ in range(count))
    return gate


def remaining_after(gate: Gate, ticks: int, responding: bool) -> int:
    for _ in range(ticks):
        gate.tick(disconnected=False)
        gate.shed(responding)
        gate.pending -= {call for call in gate.pending if call.shed}
    return len(gate.pending)


@pytest.mark.parametrize(("limit", "at_first", "later"), [(None, 16, 1), (5, 5, 5)])
def test_silence_sheds_threads(limit: int | None, at_first: int, later: int) -> None:
    gate = blocked_threads(limit, 30)
    assert remaining_after(gate, SILENT_TICKS - 1, responding=False) == 30
    gate.check_limit()
    assert remaining_after(gate, 1, responding=False) == at_first
    with pytest.raises(liana.UnavailableError, match="max_waiting_calls"):
        gate.check_limit()
    assert remaining_after(gate, DOWN_TICKS, responding=False) == later


def test_fast_answers_do_not_hide_the_calls_to_a_dead_shard() -> None:
    gate = blocked_threads(5, 30)
    assert remaining_after(gate, STUCK_TICKS - 1, responding=True) == 30
    gate.answer(Call(math.inf))
    assert remaining_after(gate, 1, responding=True) == 5


def test_slow_calls_that_make_progress_are_not_shed() -> None:
    gate = blocked_threads(5, 30)
    for left in range(30, 25, -1):
        assert remaining_after(gate, STUCK_TICKS - 1, responding=True) == left
        gate.answer(gate.pending.pop())


def test_asyncio_calls_are_not_shed(gate: Gate) -> None:
    gate.pending.add(Call(math.inf))
    assert remaining_after(gate, DOWN_TICKS, responding=False) == 6
