"""The same OTLP requests go to metlog and to Prometheus's own receiver, and the same statsd lines to metlog and to
statsd_exporter, which Prometheus scrapes. Names, labels and values are equal, except as the manual's table says.

The stage `prometheus` builds those programs, and runs this file with pytest.
"""

import contextlib
import http.server
import json
import math
import os
import random
import re
import socket
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path
from types import SimpleNamespace

import pytest
from metlog_process import free_port, until
from otlp_points import (
    DELTA,
    SHOP,
    explicit,
    exponential,
    labels,
    metric,
    number,
    point,
    send,
    states,
    values,
    vector,
    warnings,
    with_otlp,
)
from remote_write import api, prometheus, server

pytestmark = pytest.mark.real_clock(reason="Prometheus is a Go program, and goes by the real clock")

HERE = Path(__file__).parent
CACHE = Path(os.environ["METLOG_CACHE"])
SEED = int(os.environ.get("METLOG_TEST_SEED", "1"))
# Prometheus takes no sample that is an hour older than its newest.
T = int(time.time()) - 2700
PROMOTING = {
    "promote_all_resource_attributes": True,
    "ignore_resource_attributes": ["service.name", "service.namespace", "service.instance.id"],
    "promote_scope_metadata": True,
}
BOUNDS = [0, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10]
OF_COUNTERS = ["{}", "rate({}[5u])", "increase({}[3u])", "irate({}[4u])", "resets({}[20u])", "{0} - {0} offset 7u"]
OF_NATIVES = """
histogram_quantile(0.9, sum(rate({0}[5u])))
histogram_quantile(0.31, rate({0}[5u]))
histogram_quantile(0.99, sum by (job) ({0}))
histogram_count({0})
histogram_count(sum by (job) (irate({0}[4u])))
histogram_sum(increase({0}[6u]))
histogram_avg(avg(rate({0}[5u])))
histogram_fraction(0, 0.2, sum(rate({0}[5u])))
histogram_fraction(-Inf, 0.05, {0})
histogram_stddev({0})
histogram_count(2 * sum(rate({0}[5u])) - sum(rate({0}[3u] offset 1u)) / 4)
histogram_sum(sum_over_time(sum({0})[4u:1u]))
histogram_count(sum by (job) (rate({0}[5u]) * on (job, instance) group_left () target_info))
count({0})
""".strip().splitlines()


@contextlib.contextmanager
def receiver(directory, configuration):
    directory.mkdir()
    with prometheus(CACHE / "go/prometheus/prometheus", directory, configuration, "--web.enable-otlp-receiver") as peer:
        peer.otlp = f"{peer.url}/api/v1/otlp/v1/metrics"
        yield peer


@pytest.fixture
def both(start_metlog, tmp_path):
    with receiver(tmp_path / "prometheus", {"otlp": PROMOTING}) as peer:
        yield with_otlp(start_metlog, roll="1h"), peer


def chart(source, query, steps):
    found = api(source.url, "query_range", query=query, **steps)["result"]
    return {json.dumps(it["metric"], sort_keys=True): it["values"] for it in found}


def check_same(what, found, expected):
    assert found.keys() == expected.keys(), f"{what}: only one has {sorted(found.keys() ^ expected.keys())[:3]}"
    for series, samples in expected.items():
        assert [at for at, _ in found[series]] == [at for at, _ in samples], f"{what}: the times of {series} differ"
        for (at, a), (_, b) in zip(found[series], samples, strict=True):
            is_close = a == b or math.isclose(float(a), float(b), rel_tol=1e-9, abs_tol=1e-9)
            assert is_close, f"{what}: {series} is {a} at {at}, not {b}"


def compare(metlog, peer, natives, steps, unit):
    """Compares all series in each state. `unit` is about the time between exports, in ms."""
    names = api(peer.url, "label/__name__/values")
    floats = [name for name in names if name not in natives]
    counters = [name for name in floats if name.endswith(("_total", "_count", "_sum", "_bucket"))]
    queries = [name for name in floats if name not in counters]
    queries += [form.format(name) for name in counters for form in OF_COUNTERS]
    queries += [form.format(name) for name in natives for form in OF_NATIVES]
    queries += [f"histogram_quantile(0.9, sum by (le) (rate({it}[5u])))" for it in counters if it.endswith("_bucket")]
    queries += [f"{it} * on (job, instance) group_left (k8s_cluster_name) target_info" for it in counters[:2]]
    queries = [re.sub(r"(\d+)u\b", lambda units: f"{int(units[1]) * unit}ms", query) for query in queries]
    expected = {query: chart(peer, query, steps) for query in queries}
    assert all(expected.values()), [query for query in queries if not expected[query]]
    classic = [name + part for name in natives for part in ("_bucket", "_count", "_sum")]
    selector = {"match[]": f'{{__name__=~".+", __name__!~"{"|".join(classic)}"}}'}
    series = {json.dumps(it, sort_keys=True) for it in api(peer.url, "series", **selector)}
    for state in states(metlog):
        assert api(metlog.url, "label/__name__/values") == sorted(names + classic), state
        assert {json.dumps(it, sort_keys=True) for it in api(metlog.url, "series", **selector)} == series, state
        for query in queries:
            check_same(f"{state}, {query}", chart(metlog, query, steps), expected[query])
    assert not [query for query in queries if warnings(metlog, query, steps["end"])]


