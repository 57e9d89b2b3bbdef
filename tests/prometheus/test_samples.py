"""PromQL over samples wherever they are: in listeners, stored, merged, erased. And over statsd, beside SQL."""

import base64
import hashlib
import random
import re
import shutil
import subprocess
import urllib.error
from pathlib import Path

import clock
import duckdb
import pytest
from metlog_process import Metlog, all_stored, free_port, until
from remote_write import api, message, series, url_of, write
from shifted_clock import START

HOUR = (START // 3600 - 5) * 3600
NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'


@pytest.fixture
def start(start_metlog):
    def start(extra=NO_COMPACTOR, **options):
        port = free_port()
        metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=extra, **options)
        metlog.intake = port
        return metlog

    return start


def run(metlog, *arguments):
    command = [metlog.binary, *arguments, "--config", metlog.config]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def values(metlog, query, at):
    """By the label `instance`: the value of an instant vector, or the values of a range."""
    found = api(url_of(metlog), "query", query=query, time=at)["result"]
    of = lambda it: [float(value) for _, value in it["values"]] if "values" in it else float(it["value"][1])  # noqa: E731
    return {it["metric"].get("instance"): of(it) for it in found}


def test_repeated_and_late_samples_read_the_same_in_every_state(start):
    metlog = start(roll="1h")
    load = lambda host, samples: series("load", samples, instance=host, job="node")  # noqa: E731
    metadata = message(3, b"\x08\x02", message(2, b"load"), message(4, b"The load."))

    def check(hosts):
        expected = {"a": [1, 2, 3], "b": [7]}
        assert values(metlog, "load[2h]", HOUR + 3700) == {host: expected[host] for host in hosts}
        assert values(metlog, "load", HOUR + 30) == {"a": 2}, "b has ended"
        assert api(url_of(metlog), "label/instance/values") == hosts
        assert [it["instance"] for it in api(url_of(metlog), "series", **{"match[]": "load"})] == hosts
        assert api(url_of(metlog), "metadata") == {"load": [{"type": "gauge", "help": "The load.", "unit": ""}]}

    write(metlog.intake, load("a", [(HOUR + 3600, 3), (HOUR + 15, 2)]) + load("b", [(HOUR, 7), (HOUR + 15, None)]))
    write(metlog.intake, metadata)
    metlog.stop()
    metlog.start()
    write(metlog.intake, load("a", [(HOUR + 15, 2), (HOUR, 1)]))
    check(["a", "b"])
    metlog.kill()
    metlog.start()
    check(["a", "b"])
    metlog.stop()
    files = f"read_parquet('{metlog.folder}/warehouse/samples/*/*/*.parquet')"
    assert duckdb.sql(f"select count(*), sum(value) from {files}").fetchall() == [(6, 15)]
    run(metlog, "compact")
    assert list(metlog.folder.glob("warehouse/merged/sample_series/*/*/*.parquet"))
    metlog.start()
    check(["a", "b"])
    run(metlog, "delete", "--yes", "--table", "samples", "--where", "json_get_str(labels, 'instance') = 'b'")
    check(["a"])
    metlog.stop()
    metlog.config.write_text(metlog.config.read_text() + 'retention = { samples = "2h" }\n')
    run(metlog, "compact")
    metlog.start()
    assert values(metlog, "load[2h]", HOUR + 3700) == {}


def test_a_series_sent_to_two_listeners_counts_once(start, tmp_path):
    options = {"warehouse": tmp_path, "roll": "1h", "extra": NO_COMPACTOR + '[fleet]\ntimeout = "30s"\n'}
    # Peers learn of much older rows only from the next announcement.
    at = int(clock.now()) - 30
    first, second = start(name="first", **options), start(name="second", **options)
    write(first.intake, series("hits_total", [(at, 1), (at + 15, 2)], instance="a"))
    write(second.intake, series("hits_total", [(at + 15, 2), (at + 30, 4)], instance="a"))
    until("each sees the other", lambda: {it.one("select count(*) from samples") for it in (first, second)} == {4})
    for query in ('hits_total{instance="a"}[1m]', '{__name__=~"hits.*|other", instance=~"a|b"}[1m]'):
        assert values(first, query, at + 30) == values(second, query, at + 30) == {"a": [1, 2, 4]}


def test_a_query_of_one_host_reads_little_of_the_others(start):
    metlog, numbers = start(roll="1h"), random.Random(1)
    for half in (0, 1800):
        samples = [(HOUR + half + step * 15, numbers.random()) for step in range(120)]
        for host in range(40):
            write(metlog.intake, b"".join(series("cpu", samples, cpu=f"{n}", instance=f"h{host}") for n in range(20)))
        metlog.stop()
        metlog.start()
    run(metlog, "compact")
    sql = "explain analyze select timestamp, value from samples where name = 'cpu' and instance = 'h7'"

    def kilobytes(sql):
        return float(re.search(r"bytes_scanned=([0-9.]+) K", metlog.sql(sql)[0]["plan"])[1])

    assert kilobytes(sql) < kilobytes(sql.split(" and ")[0]) / 8
    assert values(metlog, 'sum(count_over_time(cpu{instance="h7"}[1h]))', HOUR + 3599) == {None: 20 * 240}


