"""Two weeks of seeded events: the numbers of the built-in reports, a service's page, Metrics and Fields equal those
that plain Python computes, in three time zones. The range cuts days, and Los Angeles has one of 25 hours.
CI checks that zone, and the full tier all three."""

import json
import math
import random
import re
import statistics
import urllib.parse
from collections import Counter, defaultdict
from datetime import UTC, datetime
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
import requests
from metlog_process import all_stored, free_port, until
from web_pages import chart, links, row, rows, send_otlp, text

DAY = 86_400
FIRST = int(datetime(2025, 10, 25, tzinfo=UTC).timestamp())
START = FIRST + 5 * DAY + 13 * 3600
END = FIRST + 13 * DAY + 13 * 3600
ZONES = ["UTC", "America/Los_Angeles", "Asia/Kathmandu"]
# The hours in UTC around the midnights of those zones. Using only these keeps the objects few.
HOURS = [0, 7, 8, 18, 23]


def generate():
    chance = random.Random(1)
    for _ in range(1500):
        day = chance.randrange(14)
        yield SimpleNamespace(
            # Never on a whole minute, where a metric's window ends and a message's bucket begins.
            at=FIRST + day * DAY + chance.choice(HOURS) * 3600 + chance.randrange(60) * 60 + chance.randrange(1, 60),
            logger=chance.choice(["notes", "notes", "mail"]),
            type=chance.choice(["event", "job"]),
            severity=chance.choice([3, 4, 6, 6, 6]),
            token=chance.choice(["open", "save", "share"]),
            payload="x" * chance.randrange(1, 40),
            # Together, these have more values than one query of Fields returns.
            fields={"user": f"u{chance.randrange(90)}"} | {f"id{n}": str(chance.randrange(9000)) for n in range(8)},
            ms=chance.randrange(10, 60) * (day + 1),
            cents=chance.randrange(1, 9),
        )


EVENTS = list(generate())


def between(start, end, logger=None):
    return [event for event in EVENTS if start <= event.at < end and logger in (None, event.logger)]


def grouped(events, key):
    groups = defaultdict(list)
    for event in events:
        groups[key(event)].append(event)
    return dict(sorted(groups.items()))


def errors(events):
    return sum(event.severity <= 3 for event in events)


def users(events):
    return len({event.fields["user"] for event in events})


def mean(events):
    return statistics.mean(event.ms for event in events)


def cents(events):
    return sum(event.cents for event in events)


def is_percentile(found, events, percent):
    """True within a sketch's accuracy and a page's rounding of the samples on either side of the rank."""
    ordered = sorted(event.ms for event in events)
    rank = percent / 100 * (len(ordered) - 1)
    return 0.985 * ordered[math.floor(rank)] <= found <= 1.015 * ordered[math.ceil(rank)]


def timer(event, name, ms, count):
    point = {"startTimeUnixNano": str((event.at - 1) * 10**9), "timeUnixNano": str(event.at * 10**9), "count": count}
    point |= {"sum": ms * count, "min": ms, "max": ms, "explicitBounds": [1000], "bucketCounts": [count, 0]}
    histogram = {"aggregationTemporality": 1, "dataPoints": [point]}
    return {"name": f"{event.logger}.{name}", "unit": "ms", "histogram": histogram}


def send(metlog, port):
    messages = [
        {key: getattr(event, key) for key in ["logger", "type", "severity", "payload", "fields"]}
        | {"timestamp": datetime.fromtimestamp(event.at, UTC).isoformat(), "tokens": [event.token]}
        for event in EVENTS
    ]
    requests.post(f"http://127.0.0.1:{port}/api/messages", json=messages, timeout=60).raise_for_status()
    timers = [timer(event, "request_time", event.ms, 1) for event in EVENTS]
    timers += [timer(event, "cache.get", 1, 9) for event in EVENTS]
    send_otlp(metlog, "metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": timers}]}]})
    lines = [f"{event.logger}.cents:{event.cents}|c|T{event.at}" for event in EVENTS]
    metlog.send(metlog.statsd, ["\n".join(lines[at : at + 200]) for at in range(0, len(lines), 200)])
    until("the metrics", lambda: metlog.one("select count(*) from metrics") == len(timers) + len(lines), 120)
    all_stored(metlog)


class Reader:
    """Somebody who looks at the range in one time zone."""

    def __init__(self, metlog, zone):
        self.metlog = metlog
        self.zone = ZoneInfo(zone)

    def page(self, path, **more):
        parameters = {"from": START, "to": END, "zone": self.zone.key} | more
        page = self.metlog.get(f"{path}?{urllib.parse.urlencode(parameters, doseq=True)}").decode()
        assert 'class="fault"' not in page, text(page.split('class="fault"')[1])
        return page

    def download(self, page):
        return json.loads(self.metlog.get(dict(links(page))["JSON"]))

    def report(self, name, **more):
        return self.download(self.page(f"/reports/{name}", **more))

    def midnight(self, at):
        return int(datetime.fromtimestamp(at, self.zone).replace(hour=0, minute=0, second=0).timestamp())

    def seconds_of(self, day, start=START):
        return min(self.midnight(day + 30 * 3600), END) - max(day, start)

    def days(self, events):
        return grouped(events, lambda event: self.midnight(event.at))


