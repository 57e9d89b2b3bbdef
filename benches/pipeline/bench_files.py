#!/usr/bin/env python3
"""The time and memory from an access log to the first answer: `metlog query --from-files` beside lnav."""

import argparse
import collections
import contextlib
import csv
import os
import random
import statistics
import subprocess
import tempfile
import time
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

# For each status, the number of requests and the sum of their bytes.
Answer = dict[int, tuple[int, int]]


class Request(NamedTuple):
    """What a line has after its time."""

    text: str
    status: int
    size: int


class Cost(NamedTuple):
    seconds: float
    peak_mib: float


def request(draw: random.Random) -> Request:
    status = draw.choice(STATUSES)
    size = draw.randrange(100, 60_000)
    method = "POST" if draw.random() < 0.1 else "GET"
    path = f"/api/{draw.choice(NOUNS)}/{draw.getrandbits(20)}?page={draw.getrandbits(4)}"
    referer = f"https://shop.example.org/{draw.choice(NOUNS)}"
    agent = draw.choice(AGENTS).format(draw.randrange(110, 135))
    return Request(f'"{method} {path} HTTP/1.1" {status} {size} "{referer}" "{agent}"\n', status, size)


def generate(path: Path, size: int) -> Answer:
    """Writes a log in the combined format of about this many bytes, and returns the right answer."""
    draw = random.Random(1)
    clients = [f"10.{draw.getrandbits(8)}.{draw.getrandbits(8)}.{draw.getrandbits(8)} - - " for _ in range(POOL)]
    requests = [request(draw) for _ in range(POOL)]
    texts = [it.text for it in requests]
    uses: collections.Counter[int] = collections.Counter()
    written = 0
    with path.open("w") as file:
        while written < size:
            # A hundred lines share a time, which follows from how much of the file is written.
            stamp = time.strftime("[%d/%b/%Y:%H:%M:%S +0000] ", time.gmtime(START + DAY * written // size))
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


def run(command: list[str], expected: Answer) -> Cost:
    """Runs a program that prints the answer as CSV, in a home directory without any cache of an earlier turn."""
    with tempfile.TemporaryDirectory() as home, tempfile.TemporaryFile("w+") as output:
        environment = os.environ | {"HOME": home, "XDG_CONFIG_HOME": home, "TMPDIR": home}
        peak_mib = 0.0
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
    return Cost(seconds, peak_mib)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--megabytes", type=int, default=1_000, help="the file's size; a tenth of it is measured too")
    parser.add_argument("--turns", type=int, default=1)
    options = parser.parse_args()
    rows = []
    for size in (options.megabytes * 10**5, options.megabytes * 10**6):
        with tempfile.TemporaryDirectory() as directory:
            log = Path(directory) / "access.log"
            expected = generate(log, size)
            commands = [
                [options.binary, "query", "--format", "csv", "--from-files", str(log), METLOG_SQL],
                ["lnav", "-n", "-c", f";{LNAV_SQL}", "-c", ":write-csv-to -", str(log)],
            ]
            turns = [[run(command, expected) for command in commands] for _ in range(options.turns)]
        ours, theirs = (
            Cost(statistics.median(it.seconds for it in costs), max(it.peak_mib for it in costs))
            for costs in zip(*turns, strict=True)
        )
        rows.append(
            f"| {size / 10**6:,g} | {sum(count for count, _ in expected.values()):,} "
            f"| {ours.seconds:.1f} | {theirs.seconds:.1f} | {ours.seconds / theirs.seconds:.2f} "
            f"| {ours.peak_mib:.0f} | {theirs.peak_mib:.0f} |"
        )
    print("| MB | lines | metlog, s | lnav, s | ratio | metlog, peak MiB | lnav, peak MiB |")
    print("|---|---|---|---|---|---|---|", *rows, sep="\n")


if __name__ == "__main__":
    main()
