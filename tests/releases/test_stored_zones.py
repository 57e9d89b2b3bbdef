"""A followed log keeps the time zone that it has shown. See `record_zones.py`."""

import os

import pytest
from metlog_process import until
from release_archives import NO_COMPACTOR, listener

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)


def test_a_line_that_shows_no_zone_is_read_in_that_of_its_log(binary, recorded, tmp_path, clock):
    now = recorded["followed"]["at"] + 3 * 86_400
    clock.set(now)
    log = tmp_path / "followed/app.log"
    with log.open("a") as file:
        file.write("2025-03-04 21:10:00,000 INFO second\n")
    # No zone explains why the line is three days older than the file's last change.
    os.utime(log, (now, now))

    extra = f'{NO_COMPACTOR}[[listener.files]]\npaths = ["{log}"]\n'
    with listener(binary, log.parent, name="web", extra=extra, environment=clock.environment | {"TZ": "UTC"}) as metlog:
        until("the line is read", lambda: metlog.sql("select 1 from messages where payload like '%second'"))
        times = [row["at"] for row in metlog.sql("select timestamp::text as at from messages order by 1")]
    assert times == ["2025-03-04T12:00:00Z", "2025-03-04T12:10:00Z"]
