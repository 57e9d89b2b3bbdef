"""Times a block or a function, as a context manager or a decorator."""

from __future__ import annotations

import functools
import sys
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar

from ._lines import Tags

if TYPE_CHECKING:
    from ._client import Client

_Function = TypeVar("_Function", bound=Callable[..., Any])
#: The flag of the code of an ``async def``.
_CO_COROUTINE = 0x80


def is_coroutine_function(function: Any) -> bool:
    """``inspect.iscoroutinefunction``, without the cost of importing ``inspect``."""
    check = getattr(sys.modules.get("inspect"), "iscoroutinefunction", None)
    if check is not None:
        return bool(check(function))
    # Mocks and plain functions can be marked as coroutine functions only once ``inspect`` is loaded.
    while isinstance(inner := getattr(function, "__func__", function), functools.partial):
        function = inner.func
    return bool(getattr(getattr(function, "__code__", None), "co_flags", 0) & _CO_COROUTINE)


class Timer:
    """Times a block or a function; see :meth:`Client.timer`."""

    __slots__ = ("_client", "_name", "_rate", "_tags", "_began", "result")

    def __init__(self, client: Client, name: str, rate: float, tags: Optional[Tags] = None) -> None:
        self._client, self._name, self._rate = client, name, rate
        self._tags = tags
        self._began: Optional[int] = None
        #: Milliseconds, once the block has ended.
        self.result: Optional[float] = None

    def __enter__(self) -> "Timer":
        self._began = perf_counter_ns()
        return self

    def __exit__(self, *_: object) -> None:
        if self._began is not None:
            micros = (perf_counter_ns() - self._began) // 1_000
            self.result = micros / 1_000
            self._client.timing(self._name, self.result, self._rate, self._tags)

    def __call__(self, function: _Function) -> _Function:
        client, name, rate = self._client, self._name, self._rate
        tags = self._tags
        if is_coroutine_function(function):

            @functools.wraps(function)
            async def timed_coroutine(*args: Any, **kwargs: Any) -> Any:
                with Timer(client, name, rate, tags):
                    return await function(*args, **kwargs)

            return timed_coroutine  # type: ignore[return-value]

        @functools.wraps(function)
        def timed(*args: Any, **kwargs: Any) -> Any:
            with Timer(client, name, rate, tags):
                return function(*args, **kwargs)

        return timed  # type: ignore[return-value]
