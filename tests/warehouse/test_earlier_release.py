"""What 83ebce5d has stored opens whole.

That release keeps search indexes beside merged objects, and their rows in the order of time. The fixture is the
warehouse that `fill` leaves with it; to make it again, run this file with that binary and the archive's name.
"""

import json
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import duckdb
import pyarrow.parquet
import requests
from metlog_process import Metlog, free_port

RELEASE = "83ebce5d"
NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'
TEN_O_CLOCK = 1_798_365_600


def request_id(number):
    return f"{number * 0x9E3779B97F4A7C15 % 2**64:016x}"


def message(number, hour):
    return {
        "type": "log",
        "logger": ["shop", "mail", "db"][number % 3],
        "timestamp": f"2026-12-27T{hour}:{number // 60 % 60:02}:{number % 60:02}Z",
        "payload": f"order {number} {'failed' if number % 10 == 0 else 'paid'} request={request_id(number)}",
        "fields": {"user": f"u{number % 20}", "n": str(number)},
    }


def span(number):
    start = (TEN_O_CLOCK + number % 3_000) * 10**6
    ids = {"traceId": f"{number // 2 + 1:032x}", "id": f"{number + 1:016x}"}
    return ids | {"name": "get", "timestamp": start, "duration": 5, "tags": {"user": f"u{number % 20}"}}


class Site:
    """A warehouse, and what has been stored in it."""

    def __init__(self, folder, numbers=(), spans=0):
        self.folder = Path(folder)
        self.warehouse = self.folder / "warehouse"
        self.numbers = set(numbers)
        self.spans = spans

    def store(self, binary, name, hour, numbers, spans=0):
        """Has a listener store one segment."""
        http = free_port()
        zipkin = free_port()
        (self.folder / name).mkdir(exist_ok=True)
        inputs = f'http = "127.0.0.1:{http}"\nzipkin = "127.0.0.1:{zipkin}"\n'
        options = {"name": name, "roll": "1h", "listener": inputs, "extra": NO_COMPACTOR, "warehouse": self.warehouse}
        metlog = Metlog(binary, self.folder / name, **options)
        try:
            for start in range(0, len(numbers), 2_000):
                body = "\n".join(json.dumps(message(number, hour)) for number in numbers[start : start + 2_000])
                requests.post(f"http://127.0.0.1:{http}/api/messages", body, timeout=120).raise_for_status()
            if spans:
                body = [span(number) for number in range(self.spans, self.spans + spans)]
                requests.post(f"http://127.0.0.1:{zipkin}/api/v2/spans", json=body, timeout=120).raise_for_status()
            metlog.stop(300)
        finally:
            metlog.kill()
        self.numbers |= set(numbers)
        self.spans += spans

    def run(self, binary, *arguments):
        command = [binary, *arguments, "--warehouse", self.warehouse]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def erase(self, binary, number):
        self.run(binary, "delete", "--table", "messages", "--where", f"fields['n'] = '{number}'", "--yes")
        self.numbers.remove(number)

    def check(self, binary):
        numbers = self.numbers
        last = max(numbers)
        expected = {
            "count(*) from messages": len(numbers),
            "sum(cast(fields['n'] as bigint)) from messages": sum(numbers),
            f"count(*) from messages where payload like '%{request_id(777)}%'": int(777 in numbers),
            f"count(*) from messages where payload like '%{request_id(last)}%'": 1,
            "count(*) from messages where payload like '%failed%' and logger = 'db'": sum(
                n % 30 == 20 for n in numbers
            ),
            "count(*) from messages where fields['user'] = 'u7'": sum(n % 20 == 7 for n in numbers),
            "count(*) from messages where date_part('minute', timestamp) = 5": sum(n // 60 % 60 == 5 for n in numbers),
            f"count(*) from spans where trace_id = '{7:032x}'": 2,
            "count(*) from spans where attributes['user'] = 'u7'": self.spans // 20,
            "sum(spans) from trace_summaries": self.spans,
        }
        answers = {sql: self.run(binary, "query", "--format", "csv", f"select {sql}") for sql in expected}
        assert {sql: int(text.split()[-1]) for sql, text in answers.items()} == expected
        objects = f"{self.warehouse}/messages/*/*/*.parquet"
        assert duckdb.sql(f"select count(*) from read_parquet('{objects}')").fetchall() == [(len(numbers),)]

    def side_indexes(self):
        return set(self.warehouse.glob("merged/*_search/**/*.index"))

    def replacements(self, hour):
        return sorted(self.warehouse.glob(f"messages/*/hour={hour}/metlog.merged-*"))


def has_index_inside(path):
    return b"metlog.index" in (pyarrow.parquet.read_metadata(path).metadata or {})


def fill(binary, site):
    """Hour 10 is replaced, and has side indexes. Hour 11 has two originals."""
    for first in [0, 1_500]:
        site.store(binary, "old", 10, range(first, first + 1_500), spans=1_100)
    site.store(binary, "old", 11, range(3_000, 4_500))
    site.run(binary, "compact")
    site.store(binary, "old", 11, range(4_500, 6_000))


def test_fixture_opens_whole_and_its_objects_get_their_index_inside(binary, tmp_path):
    with tarfile.open(Path(__file__).parent / f"fixtures/{RELEASE}.tar.xz") as archive:
        archive.extractall(tmp_path)
    site = Site(tmp_path, range(6_000), 2_200)
    indexes = site.side_indexes()
    assert len(indexes) == 2
    site.check(binary)
    assert "from an earlier release" in site.run(binary, "verify")

    site.store(binary, "new", 11, range(6_000, 9_000))
    site.run(binary, "compact")
    assert site.side_indexes() == indexes
    site.check(binary)

    (index,) = (path for path in indexes if "message_search" in str(path))
    index.write_bytes(index.read_bytes().replace(b"MLS2", b"MLS0"))
    assert "repaired 1 object" in site.run(binary, "verify", "--repair")
    assert [has_index_inside(path) for path in site.replacements(10)] == [True]
    site.erase(binary, 777)
    assert [has_index_inside(path) for path in site.replacements(10)] == [True]
    site.check(binary)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, tarfile.open(sys.argv[2], "w:xz") as archive:
        fill(sys.argv[1], Site(folder))
        archive.add(Path(folder) / "warehouse", "warehouse")
