#!/usr/bin/env python3
"""What a cumulative OTLP point of each type, and a statsd timer's window, cost in bytes and CPU time, from intake to
merged objects. With `--against`, another build gets the same input."""

import argparse
import bisect
import collections
import math
import os
import random
import socket
import struct
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from metlog_process import free_port, running, until
from process_cost import compact
from remote_write import message, varint

INTERVAL = 60
METRICS = 5
ROUTES = 20
BOUNDS = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10]
SCALE = 3
# With the field of a metric that holds its points, and the field of a point that holds its attributes.
TYPES = {"gauge": (5, 7), "counter": (7, 7), "histogram": (9, 9), "exponential": (10, 1)}
TIMERS = 2000
TIMER_VALUES = 20
WINDOWS = 20


def fixed(field: int, form: str, value: float) -> bytes:
    return bytes(varint(field * 8 + 1)) + struct.pack(form, value)


def attributes(field: int, pairs: dict[str, str]) -> bytes:
    return b"".join(
        message(field, message(1, key.encode()), message(2, message(1, value.encode()))) for key, value in pairs.items()
    )


def series_values(kind: str, numbers: random.Random) -> Iterator[bytes]:
    """The fields of each point of a series that has been counting for some days."""
    rate = numbers.lognormvariate(3, 1.5)
    mean = numbers.uniform(-5, -1)
    buckets: collections.Counter[int] = collections.Counter()
    total = 0.0
    weight = 5000
    while True:
        seen = [numbers.lognormvariate(mean, 0.7) for _ in range(min(int(numbers.expovariate(1 / rate)), 200))]
        for value in seen:
            index = (
                bisect.bisect_left(BOUNDS, value) if kind == "histogram" else math.floor(math.log2(value) * 2**SCALE)
            )
            buckets[index] += weight
            total += value * weight
        weight = 1
        head = fixed(4, "<Q", buckets.total()) + fixed(5, "<d", total)
        if kind in ("gauge", "counter"):
            yield fixed(6, "<q", len(seen) if kind == "gauge" else buckets.total())
        elif kind == "histogram":
            counts = b"".join(struct.pack("<Q", buckets[at]) for at in range(len(BOUNDS) + 1))
            yield head + message(6, counts) + message(7, struct.pack(f"<{len(BOUNDS)}d", *BOUNDS))
        else:
            first = min(buckets, default=0)
            counts = b"".join(varint(buckets[at]) for at in range(first, max(buckets, default=-1) + 1))
            offset = b"\x08" + varint(first << 1 ^ first >> 31)
            yield head + b"\x30" + varint(2 * SCALE) + message(8, offset, message(2, counts))


def exports(kind: str, hosts: int, hours: int) -> list[bytes]:
    """Half of the hosts give each series a start of its own, as Python's and JavaScript's SDKs do."""
    numbers = random.Random(1)
    first = (int(time.time()) // 3600 - hours - 2) * 3600 * 10**9
    data_field, attributes_field = TYPES[kind]
    requests = []
    for host in range(hosts):
        resource = {"service.name": f"shop-{host % 3}", "service.instance.id": f"{numbers.getrandbits(128):032x}"}
        resource |= {"host.name": f"web-{host}", "service.version": "1.4.2", "telemetry.sdk.language": "python"}
        began = first - numbers.randrange(10**14, 10**15)
        series = [
            [
                (
                    attributes(attributes_field, {"http.route": f"/shop/r{route}", "http.request.method": "GET"})
                    + fixed(2, "<Q", began + host % 2 * numbers.randrange(10**12)),
                    series_values(kind, numbers),
                )
                for route in range(ROUTES)
            ]
            for _ in range(METRICS)
        ]
        for export in range(hours * 3600 // INTERVAL):
            at = first + (export * INTERVAL + host % INTERVAL) * 10**9 + numbers.randrange(10**7)
            metrics = []
            for nth, routes in enumerate(series):
                points = (message(1, own, fixed(3, "<Q", at), next(values)) for own, values in routes)
                data = message(data_field, *points, b"\x10\x02\x18\x01")
                metrics.append(message(2, message(1, f"shop.{kind}.m{nth}".encode()), message(3, b"s"), data))
            scope = message(2, message(1, message(1, b"shop")), *metrics)
            requests.append((at, message(1, message(1, attributes(1, resource)), scope)))
    return [request for _, request in sorted(requests)]


def timer_windows() -> list[bytes]:
    numbers = random.Random(1)
    names = [f"shop.t{nth}" for nth in range(TIMERS)] * TIMER_VALUES
    return [
        "".join(f"{name}:{numbers.lognormvariate(3, 1):.1f}|ms\n" for name in names).encode() for _ in range(WINDOWS)
    ]


def cost(binary: str, requests: list[bytes], windows: list[bytes]) -> list[float]:
    """The bytes of the originals, the bytes after merging with its side objects, and the CPU seconds of both steps."""
    port = free_port()
    stream = free_port()
    listener = f'otlp_http = "127.0.0.1:{port}"\nstatsd_tcp = "127.0.0.1:{stream}"\n'
    before = sum(os.times()[2:4])
    with running(binary, listener=listener, roll="1h", flush="2s", extra='[warehouse]\ncompactor = "none"\n') as metlog:
        for request in requests:
            url = f"http://127.0.0.1:{port}/v1/metrics"
            urllib.request.urlopen(
                urllib.request.Request(url, request, {"Content-Type": "application/x-protobuf"})
            ).close()
        with socket.create_connection(("127.0.0.1", stream)) as connection:
            for lines in windows:
                time.sleep(2.1 - time.time() % 2)
                connection.sendall(lines)
        until("the lines arrive", lambda: metlog.ledger()["received"] >= len(windows) * TIMERS * TIMER_VALUES, 600)
        assert metlog.ledger()["rejected"] == 0, metlog.ledger()
        metlog.stop(600)
        originals = size(metlog.folder / "warehouse/metrics")
        compact(metlog)
        return [originals, size(metlog.folder / "warehouse/merged"), sum(os.times()[2:4]) - before]


def size(directory: Path) -> int:
    return sum(file.stat().st_size for file in directory.rglob("*") if file.is_file())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--against")
    parser.add_argument("--hosts", type=int, default=20)
    parser.add_argument("--hours", type=int, default=3)
    options = parser.parse_args()
    for kind in [*TYPES, "statsd timer"]:
        requests = exports(kind, options.hosts, options.hours) if kind in TYPES else []
        windows = [] if requests else timer_windows()
        count = len(requests) * METRICS * ROUTES or TIMERS * WINDOWS
        own = cost(options.binary, requests, windows)
        other = cost(options.against, requests, windows) if options.against else []
        print(f"{kind}, {count:,} of them:")
        for at, (what, scale) in enumerate([("bytes stored", 1), ("bytes merged", 1), ("µs of CPU", 1e6)]):
            comparison = f", against {other[at] * scale / count:.3f}" if other else ""
            change = f": {own[at] / other[at] - 1:+.1%}" if other and other[at] else ""
            print(f"  {own[at] * scale / count:.3f} {what}{comparison}{change}", flush=True)


if __name__ == "__main__":
    main()
