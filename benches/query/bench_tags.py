#!/usr/bin/env python3
"""Tagged statsd series: each host counts requests by route, method and code. The rows are merged, and then read through
PromQL, Graphite and the Metrics page. With `--against`, another build gets the same input."""

import argparse
import json
import random
import socket
import statistics
import time
import urllib.parse
from collections.abc import Callable, Iterator

from metlog_process import Metlog, free_port, running, until
from process_cost import compact
from remote_write import api, url_of

INTERVAL = 60
TURNS = 5
ROUTES = 50
TAGS = [
    f"code:{code},method:{method},route:/api/r{route}"
    for route in range(ROUTES)
    for method in ("GET", "POST")
    for code in (200, 302, 400, 404, 500)
]


def windows(hosts: int, start: int, end: int) -> Iterator[bytes]:
    """The lines of each window, with timestamps, so that hours are sent in seconds."""
    numbers = random.Random(1)
    for second in range(start, end, INTERVAL):
        yield "".join(
            f"requests:{numbers.randint(1, 119)}|c|#{tags},pod:web-{host}|T{second}\n"
            for host in range(hosts)
            for tags in TAGS
        ).encode()


def promql(metlog: Metlog, query: str, series: int, end: int) -> None:
    data = api(url_of(metlog), "query_range", query=query, start=end - 3600, end=end, step=INTERVAL)
    assert len(data["result"]) == series, query


def graphite(metlog: Metlog, tags: str, seconds: int, end: int) -> None:
    target = f"sumSeries(seriesByTag('name=stats.counters.requests.count'{tags}))"
    parameters = {"target": target, "format": "json", "from": end - seconds, "until": end}
    [series] = json.loads(metlog.get(f"/render?{urllib.parse.urlencode(parameters)}"))
    assert any(value for value, _ in series["datapoints"]), target


def page(metlog: Metlog, end: int) -> None:
    text = metlog.get(f"/series?name=requests&from={end - 3600}&to={end}").decode()
    assert "data-chart=" in text and 'class="fault"' not in text


READS: dict[str, Callable[[Metlog, int], None]] = {
    "PromQL, one route": lambda metlog, end: promql(metlog, 'sum(rate(requests{route="/api/r7"}[5m]))', 1, end),
    "PromQL, all by route": lambda metlog, end: promql(metlog, "sum by (route) (rate(requests[5m]))", ROUTES, end),
    "Graphite, one route": lambda metlog, end: graphite(metlog, ", 'route=~.*r7$'", 3600, end),
    # Values with timestamps have a point each second, so an hour of all series would exceed the limit on points.
    "Graphite, all series for 10 minutes": lambda metlog, end: graphite(metlog, "", 600, end),
    "the Metrics page": page,
}


def measure(binary: str, hosts: int, start: int, end: int) -> None:
    port = free_port()
    settings = {"listener": f'statsd_tcp = "127.0.0.1:{port}"\n', "extra": '[warehouse]\ncompactor = "none"\n'}
    with running(binary, roll="10s", **settings) as metlog:
        rows = 0
        with socket.create_connection(("127.0.0.1", port)) as connection:
            for lines in windows(hosts, start, end):
                connection.sendall(lines)
                rows += lines.count(b"\n")
        until("the lines are received", lambda: metlog.ledger()["received"] == rows, 600)
        metlog.stop(600)

        merging = compact(metlog)
        # A merged object is either a copy, or has replaced its originals.
        stored = sum(file.stat().st_size for file in metlog.folder.glob("warehouse/**/metlog.merged-*.parquet")) / rows
        print(f"{binary}: {hosts * len(TAGS):,} series; {stored:.2f} bytes a row; merging took {merging:.1f} CPU s")

        metlog.start()
        for title, read in READS.items():
            seconds = []
            # Each turn has another range, so that no cached result helps.
            for turn in range(TURNS):
                began = time.perf_counter()
                read(metlog, end - INTERVAL * turn)
                seconds.append(time.perf_counter() - began)
            print(f"{title}: {statistics.median(seconds) * 1000:.0f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--against")
    parser.add_argument("--hosts", type=int, default=20)
    parser.add_argument("--hours", type=int, default=2)
    options = parser.parse_args()
    end = (int(time.time()) // 3600 - 1) * 3600
    for binary in filter(None, [options.binary, options.against]):
        measure(binary, options.hosts, end - options.hours * 3600, end)


if __name__ == "__main__":
    main()
