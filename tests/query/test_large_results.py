"""Queries and responses that are large for their limits: they finish, or say which setting stops them."""

import contextlib
import http.client
import json
import os
import pathlib
import pty
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from metlog_process import ROOM_TO_SPILL, all_stored, free_port, until

PATIENT = 'time_max = "10m"\n'
TRACE = "abc".zfill(32)
LONG = "select value, 'text number ' || value as text from range(400000)"


def request(port, path, body=None):
    """The status, the body, and whether its transfer was complete."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=600)
    text = None if body is None else json.dumps(body)
    connection.request("GET" if body is None else "POST", path, text, {"Content-Type": "application/json"})
    response = connection.getresponse()
    try:
        return response.status, response.read(), True
    except http.client.IncompleteRead as cut:
        return response.status, cut.partial, False


def query(metlog, *words, **streams):
    streams = streams or {"capture_output": True}
    return subprocess.run([metlog.binary, "query", "--config", metlog.config, *words], timeout=600, **streams)


def test_an_export_has_no_row_limit_and_shows_its_progress(start_metlog, tmp_path):
    metlog = start_metlog(extra=PATIENT)
    for source in ([], ["--warehouse", metlog.folder / "warehouse"]):
        screen, terminal = pty.openpty()
        with (tmp_path / "rows").open("wb") as rows:
            sql = "select * from range(1100000)"
            streams = {"stdout": rows, "stderr": terminal, "env": {**os.environ, "TERM": "xterm"}}
            assert query(metlog, *source, "--format", "csv", sql, **streams).returncode == 0
        os.close(terminal)
        assert b" rows in " in os.read(screen, 4096)
        os.close(screen)
        assert (tmp_path / "rows").read_text().split() == ["value", *map(str, range(1_100_000))]


def test_a_result_that_is_cut_short_says_why(start_metlog):
    metlog = start_metlog(extra=f"{PATIENT}rows_max = 300000\n")
    expected = "more than 300000 rows, which is `query.rows_max`"
    for name in ("csv", "json", "ndjson", "arrow"):
        status, body, is_complete = request(metlog.http, f"/api/sql?format={name}", {"query": LONG})
        assert (status, is_complete) == (200, False), name
        assert expected in json.loads(body.splitlines()[-1])["error"]["message"], name
    ended = query(metlog, "--format", "csv", LONG)
    assert ended.returncode == 1 and expected in ended.stderr.decode()


def test_workers_spill_and_pages_show_long_lines(start_metlog, tmp_path):
    port = free_port()
    limits = f'{PATIENT}memory = "32MiB"\nspill_directory = "{tmp_path}"\n{ROOM_TO_SPILL}'
    metlog = start_metlog(extra=limits, listener=f'http = "127.0.0.1:{port}"\n', roll="1h")
    for number in range(70):
        message = {"type": "dump", "payload": f"{number:02} " + "x" * 1_000_000}
        assert request(port, "/api/messages", message)[0] == 200
    # Segments are sealed by size and by the stop, so one row group has most rows. Decoding it whole kills a worker.
    metlog.stop()
    metlog.start()
    all_stored(metlog)
    status, body, _ = request(
        metlog.http, "/api/sql", {"query": "select payload from messages order by timestamp desc"}
    )
    assert status == 200, body[:300]
    assert [int(row["payload"][:2]) for row in json.loads(body)] == list(reversed(range(70)))
    counts = "select pid, count(distinct payload) as texts, count(distinct payload || 'x') as longer from messages"
    assert metlog.sql(f"select texts, longer from ({counts} group by 1)", timeout=600) == [{"texts": 70, "longer": 70}]
    status, page, _ = request(metlog.http, "/messages")
    assert status == 200 and b"could not be loaded" not in page and b"Logs 1 to 70" in page
    status, page, _ = request(metlog.http, "/explore/result?sql=select+payload+from+range(20),+messages")
    assert status == 200 and b'data-rows="1400"' in page, page[-1500:]
    assert b"Showing the first" in page and len(page) < 8 << 20


def spilling_workers(metlog, directory):
    """The server's children that have a file open in a directory."""
    lists = pathlib.Path(f"/proc/{metlog.process.pid}/task").glob("*/children")
    found = []
    with contextlib.suppress(OSError):
        for child in " ".join(path.read_text() for path in lists).split():
            if any(link.readlink().is_relative_to(directory) for link in pathlib.Path(f"/proc/{child}/fd").iterdir()):
                found.append(int(child))
    return found


def test_a_query_gets_another_worker_if_its_own_is_killed_for_memory(start_metlog, tmp_path_factory):
    directory = tmp_path_factory.mktemp("spill")
    metlog = start_metlog(extra=f'{PATIENT}memory = "32MiB"\nspill_directory = "{directory}"\n{ROOM_TO_SPILL}')

    def kill_the_worker():
        workers = spilling_workers(metlog, directory)
        for worker in workers:
            os.kill(worker, signal.SIGKILL)
        return workers

    with ThreadPoolExecutor() as threads:
        sql = "select count(distinct 'text number ' || value) as texts from range(2000000)"
        result = threads.submit(metlog.sql, sql, 600)
        until("a worker spills", kill_the_worker, 300)
        assert result.result() == [{"texts": 2_000_000}]
    assert b'metlog_query_workers_ended_total{reason="memory"} 1' in request(metlog.http, "/metrics")[1]


@pytest.mark.parametrize(("memory", "fits"), [("128MiB", False), ("2GiB", True)])
def test_a_large_trace_is_read_only_within_the_budget(start_metlog, memory, fits):
    port = free_port()
    metlog = start_metlog(
        extra=f'{PATIENT}[limits]\nmemory = "{memory}"\n', listener=f'otlp_http = "127.0.0.1:{port}"\n'
    )
    attributes = [{"key": f"k{number}", "value": {"stringValue": "v"}} for number in range(100)]
    for first in range(1, 2_501, 100):
        times = {"startTimeUnixNano": "1772600400000000000", "endTimeUnixNano": "1772600401000000000"}
        span = {"traceId": TRACE, "name": "work", "attributes": attributes, **times}
        spans = [{**span, "spanId": f"{number:016x}"} for number in range(first, first + 100)]
        assert request(port, "/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})[0] == 200
    all_stored(metlog)
    export = f"/traces/{TRACE}/export?format="
    paths = [f"/api/{api}/{TRACE}" for api in ("traces", "v3/traces", "v2/trace")]
    for path in [*paths, f"{export}jaeger", f"{export}otlp"]:
        status, body, _ = request(metlog.http, path)
        if fits:
            assert status == 200 and json.loads(body) and body.count(b'"k99"') == 2_500, path
        else:
            assert status in (400, 503) and b"`limits.memory` (128MiB)" in body, (path, body[:300])