def test_basic_authentication_takes_a_token_as_the_password(start):
    token = f'name = "agent"\nsha256 = "{hashlib.sha256(b"secret").hexdigest()}"\nloggers = ["*"]\n'
    metlog, request = start(extra=f"[[listener.submit.tokens]]\n{token}"), series("up", [(HOUR, 1)])
    for headers in ({}, {"Authorization": "Basic " + base64.b64encode(b"agent:wrong").decode()}):
        with pytest.raises(urllib.error.HTTPError, match="403"):
            write(metlog.intake, request, headers)
    write(metlog.intake, request, {"Authorization": "Basic " + base64.b64encode(b"agent:secret").decode()})
    assert metlog.one("select count(*) from samples") == 1


def test_statsd_through_promql_agrees_with_sql(start):
    metlog, numbers, first = start(), random.Random(1), int(clock.now())
    for burst in range(1, 5):
        timers = [f"shop.wait:{numbers.lognormvariate(3 + n % 3, 1):.2f}|ms|#host:h{n % 3}" for n in range(150)]
        metlog.send(metlog.statsd, ["\n".join([*timers, f"shop.orders:{burst}|c|@0.5"])])
        sent = burst * (burst + 1)
        until(
            "the window", lambda sent=sent: metlog.one("select sum(count) from metrics where kind = 'counter'") == sent
        )
    all_stored(metlog)
    ends = metlog.sql(
        "select date_part('epoch', timestamp) as at, count from metrics where kind = 'counter' order by 1"
    )
    last = int(ends[-1]["at"])
    for seconds in range(1, last - first + 2):
        expected = sum(row["count"] for row in ends if row["at"] > last - seconds)
        assert values(metlog, f"sum(increase(shop_orders[{seconds}s]))", last) == {None: expected}
    for rank in (0.25, 0.5, 0.9):
        exact = metlog.one(f"select sketch_quantile(sketch_merge(sketch), {rank}) / 1000 from metrics")
        query = f"histogram_quantile({rank}, sum by (le) (rate(shop_wait_bucket[10m])))"
        assert values(metlog, query, last) == {None: pytest.approx(exact, rel=0.05)}
    assert values(metlog, "sum(increase(shop_wait_count[10m]))", last) == {None: 600}


def test_the_first_stored_samples_still_open(binary, tmp_path):
    """The fixture's README lists what it holds."""
    shutil.copytree(Path(__file__).parent / "fixture", tmp_path, dirs_exist_ok=True)
    metlog = Metlog(binary, tmp_path, extra=NO_COMPACTOR)
    try:
        assert values(metlog, 'load{path="/é \\"q\\""}[1h]', 1_700_000_045) == {"a:9100": [1.5, 2.5, 3.5]}
        assert values(metlog, "load", 1_700_000_045) == {}
        assert metlog.sql("select name, type, help, unit from sample_metadata") == [
            {"name": "load", "type": "gauge", "help": "The load.", "unit": ""}
        ]
        all_stored(metlog)
        assert metlog.ledger()["stored"] == 4
    finally:
        metlog.kill()


def test_series_that_a_selector_rejects_take_no_memory(start):
    """The labels of all pods are larger than the memory of a query."""
    metlog = start(extra=f'memory = "16MiB"\ntime_max = "5m"\n{NO_COMPACTOR}', roll="1h")
    for first in range(0, 6_000, 500):
        labels = [{"job": "kubelet", "pod": f'b"{n}', "id": f"{n:03000}"} for n in range(first, first + 500)]
        write(metlog.intake, b"".join(series("memory", [(HOUR, n)], **it) for n, it in enumerate(labels, first)))

    def check():
        for matchers in ("pod='b\"7'", "pod=~'b\"7|none.*', job='kubelet'", "pod=~'.*\"7'", "pod!~'b.([^7]|..+)|'"):
            assert values(metlog, f"memory{{{matchers}}}", HOUR) == {None: 7}, matchers
        assert values(metlog, "count(memory{pod=~'b\"77.*', absent=''})", HOUR) == {None: 11}
        assert api(url_of(metlog), "label/job/values") == ["kubelet"]
        assert api(url_of(metlog), "labels") == ["__name__", "id", "job", "pod"]
        assert len(api(url_of(metlog), "series", **{"match[]": "{pod='b\"7'}"})) == 1

    check()
    metlog.stop()
    metlog.start()
    check()
    # A single object is not merged.
    write(metlog.intake, series("memory", [(HOUR, 0)], job="kubelet"))
    metlog.stop()
    run(metlog, "compact")
    assert list(metlog.folder.glob("warehouse/merged/sample_series/*/*/*.parquet"))
    metlog.start()
    check()
    with pytest.raises(AssertionError, match="more than 16 MiB"):
        values(metlog, "count(memory)", HOUR)
