"""Fields that messages share: those of the process, and those of a *scope*, which is a block, job or request.

The current scope is a value in ``contextvars``, which ``bind`` replaces, so that no other task sees the change. The
one exception is AnyIO's worker thread in an ASGI request. FastAPI runs a synchronous dependency there, in a copy of the
request's context, so ``bind`` also changes the value that the thread has got from the task that awaits it.
"""

from __future__ import annotations

import contextvars
import threading
from typing import Any, Dict, List, Mapping, Optional, Tuple

from . import _values
from ._stderr import complain, warn_once

Pairs = List[Tuple[str, str]]
#: Flattened fields by the key that they were given under, so that a new value replaces all parts of a nested one.
Shared = Dict[str, Pairs]

#: False until a scope has had a field. So long, no call looks for a scope.
is_used = False


class _Frame:
    """A scope's fields, including those of the scopes around it."""

    __slots__ = ("awaiting", "fields", "is_async_request", "opener", "outer")

    def __init__(
        self,
        fields: Shared,
        opener: Optional[Scope] = None,
        outer: Optional[_Frame] = None,
        is_async_request: bool = False,
        awaiting: Optional[_Frame] = None,
    ) -> None:
        self.fields, self.opener, self.outer = fields, opener, outer
        self.is_async_request = is_async_request
        #: In a worker thread that has bound a field, the frame of the task that awaits it.
        self.awaiting = awaiting


current: "contextvars.ContextVar[Optional[_Frame]]" = contextvars.ContextVar("metlog_scope", default=None)
#: The scope of a synchronous request. It starts empty, whatever context the server has left behind.
REQUEST = _Frame({})


def async_request() -> _Frame:
    """Like :data:`REQUEST`, for a request on an event loop."""
    return _Frame({}, None, None, True)


class Scope:
    """A context manager; see :func:`metlog.scope`."""

    __slots__ = ("_fields",)

    def __init__(self, fields: Shared) -> None:
        self._fields = fields

    def __enter__(self) -> None:
        outer = current.get()
        current.set(_Frame(self._fields if outer is None else {**outer.fields, **self._fields}, self, outer))

    def __exit__(self, *_: object) -> None:
        # A generator may be closed in another context, whose scope must stay.
        frame = current.get()
        while frame is not None and frame.opener is not self:
            frame = frame.outer
        if frame is not None:
            current.set(frame.outer)


def scope(fields: Optional[Mapping[str, Any]] = None, /, **keywords: Any) -> Scope:
    """Adds fields to each message that is sent in a block: ``with metlog.scope(job=7):``.

    A message's own field wins, then that of the innermost scope. A task that starts in the block gets a copy of the
    fields; a new thread gets none."""
    return Scope(_read(fields, keywords))


def bind(fields: Optional[Mapping[str, Any]] = None, /, **keywords: Any) -> None:
    """Adds fields for the rest of the current request or scope: ``metlog.bind(user=25)``. ``None`` removes one.

    Other tasks are not affected. Outside a scope it does nothing, and warns once."""
    frame = current.get()
    if frame is None:
        warn_once("`bind` does nothing outside a scope: add the middleware, or use `with metlog.scope():`")
        return

    added = _read(fields, keywords)
    awaiting = None
    if frame.is_async_request and type(threading.current_thread()).__module__.startswith("anyio."):
        awaiting = frame.awaiting or frame
        awaiting.fields = {**awaiting.fields, **added}
    current.set(_Frame({**frame.fields, **added}, frame.opener, frame.outer, frame.is_async_request, awaiting))


def _read(fields: Optional[Mapping[str, Any]], keywords: Mapping[str, Any]) -> Shared:
    global is_used
    is_used = True
    try:
        return shared(keywords if fields is None else {**fields, **keywords})
    except Exception as error:  # noqa: BLE001 - never raise into the application
        complain("ignored the fields of a scope", error)
        return {}


def shared(fields: Mapping[Any, Any]) -> Shared:
    """Converts fields now, so that later changes to their values have no effect."""
    return {_values.as_text(key): _values.flat({key: value}) for key, value in fields.items()}


def lacking(of_process: Shared, own: Optional[Mapping[Any, Any]] = None, pairs: Optional[Pairs] = None) -> Pairs:
    """The fields of the process and the current scope that a message lacks. ``pairs`` is ``own``, flattened."""
    frame = current.get()
    fields = {**of_process, **frame.fields} if frame is not None and frame.fields else of_process
    if not fields:
        return []
    added = dict(pair for key, group in fields.items() if not own or own.get(key) is None for pair in group)
    for key, _ in pairs or ():
        added.pop(key, None)
    return list(added.items())
