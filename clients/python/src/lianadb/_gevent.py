"""Support for processes in which gevent has replaced threads with greenlets.

gRPC waits in C code, which blocks all greenlets. After init_gevent, it waits in gevent's pool of ten native
threads instead. A blocking call holds one of them, so ten calls to a paused node would stop all other calls, the
health probes and the application's DNS lookups. The client therefore uses only gRPC futures under gevent. They share
one thread per channel, which the client adds to the pool.
"""

import sys

REMEDY = (
    "gRPC would block all greenlets; run `import grpc.experimental.gevent; grpc.experimental.gevent.init_gevent()` "
    "directly after gevent's monkey.patch_all()"
)


def active() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def blocked_by_grpc() -> bool:
    """Reports whether init_gevent is missing. The client does not call it, because it affects all users of gRPC."""
    # gRPC has no public way to ask. If it drops this variable, the client trusts the application.
    return active() and not getattr(sys.modules.get("grpc._cython.cygrpc"), "g_gevent_activated", True)


class ThreadReservation:
    """Grows gevent's thread pool to fit the channels. It never shrinks it, because that would wait for busy threads."""

    def __init__(self) -> None:
        self._spare = 0

    def acquire(self) -> None:
        if self._spare:
            self._spare -= 1
        else:
            sys.modules["gevent"].get_hub().threadpool.maxsize += 1

    def release(self) -> None:
        self._spare += 1


threads = ThreadReservation()
