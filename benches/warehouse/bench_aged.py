"""Everyday queries on a warehouse that has aged, before and after `metlog compact`, and what merging costs.

Each query runs once, in a new server: on the directory, and on the same files behind a store with a delay. DuckDB reads
the merged objects in the directory. It has no sketches, so it cannot give percentiles.
"""

import argparse
import contextlib
import os
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import duckdb
import requests
from fleet_history import generate, take_sample
from metlog_process import free_port, until
from slow_store import SlowStore

STORE_DELAY = 0.02


@dataclass
class Query:
    name: str
    sql: str
    """For DuckDB, and for metlog unless there is a `path`."""
    path: str | None = None
    is_for_duckdb: bool = True


def errors(hours: int) -> Query:
    recent = f"timestamp >= now() - interval '{hours} hours'"
    sql = f"select logger, count(*) as n from messages where {recent} and severity <= 3 group by logger"
    return Query(f"errors by logger, {hours} h", sql)


def counter(hours: int, step: int) -> Query:
    rows = f"metrics where name = 'shop.hits.5' and timestamp >= now() - interval '{hours} hours'"
    sql = f"select epoch_us(timestamp) // {step * 1_000_000}, sum(count) from {rows} group by 1"
    path = f"/render?target=stats.counters.shop.hits.5.count&from=-{hours}h&maxDataPoints=1000&format=json"
    return Query(f"Graphite, one counter, {hours} h", sql, path)


P99 = "sketch_quantile(sketch_merge(sketch), 0.99)"
QUERIES = [
    errors(1),
    errors(24),
    Query("unique users by day", "select dt, count(distinct fields['user']) as users from messages group by dt"),
    Query("newest 100 messages", "select logger, payload from messages order by timestamp desc limit 100"),
    Query(
        "p99 of one timer by hour",
        f"select dt, hour, {P99} as p99 from metrics where name = 'shop.time.5' group by dt, hour",
        is_for_duckdb=False,
    ),
    counter(24, 10),
    counter(168, 60),
]
PAGES = [
    Query(f"a service's page, {hours} h", "", f"/services?service=cart&from=-{hours}h", is_for_duckdb=False)
    for hours in (1, 24, 168)
]


def on_metlog(binary: str, scratch: Path, query: Query, place: Path | SlowStore) -> str:
    config, address = scratch / "serve.toml", f"127.0.0.1:{free_port()}"
    warehouse = place.settings() if isinstance(place, SlowStore) else f'url = "{place.as_uri()}"\n'
    config.write_text(f'data = "{scratch}/data"\n[query]\nlisten = "{address}"\n[sink.parquet]\n{warehouse}')

    def post(sql: str) -> requests.Response:
        return requests.post(f"http://{address}/api/sql", json={"query": sql}, timeout=90)

    def is_ready() -> bool:
        with contextlib.suppress(requests.ConnectionError):
            return bool(post("select 1").ok)
        return False

    def count() -> int:
        return place.requests if isinstance(place, SlowStore) else 0

    with subprocess.Popen(
        [binary, "serve", "--config", config], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as server:
        try:
            until("the server starts", is_ready)
            started, before = time.monotonic(), count()
            response = requests.get(f"http://{address}{query.path}", timeout=90) if query.path else post(query.sql)
            seconds, made = time.monotonic() - started, count() - before
        finally:
            server.kill()
    if response.status_code == 504:
        return "times out"
    if query in PAGES:
        is_complete = 'class="fault"' not in response.text and "Partial result" not in response.text
    else:
        is_complete = response.ok and bool(response.json()) and "metlog-partial" not in response.headers
    assert response.ok and is_complete, (query, response.text[:300])
    return f"{seconds:.2f} s" + (f", {made:,} requests" if made else "")


def on_duckdb(root: Path, query: Query) -> str:
    if not query.is_for_duckdb:
        return ""
    table = "metrics" if query.path else "messages"
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as connection:
        started = time.monotonic()
        source = f"read_parquet('{root}/merged/{table}/*/*/*.parquet', hive_partitioning = true)"
        assert connection.sql(f"with {table} as not materialized (from {source}) {query.sql}").fetchall()
        return f"{time.monotonic() - started:.2f} s"


def size(root: Path, *directories: str) -> int:
    return sum(file.stat().st_size for name in directories for file in (root / name).rglob("*.parquet"))


def compact(binary: str, scratch: Path, root: Path, intake_seconds: float) -> None:
    config = scratch / "compact.toml"
    config.write_text(f'data = "{scratch}/data"\n[sink.parquet]\nurl = "{root.as_uri()}"\n')
    with subprocess.Popen([binary, "compact", "--config", config], stdout=subprocess.DEVNULL) as process:
        peak = 0
        # The peak that `wait4` reports would include this script's memory from before the `exec`.
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            lines = Path(f"/proc/{process.pid}/status").read_text().splitlines()
            peak = max([peak, *(int(line.split()[1]) for line in lines if line.startswith("VmHWM"))])
            time.sleep(0.1)
    _, status, usage = ended
    assert status == 0, "metlog compact failed"
    originals, copies = size(root, "messages", "metrics"), size(root, "merged/messages", "merged/metrics")
    print(f"\nmerging: {usage.ru_utime + usage.ru_stime:.1f} s of CPU, at most {peak >> 10} MiB")
    print(f"intake of as many rows, at the sample's rate: {intake_seconds:.1f} s of CPU")
    sides = size(root, "merged") - copies
    print(f"originals {originals >> 20} MiB, copies {copies >> 20} MiB, their side objects {sides >> 20} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--hosts", type=int, default=5)
    parser.add_argument("--days", type=float, default=7)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        binary, scratch, root = options.binary, Path(temporary), Path(temporary, "warehouse")
        sample = take_sample(binary)
        rows = generate(root, sample, options.hosts, options.days)
        print(", ".join(f"{count:,} rows of {table}" for table, count in rows.items()))
        print("\n| unmerged | directory | store, 20 ms |\n|---|---|---|")
        store = SlowStore(root, STORE_DELAY)
        for query in QUERIES:
            # Longer ranges take more requests than fit the time limit.
            remote = on_metlog(binary, scratch, query, store) if query is QUERIES[0] else ""
            print(f"| {query.name} | {on_metlog(binary, scratch, query, root)} | {remote} |", flush=True)
        compact(binary, scratch, root, sum(count * sample.intake_seconds_a_row[name] for name, count in rows.items()))
        print("\n| merged | directory | store, 20 ms | DuckDB, directory |\n|---|---|---|---|")
        store = SlowStore(root, STORE_DELAY)
        for query in QUERIES + PAGES:
            cells = [on_metlog(binary, scratch, query, place) for place in (root, store)] + [on_duckdb(root, query)]
            print(f"| {query.name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
