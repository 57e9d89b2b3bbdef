"""Charts without SQL: their numbers equal plain Python's, their bars lead to their rows, and they are saved whole."""

import csv
import hashlib
import html
import io
import itertools
import json
import math
import random
import re
import statistics
import urllib.parse
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import clock
import pytest
import requests
from metlog_process import all_stored, free_port, until
from remote_write import series, write
from saved_reports import NEW, post, save, send
from web_pages import card, chart, links, resource, rows, send_otlp, text

DAY = 86_400
# The range has the day of 25 hours, and cuts its first and last day.
ZONE = ZoneInfo("America/Los_Angeles")
FIRST = int(datetime(2025, 10, 26, tzinfo=UTC).timestamp())
START = FIRST + 5 * DAY
END = FIRST + 10 * DAY
PLANS = [
    "free",
    "free",
    "free",
    "other",
    "other",
    'it\'s "a" <b> or :to*',
    "team",
    "",
    None,
]
MEASURES = {"sum": sum, "mean": statistics.mean, "min": min, "max": max}
MEASURES["p95"] = lambda values: sorted(values)[math.ceil(0.95 * len(values) - 1e-9) - 1]
ACCESS = "".join(
    f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rights}\n'
    for name, rights in [("root", 'role = "admin"'), ("reader", 'loggers = ["notes"]')]
)


def generate():
    chance = random.Random(1)
    # Two hours of each day keep the objects few.
    times = [FIRST + day * DAY + hour * 3600 + at for day in range(10) for hour in [7, 20] for at in range(3600)]
    for at in sorted(chance.sample(times, 1200)):
        yield SimpleNamespace(
            at=at,
            logger=chance.choice(["notes", "notes", "mail"]),
            tokens=chance.choices(["open", "save", "share"], k=chance.randrange(3)),
            user=chance.choice([None, *[f"u{n}" for n in range(70)]]),
            plan=chance.choice(PLANS),
            ms=chance.choice(
                [
                    None,
                    "NaN",
                    "inf",
                    "-",
                    *[chance.randrange(-50, 9000) for _ in range(9)],
                ]
            ),
        )


EVENTS = list(generate())


def grouped(events, key):
    groups = defaultdict(list)
    for event in events:
        groups[key(event)].append(event)
    return groups


def plan(event):
    return {None: "(none)", "": "(empty)"}.get(event.plan, event.plan)


def day(at):
    return datetime.fromtimestamp(at, ZONE).date()


def measured(measure, events):
    if measure == "count":
        return len(events)
    if measure == "distinct":
        return len({str(event.ms) for event in events if event.ms is not None})
    values = [event.ms for event in events if isinstance(event.ms, int)]
    return MEASURES[measure](values) if values or measure == "sum" else None


def top_list(markup):
    """The exact values in each row, by its name."""
    found = re.findall(r'<th scope="row"[^>]*>(.*?)</th>(.*?)</tr>', markup)
    return {text(name): [float(it) for it in re.findall(r'title="([^"]*)"', cells)] for name, cells in found}


def result(metlog, path="/messages/chart", **keys):
    markup = card(metlog, f"{path}?{urllib.parse.urlencode(keys, doseq=True)}", "result")
    assert 'class="fault"' not in markup, text(markup)
    return markup


def table_in_file(metlog, markup):
    return list(csv.DictReader(io.StringIO(metlog.get(dict(links(markup))["CSV"]).decode("utf-8-sig"))))


def query_of(address):
    return dict(urllib.parse.parse_qsl(address.partition("?")[2]))