def section(page, name):
    return page.split(f'class="card" id="{name}"')[1].split("</section>")[0]


def points(markup, name):
    """The values of a chart's line by time, without gaps and zeros."""
    plots = map(chart, re.findall(r'data-chart="[^"]*"', markup))
    drawn = next(plot for plot in plots if name in plot["names"])
    return {at: it for at, it in zip(drawn["times"], drawn["values"][drawn["names"].index(name)], strict=True) if it}


def numbers(markup):
    """Those that are links."""
    return [float(label.split()[0].replace(",", "")) for label, _ in links(markup) if label[0].isdigit()]


def seconds(time):
    return datetime.fromisoformat(time).timestamp()


def check_daily_reports(reader):
    page = reader.page("/reports/unique-users", service="notes")
    days = reader.days(between(reader.midnight(START), END, "notes"))
    assert points(page, "users") == {day: users(events) for day, events in days.items()}
    found = [(seconds(it["day"]), it["users"], it["messages"]) for it in reader.download(page)]
    assert found == [(day, users(events), len(events)) for day, events in days.items()]
    assert "The last day is incomplete." in page

    page = reader.page("/reports/request-time", service="notes", step="1d")
    days = reader.days(between(START, END, "notes"))
    for found, (day, events) in zip(reader.download(page), days.items(), strict=True):
        assert (seconds(found["time"]), found["timer"], found["requests"]) == (day, "notes.request_time", len(events))
        assert found["mean"] == pytest.approx(mean(events))
        assert all(is_percentile(found[f"p{percent}"], events, percent) for percent in [50, 95, 99])
    assert "The first and the last day are incomplete." in page

    # A range of 90 days has a bucket for each.
    groups = grouped(between(0, END), lambda event: (reader.midnight(event.at), event.logger))
    found = [list(it.values()) for it in reader.report("error-rate", **{"from": END - 90 * DAY})]
    assert [(seconds(time), *rest) for time, *rest in found] == [
        (*key, pytest.approx(100 * errors(events) / len(events)), errors(events), len(events))
        for key, events in groups.items()
    ]


def check_other_reports(reader):
    within = between(START, END)
    found = {(it["type"], it["severity"]): it["messages"] for it in reader.report("type-and-severity")}
    assert found == Counter((event.type, event.severity) for event in within)
    found = {it["token"]: (it["messages"], it["loggers"], seconds(it["newest"])) for it in reader.report("top-tokens")}
    tokens = grouped(within, lambda event: event.token)
    assert found == {token: (len(events), 2, max(it.at for it in events)) for token, events in tokens.items()}

    volumes = {it["logger"]: it for it in reader.report("volume-by-logger")}
    timers = {it["name"]: it for it in reader.report("slowest-names")}
    counters = {it["name"]: list(it.values())[1:] for it in reader.report("counters-changed")}
    for logger, events in grouped(within, lambda event: event.logger).items():
        sizes = [len(event.payload) + sum(len(key + value) for key, value in event.fields.items()) for event in events]
        expected = [len(sizes), sum(sizes), statistics.mean(sizes), max(sizes), 1]
        assert list(volumes[logger].values())[1:6] == pytest.approx(expected)
        timer = timers[f"{logger}.request_time"]
        expected = [mean(events), max(event.ms for event in events), len(events)]
        assert [timer["mean"], timer["max"], timer["samples"]] == pytest.approx(expected)
        assert all(is_percentile(timer[f"p{percent}"], events, percent) for percent in [50, 95, 99])
        last, before = (cents(between(end - DAY, end, logger)) for end in [END, END - DAY])
        assert counters[f"{logger}.cents"] == pytest.approx([last, before, last - before, 100 * (last / before - 1)])


def check_service(reader):
    page = reader.page("/services", service="notes", user="")
    periods = [between(START, END, "notes"), between(2 * START - END, START, "notes")]
    for at, events in enumerate(periods):
        count, rate, p95, p99, messages, failures = numbers(section(page, "summary"))[at::2]
        assert (count, messages, failures) == (len(events), len(events), errors(events))
        assert rate == pytest.approx(len(events) / (END - START), rel=0.005)
        assert is_percentile(p95, events, 95) and is_percentile(p99, events, 99)
    events = periods[0]
    assert f"Mean of the time range: {mean(events):.0f} ms" in text(section(page, "request-time"))
    assert numbers(row(section(page, "counters"), "notes.cents")) == [cents(events)]
    count, p50, p95 = numbers(row(section(page, "timers"), "notes.request_time"))
    assert count == len(events) and is_percentile(p50, events, 50) and is_percentile(p95, events, 95)

    days = reader.days(between(reader.midnight(START), END, "notes"))
    daily = section(page, "unique-users-per-day")
    assert points(daily, "users") == {day: users(events) for day, events in days.items()}
    assert numbers(daily) == [number for events in reversed(days.values()) for number in (users(events), len(events))]
    assert rows(daily.split("</figure>")[1])[0].startswith(f"{datetime.fromtimestamp(END, reader.zone):%F} so far")

    page = reader.page("/services", service="notes", **{"from": END - 50 * DAY})
    days = reader.days(between(0, END, "notes"))
    assert points(section(page, "error-messages"), "messages") == {
        d: errors(it) for d, it in days.items() if errors(it)
    }
    # Less than half of a day has no rate.
    rates = {
        day: len(it) / reader.seconds_of(day, 0) for day, it in days.items() if reader.seconds_of(day, 0) > DAY / 2
    }
    for line in ["requests", "messages"]:
        assert points(section(page, "traffic"), line) == pytest.approx(rates)
    for percent in [50, 95, 99]:
        drawn = points(section(page, "request-time"), f"p{percent}")
        assert all(is_percentile(drawn[day], events, percent) for day, events in days.items())


