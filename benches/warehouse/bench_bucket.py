#!/usr/bin/env python3
"""What `metlog up` with default settings costs on a bucket, from the requests that a mock of S3 on loopback receives.

Three servers run side by side: one idle and empty, one under light load (10 messages and 10 statsd values a second),
and one under the same load with its overview open. Counting starts after the first two passes of the compactor, which
set the warehouse up. Passes are five minutes apart, so `--minutes` should be a multiple of five.
"""

import argparse
import contextlib
import json
import tempfile
import time
from collections import Counter
from dataclasses import dataclass

from http_stub import Request
from stub_store import RemoteMetlog, StubStore, key_of
from viewer import Tab

WARM_UP_MINUTES = 6
HOURS_A_MONTH = 30 * 24
# Amazon S3's list prices, in dollars a million. Deleting is free.
PRICES = {"LIST": 5.0, "PUT": 5.0, "GET, HEAD": 0.4}
EVENTS_A_SECOND = 10


@dataclass
class Server:
    title: str
    store: StubStore
    metlog: RemoteMetlog


def kind_of(request: Request) -> str:
    if request.method in ("GET", "HEAD"):
        return "GET, HEAD" if key_of(request) else "LIST"
    return "DELETE" if request.method in ("DELETE", "POST") else "PUT"


def start(stack: contextlib.ExitStack, binary: str, title: str) -> Server:
    store = StubStore("s3")
    stack.enter_context(store)
    directory = stack.enter_context(tempfile.TemporaryDirectory())
    metlog = RemoteMetlog(binary, directory, store.url, store.options(), flush="10s", roll="60s")
    return Server(title, store, stack.enter_context(metlog))


def send_light_load(servers: list[Server], minutes: float) -> None:
    began = time.monotonic()
    for second in range(round(minutes * 60)):
        payloads = (f"request {second}.{n} served" for n in range(EVENTS_A_SECOND))
        messages = [json.dumps({"type": "log", "logger": "shop", "payload": payload}) for payload in payloads]
        values = [f"shop.counter{n}:1|c" for n in range(EVENTS_A_SECOND)]
        for server in servers:
            server.metlog.send(server.metlog.metlog, messages)
            server.metlog.send(server.metlog.statsd, values)
        time.sleep(max(0, began + second + 1 - time.monotonic()))


def print_table(counts: dict[str, Counter[str]], minutes: float) -> None:
    print(f"\n| an hour | {' | '.join(PRICES)} | $ a month |\n|{'---|' * (len(PRICES) + 2)}")
    for title, count in counts.items():
        hourly = {kind: count[kind] * 60 / minutes for kind in PRICES}
        dollars = sum(hourly[kind] * HOURS_A_MONTH * price / 1e6 for kind, price in PRICES.items())
        print(f"| {title} | {' | '.join(f'{requests:,.0f}' for requests in hourly.values())} | {dollars:.2f} |")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--minutes", type=float, default=15)
    parser.add_argument("--warm-up-minutes", type=float, default=WARM_UP_MINUTES)
    options = parser.parse_args()
    if min(options.minutes, options.warm_up_minutes) * 60 < 1:
        parser.error("the run and its warm-up need at least a second each")
    return options


def main() -> None:
    options = parse_options()
    with contextlib.ExitStack() as stack:
        idle = start(stack, options.binary, "idle and empty")
        light = start(stack, options.binary, "light load")
        watched = start(stack, options.binary, "light load, one overview open")
        servers = [idle, light, watched]
        send_light_load([light, watched], options.warm_up_minutes)
        for server in servers:
            server.store.requests.clear()
        with Tab(watched.metlog, "/") as tab:
            send_light_load([light, watched], options.minutes)
        counts = {server.title: Counter(map(kind_of, list(server.store.requests))) for server in servers}
    print(f"The overview was loaded {tab.loads} times in {options.minutes:g} minutes.")
    print_table(counts, options.minutes)


if __name__ == "__main__":
    main()
