"""One model of a chart: the same orders, sent by every source that can carry them, give the numbers of plain Python in
a chart, its file, its panel and its alert. Names, units, comparisons and heat maps also mean the same everywhere."""

import bisect
import csv
import io
import itertools
import json
import math
import random
import re
import statistics
import urllib.parse
from collections import Counter, defaultdict
from datetime import datetime
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import otlp_points
import pytest
from gauge_model import gauge_end
from metlog_process import free_port, until
from otlp_points import DELTA, NO_COMPACTOR, explicit, metric, number, pairs
from remote_write import series, write
from saved_reports import NEW, dashboard, post, save, send
from shifted_clock import START
from web_pages import chart, links, send_otlp, text

HOUR = 3600
DAY = 24 * HOUR
NOON = START // HOUR * HOUR
# The orders span midnight in Los Angeles, in summer and in winter.
FIRST = NOON - 6 * HOUR
# No order is near the start of an alert's window, however long the test takes.
WINDOW = 90 * 60
MINUTES = [*range(FIRST, NOON - 3 * HOUR, 60), *range(NOON - 20 * 60, NOON, 60)]
ZONES = ["UTC", "America/Los_Angeles", "Asia/Kathmandu"]
BOUNDS = [100, 300]
NAMES = ["host", "service", "version", "environment", "plan"]
SENDERS = [
    dict(zip(NAMES, values, strict=True))
    for values in [
        ("web-1", "shop", "1.5.0", "prod", "free"),
        ("web-1", "mail", "1.4.0", "prod", "pro"),
        ("web-2", "shop", "1.4.0", "staging", "pro"),
        ("web-3", "shop", "1.5.0", "prod", "pro"),
    ]
]
MODELS = {
    "count": len,
    "rate": len,
    "sum": sum,
    "mean": statistics.mean,
    "min": min,
    "max": max,
}
MODELS |= {"std": statistics.pstdev, "distinct": lambda values: len(set(values))}
PERCENTILES = [50, 75, 90, 95, 99, 99.9]
TOTALS = ["count", "rate", "sum"]
OF_TIMERS = [*TOTALS, "mean", "min", "max", "percentile"]
OF_EVENTS = [*OF_TIMERS, "distinct"]
OF_GAUGES = ["mean", "min", "max", "std", "last"]
OF_SENT_GAUGES = [*OF_GAUGES, "percentile"]
# The keys of each source's charts, and the measures that the source can carry.
SOURCES = {
    "logs": ({"kind": "measure", "of": "logs", "field": "took_ms"}, OF_EVENTS),
    "spans": ({"kind": "measure", "of": "spans", "field": "duration"}, OF_EVENTS),
    "statsd counter": (
        {"kind": "metric", "type": "counter", "name": "statsd.orders"},
        TOTALS[:2],
    ),
    "statsd gauge": (
        {"kind": "metric", "type": "gauge", "name": "statsd.took_ms"},
        OF_SENT_GAUGES,
    ),
    "otlp counter": (
        {"kind": "metric", "type": "counter", "name": "otlp.orders"},
        TOTALS[:2],
    ),
    "otlp gauge": (
        {"kind": "metric", "type": "gauge", "name": "otlp.latest"},
        OF_SENT_GAUGES,
    ),
    "otlp timer": ({"kind": "metric", "type": "timer", "name": "otlp.took"}, OF_TIMERS),
    "scraped counter": (
        {"kind": "scraped", "type": "counter", "name": "orders_total"},
        TOTALS[:2],
    ),
    "scraped gauge": (
        {"kind": "scraped", "type": "gauge", "name": "latest_ms"},
        OF_GAUGES,
    ),
    "scraped timer": (
        {"kind": "scraped", "type": "histogram", "name": "took_ms_bucket"},
        [*TOTALS, "mean", "percentile"],
    ),
}


def generate():
    chance = random.Random(1)
    times = chance.sample([minute + second for minute in MINUTES for second in range(2, 59)], 240)
    # No duration is near a round number, where a sketch may choose either bin.
    durations = [
        ms for ms in range(11, 480) if all(abs(ms / it - 1) > 0.03 for it in [15, 20, 30, 50, 70, 100, 150, 200, 300])
    ]
    return [SimpleNamespace(at=at, sender=chance.choice(SENDERS), ms=chance.choice(durations)) for at in sorted(times)]


ORDERS = generate()


