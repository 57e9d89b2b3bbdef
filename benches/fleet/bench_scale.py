"""What queries cost in the warehouse of a large fleet, in CPU time, memory and requests to a mock of S3 on loopback.

Each figure is of a new `metlog serve` with empty caches. Days and months are measured after a compactor's pass.
"""

import argparse
import contextlib
import json
import os
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from attack import family, status_kib
from metlog_process import until
from process_cost import cpu_seconds
from scale_bucket import LargeBucket
from scale_history import HOSTS_AN_OBJECT, ROWS, open_hour, sealed_days
from stub_store import RemoteMetlog
from wire import wire_datagram

PATIENCE_SECONDS = 1_800
NEWEST = "select timestamp, payload from messages order by timestamp desc limit 100"
# Yesterday's last hour may not be closed yet.
LAST_DAY = int(time.time()) // 86400 - 2
MONTH = range(LAST_DAY - 29, LAST_DAY + 1)


def peak_mebibytes(pid: int) -> float:
    """Of the largest among a process and its descendants."""
    return float(max(status_kib(member, "VmHWM:") for member in family(pid))) / 1024


def print_row(title: str, seconds: float, peak: float, requests: Counter[str]) -> None:
    print(f"| {title} | {seconds:.2f} | {peak:.0f} | {requests['LIST']:,} | {requests['GET']:,} |", flush=True)


@dataclass
class Fleet:
    binary: str
    hosts: int
    objects_an_hour: int
    bucket: LargeBucket

    @contextlib.contextmanager
    def server(self, compactor: str = "none", settings: str = "") -> Iterator[RemoteMetlog]:
        extra = 'time_max = "20m"\nstore_wait = "2m"\n'
        extra += f'[warehouse]\ncompactor = "{compactor}"\ninterval = "10s"\nreplace_after = "never"\n'
        store = self.bucket.url, self.bucket.options()
        with (
            tempfile.TemporaryDirectory() as folder,
            RemoteMetlog(self.binary, folder, *store, command="serve", extra=extra + settings) as server,
        ):
            yield server
            server.stop()

    @contextlib.contextmanager
    def measured(self, title: str, settings: str = "") -> Iterator[RemoteMetlog]:
        """Prints a row with what a new server spends within the `with` statement."""
        with self.server(settings=settings) as server:
            pid = server.process.pid
            earlier_requests, earlier_seconds = self.bucket.counts.copy(), cpu_seconds(pid)
            yield server
            requests, seconds = self.bucket.counts - earlier_requests, cpu_seconds(pid) - earlier_seconds
            print_row(title, seconds, peak_mebibytes(pid), requests)

    def query(self, title: str, sql: str, count: int | None = None) -> None:
        with self.measured(title) as server:
            rows = server.sql(sql, PATIENCE_SECONDS)
        assert count is None or rows == [{"n": count}], f"{title}: {rows}, not {count}"

    def logs_page(self, title: str, days: range, count: int) -> None:
        """The range begins within an hour, as one that ends now does."""
        with self.measured(title) as server:
            load_logs(server, f"from={days.start * 86400 + 600}&to={days.stop * 86400}", count)

    def compact(self) -> None:
        with self.server() as server:
            _, output = server.run("compact")
        assert self.bucket.keys("warehouse/catalog/status"), output


def load_logs(server: RemoteMetlog, parameters: str, count: int) -> None:
    url = f"http://127.0.0.1:{server.http}/messages?{parameters}"
    page = urllib.request.urlopen(url, timeout=PATIENCE_SECONDS).read().decode()
    assert f"{count:,} messages" in page and 'class="fault"' not in page, f"the Logs page lacks {count:,} messages"


def count_between(start: int, end: int) -> str:
    first, last = (time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at)) for at in (start, end))
    return f"select count(*) as n from messages where timestamp >= '{first}' and timestamp < '{last}'"


