"""Shares one client (queue, thread and socket) among all facades with the same destination."""

from __future__ import annotations

import os
import socket
import threading
from typing import Any, Dict, Tuple

from .. import _config, _wire
from .._client import Client, follower
from .._outlet import Destination

_clients: "Dict[Tuple[Any, ...], Client]" = {}
_making = threading.Lock()


def client(destination: Destination, datagram_bytes: int) -> Client:
    """Returns the client for a destination. Its socket and thread start with the first value."""
    where = (
        destination.host,
        destination.port,
        destination.path,
        destination.framing,
        destination.family,
        datagram_bytes,
    )
    found = _clients.get(where)
    if found is None:
        with _making:
            found = _clients.get(where)
            if found is None:
                size = max(_wire.DATAGRAM_BYTES_MIN, min(datagram_bytes, _wire.DATAGRAM_BYTES_MAX))
                environment = _config.from_environment()
                timeouts = {key: text for key, text in environment.items() if key in _config.TIMEOUTS}
                target = "stderr" if environment.get("destinations") == ["stderr"] else destination
                config = {"statsd_destination": target, "statsd_datagram_bytes": size}
                found = follower({"destinations": [], **config, **timeouts})
                _clients[where] = found
    return found


def address(host: Any, port: Any, framing: "str | None" = None, family: "int | None" = None) -> Destination:
    """Builds a destination without resolving it."""
    return Destination((str(host), int(port)), framing, family)


def family_of(is_ipv6: Any) -> int:
    """The family that a caller asks for."""
    return int(socket.AF_INET6 if is_ipv6 else socket.AF_INET)


def _after_fork_in_child() -> None:
    # Another thread may have held the lock at the time of the fork.
    global _making
    _making = threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
