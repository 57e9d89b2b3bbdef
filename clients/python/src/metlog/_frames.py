"""Packs one process's queued messages and spans into datagram bodies. Runs under the pipe's drain lock."""

from __future__ import annotations

from typing import Any, Callable, Deque, Dict, List, Tuple

from . import _messages, _wire
from ._config import Settings
from ._messages import TABLE_SIZE, VARINTS
from ._stderr import complain

#: A frame takes at least this many bytes more than its body: length, flags and time offset.
FRAME_OVERHEAD = 4
#: Frame lengths, indexed by the size of the time offset plus the body.
_LENGTHS = [(size + 1).to_bytes(2, "little").decode("latin-1") for size in range(TABLE_SIZE)]
#: Time offsets in µs. Longer ones are their six low bits, followed by the varint of the rest.
_OFFSETS = VARINTS[::2]
_LOW_BITS = [chr(bits << 1 | 128) for bits in range(64)]


class Frames:
    """Consumes queue items, which have one of three forms:

    - ``(time_ns, tokens, payload)`` from ``send``, not yet encoded;
    - ``(time_ns, flags, body)`` from ``message``, as raw strings;
    - ``(time_ns, None, item)``, where the item is a span or a :class:`_messages.Dated`.
    """

    def __init__(
        self,
        settings: Settings,
        room: int,
        no_fields: str,
        send: Callable[[int, bytes], None],
        route: Callable[[Any], bool],
        count_dropped: Callable[..., None],
    ) -> None:
        """``no_fields`` ends an item of the first form. ``route`` sees each item of the third form, and returns whether
        it belongs in a datagram."""
        self._settings, self._room = settings, room
        #: The room for an item that has a datagram to itself.
        self.long_room = room + settings.long_datagram_bytes - settings.datagram_bytes
        self._send, self._route, self._count_dropped = send, route, count_dropped
        #: Items taken from the queue so far.
        self.taken = 0
        self._parts: List[str] = []
        #: Bytes left in the open datagram; 0 if none is open.
        self._free = 0
        self._opened_at = 0
        self._no_fields = no_fields
        self._heads: Dict[Tuple[str, ...], str] = {}

    def take(self, queue: "Deque[Any]", count: int) -> None:
        """Packs ``count`` items. This loop is half of a message's cost, so the usual case calls no Python function."""
        parts, default_flags = self._parts, chr(self._settings.severity)
        opened_at = self._opened_at * 1_000
        tokens, head = None, ""
        no_fields = self._no_fields
        for _ in range(count):
            time_ns, flags, body = queue.popleft()
            self.taken += 1
            if type(flags) is tuple:
                if flags is not tokens:
                    tokens, head = flags, self._heads.get(flags) or self._head(flags)
                flags, size = default_flags, len(body)
                if size < TABLE_SIZE and body.isascii():
                    body = f"{head}{VARINTS[size]}{body}{no_fields}"
                else:
                    body = f"{head}{_messages.text(body)}{no_fields}"
            if flags is not None:
                micros = (time_ns - opened_at) // 1_000
                if 0 <= micros < 131_072:  # as far as the tables reach
                    offset = _OFFSETS[micros] if micros < 1_024 else _LOW_BITS[micros & 63] + VARINTS[micros >> 6]
                    size = len(offset) + len(body)
                    free = self._free - size - 3
                    if free >= 0 and size < TABLE_SIZE:
                        self._free = free
                        parts.append(f"{_LENGTHS[size]}{flags}{offset}{body}")
                        continue
                self._add_message(time_ns // 1_000, flags, body)
            else:
                self._add_item(time_ns // 1_000, body)
            opened_at = self._opened_at * 1_000

    def send(self) -> None:
        """Sends the open datagram, if there is one."""
        self._free = 0
        if self._parts:
            frames = "".join(self._parts).encode("latin-1")
            self._parts.clear()
            self._send(self._opened_at, frames)

    def _head(self, tokens: "Tuple[str, ...]") -> str:
        return _wire.remember(self._heads, tokens, _messages.head(0, self._settings.type, tokens)[1])

    def _add_message(self, now: int, flags: str, body: str) -> None:
        size = len(body) + FRAME_OVERHEAD
        if self._free < size <= self._room and size < TABLE_SIZE:
            self._open(now, f"{_LENGTHS[size - 3]}{flags}\0{body}")
        else:
            self._add_item(now, _messages.Dated(now, flags, body))

    def _add_item(self, now: int, item: Any) -> None:
        try:
            if not self._route(item):
                return
            frame = item.frame(self._opened_at) if self._free else None
            if frame is not None and len(frame) <= self._free:
                self._free -= len(frame)
                self._parts.append(frame.decode("latin-1"))
                return
            while (frame := item.frame(now)) is None or len(frame) > self.long_room:
                if not item.shrink():
                    self._count_dropped(is_oversize=True)
                    return
        except Exception as error:  # noqa: BLE001 - one bad item must not cost the others
            self._count_dropped(is_invalid=True)
            complain("cannot encode a message", error)
            return
        self._open(now, frame.decode("latin-1"))
        if self._free < 0:
            self.send()

    def _open(self, now: int, frame: str) -> None:
        self.send()
        self._opened_at, self._free = now, self._room - len(frame)
        self._parts.append(frame)