def generated_exports(numbers, interval, has_start, event):
    """The metrics of each export of one process. Half-way, there is a `restart`, a `new collector` or an `end`."""
    start = T - numbers.uniform(1, 9000)
    seen = [numbers.lognormvariate(-2, 1) for _ in range(numbers.randrange(300, 2000))]
    scale = 10
    count = 2400 // interval
    for nth in range(count):
        at = T + nth * interval + numbers.uniform(0, 0.003)
        is_event = nth == count // 2
        if is_event and event == "restart":
            start = at - numbers.uniform(0.1, interval - 1)
            seen = []
        else:
            seen += [numbers.lognormvariate(-2, 1.5) for _ in range(numbers.choice([0, 0, 1, 5, 30]))]
            seen += numbers.choices([0, 0.05, 5, 900], k=numbers.choice([0, 0, 0, 2]))
        if is_event and event == "new collector":
            start = at - 1
        scale -= scale > 2 and numbers.random() < 0.2
        if numbers.random() < 0.05 and not is_event:
            continue
        began = start if has_start else 0
        odd = {"unit": "core", "service.name": "inner", "2xx": True, "_own": 7, "a.b": "x", "a_b": "y", "c..d": "z"}
        quantiles = [{"quantile": rank, "value": numbers.choice([numbers.random(), "NaN"])} for rank in (0, 0.5, 0.999)]
        level = numbers.choice([numbers.gauss(0, 9), numbers.random(), math.nan, math.inf])
        signed = [value * (-1) ** place for place, value in enumerate(seen)]
        summary = point(at, began, count=len(seen), sum=sum(seen), quantileValues=quantiles)
        metrics = [
            metric("counter", "total.requests", [number(at, len(seen), began, odd)], "{request}"),
            metric("counter", "cpu.time", [number(at, sum(seen), began, {"mode": mode}) for mode in "ab"], "s"),
            metric("updown", "queue.size", [number(at, numbers.randrange(-5, 50), began)], "1"),
            metric("gauge", "_disk.ratio.used", [number(at, level, 0, odd)], "1"),
            metric("gauge", "2nd.speed", [number(at, level)], "KiBy/s"),
            metric("histogram", "request", [explicit(at, seen, BOUNDS, began)], "s"),
            metric("histogram", "narrow", [explicit(at, seen, [0.1, 0.1005, 0.101, 0.13, 0.131], began)]),
            metric("summary", "pause", [summary], "ms"),
            metric("exponentialHistogram", "wait", [exponential(at, seen, min(scale, 8), began)], "s"),
            metric("exponentialHistogram", "drift", [exponential(at, signed, scale - 2, began)]),
        ]
        if is_event and event == "end":
            for it in metrics:
                data = next(value for value in it.values() if isinstance(value, dict))
                data["dataPoints"] = [{**sent, "flags": 1} for sent in data["dataPoints"]]
        yield at, metrics
        if is_event and event == "end":
            return


def test_generated_points(both):
    numbers = random.Random(SEED)
    cluster = {"k8s.cluster.name": "east"}
    processes = [
        ({**SHOP, **cluster, "host.name": "web-1"}, 60, True, "restart"),
        ({**SHOP, **cluster, "service.instance.id": "two", "unit": "a"}, 30, True, "new collector"),
        ({"service.name": "cart", "service.namespace": "shop", "process.pid": 17}, 60, False, "restart"),
        ({"service.name": "pay", **cluster}, 60, True, "end"),
    ]
    exports = [(*export, resource) for resource, *life in processes for export in generated_exports(numbers, *life)]
    for _, metrics, resource in sorted(exports, key=lambda export: export[0]):
        for target in both:
            send(target.otlp, *metrics, resource=resource)
    compare(*both, ["drift", "wait_seconds"], {"start": T - 7, "end": T + 2800, "step": 47}, 60_000)


