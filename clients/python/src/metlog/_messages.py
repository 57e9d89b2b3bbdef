"""Encodes wire v1 messages.

Encoded data is held in *raw strings*: ``str`` objects with one character per byte (Latin-1). ASCII text is already its
own raw string, so a typical message takes a few f-strings, and ``encode`` runs once per datagram instead of per value.
"""

from __future__ import annotations

from typing import Any, Dict, Iterable, List, Optional, Sequence, Tuple

from . import _values, _wire

HAS_LOGGER, _HAS_ORIGIN, _HAS_ENV_VERSION = 0b1000, 0b1_0000, 0b10_0000
#: Numbers below this are encoded by table lookup.
TABLE_SIZE = 2_048
VARINTS = [_wire.varint(number).decode("latin-1") for number in range(TABLE_SIZE)]
#: The field, and the attribute of a resource, that holds ``service_version``.
VERSION = "service.version"
#: Encoded field keys.
keys: Dict[str, str] = {}


def varint(number: int) -> str:
    """Encodes an unsigned integer."""
    return VARINTS[number] if number < TABLE_SIZE else _wire.varint(number).decode("latin-1")


def text(value: str) -> str:
    """Encodes a length-prefixed string."""
    raw = value if value.isascii() else _wire.utf8(value).decode("latin-1")
    return varint(len(raw)) + raw


def head(
    severity: int,
    type_name: str,
    tokens: Sequence[str],
    logger: Optional[str] = None,
    origin: Optional[Tuple[str, int]] = None,
    env_version: Optional[str] = None,
) -> Tuple[str, str]:
    """Returns a message's flags byte, and everything between its timestamp and its payload."""
    flags, names = severity, _wire.name(type_name)
    if logger is not None:
        flags |= HAS_LOGGER
        names += _wire.name(logger)
    if origin is not None:
        flags |= _HAS_ORIGIN
        names += _wire.name(origin[0]) + _wire.signed_varint(origin[1])
    if env_version is not None:
        flags |= _HAS_ENV_VERSION
        names += _wire.name(env_version)
    return chr(flags), names.decode("latin-1") + varint(len(tokens)) + "".join(map(text, tokens))


def tail(payload: Any, fields: Iterable[Tuple[str, str]]) -> str:
    """Encodes a message's payload and its flattened fields."""
    pairs = [(keys.get(key) or _wire.remember(keys, key, text(key))) + text(value) for key, value in fields]
    return text(_values.payload_text(payload)) + varint(len(pairs)) + "".join(pairs)


def field_counts(shared: Sequence[Tuple[str, str]]) -> List[str]:
    """For each number of a message's own fields, what precedes them: the total, and the fields of the process."""
    if not shared:
        return VARINTS
    encoded = "".join(text(key) + text(value) for key, value in shared)
    return [varint(len(shared) + own) + encoded for own in range(127)]


class Dated:
    """A message with an explicit timestamp, in µs since the epoch. ``body`` is its head and tail."""

    __slots__ = ("_body", "_flags", "_timestamp")

    def __init__(self, timestamp: int, flags: str, body: str) -> None:
        self._timestamp, self._flags, self._body = timestamp, flags, body

    def frame(self, opened_at: int) -> Optional[bytes]:
        """Returns the frame for a datagram opened at ``opened_at`` (µs), or ``None`` if it is too long."""
        offset = _wire.signed_varint(_wire.clamp(self._timestamp - opened_at))
        return _wire.frame(self._flags.encode("latin-1") + offset + self._body.encode("latin-1"))

    def shrink(self) -> bool:
        """Unlike a span, a message is sent whole or not at all."""
        return False
