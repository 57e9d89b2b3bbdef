"""Has a release remember the time zone that a followed log has shown."""

import os
from pathlib import Path

from metlog_process import until
from record_teams import NOON
from release_archives import NO_COMPACTOR, listener
from shifted_clock import Clock


def followed(binary: Path, directory: Path) -> dict[str, int]:
    """Leaves a stopped server in UTC, and its `app.log`, which is in Tokyo's zone."""
    directory.mkdir()
    clock = Clock(directory)
    clock.set(NOON)
    log = directory / "app.log"
    log.write_text("2025-03-04 21:00:00,000 INFO first\n")
    os.utime(log, (NOON, NOON))

    extra = f'{NO_COMPACTOR}[[listener.files]]\npaths = ["{log}"]\n'
    with listener(binary, directory, name="web", extra=extra, environment=clock.environment | {"TZ": "UTC"}) as metlog:
        [row] = until("the line is read", lambda: metlog.sql("select timestamp::text as at from messages"))
        metlog.stop()
    assert row == {"at": "2025-03-04T12:00:00Z"}, row
    return {"at": NOON}
