"""Pauses a server while more greenlets call it than gevent has threads. The other greenlets must keep running."""

# ruff: noqa: E402
from gevent import monkey

monkey.patch_all()

import grpc.experimental.gevent

grpc.experimental.gevent.init_gevent()

import os
import signal
import sys

import gevent

import lianadb

CALLS = 40

paused_addr, paused_pid, healthy_addr = sys.argv[1], int(sys.argv[2]), sys.argv[3]
clients = [lianadb.Client(paused_addr) for _ in range(12)]
both = lianadb.Client([paused_addr, healthy_addr])
for client in clients:
    client.get_counter(key="k")
while both.incr_by(key="marker") and not clients[0].linearizable().get_counter(key="marker"):
    both.close()  # Try again until the writes of this client go to the server that will be paused.
    both = lianadb.Client([paused_addr, healthy_addr])
watch = clients[0].watch(edge_types=["like"])
next(watch)

os.kill(paused_pid, signal.SIGSTOP)
try:
    watcher = gevent.spawn(lambda: next(batch for batch in watch if batch.changes))
    while True:
        try:
            with gevent.Timeout(0.2):
                clients[0].get_counter(key="k")
        except gevent.Timeout:
            break  # The signal has taken effect.
    waiting = [gevent.spawn(clients[i % len(clients)].incr_by, key="k") for i in range(CALLS)]
    gevent.joinall([gevent.spawn(both.incr_by, key="failover") for _ in range(CALLS)], raise_error=True)
    gevent.get_hub().threadpool.apply(os.getpid)  # The application's DNS lookups need this pool.
    assert not any(call.ready() for call in waiting)
finally:
    os.kill(paused_pid, signal.SIGCONT)

assert sorted(call.get().value for call in waiting) == list(range(1, CALLS + 1))
clients[0].add_edge("user:1", "like", "note:1")
watcher.get()

if os.fork() == 0:
    signal.alarm(30)
    clients[0].incr_by(key="k")
    os._exit(0)
assert os.wait()[1] == 0
assert clients[0].incr_by(key="k").value == CALLS + 2
