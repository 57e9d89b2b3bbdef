#!/usr/bin/env python3
"""The time and memory from a log to the first answer: `metlog query --from-files` and `open`, lnav and DuckDB.

Also compares the CPU time of a search with DuckDB's, and that of a count with and without a privacy rule.
"""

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
# What DuckDB reads of each file: the status, the bytes and the text.
DUCKDB_ROWS = {
    "access.log": "select #7, #8, #6 from read_csv(?, delim = ' ', quote = '\"', header = false)",
    "json.log": "select status, bytes, msg from read_ndjson(?)",
}
# About one request in ten thousand has this text.
SEARCHED = "/orders/123"
# Each line has a client, which the count does not read.
PRIVACY_RULE = '[[privacy.rules]]\nfields = "client"\naction = "mask"\n'
DUCKDB = """
import csv, duckdb, sys
duckdb.execute("set enable_progress_bar = false")
rows = sys.argv[1].replace("?", repr(sys.argv[2]))
condition = f"where contains(#3, '{sys.argv[3]}')" if sys.argv[3:] else ""
rows = duckdb.execute(f"select #1, count(*), sum(#2) from ({rows}) {condition} group by 1")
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


def generate(path: Path, size: int) -> collections.Counter[Request]:
    """Writes about this many bytes in the format that the name says, and returns how often each request is there."""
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
    counts: collections.Counter[Request] = collections.Counter()
    for at, times in uses.items():
        counts[requests[at]] += times
    return counts


def right_answer(requests: collections.Counter[Request], searched: str = "") -> Answer:
    answer: Answer = {}
    for found, times in requests.items():
        if searched in found.text:
            count, total = answer.get(found.status, (0, 0))
            answer[found.status] = (count + times, total + times * found.size)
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
        rows = list(csv.reader(output))[1:]
    answer = {int(status): (int(count), int(total)) for status, count, total in rows}
    assert answer == expected, f"{command[0]} answered {answer}, not {expected}"
    return Cost(seconds, cpu_of_children() - cpu_before, peak_mib)


def commands_for(binary: str, log: Path) -> dict[str, list[str]]:
    config = log.with_name("privacy.toml")
    config.write_text(PRIVACY_RULE)
    query = [binary, "query", "--format", "csv", "--from-files", str(log)]
    duckdb = [sys.executable, "-c", DUCKDB, DUCKDB_ROWS[log.name], str(log)]
    return {
        "metlog query": [*query, METLOG_SQL],
        "DuckDB": duckdb,
        "metlog query, privacy rule": [*query, "--config", str(config), METLOG_SQL],
        "metlog query, substring": [
            *query,
            METLOG_SQL.replace("group by", f"where payload like '%{SEARCHED}%' group by"),
        ],
        "DuckDB, substring": [*duckdb, SEARCHED],
    }


def measure(commands: dict[str, list[str]], requests: collections.Counter[Request], turns: int) -> dict[str, Cost]:
    """The median costs of each command."""
    answers = {name: right_answer(requests, SEARCHED if name.endswith("substring") else "") for name in commands}
    # The programs alternate, because the speed of a shared machine changes from minute to minute.
    runs = [{name: run(command, answers[name]) for name, command in commands.items()} for _ in range(turns)]
    return {name: Cost(*map(statistics.median, zip(*(turn[name] for turn in runs), strict=True))) for name in commands}


def ratio(costs: dict[str, Cost], start_up: dict[str, Cost], one: str, other: str) -> str:
    """The CPU time of one command over the other's: without start-up, and with it."""
    own, others = (costs[name].cpu_seconds - start_up[name].cpu_seconds for name in (one, other))
    return f"{own / others:.2f} ({costs[one].cpu_seconds / costs[other].cpu_seconds:.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--megabytes", type=int, default=1_000, help="the size of each file")
    parser.add_argument("--turns", type=int, default=1)
    parser.add_argument("--without-lnav", action="store_true", help="leave out the slowest program")
    options = parser.parse_args()
    rows = []
    ratios = []
    for name in DUCKDB_ROWS:
        with tempfile.TemporaryDirectory() as directory:
            log = Path(directory) / name
            commands = commands_for(options.binary, log)
            # A hundred lines cost next to nothing, so this is what the programs take to start.
            start_up = measure(commands, generate(log, 1), options.turns)
            if name == "access.log" and not options.without_lnav:
                commands["lnav"] = ["lnav", "-n", "-c", f";{LNAV_SQL}", "-c", ":write-csv-to -", str(log)]
            costs = measure(commands, generate(log, options.megabytes * 10**6), options.turns)
            for program, cost in costs.items():
                rows.append(
                    f"| {name} | {program} | {cost.seconds:.1f} | {cost.cpu_seconds:.2f} | {cost.peak_mib:.0f} |"
                )
            rows.append(f"| {name} | metlog open, first page | {first_page_seconds(options.binary, log):.1f} | | |")
            substring = ratio(costs, start_up, "metlog query, substring", "DuckDB, substring")
            privacy = ratio(costs, start_up, "metlog query, privacy rule", "metlog query")
            ratios.append(f"| {name} | {substring} | {privacy} |")
    print("| file | program | s | CPU s | peak MiB |", "|---|---|---|---|---|", *rows, sep="\n")
    print("\nRatios of CPU time, without start-up (and with it):\n")
    print("| file | substring, against DuckDB | privacy rule, against none |", "|---|---|---|", *ratios, sep="\n")


if __name__ == "__main__":
    main()
