"""Formats statsd lines as Etsy's statsd reads them. Does no I/O."""

from __future__ import annotations

import math
import re
from typing import Any, Dict, Iterable, Mapping, Optional, Tuple, Union

from ._values import as_text, decimal
from ._wire import DATAGRAM_BYTES_MIN, remember, utf8

Number = Union[int, float]
Tags = Union[Mapping[str, Any], Iterable[Union[str, Tuple[str, Any]]]]


class Alone(bytes):
    """Lines that get their own datagram if they exceed the configured size."""


def alone(text: str) -> bytes:
    """Lines of a facade. Short ones fit every datagram."""
    encoded = text.encode() if text.isascii() else utf8(text)
    return Alone(encoded) if len(encoded) > DATAGRAM_BYTES_MIN else encoded


#: Delimiters of the line format.
_SPECIAL = re.compile(r"[:|@#\x00-\x1f\x7f]")
#: A bounded cache of sanitized names.
_names: Dict[str, str] = {}


def clean_name(name: Any) -> str:
    """Replaces delimiters in a metric name."""
    known = _names.get(name) if type(name) is str else None
    if known is not None:
        return known
    text = as_text(name)
    return remember(_names, text, _SPECIAL.sub("_", text.replace("::", ".")))


def clean_member(member: Any) -> str:
    """Replaces delimiters in a set member."""
    return _SPECIAL.sub("_", as_text(member))


def number(value: Any) -> Optional[str]:
    """Formats a number in its shortest round-trip form, without exponent or ``.0``. Returns ``None`` unless it is a
    finite number."""
    kind = type(value)
    if kind is int:
        return str(value)
    if kind is bool:
        return "1" if value else "0"
    try:
        converted = float(value)
    except (TypeError, ValueError, OverflowError):
        return None
    return decimal(converted) if math.isfinite(converted) else None


def line(prefix: str, name: Any, value: str, kind: str, rate: float = 1.0) -> bytes:
    """``<prefix><name>:<value>|<kind>``, and ``|@<rate>`` below 1. The prefix is empty or ends in a dot."""
    text = f"{prefix}{clean_name(name)}:{value}|{kind}"
    if rate < 1.0:
        text += "|@" + decimal(float(rate))
    return utf8(text)


def gauge(prefix: str, name: Any, value: str) -> bytes:
    """A gauge's absolute value. A sign makes a value a delta for every statsd since etsy's, so a negative gauge is
    set to 0 first; both lines travel in one datagram, or neither does."""
    if value.startswith("-"):
        return line(prefix, name, "0", "g") + b"\n" + line(prefix, name, value, "g")
    return line(prefix, name, value, "g")


def gauge_delta(prefix: str, name: Any, value: str) -> bytes:
    """A change of a gauge: always with a sign."""
    return line(prefix, name, value if value.startswith("-") else "+" + value, "g")


def tagged(kind: Any, rate: Optional[float], section: str, prefix: str, name: Any, value: str) -> bytes:
    """A value's lines, each with the tag section. Without a ``rate``, ``kind`` is a function such as :func:`gauge`."""
    lines: bytes = kind(prefix, name, value) if rate is None else line(prefix, name, value, kind, rate)
    tags = utf8(section)
    return lines.replace(b"\n", tags + b"\n") + tags
