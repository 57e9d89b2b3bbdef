"""Wire v1 primitives and datagram headers, as specified in ``schemas/wire.v1.md``.

Does no I/O. Strings are encoded as UTF-8, with U+FFFD for lone surrogates.
"""

from __future__ import annotations

import struct
from typing import Any, AnyStr, Dict, Optional

MAGIC = b"\xf5ML"
VERSION = 1
FLAG_SIGNED = 1
HEARTBEAT_SENDER = 0
#: Longest hostname, logger, type or key id, in bytes.
NAME_BYTES_MAX = 255
#: Longest frame: its length is a ``u16``.
FRAME_BYTES_MAX = 65_535
MAC_BYTES = 32
DATAGRAM_BYTES_DEFAULT = 1_432
DATAGRAM_BYTES_MIN = 256
DATAGRAM_BYTES_MAX = 65_507

_U64 = (1 << 64) - 1
_I64_MAX = (1 << 63) - 1
_NUMBERS = struct.Struct("<QQQQ").pack
_THREE = struct.Struct("<QQQ").pack
#: Varints of one byte, the most frequent ones, made once.
_SMALL = [bytes((number,)) for number in range(128)]
#: Encoded attribute keys and span names.
_keys: Dict[str, bytes] = {}
#: Bounds of each cache of encoded names: its entries, and the size of one.
CACHE_ENTRIES_MAX = 4_096
CACHED_BYTES_MAX = 512


def utf8(text: str) -> bytes:
    """Encodes as UTF-8, with U+FFFD for lone surrogates."""
    try:
        return text.encode()
    except UnicodeEncodeError:
        # One replacement character for each surrogate, as everywhere in the protocol.
        return "".join("\ufffd" if "\ud800" <= char <= "\udfff" else char for char in text).encode()


def varint(number: int) -> bytes:
    """Unsigned LEB128 of a number of 0 to 2**64 - 1."""
    if number < 128:
        return _SMALL[number]
    if number < 16_384:
        return bytes((number & 127 | 128, number >> 7))
    if number < 2_097_152:
        return bytes((number & 127 | 128, number >> 7 & 127 | 128, number >> 14))
    if number < 268_435_456:
        return bytes((number & 127 | 128, number >> 7 & 127 | 128, number >> 14 & 127 | 128, number >> 21))
    out = bytearray()
    while number >= 128:
        out.append(number & 127 | 128)
        number >>= 7
    out.append(number)
    return bytes(out)


def signed_varint(number: int) -> bytes:
    """Encodes a signed 64-bit integer as a zigzag varint."""
    return varint(number << 1 if number >= 0 else (-number << 1) - 1)


def clamp(number: int) -> int:
    """Clamps to the signed 64-bit range."""
    return max(-_I64_MAX - 1, min(number, _I64_MAX))


def name(text: str) -> bytes:
    """Encodes a length byte and the string, truncated to 255 bytes at a character boundary."""
    encoded = utf8(text)
    if len(encoded) > NAME_BYTES_MAX:
        end = NAME_BYTES_MAX
        while encoded[end] & 0xC0 == 0x80:
            end -= 1
        encoded = encoded[:end]
    return _length_byte(encoded)


def _length_byte(encoded: bytes) -> bytes:
    return bytes((len(encoded),)) + encoded


def text(value: str) -> bytes:
    """Encodes a varint length and the string."""
    encoded = utf8(value)
    return varint(len(encoded)) + encoded


def remember(cache: "Dict[Any, AnyStr]", given: Any, encoded: AnyStr) -> AnyStr:
    """Adds an entry to a bounded cache, and returns ``encoded``."""
    if len(encoded) <= CACHED_BYTES_MAX:
        if len(cache) >= CACHE_ENTRIES_MAX:
            cache.clear()
        cache[given] = encoded
    return encoded


def key(value: str) -> bytes:
    """Like :func:`text`, but cached: for recurring strings such as attribute keys and span names."""
    return _keys.get(value) or remember(_keys, value, text(value))


def frame(content: bytes) -> Optional[bytes]:
    """Prefixes a message or span with its length. Returns ``None`` if it is too long for a frame."""
    return len(content).to_bytes(2, "little") + content if len(content) <= FRAME_BYTES_MAX else None


class Key:
    """A signing key: the name that the listener knows it by, and the secret."""

    __slots__ = ("_hmac", "id", "secret")

    def __init__(self, key_id: str, secret: bytes) -> None:
        import hmac

        self._hmac = hmac.new
        self.id = key_id
        self.secret = secret

    def signature(self, unsigned: bytes) -> bytes:
        """The HMAC-SHA256 of a datagram."""
        return self._hmac(self.secret, unsigned, "sha256").digest()


class Datagrams:
    """Writes the datagrams of one sender: its header is made once."""

    __slots__ = ("sender", "_before", "_after", "_key", "_prefix", "body_bytes_max")

    def __init__(
        self, capacity: int, sender: int, pid: int, hostname: str, logger: str, key: Optional[Key] = None
    ) -> None:
        self.sender = sender
        self._key = key
        after = (pid & 0xFFFF_FFFF).to_bytes(4, "little") + name(hostname) + name(logger)
        if key is not None:
            after += name(key.id)
        self._after = after
        self._before = MAGIC + bytes((VERSION, FLAG_SIGNED if key else 0))
        header = len(self._before) + 2 + 32 + len(after)
        #: The constant bytes before a data datagram's counters.
        self._prefix = self._before + (32 + len(after)).to_bytes(2, "little")
        #: Room for frames in a datagram of this size.
        self.body_bytes_max = capacity - header - (MAC_BYTES if key else 0)

    def datagram(self, sequence: int, opened_at: int, dropped: int, frames: bytes) -> bytes:
        """A datagram with frames."""
        numbers = _NUMBERS(self.sender, sequence & _U64, opened_at & _U64, dropped & _U64)
        return self._signed(b"".join((self._prefix, numbers, self._after, frames)))

    def heartbeat(
        self, now: int, following: int, dropped: int, left_at: int = -1, report: "tuple[int, ...]" = ()
    ) -> bytes:
        """Repeats how many datagrams were sent: ``following`` is the sequence of the next one. With ``left_at``,
        it tells a new address that those from there on went elsewhere. ``report`` has the time of the first datagram,
        and the drops by cause."""
        more = _THREE(self.sender, following & _U64, dropped & _U64)
        more += b"".join((number & _U64).to_bytes(8, "little") for number in report)
        header = _NUMBERS(HEARTBEAT_SENDER, 0, now & _U64, left_at + 1) + self._after + more
        return self._signed(self._before + len(header).to_bytes(2, "little") + header)

    def _signed(self, unsigned: bytes) -> bytes:
        if self._key is None:
            return unsigned
        return unsigned + self._key.signature(unsigned)
