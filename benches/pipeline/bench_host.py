#!/usr/bin/env python3
"""What a listener costs its host: idle, under a steady load, and flooded within the lowest memory limit."""

import argparse
import hashlib
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import floods
import span_floods
from http_stub import Stub
from metlog_process import TRACE_ADDRESSES, command_line, free_port
from process_cost import cpu_seconds, mebibytes, private_mebibytes
from remote_write import server

PER_SECOND = 2_000
STEPS_PER_SECOND = 10
# The compactor starts after 20 s.
START_SECONDS = 30
IDLE_SECONDS = 20
FLOOD_SECONDS = 5


def metlog_command(binary: str, directory: Path, statsd: int) -> list[str]:
    """Default settings, but for the ports."""
    closed = "".join(f'{key} = ""\n' for key in TRACE_ADDRESSES)
    (directory / "metlog.toml").write_text(
        f'data = "{directory}/data"\n[listener]\nmetlog = "127.0.0.1:{free_port(socket.SOCK_DGRAM)}"\n{closed}'
        f'statsd = "127.0.0.1:{statsd}"\nfiles = [{{paths = ["{directory}/app.log"]}}]\n'
        f'[query]\nlisten = "127.0.0.1:{free_port()}"\n'
    )
    return list(command_line(binary, "listen", directory / "metlog.toml"))


def fluent_bit_command(binary: str, directory: Path, port: int) -> list[str]:
    """It parses the lines, keeps its position on disk, and posts them gzipped."""
    (directory / "parsers.conf").write_text("[PARSER]\n  Name json\n  Format json\n")
    (directory / "main.conf").write_text(
        f"[SERVICE]\n  Parsers_File {directory}/parsers.conf\n"
        f"[INPUT]\n  Name tail\n  Path {directory}/app.log\n  Parser json\n  DB {directory}/tail.db\n"
        f"[OUTPUT]\n  Name http\n  Match *\n  Host 127.0.0.1\n  Port {port}\n  Format json_lines\n  Compress gzip\n"
    )
    return [binary, "--config", str(directory / "main.conf")]


def steady(command: list[str], directory: Path, statsd: int, seconds: int) -> str:
    with (
        open(directory / "app.log", "ab", buffering=0) as log,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender,
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process,
    ):
        try:
            time.sleep(START_SECONDS)
            idle, before = mebibytes(process.pid), cpu_seconds(process.pid)
            idle_private, peak_private = private_mebibytes(process.pid), 0.0
            time.sleep(IDLE_SECONDS)
            rested, peak, began = cpu_seconds(process.pid), 0.0, time.monotonic()
            for step in range(seconds * STEPS_PER_SECOND):
                log.write(floods.json_lines(PER_SECOND // STEPS_PER_SECOND))
                for _ in range(PER_SECOND // STEPS_PER_SECOND // 20):
                    sender.sendto(floods.statsd_lines(20), ("127.0.0.1", statsd))
                peak = max(peak, mebibytes(process.pid))
                peak_private = max(peak_private, private_mebibytes(process.pid))
                time.sleep(max(0, began + (step + 1) / STEPS_PER_SECOND - time.monotonic()))
            busy = (cpu_seconds(process.pid) - rested) / seconds
            assert process.poll() is None, f"{command} ended with {process.returncode}"
        finally:
            process.kill()
    at_rest = f"{idle:.0f} | {idle_private:.0f} | {(rested - before) / IDLE_SECONDS:.2%}"
    return f"| {Path(command[0]).name} | {at_rest} | {peak:.0f} | {peak_private:.0f} | {busy:.1%} |"


def forwarding(binary: str, agent: str, statsd: int, seconds: int) -> str:
    """The row of an agent that forwards to a gateway."""
    port, token = free_port(), secrets.token_hex(16)
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryDirectory() as gateway_directory:
        gateway_command = metlog_command(binary, Path(gateway_directory), free_port(socket.SOCK_DGRAM))
        config = Path(gateway_command[-1])
        entry = f'name = "hosts", sha256 = "{hashlib.sha256(token.encode()).hexdigest()}", hosts = ["*"]'
        keys = f'http = "127.0.0.1:{port}"\ngateway.tokens = [{{ {entry} }}]\n'
        config.write_text(config.read_text().replace("[listener]\n", f"[listener]\n{keys}"))
        command = metlog_command(agent, Path(directory), statsd)
        with open(command[-1], "a") as file:
            file.write(f'[sink.forward]\ngateways = ["http://127.0.0.1:{port}"]\ntoken = "{token}"\n')
        with subprocess.Popen(gateway_command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as gateway:
            try:
                row = steady(command, Path(directory), statsd, seconds)
            finally:
                gateway.kill()
        assert any(Path(gateway_directory).rglob("messages/**/*.parquet")), "the gateway has stored nothing"
    return row.replace(Path(agent).name, f"{Path(agent).name}, forwarding")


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
    parser.add_argument("--fluent-bit", metavar="FILE")
    options = parser.parse_args()
    statsd = free_port(socket.SOCK_DGRAM)
    agent = Path(options.binary).with_name("metlog-agent")
    print("| program | idle MiB | private | idle CPU | peak MiB | private | CPU |\n|---|---|---|---|---|---|---|")
    for binary in (options.binary, str(agent)) if options.seconds else ():
        with tempfile.TemporaryDirectory() as directory:
            command = metlog_command(binary, Path(directory), statsd)
            print(steady(command, Path(directory), statsd, options.seconds), flush=True)
    if options.seconds:
        print(forwarding(options.binary, str(agent), statsd, options.seconds), flush=True)
    if (exporter := shutil.which("prometheus-node-exporter")) and options.seconds:
        with tempfile.TemporaryDirectory() as directory, server([exporter], "--web.listen-address", "/metrics") as node:
            command = metlog_command(str(agent), Path(directory), statsd)
            with open(command[-1], "a") as config:
                config.write(f'[[listener.scrape]]\njob = "node"\ntargets = ["{node.url}"]\n')
            row = steady(command, Path(directory), statsd, options.seconds)
            print(row.replace(agent.name, f"{agent.name}, scraping node_exporter"), flush=True)
    if options.fluent_bit and options.seconds:
        with tempfile.TemporaryDirectory() as directory, Stub() as receiver:
            command = fluent_bit_command(options.fluent_bit, Path(directory), receiver.server_port)
            print(steady(command, Path(directory), statsd, options.seconds), flush=True)
            assert receiver.requests, "Fluent Bit has posted nothing"
    print("\n| flood | accepted per second | with 64 MiB | ratio |\n|---|---|---|---|")
    for flood in floods.FLOODS + span_floods.FLOODS:
        usual, small = (rate(options.binary, flood, is_small) for is_small in (False, True))
        print(f"| {flood.__name__} | {usual:,.0f} | {small:,.0f} | {small / usual:.2f} |", flush=True)


if __name__ == "__main__":
    main()
