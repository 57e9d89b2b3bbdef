"""Sends datagrams to one destination. Not thread-safe. Failed sends are not retried: the listener sees a gap in the
sequence.

Sockets are made by ``_socket``: gevent and eventlet replace ``socket.socket`` with one that would switch threads.
"""

from __future__ import annotations

import _socket
import errno
import ipaddress
import time
from typing import Any, Callable, List, Optional, Tuple

from . import _decode, _native, _stderr, _wire
from ._decode import Message
from ._moves import Moves

#: After an error, how long until a destination is opened again, in seconds.
REOPEN_UDP_AFTER = 5.0
REOPEN_UNIX_AFTER = 0.1
#: Seconds between DNS lookups. The last good address stays in use until a new one is found.
LOOK_UP_AGAIN_AFTER = 5.0
NEVER = float("inf")
#: How long to wait for a full socket by default, once per episode of congestion, in seconds.
CONGESTION_WAIT = 0.02

_FULL = (errno.EAGAIN, errno.ENOBUFS, errno.EWOULDBLOCK)


class Captured:
    """A destination for tests: collects the datagrams in ``datagrams`` instead of sending them."""

    #: Brings ``datagrams`` up to date. :func:`metlog.capture` sets it.
    _flush: Optional[Callable[[], None]] = None

    def __init__(self) -> None:
        self.datagrams: "List[bytes]" = []

    def __reduce__(self) -> Tuple[Any, ...]:
        """A spawned worker inherits an empty one: a test's subclass may not be picklable."""
        return Captured, ()

    def messages(self) -> List[Message]:
        """The messages, in the order in which they were sent."""
        return [message for datagram in self._flushed() for message in _decode.messages(datagram)]

    def statsd_lines(self) -> List[str]:
        """The statsd lines, such as ``logins:1|c``, in the order in which they were sent."""
        return [line for datagram in self._flushed() for line in _decode.statsd_lines(datagram)]

    def clear(self) -> None:
        """Discards the captured datagrams."""
        self._flushed().clear()

    def _flushed(self) -> List[bytes]:
        if self._flush is not None:
            self._flush()
        return self.datagrams


class Destination:
    """``host:port``, ``[::1]:5565``, ``unix:/path``, ``jaeger:host:port`` (an agent, for spans), ``stderr``, or a
    ``Captured``."""

    __slots__ = ("captured", "family", "framing", "host", "is_jaeger", "is_stderr", "path", "port")

    def __init__(self, where: Any, framing: Optional[str] = None, family: Optional[int] = None) -> None:
        """``framing`` is ``None`` for datagrams, "lines" or "lengths" for a statsd stream, or "either" to detect
        whether a Unix socket takes datagrams or a length-prefixed stream. ``family`` restricts DNS results."""
        self.framing, self.family = framing, family
        self.host: Optional[str] = None
        self.port = 0
        self.path: Optional[str] = None
        self.captured: Optional[Captured] = None
        self.is_jaeger = isinstance(where, str) and where.startswith("jaeger:")
        self.is_stderr = where == "stderr"
        if self.is_stderr:
            return
        if self.is_jaeger:
            where = where[7:]
        if isinstance(where, Captured):
            self.captured = where
        elif isinstance(where, tuple) and len(where) == 2:
            self.host, self.port = str(where[0]), _port(str(where[1]), where)
        elif isinstance(where, str) and where.startswith("unix:") and len(where) > 5:
            self.path = where[5:]
        elif isinstance(where, str) and ":" in where:
            host, _, port = where.rpartition(":")
            self.port = _port(port, where)
            self.host = host[1:-1] if host.startswith("[") and host.endswith("]") else host
            if not self.host or (":" in self.host and not host.startswith("[")):
                raise _malformed(where)
        else:
            raise _malformed(where)


def is_socket(destination: Destination) -> bool:
    """True if a listener receives the datagrams, and may miss some."""
    return destination.captured is None and not destination.is_stderr


def is_numeric_udp(destination: Destination) -> bool:
    """True if sending involves neither DNS nor a peer that can apply back pressure."""
    return destination.framing is None and destination.host is not None and _literal(destination.host) is not None


def _malformed(where: Any) -> ValueError:
    return ValueError(f"{where!r} is not host:port, unix:/path or stderr")


def _port(text: str, where: Any) -> int:
    if not text.isdigit() or not 0 < int(text) < 65_536:
        raise _malformed(where)
    return int(text)


