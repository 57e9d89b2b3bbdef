"""Spans and their wire v1 encoding.

The current span is tracked per thread, task or greenlet by ``contextvars``. A trace's root makes the sampling
decision, and its descendants inherit it.
"""

from __future__ import annotations

import contextvars
import functools
import struct
from collections.abc import Mapping
from time import perf_counter_ns, time_ns
from typing import Any, Callable, Dict, List, Optional, Tuple, TypeVar, Union

from . import _messages, _process, _values, _wire
from ._timer import is_coroutine_function
from .propagation import SAMPLED, Context

#: The innermost frames of an exception that its span keeps.
_FRAMES_MAX = 30
#: The most causes of an exception that its event shows.
_CAUSES_MAX = 8
#: Beyond these, attributes, events and links are left out, and counted in the span.
ATTRIBUTES_MAX = 128
EVENTS_MAX = 128
LINKS_MAX = 128
#: In a span that fits no datagram, strings are cut to this many characters.
CLIPPED_CHARS = 256
KINDS = {"": 0, "internal": 1, "server": 2, "client": 3, "producer": 4, "consumer": 5}
STATUSES = {"": 0, "unset": 0, "ok": 1, "error": 2}
_SPAN = 0b0100_0000
_PROBABILITY_KNOWN = 0b100
_HAS_REMOTE, _IS_REMOTE = 1 << 8, 1 << 9
_bits = _process.Ids().bits
_NONE_LEFT_OUT = b"\0"
#: No events, no links, and nothing that was left out.
_NOTHING_ELSE = b"\0\0\0\0\0"
_U64 = (1 << 64) - 1
_IDS = struct.Struct(">QQQQ").pack
_DOUBLE = struct.Struct("<d").pack
_SMALL = [bytes((number,)) for number in range(8)]
_FIRST = [bytes((_SPAN | kind,)) for kind in range(64)]
_HAS_RESOURCE = 0b10_0000
_NOWHERE = Context()
_new = tuple.__new__
_Function = TypeVar("_Function", bound=Callable[..., Any])

current: "contextvars.ContextVar[Optional[Union[Span, Context]]]" = contextvars.ContextVar("metlog_span", default=None)


