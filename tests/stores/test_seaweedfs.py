"""Queries over bounded time ranges equal a plain model on a real SeaweedFS, before and after merging and erasing."""

import datetime
import json
import random

import clock
import pytest
import requests
from metlog_process import until
from s3_server import CREDENTIALS, create_bucket
from stub_store import RemoteMetlog

HOUR = 3600
SETTINGS = '[warehouse]\ncompactor = "none"\nreplace_after = "never"\n'
# The last hours, and some across a midnight. Each segment has an object in each, so that a listing needs its offset for
# as long as the originals are kept.
AGES = [0, 1, 2, 3, 4, 23, 24, 25]
SEGMENTS = 14


def stamp(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).isoformat()


@pytest.mark.real_clock(reason="SeaweedFS checks signatures and dates objects by the real clock")
def test_time_ranges_equal_a_model(binary, seaweedfs, tmp_path):
    create_bucket(seaweedfs, "logs")
    key, secret = CREDENTIALS.values()
    options = {"endpoint": seaweedfs, "region": "local", "access_key_id": key, "secret_access_key": secret}
    numbers, now, times = random.Random(1), int(clock.now()), {}
    (directory := tmp_path / "metlog").mkdir()

    def check():
        # A new process has neither unstored rows nor cached listings.
        metlog.stop()
        metlog.start()
        recent = [(now - minutes * 60, now) for minutes in (30, 60, 90, 120, 150, 180, 26 * 60)]
        others = [sorted(now - numbers.randrange(hours * HOUR) for _ in range(2)) for hours in (3, 5, 26) * 2]
        for first, last in recent + others:
            condition = f"timestamp >= '{stamp(first)}' and timestamp <= '{stamp(last)}'"
            pids = [pid for pid, at in times.items() if first <= at <= last]
            for value, expected in (("count(*)", len(pids)), ("coalesce(sum(pid), 0)", sum(pids))):
                body = {"query": f"select {value} as n from messages where {condition}", "strict": True}
                response = requests.post(f"http://127.0.0.1:{metlog.http}/api/sql", json=body, timeout=60)
                assert response.json() == [{"n": expected}], body

    with RemoteMetlog(binary, directory, "s3://logs/metlog", options, extra=SETTINGS, roll="100ms") as metlog:
        for _ in range(SEGMENTS):
            new = {len(times) + 1 + nth: now - age * HOUR - numbers.randrange(HOUR) for nth, age in enumerate(AGES * 2)}
            times |= new
            rows = [json.dumps({"type": "t", "pid": pid, "timestamp": stamp(at)}) for pid, at in new.items()]
            metlog.send(metlog.metlog, rows)
            count = len(times)
            until("the rows are stored", lambda count=count: metlog.ledger()["stored"] == count, 60)
        check()
        for command in (["check", "--online"], ["compact"]):
            code, output = metlog.run(*command)
            assert code == 0, output
        check()
        metlog.config.write_text(metlog.config.read_text().replace('"never"', '"0s"'))
        assert metlog.run("compact")[0] == 0
        code, output = metlog.run("delete", "--table", "messages", "--where", "pid % 3 = 0", "--yes")
        assert code == 0, output
        times = {pid: at for pid, at in times.items() if pid % 3}
        check()
