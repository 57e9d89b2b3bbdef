"""Sends the records of loggers, shortened if they exceed a datagram: rule ``record_too_large`` of all clients."""

from __future__ import annotations

import re
from collections import Counter
from typing import Any, Dict, List, Mapping, Optional, Tuple

from . import _scope, _values, _wire
from ._client import Client

SERVICE = "service.name"
#: The field that marks a shortened record.
TRUNCATED = "metlog.truncated"
#: These are never cut or left out, because a part of a name or ID would be another one.
_WHOLE = (SERVICE, "service.version", "trace_id", "span_id", TRUNCATED)
#: Room kept in a datagram for the timestamp, trace IDs and lengths.
_RESERVED_BYTES = 96
#: The most that a string's length takes on the wire.
_LENGTH_BYTES = 3
#: A field is left out rather than cut below this.
_VALUE_BYTES_MIN = 256
_ELLIPSIS = "…"
_TOP_LEVEL = re.compile(r"[^.\[]*")


def send(
    client: Client,
    payload: Any,
    fields: Mapping[Any, Any],
    *,
    type_name: str,
    logger: Optional[str],
    severity: Any,
    timestamp: Optional[float] = None,
) -> None:
    """Like ``client.message``, but for a record that must arrive whatever its size."""
    pipe = client._pipe
    if not pipe.limit:
        return
    names = (_wire.name(_values.as_text(name)) for name in (type_name, logger))
    shared = sum(_size(key) + _size(value) for key, value in _scope.lacking(pipe.settings.fields))
    room = pipe.long_body_max - _RESERVED_BYTES - sum(map(len, names)) - shared
    text, flat = _fit(_values.payload_text(payload), dict(_values.flat(fields)), room)
    client.message(text, type=type_name, logger=logger, severity=severity, fields=flat, timestamp=timestamp)


def _size(text: str) -> int:
    return (len(text) if text.isascii() else len(_wire.utf8(text))) + _LENGTH_BYTES


def _fit(text: str, fields: Dict[str, str], room: int) -> Tuple[str, Dict[str, str]]:
    """Leaves out fields, and cuts the longest values, until a record fits ``room`` bytes."""
    strings = (text, *fields, *fields.values())
    if len(_wire.utf8("".join(strings))) + _LENGTH_BYTES * len(strings) <= room:
        return text, fields
    fields = {**fields, TRUNCATED: "true"}
    whole = {key: fields.pop(key) for key in _WHOLE if key in fields and _size(fields[key]) <= 2 * _VALUE_BYTES_MIN}
    room -= sum(_size(key) + _size(value) for key, value in whole.items())
    kept = _select(fields, room // 2)
    room -= sum(map(_size, kept))
    limit = _limit([_size(text), *map(_size, kept.values())], room)
    # Python ends a traceback with the exception and the place where it was raised.
    shortened = {key: _cut(value, limit, keep_end=key.endswith("stacktrace")) for key, value in kept.items()}
    return _cut(text, limit), {**shortened, **whole}


def _select(fields: Dict[str, str], room: int) -> Dict[str, str]:
    """The fields that fit if their values are cut. Top-level keys take turns, so a long list displaces no others."""
    value_bytes = min(_VALUE_BYTES_MIN, room // 4)
    seen: "Counter[str]" = Counter()
    turns = {}
    for key in fields:
        top_level = _TOP_LEVEL.findall(key)[0]
        turns[key] = seen[top_level]
        seen[top_level] += 1
    kept = set()
    for key in sorted(fields, key=turns.__getitem__):
        size = _size(key) + min(_size(fields[key]), value_bytes)
        if size <= room:
            room -= size
            kept.add(key)
    return {key: value for key, value in fields.items() if key in kept}


def _limit(sizes: List[int], room: int) -> int:
    """The largest size to which the longest values can be cut so that all fit."""
    sizes = sorted(sizes, reverse=True)
    while len(sizes) > 1 and sizes[-1] * len(sizes) <= room:
        room -= sizes.pop()
    return room // len(sizes)


def _cut(value: str, limit: int, keep_end: bool = False) -> str:
    if _size(value) <= limit:
        return value
    raw = _wire.utf8(value)
    length = max(limit - _size(_ELLIPSIS), 0)
    if keep_end:
        return _ELLIPSIS + raw[len(raw) - length :].decode(errors="ignore")
    return raw[:length].decode(errors="ignore") + _ELLIPSIS