def send_by_otlp(metlog, sender, orders):
    keys = [
        "host.name",
        "service.name",
        "service.version",
        "deployment.environment.name",
    ]
    origin = dict(zip(keys, sender.values(), strict=False))
    resource = {"resource": {"attributes": pairs(origin)}}
    own = {"plan": sender["plan"]}
    records = [
        {
            "timeUnixNano": str(it.at * 10**9),
            "attributes": pairs(own | {"took_ms": it.ms}),
        }
        for it in orders
    ]
    send_otlp(
        metlog,
        "logs",
        {"resourceLogs": [resource | {"scopeLogs": [{"logRecords": records}]}]},
    )
    spans = [
        {
            "traceId": f"{it.at:032x}",
            "spanId": f"{it.at:016x}",
            "name": "order",
            "attributes": pairs(own),
        }
        | {
            "startTimeUnixNano": str(it.at * 10**9),
            "endTimeUnixNano": str(it.at * 10**9 + it.ms * 10**6),
        }
        for it in orders
    ]
    send_otlp(
        metlog,
        "traces",
        {"resourceSpans": [resource | {"scopeSpans": [{"spans": spans}]}]},
    )
    send_metrics(
        metlog,
        metric(
            "counter",
            "otlp.orders",
            [number(it.at, 1, it.at - 1, own) for it in orders],
            "{order}",
            DELTA,
        ),
        metric(
            "gauge",
            "otlp.latest",
            [number(it.at, it.ms, 0, own) for it in orders],
            "ms",
        ),
        metric(
            "histogram",
            "otlp.took",
            [explicit(it.at, [it.ms], BOUNDS, it.at - 1, own) for it in orders],
            "ms",
            DELTA,
        ),
        resource=origin,
    )


def send_metrics(metlog, *metrics, **options):
    otlp_points.send(f"http://127.0.0.1:{metlog.otlp}/v1/metrics", *metrics, **options)


def send_by_statsd(metlog, sender, orders):
    tags = ",".join(f"{name}:{value}" for name, value in sender.items()).replace("environment", "env")
    lines = [f"statsd.{value}|#{tags}|T{it.at}" for it in orders for value in ["orders:1|c", f"took_ms:{it.ms}|g"]]
    metlog.send(
        metlog.statsd,
        ["\n".join(lines[first : first + 12]) for first in range(0, len(lines), 12)],
    )


def send_as_scraped(metlog, sender, orders):
    """The counters are scraped on each minute. One sender names its service by a label, and the others by their job."""
    labels = dict(
        zip(
            ["instance", "job", "service_version", "env", "plan"],
            sender.values(),
            strict=True,
        )
    )
    labels["instance"] += f":{9100 + SENDERS.index(sender)}"
    if sender is SENDERS[0]:
        labels |= {"job": "pods", "service": sender["service"]}

    def total(name, worth, **more):
        scrapes = range(FIRST - 60, NOON + HOUR, 60)
        return series(
            name,
            [(at, sum(worth(it) for it in orders if it.at <= at)) for at in scrapes],
            **labels,
            **more,
        )

    sent = [total(name, lambda _: 1) for name in ["orders_total", "took_ms_count"]]
    sent += [
        total("took_ms_sum", lambda it: it.ms),
        series("latest_ms", [(it.at, it.ms) for it in orders], **labels),
    ]
    sent += [total("took_ms_bucket", lambda it, le=le: it.ms <= float(le), le=str(le)) for le in [*BOUNDS, "+Inf"]]
    write(metlog.intake, b"".join(sent))


@pytest.fixture
def metlog(start_metlog):
    intake, otlp = free_port(), free_port()
    started = start_metlog(
        listener=f'http = "127.0.0.1:{intake}"\notlp_http = "127.0.0.1:{otlp}"\n',
        extra=NO_COMPACTOR,
    )
    started.intake, started.otlp = intake, otlp
    return started


@pytest.fixture
def shop(metlog):
    for sender, by_source in itertools.product(SENDERS, [send_by_otlp, send_by_statsd, send_as_scraped]):
        by_source(metlog, sender, [order for order in ORDERS if order.sender is sender])
    until(
        "the metrics",
        lambda: metlog.one("select count(*) from metrics") == 5 * len(ORDERS),
    )
    return metlog


def get(metlog, path, keys):
    page = metlog.get(f"{path.partition('?')[0]}?{urllib.parse.urlencode(keys, doseq=True)}").decode()
    assert 'class="fault"' not in page, text(page.split('class="fault"')[1])
    return page


def own_page(metlog, keys):
    """The page of a chart whose search has just been typed."""
    pages = {
        "logs": ("/messages/chart", "messages"),
        "spans": ("/traces/chart", "spans"),
    }
    path, table = pages.get(keys.get("of"), ("/series", "metrics"))
    return get(metlog, path, keys | {"typed": table})


