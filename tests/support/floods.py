"""Floods of messages and metrics, and a listener in a memory cgroup to send them to."""

import contextlib
import http.client
import itertools
import json
import os
import random
import socket
import struct
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import clock
from metlog_process import Metlog, free_port
from remote_write import series, snappy
from wire import wire_datagram

CONNECTIONS = 3
BITS = random.Random(1).getrandbits
# Takes a listener and a deadline. Returns how many messages were acknowledged, which is 0 for a protocol that cannot.
Flood = Callable[["Flooded", float], int]


class Flooded(Metlog):
    """`metlog listen` with the inputs of all floods, and default limits."""

    def __init__(self, binary: str, directory: Path, group: Path | None, extra: str) -> None:
        tracers = ("otlp_http", "otlp_grpc", "jaeger_http", "jaeger_grpc", "zipkin", "scribe")
        self.ports = {key: free_port() for key in ("http", "statsd_tcp", "syslog_tcp", *tracers)}
        self.ports["jaeger_binary"] = free_port(socket.SOCK_DGRAM)
        keys = "".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in self.ports.items())
        keys += f'files = [{{paths = ["{directory}/*.txt"]}}]\n'

        def enter() -> None:
            if group:
                (group / "cgroup.procs").write_text(str(os.getpid()))

        super().__init__(binary, directory, extra, listener=keys, roll="5s", before_exec=enter, command="listen")


@contextlib.contextmanager
def memory_cgroup(mebibytes: int) -> Iterator[Path]:
    """Needs root."""
    is_v1 = Path("/sys/fs/cgroup/memory").is_dir()
    group = Path("/sys/fs/cgroup", "memory" if is_v1 else "", f"metlog-flood-{os.getpid()}")
    group.mkdir()
    try:
        (group / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(mebibytes << 20))
        yield group
    finally:
        group.rmdir()


@contextlib.contextmanager
def flooded(binary: str, is_small: bool) -> Iterator[Flooded]:
    """A small one has the lowest `limits.memory`, in a cgroup of 96 MiB."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        group = stack.enter_context(memory_cgroup(96)) if is_small else None
        limits = '[limits]\nmemory = "64MiB"\n' if is_small else '[warehouse]\ncompactor = "none"\n'
        metlog = Flooded(binary, directory, group, limits)
        stack.callback(metlog.kill)
        yield metlog


def text() -> str:
    return f"order {BITS(24)} of user {BITS(16)} was paid in {BITS(9)} ms, request={BITS(64):016x}"


def json_lines(count: int) -> bytes:
    rows = ({"type": "log", "payload": text(), "fields": {"trace_id": f"{BITS(128):032x}"}} for _ in range(count))
    return "".join(json.dumps(row) + "\n" for row in rows).encode()


def statsd_lines(count: int) -> bytes:
    return "".join(f"app.s{BITS(11)}:{BITS(9)}|{'c' if BITS(2) else 'ms'}\n" for _ in range(count)).encode()


def send(port: int, kind: int, piece: Callable[[int], bytes], deadline: float) -> int:
    with socket.socket(socket.AF_INET, kind) as sender:
        sender.connect(("127.0.0.1", port))
        for number in itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.count()):
            sender.sendall(piece(number))
    return 0


def in_parallel(client: Callable[[Iterator[int]], int]) -> int:
    """Runs a client for each connection, and adds up their results. They share the numbers of their requests."""
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        return sum(pool.map(client, [itertools.count()] * CONNECTIONS))


def post(port: int, path: str, headers: dict[str, str], body: Callable[[int], bytes], deadline: float) -> int:
    """Returns the number of accepted requests. It retries sooner than it is told to, as a flood would."""

    def client(numbers: Iterator[int]) -> int:
        accepted = 0
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            while time.monotonic() < deadline:
                try:
                    connection.request("POST", path, body(next(numbers)), headers)
                    response = connection.getresponse()
                except (BrokenPipeError, ConnectionResetError):
                    # It was refused before its body was read.
                    connection.close()
                    continue
                reply = response.read()
                assert response.status in (200, 202, 204, 429, 503), (response.status, reply)
                accepted += response.status < 300
                time.sleep(0 if response.status < 300 else 0.01)
        return accepted

    return in_parallel(client)


def wire(metlog: Flooded, deadline: float) -> int:
    messages = [("log", ["a", "b"], text(), {}) for _ in range(100)]
    datagram = wire_datagram(1, 0, clock.now_ns() // 1000, 1, "host", "udp", messages)
    return send(
        metlog.metlog, socket.SOCK_DGRAM, lambda n: datagram[:15] + struct.pack("<Q", n) + datagram[23:], deadline
    )


def statsd(metlog: Flooded, deadline: float) -> int:
    pieces = [statsd_lines(500) for _ in range(20)]
    return send(metlog.statsd, socket.SOCK_DGRAM, lambda n: pieces[n % 20], deadline)


def statsd_tcp(metlog: Flooded, deadline: float) -> int:
    lines = statsd_lines(10_000)
    return send(metlog.ports["statsd_tcp"], socket.SOCK_STREAM, lambda _: lines, deadline)


def syslog(metlog: Flooded, deadline: float) -> int:
    lines = "".join(f"<14>1 - host syslog - - - {text()}\n" for _ in range(2_000)).encode()
    return send(metlog.ports["syslog_tcp"], socket.SOCK_STREAM, lambda _: lines, deadline)


def file(metlog: Flooded, deadline: float) -> int:
    lines, before, written = json_lines(20_000), metlog.ledger()["received"], 0
    with open(metlog.folder / "app.txt", "ab") as log:
        while time.monotonic() < deadline:
            # Far enough ahead that the listener never rests.
            if written - (metlog.ledger()["received"] - before) < 300_000:
                written += 20_000 * log.write(lines) // len(lines)
            else:
                time.sleep(0.05)
    return 0


def messages(metlog: Flooded, deadline: float) -> int:
    lines = json_lines(5_000).replace(b'"log"', b'"acknowledged"')
    return 5_000 * post(metlog.ports["http"], "/api/messages", {}, lambda _: lines, deadline)


def loki(metlog: Flooded, deadline: float) -> int:
    stream = {"stream": {"app": "loki"}, "values": [[str(clock.now_ns()), text()] for _ in range(5_000)]}
    body, headers = json.dumps({"streams": [stream]}).encode(), {"Content-Type": "application/json"}

    def distinct(number: int) -> bytes:
        """An identical request would be taken for a retry."""
        return b'{"request": %d, %s' % (number, body[1:])

    return 5_000 * post(metlog.ports["http"], "/loki/api/v1/push", headers, distinct, deadline)


def bulk(metlog: Flooded, deadline: float) -> int:
    body = "".join('{"create":{}}\n' + json.dumps({"message": text()}) + "\n" for _ in range(5_000)).encode()
    headers = {"Content-Type": "application/x-ndjson"}
    return 5_000 * post(metlog.ports["http"], "/elasticsearch/bulk/_bulk", headers, lambda _: body, deadline)


def samples(metlog: Flooded, deadline: float) -> int:
    now = int(clock.now())
    scrape = b"".join(
        series(f"m{n % 50}", [(now, BITS(20))], job="flood", instance=f"h{n // 50}") for n in range(1_999)
    )

    def body(number: int) -> bytes:
        # One sample differs, or it would be taken for a retry.
        return snappy(scrape + series("request", [(now, number)]))

    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    return 2_000 * post(metlog.ports["http"], "/api/v1/write", headers, body, deadline)


FLOODS: list[Flood] = [wire, statsd, statsd_tcp, syslog, messages, loki, bulk, samples, file]
