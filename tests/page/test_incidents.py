"""From spans and access logs to the overview's sentences. The rules themselves have quick scenarios in Rust."""

import ctypes
import json
import os
import re
import struct
import urllib.parse

import clock
import pytest
from metlog_process import all_stored, free_port, until
from saved_reports import NEW, save
from shifted_clock import START
from web_pages import card, chart, links, row, rows, send_otlp, text, without_extent

SERVER, CLIENT = 2, 3
REDIS = {"db.system": "redis", "server.address": "cache", "server.port": "6379"}
STOCK = {"url.full": "http://jo:secret@10.0.0.7:8080/stock?id=1"}
PAYMENTS = {"server.address": "pay.example", "server.port": "443"}


def attributes(values):
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]


class Traffic:
    """Spans by their resource, at times before one moment."""

    def __init__(self, now=None):
        self.now, self.spans = now or clock.now(), {}

    def span(self, service, ago, kind=SERVER, parent=None, error=None, about=None, host="a", ms=10):
        start = int((self.now - ago) * 1e9)
        span = {"traceId": parent["traceId"] if parent else os.urandom(16).hex(), "spanId": os.urandom(8).hex()}
        span |= {"parentSpanId": parent["spanId"] if parent else "", "name": "work", "kind": kind}
        span |= {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + ms * 10**6)}
        span |= {"attributes": attributes(about or {}), "status": {"code": 2, "message": error} if error else {}}
        self.spans.setdefault((service, host), []).append(span)
        return span

    def send(self, metlog):
        resources = [
            {"resource": {"attributes": attributes({"service.name": service, "host.name": host})}}
            | {"scopeSpans": [{"spans": spans}]}
            for (service, host), spans in self.spans.items()
        ]
        send_otlp(metlog, "traces", {"resourceSpans": resources})

    def access_log(self, metlog, statuses):
        """`statuses` has the status of each line by its age."""
        records = [
            {"timeUnixNano": str(int((self.now - ago) * 1e9)), "severityNumber": 9, "body": {"stringValue": "GET /"}}
            | {"attributes": attributes({"method": "GET", "status": str(status), "duration_ms": "12.5"})}
            for ago, status in statuses.items()
        ]
        resource = {"attributes": attributes({"service.name": "nginx"})}
        send_otlp(metlog, "logs", {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": records}]}]})

    def overview(self):
        """Its time range ends with the traffic, so that nothing falls silent on a slow machine."""
        return f"/?from={int(self.now) - 3600}&to={int(self.now)}"


@pytest.fixture
def metlog(start_metlog):
    port = free_port()
    # Each worker has its own cache.
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n', extra="concurrency = 1\n")
    metlog.otlp = port
    return metlog


@pytest.fixture(params=[59, *(pytest.param(second, marks=pytest.mark.full) for second in [0, 3, 30])])
def now(request):
    """A moment in the past, at each of these seconds of its minute."""
    return START - 60 + request.param


def incidents(metlog, path):
    page = metlog.get(path).decode()
    assert 'class="fault"' not in page and "could not be read" not in page, text(page)
    return re.findall(r"<li .*?<p>(.*?)</p>", page.partition('id="incidents"')[2].partition("</section>")[0])


def words(sentence):
    return without_extent(re.sub(r"\d\d:\d\d", "T", re.sub(r"<[^>]*>", "", sentence)))


def test_failing_calls_are_followed_to_the_dependency(metlog, now):
    traffic, ages = Traffic(now), range(2, 1800, 6)
    for ago in ages:
        error = "HTTP 500" if ago < 240 else None
        request = traffic.span("api", ago, error=error)
        traffic.span("api", ago, CLIENT, request, about=PAYMENTS)
        call = traffic.span("api", ago, CLIENT, request, error, STOCK)
        served = traffic.span("stock", ago, SERVER, call, error)
        traffic.span("stock", ago, CLIENT, served, error and "connection <refused>", REDIS)
    traffic.send(metlog)
    traffic.access_log(metlog, {ago: 500 if ago < 240 else 200 for ago in ages})

    [sentence] = incidents(metlog, traffic.overview())
    assert words(sentence) == (
        "Since T, calls to Redis fail (connection &lt;refused&gt;). api and stock fail because of it. "
        "At the same time, nginx fails."
    )
    failed = rows(card(metlog, links(sentence)[1][1], "results"))
    assert [span.partition(" error ")[2] for span in failed] == ["connection <refused>"] * 40
    dependencies = rows(card(metlog, traffic.overview(), "dependencies"))
    assert [found.split()[:3] for found in dependencies] == [
        ["Redis", "cache", "failing"],
        ["pay.example", "host", "0"],
    ]
    assert rows(card(metlog, "/traces/map", "calls-between-services")) == [
        "api stock 300 13.3 %",
        "stock Redis (cache) 300 13.3 %",
        "api pay.example (host) 300 0",
    ]
    assert "calls Redis cache 300 new 13.3 %" in rows(card(metlog, "/services?service=stock", "dependencies"))


def test_dead_service_behind_an_access_log(metlog, now):
    traffic, ages = Traffic(now), range(2, 1800, 6)
    for ago in ages[40:]:
        traffic.span("stock", ago, SERVER, traffic.span("api", ago))
    traffic.send(metlog)
    traffic.access_log(metlog, {ago: 502 if ago < 240 else 200 for ago in ages})

    [sentence] = incidents(metlog, traffic.overview())
    assert words(sentence) == "Since T, api is silent. stock is silent because of it. At the same time, nginx fails."
    assert card(metlog, dict(links(sentence))["fails"], "rows").count('<a class="row"') == 40
    assert "12.5 ms usually 12.5 ms" in text(row(card(metlog, traffic.overview(), "services"), "nginx"))
    summary = text(card(metlog, "/services?service=nginx", "summary"))
    assert all(part in summary for part in ["requests 300", "access log", "error rate 13.3 %", "p95 12.5 ms"]), summary
    assert "13.3 %" in row(card(metlog, "/services", "all-services"), "nginx")


def test_one_bad_host_is_named_and_its_recovery_shown(metlog, now):
    traffic = Traffic(now)
    for ago in range(1, 1800, 2):
        host = f"web-{ago % 3}"
        traffic.span("api", ago, host=host, ms=900 if host == "web-1" and 400 < ago < 700 else 10)
    traffic.send(metlog)

    [sentence] = incidents(metlog, traffic.overview())
    assert words(sentence) == "From T to T, api was slow on the host web-1."
    assert rows(card(metlog, traffic.overview(), "services"))[0].startswith("api recovered at")
    assert "Good" in metlog.get(traffic.overview()).decode()


def test_each_chart_offers_an_alert_and_a_panel(metlog):
    traffic, ages = Traffic(), range(10, 110)
    for ago in ages:
        traffic.span("api", ago, error="failed" if ago % 4 == 0 else None, ms=40)
    traffic.send(metlog)
    traffic.access_log(metlog, {ago: 503 if ago % 10 == 0 else 200 for ago in ages})
    metlog.send(metlog.statsd, ["cart.request:7|ms"])
    until("the timer", lambda: metlog.one("select count(*) from metrics where name = 'cart.request'"))

    def form(link):
        return dict(urllib.parse.parse_qsl(link.partition("?")[2]))

    def value_of_alert(link):
        fields = form(link) | {"alert.comparison": ">=", "alert.threshold": 0, "alert.window": "1000s"}
        save(metlog, link, fields)

        def alerts():
            rules = json.loads(metlog.get("/api/alerts"))["rules"]
            return [alert for rule in rules if rule["title"] == fields["title"] for alert in rule["alerts"]]

        until("it fires", alerts, 120)
        [alert] = alerts()
        assert fields["title"].endswith(f" of {alert['labels']['service']}")
        return alert["value"]

    def value_of_panel(link):
        path = save(metlog, NEW, form(link) | {"query.show": "number", "from": "-1000s"})
        return float(re.search(r'<(?:strong|td class="n") title="([^"]*)"', card(metlog, path, "result"))[1])

    for service, expected in [
        ("api", {"traffic": 0.1, "error-rate": 25, "request-time": 40}),
        ("nginx", {"traffic": 0.1, "error-rate": 10, "request-time": 12.5, "error-messages": 0}),
        ("cart", {"traffic": 0.001, "request-time": 7}),
    ]:
        page = metlog.get(f"/services?service={service}").decode()
        for name, number in expected.items():
            offered = dict(links(page.split(f'id="{name}"')[1].split("</section>")[0]))
            assert value_of_alert(offered["Alert on this"]) == pytest.approx(number, rel=0.02), (service, name)
            assert value_of_panel(offered["Add to dashboard"]) == pytest.approx(number, rel=0.02), (service, name)
    assert 'name="alert.threshold"' in metlog.get(offered["Alert on this"]).decode()


def test_service_shows_the_metrics_of_its_runtime(metlog):
    def point(kind, value):
        return {
            "timeUnixNano": str(clock.now_ns()),
            "asInt": value,
            "attributes": attributes({"jvm.memory.type": kind}),
        }

    points = [point("heap", 4096), point("non_heap", 1)]
    metric = {"name": "jvm.memory.used", "unit": "By", "sum": {"aggregationTemporality": 2, "dataPoints": points}}
    resource = {"attributes": attributes({"service.name": "stock", "service.namespace": "shop"})}
    send_otlp(metlog, "metrics", {"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": [metric]}]}]})

    until("the card", lambda: b'id="runtime"' in metlog.get("/services?service=stock"), 120)
    runtime = card(metlog, "/services?service=stock", "runtime")
    assert re.findall("<h3>(.*?)</h3>", runtime) == ["JVM heap"] and chart(runtime)["values"][0][-1] == 4096
    assert b'id="runtime"' not in metlog.get("/services?service=other")