@contextlib.contextmanager
def tee(urls):
    """Yields a URL whose requests go to all of these, byte for byte."""

    class Forward(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = b"" if "Transfer-Encoding" in self.headers else self.rfile.read(int(self.headers["Content-Length"]))
            while "Transfer-Encoding" in self.headers and (length := int(self.rfile.readline(), 16)):
                body += self.rfile.read(length + 2)[:-2]
            headers = {key: self.headers[key] for key in ("Content-Type", "Content-Encoding") if key in self.headers}
            for url in urls:
                urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=60).close()
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Forward) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{proxy.server_port}/v1/metrics"
        proxy.shutdown()


@pytest.mark.parametrize("sdk", ["python", "javascript", "go"])
def test_sdk(sdk, both, node_modules):
    numbers = random.Random(SEED)
    program = {
        "python": [sys.executable, HERE / "sdks/shop.py"],
        "javascript": ["node", HERE / "sdks/shop.mjs", node_modules("otlp")],
        "go": [CACHE / "go/otlp/otlp"],
    }[sdk]
    resource = "service.name=shop,service.instance.id=one,k8s.cluster.name=east"
    options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    environment = {**os.environ, "OTEL_RESOURCE_ATTRIBUTES": resource}
    exported = []
    with tee([it.otlp for it in both]) as url, subprocess.Popen([*program, url], env=environment, **options) as shop:
        for nth in range(24):
            routes = numbers.choices(["/cart", "/pay"], k=numbers.randrange(1, 30))
            requests = [
                {"route": it, "status": numbers.choice([200, 200, 500]), "seconds": numbers.lognormvariate(-3, 1)}
                for it in routes
            ]
            print(json.dumps(requests), file=shop.stdin, flush=True)
            assert shop.stdout.readline() == "exported\n"
            exported.append(time.time())
            if nth == 12:
                both[0].kill()
                both[0].start()
            until("a later export", lambda: time.time() > exported[-1] + 0.1)
    interval = sorted(b - a for a, b in zip(exported, exported[1:], strict=False))[16]
    steps = {"start": round(exported[0] - 1, 3), "end": round(exported[-1], 3), "step": round(interval * 0.77, 3)}
    compare(*both, ["shop_wait_seconds"], steps, round(interval * 1000))


@contextlib.contextmanager
def exporter(directory):
    """Yields a Prometheus that scrapes a statsd_exporter, whose UDP port is its `statsd`."""
    port = free_port(socket.SOCK_DGRAM)
    command = [
        CACHE / "go/statsd_exporter/statsd_exporter",
        f"--statsd.listen-udp=127.0.0.1:{port}",
        "--statsd.listen-tcp=",
    ]
    with server(command, "--web.listen-address", "/metrics") as process:
        own = {"source_labels": ["__name__"], "regex": "(go|process|promhttp|statsd)_.*", "action": "drop"}
        job = {"job_name": "statsd", "scrape_interval": "1s", "metric_relabel_configs": [own]}
        job["static_configs"] = [{"targets": [f"127.0.0.1:{process.port}"]}]
        with receiver(directory, {"scrape_configs": [job]}) as peer:
            peer.statsd = port
            yield peer


def send_lines(metlog, peer, lines):
    """Sends the lines in one datagram, and so into one window. Returns a time by which both show them."""
    mark = time.time_ns() // 1000
    for port in (metlog.statsd, peer.statsd):
        metlog.send(port, ["\n".join([*lines, f"mark:{mark}|g"])])
    until(
        "both have the lines",
        lambda: values(metlog, "mark", time.time()) == values(peer, "mark", time.time()) == [mark],
        90,
    )
    return time.time()


def by_tags(source, query, at):
    own = lambda found: {name: it for name, it in found.items() if name not in ("__name__", "job", "instance")}  # noqa: E731
    return {json.dumps(own(it["metric"]), sort_keys=True): float(it["value"][1]) for it in vector(source, query, at)}


