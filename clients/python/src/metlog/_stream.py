"""Sending statsd lines over a stream: TCP, or a Unix stream socket. Only the sender thread waits here, not for long.

Failed writes count as lost and are not retried, because there is no telling which lines arrived.
"""

from __future__ import annotations

import _socket
import errno
from typing import Any, Optional

from ._outlet import Destination, Outlet, connected

#: How long the sender thread waits by default for a connection, and for room in it, in seconds.
STREAM_WAIT = 1.0


class StreamOutlet(Outlet):
    """One stream and its connection, opened when it is first needed."""

    __slots__ = ("_is_prefixed", "_stream_timeout")

    def __init__(self, destination: Destination, timeout: Optional[float]) -> None:
        super().__init__(destination, timeout)
        #: Blocks have a 4-byte little-endian length prefix, as Datadog's agent expects, instead of a final newline.
        self._is_prefixed = destination.framing == "lengths"
        self._stream_timeout = STREAM_WAIT if timeout is None else timeout

    def send(self, datagram: bytes) -> bool:
        """Returns False if the block was not written completely."""
        try:
            self._move_to_found()
            if not self._open():
                return False
            block = len(datagram).to_bytes(4, "little") + datagram if self._is_prefixed else datagram + b"\n"
            self._write(block)
        except OSError:
            # A partial write would corrupt everything after it on this connection.
            self.close()
            return False
        return True

    def _write(self, block: bytes) -> None:
        """Tries without waiting first, so that ``is_waiting`` is set only if the connection is full."""
        self._socket.settimeout(0.0)
        try:
            written = self._socket.send(block)
        except BlockingIOError:
            written = 0
        if written < len(block):
            self._socket.settimeout(self._stream_timeout)
            self._wait_for(self._socket.sendall, block[written:])

    def _connect(self, family: int, address: Any) -> None:
        self._socket = self._wait_for(connected, family, _socket.SOCK_STREAM, address, self._stream_timeout)


class EitherOutlet(StreamOutlet):
    """A Unix socket of which only the path is known: datagrams, unless it turns out to be a stream, with lengths."""

    __slots__ = ("_is_stream",)

    def __init__(self, destination: Destination, timeout: Optional[float]) -> None:
        super().__init__(destination, timeout)
        self._is_prefixed = True
        self._is_stream = False

    def send(self, datagram: bytes) -> bool:
        """Returns False if the datagram was refused, and so lost."""
        if self._socket is None:
            self._is_stream = _is_stream(str(self.destination.path))
        return super().send(datagram) if self._is_stream else Outlet.send(self, datagram)

    def _connect(self, family: int, address: Any) -> None:
        super()._connect(family, address) if self._is_stream else Outlet._connect(self, family, address)


def _is_stream(path: str) -> bool:
    asking = _socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM)
    try:
        asking.setblocking(False)
        asking.connect(path)
    except OSError as error:
        return error.errno == errno.EPROTOTYPE
    finally:
        asking.close()
    return False


def outlet(destination: Destination, timeout: Optional[float]) -> Outlet:
    """The outlet of a destination for statsd lines."""
    if destination.framing == "either":
        return EitherOutlet(destination, timeout)
    return StreamOutlet(destination, timeout) if destination.framing is not None else Outlet(destination, timeout)
