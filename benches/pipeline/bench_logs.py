#!/usr/bin/env python3
"""Lines per CPU second from a JSON log file into Parquet, against the same messages sent by UDP as Metlog JSON."""

import argparse
import json
import random
import socket
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

from metlog_process import Metlog, all_stored, until
from otlp_bench import cpu, peak_mib

# After this many datagrams the sender waits for the listener, so that the kernel drops none.
BURST = 2_000
INPUTS = ("UDP", "file of pino's JSON", "file of Metlog JSON")


def lines(count: int) -> tuple[list[bytes], list[bytes]]:
    """The same messages as pino writes them, and as Metlog JSON."""
    bits, start, pino, ours = random.Random(1).getrandbits, int(time.time()) - 3600, [], []
    for n in range(count):
        second, millisecond = divmod(start * 1000 + n * 3_600_000 // count, 1000)
        text, origin = f"order {bits(24)} was paid in {bits(9)} ms", {"pid": 1000 + bits(3), "hostname": "web-1"}
        fields = {"user": bits(16), "path": f"/api/items/{bits(17)}", "status": 200, "trace_id": f"{bits(128):032x}"}
        timestamp = f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(second))}.{millisecond:03}Z"
        envelope = {"type": "line", "logger": "app.log", "severity": 6, "timestamp": timestamp}
        pino.append(encode({"level": 30, "time": second * 1000 + millisecond, **origin, **fields, "msg": text}))
        ours.append(encode({**envelope, **origin, "payload": text, "fields": fields}))
    return pino, ours


def encode(message: dict[str, Any]) -> bytes:
    return json.dumps(message, separators=(",", ":")).encode() + b"\n"


def run(binary: str, directory: Path, messages: list[bytes], by_udp: bool) -> tuple[float, int]:
    """Returns the listener's CPU seconds and peak MiB."""
    files = "" if by_udp else f'files = [{{paths = ["{directory}/*.log"]}}]\n'
    logs = directory / "server"
    logs.mkdir()
    metlog = Metlog(binary, logs, listener=files, roll="5s", flush="10s")

    def wait_for(count: int) -> None:
        until(f"{count} are received", lambda: metlog.ledger()["received"] == count, 300)

    try:
        pid = metlog.process.pid
        before = cpu(pid)
        if by_udp:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as to:
                to.connect(("127.0.0.1", metlog.metlog))
                for sent, message in enumerate(messages):
                    if sent % BURST == 0:
                        wait_for(sent)
                    to.send(message)
        else:
            (directory / "new").write_bytes(b"".join(messages))
            (directory / "new").rename(directory / "app.log")
        wait_for(len(messages))
        all_stored(metlog)
        assert metlog.ledger()["stored"] == len(messages)
        return cpu(pid) - before, peak_mib(pid)
    finally:
        metlog.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--messages", type=int, default=1_000_000)
    parser.add_argument("--turns", type=int, default=3)
    options = parser.parse_args()
    pino, ours = lines(options.messages)
    runs: dict[str, list[tuple[float, int]]] = {name: [] for name in INPUTS}
    for _ in range(options.turns):
        for name, messages in zip(INPUTS, (ours, pino, ours), strict=True):
            with tempfile.TemporaryDirectory() as directory:
                runs[name].append(run(options.binary, Path(directory), messages, name == "UDP"))
    rates = {name: options.messages / statistics.median(turn[0] for turn in turns) for name, turns in runs.items()}
    print("| input | messages per CPU second, median | cost | peak MiB |\n|---|---|---|---|")
    for name, rate in rates.items():
        print(f"| {name} | {rate:,.0f} | {rates['UDP'] / rate:.2f} | {max(turn[1] for turn in runs[name])} |")


if __name__ == "__main__":
    main()
