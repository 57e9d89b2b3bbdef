"""Writes to stderr: the client's own errors, and what is sent to the destination ``stderr``."""

from __future__ import annotations

import sys
import time

from . import _decode, _native, _values, _wire
from ._values import as_text

_complained_at = 0.0
_warnings: "set[str]" = set()


def complain(what: str, error: BaseException) -> None:
    """Writes to stderr, at most once a minute. Avoids ``logging``, which could lead back to our own handler."""
    global _complained_at
    now = time.monotonic()
    if _complained_at == 0.0 or now - _complained_at > 60.0:
        _complained_at = now
        _write(f"{what}: {type(error).__name__}: {as_text(error)[:200]}")


def warn_once(warning: str) -> None:
    """Writes to stderr, unless this process, or one that it was forked from, has given this warning."""
    if warning not in _warnings:
        _warnings.add(warning)
        _write(warning)


def warn_of_drops() -> None:
    """For the facades, whose users look at no outcome."""
    warn_once(
        "values or messages were dropped, and this warning is not repeated; `stats()` of the metlog client counts "
        "them, which for a statsd or DogStatsD facade is `client.metlog.stats()`"
    )


def show(datagram: bytes) -> bool:
    """Prints a datagram as lines of Metlog JSON. Returns False if stderr refused one.

    Each line is one write to the descriptor, so that those of several workers do not mix."""
    write = _native.original("os", "write")
    try:
        for record in _decode.metlog_json(datagram):
            line = _wire.utf8(_values.payload_text(record) + "\n")
            while line:
                line = line[write(2, line) :]
    except OSError:
        return False
    return True


def _write(text: str) -> None:
    try:
        sys.stderr.write(f"metlog: {text}\n")
    except (OSError, ValueError, AttributeError, RuntimeError):
        pass  # no stderr: nobody to tell
