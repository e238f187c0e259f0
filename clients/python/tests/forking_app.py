"""Forks workers after it has used both clients, and while other threads still use them.

All increments have the same arguments. If two processes shared a writer ID, the server would take the call of
one for a retry of the other's, and the total would be too low.
"""

import asyncio
import faulthandler
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import lianadb

WORKERS, CALLS = 4, 20

faulthandler.register(signal.SIGALRM, chain=True)
signal.alarm(100)
client, async_client = lianadb.Client(sys.argv[1]), lianadb.AsyncClient(sys.argv[1])
stop, watching = threading.Event(), threading.Event()


async def increment_concurrently() -> None:
    for _ in range(CALLS // 4):
        await asyncio.gather(*(async_client.incr_by(key="forks") for _ in range(4)))


def work() -> None:
    for _ in range(CALLS):
        client.incr_by(key="forks")
    asyncio.run(increment_concurrently())


def work_until_stopped() -> int:
    rounds = 0
    while not stop.is_set():
        work()
        rounds += 1
    return rounds


def watch() -> None:
    for batch in client.watch(edge_types=["like"]):
        watching.set()
        if batch.changes:
            return


def fork_worker() -> int:
    pid = os.fork()
    if pid == 0:
        signal.alarm(60)
        try:
            work()
        except BaseException:
            sys.excepthook(*sys.exc_info())
            os._exit(1)
        os._exit(0)
    return pid


work()
workers = [fork_worker() for _ in range(WORKERS // 2)]
with ThreadPoolExecutor() as threads:
    background, watcher = threads.submit(work_until_stopped), threads.submit(watch)
    watching.wait()
    try:
        for _ in range(WORKERS // 2):
            work()
            workers.append(fork_worker())
        statuses = [os.waitpid(pid, 0)[1] for pid in workers]
    finally:
        stop.set()
        client.add_edge("user:1", "like", "note:1", request_id="stop")
    watcher.result()  # The watch has survived the forks.

assert statuses == [0] * WORKERS, statuses
total = client.linearizable().get_counter(key="forks")
expected = 2 * CALLS * (1 + WORKERS // 2 + WORKERS + background.result())
assert total == expected, f"got {total} increments, want {expected}"