def hour(fleet: Fleet) -> None:
    end = int(time.time()) // 3600 * 3600
    fleet.bucket.add(open_hour(end // 3600 - 1, fleet.hosts))
    count = count_between(end - 300, end)
    fleet.query(f"an open hour of {fleet.hosts:,} hosts: plan a count of five minutes", f"explain {count}")
    fleet.query("run that count", count, 5 * fleet.hosts * ROWS // HOSTS_AN_OBJECT)


def day(fleet: Fleet) -> None:
    start, objects = LAST_DAY * 86400, 24 * fleet.objects_an_hour
    fleet.bucket.add(sealed_days(MONTH[-1:], fleet.objects_an_hour))
    fleet.compact()
    count = count_between(start, start + 86400)
    fleet.query(f"a day of {objects:,} objects: count it", count, objects * ROWS)
    fleet.query("count its errors", f"{count} and severity <= 3", objects * ROWS // 10)
    fleet.query("search five empty minutes", f"{count_between(start + 300, start + 600)} and payload like '%page%'", 0)
    fleet.query("the newest 100", NEWEST)


def month(fleet: Fleet) -> None:
    fleet.bucket.add(sealed_days(MONTH, fleet.objects_an_hour))
    # A complete pass would read every footer. One in the background has split the manifests when it comes to export.
    with fleet.server(compactor="serve"):
        until("the manifests are split", lambda: fleet.bucket.counts["export"], PATIENCE_SECONDS)
    objects = len(MONTH) * 24 * fleet.objects_an_hour
    count = count_between(MONTH.start * 86400, MONTH.stop * 86400)
    fleet.query(f"a month of {objects:,} objects: count it", count, objects * ROWS)


def compactor(fleet: Fleet) -> None:
    """The first pass over a month, with its export. The compactor's process may end, so its peak is polled."""
    fleet.bucket.allows_export = True
    fleet.bucket.add(sealed_days(MONTH, fleet.objects_an_hour))
    with fleet.server(compactor="serve") as server:
        pid = server.process.pid
        peaks = []

        def has_passed() -> bool:
            time.sleep(1)
            peaks.append(peak_mebibytes(pid))
            return "warehouse/catalog/status.json" in fleet.bucket.objects

        until("the first pass has ended", has_passed, PATIENCE_SECONDS)
        assert fleet.bucket.keys("warehouse/iceberg/messages"), server.log()
        title = f"the compactor's first pass over {len(MONTH) * 24 * fleet.objects_an_hour:,} objects"
        print_row(title, cpu_seconds(pid), max(peaks), fleet.bucket.counts)


def logs(fleet: Fleet) -> None:
    """Tallying opens every object, so this month is smaller."""
    objects_an_hour = 21
    fleet.bucket.add(sealed_days(MONTH, objects_an_hour))
    fleet.compact()
    objects = len(MONTH) * 24 * objects_an_hour
    fleet.logs_page(f"a month of {objects:,} objects: the Logs page", MONTH, (objects - objects_an_hour // 3) * ROWS)


def bytes_written(process: RemoteMetlog) -> int:
    counts = dict(line.split(": ") for line in Path(f"/proc/{process.process.pid}/io").read_text().splitlines())
    return int(counts["wchar"])


def fill(listener: RemoteMetlog, rows: int) -> None:
    messages = [("log", ["shop"], f"order {number} paid", {"user": str(number)}) for number in range(100)]
    for sequence in range(rows // len(messages)):
        datagram = wire_datagram(1, sequence, time.time_ns() // 1000, 1, "host", "shop", messages)
        listener.send(listener.metlog, [datagram])
    until("the rows arrive", lambda: listener.ledger()["received"] == rows)


@contextlib.contextmanager
def sent_by(peers: list[RemoteMetlog], fleet: Fleet, title: str) -> Iterator[RemoteMetlog]:
    """Like `Fleet.measured`, with another row for what the peers send."""
    with fleet.measured(title, '[fleet]\ntimeout = "60s"\n') as server:
        before = sum(map(bytes_written, peers))
        yield server
        sent = sum(map(bytes_written, peers)) - before
    print(f"| for that, they send {sent / 1e6:.1f} MB | | | | |")


def listeners(fleet: Fleet) -> None:
    store = fleet.bucket.url, fleet.bucket.options()
    options = {"command": "listen", "roll": "1h", "extra": '[warehouse]\ncompactor = "none"\n'}
    with contextlib.ExitStack() as stack:
        peers = []
        for number in range(50):
            folder = stack.enter_context(tempfile.TemporaryDirectory())
            peers.append(stack.enter_context(RemoteMetlog(fleet.binary, folder, *store, name=f"h{number}", **options)))
            fill(peers[-1], 10_000)
        with sent_by(peers, fleet, "50 listeners with 10,000 unstored rows each: the newest 100") as server:
            assert len(server.sql("select * from messages order by timestamp desc limit 100")) == 100
        with sent_by(peers, fleet, "their Logs page") as server:
            load_logs(server, "", len(peers) * 10_000)


def rules(fleet: Fleet) -> None:
    count = 200
    originals = open_hour(int(time.time()) // 3600 - 1, 100)
    fleet.bucket.add({key: found for key, found in originals.items() if key.startswith("messages/")})
    fleet.compact()
    search = "select count(*) from messages where timestamp >= :from and timestamp < :to and payload like"
    alert = '[alert]\nthreshold = 0\nevery = "1h"\nwindow = "2h"'
    with tempfile.TemporaryDirectory() as parent:
        drafts, reports = Path(parent, "drafts"), Path(parent, "reports")
        drafts.mkdir()
        reports.mkdir()
        for number in range(count):
            (drafts / f"{number}.toml").write_text(f"sql = \"{search} '%refused {number}%'\"\n{alert}")
        settings = f'[web]\nreports = "{reports}"\n'
        with fleet.measured(f"a round of {count} rules over an hour of 100 hosts", settings) as server:
            drafts.rename(reports)

            def is_done() -> bool:
                time.sleep(1)
                states = json.loads(server.get("/api/alerts"))["rules"]
                return len([state for state in states if state["evaluated"] and not state["error"]]) >= count

            until("each rule is evaluated", is_done, 300)


PARTS = {part.__name__: part for part in (hour, day, month, compactor, logs, listeners, rules)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--hosts", type=int, default=1_000, help="of the open hour; a multiple of 10")
    parser.add_argument("--objects", type=int, default=210, help="of each sealed hour; a busy host leaves about six")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    options = parser.parse_args()
    print("| | CPU s | MiB | LIST | GET |\n|---|---|---|---|---|")
    for name in options.parts:
        with LargeBucket() as bucket:
            PARTS[name](Fleet(options.binary, options.hosts, options.objects, bucket))


if __name__ == "__main__":
    main()
