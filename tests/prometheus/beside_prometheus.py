"""Scraping and replicas, with real Prometheus servers. The stage `prometheus` runs these with pytest."""

import contextlib
import math
import os
import time
from pathlib import Path

import pytest
from http_stub import Stub
from metlog_process import free_port, until
from remote_write import api, prometheus, server, url_of

pytestmark = pytest.mark.real_clock(reason="Prometheus is a Go program, and goes by the real clock")

PROMETHEUS = Path(os.environ["METLOG_CACHE"]) / "go/prometheus/prometheus"
TEXT = r"""# HELP wait_seconds The \\ wait,\nin "seconds".
# TYPE wait_seconds histogram
wait_seconds_bucket{le="0.00001"} 1
wait_seconds_bucket{le="1"} 2
wait_seconds_bucket{le="1048576"} 3
wait_seconds_bucket{le="inf"} 4
wait_seconds_sum 1.5e3
wait_seconds_count 4
# TYPE size summary
size{quantile="1"} NaN
size{quantile=".50",} -Inf

# a comment
# TYPE odd untyped
odd { path = "C:\\a \"b\" }\n\t" , empty="",le="1"}	+7
clash{job="own",exported_job="older",instance="",env="test"} 1
{"a.b", "é"="ü"} 2
twice 1
twice 2
a:b:c 3
debug_info 1
"""
OPEN = r"""# HELP sent_bytes What was \"sent\".
# TYPE sent_bytes counter
# UNIT sent_bytes bytes
sent_bytes_total{to="a"} 5 # {trace_id="a b"} 1 1.5
sent_bytes_created{to="a"} 1.7e9
# TYPE queue gaugehistogram
queue_bucket{le="1"} 1
queue_bucket{le="+Inf"} 2
queue_gcount 2
# TYPE build info
build_info{version="1"} 1
# TYPE state stateset
state{state="on"} 1
"""
QUICK = {"max_shards": 1, "batch_send_deadline": "1s", "max_backoff": "1s"}


def vector(url, query):
    return {frozenset(it["metric"].items()): it["value"][1] for it in api(url, "query", query=query)["result"]}


def scraping(targets, **more):
    labels = {"env": "prod", "instance": "both"}
    return {"scrape_interval": "2s", "static_configs": [{"targets": targets, "labels": labels}], **more}


def job(name, target, more=""):
    settings = f'interval = "2s"\nfields = {{ env = "prod", instance = "both" }}\n{more}\n'
    return f'[[listener.scrape]]\njob = "{name}"\ntargets = ["{target}"]\n{settings}'


def hang_up(_):
    """A server that is closed still answers on open connections."""
    raise ConnectionError


def test_scrapes_equal_those_of_prometheus(start_metlog, tmp_path):
    stamp = int(time.time())
    pages = {"/text": TEXT + f"timed 1 {stamp}000\n", "/open": OPEN + f"timed 2 {stamp}.5\n# EOF\n"}
    kinds = {"/text": "text/plain; version=0.0.4", "/open": "application/openmetrics-text; version=1.0.0"}
    with contextlib.ExitStack() as stack:
        stub = stack.enter_context(Stub(lambda it: (200, {"content-type": kinds[it.path]}, pages[it.path].encode())))
        dropping = [{"source_labels": ["__name__"], "regex": "debug_.*", "action": "drop"}]
        jobs = [
            scraping([stub.address], job_name="text", metrics_path="/text", metric_relabel_configs=dropping),
            scraping([stub.address], job_name="honoring", metrics_path="/text", honor_labels=True),
            scraping([stub.address], job_name="open", metrics_path="/open"),
        ]
        reference = stack.enter_context(prometheus(PROMETHEUS, tmp_path, {"scrape_configs": jobs})).url
        metlog = start_metlog(
            extra=job("text", f"{stub.address}/text", 'drop = ["debug_*"]')
            + job("honoring", f"{stub.address}/text", "honor_labels = true")
            + job("open", f"{stub.address}/open")
        )

        def agree(when, query='{__name__!~"scrape_.*", env=~".+"}'):
            """Both have reached the state in which the expression `when` is 1, and give the same."""
            urls = (reference, url_of(metlog))
            until(when, lambda: all(set(vector(url, when).values()) == {"1"} for url in urls), 120)
            assert vector(urls[1], query) == vector(urls[0], query) != {}

        agree("sum(up) == bool 3")
        agree("sum(up) == bool 3", '{__name__=~"scrape_samples.*"}')
        agree("sum(up) == bool 3", "timestamp(timed)")
        agree("sum(up) == bool 3", "histogram_quantile(0.4, wait_seconds_bucket)")
        for name in ("wait_seconds", "sent_bytes", "queue", "odd"):
            assert api(url_of(metlog), "metadata", metric=name) == api(reference, "metadata", metric=name)
        pages["/text"] = "twice 3\n"
        agree("sum(twice) == bool 6")
        pages["/open"] = "broken{\n# EOF\n"
        agree("sum(up) == bool 2")
        stub.respond = lambda _: (200, {"content-type": "text/plain"}, b"broken{\ntwice 4\n")
        agree("sum(up) == bool 0")
        stub.respond = lambda _: (200, {"content-type": "text/plain"}, b"twice 5\n")
        agree("sum(twice) == bool 15")
        stub.respond = hang_up
        stub.__exit__()
        agree("sum(up) == bool 0")


