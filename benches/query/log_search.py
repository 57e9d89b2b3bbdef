"""What the benchmarks of log search share: their lines, and VictoriaLogs."""

import functools
import json
import random
import re
import sys
import urllib.parse
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from remote_write import server

# By logger. A word is one of `NOUNS`, and each number is drawn anew.
LINES = {
    "gateway": [
        '{ip} - - "GET /v2/{noun}/{n} HTTP/1.1" 200 {n} "-" "Mozilla/5.0 (X11; Linux x86_64)" upstream_time=0.{n}',
        "upstream timeout while reading the response header for /v2/{noun}/{n}, client {ip}, upstream {ip}:8080",
        "connect() to {ip}:8080 failed with error 111 (connection refused), trying the next server of pool {noun}",
    ],
    "storage": [
        "Replicated block {noun}_{n}{n} of {n} bytes from /{ip}:50010 to /{ip}:50010 in {n} ms, 3 replicas are live",
        "Waited {n} ms for the lock on partition {noun}-{n}, held by transaction {n}{n} of worker thread pool-{n}",
        "Checksum error in segment /var/lib/storage/{noun}/{n}.log at offset {n}; repairing it from replica {ip}",
    ],
    "auth": [
        "Accepted a public key for user {noun}{n} from {ip} port {n}; the session expires in 3600 seconds",
        "Rejected the password of user {noun}{n} from {ip} port {n}: disconnecting after too many attempts",
    ],
    "worker": [
        "Job export_{noun} (attempt 1 of 5, queue default, priority normal) finished {n} items in {n} ms on node {ip}",
        "Cache miss for key {noun}:{n}:profile; loaded {n} bytes from the primary database at {ip} for 300 s",
    ],
}
NOUNS = ["account", "basket", "comment", "device", "feed", "invoice", "order", "payment", "quota", "report", "session"]
CHOICES = {
    "ip": [f"10.0.{net}.{host}" for net in range(4) for host in range(32)],
    "noun": NOUNS,
    "n": [str(number) for number in range(1_024)],
}

Row = dict[str, Any]


class Query(NamedTuple):
    sql: str
    logsql: str


@functools.cache
def template(line: str) -> tuple[str, list[list[str]]]:
    """A line as a format, and the choices for each of its places."""
    place = re.compile(r"\{(\w+)\}")
    return place.sub("%s", line), [CHOICES[name] for name in place.findall(line)]


def generated_line(logger: str) -> str:
    text, places = template(random.choice(LINES[logger]))
    return text % tuple([choices[int(random.random() * len(choices))] for choices in places])


def line_sources(directory: Path | None) -> dict[str, Callable[[], str]]:
    """For each logger, a function that gives a random line: a generated one, or one of a `*.log` in `directory`."""
    if directory is None:
        return {logger: functools.partial(generated_line, logger) for logger in LINES}
    sources: dict[str, Callable[[], str]] = {}
    for file in sorted(directory.rglob("*.log")):
        if lines := [line for line in file.read_text(errors="replace").splitlines() if line.strip()]:
            sources[re.sub(r"\W", "_", file.stem)] = functools.partial(random.choice, lines)
    return sources or sys.exit(f"{directory} has no *.log file with lines")


def post(url: str, body: bytes, content_type: str = "application/x-ndjson") -> bytes:
    request = urllib.request.Request(url, body, {"Content-Type": content_type})
    with urllib.request.urlopen(request, timeout=120) as response:
        return bytes(response.read())


def json_lines(body: bytes) -> list[Row]:
    return [json.loads(line) for line in body.splitlines()]


def size(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file())


def victoria_logs(binary: str, directory: Path) -> Any:
    """Runs it in a `with` statement, which yields its process, with `url`."""
    return server([binary, f"-storageDataPath={directory}"], "-httpListenAddr", "/health")


def logsql(url: str, query: str) -> list[Row]:
    form = urllib.parse.urlencode({"query": query}).encode()
    return json_lines(post(f"{url}/select/logsql/query", form, "application/x-www-form-urlencoded"))
