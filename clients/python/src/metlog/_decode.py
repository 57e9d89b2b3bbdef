"""Reads back the datagrams that this client has written, for tests and for the destination ``stderr``."""

from __future__ import annotations

import re
import struct
import time
from typing import Any, Dict, Iterator, List, NamedTuple

from . import _wire
from ._messages import HAS_LOGGER

_SPAN = 0b0100_0000
_OPENED_AT_AND_PID = struct.Struct("<23xq8xI")
_STATSD = re.compile(r"(?P<name>[^:|]+):(?P<value>[^|]*)\|(?P<kind>c|g|s|ms|h|d)(?P<sections>\|.*)?")
_TYPES = {"c": "counter", "g": "gauge", "s": "set", "ms": "timer", "h": "timer", "d": "timer"}


class Message(NamedTuple):
    """A message that was sent. Its payload, tokens and fields are texts, as they are stored. ``timestamp`` is in
    microseconds since 1970."""

    timestamp: int
    type: str
    logger: str
    severity: int
    tokens: List[str]
    payload: str
    fields: Dict[str, str]
    hostname: str
    pid: int


class _Reader:
    """Reads the primitives of wire v1 from a position on."""

    def __init__(self, data: bytes, at: int) -> None:
        self._data, self._at = data, at

    def take(self, size: int) -> bytes:
        self._at += size
        return self._data[self._at - size : self._at]

    def varint(self) -> int:
        number = shift = 0
        while (byte := self.take(1)[0]) >= 128:
            number |= (byte & 127) << shift
            shift += 7
        return number | byte << shift

    def name(self) -> str:
        return self.take(self.take(1)[0]).decode()

    def text(self) -> str:
        return self.take(self.varint()).decode()


def messages(datagram: bytes) -> Iterator[Message]:
    """A datagram's messages, without its spans. A datagram of statsd lines has none."""
    if not datagram.startswith(_wire.MAGIC):
        return
    opened_at, pid = _OPENED_AT_AND_PID.unpack_from(datagram)
    header = _Reader(datagram, _OPENED_AT_AND_PID.size)
    hostname, default_logger = header.name(), header.name()

    at = 7 + int.from_bytes(datagram[5:7], "little")
    end = len(datagram) - (_wire.MAC_BYTES if datagram[4] & _wire.FLAG_SIGNED else 0)
    while at < end:
        frame = _Reader(datagram, at)
        at += 2 + int.from_bytes(frame.take(2), "little")
        flags = frame.take(1)[0]
        if flags & _SPAN:
            continue
        zigzag = frame.varint()
        timestamp = opened_at + (zigzag >> 1 ^ -(zigzag & 1))
        type_name = frame.name()
        logger = frame.name() if flags & HAS_LOGGER else default_logger
        tokens = [frame.text() for _ in range(frame.varint())]
        payload = frame.text()
        yield Message(timestamp, type_name, logger, flags & 7, tokens, payload, _fields(frame), hostname, pid)


def _fields(frame: _Reader) -> Dict[str, str]:
    """As in the listener, a repeated key becomes ``key#2``."""
    fields: Dict[str, str] = {}
    for _ in range(frame.varint()):
        key = given = frame.text()
        number = 1
        while key in fields:
            number += 1
            key = f"{given}#{number}"
        fields[key] = frame.text()
    return fields


def statsd_lines(datagram: bytes) -> List[str]:
    """A datagram's statsd lines. A datagram of messages has none."""
    return [] if datagram.startswith(_wire.MAGIC) else [line for line in datagram.decode().split("\n") if line]


def metlog_json(datagram: bytes) -> Iterator[Dict[str, Any]]:
    """An object of Metlog JSON for each message and statsd line: rule ``stderr`` of all clients."""
    for message in messages(datagram):
        yield {**message._asdict(), "timestamp": _rfc_3339(message.timestamp), "env_version": "1"}
    for line in statsd_lines(datagram):
        yield {"timestamp": _rfc_3339(time.time_ns() // 1_000), **_statistic(line), "env_version": "1"}


def _statistic(line: str) -> Dict[str, Any]:
    """It names no logger, which would be put before the metric's name."""
    found = _STATSD.fullmatch(line)
    if found is None:
        return {"type": "statsd", "payload": line, "fields": {}}
    fields = {"name": found["name"]}
    for section in (found["sections"] or "").split("|"):
        if section.startswith("@"):
            fields["rate"] = section[1:]
        elif section.startswith("#"):
            for tag in section[1:].split(","):
                key, _, value = tag.partition(":")
                fields["tags." + key] = value
    return {"type": _TYPES[found["kind"]], "payload": found["value"], "fields": fields}


def _rfc_3339(micros: int) -> str:
    seconds, fraction = divmod(micros, 1_000_000)
    return "%04d-%02d-%02dT%02d:%02d:%02d.%06dZ" % (*time.gmtime(seconds)[:6], fraction)
