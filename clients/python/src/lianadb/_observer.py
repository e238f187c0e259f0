"""Reports calls to an application's tracing or metrics."""

import logging
import re
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager
from typing import Any

from lianadb._call import Call

# An observer takes a method name such as "liana.v1.Graph/AddEdge", and returns a context manager that surrounds the
# call with all its attempts. The value of the context manager is a W3C traceparent or None.
CallObserver = Callable[[str], AbstractContextManager[str | None]]

_TRACEPARENT = re.compile(r"[!-~]{1,128}")
_log = logging.getLogger("lianadb")


def observe[T](observer: CallObserver, path: str, call: Call, steps: Generator[Any, Any, T]) -> Generator[Any, Any, T]:
    """Runs the steps of a call inside the observer's context manager, which cannot change their result."""
    context: AbstractContextManager[str | None] | None
    try:
        context = observer(path[1:])
        traceparent = context.__enter__()
    except Exception:
        _log.exception("the call observer failed")
        context = traceparent = None
    if context is None:
        return (yield from steps)

    if isinstance(traceparent, str) and _TRACEPARENT.fullmatch(traceparent):
        call.traceparent = traceparent
    elif traceparent:
        _log.error("the call observer must yield None or a traceparent of at most 128 printable ASCII characters")

    try:
        result = yield from steps
    except GeneratorExit:  # The consumer has closed a watch, which is not a failure.
        _end(context, None)
        raise
    except BaseException as error:
        _end(context, error)
        raise
    _end(context, None)
    return result


def _end(context: AbstractContextManager[object], error: BaseException | None) -> None:
    try:
        if error is None:
            context.__exit__(None, None, None)
        else:
            context.__exit__(type(error), error, error.__traceback__)
    except Exception:
        _log.exception("the call observer failed")