def form(title, keys):
    return {"title": title} | {f"query.{key}": value for key, value in keys.items()}


def plots(page):
    return [chart(found) for found in re.findall(r'data-chart="[^"]*"', page)]


def big_numbers(page):
    return [float(value) for value in re.findall(r'<strong [^>]*?title="([^"]*)"', page)]


def in_file(metlog, page):
    return list(csv.DictReader(io.StringIO(metlog.get(dict(links(page))["CSV"]).decode("utf-8-sig"))))


def seconds(time):
    return datetime.fromisoformat(time).timestamp()


def random_search(chance, depth):
    """A search as it is typed, and the senders that it finds."""
    if depth == 0:
        name = chance.choice(NAMES)
        value = chance.choice(SENDERS)[name]
        sign = chance.choice(["", "", "-"])
        return f"{sign}{name}:{value}", [it for it in SENDERS if (it[name] == value) != bool(sign)]
    (one, first), (two, second) = (random_search(chance, chance.randrange(depth)) for _ in range(2))
    word, join = chance.choice([("OR", any), ("AND", all)])
    return f"({one} {word} {two})", [it for it in SENDERS if join([it in first, it in second])]


def percentile(source, share, values):
    values = sorted(values)
    rank = round(share * len(values), 6)
    value = values[math.ceil(rank) - 1]
    if source != "scraped timer":
        return value
    # Prometheus assumes that a bucket's values are spread evenly, and gives the last bound for what lies above it.
    for low, high in itertools.pairwise([0, *BOUNDS]):
        if value <= high:
            below, up_to = (bisect.bisect(values, bound) for bound in [low, high])
            return low + (high - low) * (rank - below) / (up_to - below)
    return BOUNDS[-1]


def last(source, orders):
    """The sum of the senders' last values. A sender by OTLP has ended if it misses two reports that others make."""
    total = 0
    for sender in SENDERS:
        if own := [it for it in orders if it.sender is sender]:
            silence_max = 2.5 * (own[-1].at - own[0].at) / (len(own) - 1) if len(own) > 1 else 300
            if source != "otlp gauge" or orders[-1].at - own[-1].at <= silence_max:
                total += own[-1].ms
    return total


def of_spells(measure, percent, spells):
    """A measure of values, each with the seconds for which it held, and whether it still holds at the end."""
    values, lengths, _ = zip(*sorted(spells), strict=True)
    mean = statistics.fmean(values, lengths)
    rank = round(percent / 100 * sum(lengths), 6)
    return {
        "mean": mean,
        "min": values[0],
        "max": values[-1],
        "std": math.sqrt(statistics.fmean([(value - mean) ** 2 for value in values], lengths)),
        "last": sum(value for value, _, is_last in spells if is_last),
        "percentile": values[bisect.bisect_left(list(itertools.accumulate(lengths)), rank)],
    }[measure]