def usable(found: List[Tuple[int, Any]], has_route: Callable[[int, Any], bool]) -> List[Tuple[int, Any]]:
    """A name's IPv4 addresses, on which listeners wait by default, or its IPv6 addresses if only those have a route."""
    four = [one for one in found if one[0] == _socket.AF_INET]
    six = [one for one in found if one[0] != _socket.AF_INET]
    if four and six:
        for addresses in (four, six):
            if has_route(*addresses[0]):
                return addresses
    return four + six


def _has_route(family: int, address: Any) -> bool:
    """Connecting a UDP socket sends nothing."""
    try:
        connected(family, _socket.SOCK_DGRAM, address, 0.0).close()
    except OSError:
        return False
    return True


class LookUp:
    """Resolves a hostname on its own thread, so that a slow resolver blocks nothing else."""

    __slots__ = ("_done", "_family", "addresses")

    def __init__(self, host: str, port: int, family: Optional[int] = None) -> None:
        #: The preferred one comes first. Empty if the lookup has failed.
        self.addresses: List[Tuple[int, Any]] = []
        self._family = family or 0
        self._done = _native.original("_thread", "allocate_lock")()
        self._done.acquire()
        try:
            _native.original("_thread", "start_new_thread")(self._begin, (host, port))
        except RuntimeError:
            self._run(host, port)  # no thread can start during interpreter shutdown

    def _begin(self, host: str, port: int) -> None:
        _native.block_signals()
        self._run(host, port)

    def _run(self, host: str, port: int) -> None:
        try:
            found = _socket.getaddrinfo(host, port, self._family, _socket.SOCK_DGRAM)
            self.addresses = usable([(one[0], one[4]) for one in found], _has_route)
        except (OSError, TypeError, ValueError):
            pass
        finally:
            self._done.release()

    def wait(self, seconds: float) -> bool:
        """Returns True once the lookup has finished."""
        if self._done.acquire(True, seconds) if seconds > 0 else self._done.acquire(False):
            self._done.release()
            return True
        return False


