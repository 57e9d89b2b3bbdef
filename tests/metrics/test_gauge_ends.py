"""A silent statsd gauge ends by its rhythm or with its listener, at the same time in charts, PromQL and `/render`."""

import itertools
import json
import os
import random
import subprocess
import urllib.parse

import pytest
from gauge_model import gauge_end
from metlog_process import all_stored, until
from otlp_points import NO_COMPACTOR
from shifted_clock import START
from web_pages import chart

MINUTE = 60
HOUR = 60 * MINUTE
DAY = 24 * HOUR
NOON = START // HOUR * HOUR
IDLE_AFTER = 10 * MINUTE


def get(metlog, path, **parameters):
    return metlog.get(f"{path}?{urllib.parse.urlencode(parameters)}").decode()


def in_promql(metlog, name, at):
    found = json.loads(get(metlog, "/prometheus/api/v1/query", query=name, time=at))["data"]["result"]
    return {series["metric"]["pod"]: float(series["value"][1]) for series in found}


def in_render(metlog, name, at, length):
    """The last points of a range of this length. A long range has coarser points, and reads rollups."""
    target = f"seriesByTag('name=stats.gauges.{name}')"
    found = json.loads(get(metlog, "/render", target=target, format="json", until=at, **{"from": at - length}))
    last = {series["tags"]["pod"]: series["datapoints"][-1][0] for series in found}
    return {pod: value for pod, value in last.items() if value is not None}


def chart_lines(metlog, name, start, end, **keys):
    page = get(metlog, "/series", name=name, type="gauge", to=end, **{"from": start}, **keys)
    plot = chart(page) if "data-chart=" in page else {"names": [], "values": []}
    return dict(zip(plot["names"], plot["values"], strict=True))


def in_chart(metlog, name, at, length):
    lines = chart_lines(metlog, name, at - length, at, stat="last", by="tag:pod", every="10m")
    return {label.split()[-1]: values[-1] for label, values in lines.items() if values[-1] is not None}


def send_history(metlog, lines):
    before = metlog.one("select count(*) from metrics")
    for batch in itertools.batched(lines, 500, strict=False):
        metlog.send(metlog.statsd, ["\n".join(batch)])
        before += len(batch)
        until("the rows", lambda expected=before: metlog.one("select count(*) from metrics") == expected)


def lasting_value(reports, at):
    """The value at a time of a gauge with these values by time, or `None`."""
    times = [time for time in reports if time <= at]
    return reports[max(times)] if times and at < gauge_end(times, IDLE_AFTER) else None


def random_reports(chance):
    """Spells of reports with one interval each. None is in the minute before a whole ten minutes, or ends on one."""
    reports = {}
    time = NOON - chance.randrange(6 * 24, 9 * 6 * 24) * 10 * MINUTE + MINUTE + 7
    for _ in range(chance.randint(1, 3)):
        interval = chance.choice([2 * MINUTE, 2 * MINUTE, 20 * MINUTE, 2 * HOUR, DAY])
        for _ in range(chance.choice([1, 3, 4, 9])):
            time += interval
            reports[time] = chance.randrange(1, 1000)
        time += chance.choice([20 * MINUTE, 6 * HOUR, 2 * DAY])
    return {time: value for time, value in reports.items() if time < NOON}