class Question:
    """A random chart of one measure of one source, and its numbers in plain Python."""

    def __init__(self, chance, source, measure):
        self.source, self.measure = source, measure
        self.percent = chance.choice(PERCENTILES)
        self.error = {"otlp timer": 0.01, "scraped timer": 1e-6}.get(source, 0.004) if measure == "percentile" else 1e-6
        self.senders = []
        while not self.senders:
            self.typed, self.senders = random_search(chance, chance.randrange(3))
        self.by = chance.choice(["", *NAMES])
        self.every = chance.choice([0, 300, HOUR, DAY])
        self.start, self.end = (
            FIRST + 60 * chance.randrange(50),
            NOON - 60 * chance.randrange(15),
        )
        self.frame = {"from": self.start, "to": self.end, "zone": chance.choice(ZONES)}
        own, _ = SOURCES[source]
        name = f"p{self.percent}" if measure == "percentile" else measure
        self.keys = own | {"measure" if "of" in own else "stat": name, "by": self.by}
        self.keys |= {"every": self.every} if self.every else {"show": "number"}
        self.search = {"filter" if "of" in own else "find": self.typed}

    def __repr__(self):
        return str(self.keys | self.search | self.frame)

    def orders(self, start, end):
        """The orders between two times, by group."""
        found = defaultdict(list)
        for order in ORDERS:
            if start <= order.at < end and order.sender in self.senders:
                found[order.sender.get(self.by, "")].append(order)
        return found

    def value(self, orders, seconds):
        if self.measure == "last":
            return last(self.source, orders)
        if self.measure == "percentile":
            return percentile(self.source, self.percent / 100, [it.ms for it in orders])
        return MODELS[self.measure]([it.ms for it in orders]) / (seconds if self.measure == "rate" else 1)

    def kept_values(self, start, end):
        """The value of each group of a statsd gauge, which has each order's value until the next one, or its end."""
        spells = defaultdict(list)
        for sender in self.senders:
            own = [it for it in ORDERS if it.sender is sender]
            times = [it.at for it in own]
            for order, following in zip(own, [*times[1:], end], strict=False):
                upto = min(following, gauge_end([at for at in times if at <= order.at]))
                if (length := min(upto, end) - max(order.at, start)) > 0:
                    spells[sender.get(self.by, "")].append((order.ms, length, upto >= end))
        if self.measure == "last":
            spells = {group: own for group, own in spells.items() if any(is_last for *_, is_last in own)}
        return {group: of_spells(self.measure, self.percent, own) for group, own in spells.items()}

    def values(self, start, end, groups=()):
        """The value of each group that has orders between two times, and of the idle `groups`."""
        if self.source == "statsd gauge":
            return self.kept_values(start, end)
        found = {group: [] for group in groups if self.measure in [*TOTALS, "distinct"]} | self.orders(start, end)
        if (self.source, self.measure) == ("scraped gauge", "last"):
            # A scraped series exists for five minutes after a sample. If any still does, the others have ended.
            found |= self.orders(end - 300, end)
        return {group: self.value(own, end - start) for group, own in found.items()}

    def table(self):
        """The value of each bucket and group."""
        whole = self.values(self.start, self.end)
        if not self.every:
            return {(None, group): value for group, value in whole.items()}
        ahead = int(datetime.fromtimestamp(self.start, ZoneInfo(self.frame["zone"])).utcoffset().total_seconds())
        return {
            (at, group): value
            for at in range(self.start - (self.start + ahead) % self.every, self.end, self.every)
            for group, value in self.values(max(at, self.start), min(at + self.every, self.end), whole).items()
        }

    def group_in(self, label):
        [group] = {sender.get(self.by, "") for sender in SENDERS if sender.get(self.by, "") in label}
        return group

    def drawn(self, page):
        if not self.every:
            tiles = page.split('class="measure big"')[1:]
            return {(None, self.group_in(text(it.split("<strong")[0]))): big_numbers(it)[0] for it in tiles}
        [plot] = plots(page)
        assert plot["unit"] == {"count": "", "distinct": "", "rate": "/s"}.get(self.measure, "ms"), self
        lines = zip(map(self.group_in, plot["names"]), plot["values"], strict=True)
        points = {(at, group): it for group, line in lines for at, it in zip(plot["times"], line, strict=True)}
        return {place: value for place, value in points.items() if value is not None}

    def listed(self, rows):
        found = {}
        for row in rows:
            at = seconds(row.pop("time")) if self.every else None
            *labels, value = row.values()
            found[at, self.group_in(" ".join(labels))] = float(value or 0)
        return found


def busy(values):
    """A file or an alert may list an idle group with 0, or leave it out."""
    return {place: value for place, value in values.items() if value}


def evaluated_rule(metlog, title):
    def evaluated():
        return [it for it in json.loads(metlog.get("/api/alerts"))["rules"] if it["title"] == title and it["evaluated"]]

    [rule] = until("the rule is evaluated", evaluated, 120)
    assert not rule["error"]
    return rule


def alerts_of(metlog, title):
    return {" ".join(it["labels"].values()): it["value"] for it in evaluated_rule(metlog, title)["alerts"]}


@pytest.mark.parametrize(
    "part",
    [slice(1), pytest.param(slice(1, None), marks=pytest.mark.full)],
    ids=["few", "the_rest"],
)
def test_random_charts_of_every_source_equal_plain_python(shop, part):
    """The two parts together try each measure of each source once."""
    chance = random.Random(1)
    measures = {source: chance.sample(own, len(own))[part] for source, (_, own) in SOURCES.items()}
    questions = [Question(chance, source, measure) for source, own in measures.items() for measure in own]
    for at, question in enumerate(questions):
        expected = question.table()
        page = own_page(shop, question.keys | question.search | question.frame)
        assert question.drawn(page) == pytest.approx(expected, rel=question.error), question
        assert busy(question.listed(in_file(shop, page))) == pytest.approx(busy(expected), rel=question.error), question

        report = save(shop, NEW, form(f"Panel {at}", question.keys)).partition("?")[0]
        path = save(
            shop,
            "/dashboards/-/new",
            {"title": f"Board {at}", "panels.0.report": report.split("/")[-1]},
        )
        panel = get(shop, path, {"panel-filter": question.typed} | question.frame)
        assert question.drawn(panel) == pytest.approx(expected, rel=question.error), question
        assert "not filtered" not in panel, question

        rule = {
            "alert.comparison": ">",
            "alert.threshold": 0,
            "alert.window": f"{WINDOW}s",
            "alert.every": "1h",
        }
        save(shop, NEW, form(f"Alert {at}", question.keys | question.search) | rule)
    for at, question in enumerate(questions):
        found = {question.group_in(labels): value for labels, value in alerts_of(shop, f"Alert {at}").items()}
        end = evaluated_rule(shop, f"Alert {at}")["evaluated"] / 1e6 if question.source == "statsd gauge" else START
        assert found == pytest.approx(busy(question.values(end - WINDOW, end)), rel=question.error), question


