"""Months of statsd values give the same numbers in `/render`, charts, alerts, PromQL and whisper as in one plain model.

The model: a counter's counts add up. A set has its largest size. A timer's percentile is the smallest value that at
least that share of the values do not exceed. A gauge has its last value, until its rhythm ends it.

These differences are intended:

1. Graphite dates a window by its end, so a point at `t` has the windows that end from `t` on, as in carbon. Charts,
   alerts and PromQL put a window into the time in which its values arrived.
2. An idle count is 0 in a chart. In `/render` and whisper it ends after `idle_after`, as statsd's series do.
3. A gauge ends after `idle_after` in whisper, because the listener frees its room unless `repeat_gauges` is set.
4. In a step with several reports, `/render` has their plain mean, which rollups can give. A chart weighs each by its
   time, and whisper has the mean of its finer points.
5. A gauge that begins within a chart's bucket counts for the whole bucket in a sum, so that the newest point is not too
   low. If one ends there, each counts for its time.
6. PromQL has only gauges for a set's size and a timer's quantiles, so these are of the last window.
7. Graphite's `upper_90` has the rank of Etsy's statsd, which rounds to the nearest, and a longer step has the largest.
8. A sketch's percentile is within 1 % of the value.
"""

import datetime
import json
import math
import os
import random
import statistics
import subprocess
import urllib.parse
from collections import defaultdict
from pathlib import Path

import pytest
from carbon_cache import SHIPPED
from gauge_model import gauge_end
from metlog_process import Carbon, all_stored, until
from saved_reports import NEW, save
from shifted_clock import START
from web_pages import chart

WINDOW, IDLE_AFTER, HOUR, DAY = 10, 300, 3600, 86400
GAUGE_LIFE = 7 * DAY
DAYS = 110
TYPES = {"orders": "c", "queue": "g", "wait": "ms", "users": "s"}
KINDS = {"orders": "counter", "queue": "gauge", "wait": "timer", "users": "set"}
# Each worker sends between these days. The third replaces the first.
WORKERS = {"a": (0, 50), "b": (0, DAYS), "c": (45, DAYS)}
# A tag that OpenTelemetry's senders also set makes no difference.
TAGS = {"a": ["worker=a"], "b": ["service.name=shop", "worker=b"], "c": ["worker=c"]}
STATISTICS = {
    "orders": ["count"],
    "queue": ["sum", "last", "mean", "min", "max", "p90", "std"],
    "wait": ["count", "max", "p50", "p90", "p99"],
    "users": ["max"],
}
# Each path with its metric, the value of a window, and how a longer step combines these.
PATHS = {
    "stats.counters.orders.count": ("orders", sum, sum),
    "stats.gauges.queue": ("queue", lambda values: values[-1], statistics.fmean),
    "stats.sets.users.count": ("users", lambda values: len(set(values)), max),
    "stats.timers.wait.count": ("wait", len, sum),
    "stats.timers.wait.upper": ("wait", max, max),
    "stats.timers.wait.upper_90": (
        "wait",
        lambda values: sorted(values)[int(0.9 * len(values) + 0.5) - 1],
        max,
    ),
}
# Writes points as they would have arrived, into the files that carbon would create. Then reads each range.
WHISPER = """
import json, sys, whisper
from carbon.conf import settings
settings.CONF_DIR, directory = sys.argv[1:]
from carbon import log, storage
log.msg = lambda text: None
schemas, rules = storage.loadStorageSchemas(), storage.loadAggregationSchemas()
points, starts, now = json.load(sys.stdin)
found = {}
for path, own in points.items():
    schema, rule = (next(it for it in choices if it.matches(path)) for choices in (schemas, rules))
    file = f"{directory}/{path}.wsp"
    whisper.create(file, [archive.getTuple() for archive in schema.archives], *rule.archives)
    for at, value in own:
        whisper.update(file, value, at, now=at)
    found[path] = [whisper.fetch(file, start, now, now=now) for start in starts]
print(json.dumps(found))
"""


def percentile(percent, weighted):
    rank = percent * sum(weight for _, weight in weighted) / 100
    for value, weight in sorted(weighted):
        rank -= weight
        if rank <= 0:
            return value
    raise AssertionError("no values")


def mean(weighted):
    return sum(value * weight for value, weight in weighted) / sum(weight for _, weight in weighted)


