"""Packs one process's statsd values into datagrams. Runs under the pipe's drain lock."""

from __future__ import annotations

from itertools import repeat
from typing import Any, Callable, Deque, Dict, List, Optional

from . import _lines, _wire
from ._config import Settings
from ._outlet import Outlet
from ._stderr import complain
from ._stream import outlet as outlet_of


class Lines:
    """Consumes queue items: a finished line as bytes, a bare name to increment, or ``(kind, name, value, rate)``. If
    ``rate`` is ``None``, ``kind`` is a function that formats the lines."""

    def __init__(self, settings: Settings, count_dropped: Callable[..., None], on_refusal: Callable[[], None]) -> None:
        where = settings.statsd_destination
        self.outlet: Optional[Outlet] = outlet_of(where, settings.send_timeout) if where is not None else None
        #: Datagrams that were sent or refused, and values in refused ones.
        self.sent = self.refused = self.lost = 0
        self._prefix, self._room = settings.statsd_prefix, settings.statsd_datagram_bytes
        self._count_dropped = count_dropped
        self._on_refusal = on_refusal
        self._packed: List[bytes] = []
        self._packed_bytes = 0
        #: Values that were taken, and are not in ``_packed``.
        self._finished = 0
        #: Caches of ``<prefix><name>:``, and of whole increment lines.
        self._heads: Dict[str, bytes] = {}
        self._counted: Dict[str, bytes] = {}

    @property
    def taken(self) -> int:
        """The number of values that were taken from the queue."""
        return self._finished + len(self._packed)

    def take(self, values: "Deque[Any]", count: int) -> None:
        """Packs ``count`` items. The most common kinds are formatted inline, to save a call per value."""
        popleft, counted, heads = values.popleft, self._counted, self._heads
        # The last line needs no newline.
        packed, room = self._packed, self._room + 1
        prefix = self._prefix
        lines: Optional[bytes]
        for _ in repeat(None, count):
            item = popleft()
            if type(item) is bytes:
                lines = item
            elif type(item) is str:
                lines = counted.get(item)
            elif item[3] == 1.0:
                lines = None
                kind, name, value, _rate = item
                head = heads.get(name)
                if head is not None and type(value) is float:
                    text = repr(value)
                    if "e" not in text:
                        lines = head + (f"{text[:-2]}|{kind}" if text[-2:] == ".0" else f"{text}|{kind}").encode()
            elif item[3] is None:
                try:
                    lines = item[0](prefix, item[1], item[2])
                except Exception:  # noqa: BLE001 - tried again below, where it is counted
                    lines = None
            else:
                lines = None
            if lines is not None and (size := self._packed_bytes + len(lines) + 1) <= room:
                self._packed_bytes = size
                packed.append(lines)
                continue
            self._write(item)
            packed = self._packed

    def _write(self, item: Any) -> None:
        try:
            if type(item) is bytes:
                lines = item
            elif type(item) is str:
                lines = self._counted.get(item) or self._once(item)
            else:
                make, name, value, rate = item
                if rate is None:
                    lines = make(self._prefix, name, value)
                elif rate >= 1.0:
                    text = value if type(value) is str else _lines.number(value) or ""
                    lines = (self._heads.get(name) or self._head(name)) + f"{text}|{make}".encode()
                else:
                    text = value if type(value) is str else _lines.number(value) or ""
                    lines = _lines.line(self._prefix, name, text, make, rate)
        except Exception as error:  # noqa: BLE001 - one value that cannot be written costs that value
            self._finished += 1
            self._count_dropped(is_invalid=True)
            complain("cannot encode a statsd value", error)
            return
        room = self._room
        if len(lines) > room:
            self._send_alone(lines)
            return
        if self._packed_bytes + len(lines) > room:
            self.send()
        self._packed.append(lines)
        self._packed_bytes += len(lines) + 1

    def _send_alone(self, lines: bytes) -> None:
        """Drops oversized lines, except a facade's, which get their own datagram as in the original library."""
        if type(lines) is not _lines.Alone or len(lines) > _wire.DATAGRAM_BYTES_MAX:
            self._finished += 1
            self._count_dropped(is_oversize=True)
            return
        self.send()
        self._packed.append(lines)
        self.send()

    def _once(self, name: str) -> bytes:
        """``<name>:1|c``: the most frequent line, made once for each name."""
        return _wire.remember(self._counted, name, _lines.line(self._prefix, name, "1", "c"))

    def _head(self, name: str) -> bytes:
        """``<name>:`` with the prefix."""
        head = _wire.utf8(f"{self._prefix}{_lines.clean_name(name)}:")
        return _wire.remember(self._heads, name, head)

    def send(self) -> None:
        if not self._packed:
            return
        packed = self._packed
        # One step, so that another thread never finds ``taken`` too low.
        self._finished, self._packed = self._finished + len(packed), []
        self._packed_bytes = 0
        self.sent += 1
        if self.outlet is not None and not self.outlet.send(b"\n".join(packed)):
            self.refused += 1
            self.lost += len(packed)
            self._on_refusal()