def test_a_missing_field_marks_a_panel_and_refuses_an_alert(shop):
    counts = [SOURCES[name][0] | {"stat": "count"} for name in ["logs", "spans", "otlp counter", "scraped counter"]]
    reports = [save(shop, NEW, form(f"T{at}", keys | {"show": "number"})) for at, keys in enumerate(counts)]
    path = dashboard(shop, *reports)
    everything = len(ORDERS)
    for typed, numbers, marks in [
        ("plan:gold", [0] * 4, []),
        (
            "verson:1.5.0",
            [everything] * 4,
            ["no field verson. Did you mean version?"] * 4,
        ),
        ("severity<=error", [0] + [everything] * 3, ["no field severity"] * 3),
        ("timeout", [0, 0, everything, everything], ["metrics have no text"] * 2),
    ]:
        page = get(shop, path, {"panel-filter": typed, "from": FIRST})
        assert (big_numbers(page), re.findall(">not filtered: ([^<]*)<", page)) == (
            numbers,
            marks,
        ), typed
    for keys, prefix in zip(counts, ["fields", "attributes", "tags", "tags"], strict=True):
        search = "filter" if "of" in keys else "find"
        for wrong in [{search: "plna:pro"}, {"by": "plna"}]:
            refused = post(shop, "/alerts/new", form("Typo", keys | wrong) | {"alert.threshold": 1})
            assert refused.status_code == 422 and "no field plna. Did you mean plan?" in refused.text
        assert "Did you mean <code>plan</code>?" in own_page(shop, keys | {"by": "plna", "from": FIRST})
        save(
            shop,
            NEW,
            form("Later", keys | {search: f"{prefix}.panic=true"}) | {"alert.threshold": 1},
        )


