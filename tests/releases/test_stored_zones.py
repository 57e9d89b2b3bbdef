"""A log keeps its position, and the time zone that it has shown. See `record_zones.py`."""

import os

import pytest
from release_archives import NO_COMPACTOR, listener, run

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)


def test_a_line_that_shows_no_zone_is_read_in_that_of_its_log(binary, recorded, tmp_path, clock):
    directory = tmp_path / "replayed"
    state = directory / "app.state"
    state.write_text(state.read_text().replace("ROOT", str(directory)))

    # No zone explains why the line is three days older than the file's last change.
    now = recorded["replayed"]["at"] + 3 * 86_400
    clock.set(now)
    with (directory / "app.log").open("a") as log:
        log.write("2025-03-04 21:10:00,000 INFO second\n")
    os.utime(directory / "app.log", (now, now))

    with listener(binary, directory, name="web", extra=NO_COMPACTOR, environment=clock.environment) as metlog:
        addresses = ["--to", f"127.0.0.1:{metlog.metlog}", "--server", f"127.0.0.1:{metlog.http}"]
        run(binary, *recorded["replayed"]["command"], *addresses, environment={"TZ": "UTC"}, cwd=directory)
        times = [row["at"] for row in metlog.sql("select timestamp::text as at from messages order by 1")]
    assert times == ["2025-03-04T12:00:00Z", "2025-03-04T12:10:00Z"]
