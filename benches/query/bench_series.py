#!/usr/bin/env python3
"""Remote write and PromQL: the same scrapes of web servers go to metlog, Prometheus and VictoriaMetrics, which then
answer a dashboard's queries in turns. metlog's CPU time includes `metlog compact`. `--against` adds another build."""

import argparse
import contextlib
import json
import random
import statistics
import struct
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from builds import start_builds
from log_search import size
from metlog_process import Metlog, all_stored
from otlp_bench import cpu, peak_mib
from process_cost import compact
from remote_write import api, encode_labels, message, prometheus, server, url_of, varint, write

INTERVAL = 15
TURNS = 7
# With the hours that each covers; None is all of them.
QUERIES = {
    "a gauge of one host": ('queue_0_length{instance="web-HOST"}', 1),
    "disk time of one host": ('sum by (op) (rate(disk_seconds_total{instance="web-HOST"}[5m]))', None),
    "share of errors by host": (
        'sum by (instance) (rate(responses_total{code="500"}[5m])) / sum by (instance) (rate(responses_total[5m]))',
        1,
    ),
    "p95 of all hosts": ("histogram_quantile(0.95, sum by (le) (rate(response_seconds_bucket[5m])))", None),
}


class System(NamedTuple):
    pid: int
    port: int
    url: str
    data: Path


def host_series(host: int, numbers: random.Random) -> Iterator[tuple[bytes, Callable[[int], float]]]:
    """400 series, as labels and a function that gives the value at a scrape. 45 % are constant."""

    def of(name: str, value: Callable[[int], float], **labels: str) -> tuple[bytes, Callable[[int], float]]:
        return encode_labels(name, instance=f"web-{host}", job="web", **labels), value

    def counter(rate: float, digits: int = 0) -> Callable[[int], float]:
        return lambda scrape: round(rate * (50_000 + scrape + numbers.random()), digits)

    for disk in range(10):
        for op in ("read", "write", "flush", "discard"):
            yield of("disk_seconds_total", counter(numbers.uniform(0.01, 3), 3), disk=f"d{disk}", op=op)
    for route in range(10):
        for code, rate in (("200", 900), ("302", 40), ("404", 6), ("500", 0.3)):
            yield of("responses_total", counter(rate), route=f"/r{route}", code=code)
        for nth, bound in enumerate(("0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "+Inf")):
            yield of("response_seconds_bucket", counter(950 * (1 - 0.5 ** (nth + 1))), route=f"/r{route}", le=bound)
    for nth in range(40):
        yield of(f"queue_{nth}_length", lambda _: round(numbers.expovariate(0.02)))
    for nth in range(180):
        yield of(f"limit_{nth // 3}", lambda _: 4096, pool=f"p{nth % 3}")


def scrapes(hosts: int, start: int, end: int) -> Iterator[tuple[bytes, int]]:
    """Requests, each with its number of samples."""
    numbers = random.Random(1)
    fleet = [list(host_series(host, numbers)) for host in range(hosts)]
    for scrape, second in enumerate(range(start, end, INTERVAL)):
        for host, series in enumerate(fleet):
            at = b"\x10" + varint(second * 1000 + host * 11)
            head = bytes([0x12, 9 + len(at), 0x09])
            parts = [message(1, labels, head, struct.pack("<d", value(scrape)), at) for labels, value in series]
            yield b"".join(parts), len(parts)


def complete_data(name: str, system: System, samples: int) -> Path:
    """A directory with all samples in their final form. Prometheus has the newest hours only in its write-ahead log."""
    if name != "Prometheus":
        return system.data
    with urllib.request.urlopen(f"{system.url}/api/v1/admin/tsdb/snapshot", b"") as response:
        snapshot = system.data / "snapshots" / str(json.load(response)["data"]["name"])
    in_blocks = sum(json.loads(meta.read_text())["stats"]["numSamples"] for meta in snapshot.glob("*/meta.json"))
    assert in_blocks == samples, f"Prometheus's snapshot has {in_blocks:,} of {samples:,} samples"
    return snapshot


def merge(metlog: Metlog) -> float:
    all_stored(metlog)
    return float(compact(metlog))


def time_queries(systems: dict[str, System], hosts: int, start: int, end: int) -> None:
    order = random.Random(1)
    for title, (query, hours) in QUERIES.items():
        seconds: dict[str, list[float]] = {name: [] for name in systems}
        # Each turn has another host and range, so that no cached result helps.
        for turn in range(TURNS):
            last = end - 31 * turn
            first = max(start, last - hours * 3600) if hours else start
            steps = {"start": first, "end": last, "step": max(INTERVAL, (last - first) // 500)}
            # The order changes, since whoever follows a slow system finds the CPU's caches cold.
            for name, system in order.sample(list(systems.items()), len(systems)):
                began = time.perf_counter()
                data = api(system.url, "query_range", query=query.replace("HOST", str(turn % hosts)), **steps)
                seconds[name].append(time.perf_counter() - began)
                assert data["result"], f"{name} has no result for {query}"
        print(f"{title}:", ", ".join(f"{name} {statistics.median(it) * 1000:.0f} ms" for name, it in seconds.items()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--against")
    parser.add_argument("--hosts", type=int, default=10)
    parser.add_argument("--hours", type=int, default=6)
    parser.add_argument("--prometheus")
    parser.add_argument("--victoria-metrics")
    options = parser.parse_args()
    end = (int(time.time()) // 3600 - 1) * 3600
    start = end - options.hours * 3600
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        builds = start_builds(stack, options, roll="10s")
        systems = {
            name: System(metlog.process.pid, port, url_of(metlog), metlog.folder / "warehouse")
            for name, (metlog, port) in builds.items()
        }
        if options.prometheus:
            flags = ["--web.enable-remote-write-receiver", "--web.enable-admin-api"]
            peer = stack.enter_context(prometheus(options.prometheus, directory, {}, *flags))
            systems["Prometheus"] = System(peer.pid, peer.port, peer.url, directory / "data")
        if options.victoria_metrics:
            command = [options.victoria_metrics, f"-storageDataPath={directory}/victoria", "-search.disableCache"]
            peer = stack.enter_context(server(command, "-httpListenAddr", "/health"))
            systems["VictoriaMetrics"] = System(peer.pid, peer.port, peer.url, directory / "victoria")

        samples = 0
        for request, count in scrapes(options.hosts, start, end):
            samples += count
            for system in systems.values():
                write(system.port, request)
        for step in ("force_flush", "force_merge") if options.victoria_metrics else ():
            urllib.request.urlopen(f"{systems['VictoriaMetrics'].url}/internal/{step}", b"").close()

        merging = {name: merge(build.metlog) for name, build in builds.items()}
        print(f"{samples:,} samples of {options.hosts} hosts in {options.hours} hours")
        for name, seconds in merging.items():
            print(f"{name}: merging took {seconds:.1f} CPU s")
        for name, system in systems.items():
            rate = samples / (cpu(system.pid) + merging.get(name, 0))
            peak = peak_mib(system.pid)
            stored = size(complete_data(name, system, samples)) / samples
            print(f"{name}: {rate:,.0f} per CPU second, {stored:.2f} bytes each, peak {peak:.0f} MiB")
        time_queries(systems, options.hosts, start, end)


if __name__ == "__main__":
    main()