class Model:
    """The values of each metric and worker, by the end of their window."""

    def __init__(self):
        self.sent = {name: {worker: {} for worker in WORKERS} for name in TYPES}
        self.ends = []

    def windows(self, name, start, end):
        return [values for own in self.sent[name].values() for at, values in own.items() if start < at <= end]

    def gauge_end(self, worker, latest):
        """When a gauge's last report up to a time stops counting."""
        return gauge_end(at for at in self.sent["queue"][worker] if at <= latest)

    def gauge_spells(self, worker, start, end):
        """Each value that a gauge has between two times, with the times from which and until which it has that."""
        reports = list(self.sent["queue"][worker].items())
        spells = []
        for (at, values), (following, _) in zip(reports, [*reports[1:], (math.inf, None)], strict=False):
            since, up_to = (
                max(at - WINDOW, start),
                min(following - WINDOW, self.gauge_end(worker, at), end),
            )
            if since < up_to:
                spells.append((values[-1], since, up_to))
        return spells

    def gauge(self, statistic, start, end):
        series = [own for worker in WORKERS if (own := self.gauge_spells(worker, start, end))]
        if not series:
            return None
        weighted = [[(value, up_to - since) for value, since, up_to in own] for own in series]
        pooled = [pair for own in weighted for pair in own]
        spells = [spell for own in series for spell in own]
        lasts = [value for value, _, up_to in spells if up_to == end]
        has_ended = any({up_to for *_, up_to in own} - {end, *(since for _, since, _ in own)} for own in series)
        seconds = max(up_to for *_, up_to in spells) - min(since for _, since, _ in spells)
        total = sum(value * weight for value, weight in pooled) / seconds if has_ended else sum(map(mean, weighted))
        return {
            "sum": total,  # Difference 5.
            "last": sum(lasts) if lasts else None,
            "mean": mean(pooled),
            "min": min(pooled)[0],
            "max": max(pooled)[0],
            "p90": percentile(90, pooled),
            "std": math.sqrt(mean([((value - mean(pooled)) ** 2, weight) for value, weight in pooled])),
        }[statistic]

    def value(self, name, statistic, start, end):
        """A statistic of all workers for the values that arrived between two times."""
        if name == "queue":
            return self.gauge(statistic, start, end)
        windows = self.windows(name, start, end)
        values = [value for own in windows for value in own]
        if name == "users":
            return max((len(set(own)) for own in windows), default=0)
        if statistic == "count":
            return sum(values) if name == "orders" else len(values)
        if not values:
            return None
        return max(values) if statistic == "max" else percentile(int(statistic[1:]), [(it, 1) for it in values])

    def points(self, path, worker, step, gauge_life=None):
        """The points of a Graphite path, by time. See differences 1, 2 and 4."""
        name, of_window, combine = PATHS[path]
        steps = defaultdict(list)
        for at, values in self.sent[name][worker].items():
            steps[at - at % step].append(of_window(values))
        points = {}
        for (at, own), following in zip(steps.items(), [*list(steps)[1:], math.inf], strict=False):
            if name == "queue":
                ended = at + gauge_life if gauge_life else math.ceil(self.gauge_end(worker, at + step - 1))
                points |= dict.fromkeys(range(at, min(ended, following), step), own[-1])
            elif path.endswith(".count"):
                points |= dict.fromkeys(range(at, min(at + IDLE_AFTER, following), step), 0)
            points[at] = combine(own)
        return points


def send_months(metlog, clock, chance):
    """Sends bursts of windows, with idle spells from seconds to weeks. The last is shortly before `START`."""
    model = Model()
    bursts = [START - chance.randrange(8 * HOUR, DAYS * DAY) for _ in range(9)] + [
        START - 26 * HOUR,
        START - 2 * HOUR,
    ]
    times = set()
    windows = []
    for at in bursts:
        for _ in range(chance.randint(2, 4)):
            at += chance.choice([WINDOW, 2 * WINDOW, 70, 400, 1500])
            times.add(at - at % WINDOW)
    for at in sorted(times):
        day = DAYS - (START - at) / DAY
        sent = {
            (name, worker): [chance.choice([0, 3, 20, 20, 45, 700, 9000]) for _ in range(chance.randint(1, 12))]
            for name in TYPES
            for worker, (first, last) in WORKERS.items()
            if first <= day <= last and chance.random() < 0.6
        }
        tags = {worker: ",".join(own).replace("=", ":") for worker, own in TAGS.items()}
        lines = [f"{name}:{it}|{TYPES[name]}|#{tags[worker]}" for (name, worker), own in sent.items() for it in own]
        # Both a stop and a running listener would wait for the window's whole length, wherever the clock is moved.
        metlog.kill()
        clock.set(at - WINDOW)
        metlog.start()
        received = metlog.ledger()["received"]
        metlog.send(metlog.statsd, ["\n".join([*lines, "windows:1|c"])])
        until(
            "the values arrive",
            lambda received=received: metlog.ledger()["received"] > received,
        )
        windows.append(sent)
    metlog.kill()
    clock.set(START)
    metlog.start()
    # On a slow machine, values can miss the window that was meant for them.
    query = "select extract(epoch from timestamp) as t from metrics where name = 'windows' order by 1"
    rows = until(
        "each window has closed",
        lambda: len(found := metlog.sql(query)) == len(windows) and found,
    )
    model.ends = [int(row["t"]) for row in rows]
    for at, sent in zip(model.ends, windows, strict=True):
        for (name, worker), values in sent.items():
            model.sent[name][worker][at] = values
    all_stored(metlog)
    return model


