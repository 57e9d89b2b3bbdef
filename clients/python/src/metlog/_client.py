"""The client that applications call.

**Calls never wait for I/O or raise**, except for an invalid configuration. Each returns an :class:`Outcome`, which is
safe to ignore: losses are counted and reported to the listener in the next datagram.
"""

from __future__ import annotations

import atexit
import functools
import os
import threading
import weakref
from time import time_ns
from typing import Any, Callable, Mapping, Optional, Sequence, Union

from . import _config, _lines, _messages, _scope, _severity, _spans, _switch, _tags, _values, _wire, _workers, sampling
from ._lines import Number, Tags
from ._messages import VARINTS
from ._outcome import DROPPED, FILTERED, OFF, OVERSIZE, QUEUED, SAMPLED_OUT, Outcome, Stats
from ._outlet import Captured, Destination
from ._pipe import STRETCH, Pipe
from ._process import chance
from ._stderr import complain
from ._timer import Timer
from .propagation import Context

_getpid = os.getpid
_type = type
_join = ",".join
_keys = _messages.keys
_known_tags = _tags.tree
_current_span = _spans.current.get
_current_scope = _scope.current.get


class Client:
    """Sends messages and statsd values. Without a configuration it is off, and every call is nearly free."""

    def __init__(self, **config: Any) -> None:
        """See :func:`metlog.init` for the keywords. Without ``statsd``, the client follows ``METLOG_STATSD`` and the
        process-wide setting.

        Raises:
            ConfigError: if an option is invalid.
        """
        #: What the application has configured, and what is in effect. They differ during a capture.
        self._configured: Optional[_config.Settings] = None
        self._settings: Optional[_config.Settings] = None
        self._pipe: Any = _OFF
        self._all_timed = True
        #: Samples the traces that start here. Samples none while the client is off.
        self.sampler: Any = sampling.Share(0.0)
        _clients.add(self)
        if config:
            self.configure(config)

    def configure(self, config: Mapping[str, Any]) -> None:
        """Replaces the configuration, after flushing the queue with the old one.

        Raises:
            ConfigError: if an option is invalid. The old configuration stays in effect.
        """
        self._apply(_config.settings(config))

    def _apply(self, settings: Optional[_config.Settings]) -> None:
        _values.prepare()
        self.close()
        self._configured = settings
        if captures:
            # A test needs no `init`.
            settings = _captured(settings or _config.settings({"statsd": True}), captures[-1])
        if settings is None:
            return
        self._settings = settings
        self._all_timed = not settings.disabled_timers
        self.sampler = _sampler(settings)
        self._pipe = Pipe(settings)
        _workers.flush_before_os_exit(lambda: _flush_all(is_exiting=True))
        _workers.watch(_flush_all, _close_all)

    # Messages.

    def send(
        self, tokens: Sequence[str], payload: Any = "", fields: Optional[Mapping[Any, Any]] = None, *, msg: Any = None
    ) -> Outcome:
        """Sends a message of the default type. ``tokens`` are strings that classify it; ``payload`` is its text,
        or a dictionary or list, which is sent as JSON. ``fields`` are named values, as for ``message``.

        ``msg`` is another name for ``payload``. If both are given, ``msg`` becomes a field.
        """
        if msg is not None:
            if type(payload) is str and not payload:
                payload = msg
            elif fields is None or isinstance(fields, Mapping):
                fields = {"msg": msg, **(fields or {})}
        if fields is not None:
            return self.message(payload, tokens=tokens, fields=fields)
        pipe = self._pipe
        try:
            if (
                len(pipe.messages) < pipe.plain_limit
                and pipe.mine[0]
                and type(tokens) is tuple
                and type(payload) is str
                # The cheapest way both to measure the tokens and to check that they are strings.
                and len(_join(tokens)) + len(payload) <= pipe.plain_max
                and _current_span() is None
                and not (_scope.is_used and _current_scope())
            ):
                pipe.messages.append((time_ns(), tokens, payload))
                if pipe.asleep:
                    pipe.wake()
                return QUEUED
        except TypeError:
            pass
        return self.message(payload, tokens=tokens)

    def message(
        self,
        payload: Any = "",
        *,
        type: Optional[str] = None,  # noqa: A002 - the wire format's name
        tokens: Sequence[str] = (),
        fields: Optional[Mapping[Any, Any]] = None,
        severity: Union[None, int, str] = None,
        logger: Optional[str] = None,
        timestamp: Union[None, int, float, Any] = None,
    ) -> Outcome:
        """Sends a message with optional metadata. ``timestamp`` is a ``datetime`` (naive means UTC) or Unix seconds,
        and defaults to now. Nested fields are flattened to dotted keys, and ``None`` gives no field. ``severity`` is 0
        to 7, a word such as ``"warning"``, or a level of ``logging``; anything else becomes the field ``severity``."""
        pipe = self._pipe
        if not pipe.limit:
            return OFF
        if (
            timestamp is None
            and _type(payload) is str
            and pipe.mine[0]
            and _current_span() is None
            and not (_scope.is_used and _current_scope())
        ):
            # Fast path: a head and keys seen before, with short ASCII values. Anything else falls through.
            try:
                flags, head = pipe.heads[type, tokens, severity, logger]
                counts = pipe.field_counts
                if not fields:
                    pairs = counts[0]
                else:
                    if counts is not VARINTS and not pipe.shared_keys.isdisjoint(fields):
                        raise LookupError
                    pairs = counts[count := len(fields)]
                    for key in fields:
                        value = fields[key]
                        if _type(value) is not str:
                            if value is None:
                                pairs = counts[count - 1] + pairs[len(counts[count]) :]
                                count -= 1
                                continue
                            value = f"{value}" if _type(value) is int else _values.SCALAR_TEXT[_type(value)](value)
                        pairs = f"{pairs}{_keys[key]}{VARINTS[len(value)]}{value}"
                body = f"{head}{VARINTS[len(payload)]}{payload}{pairs}"
            except Exception:  # noqa: BLE001 - the general path deals with it
                pass
            else:
                if (
                    len(body) <= pipe.body_max
                    and payload.isascii()
                    and pairs.isascii()
                    and len(pipe.messages) < pipe.limit
                ):
                    pipe.messages.append((time_ns(), flags, body))
                    if pipe.asleep:
                        pipe.wake()
                    return QUEUED
        try:
            return self._message((type, tokens, severity, logger), payload, fields, timestamp)
        except Exception as error:  # noqa: BLE001 - never raise into the application
            return self._failed(error)

    def _message(self, kind: "tuple[Any, ...]", payload: Any, fields: Any, timestamp: Any) -> Outcome:
        pipe = self._of_this_process()
        if pipe.limit == 0 or pipe.body_max < 0:
            return OFF
        type_name, tokens, given_severity, logger = kind
        severity = None if given_severity is None else _severity.read(given_severity)
        head = pipe.head(type_name, tokens, severity, logger)
        if head is None:
            pipe.count_filtered()
            return FILTERED
        pairs = _values.flat(fields) if fields else []
        if severity is None and given_severity is not None:
            pairs.append(("severity", _values.as_text(given_severity)))
        if isinstance(payload, BaseException):
            pairs = [*_values.exception_fields(payload).items(), *pairs]
        if (_scope.is_used and _current_scope()) or (
            pipe.shared and pairs and not pipe.shared_keys.isdisjoint((*dict(pairs), *(fields or ())))
        ):
            pairs = _scope.lacking(pipe.settings.fields, fields, pairs) + pairs
        elif pipe.shared:
            pairs = pipe.shared + pairs
        ids = _spans.current_ids()
        if ids is not None:
            for key, _ in pairs:
                ids.pop(key, None)
            pairs += ids.items()
        flags, body = head[0], head[1] + _messages.tail(payload, pairs)
        if len(body) > pipe.long_body_max:
            pipe.count_dropped(is_oversize=True)
            return OVERSIZE
        if len(body) > pipe.body_max and not pipe.reserve_long(len(body)):
            pipe.count_dropped()
            return DROPPED
        item = (flags, body) if timestamp is None else (None, _messages.Dated(_micros(timestamp), flags, body))
        return _enqueue(pipe, pipe.messages, pipe.limit, (time_ns(), *item))

    # Spans.

    def span(
        self,
        name: str,
        kind: str = "internal",
        attributes: Optional[Mapping[str, Any]] = None,
        parent: Optional[Context] = None,
    ) -> _spans.Span:
        """Creates a span, for use as a context manager (``with client.span("load") as span:``) or a decorator.

        It is a child of ``parent`` (see :func:`metlog.propagation.extract`), or else of the current span.
        ``kind`` is "internal", "server", "client", "producer" or "consumer"."""
        return _spans.Span(self, name, kind, attributes, parent)

    def send_span(self, span: _spans.Span) -> Outcome:
        """Queues an ended span. Called by :meth:`metlog.Span.end`."""
        try:
            pipe = self._of_this_process()
            if pipe.limit == 0:
                return OFF
            span._version = pipe.settings.service_version
            return _enqueue(pipe, pipe.messages, pipe.limit, (time_ns(), None, span))
        except Exception as error:  # noqa: BLE001 - never raise into the application
            return self._failed(error)

    # statsd values.

    def incr(self, name: str, count: Number = 1, rate: float = 1.0, tags: Optional[Tags] = None) -> Outcome:
        """Increments a counter. ``rate`` is the fraction of calls that are sent. ``tags`` is a mapping such as
        ``{"region": "eu"}``, or a list of pairs or of strings such as ``"region:eu"``."""
        pipe = self._pipe
        try:
            values = pipe.values
            if count == 1 and rate >= 1.0 and type(name) is str and len(values) < pipe.values_limit and pipe.mine[0]:
                if type(tags) is dict:
                    # ``_tags.section`` for known tags, inlined to save a call. Unknown ones raise.
                    node = _known_tags
                    for key in tags:
                        value = tags[key]
                        if type(key) is not str or (type(value) is not str and type(value) is not int):
                            return self._value(name, count, "c", rate, tags)
                        node = node[key][value]
                    values.append(f"{pipe.value_heads[name]}1|c{node[None]}".encode())
                elif tags is None and len(name) < pipe.name_max:
                    values.append(name)
                else:
                    return self._value(name, count, "c", rate, tags)
                if pipe.asleep:
                    pipe.wake()
                return QUEUED
        except Exception:  # noqa: BLE001 - the general path deals with it
            pass
        return self._value(name, count, "c", rate, tags)

    def count(self, name: str, count: Number, rate: float = 1.0, tags: Optional[Tags] = None) -> Outcome:
        """Adds ``count``, which may be negative, to a counter."""
        return self._value(name, count, "c", rate, tags)

    def decr(self, name: str, count: Number = 1, rate: float = 1.0, tags: Optional[Tags] = None) -> Outcome:
        """Decrements a counter."""
        try:
            return self._value(name, -count, "c", rate, tags)
        except Exception:  # noqa: BLE001 - not a number, and dropped as such
            return self._value(name, None, "c", rate)

    def gauge(self, name: str, value: Number, rate: float = 1.0, tags: Optional[Tags] = None) -> Outcome:
        """Sets a gauge. The value may be negative."""
        return self._value(name, value, _lines.gauge, rate, tags)

    def gauge_delta(self, name: str, delta: Number) -> Outcome:
        """Adds ``delta`` to a gauge. A change has no tags, because with tags a signed number sets the gauge."""
        return self._value(name, delta, _lines.gauge_delta, 1.0)

    def timing(self, name: str, milliseconds: Any, rate: float = 1.0, tags: Optional[Tags] = None) -> Outcome:
        """Records a duration, given in milliseconds or as a ``timedelta``."""
        pipe = self._pipe
        try:
            values = pipe.values
            if (
                (type(milliseconds) is float or type(milliseconds) is int)
                and rate >= 1.0
                and type(name) is str
                and self._all_timed
                and len(values) < pipe.values_limit
                and pipe.mine[0]
            ):
                # In this range, ``repr`` writes no exponent.
                if type(tags) is dict and milliseconds >= 1e-4 and milliseconds < 1e16:
                    # As in ``incr``.
                    node = _known_tags
                    for key in tags:
                        value = tags[key]
                        if type(key) is not str or (type(value) is not str and type(value) is not int):
                            return self._value(name, milliseconds, "ms", rate, tags)
                        node = node[key][value]
                    text = f"{milliseconds!r}".removesuffix(".0")
                    values.append(f"{pipe.value_heads[name]}{text}|ms{node[None]}".encode())
                # x - x is 0 only for finite numbers.
                elif tags is None and milliseconds - milliseconds == 0 and len(name) < pipe.name_max:
                    values.append(("ms", name, milliseconds, 1.0))
                else:
                    return self._value(name, milliseconds, "ms", rate, tags)
                if pipe.asleep:
                    pipe.wake()
                return QUEUED
        except Exception:  # noqa: BLE001 - the general path deals with it
            pass
        return self._value(name, milliseconds, "ms", rate, tags)

    def histogram(self, name: str, value: Number, rate: float = 1.0, tags: Optional[Tags] = None) -> Outcome:
        """Records a histogram sample, such as a size."""
        return self._value(name, value, "h", rate, tags)

    def set(self, name: str, member: Any, rate: float = 1.0, tags: Optional[Tags] = None) -> Outcome:
        """Adds a member to a set. The listener counts distinct members. ``None`` is no member, and is filtered."""
        return self._value(name, member, "s", rate, tags)

    def timer(self, name: str, rate: float = 1.0, tags: Optional[Tags] = None) -> Timer:
        """Times a block (``with client.timer("work"):``), or a function or coroutine (``@client.timer("work")``).
        Each call is sampled independently."""
        return Timer(self, name, rate, tags)

    def line(self, write: Callable[[str, Any, Any], bytes], name: Any, value: Any) -> Outcome:
        """For facades: queues a value that ``write(prefix, name, value)`` formats on the sender thread."""
        pipe = self._pipe
        if not pipe.mine[0]:
            pipe = self._of_this_process()
        if pipe.values_limit == 0:
            return OFF
        return _enqueue(pipe, pipe.values, pipe.values_limit, (write, name, value, None))

    def _value(self, name: Any, value: Any, kind: Any, rate: Optional[float], tags: Optional[Tags] = None) -> Outcome:
        try:
            pipe = self._of_this_process()
            if pipe.values_limit == 0:
                return OFF
            name, rate = _values.as_text(name), 1.0 if rate is None else float(rate)
            if kind == "ms":
                if not self._is_timed(name):
                    return OFF
                value = round(value.total_seconds() * 1_000, 6) if hasattr(value, "total_seconds") else value
            if value is None and kind == "s":
                pipe.count_filtered()
                return FILTERED
            text = _lines.clean_member(value) if kind == "s" else _lines.number(value)
            if text is None:
                pipe.count_dropped(is_invalid=True)
                return DROPPED
            if not (rate >= 1.0 or chance(rate)):
                return SAMPLED_OUT
            section = "" if tags is None else _tags.section(tags, pipe.name_max)
            if len(name) + len(text) + len(section) > pipe.name_max:
                pipe.count_dropped(is_oversize=True)
                return OVERSIZE
            if section and rate >= 1.0 and kind.__class__ is str:
                head = pipe.value_heads.get(name) or pipe.value_head(name)
                return _enqueue(pipe, pipe.values, pipe.values_limit, _wire.utf8(f"{head}{text}|{kind}{section}"))
            # Gauges and sets cannot be scaled up, so their lines carry no rate.
            line_rate = None if kind.__class__ is not str else 1.0 if kind == "s" else rate
            if section:
                kind = functools.partial(_lines.tagged, kind, line_rate, section)
                line_rate = None
            return _enqueue(pipe, pipe.values, pipe.values_limit, (kind, name, text, line_rate))
        except Exception as error:  # noqa: BLE001 - never raise into the application
            return self._failed(error)

    def _is_timed(self, name: str) -> bool:
        disabled = self._settings.disabled_timers if self._settings is not None else frozenset()
        return self._pipe.values_limit > 0 and not ("*" in disabled or name in disabled)

    # The client itself.

    def flush(self, seconds: Optional[float] = None) -> bool:
        """Sends everything queued so far. Returns False after ``seconds``, by default ``flush_timeout_ms``."""
        pipe = self._of_this_process()
        return pipe is _OFF or bool(pipe.flush(_timeout(pipe, seconds)))

    def close(self, seconds: Optional[float] = None) -> bool:
        """Flushes, then turns the client off. Returns False if the flush timed out."""
        pipe, self._pipe = self._pipe, _OFF
        self._configured = self._settings = None
        self.sampler = sampling.Share(0.0)
        return pipe is _OFF or not pipe.mine[0] or bool(pipe.close(_timeout(pipe, seconds)))

    def stats(self) -> Stats:
        """Returns this process's running totals."""
        pipe = self._pipe
        if pipe is _OFF or not pipe.mine[0]:
            return Stats()
        return Stats(
            queued=pipe.frames.taken + len(pipe.messages),
            statsd_queued=pipe.lines.taken + len(pipe.values),
            filtered=pipe.filtered,
            dropped=pipe.dropped,
            oversize=pipe.oversize,
            datagrams=pipe.sequence,
            statsd_datagrams=pipe.lines.sent,
            send_errors=pipe.send_errors(),
            statsd_lost=pipe.lines.lost,
            thread_restarts=pipe.thread_restarts,
        )

    def _of_this_process(self) -> Any:
        """Returns the pipe, replacing it first in a forked child."""
        pipe = self._pipe
        if pipe is _OFF or pipe.mine[0] or self._settings is None:
            return pipe
        # Two threads may race here; the loser's pipe is still empty and is discarded.
        mine = Pipe(self._settings)
        with _becoming:
            if self._pipe is pipe:
                pipe.abandon()
                self._pipe = mine
        _workers.watch(_flush_all, _close_all)
        return self._pipe

    def _failed(self, error: Exception) -> Outcome:
        complain("dropped a call with invalid arguments", error)
        self._pipe.count_dropped(is_invalid=True)
        return DROPPED


