#!/usr/bin/env python3
"""The CPU time of the same log lines through `/api/messages`, Loki's push API and Elasticsearch's `_bulk`."""

import argparse
import json
import statistics
import time
import urllib.request

from bench_logs import lines
from metlog_process import all_stored, free_port, running
from otlp_bench import cpu

BATCH = 1_000


def requests(count: int) -> dict[str, list[bytes]]:
    """The bodies for each path. All carry pino's JSON, except the first, which has the same messages as Metlog JSON."""
    pino, ours = ([some[at : at + BATCH] for at in range(0, count, BATCH)] for some in lines(count))
    now = str(time.time_ns())

    def push(batch: list[bytes]) -> bytes:
        values = [[now, line.decode().strip()] for line in batch]
        return json.dumps({"streams": [{"stream": {"job": "app"}, "values": values}]}).encode()

    return {
        "/api/messages": [b"".join(batch) for batch in ours],
        "/api/messages?format=json": [b"".join(batch) for batch in pino],
        "/loki/api/v1/push": [push(batch) for batch in pino],
        "/elasticsearch/app/_bulk": [b"".join(b'{"create":{}}\n' + line for line in batch) for batch in pino],
    }


def cpu_seconds(binary: str, path: str, bodies: list[bytes]) -> float:
    port = free_port()
    with running(binary, listener=f'http = "127.0.0.1:{port}"\n', extra='[warehouse]\ncompactor = "none"\n') as metlog:
        before = cpu(metlog.process.pid)
        for body in bodies:
            request = urllib.request.Request(
                f"http://127.0.0.1:{port}{path}", body, {"Content-Type": "application/json"}
            )
            with urllib.request.urlopen(request) as response:
                response.read()
        all_stored(metlog)
        assert metlog.ledger()["stored"] == len(bodies) * BATCH
        return float(cpu(metlog.process.pid) - before)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    options = parser.parse_args()
    count = 300 * BATCH
    bodies = requests(count)
    turns = [[cpu_seconds(options.binary, *it) for it in bodies.items()] for _ in range(5)]
    print("| path | messages per CPU second, median | cost |\n|---|---|---|")
    for at, path in enumerate(bodies):
        seconds, ratio = (
            statistics.median(turn[at] / (turn[0] if by else 1) for turn in turns) for by in (False, True)
        )
        print(f"| `{path}` | {count / seconds:,.0f} | {ratio:.2f} |")


if __name__ == "__main__":
    main()
