"""A real Prometheus scrapes a real node_exporter, and writes by both protocols to listeners that are killed on the way.
Afterwards each has every sample, and gives Prometheus's results.

    node_exporter.py BINARY PROMETHEUS PROMTOOL [DASHBOARD]

DASHBOARD is the JSON of a Grafana dashboard such as Node Exporter Full, whose expressions are then compared too.
"""

import contextlib
import datetime
import json
import math
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from metlog_process import all_stored, free_port, running, until
from prometheus_api_client import PrometheusConnect
from remote_write import api, prometheus, server, url_of

MESSAGES = ("prometheus.WriteRequest", "io.prometheus.write.v2.Request")
KILLS = 4
# What a dashboard of hosts computes from several series. Each metric is also compared on its own.
EXPRESSIONS = """
100 * (1 - avg by (instance) (rate(node_cpu_seconds_total{mode="idle"}[20s])))
sum by (mode) (irate(node_cpu_seconds_total{job="node"}[20s])) / scalar(count(count by (cpu) (node_cpu_seconds_total)))
sum without (cpu) (rate(node_cpu_seconds_total{mode=~"user|system|.*irq"}[20s])) > bool 0.5
node_load1 / on (instance) group_left count by (instance) (node_cpu_seconds_total{mode="idle"})
node_memory_MemTotal_bytes - node_memory_MemFree_bytes - (node_memory_Cached_bytes + node_memory_Buffers_bytes)
clamp_min(1 - node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes, 0)
1 - node_filesystem_avail_bytes{fstype!~"tmpfs|rootfs"} / node_filesystem_size_bytes
predict_linear(node_memory_MemFree_bytes[30s], 60) > bool 0
topk(1, sum by (device) (rate(node_network_receive_bytes_total{device="lo"}[20s]) * 8))
node_time_seconds - node_boot_time_seconds
node_uname_info * on (instance) group_left () up
quantile_over_time(0.9, scrape_duration_seconds[30s])
max_over_time(rate(node_context_switches_total[5s])[30s:3s])
count by (collector) (node_scrape_collector_success == 0) or vector(0)
""".strip().splitlines()


def dashboard_expressions(file, instance):
    variables = {"node": instance, "job": "node", "__rate_interval": "20s", "__interval": "5s", "diskdevices": ".+"}
    found = (json.loads(text) for text in re.findall(r'"expr": *("(?:[^"\\]|\\.)+")', Path(file).read_text()))
    return [re.sub(r"\$\{?(\w+)\}?", lambda name: variables.get(name[1], name[0]), it) for it in found]


def points(data):
    return {json.dumps(it["metric"], sort_keys=True): it["values"] for it in data["result"]}


def check_same(what, found, expected):
    assert found.keys() == expected.keys(), f"{what}: only one has {sorted(found.keys() ^ expected.keys())[:3]}"
    for labels, values in expected.items():
        assert [at for at, _ in found[labels]] == [at for at, _ in values], f"{what}: the times of {labels} differ"
        for (at, a), (_, b) in zip(found[labels], values, strict=True):
            is_close = a == b or math.isclose(float(a), float(b), rel_tol=1e-9, abs_tol=1e-11)
            assert is_close, f"{what}: {labels} is {a} at {at}, not {b}"


def scrape_times(url):
    return [at for it in api(url, "query", query="up[1h]")["result"] for at, _ in it["values"]]