def test_every_reader_ends_random_gauges_as_the_model_does(start_metlog, clock):
    metlog = start_metlog(statsd=f'idle_after = "{IDLE_AFTER}s"\n', extra=NO_COMPACTOR)
    chance = random.Random(1)
    pods = {f"p{nth}": random_reports(chance) for nth in range(8)}
    reports = [(pod, time, value) for pod, own in pods.items() for time, value in own.items()]
    # Only an hour with several objects is merged.
    for half in [reports[::2], reports[1::2]]:
        send_history(metlog, [f"pool:{value}|g|#pod:{pod}|T{time}" for pod, time, value in half])
        all_stored(metlog)

    def check():
        for pod in chance.sample(list(pods.values()), 3):
            since = chance.choice([max(pod, default=NOON), chance.choice([*pod, NOON])])
            later = since + chance.choice([10 * MINUTE, 20 * MINUTE, HOUR, 8 * HOUR, 7 * DAY])
            at = min(NOON, later // 600 * 600)
            expected = {name: value for name, own in pods.items() if (value := lasting_value(own, at))}
            assert in_promql(metlog, "pool", at) == expected, at
            assert in_render(metlog, "pool", at, chance.choice([MINUTE, 3 * DAY])) == expected, at
            assert in_chart(metlog, "pool", at, chance.choice([10 * MINUTE, 9 * HOUR])) == expected, at

    check()
    # Merged hours have summaries and rollups, from which the readers rule out gauges.
    metlog.stop()
    clock.set(START + DAY)
    subprocess.run([metlog.binary, "compact", "--config", metlog.config], check=True, timeout=120)
    assert list((metlog.folder / "warehouse/merged").rglob("*.parquet"))
    metlog.start()
    check()


def test_replaced_pods_do_not_add_up(start_metlog):
    metlog = start_metlog(extra=NO_COMPACTOR)
    # Three pods report each minute, and are replaced each hour.
    times = range(NOON - 4 * HOUR + 1, NOON, MINUTE)
    send_history(metlog, [f"pool:10|g|#pod:{time // HOUR}-{nth}|T{time}" for time in times for nth in range(3)])

    assert sum(in_promql(metlog, "pool", NOON).values()) == 30
    assert sum(in_render(metlog, "pool", NOON, DAY).values()) == 30
    assert chart_lines(metlog, "pool", NOON - 4 * HOUR, NOON, stat="last", every="1h") == {"pool": [30] * 4}
    # The former pods count for their five minutes of `idle_after`, and not for all of the bucket.
    sums = chart_lines(metlog, "pool", NOON - 4 * HOUR, NOON, stat="sum", every="1h")
    assert sums == {"pool": pytest.approx([30, 32.5, 32.5, 32.5])}


def everywhere(metlog, at):
    """The gauges that count at a time, on which all readers must agree."""
    at = int(at) // 600 * 600
    found = in_promql(metlog, "queue", at)
    assert in_render(metlog, "queue", at, MINUTE) == found
    assert in_chart(metlog, "queue", at, 10 * MINUTE) == found
    return found


def report(metlog, pod, value):
    metlog.send(metlog.statsd, [f"queue:{value}|g|#pod:{pod}"])
    until("the gauge", lambda: metlog.one(f"select count(*) from metrics where value = {value}") == 1)
    all_stored(metlog)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_gauge_ends_with_its_listener_but_not_for_a_restart(start_metlog, clock, end):
    stays = start_metlog(name="stays", listener='hostname = "stays"\n', extra=NO_COMPACTOR)
    warehouse = stays.folder / "warehouse"
    leaves = start_metlog(name="leaves", listener='hostname = "leaves"\n', warehouse=warehouse, extra=NO_COMPACTOR)
    report(stays, "a", 30)
    report(leaves, "b", 50)
    getattr(leaves, end)()

    # Files have the real time, whatever the test's clock says.
    os.utime(warehouse / "listeners/leaves.json", (clock.now(), clock.now()))
    clock.set(START + 2 * HOUR)
    until("the gauge has ended", lambda: in_promql(stays, "queue", START + HOUR) == {"a": 30})
    assert everywhere(stays, START + HOUR) == {"a": 30}
    assert in_promql(stays, "queue", START + 4 * MINUTE) == {"a": 30, "b": 50}

    leaves.start()
    until("the gauge is back", lambda: len(in_promql(stays, "queue", START + HOUR)) == 2)
    assert everywhere(stays, clock.now()) == {"a": 30, "b": 50}


def test_a_gauge_ends_with_its_host_name(start_metlog, clock):
    metlog = start_metlog(listener='hostname = "host1"\n', extra=NO_COMPACTOR)
    for nth in [1, 2]:
        report(metlog, f"p{nth}", nth)
        metlog.stop()
        metlog.config.write_text(metlog.config.read_text().replace(f'"host{nth}"', f'"host{nth + 1}"'))
        metlog.start()
    report(metlog, "p3", 3)
    until("only the new gauge counts", lambda: in_promql(metlog, "queue", clock.now()) == {"p3": 3})

    metlog.stop()
    clock.set(START + HOUR)
    metlog.start()
    assert everywhere(metlog, START + HOUR) == {"p3": 3}