def test_heat_maps_count_each_order_in_its_cell(shop):
    for source in ["logs", "spans", "otlp timer", "scraped timer"]:
        keys = SOURCES[source][0] | ({} if "timer" in source else {"kind": "histogram"})
        page = own_page(shop, keys | {"show": "heat", "every": "1h", "from": FIRST, "to": NOON})
        rows = in_file(shop, page)
        cells = {(seconds(row["time"]), float(row["at_least"] or 0)): float(row["count"]) for row in rows}
        bounds = sorted({bound for _, bound in cells})
        assert len(bounds) >= 3, source
        assert cells == Counter((it.at // HOUR * HOUR, bounds[bisect.bisect(bounds, it.ms) - 1]) for it in ORDERS), (
            source
        )
        assert [float(it) for it in re.findall(r"ms[ a-z]*: (\d+)</title>", page)] == list(cells.values()), source

    saved = save(
        shop,
        NEW,
        form("Heat", {"kind": "histogram", "field": "took_ms"}) | {"chart.type": "heat"},
    )
    label, address = next(link for link in links(get(shop, saved, {"from": FIRST})) if link[0].startswith("<rect"))
    behind = dict(urllib.parse.parse_qsl(address.partition("?")[2])) | {"show": "number"}
    assert big_numbers(get(shop, "/messages/chart", behind)) == [float(text(label).split()[-1])]


def test_every_source_is_compared_with_days_and_weeks_earlier(metlog):
    counts = {NOON - 60 - days * DAY: count for days, count in [(28, 4), (7, 3), (1, 2), (0, 1)]}
    send(metlog, [at for at, count in counts.items() for _ in range(count)])
    send_metrics(metlog, metric("gauge", "sent", [number(*point) for point in counts.items()]))
    write(metlog.intake, series("scraped", counts.items()))
    for keys in [{"of": "logs"}, {"name": "sent"}, {"name": "scraped"}]:
        for previous, words, count in [
            ("1d", "a day", 2),
            ("7d", "a week", 3),
            ("28d", "four weeks", 4),
        ]:
            compared = keys | {"previous": previous, "from": NOON - HOUR, "to": NOON}
            plot = chart(own_page(metlog, compared | {"every": "1h"}))
            assert plot["values"] == [[1], [count]] and plot["names"][1].endswith(f", {words} earlier")
            assert f"was {count}<" in own_page(metlog, compared | {"show": "number"})
    assert "buckets of 7d cannot be moved by 1d" in metlog.get("/messages/chart?every=7d&previous=1d").decode()


def test_lines_know_their_units_and_whether_they_are_totals(metlog):
    minutes = range(NOON - 540, NOON + 1, 60)
    send_metrics(
        metlog,
        metric("gauge", "heap", [number(NOON, 5)], "By"),
        metric("gauge", "age_seconds", [number(NOON, 7)]),
        metric("histogram", "wait", [explicit(NOON, [1, 2], [10], NOON - 1)], "s", DELTA),
        metric("counter", "sent", [number(at, 120, at - 60) for at in minutes], "By", DELTA),
    )
    for keys, expected in [
        ({"name": ["heap", "age_seconds"]}, {"bytes": ["heap"], "s": ["age_seconds"]}),
        (
            {"name": "wait", "stat": "min,count,max"},
            {"s": ["wait min", "wait max"], "": ["wait count"]},
        ),
    ]:
        assert {plot["unit"]: plot["names"] for plot in plots(own_page(metlog, keys))} == expected

    # The sender reports once a minute, so shorter buckets would be idle by turns.
    plot = chart(own_page(metlog, {"name": "sent", "from": NOON - 720, "to": NOON + 120}))
    assert (plot["unit"], plot["values"]) == ("bytes/s", [[0, 0, *[2] * 10, 0, 0]])
    hours = {
        "name": "sent",
        "stat": "count",
        "every": "1h",
        "from": NOON - 2 * HOUR,
        "to": NOON + 2 * HOUR,
    }
    assert chart(own_page(metlog, hours))["values"] == [[0, 1200, 0, None]]

    timer = form("Wait", {"kind": "metric", "type": "timer", "name": "wait"})
    assert not chart(get(metlog, save(metlog, NEW, timer | {"chart.type": "columns"}), {}))["stack"]
    stopped = form("Stopped", {"kind": "metric", "type": "gauge", "name": "heap", "gaps": "zero"})
    save(
        metlog,
        NEW,
        stopped | {"alert.comparison": "<", "alert.threshold": 1, "alert.window": "5m"},
    )
    assert alerts_of(metlog, "Stopped") == {"heap": 0}


def test_a_threshold_has_the_unit_of_a_timer_that_is_idle_now(metlog):
    night = NOON - 10 * HOUR
    send_metrics(
        metlog,
        metric("histogram", "backup", [explicit(night, [3], [10], night - 1)], "s", DELTA),
    )
    timer = form("Slow", {"kind": "metric", "type": "timer", "name": "backup", "stat": "max"})
    save(metlog, NEW, timer | {"alert.threshold": "2500ms", "alert.window": "1d"})
    assert alerts_of(metlog, "Slow") == {"backup": 3}
    refused = post(metlog, NEW, timer | {"query.name": "bakcup", "alert.threshold": "2s"})
    assert refused.status_code == 422 and "No metric of this name" in refused.text


def test_a_host_is_found_however_its_scraped_series_name_it(metlog):
    targets = [
        {"instance": "web-1:9100"},
        {"instance": "127.0.0.1:9100", "scraped_by": "web_1"},
        {"host": "web-1"},
    ]
    for at, labels in enumerate([*targets, {"instance": "web-10"}]):
        write(metlog.intake, series("queue", [(NOON, 2**at)], **labels))
    for typed, total in [("host:web-1", 7), ("-host:web-1", 8)]:
        assert big_numbers(
            own_page(
                metlog,
                {"name": "queue", "stat": "sum", "show": "number", "find": typed},
            )
        ) == [total]


def test_scraped_series_may_be_replaced_restarted_or_rare(metlog):
    quarters = range(NOON - HOUR, NOON, 900)
    for start in quarters:
        samples = [(at, 100) for at in range(start, start + 900, 15)]
        write(
            metlog.intake,
            series("memory", [*samples, (start + 900, None)], pod=str(start)),
        )
    write(
        metlog.intake,
        series("jobs_total", zip([*quarters, NOON], [500, 600, 30, 130, 137], strict=True)),
    )
    hour = {"from": NOON - HOUR, "to": NOON}
    for name, stat, expected in [
        ("memory", "sum", 100),
        ("memory", "count", 1),
        ("jobs_total", "count", 237),
    ]:
        assert big_numbers(own_page(metlog, {"name": name, "stat": stat, "show": "number"} | hour)) == [expected]
    [counts] = chart(own_page(metlog, {"name": "jobs_total", "stat": "count"} | hour))["values"]
    assert counts == [0, 0, 100, 0, 0, 30, 0, 0, 100, 0, 0, 7]
    total = form("Memory", {"kind": "scraped", "name": "memory", "stat": "sum"})
    save(metlog, NEW, total | {"alert.threshold": 0, "alert.window": "3h"})
    assert alerts_of(metlog, "Memory") == {"": 100}


def lines_of(metlog, name, **keys):
    """The sum, or another `stat`, of each line of a metric in the hour before noon."""
    hour = {"from": NOON - HOUR, "to": NOON, "every": "1h"}
    plot = chart(own_page(metlog, {"name": name, "stat": "sum"} | hour | keys))
    return {label: value for label, [value] in zip(plot["names"], plot["values"], strict=True)}


def test_sent_metrics_keep_the_groups_that_saved_charts_rely_on(metlog):
    own = {"host": "db-1", "service": "db", "version": "16", "environment": "lab"}
    others = {"service.name": "shop", "service.version": "2", "env": "prod"}
    tags = ",".join(f"{name}:{value}" for name, value in (own | others).items())
    metlog.send(
        metlog.statsd,
        [f"pool.size:1|g|#{tags}|T{NOON - 9}", f"pool.size:2|g|#host:db-2|T{NOON - 9}"],
    )
    until("the metrics", lambda: metlog.one("select count(*) from metrics") == 2)
    on_listener = {"pool.size " + metlog.one("select min(hostname) from metrics"): 3}
    assert lines_of(metlog, "pool.size", by="hostname") == on_listener
    on_host = {"pool.size db-1": 1, "pool.size db-2": 2}
    assert lines_of(metlog, "pool.size", by="host") == lines_of(metlog, "pool.size", by="tag:host") == on_host
    for by in ["service", "version", "environment"]:
        assert lines_of(metlog, "pool.size", by=by) == {
            f"pool.size {own[by]}": 1,
            "pool.size (none)": 2,
        }
    keys = {
        "kind": "metric",
        "type": "gauge",
        "name": "pool.size",
        "stat": "sum",
        "by": "host",
    }
    save(metlog, NEW, form("Pool", keys) | {"alert.threshold": 0, "alert.window": "3h"})
    assert alerts_of(metlog, "Pool") == on_host


def test_an_alert_refuses_words_unless_they_are_in_its_metrics_name(metlog):
    write(metlog.intake, series("scraped_queue", [(NOON, 5)], plan="pro"))
    send_metrics(metlog, metric("gauge", "metric_queue", [number(NOON, 5, 0, {"plan": "pro"})]))
    for kind in ["scraped", "metric"]:
        alert = form(kind, {"kind": kind, "type": "gauge", "name": f"{kind}_queue"}) | {"alert.threshold": 1}
        for words in ["timeout", "plan:pro timeout", "-queue"]:
            refused = post(metlog, "/alerts/new", alert | {"query.find": words})
            assert refused.status_code == 422 and "metrics have no text" in refused.text, (kind, words)
        save(metlog, NEW, alert | {"query.find": "queue plan:pro"})


def test_a_scraped_line_has_the_series_that_its_name_finds(metlog):
    targets = [
        {"instance": "web-1:9100", "job": "shop"},
        {"instance": "web-1:9200", "job": "pods", "service": "shop"},
        {"instance": "[fd00::1]:9100", "job": "pods", "service_name": "shop"},
        {"instance": "fd00::2", "job": "pods", "service": "db", "service_name": "shop"},
        {"instance": "127.0.0.1:9100", "scraped_by": "edge", "service_name": "mail"},
        {"instance": "localhost:9100", "job": "mail"},
    ]
    for at, labels in enumerate(targets):
        write(metlog.intake, series("queue", [(NOON - 60, 2**at)], **labels))

    def total(search):
        return sum(lines_of(metlog, "queue", find=search).values())

    hosts = {"web-1": 3, "[fd00::1]": 4, "fd00::2": 8, "edge": 16, "localhost": 32}
    for by, lines in [("host", hosts), ("service", {"shop": 7, "db": 8, "mail": 48})]:
        assert lines_of(metlog, "queue", by=by) == lines
        for name, value in lines.items():
            assert [total(f'{by}="{name}"'), total(f'not {by}="{name}"')] == [
                value,
                63 - value,
            ], name
    assert [total("service:(shop OR mail)"), total("-service:shop -service:mail")] == [
        55,
        8,
    ]
    assert lines_of(metlog, "queue", by="tag:instance") == {it["instance"]: 2**at for at, it in enumerate(targets)}
    # Saved filters find a job by this name.
    assert total("service=pods") == 14


def test_gauges_add_up_the_series_that_exist_together(metlog):
    # Each series has a first and a last minute, and a value. No job runs in the middle of the hour.
    groups = {
        "pods": [(0, 60, 10), (0, 30, 100), (30, 60, 200)],
        "jobs": [(0, 10, 40), (50, 60, 60)],
    }
    for group, lives in groups.items():
        for first, last, value in lives:
            times = range(NOON - HOUR + 60 * first + 1, NOON - HOUR + 60 * last + 1, 30)
            labels = {"group": group, "pod": str(value)}
            write(
                metlog.intake,
                series(
                    "scraped",
                    [*((at, value) for at in times), (times.stop, None)],
                    **labels,
                ),
            )
            send_metrics(
                metlog,
                metric("gauge", "otlp", [number(at, value, 0, labels) for at in times]),
            )
    for stat, expected in [("sum", [160, 50]), ("last", [210, 60])]:
        assert list(lines_of(metlog, "otlp", stat=stat, by="group").values()) == pytest.approx(expected)
        whole = {
            "name": "otlp",
            "stat": stat,
            "by": "group",
            "show": "number",
            "from": NOON - HOUR,
        }
        assert big_numbers(own_page(metlog, whole)) == pytest.approx(expected)
        # Scraped gauges are added about every 22 seconds.
        assert list(lines_of(metlog, "scraped", stat=stat, by="group").values()) == pytest.approx(expected, rel=0.01)

    # A statsd gauge keeps its value while it is silent.
    values = [("a", 3000, 2), ("a", 2990, 4), ("b", 10, 10)]
    metlog.send(
        metlog.statsd,
        [f"pool:{value}|g|#pod:{pod}|T{NOON - age}" for pod, age, value in values],
    )
    until(
        "the metrics",
        lambda: metlog.one("select count(*) from metrics where name = 'pool'") == 3,
    )
    assert lines_of(metlog, "pool") == pytest.approx({"pool": (2 * 10 + 4 * 2990) / 3000 + 10})
    assert lines_of(metlog, "pool", stat="last") == {"pool": 14}
    assert lines_of(metlog, "pool", **{"from": NOON, "to": NOON + 600}) == {"pool": 14}


def test_a_gauge_that_has_become_another_series_is_not_kept(start_metlog):
    metlog = start_metlog(extra=NO_COMPACTOR)
    metlog.send(metlog.statsd, ["pool:5|g"])
    until("the gauge", lambda: metlog.one("select count(*) from metrics") == 1)
    metlog.stop()
    metlog.config.write_text(metlog.config.read_text() + '[listener.fields]\nenv = "prod"\n')
    metlog.start()
    metlog.send(metlog.statsd, ["pool:+1|g"])
    until(
        "its end, and the new series",
        lambda: metlog.one("select count(*) from metrics") == 3,
    )
    assert big_numbers(own_page(metlog, {"name": "pool", "stat": "last", "show": "number"})) == [6]


def test_a_newly_scraped_counter_does_not_count_its_past(metlog):
    write(metlog.intake, series("jobs_total", [(NOON - 120, 9000), (NOON - 60, 9002)]))
    page = own_page(
        metlog,
        {"name": "jobs_total", "stat": "count", "show": "number", "from": NOON - HOUR},
    )
    assert big_numbers(page) == [2] and "counts from its first sample" in page


def test_a_threshold_may_have_both_a_comparison_and_a_unit(metlog):
    write(metlog.intake, series("wait_ms", [(NOON, 1500)]))
    cases = [("", "> 2s", {}), ("", ">=1.5s", {"": 1500}), (">", "< 2 s", {"": 1500})]
    for at, (menu, typed, expected) in enumerate(cases):
        rule = {
            "alert.comparison": menu,
            "alert.threshold": typed,
            "alert.window": "3h",
        }
        save(
            metlog,
            NEW,
            form(f"Wait {at}", {"kind": "scraped", "name": "wait_ms"}) | rule,
        )
        assert alerts_of(metlog, f"Wait {at}") == expected, typed
    for wrong in [">", "=> 2s", "> 2MB"]:
        fields = form("Wrong", {"kind": "scraped", "name": "wait_ms"}) | {"alert.threshold": wrong}
        assert post(metlog, NEW, fields).status_code == 422, wrong
