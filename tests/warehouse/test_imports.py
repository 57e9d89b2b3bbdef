"""Imported history gets its partitions, and a trace is found whole wherever its spans and index objects are."""

import datetime
import json
import subprocess

import clock
import duckdb
from metlog_process import all_stored, until
from wire import wire_datagram

NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'
HOURS = 80


def run(metlog, *arguments):
    done = subprocess.run([metlog.binary, *arguments, "--config", metlog.config], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def count(metlog, rows):
    query = ["--warehouse", metlog.folder / "warehouse", "--format", "json", f"select count(*) as n from {rows}"]
    return json.loads(run(metlog, "query", *query))[0]["n"]


def test_other_engines_find_every_imported_row_by_its_day(start_metlog):
    metlog = start_metlog(roll="1h", extra=NO_COMPACTOR)
    now = clock.utc()
    times = [now - datetime.timedelta(hours=2 + age) for age in range(HOURS)]
    metlog.send(metlog.metlog, [json.dumps({"type": "t", "timestamp": at.isoformat()}) for at in times])
    until("the messages arrive", lambda: metlog.ledger()["received"] == HOURS)
    metlog.stop()
    messages = metlog.folder / "warehouse/messages"
    assert list(messages.glob("dt=__HIVE*/*/*.parquet"))

    run(metlog, "compact")
    source = f"read_parquet('{messages}/*/*/*.parquet', hive_partitioning = true, hive_types_autocast = false)"
    days = duckdb.connect().sql(f"select dt from {source} order by dt").fetchall()
    assert days == sorted((str(at.date()),) for at in times)
    assert count(metlog, "messages") == HOURS
    assert "nothing is damaged" in run(metlog, "verify")


def test_trace_is_whole_after_its_spans_have_moved_and_without_any_one_index_object(start_metlog):
    metlog = start_metlog(roll="500ms", extra=NO_COMPACTOR)
    now = clock.now_ns()
    trace = (7).to_bytes(16)
    spans = [(trace, age.to_bytes(8), bytes(8), "pay", now - age * 3600 * 10**9, 1, {}, []) for age in range(1, HOURS)]
    for number, (some, received) in enumerate([(spans[1:], len(spans) - 1), (spans[:1], len(spans))]):
        metlog.send(metlog.metlog, [wire_datagram(77, number, now // 1000, 1, "h", "shop", [], some)])
        until("the spans arrive", lambda received=received: metlog.ledger()["received"] == received)
        all_stored(metlog)
    metlog.stop()
    warehouse = metlog.folder / "warehouse"

    def check_lookups(index_objects):
        lookup = f"spans where trace_id = '{trace.hex()}'"
        assert count(metlog, lookup) == len(spans)
        paths = list(warehouse.glob("trace_index/*"))
        assert len(paths) == index_objects
        for path in paths:
            content = path.read_bytes()
            path.unlink()
            assert count(metlog, lookup) == len(spans), path.name
            path.write_bytes(content)

    assert list(warehouse.glob("spans/dt=__HIVE*/*/*.parquet"))
    check_lookups(2)
    run(metlog, "compact")
    assert not list(warehouse.glob("spans/dt=__HIVE*/*/*.parquet"))
    check_lookups(3)