def test_node_exporter_gives_both_the_same_series(start_metlog, tmp_path):
    with server(["prometheus-node-exporter"], "--web.listen-address", "/metrics") as exporter:
        address = f"127.0.0.1:{exporter.port}"
        metlog = start_metlog(extra=job("node", address))
        with prometheus(PROMETHEUS, tmp_path, {"scrape_configs": [scraping([address], job_name="node")]}) as reference:
            urls = (url_of(metlog), reference.url)

            def series(url):
                return vector(url, 'last_over_time({job="node"}[5m])').keys()

            until(
                "both have all series", lambda: len(series(urls[1])) > 100 and series(urls[0]) == series(urls[1]), 120
            )
            constants = 'last_over_time({__name__=~"node_memory_MemTotal_bytes|node_.*_info"}[5m])'
            assert vector(urls[0], constants) == vector(urls[1], constants) != {}
            exporter.kill()
            left = '{job="node", __name__!~"scrape_.*"}'
            until("only `up` is left", lambda: all(list(vector(it, left).values()) == ["0"] for it in urls), 120)
            assert metlog.ledger()["rejected"] == 0


def test_two_replicas_count_once_and_leave_no_gap(start_metlog, tmp_path):
    """Each writes to a listener of its own, one of which is killed. Then the first replica is, and later the second."""
    ports, interval, started = {"a": free_port(), "b": free_port()}, 2, time.time()
    settings = 'replica_label = "replica"\n[fleet]\ntimeout = "30s"\n'
    shared = {"warehouse": tmp_path / "warehouse", "extra": settings}
    first, second = (start_metlog(name=it, listener=f'http = "127.0.0.1:{ports[it]}"\n', **shared) for it in ports)

    def page(_):
        return (
            200,
            {"content-type": "text/plain"},
            f'seconds_total {time.time() - started}\ninfo{{os="a"}} 1\n'.encode(),
        )

    def replica(name):
        (tmp_path / name).mkdir(exist_ok=True)
        configuration = {
            "global": {"external_labels": {"replica": name}},
            "scrape_configs": [scraping([stub.address], job_name="clock")],
            "remote_write": [{"url": f"http://127.0.0.1:{ports[name]}/api/v1/write", "queue_config": QUICK}],
        }
        return stack.enter_context(prometheus(PROMETHEUS, tmp_path / name, configuration))

    def times(selector):
        return [at for it in api(url_of(second), "query", query=f"{selector}[1h]")["result"] for at, _ in it["values"]]

    def wait_for_scrapes(name, count):
        since = time.time()
        until(f"{name} scrapes", lambda: sum(at > since for at in times(f'info{{replica="{name}"}}')) >= count, 180)

    with contextlib.ExitStack() as stack:
        stub = stack.enter_context(Stub(page))
        a, b = replica("a"), replica("b")
        wait_for_scrapes("b", 4)
        first.kill()
        first.start()
        wait_for_scrapes("a", 3)
        a.kill()
        wait_for_scrapes("b", 4)
        replica("a")
        wait_for_scrapes("a", 3)
        b.kill()
        wait_for_scrapes("a", 4)
        merged, of_a, of_b = (times(it) for it in ("info", 'info{replica="a"}', 'info{replica="b"}'))
        assert set(merged) - set(of_a) and set(merged) - set(of_b), "each has filled a gap"
        assert len(merged) == pytest.approx((merged[-1] - merged[0]) / interval + 1, abs=1.5)
        assert max(after - before for before, after in zip(merged, merged[1:], strict=False)) < 2 * interval

        def chart(query):
            steps = {"start": merged[5], "end": merged[-1], "step": 1}
            [found] = api(url_of(second), "query_range", query=query, **steps)["result"]
            assert len(found["values"]) == math.floor(merged[-1] - merged[5] + 1e-4) + 1, query
            return [float(value) for _, value in found["values"]]

        assert set(chart("sum(info)")) == {1} and set(chart("resets(seconds_total[1h])")) == {0}
        rates = chart("sum(rate(seconds_total[10s]) * on (instance) group_left (os) info)")
        assert rates == pytest.approx([1] * len(rates), abs=0.3)


def test_the_guides_setting_keeps_classic_buckets(start_metlog, tmp_path):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    (tmp_path / "target").mkdir()
    with prometheus(PROMETHEUS, tmp_path / "target", {}) as target:
        both = {"scrape_native_histograms": True, "always_scrape_classic_histograms": True}
        configuration = {
            "scrape_configs": [scraping([f"127.0.0.1:{target.port}"], job_name="prometheus", **both)],
            "remote_write": [{"url": f"http://127.0.0.1:{port}/api/v1/write", "queue_config": QUICK}],
        }
        with prometheus(PROMETHEUS, tmp_path, configuration):
            until("buckets", lambda: vector(url_of(metlog), "prometheus_http_request_duration_seconds_bucket"), 120)
