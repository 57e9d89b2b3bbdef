"""A timer's mean and percentiles weigh each value by its sample rate, in carbon, SQL, `/render` and reports."""

import json
import re
import urllib.parse

import pytest
from metlog_process import Carbon, until

# They stand for 100 calls of 10 ms, and 900 of 1,000 ms.
QUICK = ["t:10|ms"] * 100
SLOW = ["t:1000|ms|@0.01"] * 9
MEAN = 901
WEIGHTED_MEAN = "select sum(scaled(sum, count, samples)) / sum(count) from metrics"


def rendered(metlog, target):
    query = urllib.parse.urlencode({"target": target, "from": "-3d", "format": "json"})
    return [value for it in json.loads(metlog.get(f"/render?{query}")) for value, _ in it["datapoints"] if value]


def send(metlog, lines, samples):
    metlog.send(metlog.statsd, ["\n".join(lines)])
    until("the window has closed", lambda: metlog.sql("select sum(samples) as n from metrics") == [{"n": samples}])


def test_rates_that_differ_within_a_window(start_metlog):
    carbon = Carbon()
    metlog = start_metlog(extra=f'[sink.graphite]\naddress = "127.0.0.1:{carbon.port}"\nconfirm_after = "100ms"\n')
    send(metlog, QUICK + SLOW, 109)
    expected = {"mean": MEAN, "median": 1000, "upper_90": 1000, "mean_90": 890, "std": 297, "count": 1000}

    def in_carbon():
        points = {path.removeprefix("stats.timers.t."): value for (path, _), value in carbon.last().items() if value}
        return {name: points.get(name) for name in expected}

    until("carbon has the statistics", lambda: in_carbon() == pytest.approx(expected))
    assert {name: rendered(metlog, f"stats.timers.t.{name}")[0] for name in expected} == pytest.approx(expected)
    assert [metlog.one("select sum / samples from metrics"), metlog.one(WEIGHTED_MEAN)] == pytest.approx([MEAN, MEAN])


def test_rates_that_differ_between_windows(start_metlog):
    # The test's clock begins with a minute, so both windows are in one step of `/render`.
    metlog = start_metlog()
    send(metlog, QUICK, 100)
    send(metlog, SLOW, 109)

    assert metlog.one(WEIGHTED_MEAN) == pytest.approx(MEAN)
    assert rendered(metlog, "stats.timers.t.mean") == pytest.approx([MEAN])
    assert rendered(metlog, "stats.timers.t.std") == pytest.approx([297])
    assert re.search(rf">{MEAN}\b", metlog.get("/reports/slowest-names").decode())
