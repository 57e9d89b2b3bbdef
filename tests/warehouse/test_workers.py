"""Servers share the merging, a new warehouse keeps each row once, and `compact` stays within its memory."""

import contextlib
import datetime
import json
import os
import subprocess

import duckdb
import pyarrow
import pyarrow.parquet
from attack import family, status_kib
from metlog_process import all_stored, free_port, until
from shifted_clock import START

NOW = datetime.datetime.fromtimestamp(START, datetime.UTC)
NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'


def hours_ago(hours):
    return NOW - datetime.timedelta(hours=hours)


def store(metlog, payload, age):
    """Stores one message as a segment of its own."""
    received = metlog.ledger()["received"]
    metlog.send(
        metlog.metlog, [json.dumps({"type": "log", "payload": payload, "timestamp": hours_ago(age).isoformat()})]
    )
    until("the message arrives", lambda: metlog.ledger()["received"] > received)
    all_stored(metlog)


def template(metlog):
    """A row as the listener stores it."""
    store(metlog, "template", 0)
    return pyarrow.parquet.ParquetFile(next(metlog.folder.glob("warehouse/messages/*/*/*.parquet"))).read()


def with_column(rows, name, values):
    return rows.set_column(rows.schema.get_field_index(name), name, values)


def put(root, rows, at, name, **options):
    directory = root / f"messages/{at:dt=%Y-%m-%d/hour=%H}"
    directory.mkdir(parents=True, exist_ok=True)
    rows = with_column(rows, "timestamp", pyarrow.array([at] * len(rows), rows["timestamp"].type))
    pyarrow.parquet.write_table(rows, directory / "unfinished", **options)
    (directory / "unfinished").rename(directory / name)


def run(metlog, command):
    return subprocess.run([metlog.binary, command, "--config", metlog.config], capture_output=True, text=True)


def kill_with_compactor(process):
    """The compactor is a child with a low priority, which on a busy machine can finish a pass after its parent died."""
    processes = family(process.pid)
    process.kill()
    process.wait()
    until("the compactor ends", lambda: not any(status_kib(it, "VmRSS") for it in processes))


def test_new_warehouse_keeps_each_row_once_unless_told_otherwise(start_metlog):
    for setting, objects in [("", 2), ('replace_after = "never"\n', 4)]:
        metlog = start_metlog(roll="100ms", extra=NO_COMPACTOR + setting)
        for payload, age in [("a", 2), ("b", 2), ("c", 2), ("last", 0)]:
            store(metlog, payload, age)
        said = run(metlog, "compact").stdout
        assert "Merging keeps up." in said and ("`warehouse.replace_after` would save" in said) == bool(setting)
        root = metlog.folder / "warehouse"
        assert len(list(root.glob("messages/*/*/*"))) == objects
        assert len(list(root.glob("merged/messages/*/*/*"))) == bool(setting)
        others = duckdb.sql(f"select list(payload order by payload) from '{root}/messages/**/*.parquet'").fetchall()[0][
            0
        ]
        assert (
            others
            == ["a", "b", "c", "last"]
            == [row["payload"] for row in metlog.sql("select payload from messages order by 1")]
        )


def test_servers_share_a_busy_table_and_hosts_stand_back(start_metlog, binary, tmp_path):
    host = start_metlog(roll="100ms", command="listen", extra='[warehouse]\ninterval = "1s"\n')
    root, rows = host.folder / "warehouse", template(host).take([0] * 3_000)
    logs = [tmp_path / f"{name}.log" for name in "ab"]
    environment = {**os.environ, "METLOG_LOG": "metlog=debug"}
    with contextlib.ExitStack() as stack:
        for log in logs:
            config = log.with_suffix(".toml")
            config.write_text(
                f'data = "{tmp_path}/data"\n[query]\nlisten = "127.0.0.1:{free_port()}"\n'
                f'[sink.parquet]\nurl = "file://{root}"\n'
                '[warehouse]\ncompactor = "serve"\ninterval = "1s"\nworkers = 1\n'
                'replace_after = "0s"\n'
            )
            output = stack.enter_context(log.open("w"))
            command = [binary, "serve", "--config", config]
            server = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output, env=environment))
            stack.callback(kill_with_compactor, server)
        until("a server merges", lambda: (root / "catalog/server.json").exists())
        days = []

        def has_helped():
            """Adds another day's work whenever the last is done."""
            if len(list(root.glob("messages/*/*/metlog.merged-*"))) == 24 * len(days):
                days.append(hours_ago(24 * (len(days) + 2)).replace(hour=0))
                for hour in range(24):
                    for segment in (1, 2):
                        put(root, rows, days[-1].replace(hour=hour), f"web-{hour * 2 + segment:012}.parquet")
                # Tells the compactor that those segments will not be stored again.
                put(root, rows[:0], hours_ago(0), f"web-{99:012}.parquet")
            return any("jobs for another server" in log.read_text() for log in logs)

        until("one server merges for the other", has_helped, 120)
        until("all is replaced", lambda: not list(root.glob("messages/*/*/web-0000000000[0-4]*")), 120)
        until("no guard is left", lambda: not list(root.glob("messages/*/*/*guard*")))

        def count_between_replacements():
            """A replacement may be repeated, and its guards then make DuckDB fail, as they should."""
            try:
                return duckdb.sql(f"select count(*) from '{root}/messages/**/*.parquet'").fetchall()
            except duckdb.Error as error:
                if "metlog.guard-" in str(error) or "No such file" in str(error):
                    return None
                raise

        assert until("DuckDB reads the table", count_between_replacements) == [(144_000 * len(days) + 1,)]

    def status():
        return json.loads(host.get("/api/warehouse"))

    assert b'metlog_warehouse_merge_backlog_seconds{table="messages"} 0\n' in host.get("/metrics")
    # The announcement of a busy server can lapse, and a pass that the host began meanwhile may end at any time.
    kill_with_compactor(host.process)
    alive_until = json.loads((root / "catalog/server.json").read_text())[0]
    last = json.loads((root / "catalog/status.json").read_text())["updated_at"]
    host.start()
    assert until("the host takes over", lambda: max(status()["updated_at"] - last, 0)) + last >= alive_until


def test_compact_skips_an_object_beyond_its_memory_and_merges_the_rest(start_metlog):
    metlog, at = start_metlog(roll="100ms", extra=NO_COMPACTOR + 'replace_after = "never"'), hours_ago(3)
    root, rows = metlog.folder / "warehouse", template(metlog)
    # One row, which cannot be decoded a part at a time.
    payloads = pyarrow.array(["x" * (300 << 20)])
    options = {"compression": "zstd", "use_dictionary": False, "write_statistics": False}
    put(root, with_column(rows, "payload", payloads), at, f"web-{1:012}.parquet", **options)
    for segment in (2, 3):
        put(root, rows, at, f"web-{segment:012}.parquet")
    done = run(metlog, "compact")
    assert (done.returncode, done.stdout.splitlines()[0]) == (1, "merged 2 objects into 1 object"), done.stderr
    assert f"web-{1:012}.parquet: merging it needs more than `warehouse.memory`" in done.stderr
