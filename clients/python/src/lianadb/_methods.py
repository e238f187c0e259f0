"""Gives each client its own version of the methods that are written once, as generators.

Tools such as unittest.mock and help() inspect the functions of a class without calling them. So a function must
itself show whether it is a coroutine, and what it returns.
"""

import functools
import inspect
from collections.abc import AsyncGenerator, Callable, Generator
from dataclasses import dataclass
from types import GenericAlias
from typing import Any, get_args


@dataclass(frozen=True)
class SharedMethod:
    """A method of both clients. Its function returns Items[T] if it iterates, and otherwise Steps[T]."""

    steps: Callable[..., Any]
    iterates: bool


def define_methods(client: type, *, asynchronous: bool) -> None:
    """Replaces each SharedMethod that a client inherits with a function."""
    for name, shared in inspect.getmembers_static(client):
        if isinstance(shared, SharedMethod):
            method = _make_method(shared, asynchronous)
            method.__qualname__ = f"{client.__qualname__}.{name}"
            setattr(client, name, method)


def _make_method(shared: SharedMethod, asynchronous: bool) -> Any:
    steps = shared.steps
    signature = inspect.signature(steps)
    (result,) = get_args(signature.return_annotation)

    def run(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        return self._run(steps(self, *args, **kwargs))

    def iterate(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        return self._iterate(steps(self, *args, **kwargs))

    method: Any = run
    if shared.iterates:
        method, result = iterate, GenericAlias(AsyncGenerator if asynchronous else Generator, result)
    elif asynchronous:
        method = inspect.markcoroutinefunction(run)

    functools.update_wrapper(method, steps)
    del method.__wrapped__  # A mock would follow it, and inspect the generator instead.
    method.__signature__ = signature.replace(return_annotation=result)
    method.__annotations__ = steps.__annotations__ | {"return": result}
    return method
