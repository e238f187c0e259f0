import asyncio
import contextlib
import functools
import math

import pytest

import liana
from liana._call import STALL_TICKS, STALL_TICKS_WITHOUT_NODES, Call, Gate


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
    gate.answer()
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
