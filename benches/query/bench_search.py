#!/usr/bin/env python3
"""Six searches among a day of log messages, before and after merging, beside ClickHouse and optionally VictoriaLogs.

    python3 bench_search.py --binary target/release/metlog [--million 5] [--batch 1000] [--lz4] [--logs DIR]
        [--victoria-logs FILE] [--against OTHER_BUILD]

Each time is the median of five queries with different constants, so that no cached result helps. The systems take
turns, and must agree on every count. ClickHouse runs in this process, on a MergeTree table without an index.

Above 10 million messages, only merged objects are searched and ClickHouse is left out, to bound disk and memory. The
data lies in TMPDIR.
"""

import argparse
import contextlib
import datetime
import functools
import json
import os
import pathlib
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.parse
from collections.abc import Callable, Iterator

import chdb.session
from builds import start_builds
from log_search import Query, Row, json_lines, line_sources, logsql, post, size, victoria_logs
from metlog_process import Metlog, all_stored, until
from otlp_bench import cpu

COMPARED_ROWS_MAX = 10_000_000
# Room for originals, copies and indexes; as much again for each other system.
DISK_BYTES_PER_ROW = 150
DAY_SECONDS = 86_400
WORDS = ["error", "timeout", "lock", "onnect", "user"]
# Orders the systems. It is apart from the generator of the data, which must not depend on how many there are.
TURNS = random.Random(1)

COUNT = "select count(*) as n from messages where "
QUERIES = {
    "a request ID in the text": Query(COUNT + "payload like '%{request}%'", '"{request}" | count() n'),
    "a trace ID in a field": Query(COUNT + "fields['trace_id'] = '{trace}'", 'fields.trace_id:="{trace}" | count() n'),
    "newest 100 of one user": Query(
        "select timestamp, payload from messages where fields['user'] = 'u{turn}' order by timestamp desc limit 100",
        'fields.user:="u{turn}" | sort by (_time desc) | limit 100 | fields _time, _msg',
    ),
    "a frequent substring": Query(COUNT + "payload like '%{word}%'", '~"{word}" | count() n'),
    "count by a field": Query(
        "select fields['path'] as p, count(*) as n from messages where fields['status'] = '50{turn}' group by 1",
        'fields.status:="50{turn}" | stats by (fields.path) count() n',
    ),
    "a number in a field": Query(COUNT + "cast(fields['ms'] as double) > 90{turn}", "fields.ms:>90{turn} | count() n"),
}
# What a search box writes for `text:` and for IDs, and the exact filter for the same rows.
TYPED = {
    "a word": ("text={word}", "{word}"),
    "without a word": ("not text={word}", "not {word}"),
    "a prefix": (r'text~"\b{start}"', "{start}"),
    "a request ID": ("text={request} or any_field={request}", "{request}"),
    "a trace ID": ("text={trace} or any_field={trace}", "fields.trace_id={trace}"),
}
System = Callable[[Query], list[Row]]
# Loggers, each with the function that gives its next line.
Sources = list[tuple[str, Callable[[], str]]]


def searcher(metlog: Metlog) -> System:
    return lambda query: metlog.sql(query.sql)


