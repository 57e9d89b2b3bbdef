"""Replicas of Prometheus, on generated samples. `beside_prometheus.py` has two real replicas."""

import json
import subprocess

import clock
import pytest
from metlog_process import free_port, until
from remote_write import api, series, url_of, write

SETTINGS = '[warehouse]\ncompactor = "none"\n[fleet]\ntimeout = "30s"\n'


@pytest.mark.parametrize(("label", "setting"), [("replica", 'replica_label = "replica"\n'), ("prometheus_replica", "")])
def test_replicas_count_once_through_failures_on_any_listener(start_metlog, tmp_path, label, setting):
    extra = setting + SETTINGS
    start = int(clock.now()) - 620
    ports = [free_port(), free_port()]
    first, second = (
        start_metlog(name=f"l{port}", listener=f'http = "127.0.0.1:{port}"\n', warehouse=tmp_path, extra=extra)
        for port in ports
    )
    # a fails to scrape at 90 s, and is down from 300 to 420 s. b is 4 s behind, and stops at 510 s.
    scrapes = {"a": [t for t in range(0, 601, 15) if not 300 <= t < 420], "b": range(4, 510, 15)}
    for replica, times in scrapes.items():
        for host in ("x", "y"):
            samples = [(start + t, None if t == 90 else t) for t in times]
            for port, half in zip(ports, (samples[::2], samples[1::2]), strict=True):
                labels = {"instance": host, label: replica}
                ones = [(t, None if value is None else 1) for t, value in half]
                write(port, series("sent_total", half, **labels) + series("info", ones, os="linux", **labels))

    def check(metlog):
        def chart(query):
            found = api(url_of(metlog), "query_range", query=query, start=start + 67, end=start + 607, step=15)
            [values] = [[round(float(value), 9) for _, value in it["values"]] for it in found["result"]]
            assert len(values) == 37, query
            return set(values)

        assert chart("sum(info)") == chart("sum(rate(sent_total[1m]) * on (instance) group_left (os) info)") == {2}
        assert chart("sum(sum_over_time(info[1m]))") == {8}
        assert chart("sum(resets(sent_total[5m]))") == {0}
        for second in range(280, 440, 11):
            [found] = api(url_of(metlog), "query", query='sent_total{instance="x"}', time=start + second)["result"]
            assert found["metric"] == {"__name__": "sent_total", "instance": "x"}
            assert second - 19 < float(found["value"][1]) <= second
        each = api(url_of(metlog), "query", query=f'count by ({label}) (info{{{label}!=""}})', time=start + 60)[
            "result"
        ]
        assert [(it["metric"][label], it["value"][1]) for it in each] == [("a", "2"), ("b", "2")]
        assert api(url_of(metlog), "labels") == ["__name__", "instance", "os"]
        assert api(url_of(metlog), f"label/{label}/values") == ["a", "b"]
        assert len(api(url_of(metlog), "series", **{"match[]": "info"})) == 2

    rows = 4 * sum(map(len, scrapes.values()))
    first.kill()
    first.start()
    until("each sees all", lambda: {it.one("select count(*) from samples") for it in (first, second)} == {rows}, 90)
    check(first)
    second.stop()
    first.stop()
    subprocess.run([first.binary, "compact", "--config", first.config], check=True, capture_output=True)
    command = [first.binary, "query", "--config", first.config, "--warehouse", tmp_path, "--format", "json"]
    assert json.loads(subprocess.check_output([*command, "--promql", "sum(info)"])) == [{"value": 2}]
    second.start()
    check(second)


@pytest.mark.parametrize(("setting", "expected"), [("", "1"), ('replica_label = ""\n', "2")])
def test_the_usual_labels_apply_unless_they_are_turned_off(start_metlog, setting, expected):
    port, now = free_port(), int(clock.now())
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=setting)
    for name, label in [("operator", "prometheus_replica"), ("mimir", "__replica__")]:
        write(port, b"".join(series(name, [(now - 9, 1)], **{label: replica}) for replica in "ab"))
        assert api(url_of(metlog), "query", query=f"sum({name})")["result"][0]["value"][1] == expected
    # These only look like the label.
    for labels in [{"x": 'prometheus_replica":"'}, {"my_prometheus_replica": ""}]:
        write(port, b"".join(series("other", [(now - 9, 1)], **{k: v + it for k, v in labels.items()}) for it in "ab"))
    assert api(url_of(metlog), "query", query="sum(other)")["result"][0]["value"][1] == "4"
