"""Has a release remember the time zone that a log has shown.

A position belongs to a path. A listener keeps the same entries as `replay --state`, but in its journal, where a test
could not change their paths.
"""

import os
from pathlib import Path

from record_teams import NOON
from release_archives import NO_COMPACTOR, listener, run
from shifted_clock import Clock

REPLAY = ["replay", "--state", "app.state", "--format", "auto", "app.log"]


def replayed(binary: Path, directory: Path) -> dict[str, object]:
    """Leaves a stopped server, and the state of a replay in UTC of `app.log`, which is in Tokyo's zone."""
    directory.mkdir()
    clock = Clock(directory)
    clock.set(NOON)
    log = directory / "app.log"
    log.write_text("2025-03-04 21:00:00,000 INFO first\n")
    os.utime(log, (NOON, NOON))

    with listener(binary, directory, name="web", extra=NO_COMPACTOR, environment=clock.environment) as metlog:
        addresses = ["--to", f"127.0.0.1:{metlog.metlog}", "--server", f"127.0.0.1:{metlog.http}"]
        run(binary, *REPLAY, *addresses, environment=clock.environment | {"TZ": "UTC"}, cwd=directory)
        assert metlog.one("select timestamp::text from messages") == "2025-03-04T12:00:00Z"
        metlog.stop()

    state = directory / "app.state"
    state.write_text(state.read_text().replace(str(directory), "ROOT"))
    return {"at": NOON, "command": REPLAY}
