#!/usr/bin/env python3
"""What a listener costs its host: idle, under a steady load, and flooded within the lowest memory limit."""

import argparse
import os
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import floods
import span_floods
from attack import family, status_kib
from metlog_process import TRACE_ADDRESSES, free_port

PER_SECOND = 2_000
STEPS_PER_SECOND = 10
IDLE_SECONDS = 20
FLOOD_SECONDS = 5


def mebibytes(pid: int) -> float:
    """The proportional set size of a process and its children."""
    return float(sum(status_kib(member, "Pss:", "smaps_rollup") for member in family(pid))) / 1024


def cpu_seconds(pid: int) -> float:
    """Of a process, its living children and those that it has waited for."""
    # This is `clock_getcpuclockid`, which Python lacks. Ticks are too coarse for an idle process.
    living = sum(time.clock_gettime(~member << 3 | 2) for member in family(pid))
    ticks = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[13:15]
    return float(living + sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"))


def steady(binary: str, directory: Path, seconds: int) -> str:
    """Default settings, but for the ports."""
    statsd, http = free_port(socket.SOCK_DGRAM), free_port()
    closed = "".join(f'{key} = ""\n' for key in TRACE_ADDRESSES)
    (directory / "metlog.toml").write_text(
        f'data = "{directory}/data"\n[listener]\nmetlog = "127.0.0.1:{free_port(socket.SOCK_DGRAM)}"\n{closed}'
        f'statsd = "127.0.0.1:{statsd}"\nfiles = [{{paths = ["{directory}/app.log"]}}]\n'
        f'[query]\nlisten = "127.0.0.1:{http}"\n'
    )
    command = [binary, "listen", "--config", str(directory / "metlog.toml")]
    with (
        open(directory / "app.log", "ab", buffering=0) as log,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender,
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process,
    ):
        try:
            time.sleep(8)
            idle, before = mebibytes(process.pid), cpu_seconds(process.pid)
            time.sleep(IDLE_SECONDS)
            rested, peak, began = cpu_seconds(process.pid), 0.0, time.monotonic()
            for step in range(seconds * STEPS_PER_SECOND):
                log.write(floods.json_lines(PER_SECOND // STEPS_PER_SECOND))
                for _ in range(PER_SECOND // STEPS_PER_SECOND // 20):
                    sender.sendto(floods.statsd_lines(20), ("127.0.0.1", statsd))
                peak = max(peak, mebibytes(process.pid))
                time.sleep(max(0, began + (step + 1) / STEPS_PER_SECOND - time.monotonic()))
            busy = (cpu_seconds(process.pid) - rested) / seconds
        finally:
            process.kill()
    return f"| {Path(binary).name} | {idle:.0f} | {(rested - before) / IDLE_SECONDS:.2%} | {peak:.0f} | {busy:.1%} |"


def rate(binary: str, flood: floods.Flood, is_small: bool) -> float:
    with floods.flooded(binary, is_small) as metlog:
        began = time.monotonic()
        flood(metlog, began + FLOOD_SECONDS)
        ledger = metlog.ledger()
        return float(ledger["received"] - ledger["dropped"] - ledger["rejected"]) / (time.monotonic() - began)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--seconds", type=int, default=150, help="of the steady load; 0 leaves it out")
    options = parser.parse_args()
    agent = Path(options.binary).with_name("metlog-agent")
    print("| program | idle MiB | idle CPU | peak MiB | CPU |\n|---|---|---|---|---|")
    for binary in (options.binary, str(agent)) if options.seconds else ():
        with tempfile.TemporaryDirectory() as directory:
            print(steady(binary, Path(directory), options.seconds), flush=True)
    print("\n| flood | accepted per second | with 64 MiB | ratio |\n|---|---|---|---|")
    for flood in floods.FLOODS + span_floods.FLOODS:
        usual, small = (rate(options.binary, flood, is_small) for is_small in (False, True))
        print(f"| {flood.__name__} | {usual:,.0f} | {small:,.0f} | {small / usual:.2f} |", flush=True)


if __name__ == "__main__":
    main()
