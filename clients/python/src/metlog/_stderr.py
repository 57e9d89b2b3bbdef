"""Reports the client's own errors."""

from __future__ import annotations

import sys
import time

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


def _write(text: str) -> None:
    try:
        sys.stderr.write(f"metlog: {text}\n")
    except (OSError, ValueError, AttributeError, RuntimeError):
        pass  # no stderr: nobody to tell