def test_service_shows_the_metrics_of_its_hosts(metlog):
    for host, load in [("web-1", 3), ("db-1", 9)]:
        resource = {"attributes": attributes({"service.name": "node", "service.instance.id": f"{host}:9100"})}
        point = {"timeUnixNano": str(clock.now_ns()), "asInt": load}
        scopes = [{"metrics": [{"name": "node_load1", "gauge": {"dataPoints": [point]}}]}]
        send_otlp(metlog, "metrics", {"resourceMetrics": [{"resource": resource, "scopeMetrics": scopes}]})
    metlog.send(metlog.metlog, ['{"type": "log", "logger": "front", "metlog_hostname": "web-1"}'])

    until("the card", lambda: b'id="runtime"' in metlog.get("/services?service=front"), 120)
    runtime = card(metlog, "/services?service=front", "runtime")
    assert re.findall("<h3>(.*?)</h3>", runtime) == ["Host load"]
    assert [values[-1] for values in chart(runtime)["values"]] == [3]


class Opened:
    """Tells which objects any process has opened in some directories, through inotify."""

    IN_OPEN = 0x20

    def __init__(self, directories):
        libc = ctypes.CDLL(None)
        self.events = os.fdopen(libc.inotify_init1(os.O_NONBLOCK), "rb", buffering=0)
        self.directories = {
            libc.inotify_add_watch(self.events.fileno(), bytes(it), self.IN_OPEN): it for it in directories
        }

    def take(self):
        opened = set()
        while events := self.events.read(1 << 20):
            while events:
                watch, _, _, length = struct.unpack_from("iIII", events)
                opened.add(self.directories[watch] / events[16 : 16 + length].rstrip(b"\0").decode())
                events = events[16 + length :]
        return {path for path in opened if path.suffix == ".parquet"}


def test_reload_opens_only_new_objects(metlog):
    def store(ages):
        traffic = Traffic()
        for ago in ages:
            traffic.span("api", ago, CLIENT, traffic.span("api", ago), about=REDIS)
        traffic.send(metlog)
        traffic.access_log(metlog, dict.fromkeys(ages, 200))
        all_stored(metlog)
        return {
            path for table in ["spans", "messages"] for path in metlog.folder.glob(f"warehouse/{table}/*/*/*.parquet")
        }

    def load():
        assert "Redis" in metlog.get("/").decode()
        return opened.take()

    # A scan of fewer than eight small objects is not worth caching.
    for age in range(10, 90, 10):
        old = store(range(age, age + 10))
    opened = Opened({path.parent for path in old})
    with opened.events:
        assert load() >= old
        # On a busy machine a second worker may start, and it has to read them once too.
        assert any(load() == set() for _ in range(6))
        assert any(store([age]) > old and not load() & old for age in range(1, 7))