@functools.lru_cache(maxsize=1)
def second(at: int) -> str:
    return datetime.datetime.fromtimestamp(at, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S")


def message(at: float, request: str, trace: str, sources: Sources) -> str:
    """A line of JSON. It is formatted by hand, since `json.dumps` of it would take longer than all systems together."""
    bits = random.getrandbits
    logger, line = random.choice(sources)
    text = json.dumps(line())[1:-1]
    return (
        f'{{"timestamp": "{second(int(at))}.{int(at % 1 * 1e6):06}Z", "type": "log", "logger": "{logger}", '
        f'"payload": "{text} request={request}", "fields": {{"trace_id": "{trace}", "user": "u{bits(17)}", '
        f'"path": "/api/p{bits(5)}", "status": "{200 if bits(4) else 500 + bits(3)}", "ms": "{bits(10)}"}}}}\n'
    )


def batches(rows: int, batch_rows: int, sources: Sources) -> Iterator[tuple[bytes, dict[str, str]]]:
    """Lines of JSON, and the IDs of one of them."""
    start = time.time() - DAY_SECONDS
    for first in range(0, rows, batch_rows):
        places = range(first, min(rows, first + batch_rows))
        ids = [(random.randbytes(8).hex(), random.randbytes(16).hex()) for _ in places]
        lines = [message(start + at * DAY_SECONDS / rows, *it, sources) for at, it in zip(places, ids, strict=True)]
        request, trace = random.choice(ids)
        yield "".join(lines).encode(), {"request": request, "trace": trace}


def peak_mib(pid: int) -> int:
    return int(pathlib.Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def descendants(pid: int) -> Iterator[int]:
    for task in pathlib.Path(f"/proc/{pid}").glob("task/*/children"):
        for child in map(int, task.read_text().split()):
            yield child
            yield from descendants(child)


def children_cpu() -> float:
    times = os.times()
    return times.children_user + times.children_system


def compact(metlog: Metlog) -> tuple[float, int]:
    """Runs a complete pass, and returns its CPU seconds and its peak in MiB."""
    command, before, peak = [metlog.binary, "compact", "--config", metlog.config], children_cpu(), 0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        # Its `ru_maxrss` would include the memory of this process, from which it is forked.
        while process.poll() is None:
            with contextlib.suppress(OSError, IndexError):
                peak = peak_mib(process.pid)
            time.sleep(0.05)
    if process.returncode:
        sys.exit("`metlog compact` failed")
    return children_cpu() - before, peak


def report(name: str, rows: int, seconds: float, peak: int, stored: int) -> None:
    print(f"{name}: {rows / seconds:,.0f} messages per CPU second, peak {peak} MiB, {stored / rows:.1f} bytes each")


def finish_intake(metlog: Metlog) -> tuple[float, int]:
    """Waits until everything is stored, and returns the CPU seconds and the peak in MiB up to then."""
    until("the last segment is sealed and stored", lambda: not metlog.ledger()["held"], 180)
    all_stored(metlog)
    return cpu(metlog.process.pid), peak_mib(metlog.process.pid)


def clickhouse(directory: pathlib.Path, warehouse: pathlib.Path) -> System:
    session = chdb.session.Session(str(directory))
    columns = "timestamp DateTime64(6), logger String, payload String, fields Map(String, String)"
    session.query(
        "create table messages engine MergeTree order by (logger, timestamp) "
        f"as select * from file('{warehouse}/messages/**/*.parquet', Parquet, '{columns}')"
    )
    return lambda query: json_lines(session.query(query.sql, "JSONEachRow").bytes())


def compare(title: str, systems: dict[str, System], needles: list[dict[str, str]]) -> None:
    print(f"\n| {title} | {' | '.join(systems)} |\n|{'---|' * (len(systems) + 1)}")
    for name, template in QUERIES.items():
        seconds: dict[str, list[float]] = {system: [] for system in systems}
        for turn, word in enumerate(WORDS):
            constants = {**random.choice(needles), "turn": turn, "word": word}
            query, counts = Query(*(text.format(**constants) for text in template)), {}
            # The order changes, since whoever follows a slow system finds the CPU's caches cold.
            for system, run in TURNS.sample(list(systems.items()), len(systems)):
                start = time.perf_counter()
                rows = run(query)
                seconds[system].append(time.perf_counter() - start)
                counts[system] = sum(int(row.get("n", 1)) for row in rows)
            if len({*counts.values(), *([1] if " ID " in name else [])}) > 1:
                sys.exit(f"wrong counts for {query.sql}: {counts}")
        print(
            f"| {name} | {' | '.join(f'{statistics.median(it) * 1000:.0f} ms' for it in seconds.values())} |",
            flush=True,
        )


def compare_typed(title: str, metlog: Metlog, needles: list[dict[str, str]]) -> None:
    def milliseconds(text: str) -> float:
        query = urllib.parse.urlencode({"table": "messages", "filter": text})
        sql, start = COUNT + json.loads(metlog.get(f"/api/filter?{query}"))["sql"], time.perf_counter()
        metlog.sql(sql)
        return (time.perf_counter() - start) * 1000

    print(f"\n| {title} | typed | exact | ratio |\n|---|---|---|---|")
    for name, filters in TYPED.items():
        # Each form gets an ID of its own, and goes first in turn, so that neither finds what the other has read.
        times: list[list[float]] = [[], []]
        for turn, word in enumerate(WORDS):
            for form in [turn % 2, 1 - turn % 2]:
                text = filters[form].format(word=word, start=word[:-1], **random.choice(needles))
                times[form].append(milliseconds(text))
        typed, exact = map(statistics.median, times)
        print(f"| {name} | {typed:.0f} ms | {exact:.0f} ms | {typed / exact:.2f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--against", metavar="FILE", help="another build, which takes turns with the others")
    parser.add_argument("--million", type=float, default=5)
    parser.add_argument("--batch", type=int, default=1_000, help="messages per request")
    parser.add_argument("--lz4", action="store_true", help="the codec of originals, instead of zstd")
    parser.add_argument("--victoria-logs", metavar="FILE")
    parser.add_argument("--logs", type=pathlib.Path, metavar="DIR", help="take the payloads from its *.log files")
    options = parser.parse_args()
    rows, needles = int(options.million * 1e6), []
    has_clickhouse = rows <= COMPARED_ROWS_MAX
    other_systems = has_clickhouse + bool(options.victoria_logs) + bool(options.against)
    needed = rows * DISK_BYTES_PER_ROW * (1 + other_systems) + (1 << 30)
    if shutil.disk_usage(tempfile.gettempdir()).free < needed:
        sys.exit(f"{tempfile.gettempdir()} needs {needed / (1 << 30):.1f} GiB free; set TMPDIR to another directory")
    random.seed(1)
    with contextlib.ExitStack() as stack:
        directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        builds = start_builds(stack, options, roll="60s", parquet='compression = "lz4"\n' if options.lz4 else "")
        metlog = builds["metlog"].metlog
        warehouses = {name: build.metlog.folder / "warehouse" for name, build in builds.items()}
        warehouse = warehouses["metlog"]
        systems = {name: searcher(build.metlog) for name, build in builds.items()}
        intake_urls = [f"http://127.0.0.1:{build.port}/api/messages" for build in builds.values()]
        if options.victoria_logs:
            peer = stack.enter_context(victoria_logs(options.victoria_logs, directory / "victoria"))
            intake_urls.append(
                f"{peer.url}/insert/jsonline?_msg_field=payload&_time_field=timestamp&_stream_fields=logger"
            )
            systems["VictoriaLogs"] = lambda query: logsql(peer.url, query.logsql)

        for body, needle in batches(rows, options.batch, list(line_sources(options.logs).items())):
            needles.append(needle)
            for url in TURNS.sample(intake_urls, len(intake_urls)):
                post(url, body)
        intakes = {name: finish_intake(build.metlog) for name, build in builds.items()}
        if options.victoria_logs:
            until("VictoriaLogs has all rows", lambda: int(logsql(peer.url, "* | count() n")[0]["n"]) == rows, 120)
            report("VictoriaLogs", rows, cpu(peer.pid), peak_mib(peer.pid), size(directory / "victoria"))
        for name, (seconds, peak) in intakes.items():
            report(f"{name}, intake alone", rows, seconds, peak, size(warehouses[name]))

        if has_clickhouse:
            systems["ClickHouse"] = clickhouse(directory / "clickhouse", warehouse)
            compare("unmerged", systems, needles)
            compare_typed("unmerged", metlog, needles)

        print()
        for name, (seconds, peak) in intakes.items():
            merge_seconds, merge_peak = compact(builds[name].metlog)
            stored = size(warehouses[name])
            # With default settings, the compactor runs beside the listener.
            report(f"{name}, with merging", rows, seconds + merge_seconds, peak + merge_peak, stored)
        # Workers keep their listings for some seconds.
        time.sleep(6)
        compare("merged", systems, needles)
        compare_typed("merged", metlog, needles)
        parts = {"table": "messages", "copies": "merged/messages"}
        print(
            "\nbytes per message: "
            + ", ".join(f"{name} {size(warehouse / it) / rows:.1f}" for name, it in parts.items())
        )
        workers = ", ".join(str(peak_mib(pid)) for pid in descendants(metlog.process.pid))
        print(f"peak MiB: the server {peak_mib(metlog.process.pid)}; its query workers {workers}")


if __name__ == "__main__":
    main()