def _enqueue(pipe: Any, queue: Any, limit: int, item: Any) -> Outcome:
    """Appends an item to a queue. The hottest calls inline this to save a function call."""
    if len(queue) >= limit and not pipe.make_room(queue, limit * STRETCH):
        pipe.count_dropped()
        return DROPPED
    queue.append(item)
    if pipe.asleep:
        pipe.wake()
    return QUEUED


def _timeout(pipe: Pipe, seconds: Optional[float]) -> float:
    return pipe.settings.flush_timeout if seconds is None else seconds


def _captured(settings: _config.Settings, sent: Captured) -> _config.Settings:
    """Changes only where things go. A test needs no thread, and must lose nothing to a full queue."""
    where = Destination(sent)
    return settings._replace(
        destinations=[where],
        statsd_destination=settings.statsd_destination and where,
        sampling=1.0 if isinstance(settings.sampling, str) else settings.sampling,
        queue_messages=1 << 30,
        thread="none",
    )


def _sampler(settings: _config.Settings) -> Any:
    if not settings.destinations:
        return sampling.Share(0.0)
    wanted = settings.sampling
    if isinstance(wanted, str):
        return sampling.Remote(wanted, settings.logger, settings.sampling_timeout)
    return sampling.Share(wanted)


def _micros(timestamp: Any) -> int:
    if isinstance(timestamp, (int, float)):
        return int(timestamp * 1_000_000)
    import datetime

    if timestamp.tzinfo is None:
        timestamp = timestamp.replace(tzinfo=datetime.timezone.utc)
    since = timestamp - datetime.datetime(1970, 1, 1, tzinfo=datetime.timezone.utc)
    return int(since // datetime.timedelta(microseconds=1))


class _Off:
    """Stands in for the pipe of an unconfigured client, and accepts nothing."""

    messages: "tuple[()]" = ()
    values: "tuple[()]" = ()
    limit = plain_limit = values_limit = body_max = long_body_max = name_max = dropped = 0
    field_counts = VARINTS
    mine = b"\1"
    asleep = False

    def count_dropped(self, is_oversize: bool = False, is_invalid: bool = False) -> None:
        """Nothing is counted."""

    def count_filtered(self) -> None:
        """Nothing is counted."""


_OFF: Any = _Off()
_clients: "weakref.WeakSet[Client]" = weakref.WeakSet()
_becoming = threading.RLock()
#: The open captures. The last one gets what any client sends.
captures: "list[Captured]" = []


def follower(config: Mapping[str, Any]) -> Client:
    """Creates a client for a facade or the paste filter, which follows the switch even with ``statsd = true``.

    Raises:
        ConfigError: if an option is invalid.
    """
    client = Client()
    if config:
        client.configure(_switch.following(config))
    return client


def redirect_others(default: Client) -> None:
    """Makes the other configured clients follow a change of :data:`captures`."""
    for client in list(_clients):
        if client is not default and client._configured is not None:
            client._apply(client._configured)


def _close_all() -> None:
    for client in list(_clients):
        settings = client._settings
        if settings is not None:
            client.close(settings.exit_timeout)


def _flush_all(is_exiting: bool = False) -> None:
    for client in list(_clients):
        pipe = client._pipe
        if pipe is not _OFF and pipe.mine[0] and pipe.has_unsent():
            client.flush(pipe.settings.exit_timeout if is_exiting else None)


def _after_fork_in_child() -> None:
    # Another thread may have held the lock at the time of the fork.
    global _becoming
    _becoming = threading.RLock()
    # Now, because a thread may make the first call after the worker has run its finalizers.
    if any(client._settings is not None for client in _clients):
        _workers.watch(_flush_all, _close_all)


atexit.register(_close_all)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