def get(metlog, path, **parameters):
    return metlog.get(f"{path}?{urllib.parse.urlencode(parameters, doseq=True)}").decode()


def check_render(metlog, model, start, end):
    targets = [f"seriesByTag('name={path}')" for path in PATHS]
    found = {}
    for series in json.loads(
        get(
            metlog,
            "/render",
            target=targets,
            format="json",
            until=end,
            **{"from": start},
        )
    ):
        found[series["target"]] = {at: value for value, at in series["datapoints"] if value is not None}
    step = next(step for days, step in [(100, HOUR), (14, 600), (2, 60), (0, WINDOW)] if end - start > days * DAY)
    for path in PATHS:
        for worker in WORKERS:
            points = model.points(path, worker, step)
            expected = {at: value for at, value in points.items() if start < at <= end}
            assert found.get(";".join([path, *TAGS[worker]]), {}) == pytest.approx(expected), (path, worker, start, end)


def near(expected, statistic):
    """See difference 8."""
    return pytest.approx(expected, rel=0.0101 if statistic.startswith("p") else 1e-6, abs=1e-9)


def known(points):
    return {at: value for at, value in points.items() if value is not None}


def check_chart(metlog, model, name, statistic, start, end, step):
    page = get(
        metlog,
        "/series",
        name=name,
        stat=statistic,
        every=step,
        to=end,
        zone="UTC",
        **{"from": start},
    )
    assert 'class="fault"' not in page
    expected = {at: model.value(name, statistic, at, at + step) for at in range(start, end, step)}
    if "data-chart" not in page:
        assert not any(expected.values()), (name, statistic, start, end)
        return
    plot = chart(page)
    found = dict(zip(plot["times"], *plot["values"], strict=True))
    assert found.keys() == expected.keys()
    assert known(found) == near(known(expected), statistic), (
        name,
        statistic,
        start,
        end,
        step,
    )


def promql(metlog, query, start, end, step):
    answer = json.loads(
        get(
            metlog,
            "/prometheus/api/v1/query_range",
            query=query,
            start=start,
            end=end,
            step=step,
        )
    )
    return {at: float(value) for series in answer["data"]["result"] for at, value in series["values"]}


def check_promql(metlog, model, start, end, step):
    times = range(start + step, end + 1, step)
    for query, name in [("orders", "orders"), ("wait_count", "wait")]:
        found = promql(metlog, f"sum(increase({query}[{step}s]))", times[0], end, step)
        expected = {at: count for at in times if (count := model.value(name, "count", at - step, at))}
        assert {at: count for at, count in found.items() if count} == pytest.approx(expected), (query, start, end)
    expected = {at: total for at in times if (total := model.gauge("last", at - 1, at)) is not None}
    assert promql(metlog, "sum(queue)", times[0], end, step) == expected, (
        start,
        end,
        step,
    )


def check_last_window_in_promql(metlog, model, at):
    """See difference 6."""
    for worker in WORKERS:
        if members := model.sent["users"][worker].get(at):
            assert promql(metlog, f'users{{worker="{worker}"}}', at, at, 1) == {at: len(set(members))}
        if values := model.sent["wait"][worker].get(at):
            found = promql(metlog, f'wait{{worker="{worker}", quantile="0.9"}} * 1000', at, at, 1)
            assert found == near({at: percentile(90, [(it, 1) for it in values])}, "p90")


