"""What the real binary stores has checksums that other engines skip, and a flipped bit gives no wrong row."""

import datetime
import json
import subprocess

import clock
import duckdb
import pyarrow.parquet
import pytest
from metlog_process import all_stored, until

MARK = b"metlog:crc32c:1\0"
TOTALS = "select count(*) as n, sum(pid) as pids from messages where payload like 'row%'"
EXACT = {"n": 300, "pids": sum(range(300))}


def run(metlog, *arguments):
    return subprocess.run([metlog.binary, *arguments, "--config", metlog.config], capture_output=True, text=True)


@pytest.fixture
def merged(start_metlog):
    """A server whose warehouse has 300 rows in two hours of a past day, and the merged objects of those hours."""
    metlog = start_metlog(roll="100ms", extra='[warehouse]\ncompactor = "none"\n')
    day = clock.utc().date() - datetime.timedelta(days=3)
    for first in range(0, 300, 75):
        row = {"type": "log", "timestamp": f"{day}T0{first // 150}:00:00Z"}
        pids = range(first, first + 75)
        metlog.send(metlog.metlog, [json.dumps({**row, "payload": f"row {pid}", "pid": pid}) for pid in pids])
        until("they are stored", lambda count=pids.stop: metlog.ledger()["stored"] == count)
    metlog.send(metlog.metlog, [json.dumps({"type": "log", "payload": "the last segment is not replaced"})])
    until("it is stored", lambda: metlog.ledger()["stored"] == 301)
    all_stored(metlog)
    done = run(metlog, "compact")
    assert done.returncode == 0, done.stderr
    objects = sorted(metlog.folder.glob(f"warehouse/messages/dt={day}/*/metlog.merged-*.parquet"))
    assert len(objects) == 2
    return metlog, objects


def stored_totals(metlog):
    sql = f"{TOTALS} and hour = 0"
    return run(metlog, "query", "--warehouse", metlog.folder / "warehouse", "--format", "json", sql)


def test_other_engines_read_and_rewrite_objects_with_checksums(merged):
    metlog, objects = merged
    for path in metlog.folder.glob("warehouse/**/*.parquet"):
        assert MARK in path.read_bytes(), path
        assert pyarrow.parquet.ParquetFile(path).read().num_rows == pyarrow.parquet.read_metadata(path).num_rows
    source = f"read_parquet('{metlog.folder}/warehouse/messages/**/*.parquet')"
    assert duckdb.connect().sql(TOTALS.replace("messages", source)).fetchall() == [tuple(EXACT.values())]

    # The rewritten object has no checksums, which is no damage.
    original = objects[0].with_name("other-000000000001.parquet")
    pyarrow.parquet.write_table(pyarrow.parquet.ParquetFile(objects[0]).read().slice(0, 1), original)
    assert json.loads(stored_totals(metlog).stdout)[0]["n"] == 151


def test_a_flipped_bit_names_its_object(merged):
    metlog, [path, _] = merged
    intact = path.read_bytes()
    for at in [5, len(intact) // 4, intact.index(MARK), len(intact) - 100, len(intact) - 8]:
        path.write_bytes(intact[:at] + bytes([intact[at] ^ 1]) + intact[at + 1 :])
        done = stored_totals(metlog)
        assert done.returncode == 1 and f"{path.name} is damaged" in done.stderr, (at, done.stdout, done.stderr)
    path.write_bytes(intact)
    assert json.loads(stored_totals(metlog).stdout) == [{"n": 150, "pids": sum(range(150))}]