class Span:
    """One timed operation in a trace. Create it with ``metlog.span``, as a context manager or a decorator."""

    __slots__ = (
        "name", "kind", "context", "_client", "_attributes", "_began", "_duration", "_events", "_left_out", "_links",
        "_message", "_options", "_parent", "_parent_span_id", "_probability", "_remote", "_started", "_status",
        "_is_clipped", "_version",
    )  # fmt: skip

    def __init__(
        self,
        client: Any,
        name: str,
        kind: str = "internal",
        attributes: Optional[Mapping[str, Any]] = None,
        parent: Optional[Context] = None,
    ) -> None:
        self.name = name if type(name) is str else _values.as_text(name)
        self.kind = kind if type(kind) is str else "internal"
        self.context = _NOWHERE
        self._is_clipped = False
        self._version = ""
        self._client = client
        self._options = (attributes, parent)
        self._parent: "Union[None, Span, Context]" = None
        self._began: Optional[int] = None
        self._duration: Optional[int] = None

    @property
    def is_recording(self) -> bool:
        """True while the span is sampled and has not ended. Otherwise its setters do nothing."""
        return self._began is not None and self._duration is None and bool(self.context[2] & SAMPLED)

    def begin(self) -> "Span":
        """Starts the span and makes it current. Pair with :meth:`end`."""
        if self._began is not None:
            return self  # a span runs once; the sender thread may already be reading it
        attributes, parent = self._options
        held = current.get()
        is_remote = True
        if parent is None and held is None:
            is_remote = False
        elif isinstance(parent, Span):
            parent, is_remote = parent.context, False
        elif not isinstance(parent, Context):
            parent = held.context if isinstance(held, Span) else held
            is_remote = isinstance(held, Context)
        self.start(parent, is_remote)
        self._parent = held
        current.set(self)
        if attributes is not None and self.context[2] & SAMPLED:
            self._set(attributes)
        return self

    def start(self, parent: Optional[Context], is_remote: bool = False, start: Optional[int] = None) -> None:
        """Starts the span without making it current. ``start`` is in Unix nanoseconds."""
        self._parent = None
        self._remote = is_remote
        self.context, self._probability = _next(parent, self._client.sampler, self.name)
        self._parent_span_id = parent.span_id if parent is not None and parent.is_valid else 0
        if not self.context[2] & SAMPLED:
            self._began = self._started = 0  # nothing else is ever read
            return
        self._attributes: List[Tuple[str, Any]] = []
        self._events: List[Tuple[int, str, Tuple[Tuple[str, Any], ...]]] = []
        self._links: List[Tuple[Context, Tuple[Tuple[str, Any], ...]]] = []
        self._left_out: Optional[List[int]] = None
        self._status, self._message = 0, ""
        self._started = time_ns()
        self._began = perf_counter_ns()
        if start is not None:
            self._began -= self._started - start
            self._started = start

    def set(self, key: "Union[str, Mapping[str, Any]]", value: Any = None) -> "Span":
        """Sets one attribute, or a mapping of them. Numbers, booleans, bytes, lists and mappings keep their types."""
        if self.is_recording:
            if type(key) is str and type(value) in (str, int) and len(self._attributes) < ATTRIBUTES_MAX:
                self._attributes.append((key, value))
            else:
                self._set(key if isinstance(key, Mapping) else {_values.as_text(key): value})
        return self

    def _set(self, attributes: Any) -> None:
        self._attributes += self._pairs(attributes, ATTRIBUTES_MAX - len(self._attributes))

    def _pairs(self, attributes: Any, room: int = ATTRIBUTES_MAX) -> "Tuple[Tuple[str, Any], ...]":
        """Copies up to ``room`` attributes. The rest, and any that cannot be read, are counted as dropped."""
        if attributes is None:
            return ()
        pairs: "List[Tuple[str, Any]]" = []
        try:
            for key, value in attributes.items():
                if value is None:
                    continue
                if len(pairs) >= room:
                    self._leave_out(0)
                else:
                    pairs.append((_values.as_text(key), _values.snapshot(value)))
        except Exception:  # noqa: BLE001 - never raise into the application
            self._leave_out(0)
        return tuple(pairs)

    def event(
        self, name: str, attributes: Optional[Mapping[str, Any]] = None, timestamp: Optional[float] = None
    ) -> "Span":
        """Adds an event. ``timestamp`` is in Unix seconds, and defaults to now."""
        if self.is_recording:
            if len(self._events) >= EVENTS_MAX:
                self._leave_out(1)
            else:
                pairs = self._pairs(attributes)
                after = perf_counter_ns() - (self._began or 0)
                if isinstance(timestamp, (int, float)) and 0 <= timestamp < 9e9:
                    after = int(timestamp * 1e9) - self._started
                self._events.append((after, _values.as_text(name), pairs))
        return self

    def link(self, context: Optional[Context], attributes: Optional[Mapping[str, Any]] = None) -> "Span":
        """Links to another span. A missing or invalid context is ignored."""
        if self.is_recording and isinstance(context, Context) and context.is_valid:
            if len(self._links) >= LINKS_MAX:
                self._leave_out(2)
            else:
                self._links.append((context, self._pairs(attributes)))
        return self

    def _leave_out(self, which: int, count: int = 1) -> None:
        if self._left_out is None:
            self._left_out = [0, 0, 0]
        self._left_out[which] += count

    def status(self, status: str, message: str = "") -> "Span":
        """Sets the status to ``ok`` or ``error``, with an optional description."""
        if self.is_recording:
            self._status, self._message = STATUSES.get(_values.as_text(status), 0), _values.as_text(message)
        return self

    def exception(self, error: BaseException) -> "Span":
        """Records an OpenTelemetry-style exception event, and marks the span as failed."""
        if not self.is_recording:
            return self
        kind = type(error)
        name = kind.__qualname__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__qualname__}"
        # SQLAlchemy's exceptions print the statement with its parameters.
        text = kind.__name__ if _holds_sql(error) else _values.as_text(error)
        described = {"exception.type": name, "exception.message": text}
        if issubclass(kind, BaseException):
            described[_values.STACK] = _stack(error)
        self.event("exception", described)
        return self.status("error", text)

    def suspend(self) -> None:
        """Stops being the current span, without ending."""
        if current.get() is self:
            current.set(self._parent)

    def resume(self) -> None:
        """Becomes the current span again after :meth:`suspend`."""
        if self._began is not None and self._duration is None:
            self._parent = current.get()
            current.set(self)

    def end(self, at: Optional[int] = None) -> None:
        """Ends and sends the span. ``at`` is in Unix nanoseconds, and defaults to now."""
        if self._began is None or self._duration is not None:
            return
        duration = at - self._started if isinstance(at, int) else perf_counter_ns() - self._began
        was_recording = self.is_recording
        self._duration = duration
        if current.get() is self:
            current.set(self._parent)
        if was_recording:
            self._client.send_span(self)

    def __enter__(self) -> "Span":
        return self.begin()

    def __exit__(self, kind: Any, error: Optional[BaseException], _trace: Any) -> None:
        if error is not None and kind is not GeneratorExit:
            self.exception(error)
        self.end()

    def __call__(self, function: _Function) -> _Function:
        def again() -> Span:
            return Span(self._client, self.name, self.kind, *self._options)

        if is_coroutine_function(function):

            @functools.wraps(function)
            async def spanned_coroutine(*args: Any, **kwargs: Any) -> Any:
                with again():
                    return await function(*args, **kwargs)

            return spanned_coroutine  # type: ignore[return-value]

        @functools.wraps(function)
        def spanned(*args: Any, **kwargs: Any) -> Any:
            with again():
                return function(*args, **kwargs)

        return spanned  # type: ignore[return-value]

    def frame(self, opened_at: int) -> Optional[bytes]:
        """Returns the wire v1 frame for a datagram opened at ``opened_at`` (µs), or ``None`` if it is too long."""
        context = self.context
        flags = context.flags & 0xFF
        if self._parent_span_id:
            flags |= _HAS_REMOTE | (_IS_REMOTE if self._remote else 0)
        probability = b"" if self._probability is None else _DOUBLE(self._probability)
        trace_id, state = context.trace_id, context.trace_state
        version = self._version
        parts = [
            _FIRST[KINDS.get(self.kind, 0) | (_HAS_RESOURCE if version else 0)],
            _IDS(trace_id >> 64, trace_id & _U64, context.span_id, self._parent_span_id),
            _wire.signed_varint(_wire.clamp(self._started - opened_at * 1_000)),
            _wire.signed_varint(_wire.clamp(self._duration or 0)),
            _wire.varint(flags),
            _SMALL[self._status | (_PROBABILITY_KNOWN if probability else 0)],
            _wire.text(_values.as_text(self._message)) if self._message else b"\0",
            _wire.key(_values.as_text(self.name)),
            _wire.text(state) if state and not (self._is_clipped and len(state) > CLIPPED_CHARS) else b"\0",
            probability,
        ]
        if version:
            _add_attributes(parts, ((_messages.VERSION, version),))
        _add_attributes(parts, self._attributes)
        if self._events or self._links or self._left_out:
            parts.append(_wire.varint(len(self._events)))
            for at, name, pairs in self._events:
                parts += (_wire.signed_varint(at), _wire.text(name), attributes(pairs), _NONE_LEFT_OUT)
            parts.append(_wire.varint(len(self._links)))
            parts += [_link(linked, pairs) for linked, pairs in self._links]
            parts += [_wire.varint(count) for count in self._left_out or (0, 0, 0)]
        else:
            parts.append(_NOTHING_ELSE)
        return _wire.frame(b"".join(parts))

    def shrink(self) -> bool:
        """Makes an ended span smaller, so that its trace has no hole. Returns False if nothing is left to cut.

        Long strings are truncated first. Then events, links and attributes are dropped and counted, in that order."""
        if not self._is_clipped:
            self._is_clipped = True
            self.name, self._message = _clip(self.name), _clip(self._message)
            self._attributes = [(key, _clip(value)) for key, value in self._attributes]
            self._events = [
                (at, name, tuple((key, _clip(value)) for key, value in pairs)) for at, name, pairs in self._events
            ]
            return True
        for which, part in ((1, self._events), (2, self._links), (0, self._attributes)):
            if part:
                self._leave_out(which, len(part) - len(part) // 2)
                del part[len(part) // 2 :]
                return True
        return False


def _stack(error: BaseException) -> str:
    """A traceback after those of its causes. It has no source lines, which would be read from disk, and no exception's
    text, which may hold SQL."""
    parts = [_frames(error)]
    for _ in range(_CAUSES_MAX):
        cause = error.__cause__
        if cause is None:
            break
        error = cause
        parts.append(f"{_frames(error)}\n{type(error).__name__}")
    return "\n\nThe above exception was the direct cause of the following exception:\n\n".join(reversed(parts))


def _frames(error: BaseException) -> str:
    lines = []
    entry = error.__traceback__
    while entry is not None:
        code = entry.tb_frame.f_code
        lines.append(f'  File "{code.co_filename}", line {entry.tb_lineno}, in {code.co_name}')
        entry = entry.tb_next
    return "\n".join(("Traceback (most recent call last):", *lines[-_FRAMES_MAX:]))


def _holds_sql(error: BaseException) -> bool:
    try:
        return hasattr(error, "statement") and hasattr(error, "params")
    except Exception:  # noqa: BLE001 - a __getattr__ that raises KeyError, say
        return False


def _clip(value: Any) -> Any:
    return value[: CLIPPED_CHARS - 1] + "…" if type(value) is str and len(value) > CLIPPED_CHARS else value


def _link(context: Context, pairs: "Tuple[Tuple[str, Any], ...]") -> bytes:
    ids = context.trace_id.to_bytes(16, "big") + context.span_id.to_bytes(8, "big")
    return ids + _wire.text(context.trace_state) + _wire.varint(context.flags) + attributes(pairs) + _NONE_LEFT_OUT


def _next(parent: Optional[Context], sampler: Any, name: str) -> "Tuple[Context, Optional[float]]":
    """Returns a new span's context, and the sampling probability if the decision was made here."""
    if parent is not None and parent.is_valid:
        span_id = _bits(64)
        if parent.is_decided:
            return parent._replace(span_id=span_id), None
        flags, probability = sampler.decide(name)
        return parent._replace(span_id=span_id, flags=flags, is_decided=True), probability
    probability = None
    if parent is not None and parent.is_decided:
        flags = parent.flags
    else:
        flags, probability = sampler.decide(name)
    baggage: Mapping[str, str] = {} if parent is None else parent.baggage
    # As `Context(…)` does, in half the time.
    return _new(Context, (_bits(128), _bits(64), flags, "", baggage, True, False)), probability


# Attributes.


def attributes(pairs: Any) -> bytes:
    """Encodes a count, followed by each attribute's key, type and value."""
    parts: "List[bytes]" = []
    _add_attributes(parts, pairs)
    return b"".join(parts)


def _add_attributes(parts: "List[bytes]", pairs: Any) -> None:
    parts.append(_wire.varint(len(pairs)))
    for key, value in pairs:
        parts.append(_wire.key(key if type(key) is str else _values.as_text(key)))
        if type(value) is str:
            encoded = value.encode() if value.isascii() else _wire.utf8(value)
            parts += (b"\0", _wire.varint(len(encoded)), encoded)
        else:
            parts.append(_value(value))


def _value(value: Any) -> bytes:
    kind = type(value)
    if kind is str:
        return b"\0" + _wire.text(value)
    if kind is bool:
        return b"\4" if value else b"\3"
    if kind is int and -(1 << 63) <= value < 1 << 63:
        return b"\1" + _wire.signed_varint(value)
    if kind is float:
        return b"\2" + struct.pack("<d", value)
    if isinstance(value, (bytes, bytearray)):
        return b"\5" + _wire.varint(len(value)) + bytes(value)
    if isinstance(value, (list, tuple, Mapping)):
        nested = _any_value(value, 0)
        return b"\6" + _wire.varint(len(nested)) + nested
    return b"\0" + _wire.text(_values.as_text(value))


def _field(number: int, content: bytes) -> bytes:
    """Encodes a length-delimited protobuf field."""
    return _wire.varint(number << 3 | 2) + _wire.varint(len(content)) + content


def _any_value(value: Any, depth: int) -> bytes:
    """OTLP's ``AnyValue`` in protobuf."""
    kind = type(value)
    if kind is bool:
        return b"\x10" + (b"\1" if value else b"\0")
    if kind is int and -(1 << 63) <= value < 1 << 63:
        return b"\x18" + _wire.varint(value & (1 << 64) - 1)
    if kind is float:
        return b"\x21" + struct.pack("<d", value)
    if isinstance(value, (bytes, bytearray)):
        return _field(7, bytes(value))
    if depth < _values.DEPTH_MAX:
        if isinstance(value, Mapping):
            items = (
                _field(1, _field(1, _wire.utf8(_values.as_text(key))) + _field(2, _any_value(item, depth + 1)))
                for key, item in value.items()
            )
            return _field(6, b"".join(items))
        if isinstance(value, (list, tuple)):
            return _field(5, b"".join(_field(1, _any_value(item, depth + 1)) for item in value))
    return b"" if value is None else _field(1, _wire.utf8(_values.as_text(value)))


def current_context() -> Optional[Context]:
    """Returns the current span's context, for injecting into a request, or ``None`` outside a trace."""
    held = current.get()
    return held.context if isinstance(held, Span) else held


def current_ids() -> Optional[Dict[str, str]]:
    """Returns the ID fields for a message sent inside a span."""
    context = current_context()
    if context is None or not context.is_valid:
        return None
    return {"trace_id": f"{context.trace_id:032x}", "span_id": f"{context.span_id:016x}"}