def check_alerts(metlog, model, chance):
    rules = {}
    for name, own in STATISTICS.items():
        for window in [IDLE_AFTER, chance.choice([4 * HOUR, 27 * HOUR])]:
            statistic = chance.choice(own)
            title = f"{name} {statistic} {window}"
            keys = {
                "kind": "metric",
                "type": KINDS[name],
                "name": name,
                "stat": statistic,
            }
            rule = {
                "comparison": ">",
                "threshold": -1,
                "window": f"{window}s",
                "every": "1h",
            }
            fields = {f"query.{key}": it for key, it in keys.items()} | {f"alert.{key}": it for key, it in rule.items()}
            save(metlog, NEW, {"title": title} | fields)
            rules[title] = (name, statistic, window)

    def evaluated():
        found = [rule for rule in json.loads(metlog.get("/api/alerts"))["rules"] if rule["evaluated"]]
        return len(found) == len(rules) and found

    for rule in until("each rule is evaluated", evaluated, 120):
        name, statistic, window = rules[rule["title"]]
        at = rule["evaluated"] / 1e6
        expected = model.value(name, statistic, at - window, at)
        found = [alert["value"] for alert in rule["alerts"]]
        assert not rule["error"] and found == near([] if expected is None else [expected], statistic), rule


def rolled_up(points, step, combine):
    steps = defaultdict(list)
    for at, value in points.items():
        steps[at - at % step].append(value)
    return {at: combine(values) for at, values in steps.items()}


def check_whisper(metlog, model, directory):
    """`resend` gives the lines that carbon would have got from a listener whose clock did not jump."""
    carbon = Carbon()
    first, last = (datetime.datetime.fromtimestamp(at, datetime.UTC).isoformat() for at in [model.ends[0], START - 60])
    command = [
        metlog.binary,
        "resend",
        "--config",
        metlog.config,
        "--from",
        first,
        "--to",
        last,
    ]
    command += ["--address", f"127.0.0.1:{carbon.port}", "--finest-retention", "365d"]
    subprocess.run(command, check=True, timeout=120)
    carbon.close()
    lines = defaultdict(list)
    for (path, at), value in sorted(carbon.last().items()):
        if path.partition(";")[0] in PATHS:
            lines[path].append([at, value])
    starts = [START - 5 * HOUR, START - 6 * DAY, START - (DAYS + 1) * DAY]
    command = [
        Path(os.environ["METLOG_CACHE"]) / "python/graphite/bin/python",
        "-c",
        WHISPER,
        SHIPPED,
        directory,
    ]
    output = subprocess.run(
        command,
        input=json.dumps([lines, starts, START]),
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    fetched = json.loads(output.stdout)
    for path, (_, _, combine) in PATHS.items():
        for worker in WORKERS:
            points = model.points(path, worker, WINDOW, IDLE_AFTER)  # Difference 3.
            for (begin, end, step), values in fetched[";".join([path, *TAGS[worker]])] if points else []:
                points = rolled_up(points, step, combine)
                found = {at: it for at, it in zip(range(begin, end, step), values, strict=True) if it is not None}
                assert found == pytest.approx({at: it for at, it in points.items() if at >= begin}), (
                    path,
                    worker,
                    step,
                )


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(2, 7))])
def test_random_months_give_one_number_in_every_reader(start_metlog, clock, tmp_path, seed):
    chance = random.Random(seed)
    clock.set(START - (DAYS + 1) * DAY)
    metlog = start_metlog(flush=f"{WINDOW}s", extra='[sink.graphite]\nconfirm_after = "100ms"\n')
    model = send_months(metlog, clock, chance)
    check_alerts(metlog, model, chance)
    check_whisper(metlog, model, tmp_path)

    charts = [(name, statistic) for name, own in STATISTICS.items() for statistic in own]
    zooms = [
        (WINDOW, 90),
        (60, 120),
        (600, 200),
        (HOUR, 100),
        (6 * HOUR, 160),
        (DAY, 105),
    ]
    for step, count in zooms:
        # A range has a window, or lies in the idle spell after one, or has the end of a gauge's life.
        inner = chance.choice(model.ends) + chance.choice([0, 0, chance.randrange(GAUGE_LIFE), GAUGE_LIFE])
        end = min(inner + chance.randrange(1, count) * step, START) // step * step
        start = end - count * step
        check_render(metlog, model, start, end)
        check_promql(metlog, model, start, end, step)
        check_last_window_in_promql(metlog, model, chance.choice(model.ends))
        for name, statistic in [("queue", "sum"), *chance.sample(charts, 4)]:
            check_chart(metlog, model, name, statistic, start, end, step)