def test_statsd(start_metlog, tmp_path):
    numbers = random.Random(SEED)
    rule = '[[privacy.rules]]\nfields = "secret"\naction = "drop"\n'
    metlog = with_otlp(start_metlog, roll="1h", extra=rule)
    tagged = ["{}:{}|{}", "{}:{}|{}|#zone:a,2nd.try:no", "{},zone=b:{}|{}", "{}#zone=c:{}|{}", "{}[zone=d]:{}|{}"]
    timers = {"db.query": "ms", "payload.bytes": "ms", "cart--items": "h", "5xx.size": "d"}
    with exporter(tmp_path / "prometheus") as peer:
        for _ in range(4):
            lines = [f"shop.level:{numbers.choice(['', '+', '-'])}{numbers.randrange(99)}|g" for _ in range(5)]
            lines += [f"shop.hits:{numbers.randrange(9)}|c|#service.name:shop", "shop.packed:1:2:30|ms|@0.25"]
            for form in tagged:
                lines += [form.format("shop.orders", numbers.randrange(1, 9), "c|@0.5") for _ in range(3)]
                lines += [form.format(name, f"{numbers.lognormvariate(3, 2):.2f}", it) for name, it in timers.items()]
            send_lines(metlog, peer, lines)
        at = send_lines(metlog, peer, [f"call:{numbers.lognormvariate(3, 2):.2f}|ms" for _ in range(37)])
        names = [it for it in api(peer.url, "label/__name__/values") if it != "up" and not it.startswith("scrape_")]
        counters = [it for it in names if it.endswith(("_count", "_sum")) or it in ("shop_orders", "shop_hits")]
        buckets = [it.replace("_count", "_bucket") for it in names if it.endswith("_count")]
        for state in states(metlog):
            assert api(metlog.url, "label/__name__/values") == sorted(names + buckets), state
            for name in names:
                query = f"increase({name}[1h])" if name in counters else name
                found = by_tags(metlog, query, at)
                expected = by_tags(peer, name, at)
                assert found.keys() == expected.keys() and not warnings(metlog, query, at), f"{state}, {name}"
                # Only that timer has all its values in one window.
                if name == "call" or f"{name}_count" not in names:
                    assert found == pytest.approx(expected, rel=0.0101 if name == "call" else 1e-9), f"{state}, {name}"


# By the first column of the manual's table. Each gets metlog, and a Prometheus with default settings.
DIFFERENCES = {}


def difference(subject):
    return lambda check: DIFFERENCES.setdefault(subject, check)


def otlp(pair, *metrics, **options):
    for target in pair:
        send(target.otlp, *metrics, **options)


def each(pair, read, query, at):
    return [read(source, query, at) for source in pair]


@difference("attributes of resources and scopes")
def _(pair):
    otlp(pair, metric("gauge", "depth", [number(T, 3)]), resource={**SHOP, "zone": "a"})
    plain = {"__name__": "depth", "job": "shop", "instance": "one"}
    assert each(pair, labels, "depth", T) == [[{**plain, "zone": "a", "otel_scope_name": "tests"}], [plain]]


@difference("an attribute `job` or `instance`")
def _(pair):
    otlp(pair, metric("gauge", "task", [number(T, 3, 0, {"job": "own"})]))
    assert each(pair, values, 'task{job="shop", exported_job="own"}', T) == [[3], []]


@difference("a name that starts with punctuation other than `_`")
def _(pair):
    otlp(pair, metric("gauge", ".odd", [number(T, 3)]))
    assert [values(pair.metlog, "_odd", T), values(pair.peer, "odd", T)] == [[3], [3]]


@difference("descriptions")
def _(pair):
    now = time.time() - 5
    send(pair.metlog.otlp, {**metric("gauge", "told", [number(now, 3)], "s"), "description": "Some text."})
    expected = {"told_seconds": [{"type": "gauge", "help": "", "unit": "seconds"}]}
    assert api(pair.metlog.url, "metadata", metric="told_seconds") == expected


@difference("delta points")
def _(pair):
    sent = metric("counter", "sent", [number(T + 60 * n, 6, T + 60 * n - 60) for n in range(5)], temporality=DELTA)
    send(pair.metlog.otlp, sent)
    assert values(pair.metlog, "increase(sent_total[10m])", T + 240) == [30]
    with pytest.raises(urllib.error.HTTPError):
        send(pair.peer.otlp, sent)


@difference("a restart whose first total is not below the last")
def _(pair):
    otlp(
        pair,
        metric("counter", "runs", [number(T, 60, T - 60), number(T + 60, 120, T - 60), number(T + 120, 150, T + 61)]),
    )
    assert each(pair, values, "irate(runs_total[5m])", T + 120) == [[2.5], [0.5]]


