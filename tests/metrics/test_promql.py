"""OTLP and statsd through PromQL. The values are Prometheus's, with which `differential.py` compares many more."""

import hashlib
import shutil
from pathlib import Path

import clock
import pytest
from metlog_process import Metlog, all_stored, free_port, until
from otlp_points import (
    DELTA,
    NO_COMPACTOR,
    SHOP,
    command,
    explicit,
    exponential,
    labels,
    metric,
    number,
    send,
    states,
    values,
    warnings,
    with_otlp,
)
from remote_write import api, url_of
from shifted_clock import START

# Ten minutes before a full hour, so that the rows of a series are in several objects.
T = (START // 3600 - 4) * 3600 - 600
BOUNDS = [0.1, 0.25, 1, 2.5, 5, 10]


def minutes(count):
    """Each minute's number and time, with the fractions of a millisecond that real clocks have."""
    return [(n, T + 60 * n + (0.0009, 0.0011, 0.0015)[n % 3]) for n in range(count)]


def check(metlog, expectations, at):
    for query, expected in expectations.items():
        assert values(metlog, query, at) == pytest.approx(expected, rel=1e-4), query
        assert warnings(metlog, query, at) == "", query


def test_cumulative_points_give_their_senders_numbers_in_every_state(start_metlog):
    metlog = with_otlp(start_metlog, roll="1h")
    spread = [1 + 0.015 * (n + 0.5) for n in range(90)] + [5] * 5 + [11] * 5
    waits = [1.05] * 2 + [1.15] * 3 + [1.25] * 5
    send(
        metlog.otlp,
        metric("counter", "restarts", [number(at, 0 if n < 3 else 8, T - 60) for n, at in minutes(40)]),
        metric("counter", "collected", [number(at, 5e6 + 60 * n, T + (-1, 1799)[n >= 30]) for n, at in minutes(40)]),
        metric("counter", "scraped", [number(at, 9e6 + 60 * n) for n, at in minutes(40)]),
        metric("counter", "served", [number(at, n if n < 31 else None, T - 60) for n, at in minutes(32)]),
        metric("counter", "stopped", [number(at, n, T - 60) for n, at in minutes(27)]),
        metric("counter", "workers", [number(at, 60 * k * n, T - k) for n, at in minutes(40) for k in (1, 2)]),
        metric("histogram", "took", [explicit(at, [900, *spread * n], BOUNDS, T - 60) for n, at in minutes(40)], "s"),
        metric("exponentialHistogram", "wait", [exponential(at, waits * n, 3, T - 60) for n, at in minutes(40)], "s"),
        resource={**SHOP, "k8s.cluster.name": "east"},
    )
    expectations = {
        "restarts_total": [8],
        "scraped_total - scraped_total offset 30m": [1800],
        "rate(collected_total[5m])": [1],
        "min_over_time(irate(scraped_total[3m])[30m:1m])": [1],
        "count(served_total or stopped_total)": [],
        "workers_total": [180 * 32],
        "irate(workers_total[3m])": [3],
        'rate(took_seconds_bucket{le="5"}[5m]) / ignoring (le) rate(took_seconds_count[5m])': [0.95],
        "histogram_quantile(0.45, sum by (le) (rate(took_seconds_bucket[5m])))": [1.75],
        "histogram_quantile(0.99, sum by (le) (rate(took_seconds_bucket[5m])))": [10],
        'took_seconds_bucket{le="+Inf"}': [3201],
        "histogram_quantile(0.9, sum(rate(wait_seconds[5m])))": [2 ** (2.8 / 8)],
        "histogram_fraction(0, 2 ^ 0.25, rate(wait_seconds[5m]))": [0.5],
        "histogram_count(wait_seconds)": [320],
        "histogram_sum(increase(wait_seconds[5m]))": [5 * 11.8],
        "histogram_avg(sum by (job) (rate(wait_seconds[5m])))": [1.18],
        'restarts_total * on (job, instance) group_left target_info{k8s_cluster_name="east"}': [8],
    }
    for _ in states(metlog):
        check(metlog, expectations, T + 1930)
    counted = metlog.sql("select name, sum(count) as n from metrics where name in ('collected', 'scraped') group by 1")
    assert {row["name"]: row["n"] for row in counted} == {"collected": 5e6 + 2340, "scraped": 2340}
    hourly = "select sum(percentiles['otlp.total']) as n from metrics where name = 'restarts'"
    assert metlog.sql(hourly)[0]["n"] == 16, "in the first row of two quarters of an hour"
    assert b"otlp" not in metlog.get("/metrics/find?query=stats.timers.took.*&from=-1d")

    command(
        metlog, "delete", "--yes", "--table", "metrics", "--where", "name = 'took' or (name = 'restarts' and count > 0)"
    )
    assert values(metlog, "took_seconds_count", T + 1930) == []
    assert values(metlog, "restarts_total", T + 1930) == [8]
    assert "erased" in warnings(metlog, "restarts_total", T + 300)


def test_names_and_labels_follow_opentelemetry_and_former_names_still_answer(start_metlog):
    metlog = with_otlp(start_metlog)
    send(
        metlog.otlp,
        metric("counter", "calls", [number(T, 1, T - 9, {"service.name": "cart"})]),
        metric("gauge", "requests", [number(T, 2, 0, {"unit": "core"})]),
        metric("updown", "queue.size", [number(T, 3, T - 9)], "1"),
    )
    target = {"job": "shop", "instance": "one", "otel_scope_name": "tests"}
    assert labels(metlog, '{job="shop"}', T) == [
        {"__name__": "calls_total", "service_name": "cart", **target},
        {"__name__": "queue_size", **target},
        {"__name__": "requests", "unit": "core", **target},
    ]
    check(metlog, {'calls_total{service_name_2="shop"}': [1], "requests_core": [2], "queue_size_ratio": [3]}, T)


def test_delta_points_are_steady_even_if_the_next_is_late(start_metlog):
    metlog = with_otlp(start_metlog)
    windows = [(since, at) for (_, since), (_, at) in zip(minutes(10), minutes(10)[1:], strict=False)]
    send(
        metlog.otlp,
        metric("counter", "hits", [number(at, 600, since) for since, at in windows], temporality=DELTA),
        metric("histogram", "took", [explicit(at, [5, 7], BOUNDS, since) for since, at in windows], temporality=DELTA),
        metric("exponentialHistogram", "wait", [exponential(at, [2], 7, since) for since, at in windows], "", DELTA),
    )
    expectations = {
        "min_over_time(irate(hits_total[3m])[8m:1s])": [10],
        "rate(hits_total[5m])": [10],
        'increase(took_bucket{le="5"}[1h])': [9],
        "histogram_quantile(1, rate(wait[5m]))": [2],
    }
    check(metlog, expectations, T + 603)
    assert [values(metlog, "count(hits_total)", T + 540 + idle) for idle in (299, 301)] == [[1], []]


def test_statsd_keeps_the_type_of_a_timer_through_a_kill_and_its_kinds_apart(start_metlog):
    rule = '[[privacy.rules]]\nfields = "secret"\naction = "drop"\n'
    metlog = with_otlp(start_metlog, roll="1h", statsd='idle_after = "2h"\n', extra=rule)
    now = int(clock.now())
    lines = ["items:3|h", "items:5|h", "size:2|d", "call:10:10:10:9000|ms", f"pool:20|g|T{now - 3000}"]
    lines += ["db.query:20|ms", "db.query.count:1|c", "login:40|ms", "login:1|c"] * 3
    metlog.send(metlog.statsd, ["\n".join(lines)])
    until("the lines arrive", lambda: metlog.ledger()["received"] == 20)
    metlog.kill()
    metlog.start()
    metlog.stop()
    metlog.start()
    end = metlog.one("select date_part('epoch', max(timestamp)) from metrics")
    check(
        metlog, {"increase(items_sum[2h])": [8], "increase(size_sum[2h])": [2], "increase(call_sum[2h])": [9.03]}, end
    )
    assert values(metlog, 'call{quantile="0.99"}', end) == pytest.approx([9], rel=0.01)
    check(metlog, {"pool": [20], "avg_over_time(pool[1m])": [20]}, now - 10)
    for query in ("sum(increase(db_query_count[2h]))", "sum(increase(login[2h]))"):
        assert values(metlog, query, end) == [3]
        assert "different kinds" in warnings(metlog, query, end)


def test_a_restricted_reader_sees_only_the_targets_of_its_services(start_metlog):
    token = f'name = "shop"\nsha256 = "{hashlib.sha256(b"secret").hexdigest()}"\nloggers = ["shop"]\n'
    metlog = with_otlp(start_metlog, extra=f"[[access.tokens]]\n{token}", token="secret", roll="1h")
    for service in ("shop", "bank"):
        send(metlog.otlp, metric("gauge", "depth", [number(T, 3)]), resource={"service.name": service, "zone": service})
    found = metlog.get(f"/prometheus/api/v1/query?query=target_info&time={T}")
    assert b'"zone":"shop"' in found and b"bank" not in found
    metlog.stop()


def test_older_rows_are_reconstructed_with_a_warning_and_lead_to_newer_ones(binary, tmp_path):
    """The fixture's README lists what it holds."""
    shutil.copytree(Path(__file__).parent / "fixture", tmp_path, dirs_exist_ok=True)
    port = free_port()
    metlog = Metlog(binary, tmp_path, listener=f'otlp_http = "127.0.0.1:{port}"\n', extra=NO_COMPACTOR)
    metlog.url = url_of(metlog)
    first = 1_700_000_000
    try:
        later = range(10, 30)
        send(
            f"http://127.0.0.1:{port}/v1/metrics",
            metric("counter", "hits", [number(first + 60 * n, 60 * (n + 1), first - 60) for n in later]),
            metric(
                "histogram", "took", [explicit(first + 60 * n, [2, 7] * (n + 1), BOUNDS, first - 60) for n in later]
            ),
            resource={**SHOP, "zone": "a"},
        )
        all_stored(metlog)
        assert metlog.one("select sum(count) from metrics where name = 'hits'") == 1800
        assert metlog.one("select count(*) from metrics where name = 'hits' and percentiles is null") == 10
        for at in (first + 540, first + 660, first + 1700):
            for query, expected in {
                "rate(hits_total[5m])": 1,
                "irate(hits_total[5m])": 1,
                'increase(took_bucket{le="5"}[5m])': 5,
                "count(hits_total * on (job, instance) group_left (zone) target_info{zone='a'})": 1,
            }.items():
                assert values(metlog, query, at) == pytest.approx([expected]), query
                assert ("reconstructed" in warnings(metlog, query, at)) == (at < first + 1700), query
        assert values(metlog, "hits_total", first + 660) == [720]
        assert values(metlog, "histogram_count(increase(took[5m]))", first + 540) == [10]
        end = metlog.one("select date_part('epoch', timestamp) from metrics where name = 'call'")
        assert values(metlog, "increase(call_sum[1m])", end) == [0.25]
        assert "without their type" in warnings(metlog, "increase(call_sum[1m])", end)
        assert api(metlog.url, "label/zone/values") == ["a"]
    finally:
        metlog.kill()
