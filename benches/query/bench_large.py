#!/usr/bin/env python3
"""Queries that hold much, beside DuckDB on the same merged objects and with the same memory.

    python3 bench_large.py --binary target/release/metlog [--million 3] [--memory 512MiB] [--only recipes]

The data are the logs of a shop: five messages for each order, which is one trace with one span. Each query runs once,
so no cache helps. Both engines write all rows as JSON lines, and must agree on their number.
The manual's recipes read as many messages of their own: a week with 20 for each user.
"""

import argparse
import itertools
import json
import os
import random
import statistics
import tempfile
import time
import urllib.request
from collections.abc import Iterable, Iterator
from pathlib import Path

import duckdb
import recipes
from metlog_process import Metlog, all_stored, free_port
from process_cost import compact

STEPS = ["opened the basket", "reserved the stock", "charged the card", "wrote the invoice", "booked the parcel"]
ORDERS_A_REQUEST = 1_000
HOUR_NANOS = 3_600 * 10**9
JOIN = "messages m join spans s on m.fields['trace_id'] = s.trace_id"
QUERIES = {
    "most frequent texts": "select payload, count(*) from messages group by 1 order by 2 desc limit 20",
    "distinct orders": "select count(distinct fields['trace_id']) from messages",
    "two distinct counts by till": "select fields['till'], count(distinct fields['customer']), count(distinct payload) "
    "from messages group by 1",
    "median by till": "select fields['till'], median(cast(fields['cents'] as double)) from messages group by 1",
    "all texts in order": "select timestamp, payload from messages order by timestamp",
    "the newest 50,000": "select * from messages order by timestamp desc limit 50000",
    "each customer's last text": "select payload from (select payload, row_number() over "
    "(partition by fields['customer'] order by timestamp desc) as place from messages) where place = 1",
    "export": "select * from messages",
    "texts of failed orders": f"select m.payload from {JOIN} where s.status = 'error'",
    "texts by operation": f"select s.name, count(*), max(m.payload) from {JOIN} group by 1",
}


def requests(orders: int) -> Iterator[tuple[str, str]]:
    """Loki's and OTLP's paths and bodies for the orders of an hour that is old enough to be merged."""
    chance = random.Random(1)
    hour = (time.time_ns() // HOUR_NANOS - 3) * HOUR_NANOS
    for first in range(0, orders, ORDERS_A_REQUEST):
        lines = []
        spans = []
        for order in range(first, min(orders, first + ORDERS_A_REQUEST)):
            start = hour + order * (HOUR_NANOS - 10**9) // orders
            trace = f"{chance.getrandbits(128):032x}"
            fields = {"trace_id": trace, "customer": f"c{chance.randrange(orders)}", "till": f"t{order % 150}"}
            for step, text in enumerate(STEPS):
                cents = str(chance.randrange(100_000))
                line = f"order {order} {text} for {cents} cents"
                lines.append([str(start + step * 1_000), line, {**fields, "cents": cents}])
            times = {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + 10**6)}
            status = {"code": 2 if order % 50 == 0 else 1}
            spans.append(
                {"traceId": trace, "spanId": trace[:16], "name": f"buy {order % 7}", "status": status, **times}
            )
        logs = {"streams": [{"stream": {"app": "shop"}, "values": lines}]}
        yield "/loki/api/v1/push", json.dumps(logs)
        yield "/v1/traces", json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})


def visits(count: int) -> Iterator[tuple[str, str]]:
    lines = map(json.dumps, recipes.messages(count, days=7, hours_a_day=24))
    while body := "\n".join(itertools.islice(lines, 2_000)):
        yield "/api/messages", body


def post(port: int, path: str, body: str) -> int:
    """Returns the number of lines in the response."""
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body.encode(), headers)
    with urllib.request.urlopen(request, timeout=3_600) as response:
        return sum(piece.count(b"\n") for piece in iter(lambda: response.read(1 << 20), b""))


def cpu_seconds(process: int) -> float:
    """Of a process and its descendants, including those that have ended."""
    try:
        ticks = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[11:15]
        lists = [path.read_text() for path in Path(f"/proc/{process}/task").glob("*/children")]
    except OSError:
        return 0.0
    of_children = sum(cpu_seconds(int(child)) for child in " ".join(lists).split())
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + of_children


def compare(metlog: Metlog, queries: dict[str, str], memory: str) -> None:
    duck = duckdb.connect(config={"memory_limit": memory, "temp_directory": str(metlog.folder / "duckdb")})
    for table in ("messages", "spans"):
        if files := [str(file) for file in metlog.folder.glob(f"warehouse/{table}/*/*/*.parquet")]:
            duck.read_parquet(files, hive_partitioning=True, union_by_name=True).create_view(table)
    ratios = []
    print("| query | rows | metlog, CPU s | DuckDB, CPU s |\n|---|---|---|---|")
    for title, query in queries.items():
        before = cpu_seconds(metlog.process.pid)
        rows = post(metlog.http, "/api/sql?format=ndjson", json.dumps({"query": query}))
        own = cpu_seconds(metlog.process.pid) - before
        before = time.process_time()
        export = f"copy ({recipes.for_duckdb(query)}) to '/dev/null' (format json, use_tmp_file false)"
        try:
            [(expected,)] = duck.execute(export).fetchall()
        except duckdb.OutOfMemoryException:
            print(f"| {title} | {rows:,} | {own:.2f} | out of memory |", flush=True)
            continue
        assert rows == expected, f"{title}: {rows} rows, but DuckDB has {expected}"
        other = time.process_time() - before
        # The kernel counts in hundredths of a second.
        ratios.append(max(own, 0.01) / other)
        print(f"| {title} | {rows:,} | {own:.2f} | {other:.2f} |", flush=True)
    print(f"\nmetlog takes {statistics.geometric_mean(ratios):.2f} of DuckDB's CPU time, as a geometric mean.\n")


def measure(options: argparse.Namespace, bodies: Iterable[tuple[str, str]], queries: dict[str, str]) -> None:
    loki = free_port()
    otlp = free_port()
    listener = f'http = "127.0.0.1:{loki}"\notlp_http = "127.0.0.1:{otlp}"\n'
    limits = f'memory = "{options.memory}"\ntime_max = "1h"\n[warehouse]\ncompactor = "none"\nreplace_after = "0s"\n'
    with tempfile.TemporaryDirectory(prefix="metlog-bench-") as folder:
        metlog = Metlog(options.binary, folder, limits, listener=listener, roll="10s")
        try:
            for path, body in bodies:
                post(otlp if path == "/v1/traces" else loki, path, body)
            all_stored(metlog)
            metlog.stop()
            compact(metlog)
            metlog.start()
            compare(metlog, queries, options.memory)
        finally:
            metlog.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True, type=os.path.abspath)
    parser.add_argument("--million", type=float, default=3)
    parser.add_argument("--memory", default="512MiB")
    parser.add_argument("--only", choices=["orders", "recipes"])
    options = parser.parse_args()
    messages = int(options.million * 1e6)
    if options.only != "recipes":
        measure(options, requests(messages // len(STEPS)), QUERIES)
    if options.only != "orders":
        measure(options, visits(messages), recipes.RECIPES)


if __name__ == "__main__":
    main()
