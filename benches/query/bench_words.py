#!/usr/bin/env python3
"""The CPU time of the Logs page for a typed word, for a reader of everything and for a team.

    python3 bench_words.py --binary target/release/metlog [--million 1] [--turns 5]

Twenty services log for a day, with eight fields and four labels in each row. The team owns one service. Every search
has a new constant, so that no cached result helps, and every count is checked. The data lies in TMPDIR.
"""

import argparse
import collections
import datetime
import hashlib
import json
import random
import re
import statistics
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator

from log_search import LINES, NOUNS, Row, generated_line, post
from metlog_process import Metlog, all_stored, free_port
from process_cost import compact, cpu_seconds

TEAM = "service0"
SERVICES = [f"service{number}" for number in range(20)]
DAY_SECONDS = 86_400
BATCH_ROWS = 1_000
# Each search, with `{}` for a made-up word, and the part of a row in which that word is put.
SEARCHES = {
    "`text:` and a word": ("text:{}", "payload"),
    "a word in the text": ("{}", "payload"),
    "a word in a field": ("{}", "url"),
    "without a word": ("-{}", "url"),
    "a field's value": ("tenant:{}", "tenant"),
}
# Each column, with its reader and the start of its searches.
READERS = {"everything": ("all", ""), "with `service:`": ("all", f"service:{TEAM} "), "the team": ("team", "")}
# The rows that have each word: all of them, and those of the team. The empty word stands for every row.
Counts = collections.Counter[tuple[str, bool]]


def batches(rows: int, parts: dict[str, str], start: float, counts: Counts) -> Iterator[bytes]:
    """Lines of JSON. About one row in 2,000 has each of the words that `parts` gives a place for."""
    bits = random.getrandbits
    words = list(parts)
    for first in range(0, rows, BATCH_ROWS):
        batch: list[Row] = []
        for number in range(first, min(rows, first + BATCH_ROWS)):
            service = random.choice(SERVICES)
            values = {
                "payload": generated_line(random.choice(list(LINES))),
                "url": f"/{random.choice(NOUNS)}/{bits(20)}",
                "tenant": random.choice(NOUNS),
            }
            word = random.choice(words) if random.random() < len(words) / 2_000 else ""
            if word:
                values[parts[word]] = word if parts[word] == "tenant" else f"{values[parts[word]]}/{word.title()}"
            counts.update((found, is_own) for found in {"", word} for is_own in {False, service == TEAM})
            payload = values.pop("payload")
            fields = values | {
                "trace_id": f"{bits(128):032x}",
                "span_id": f"{bits(64):016x}",
                "user": f"u{bits(17)}",
                "agent": f"Mozilla/5.0 (X11; Linux x86_64) Firefox/{100 + bits(5)}.{bits(6)}",
                "status": "200" if bits(5) else "500",
                "ms": str(bits(10)),
                "namespace": "production",
                "pod": f"{service}-{bits(2)}",
                "container": service,
                "stream": "stdout",
            }
            at = iso(start + number * DAY_SECONDS / rows)
            batch.append({"timestamp": at, "type": "log", "logger": service, "payload": payload, "fields": fields})
        yield "".join(json.dumps(row) + "\n" for row in batch).encode()


def iso(seconds: float) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def token(reader: str) -> str:
    return f"benchmark-token-of-{reader}"


def access(reader: str) -> str:
    digest = hashlib.sha256(token(reader).encode()).hexdigest()
    return f'[[access.tokens]]\nname = "{reader}"\nsha256 = "{digest}"\nrole = "reader"\n'


def search(metlog: Metlog, reader: str, typed: str, start: float) -> tuple[float, int]:
    """Submits the search box. Returns the CPU time in ms, and the number of rows that the page states."""
    form = {"typed": "messages", "filter": typed, "from": iso(start), "to": iso(start + DAY_SECONDS)}
    address = f"http://127.0.0.1:{metlog.http}/messages?{urllib.parse.urlencode(form)}"
    request = urllib.request.Request(address, headers={"Authorization": f"Bearer {token(reader)}"})
    before = cpu_seconds(metlog.process.pid)
    with urllib.request.urlopen(request, timeout=300) as response:
        stated = re.search(r"<strong>([\d,]+) \w+</strong>", response.read().decode())
    ms = 1_000 * (cpu_seconds(metlog.process.pid) - before)
    return ms, int(stated[1].replace(",", "")) if stated else 0


def made_up_words(count: int) -> list[str]:
    """Words that are in no other text, and of which none contains another."""
    letters = "ghkmprstwz"
    return ["qj" + "".join(letters[int(digit)] for digit in f"{number:04}") for number in range(count)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--million", type=float, default=1)
    parser.add_argument("--turns", type=int, default=5)
    options = parser.parse_args()
    random.seed(1)
    trials = [(name, column) for _ in range(options.turns) for name in SEARCHES for column in READERS]
    words = dict(zip(made_up_words(len(trials)), trials, strict=True))
    parts = {word: SEARCHES[name][1] for word, (name, _) in words.items()}
    start = time.time() // 3_600 * 3_600 - DAY_SECONDS - 3 * 3_600
    counts: Counts = collections.Counter()
    port = free_port()
    extra = f'[warehouse]\ncompactor = "none"\n{access("all")}{access("team")}loggers = ["{TEAM}"]\n'
    with tempfile.TemporaryDirectory() as folder:
        listener = f'http = "127.0.0.1:{port}"\n'
        metlog = Metlog(options.binary, folder, extra, roll="20s", listener=listener, token=token("all"))
        try:
            for body in batches(int(options.million * 1e6), parts, start, counts):
                post(f"http://127.0.0.1:{port}/api/messages", body)
            all_stored(metlog)
            compact(metlog)
            metlog.stop()
            metlog.start()
            search(metlog, "all", "warming", start)
            times = collections.defaultdict(list)
            for word, (name, column) in words.items():
                reader, before = READERS[column]
                typed = before + SEARCHES[name][0].format(word)
                ms, found = search(metlog, reader, typed, start)
                is_own = column != "everything"
                expected = counts["", is_own] - counts[word, is_own] if "-" in typed else counts[word, is_own]
                assert found == expected, f"{typed} finds {found} rows for {reader}, not {expected}"
                times[name, column].append(ms)
        finally:
            metlog.kill()
    print(f"| CPU ms | {' | '.join(READERS)} |\n|---|---|---|---|")
    for name in SEARCHES:
        print(f"| {name} | {' | '.join(f'{statistics.median(times[name, column]):.0f}' for column in READERS)} |")


main()
