#!/usr/bin/env python3
"""Syslog messages per CPU second: of metlog, into its journal and Parquet, from one TCP connection and from a followed
file, and of rsyslog, from such a connection into a plain file. All get the same bytes, in turns, and must store every
message. metlog also runs with one privacy rule."""

import argparse
import functools
import json
import random
import socket
import statistics
import tempfile
import time
from pathlib import Path

from metlog_process import Metlog, all_stored, free_port, until
from otlp_bench import cpu, peak_mib
from rsyslog import rsyslog

PROTOCOLS = ("RFC 3164", "RFC 5424", "RFC 5424 with JSON")
PRIVACY_RULE = '[[privacy.rules]]\nfields = "client"\naction = "mask"\n'
LAST = b"<13>Jan  1 00:00:00 host bench: the last message\n"


def stream(protocol: str, count: int) -> bytes:
    """Lines of three programs on twenty hosts, during the last hour."""
    bits, start, lines = random.Random(1).getrandbits, time.time() - 3600, []
    for n in range(count - 1):
        address = f"10.{bits(2)}.{bits(8)}.{bits(8)}"
        application, text = (
            ("sshd", f"Accepted publickey for user{bits(7)} from {address} port {bits(16)} ssh2"),
            ("nginx", f'{address} "GET /api/items/{bits(17)} HTTP/1.1" 200 {bits(14)} "Mozilla/5.0 (X11; Linux)"'),
            ("shop", f"order {bits(24)} was paid in {bits(9)} ms, request={bits(64):016x}"),
        )[bits(8) % 3]
        if protocol.endswith("JSON"):
            text = json.dumps({"level": "info", "msg": text, "client": address, "ms": bits(9)})
        at, host, pid = start + n * 3600 / count, f"web-{bits(8) % 20}", 1000 + bits(5)
        if protocol == "RFC 3164":
            lines.append(f"<30>{time.ctime(at)[4:19]} {host} {application}[{pid}]: {text}\n")
        else:
            written = f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(at))}.{int(at % 1 * 1e6):06}Z"
            lines.append(f"<30>1 {written} {host} {application} {pid} - - {text}\n")
    return "".join(lines).encode() + LAST


def send(port: int, data: bytes) -> None:
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(data)


def run_metlog(
    binary: str, is_file: bool, rules: str, directory: Path, data: bytes, count: int
) -> tuple[float, int, int]:
    """Returns CPU seconds, peak MiB and stored bytes."""
    port = free_port()
    inputs = f'syslog_tcp = "127.0.0.1:{port}"\nfiles = [{{paths = ["{directory}/syslog"]}}]\n'
    if is_file:
        (directory / "next").write_bytes(data)
    metlog = Metlog(binary, directory, listener=inputs, extra=rules, roll="5s", flush="10s")
    try:
        pid = metlog.process.pid
        before = cpu(pid)
        if is_file:
            (directory / "next").rename(directory / "syslog")
        else:
            send(port, data)
        until("all are received", lambda: metlog.ledger()["received"] == count, 300)
        all_stored(metlog)
        seconds = cpu(pid) - before
        assert metlog.ledger()["stored"] == count
        return seconds, peak_mib(pid), sum(file.stat().st_size for file in directory.glob("warehouse/**/*.parquet"))
    finally:
        metlog.kill()


def run_rsyslog(directory: Path, data: bytes, count: int) -> tuple[float, int, int]:
    """The same, with rsyslog's default file format."""
    port, file = free_port(), directory / "messages"
    file.touch()

    def is_written() -> bool:
        with file.open("rb") as written:
            written.seek(max(0, file.stat().st_size - (1 << 20)))
            return b"the last message" in written.read() and file.read_bytes().count(b"\n") == count

    with rsyslog(directory, port, f'action(type="omfile" file="{file}")') as process:
        before = cpu(process.pid)
        send(port, data)
        until("all are written", is_written, 300)
        return cpu(process.pid) - before, peak_mib(process.pid), file.stat().st_size


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--messages", type=int, default=2_000_000)
    parser.add_argument("--turns", type=int, default=3)
    options = parser.parse_args()
    count = options.messages
    programs = {
        f"metlog, {route}{suffix}": functools.partial(run_metlog, options.binary, route == "file", rules)
        for suffix, rules in [("", ""), (", one rule", PRIVACY_RULE)]
        for route in ["socket", "file"]
    }
    programs["rsyslog"] = functools.partial(run_rsyslog)
    print("| input | program | messages per CPU second, median | against rsyslog | peak MiB | bytes per message |")
    print("|---|---|---|---|---|---|")
    for protocol in PROTOCOLS:
        data = stream(protocol, count)
        runs: dict[str, list[tuple[float, int, int]]] = {name: [] for name in programs}
        for _ in range(options.turns):
            for name, program in programs.items():
                with tempfile.TemporaryDirectory() as directory:
                    runs[name].append(program(Path(directory), data, count))
        rates = {name: count / statistics.median(run[0] for run in turns) for name, turns in runs.items()}
        for name, turns in runs.items():
            rate, peak, stored = rates[name], max(run[1] for run in turns), turns[0][2] / count
            cells = f"{rate:,.0f} | {rate / rates['rsyslog']:.2f} | {peak} | {stored:.1f}"
            print(f"| {protocol}, {len(data) / count:.0f} bytes | {name} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