@difference("processes with equal resources")
def _(pair):
    points = [number(T + 30 * n, 30 * (n // 2 + 1) * (1 + n % 2), T - 60 + n % 2) for n in range(10)]
    otlp(pair, metric("counter", "jobs", points))
    assert each(pair, values, "jobs_total", T + 270) == [[450], [300]]
    assert each(pair, values, "irate(jobs_total[5m])", T + 270) == [[1.5], [5]]


@difference("a `_sum` that falls through negative values")
def _(pair):
    otlp(pair, metric("histogram", "gain", [explicit(T, [90], [0], T - 60), explicit(T + 60, [90, -30], [0], T - 60)]))
    assert each(pair, values, "irate(gain_sum[5m])", T + 60) == [[-0.5], [1]]


@difference("a cumulative point that is NaN or infinite")
def _(pair):
    otlp(pair, metric("counter", "broken", [number(T, 4, T - 60), number(T + 60, math.inf, T - 60)]))
    assert each(pair, values, "broken_total", T + 60) == [[4], [math.inf]]


@difference("exponential histograms")
def _(pair):
    otlp(pair, metric("exponentialHistogram", "wait", [exponential(T, [1, 2, 3], 2, T - 60)]))
    assert each(pair, values, "wait_count", T) == each(pair, values, 'wait_bucket{le="+Inf"}', T) == [[3], []]
    assert [len(found) for found in each(pair, vector, "wait", T)] == [0, 1]
    assert "native histograms were left out" in warnings(pair.metlog, "wait", T)


@difference("the value of a statsd counter")
def _(pair):
    at = send_lines(*pair, ["orders:4|c"])
    assert each(pair, values, "increase(orders[1h])", at)[0] == values(pair.peer, "orders", at) == [4]
    assert "start at 0" in warnings(pair.metlog, "orders", at)


@difference("an idle statsd series")
def _(pair):
    at = send_lines(*pair, ["pool:4|g", "visits:3|c"])
    until("metlog ends the counter", lambda: values(pair.metlog, "visits", time.time()) == [], 90)
    assert [len(found) for found in each(pair, values, "visits", at)] == [1, 1]
    assert values(pair.peer, "visits", time.time()) == [3]
    assert each(pair, values, "pool", time.time()) == [[4], [4]]


@difference("statsd timers")
def _(pair):
    send_lines(*pair, ["call:9000|ms"])
    at = send_lines(*pair, ["call:10|ms"])
    assert each(pair, values, 'call{quantile="0.99"}', at) == [[0.01], [9]]
    assert each(pair, values, 'increase(call_bucket{le="0.3"}[1h])', at) == [[1], []]


@difference("`ms` together with `h` or `d` in one window")
def _(pair):
    at = send_lines(*pair, ["mixed:1000|ms", "mixed:1000|h"])
    assert [values(pair.metlog, "increase(mixed_sum[1h])", at), values(pair.peer, "mixed_sum", at)] == [[2], [1001]]
    assert "together with" in warnings(pair.metlog, "increase(mixed_sum[1h])", at)


@difference("statsd sets")
def _(pair):
    assert each(pair, values, "users", send_lines(*pair, ["users:a|s", "users:b|s"])) == [[2], []]


@difference("statsd metrics of different kinds with one name")
def _(pair):
    at = send_lines(*pair, ["login:7|g", "login:1|c"])
    assert each(pair, values, "login", at) == [[1], [7]]
    assert values(pair.metlog, 'login{__type__="gauge"}', at) == [7]


@difference("statsd lines that the two read differently")
def _(pair):
    at = send_lines(*pair, ["a!b:1|g|#flag,note:c d", "sampled:1|ms|@0.4", "signed:5|g|#a:b", "signed:-2|g|#a:b"])
    assert (
        values(pair.metlog, 'ab{flag="true", note="c_d"}', at)
        == values(pair.peer, 'a_b{flag="", note="c d"}', at)
        == [1]
    )
    assert [values(pair.metlog, "increase(sampled_count[1h])", at), values(pair.peer, "sampled_count", at)] == [
        [2.5],
        [2],
    ]
    assert each(pair, values, "signed", at) == [[-2], [3]]


@difference("the target of a statsd series")
def _(pair):
    own, scraped = each(pair, labels, "mark", send_lines(*pair, []))
    assert own == [
        {"__name__": "mark", "instance": pair.metlog.one("select max(hostname) from metrics where name = 'mark'")}
    ]
    assert scraped[0]["job"] == "statsd"


class Pair(SimpleNamespace):
    def __iter__(self):
        return iter((self.metlog, self.peer))


def test_differences_are_those_of_the_manual(start_metlog, tmp_path):
    table = (
        (HERE / "../../docs/reference/metrics-in-promql.md").read_text().split("## Differences")[1].split("\n## ")[0]
    )
    assert [row.split(" | ")[0][2:] for row in table.splitlines() if row.startswith("| ")][1:] == list(DIFFERENCES)
    metlog = with_otlp(start_metlog, statsd='idle_after = "20s"\n')
    with exporter(tmp_path / "prometheus") as peer:
        for check in DIFFERENCES.values():
            check(Pair(metlog=metlog, peer=peer))
