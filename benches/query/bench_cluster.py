"""A search and a chart over many small objects on a slow mock of S3, on one server and on three.

Each figure is of new servers with empty caches. All servers share this machine, so they gain only where one waits for
the store.
"""

import argparse
import contextlib
import json
import os
import re
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "fleet"))

from http_stub import Request, Response
from metlog_process import until
from process_cost import cpu_seconds
from scale_bucket import LargeBucket
from scale_history import directory, messages
from stub_store import RemoteMetlog

DELAY_SECONDS = 0.2
PATIENCE_SECONDS = 1_800
ROWS_AN_OBJECT = 3
HOUR = int(time.time()) // 3600 - 3
SETTINGS = (
    'time_max = "30m"\nstore_wait = "2m"\n[warehouse]\ncompactor = "none"\n'
    '[fleet]\ntoken = "the-token-of-this-benchmark"\nnetworks = ["127.0.0.1"]\n'
)


class SlowBucket(LargeBucket):  # type: ignore[misc]
    """A server's access key is its name. `reads` counts the requests for objects of `messages`, by server."""

    request_queue_size = 1024

    def __init__(self) -> None:
        super().__init__()
        self.reads: Counter[str] = Counter()

    def dispatch(self, request: Request) -> Response:
        if "/messages/" in request.path:
            with self.lock:
                self.reads.update(re.findall(r"Credential=([^/]+)/", request.headers["Authorization"]))
        time.sleep(DELAY_SECONDS)
        return super().dispatch(request)


@dataclass
class Query:
    title: str
    sql: str
    rows: list[dict[str, object]]


@dataclass
class Cost:
    seconds: float
    cpu_seconds: list[float]
    reads: list[int]


def fill(bucket: SlowBucket, objects: int) -> None:
    """Each host leaves one object a minute."""
    minutes = [messages(HOUR * 60 + minute, ROWS_AN_OBJECT) for minute in range(60)]
    keys = (f"{directory(HOUR)}/host{at // 60:04}-{at % 60 + 1:012}.parquet" for at in range(objects))
    bucket.add({key: minutes[at % 60] for at, key in enumerate(keys)})


def queries(objects: int) -> list[Query]:
    start, end = (time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(hour * 3600)) for hour in (HOUR, HOUR + 1))
    rows = f"messages where timestamp >= '{start}' and timestamp < '{end}'"
    chart = f"select logger, count(*) as n, count(distinct fields['page']) as pages from {rows} group by 1 order by 1"
    return [
        Query("a search", f"select count(*) as n from {rows} and payload like '%ed page 1%'", [{"n": objects}]),
        Query("a chart", chart, [{"logger": f"service{at}", "n": objects, "pages": 1} for at in range(ROWS_AN_OBJECT)]),
    ]


def start_server(stack: contextlib.ExitStack, binary: str, bucket: SlowBucket, name: str, extra: str) -> RemoteMetlog:
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    options = bucket.options() | {"access_key_id": name}
    server = RemoteMetlog(binary, folder, bucket.url, options, command="serve", name=name, extra=extra)
    stack.enter_context(server)
    # A server that is killed would leave its announcement for the next measurement.
    stack.callback(server.stop)
    return server


def usable_servers(server: RemoteMetlog) -> int:
    return sum(not row["problem"] for row in json.loads(server.get("/api/fleet/servers"))["servers"])


def measure(binary: str, bucket: SlowBucket, count: int, query: Query) -> Cost:
    extra = f"distributed = true\n{SETTINGS}" if count > 1 else SETTINGS
    names = [f"server{at}" for at in range(count)]
    with contextlib.ExitStack() as stack:
        servers = [start_server(stack, binary, bucket, name, extra) for name in names]
        if count > 1:
            until("the servers know each other", lambda: all(usable_servers(it) == count for it in servers), 60)
        bucket.reads.clear()
        earlier = [cpu_seconds(server.process.pid) for server in servers]
        start = time.monotonic()
        rows = servers[0].sql(query.sql, PATIENCE_SECONDS)
        seconds = time.monotonic() - start
        spent = [cpu_seconds(server.process.pid) - before for server, before in zip(servers, earlier, strict=True)]
        assert rows == query.rows, f"{query.title}: {rows}, not {query.rows}"
        return Cost(seconds, spent, [bucket.reads[name] for name in names])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--objects", type=int, default=5_000)
    parser.add_argument("--turns", type=int, default=1)
    options = parser.parse_args()
    print("| | one server, s | three, s | speed-up | CPU s of one | CPU ratio | most reads | most CPU |")
    print("|---|---|---|---|---|---|---|---|")
    with SlowBucket() as bucket:
        fill(bucket, options.objects)
        for query in queries(options.objects) * options.turns:
            one = measure(options.binary, bucket, 1, query)
            three = measure(options.binary, bucket, 3, query)
            print(
                f"| {query.title} | {one.seconds:.1f} | {three.seconds:.1f} | {one.seconds / three.seconds:.2f} "
                f"| {sum(one.cpu_seconds):.1f} | {sum(three.cpu_seconds) / sum(one.cpu_seconds):.2f} "
                f"| {max(three.reads) / sum(three.reads):.0%} "
                f"| {max(three.cpu_seconds) / sum(three.cpu_seconds):.0%} |",
                flush=True,
            )


if __name__ == "__main__":
    main()
