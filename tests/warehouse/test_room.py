"""The compactor works within its memory however far rows unpack, and frees a volume that has no block left."""

import datetime
import json
import os
import subprocess

import duckdb
import pyarrow
import pyarrow.parquet
import pytest
import remote_write
import requests
from metlog_process import all_stored, free_port, until
from shifted_clock import START

NOW = datetime.datetime.fromtimestamp(START, datetime.UTC)
NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'
# Together 300 MiB, in a dozen labels. Decoded at once, they and their sorted copy exceed `warehouse.memory`.
ROWS = 2_048
LABELS = [(f"label{number}", os.urandom(6_400).hex()) for number in range(12)]


def post(port, route, body):
    requests.post(f"http://127.0.0.1:{port}{route}", json=body, timeout=60).raise_for_status()


def message(logger, hours_ago, payload):
    at = NOW - datetime.timedelta(hours=hours_ago)
    return {"type": "log", "logger": logger, "payload": payload, "timestamp": at.isoformat()}


def run(metlog, *arguments):
    done = subprocess.run([metlog.binary, *arguments, "--config", metlog.config], capture_output=True, text=True)
    assert (done.returncode, "its process ended" in done.stderr) == (0, False), done.stderr
    return done.stdout


@pytest.mark.parametrize(("table", "column"), [("messages", "fields"), ("spans", "attributes"), ("samples", "labels")])
def test_rows_that_unpack_a_thousandfold_are_merged_within_the_default_memory(start_metlog, table, column):
    intake = free_port()
    zipkin = free_port()
    listener = f'http = "127.0.0.1:{intake}"\nzipkin = "127.0.0.1:{zipkin}"\n'
    metlog = start_metlog(roll="100ms", listener=listener, extra=NO_COMPACTOR + 'replace_after = "never"\n')
    micros = int((NOW.timestamp() - 3 * 3600) * 1e6)
    if table == "messages":
        post(intake, "/api/messages", [message("app", 3, "template")])
    elif table == "spans":
        post(zipkin, "/api/v2/spans", [{"traceId": "a" * 32, "id": "b" * 16, "timestamp": micros, "duration": 1}])
    else:
        remote_write.write(intake, remote_write.series("up", [(micros / 1e6, 1.0)], job="test"))
    all_stored(metlog)
    metlog.stop()
    root = metlog.folder / "warehouse"
    original = until("it is stored", lambda: next(root.glob(f"{table}/*/*/test-*.parquet"), None))
    row = pyarrow.parquet.ParquetFile(original).read()
    field = row.schema.field(column)
    labels = pyarrow.array([json.dumps(dict(LABELS)) if table == "samples" else LABELS], field.type)
    rows = row.set_column(row.schema.get_field_index(column), field, labels).take([0] * ROWS)
    wide = original.with_name(f"web-{1:012}.parquet")
    pyarrow.parquet.write_table(rows, wide, compression="zstd", store_schema=False)
    assert wide.stat().st_size * 1_000 < rows.nbytes

    assert run(metlog, "compact").startswith("merged ")
    [copy] = root.glob(f"merged/{table}/{original.parent.parent.name}/{original.parent.name}/*.parquet")
    assert pyarrow.parquet.ParquetFile(copy).metadata.num_rows == ROWS + 1


@pytest.mark.full
@pytest.mark.parametrize("is_merged", [False, True])
@pytest.mark.parametrize(
    ("settings", "command"),
    [
        ('retention = { messages = "1d" }', "compact"),
        ('logger_retention = { old = "1d" }', "compact"),
        ('max_bytes = "100KiB"', "compact"),
        ("", "delete --table messages --yes --where \"logger = 'old'\""),
    ],
)
def test_volume_without_a_free_block_is_freed(start_metlog, settings, command, is_merged):
    port = free_port()
    metlog = start_metlog(roll="100ms", listener=f'http = "127.0.0.1:{port}"\n', extra=NO_COMPACTOR)
    old = [[message("old", 72, os.urandom(1_024).hex()) for _ in range(100)] for _ in range(3)]
    for batch in [*old, [message("new", 0, "stays")]]:
        post(port, "/api/messages", batch)
        all_stored(metlog)
    metlog.stop()
    if is_merged:
        run(metlog, "compact")
    metlog.config.write_text(metlog.config.read_text() + settings)
    (metlog.folder / "warehouse").rename(metlog.folder / "before")
    (metlog.folder / "warehouse").mkdir()
    script = f"""
        set -e
        mount -t tmpfs -o size=4m none warehouse
        cp -a before/. warehouse
        ! cat /dev/zero > warehouse/filler
        "$0" {command} --config metlog.toml
        "$0" compact --config metlog.toml
        rm warehouse/filler
        cp -a warehouse after
    """
    shell = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, metlog.binary]
    done = subprocess.run(shell, cwd=metlog.folder, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert duckdb.sql(f"select payload from '{metlog.folder}/after/messages/**/*.parquet'").fetchall() == [("stays",)]
