"""A time without a zone is in the host's zone, unless its file shows another, however the file is read."""

import datetime
import json
import os
import subprocess
from zoneinfo import ZoneInfo

import clock
import pytest
from metlog_process import until

SECONDS = "select logger, cast(extract(epoch from timestamp) as bigint) as at from messages order by 1, 2"
# Berlin's clocks show 02:30 twice on 26 October 2025.
SEASONS = ["2025-01-04T05:06:07Z", "2025-07-04T05:06:07Z", "2025-10-26T00:30:00Z", "2025-10-26T00:59:00Z"]
SEASONS += ["2025-10-26T01:30:00Z"]


def write_logs(directory):
    """Writes logs of a host in Berlin, and returns each one's times."""
    now = int(clock.now())
    old = [int(datetime.datetime.fromisoformat(time).timestamp()) for time in SEASONS]
    logs = {
        "old.log": ("Europe/Berlin", old),
        "local.log": ("Europe/Berlin", [now - 600, now]),
        "utc.log": ("UTC", [now - 600, now]),
        "tokyo.log": ("Asia/Tokyo", [now - 600, now]),
    }
    for name, (zone, times) in logs.items():
        written = [datetime.datetime.fromtimestamp(time, ZoneInfo(zone)) for time in times]
        (directory / name).write_text("".join(f"{time:%F %T},000 INFO paid\n" for time in written))
    return [{"logger": name, "at": time} for name, (_, times) in sorted(logs.items()) for time in times]


@pytest.mark.parametrize("zone", ["Europe/Berlin", "CET-1CEST,M3.5.0,M10.5.0/3"])
def test_followed_and_opened_files(start_metlog, binary, tmp_path, monkeypatch, zone):
    monkeypatch.setenv("TZ", zone)
    expected = write_logs(tmp_path)
    metlog = start_metlog(listener=f'files = [{{paths = ["{tmp_path}/*.log"]}}]\n')
    until("all lines are read", lambda: metlog.ledger()["received"] == len(expected))
    assert metlog.sql(SECONDS) == expected

    command = [binary, "query", "--format", "ndjson", "--from-files", *tmp_path.glob("*.log"), SECONDS]
    opened = subprocess.run(command, capture_output=True, text=True, check=True)
    assert list(map(json.loads, opened.stdout.splitlines())) == expected
    assert "found: times without a zone are in +09:00" in opened.stderr


def test_replayed_files_and_a_named_zone(start_metlog, binary, tmp_path):
    metlog, expected = start_metlog(), write_logs(tmp_path)
    command = [binary, "replay", "--format", "auto", "--to", f"127.0.0.1:{metlog.metlog}"]
    named = ["--time-zone", "+01:00", "--logger", "with a zone", tmp_path / "utc.log"]
    for arguments in [list(tmp_path.glob("*.log")), named]:
        subprocess.run([*command, *arguments], env=os.environ | {"TZ": "Europe/Berlin"}, check=True)
    expected += [{"logger": "with a zone", "at": row["at"] - 3_600} for row in expected if row["logger"] == "utc.log"]
    until("all lines arrive", lambda: metlog.ledger()["received"] == len(expected))
    assert metlog.sql(SECONDS) == expected