def check_clients(url, reference, promtool, at):
    for arguments in (["instant", f"--time={at}", "URL", "node_load1"], ["labels", "URL", "mode"]):
        found, expected = (
            subprocess.run(
                [promtool, "query", *(base if word == "URL" else word for word in arguments)],
                check=True,
                capture_output=True,
                text=True,
            ).stdout
            for base in (url, reference)
        )
        assert found == expected and expected.strip(), f"promtool query {arguments}: {found!r}, not {expected!r}"
    client = PrometheusConnect(url=url)
    assert client.check_prometheus_connection()
    assert set(client.all_metrics()) >= {"up", "node_load1"}
    assert client.get_current_metric_value("up", {"job": "node"})[0]["value"][1] == "1"
    # Its default range ends when the library was imported.
    end = datetime.datetime.fromtimestamp(at + 1, datetime.UTC)
    assert client.get_metric_range_data("node_load1", start_time=end - datetime.timedelta(minutes=9), end_time=end)[0][
        "values"
    ]


def main(binary, prometheus_binary, promtool, dashboard=None):
    with contextlib.ExitStack() as stack:
        ports = [free_port() for _ in MESSAGES]
        listeners = [stack.enter_context(running(binary, listener=f'http = "127.0.0.1:{it}"\n')) for it in ports]
        exporter = stack.enter_context(server(["prometheus-node-exporter"], "--web.listen-address", "/metrics"))
        instance = f"127.0.0.1:{exporter.port}"
        # One shard sends in order, so a listener that has a scrape has all before it.
        queue = {"max_shards": 1, "batch_send_deadline": "1s", "max_backoff": "1s"}
        sending = {"queue_config": queue, "metadata_config": {"send_interval": "5s"}}
        configuration = {
            "global": {"scrape_interval": "1s"},
            "scrape_configs": [{"job_name": "node", "static_configs": [{"targets": [instance]}]}],
            "remote_write": [
                {"url": f"http://127.0.0.1:{port}/api/v1/write", "protobuf_message": message, **sending}
                for port, message in zip(ports, MESSAGES, strict=True)
            ],
        }
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        reference = stack.enter_context(prometheus(prometheus_binary, directory, configuration)).url

        def wait_for_scrapes(count, urls):
            wanted = len(scrape_times(reference)) + count
            until(f"{wanted} scrapes", lambda: all(len(scrape_times(url)) >= wanted for url in urls), 120)

        for _ in range(KILLS):
            wait_for_scrapes(6, [url_of(it) for it in listeners])
            for listener in listeners:
                listener.kill()
            wait_for_scrapes(2, [reference])
            for listener in listeners:
                listener.start()
        times = scrape_times(reference)
        wait_for_scrapes(2, [url_of(it) for it in listeners])

        raw = {"query": '{job="node"}[1h]', "time": times[-1]}
        samples = points(api(reference, "query", **raw))
        names = api(reference, "label/__name__/values")
        expressions = EXPRESSIONS + [f"rate({it}[20s])" if it.endswith("_total") else it for it in names]
        expressions += dashboard_expressions(dashboard, instance) if dashboard else []
        steps = {"start": times[0], "end": times[-1], "step": 2}
        expected = {it: points(api(reference, "query_range", query=it, **steps)) for it in expressions}
        assert len(samples) > 100 and all(expected[it] for it in EXPRESSIONS[:6])
        for message, listener in zip(MESSAGES, listeners, strict=True):
            check_same(message, points(api(url_of(listener), "query", **raw)), samples)
            for expression, result in expected.items():
                check_same(expression, points(api(url_of(listener), "query_range", query=expression, **steps)), result)
            check_clients(url_of(listener), reference, promtool, times[-1])
            all_stored(listener)
            assert set(listener.ledger()["rejected_by_reason"]) <= {"duplicate"}, listener.ledger()
        # Prometheus 3.14 sends no metadata by 2.0, even with the feature `metadata-wal-records`.
        [metadata] = PrometheusConnect(url=url_of(listeners[0])).get_metric_metadata("node_cpu_seconds_total")
        assert metadata["type"] == "counter"
        count, answered = sum(map(len, samples.values())), sum(map(bool, expected.values()))
        print(f"{count} samples after {KILLS} kills; {len(expected)} expressions agree, {answered} of them with data")


if __name__ == "__main__":
    main(*sys.argv[1:])