class Reader:
    def __init__(self, metlog, events):
        self.metlog = metlog
        self.events = [event for event in events if START <= event.at < END]
        self.before = [event for event in events if event.at < START]

    def show(self, **keys):
        return result(self.metlog, **keys, **{"from": START, "to": END, "zone": ZONE.key})

    def check_measure(self, measure):
        def near(values):
            return [it and pytest.approx(it, rel=0.004 if measure == "p95" else 1e-9) for it in values]

        keys = {"measure": measure, "field": "ms", "by": "plan", "top": 3}
        shown = top_list(self.show(**keys, show="top", previous="true"))
        values = [measured(measure, events) for events in grouped(self.events, plan).values()]
        assert [now for now, _ in shown.values()][:3] == near(sorted(values, reverse=measure != "min")[:3])
        assert list(shown)[3:] == ["(other)"]
        for column, period in enumerate([self.events, self.before]):
            groups = grouped(period, lambda event: plan(event) if plan(event) in shown else "(other)")
            assert [it[column] for it in shown.values()] == near([measured(measure, groups[name]) for name in shown])

        markup = self.show(**keys, every="1d")
        drawn = chart(markup)
        groups = grouped(
            self.events,
            lambda it: (
                plan(it) if plan(it) in drawn["names"] else "(other)",
                day(it.at),
            ),
        )
        assert len(drawn["names"]) == 4 and "The first and the last day are incomplete." in markup
        for name, values in zip(drawn["names"], drawn["values"], strict=True):
            assert values == near([measured(measure, groups[name, day(at)]) for at in drawn["times"]])

    def check_links_and_file(self):
        for top in [2, 10]:
            markup = self.show(filter="token=open or token=save", by="plan", show="top", top=top)
            for name, address in links(markup.split("<tbody>")[1]):
                if text(name):
                    total = self.show(filter=query_of(address)["filter"], show="number")
                    assert f'<strong title="{top_list(markup)[text(name)][0]:.0f}"' in total, name
        pairs = grouped(
            [(token, event.logger) for event in self.events for token in set(event.tokens)],
            " · ".join,
        )
        markup = self.show(by=["token", "logger"], show="top")
        assert top_list(markup) == {name: [len(found)] for name, found in pairs.items()}
        in_file = {f"{it['token']} · {it['logger']}": [int(it["count"])] for it in table_in_file(self.metlog, markup)}
        assert in_file == top_list(markup)
        pairs = grouped(self.events, lambda event: f"{plan(event)} · {event.logger}")
        shown = top_list(self.show(by=["plan", "logger"], show="top", top=9))
        [others] = shown.pop("(other)")
        assert shown == {name: [len(pairs.pop(name))] for name in shown} and others == sum(map(len, pairs.values()))

    def check_rate_and_previous_days(self):
        drawn = chart(self.show(measure="rate", every="1d"))
        buckets = itertools.pairwise([START, *drawn["times"][1:], END])
        rates = [sum(start <= event.at < end for event in self.events) / (end - start) for start, end in buckets]
        assert drawn["values"] == [pytest.approx(rates)]
        days = grouped(self.before, lambda event: day(event.at) + timedelta(5))
        drawn = chart(self.show(every="1d", previous="true"))
        assert drawn["values"][1] == [len(days[day(at)]) for at in drawn["times"]]

    def check_ratio(self):
        def users(events, token):
            return len({event.user for event in events if token in event.tokens} - {None})

        keys = {"kind": "ratio", "part": "token=save", "by": "plan", "show": "top"}
        shares = top_list(self.show(**keys))
        of_users = top_list(self.show(**keys, whole="token=open", measure="distinct", field="user"))
        for name, events in grouped(self.events, plan).items():
            assert shares[name] == pytest.approx([100 * sum("save" in it.tokens for it in events) / len(events)])
            assert of_users[name] == pytest.approx([100 * users(events, "save") / users(events, "open")])

    def by_user(self):
        return [events for user, events in grouped(self.events, lambda event: event.user).items() if user]

    def check_funnel(self, steps, within):
        def took(events, count):
            return any(
                all(step in event.tokens for step, event in zip(steps, way, strict=False))
                for way in itertools.combinations(events, count)
                if way[-1].at - way[0].at <= within
            )

        markup = self.show(kind="funnel", step=[f"token={step}" for step in steps], within=within)
        expected = [sum(took(events, count + 1) for events in self.by_user()) for count in range(len(steps))]
        assert [int(row.split()[1]) for row in rows(markup)] == expected and expected[0] > expected[1] > 0

    def check_retention(self, length):
        def period(at):
            return day(at) - timedelta(day(at).weekday() % length)

        expected = {}
        for events in self.by_user():
            if first := min((period(it.at) for it in events if "open" in it.tokens), default=None):
                # The cohort's size, and then its returns in each period until some time after the range.
                last = period(END + {1: 30, 7: 84}[length] * DAY)
                counts = expected.setdefault(str(first), [0] * ((last - first).days // length + 2))
                counts[0] += 1
                for back in {period(it.at) for it in events if "save" in it.tokens and period(it.at) >= first}:
                    counts[1 + (back - first).days // length] += 1
        markup = self.show(kind="retention", first="token=open", again="token=save", every=f"{length}d")
        assert {row[:10]: [int(it) for it in row.split()[1::3]] for row in rows(markup)} == expected
        # The file has the query that can spill.
        in_file = [(int(row["users"]), int(row["returned"])) for row in table_in_file(self.metlog, markup)]
        cells = [[tuple(it[:2])] + [(it[0], count) for count in it[2:] if count] for _, it in sorted(expected.items())]
        assert in_file == list(itertools.chain(*cells))


def test_numbers_equal_plain_python_for_each_reader(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=ACCESS, token="root")
    messages = [
        {"type": "event", "logger": event.logger, "tokens": event.tokens}
        | {"timestamp": datetime.fromtimestamp(event.at, UTC).isoformat()}
        | {"fields": {key: value for key in ["user", "plan", "ms"] if (value := getattr(event, key)) is not None}}
        for event in EVENTS
    ]
    requests.post(f"http://127.0.0.1:{port}/api/messages", json=messages, timeout=60).raise_for_status()
    all_stored(metlog)

    admin = Reader(metlog, EVENTS)
    for measure in ["count", "distinct", *MEASURES]:
        admin.check_measure(measure)
    admin.check_links_and_file()
    admin.check_rate_and_previous_days()
    admin.check_funnel(["open", "open", "save"], 3600)
    admin.check_retention(7)
    # The admin has filled the caches by the time the restricted reader asks the same.
    for token, loggers in [("root", ["notes", "mail"]), ("reader", ["notes"])]:
        metlog.headers = {"Authorization": f"Bearer {token}"}
        reader = Reader(metlog, [event for event in EVENTS if event.logger in loggers])
        reader.check_measure("distinct")
        reader.check_ratio()
        reader.check_funnel(["open", "save", "share"], 2 * DAY)
        reader.check_retention(1)
    metlog.headers = {"Authorization": "Bearer root"}


def test_spans_are_weighted_by_sampling(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    metlog.otlp = port
    start = clock.now_ns() - 60 * 10**9
    spans = [
        {
            "traceId": f"{ms:032x}",
            "spanId": f"{ms:016x}",
            "name": "pay",
            "traceState": state,
            "kind": 2,
            "status": {"code": 2 if ms == 160 else 0},
        }
        | {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + ms * 10**6)}
        # The first stands for four.
        for ms, state in [(10, "ot=th:c"), (100, ""), (160, "")]
    ]
    send_otlp(
        metlog,
        "traces",
        {"resourceSpans": [{"resource": resource("shop"), "scopeSpans": [{"spans": spans}]}]},
    )
    for measure, scaled, value in [
        ("count", "", 3),
        ("count", "true", 6),
        ("mean", "", 50),
        ("p50", "", 10),
    ]:
        keys = {
            "measure": measure,
            "field": "duration",
            "scaled": scaled,
            "by": ["service", "name"],
            "show": "top",
        }
        assert top_list(result(metlog, "/traces/chart", **keys)) == {"shop · pay": [value]}

    # One request of six has failed, and one stored span of three.
    divided = {"measure2": "count", "only2": "status=error", "divide": "2/1"}
    for keys in [divided, {"kind": "ratio", "part": "status=error"}]:
        for scaled, share in [("", 100 / 6), ("false", 100 / 3)]:
            found = top_list(result(metlog, "/traces/chart", **keys, scaled=scaled, by="service", show="top"))
            assert found["shop"][-1] == pytest.approx(share, abs=0.01)
    bins = table_in_file(metlog, result(metlog, "/traces/chart", kind="histogram", field="duration", width=100))
    assert [float(it["count"]) for it in bins] == [4, 2]
    [operation] = rows(metlog.get("/traces/services?service=shop").decode())
    assert operation.startswith("pay 3 ") and " 16.7 % " in operation
    errors = json.loads(metlog.get("/api/metrics/errors?service=shop"))["metrics"][0]["metricPoints"]
    assert max(it["gaugeValue"]["doubleValue"] for it in errors) == pytest.approx(1 / 6)

    # The map cannot weight its calls.
    called = spans[2] | {"spanId": "f" * 16, "parentSpanId": spans[2]["spanId"]}
    batch = {"resource": resource("bank"), "scopeSpans": [{"spans": [called]}]}
    send_otlp(metlog, "traces", {"resourceSpans": [batch]})
    assert rows(card(metlog, "/traces/map", "calls-between-services")) == ["shop bank 1 1"]


def test_a_relative_range_has_all_of_its_first_day(start_metlog):
    metlog = start_metlog()
    midnight = int(clock.now()) // DAY * DAY - 2 * DAY
    send(metlog, [midnight - 1, midnight, midnight + DAY - 1])
    markup = result(metlog, every="1d", **{"from": f"-{int(clock.now()) - midnight - DAY // 2}s"})
    assert chart(markup)["values"][0][0] == 2 and [it["count"] for it in table_in_file(metlog, markup)][:2] == [
        "2",
        "0",
    ]


def test_a_group_without_the_field_takes_no_line(start_metlog):
    metlog = start_metlog()
    send(metlog, [clock.now() - 9] * 3, fields={"route": "/health"})
    send(metlog, [clock.now() - 9], fields={"route": "/pay", "ms": 7})
    assert chart(result(metlog, measure="mean", field="ms", by="route", top=1))["names"] == ["/pay"]


def test_a_field_that_no_row_has_is_named(start_metlog):
    metlog = start_metlog()
    send(
        metlog,
        [clock.now() - 9],
        fields={"http.route": "/pay"},
        hostname="web-1",
        severity=3,
    )
    for typed, meant in [("hots", "host"), ("tokens", "token"), ("rout", "route")]:
        assert f"<code>{typed}</code>. Did you mean <code>{meant}</code>?" in result(metlog, by=["route", typed])
    for typed, value in [("route", "/pay"), ("host", "web-1"), ("level", "error")]:
        markup = result(metlog, by=typed)
        assert chart(markup)["names"] == [value] and "None of these" not in markup


def test_retention_that_ends_now_counts_the_returns_so_far(start_metlog):
    metlog = start_metlog()
    noon = clock.now() // DAY * DAY - DAY / 2
    for user, days_back in [("ann", [2, 1, 0]), ("bob", [2, 0]), ("cy", [2])]:
        send(metlog, [noon - back * DAY for back in days_back], fields={"user": user})
    until("all events", lambda: metlog.one("select count(*) from messages") == 6)
    [cohort] = rows(result(metlog, kind="retention", zone="UTC", **{"from": "-7d"}))
    # The cohort's size, and its users on each day.
    assert [int(count) for count in cohort.split()[1::3]][:4] == [3, 3, 1, 2]


def test_retention_has_the_returns_of_a_clock_that_is_ahead_on_its_page_and_in_its_file(
    start_metlog,
):
    metlog = start_metlog()
    noon = clock.now() // DAY * DAY - DAY / 2
    for user, days in [("ann", [0, 3]), ("bob", [0]), ("too late", [3])]:
        send(metlog, [noon + day * DAY for day in days], fields={"user": user})
    markup = result(metlog, kind="retention", zone="UTC", **{"from": "-7d"})
    [cohort] = rows(markup)
    assert [int(count) for count in cohort.split()[1::3]] == [2, 2, 0, 0, 1]
    assert [int(cell["returned"]) for cell in table_in_file(metlog, markup)] == [2, 1]


def test_retention_with_too_many_periods_for_memory_counts_the_same(start_metlog):
    metlog = start_metlog()
    noon = clock.now() // DAY * DAY - DAY / 2
    for user, days_back in [("ann", [40, 39, 38]), ("bob", [40, 38]), ("cy", [40])]:
        send(metlog, [noon - back * DAY for back in days_back], fields={"user": user})
    # Returns are read for 30 more days, so the longer range has over 128 periods.
    for start in ["-60d", "-129d"]:
        [cohort] = rows(result(metlog, kind="retention", zone="UTC", to="-30d", **{"from": start}))
        assert [int(count) for count in cohort.split()[1::3]][:4] == [3, 3, 1, 2]


def test_the_extremes_of_every_column_of_times_are_times(start_metlog):
    metlog = start_metlog()
    send(metlog, [clock.now() - 9])
    for field in ["timestamp", "received_at"]:
        markup = result(metlog, measure="max", field=field, by="type", show="top")
        [latest] = re.findall(r'<td class="n"><time datetime="([^"]+)"', markup)
        assert abs(datetime.fromisoformat(latest).timestamp() - clock.now()) < 3600


def controls(page):
    """What a browser would send of a chart's controls, without the empty ones."""
    page = page.split("<main")[1]
    found = re.findall(
        r'<input (?:type="hidden" |id="filter" )?name="([^"]*)" (?:type="search" )?value="([^"]+)"',
        page,
    )
    found += re.findall(r'name="([^"]*)" value="(true)" checked', page)
    found += re.findall(r'<select name="([^"]*)">(?:(?!</select>).)*?value="([^"]+)" selected', page)
    return {name.removeprefix("query."): html.unescape(value) for name, value in found}


def test_saved_charts_reopen_in_their_controls_and_mistakes_are_named(start_metlog):
    metlog = start_metlog()
    for keys in [
        {
            "kind": "measure",
            "filter": 'fields.a="<b> :x"',
            "measure": "p97",
            "field": "ms",
            "by": "a",
            "by.2": "token",
        },
        {
            "kind": "ratio",
            "part": "type=a",
            "whole": "type=b",
            "every": "2h",
            "top": "4",
            "previous": "true",
        },
        {
            "kind": "funnel",
            "step": "type=a",
            "step.2": "type=b",
            "step.3": "type=a",
            "user": "id",
            "within": "5m",
        },
        {
            "kind": "retention",
            "first": "type=a",
            "again": "type=b",
            "every": "1mo",
            "new": "true",
        },
        {
            "kind": "measure",
            "only": "type=a",
            "measure3": "sum",
            "field3": "ms",
            "divide": "3/1",
            "sort": "2",
        },
        {"kind": "histogram", "field": "ms", "width": "0.5"},
    ]:
        address = dict(links(result(metlog, **keys, **{"from": "-3d"})))["Save as report"]
        path = save(metlog, address, query_of(address))
        own_page = dict(links(metlog.get(path).decode()))["Open the chart"]
        assert query_of(own_page)["from"] == "-3d"
        for page in [f"{path}/edit", own_page]:
            shown = metlog.get(page).decode()
            assert keys.items() <= controls(shown).items() and 'class="fault"' not in shown

    for keys, message in [
        ({"measure": "p101", "field": "ms"}, "measure: must be count"),
        ({"measure": "sum"}, "enter the field to measure"),
        ({"measure2": "count"}, "measure2: repeats an earlier measure"),
        ({"divide": "2/1"}, "divide: must name two measures"),
        (
            {"kind": "histogram", "field": "ms", "width": "-1"},
            "width: must be a positive number",
        ),
        ({"every": "0"}, "every: must be a duration"),
        ({"kind": "funnel", "step": "type=a", "step.2": "(type=b"}, "step 2: "),
    ]:
        assert message in metlog.get(f"/messages/chart?{urllib.parse.urlencode(keys)}").decode()
        refused = post(
            metlog,
            NEW,
            {"title": "T", "query.kind": "measure"} | {f"query.{k}": v for k, v in keys.items()},
        )
        assert refused.status_code == 422 and message in refused.text


def alerts(metlog):
    rules = json.loads(metlog.get("/api/alerts"))["rules"]
    return {rule["title"]: [(alert["labels"], alert["value"]) for alert in rule["alerts"]] for rule in rules}


def test_alerts_of_charts_fire_and_a_silent_group_is_zero(start_metlog):
    metlog = start_metlog()
    now = clock.now()
    send(metlog, [now - 7200], fields={"plan": "free", "user": "a"})
    send(metlog, [now - 9, now - 8], fields={"plan": "pro", "user": "b", "ms": 700})
    send(metlog, [now - 7], fields={"plan": "pro", "user": "c", "ms": 5})
    send(metlog, [now - 6], fields={"plan": "pro", "user": "b"}, severity=3)
    # Of those whose hour has passed, one in two paid. The others are too early, or still have time.
    for user, ago in [
        ("early", 7900),
        ("paid", 4600),
        ("lost", 4600),
        ("late", 900),
        ("later", 600),
    ]:
        send(
            metlog,
            [now - ago],
            fields={"plan": "pro", "id": user, "did": "open"},
            type="step",
        )
    send(
        metlog,
        [now - 2000],
        fields={"plan": "pro", "id": "paid", "did": "pay"},
        type="step",
    )
    funnel = {
        "kind": "funnel",
        "step": ["fields.did=open", "fields.did=pay"],
        "user": "id",
        "within": "1h",
    }
    expected = {}
    for title, keys, comparison, threshold, labels, value in [
        (
            "Silent",
            {"measure": "distinct", "field": "user", "by": "plan"},
            "<",
            1,
            {"plan": "free"},
            0,
        ),
        (
            "Slow",
            {"measure": "p95", "field": "ms", "filter": "service=shop"},
            ">",
            500,
            {"service": "shop"},
            700,
        ),
        (
            "Share",
            {"kind": "ratio", "part": "severity=3", "filter": "type=log"},
            ">",
            20,
            {},
            25,
        ),
        ("Funnel", funnel, "<", 60, {}, 50),
        ("Undecided", funnel | {"within": "1d"}, "<", 60, {}, None),
        (
            "No traffic",
            {"kind": "ratio", "part": "severity=6", "filter": "type=none"},
            "<",
            50,
            {},
            None,
        ),
        (
            "Silent share",
            {"kind": "ratio", "part": "severity!=3", "by": "plan"},
            "<",
            50,
            {"plan": "free"},
            None,
        ),
        (
            "All fail",
            {"kind": "ratio", "part": "severity=3", "whole": "type=none"},
            ">",
            5,
            {},
            100,
        ),
        (
            "Nobody",
            {"kind": "funnel", "step": ["type=none", "type=log"]},
            "<",
            60,
            {},
            0,
        ),
    ]:
        address = dict(links(result(metlog, **keys, **{"from": "-7d"})))["Alert on this"]
        rule = {
            "title": title,
            "alert.comparison": comparison,
            "alert.threshold": threshold,
        }
        save(metlog, address, query_of(address) | rule)
        expected[title] = [] if value is None else [(labels, value)]

    until("they fire", lambda: alerts(metlog) == expected, 120)


def test_charts_take_the_variables_of_a_dashboard(start_metlog):
    metlog = start_metlog()
    odd = 'a" or ${plan} :to'
    for count, name in [(1, "free"), (2, "pro"), (4, odd), (8, "$plan")]:
        send(metlog, [clock.now() - 9] * count, fields={"plan": name})

    def report(title, search, more):
        keys = {"query.kind": "measure", "query.show": "number", "query.filter": search}
        return save(metlog, NEW, {"title": title} | keys | more)

    def numbers(path, *plans):
        page = metlog.get(f"{path}?{urllib.parse.urlencode({'plan': plans}, doseq=True)}").decode()
        return [int(number) for number in re.findall(r'<strong title="(\d+)"', page)]

    several = {"type": "text", "multiple": "true", "choices": f"free\npro\n{odd}"}
    chosen = report(
        "Chosen",
        "plan:$plan",
        {f"parameters.plan.{key}": value for key, value in several.items()},
    )
    others = report("Others", "type=log and plan!=${plan}", {})
    undeclared = report("Undeclared", "plan:$plan", {})
    assert [numbers(others), numbers(others, odd)] == [[15], [11]]
    assert controls(metlog.get(f"{others}/edit").decode())["filter"] == "type=log and plan!=${plan}"

    layout = [{"report": path.rpartition("/")[2]} for path in [chosen, others, undeclared]]
    board = {"title": "Plans", "layout": json.dumps(layout)}
    dashboard = save(metlog, "/dashboards/-/new", board)
    assert numbers(dashboard) == [7, 8, 8]
    assert numbers(dashboard, "pro", odd) == [6, 9, 8]

    report(
        "Default",
        "plan:${plan}",
        {"parameters.plan.default": "pro", "alert.threshold": 0},
    )
    until(
        "the alert has the default",
        lambda: alerts(metlog) == {"Default": [({}, 2)]},
        120,
    )


def test_scraped_metrics_and_sums_of_gauges(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    # The range ends with a whole bucket.
    now = int(clock.now()) // 300 * 300

    def growing(name, per_second, **labels):
        return series(
            name,
            [(now - 1800 + at, per_second * at) for at in range(0, 1200, 15)],
            job="shop",
            **labels,
        )

    sent = [
        growing("orders_total", 3, plan="free"),
        growing("orders_total", 1, plan='p"$to'),
    ]
    sent += [
        growing("failed_total", 0.3, plan="free"),
        growing("wait_seconds_count", 4),
        growing("wait_seconds_sum", 2),
    ]
    sent += [growing("wait_seconds_bucket", rate, le=le) for le, rate in [("1", 2), ("2", 4), ("+Inf", 4)]]
    sent += [series("queue", [(now - 930, size)], instance=host) for host, size in [("a", 2), ("b", 8)]]
    write(port, b"".join(sent))
    gauges = [("a", 1, 950), ("a", 3, 940), ("b", 10, 950)]
    metlog.send(
        metlog.statsd,
        [f"pool:{size}|g|#node:{node}|T{now - ago}" for node, size, ago in gauges],
    )
    until("the gauges", lambda: metlog.one("select count(*) from metrics") == 3)

    def part(name, query):
        return card(metlog, f"/series?{urllib.parse.urlencode(query | {'to': now - 900})}", name)

    assert text(part("names", {"find": "text=total tags.plan~re"})).endswith(
        "failed_total counter orders_total counter"
    )
    mean_of_a = (1 * 10 + 3 * 40) / 50
    assert top_list(part("chart", {"name": "pool", "stat": "sum"}))["pool"][0] == pytest.approx(mean_of_a + 10)
    for query, expected in [
        ({"name": "orders_total", "by": "tag:plan"}, [3, 1]),
        (
            {
                "name": "orders_total",
                "stat": "count",
                "find": r'service=shop tags.plan="p\"$to"',
            },
            [300],
        ),
        ({"name": "failed_total", "per": "orders_total", "by": "tag:plan"}, [10, 0]),
        ({"name": "wait_seconds_bucket"}, [1.9]),
        ({"name": "wait_seconds_bucket", "stat": "mean"}, [0.5]),
        ({"name": "queue", "stat": "sum"}, [10]),
        ({"name": "queue", "by": "host"}, [8, 2]),
        ({"name": "queue", "stat": "sum", "find": "hostname=. or hostname~^b"}, [8]),
    ]:
        assert [values[-1] for values in chart(part("chart", query))["values"]] == pytest.approx(expected), query

    compared = {
        "name": "orders_total",
        "stat": "last",
        "from": now - 1200,
        "previous": "true",
    }
    # The samples are 15 s apart, and the counters grow by 4 a second.
    assert [values[-1] for values in chart(part("chart", compared))["values"]] == [
        3600,
        2400,
    ]
    assert "3,600 +50 % , was 2,400" in text(part("chart", compared | {"show": "number"}))
    last = metlog.get(dict(links(part("chart", compared)))["CSV"]).decode().splitlines()[-1]
    assert [float(cell) for cell in last.split(",")[-2:]] == [3600, 2400]

    total = {
        "name": "orders_total",
        "stat": "count",
        "show": "number",
        "from": now - 1500,
    }
    assert ">2,400</strong>" in part("chart", total)
    assert "free 1,800 " in text(part("chart", total | {"by": "tag:plan"}))

    for title, per in [("Rate", ""), ("Share", "orders_total")]:
        address = dict(links(part("chart", {"name": "failed_total", "by": "tag:plan", "per": per})))["Alert on this"]
        rule = {
            "title": title,
            "alert.comparison": "<",
            "alert.threshold": 0.1,
            "alert.window": "5m",
        }
        save(metlog, address, query_of(address) | rule)
    expected = {
        "Rate": [({"plan": "free"}, 0)],
        "Share": [({"plan": "free"}, 0), ({"plan": 'p"$to'}, 0)],
    }
    until("the stopped counters fire", lambda: alerts(metlog) == expected, 120)
