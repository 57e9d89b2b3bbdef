#!/usr/bin/env python3
"""The time and memory from a log to the first answer: `metlog query --from-files` and `open`, lnav and DuckDB."""

import argparse
import collections
import contextlib
import csv
import json
import os
import random
import resource
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import NamedTuple

from process_cost import mebibytes

# The file is a day long, and ends at 2025-03-05T00:00:00Z.
START = 1_741_046_400
DAY = 86_400
# Lines are put together from this many clients and requests, which is much quicker than drawing each value.
POOL = 100_000
# Measuring memory walks the page tables, so doing it more often would slow the programs down.
SAMPLE_SECONDS = 0.1
NOUNS = ["accounts", "baskets", "comments", "devices", "invoices", "orders", "payments", "reports"]
STATUSES = [200] * 40 + [304] * 5 + [301, 404, 404, 403, 500]
AGENTS = [
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{}.0.0.0 Safari/537.36",
    "Mozilla/5.0 (X11; Linux x86_64; rv:{0}.0) Gecko/20100101 Firefox/{0}.0",
    "Mozilla/5.0 (iPhone; CPU iPhone OS 17_4 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) Mobile/15E{}",
    "okhttp/4.{}.0",
]
METLOG_SQL = "select fields['status'], count(*), sum(fields['bytes']::bigint) from messages group by 1"
LNAV_SQL = "select sc_status, count(*), sum(sc_bytes) from access_log group by 1"
# What DuckDB reads of each file: the status and the bytes.
DUCKDB_ROWS = {
    "access.log": "select #7, #8 from read_csv(?, delim = ' ', quote = '\"', header = false)",
    "json.log": "select status, bytes from read_ndjson(?)",
}
DUCKDB = """
import csv, duckdb, sys
duckdb.execute("set enable_progress_bar = false")
rows = duckdb.execute(f"select #1, count(*), sum(#2) from ({sys.argv[1]}) group by 1".replace("?", repr(sys.argv[2])))
csv.writer(sys.stdout).writerows([["header"], *rows.fetchall()])
"""

# For each status, the number of requests and the sum of their bytes.
Answer = dict[int, tuple[int, int]]


class Request(NamedTuple):
    """What a line has after its time."""

    text: str
    status: int
    size: int


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float
    peak_mib: float


def request(draw: random.Random, is_json: bool) -> Request:
    status = draw.choice(STATUSES)
    size = draw.randrange(100, 60_000)
    method = "POST" if draw.random() < 0.1 else "GET"
    path = f"/api/{draw.choice(NOUNS)}/{draw.getrandbits(20)}?page={draw.getrandbits(4)}"
    referer = f"https://shop.example.org/{draw.choice(NOUNS)}"
    agent = draw.choice(AGENTS).format(draw.randrange(110, 135))
    if is_json:
        members = {"level": "info", "msg": f"{method} {path}", "status": status, "bytes": size}
        members |= {"referer": referer, "user_agent": agent}
        return Request(json.dumps(members, separators=(",", ":"))[1:] + "\n", status, size)
    return Request(f'"{method} {path} HTTP/1.1" {status} {size} "{referer}" "{agent}"\n', status, size)


def generate(path: Path, size: int) -> Answer:
    """Writes about this many bytes in the format that the name says, and returns the right answer."""
    draw = random.Random(1)
    is_json = path.stem == "json"
    start = '{{"client":"10.{}.{}.{}",' if is_json else "10.{}.{}.{} - - "
    layout = '"time":"%Y-%m-%dT%H:%M:%SZ",' if is_json else "[%d/%b/%Y:%H:%M:%S +0000] "
    clients = [start.format(*draw.randbytes(3)) for _ in range(POOL)]
    requests = [request(draw, is_json) for _ in range(POOL)]
    texts = [it.text for it in requests]
    uses: collections.Counter[int] = collections.Counter()
    written = 0
    with path.open("w") as file:
        while written < size:
            # A hundred lines share a time, which follows from how much of the file is written.
            stamp = time.strftime(layout, time.gmtime(START + DAY * written // size))
            chosen = draw.choices(range(POOL), k=100)
            uses.update(chosen)
            lines = zip(draw.choices(clients, k=100), chosen, strict=True)
            written += file.write("".join([f"{client}{stamp}{texts[at]}" for client, at in lines]))
        # Otherwise the disk would be busy with the file during the first turn.
        file.flush()
        os.fsync(file.fileno())
    answer: Answer = {}
    for at, times in uses.items():
        count, total = answer.get(requests[at].status, (0, 0))
        answer[requests[at].status] = (count + times, total + times * requests[at].size)
    return answer


def cpu_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def first_page_seconds(binary: str, log: Path) -> float:
    """The time until `metlog open` has served a whole page with rows."""
    began = time.monotonic()
    with subprocess.Popen([binary, "open", str(log)], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        try:
            with urllib.request.urlopen(process.stdout.readline().split()[1]) as page:
                assert b"GET /api/" in page.read()
            return time.monotonic() - began
        finally:
            process.terminate()


def run(command: list[str], expected: Answer) -> Cost:
    """Runs a program that prints the answer as CSV, in a home directory without any cache of an earlier turn."""
    with tempfile.TemporaryDirectory() as home, tempfile.TemporaryFile("w+") as output:
        environment = os.environ | {"HOME": home, "XDG_CONFIG_HOME": home, "TMPDIR": home}
        peak_mib = 0.0
        cpu_before = cpu_of_children()
        began = time.monotonic()
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, env=environment) as process:
            while process.returncode is None:
                peak_mib = max(peak_mib, mebibytes(process.pid))
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(SAMPLE_SECONDS)
        seconds = time.monotonic() - began
        assert process.returncode == 0, f"{command[0]} exited with {process.returncode}"
        output.seek(0)
        _header, *rows = csv.reader(output)
    answer = {int(status): (int(count), int(total)) for status, count, total in rows}
    assert answer == expected, f"{command[0]} answered {answer}, not {expected}"
    return Cost(seconds, cpu_of_children() - cpu_before, peak_mib)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--megabytes", type=int, default=1_000, help="the size of each file")
    parser.add_argument("--turns", type=int, default=1)
    options = parser.parse_args()
    rows = []
    for name, duckdb_rows in DUCKDB_ROWS.items():
        with tempfile.TemporaryDirectory() as directory:
            log = Path(directory) / name
            expected = generate(log, options.megabytes * 10**6)
            commands = {
                "metlog query": [options.binary, "query", "--format", "csv", "--from-files", str(log), METLOG_SQL],
                "DuckDB": [sys.executable, "-c", DUCKDB, duckdb_rows, str(log)],
            }
            if name == "access.log":
                commands["lnav"] = ["lnav", "-n", "-c", f";{LNAV_SQL}", "-c", ":write-csv-to -", str(log)]
            # The programs alternate, because the speed of a shared machine changes from minute to minute.
            turns = [[run(command, expected) for command in commands.values()] for _ in range(options.turns)]
            for at, program in enumerate(commands):
                costs = [turn[at] for turn in turns]
                cost = Cost(*(statistics.median(values) for values in zip(*costs, strict=True)))
                rows.append(
                    f"| {name} | {program} | {cost.seconds:.1f} | {cost.cpu_seconds:.1f} | {cost.peak_mib:.0f} |"
                )
            rows.append(f"| {name} | metlog open, first page | {first_page_seconds(options.binary, log):.1f} | | |")
    print("| file | program | s | CPU s | peak MiB |", "|---|---|---|---|---|", *rows, sep="\n")


if __name__ == "__main__":
    main()