class Outlet:
    """One destination and its socket, opened when it is first needed."""

    __slots__ = (
        "destination",
        "is_waiting",
        "look_up_at",
        "may_wait",
        "moves",
        "_socket",
        "_address",
        "_opened_at",
        "_found",
        "_is_named",
        "_look_up",
        "_congested",
        "_was_full",
        "_is_steady",
        "_timeout",
    )

    def __init__(self, destination: Destination, timeout: Optional[float] = None) -> None:
        self.destination = destination
        #: Set if its datagrams are numbered.
        self.moves: Optional[Moves] = None
        #: False while an application's thread sends.
        self.may_wait = True
        #: True while a thread waits for the socket.
        self.is_waiting = False
        #: The monotonic time of the next DNS lookup, once there has been one.
        self.look_up_at = NEVER
        self._timeout = timeout
        self._socket: Any = None
        self._address: Optional[Tuple[int, Any]] = None
        self._opened_at: Optional[float] = None
        family = None if destination.host is None else _literal(destination.host)
        self._is_named = destination.host is not None and family is None
        #: The address for the next datagram: the numeric one, or one from the latest answer of DNS.
        self._found: Optional[Tuple[int, Any]] = None
        if family is not None:
            self._found = (family, (destination.host, destination.port))
        self._look_up: Optional[LookUp] = None
        self._congested = False
        #: True if the last datagram found the socket full, and was not allowed to wait.
        self._was_full = False
        #: True while the socket is open and its address needs no DNS.
        self._is_steady = False

    def is_prompt(self) -> bool:
        """True if a datagram is unlikely to need a wait. Unix sockets and streams fill up if their reader lags."""
        return self.destination.path is None and self.destination.framing is None and not self._was_full

    def send(self, datagram: bytes) -> bool:
        """Returns False if the datagram was refused, and so lost."""
        if self._is_steady:
            try:
                self._socket.send(datagram)
                self._congested = self._was_full = False
                return True
            except OSError:
                pass  # tried again below, where it is looked at
        if self.destination.captured is not None:
            self.destination.captured.datagrams.append(datagram)
            return True
        if self.destination.is_stderr:
            return _stderr.show(datagram)
        try:
            self._move_to_found()
            if not self._open():
                return False
            try:
                while self.moves is not None and self.moves.notices:
                    self._try(self.moves.notices.pop())
                self._try(datagram)
            except ConnectionRefusedError:
                # On UDP this error refers to an earlier datagram; this one has not been sent.
                if self.destination.path is not None:
                    self.close()
                    if not self._open():
                        return False
                self._try(datagram)
        except BlockingIOError:
            self._congested = self._congested or self.may_wait
            self._was_full = not self.may_wait
            return False
        except OSError as error:
            if error.errno != errno.EMSGSIZE:
                self.close()
            return False
        self._congested = self._was_full = False
        return True

    def resolve(self, until: float) -> bool:
        """Starts the DNS lookup and waits for it until a monotonic time. Returns False while it is still running."""
        self.follow_name()
        return self._look_up is None or self._look_up.wait(until - time.monotonic())

    def abandon(self) -> None:
        """Drops the socket without closing it: after a fork its descriptor may have been reused."""
        self._is_steady = False
        if self._socket is not None:
            self._socket.detach()
            self._socket = None

    def _try(self, datagram: bytes) -> None:
        give_up_at = time.monotonic() + (CONGESTION_WAIT if self._timeout is None else self._timeout)
        while True:
            try:
                self._socket.send(datagram)
                return
            except OSError as error:
                if error.errno not in _FULL:
                    raise
                if self._congested or not self.may_wait or time.monotonic() >= give_up_at:
                    raise BlockingIOError(error.errno, "no room") from None
                self._wait_for(_native.original("time", "sleep"), 0.001)

    def _wait_for(self, operation: Callable[..., Any], *arguments: Any) -> Any:
        """Runs an operation that may block, while ``is_waiting`` tells callers not to wait for this thread."""
        try:
            self.is_waiting = True
            return operation(*arguments)
        finally:
            self.is_waiting = False

    def close(self) -> None:
        """Closes the socket; the next datagram opens another one."""
        self._is_steady = False
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _open(self) -> bool:
        if self._socket is not None:
            return True
        now = time.monotonic()
        path = self.destination.path
        again = REOPEN_UDP_AFTER if path is None else REOPEN_UNIX_AFTER
        if self._opened_at is not None and now - self._opened_at < again:
            return False
        address = (_socket.AF_UNIX, path) if path is not None else self._address
        if address is None:
            return False
        self._opened_at = now
        self._connect(address[0], address[1])
        return True

    def _connect(self, family: int, address: Any) -> None:
        self._socket = connected(family, _socket.SOCK_DGRAM, address, 0.0)
        self._is_steady = not self._is_named

    def follow_name(self) -> None:
        """Collects the answer of a DNS lookup, and starts the next one when it is due. The sender thread calls this
        even with nothing to send, so that the first datagram after a pause does not go to an old address."""
        if self._look_up is not None and self._look_up.wait(0):
            addresses = self._look_up.addresses
            # A resolver may rotate its answers, so their order is no reason to move.
            if addresses and self._found not in addresses:
                self._found = addresses[0]
            self._look_up = None
        now = time.monotonic()
        host = self.destination.host
        if self._is_named and host is not None and (self.look_up_at == NEVER or self.look_up_at <= now):
            self.look_up_at = now + LOOK_UP_AGAIN_AFTER
            self._look_up = self._look_up or LookUp(host, self.destination.port, self.destination.family)

    def _move_to_found(self) -> None:
        self.follow_name()
        found = self._found
        if found is not None and found != self._address:
            if self.moves is not None:
                self.moves.note(self._address, found)
            self._address = found
            self.close()
            self._opened_at = None


def connected(family: int, kind: int, address: Any, timeout: float) -> Any:
    """Opens a connected socket. A timeout of 0 makes it non-blocking."""
    opened = _socket.socket(family, kind)
    try:
        opened.settimeout(timeout)
        _allow_long_datagrams(opened)
        opened.connect(address)
    except BaseException:
        opened.close()
        raise
    return opened


def _allow_long_datagrams(opened: Any) -> None:
    """macOS and the BSDs reject a datagram larger than the send buffer, which is at most 9,216 bytes by default."""
    needed = 2 * _wire.DATAGRAM_BYTES_MAX
    try:
        if opened.getsockopt(_socket.SOL_SOCKET, _socket.SO_SNDBUF) < needed:
            opened.setsockopt(_socket.SOL_SOCKET, _socket.SO_SNDBUF, needed)
    except OSError:
        pass  # long datagrams will count as send errors


def _literal(host: str) -> Optional[int]:
    """The family of a numeric address; ``None`` for a name."""
    try:
        version = ipaddress.ip_address(host.partition("%")[0]).version
    except ValueError:
        return None
    return int(_socket.AF_INET if version == 4 else _socket.AF_INET6)