def check_metrics(reader):
    within = between(START, END, "notes")
    days = reader.days(within)

    def summary(page, name):
        cells = page.split('class="data ends"')[1].split(f"{name}</th>")[1].split("</tr>")[0]
        return [float(number) for number in re.findall(r'title="([^"]*)"', cells)]

    models = {"mean": statistics.mean, "min": min, "max": max, "sum": sum, "count": len}
    page = reader.page("/series", name="notes.request_time", every=DAY, stat=list(models))
    for statistic, model in models.items():
        name = f"notes.request_time {statistic}"
        daily = {day: model([event.ms for event in events]) for day, events in days.items()}
        assert points(page, name) == pytest.approx(daily)
        whole = model([event.ms for event in within])
        assert summary(page, name) == pytest.approx(
            [whole, daily[max(daily)], min(daily.values()), max(daily.values())]
        )
    assert chart(page)["times"] == list(days) and "The first and the last day are incomplete." in page
    page = reader.page("/series", name="notes.request_time", every=DAY)
    assert all(is_percentile(summary(page, f"p{percent}")[0], within, percent) for percent in [50, 95, 99])

    page = reader.page("/series", name="notes.cents", every=DAY)
    rates = {day: cents(events) / reader.seconds_of(day) for day, events in days.items()}
    assert points(page, "notes.cents") == pytest.approx(rates)
    assert summary(page, "notes.cents")[0] == pytest.approx(cents(within) / (END - START))
    saved = dict(urllib.parse.parse_qsl(dict(links(page))["Show SQL"].partition("?")[2]))["sql"]
    found = {
        seconds(it["time"]): it["rate"] for it in json.loads(reader.page("/explore/export", format="json", sql=saved))
    }
    assert found == pytest.approx(rates)


def check_logs(reader):
    # Dates are those of the zone too.
    page = reader.page("/messages", by="type", **{"from": "2025-09-01", "to": "2025-11-05"})
    within = between(0, datetime(2025, 11, 5, tzinfo=reader.zone).timestamp())
    assert f"{len(within):,} messages" in section(page, "over-time")
    for kind, events in grouped(within, lambda event: event.type).items():
        assert points(section(page, "over-time"), kind) == {day: len(it) for day, it in reader.days(events).items()}

    facets = {text(it).split()[0]: it for it in section(page, "fields").split("<summary>")[1:]}
    for name in ["logger", "type", "token", *EVENTS[0].fields]:
        counts = Counter((vars(event) | event.fields)[name] for event in within)
        assert text(facets[name]).split()[1] == f"{len(counts):,}"
        listed = re.findall(r'class="value">(.*?)</span><span class="count">(.*?)<', facets[name])
        assert listed == [(value, f"{n:,}") for value, n in sorted(counts.items(), key=lambda it: (-it[1], it[0]))[:10]]


@pytest.mark.parametrize("zones", [ZONES[1:2], pytest.param(ZONES, marks=pytest.mark.full)], ids=["few", "many"])
def test_numbers_equal_plain_python_in_each_zone(start_metlog, zones):
    port = free_port()
    otlp = free_port()
    listener = f'http = "127.0.0.1:{port}"\notlp_http = "127.0.0.1:{otlp}"\n'
    metlog = start_metlog(listener=listener, extra='[warehouse]\ncompactor = "none"\n')
    metlog.otlp = otlp
    send(metlog, port)
    for zone in zones:
        for check in [check_daily_reports, check_other_reports, check_service, check_metrics, check_logs]:
            check(Reader(metlog, zone))


def test_fields_of_a_sample_are_marked_and_columns_stay_exact(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    messages = [{"type": f"t{n % 101}", "logger": f"l{n % 100}", "fields": {"user": n}} for n in range(10_100)]
    for at in range(0, len(messages), 1000):
        requests.post(
            f"http://127.0.0.1:{port}/api/messages", json=messages[at : at + 1000], timeout=60
        ).raise_for_status()
    shown = text(section(metlog.get("/messages?to=now%2B1m").decode(), "fields"))
    assert "user 10,000+" in shown and "in a sample" in shown and "type 101 column t0 100 " in shown
