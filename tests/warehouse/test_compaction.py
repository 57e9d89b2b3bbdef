"""The real binary merges, replaces and erases, and is killed meanwhile, while metlog and another engine read."""

import contextlib
import datetime
import json
import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import clock
import duckdb
import pyarrow
import pyarrow.compute
import pyarrow.fs
import pyarrow.parquet
import pytest
import requests
from metlog_process import all_stored, free_port, until
from s3_server import create_bucket, responds

HOURS, HOSTS, SEGMENTS = (3, 4, 30), 2, 20
OBJECTS = len(HOURS) * HOSTS * SEGMENTS
EXACT = (OBJECTS, OBJECTS * (OBJECTS - 1) // 2)
TOTALS = "select count(*) as n, sum(pid) as pids from messages"
REAL_CLOCK = pytest.mark.real_clock(reason="SeaweedFS checks signatures and dates objects by the real clock")


def hours_ago(hours):
    return clock.utc() - datetime.timedelta(hours=hours)


def message(payload, age, **others):
    return json.dumps({"type": "log", "payload": payload, "timestamp": hours_ago(age).isoformat(), **others})


class Warehouse:
    def __init__(self, binary, directory, files, root, store):
        self.binary, self.directory, self.files, self.root, self.store = binary, directory, files, root, store
        self.port = free_port()

    def fill(self, template):
        """Stores one row per object, each with a `pid` of its own."""
        places = (
            (age, host, segment) for age in reversed(HOURS) for host in range(HOSTS) for segment in range(SEGMENTS)
        )
        # Rows of one age must share a partition also on the real clock, where an hour may end meanwhile.
        times = {age: hours_ago(age) for age in HOURS}
        for pid, (age, host, segment) in enumerate(places):
            at, rows = times[age], template
            for name, value in {"timestamp": at, "pid": pid, "logger": f"app{pid % 4}"}.items():
                field = rows.schema.field(name)
                rows = rows.set_column(rows.schema.get_field_index(name), field, pyarrow.array([value], field.type))
            directory = f"{self.root}/messages/{at:dt=%Y-%m-%d/hour=%H}"
            if self.files.type_name == "local":
                self.files.create_dir(directory)
            name = f"web{host}-{(100 - age) * 100 + segment:012}.parquet"
            pyarrow.parquet.write_table(rows, f"{directory}/{name}", filesystem=self.files)

    def command(self, *arguments, settings=""):
        config = self.directory / f"{arguments[0]}.toml"
        query = f'[query]\nlisten = "127.0.0.1:{self.port}"\n'
        config.write_text(f'data = "{self.directory}/data"\n{query}{self.store}[warehouse]\n{settings}')
        return [self.binary, *arguments, "--config", config]

    def run(self, *arguments, settings="", answer="", code=0):
        done = subprocess.run(self.command(*arguments, settings=settings), input=answer, capture_output=True, text=True)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    def kill_when(self, has_happened, *arguments, settings=""):
        """Returns false if the command finished first."""
        command = self.command(*arguments, settings=settings)
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, start_new_session=True) as process:
            while process.poll() is None and not has_happened():
                time.sleep(0.001)
            # The child that does the work would outlive its parent by a moment.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            assert process.wait() in (0, -9)
            return process.returncode != 0

    def keys(self, directory):
        if self.files.type_name == "local":
            walk = os.walk(f"{self.root}/{directory}")
            return sorted(f"{parent}/{name}" for parent, _, names in walk for name in names)
        found = self.files.get_file_info(pyarrow.fs.FileSelector(f"{self.root}/{directory}", True, True))
        return sorted(info.path for info in found if info.is_file)

    def has_guards(self):
        return any("guard" in key for key in self.keys("messages"))

    def metlog_totals(self):
        """`None` for an error or a result that is marked partial."""
        response = requests.post(f"http://127.0.0.1:{self.port}/api/sql", json={"query": TOTALS}, timeout=60)
        return tuple(response.json()[0].values()) if response.ok and "metlog-partial" not in response.headers else None

    def other_totals(self):
        """DuckDB in a directory; pyarrow in a store, since DuckDB would download an extension. `None` for an error."""
        try:
            if self.files.type_name == "local":
                source = f"read_parquet('{self.root}/messages/**/*.parquet')"
                return duckdb.connect().sql(TOTALS.replace("messages", source)).fetchall()[0]
            pids = pyarrow.parquet.read_table(self.keys("messages"), filesystem=self.files, columns=["pid"])["pid"]
            return len(pids), pyarrow.compute.sum(pids).as_py()
        except duckdb.Error, pyarrow.ArrowInvalid, OSError:
            return None


@pytest.fixture(params=["directory", pytest.param("seaweedfs", marks=[pytest.mark.full, REAL_CLOCK])])
def warehouse(request, binary, start_metlog, tmp_path, monkeypatch):
    """A warehouse with small objects, and `metlog serve` on it."""
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    if request.param == "directory":
        root = tmp_path / "warehouse"
        place = pyarrow.fs.LocalFileSystem(), root, f'[sink.parquet]\nurl = "file://{root}"\n'
    else:
        files, options = create_bucket(request.getfixturevalue("seaweedfs"), "logs")
        place = files, "logs/metlog", f'[sink.parquet]\nurl = "s3://logs/metlog"\n{options}'
    writer = start_metlog(roll="100ms")
    writer.send(writer.metlog, [message("template", 0)])
    until("the message is stored", lambda: writer.ledger()["stored"] == 1)
    writer.kill()
    warehouse = Warehouse(binary, tmp_path, *place)
    warehouse.fill(pyarrow.parquet.ParquetFile(next(writer.folder.glob("warehouse/messages/*/*/*.parquet"))).read())
    with subprocess.Popen(warehouse.command("serve"), stdout=subprocess.DEVNULL) as server:
        try:
            until("serve starts", lambda: responds(f"http://127.0.0.1:{warehouse.port}/health"))
            yield warehouse
        finally:
            server.kill()


def test_readers_stay_exact_while_the_compactor_is_killed(warehouse):
    results, is_over = set(), threading.Event()

    def read(totals):
        while not is_over.wait(0.05):
            results.add(totals())

    pool = ThreadPoolExecutor()
    readers = [pool.submit(read, totals) for totals in (warehouse.metlog_totals, warehouse.other_totals)]
    try:
        assert f"would merge {OBJECTS} objects into 3 objects" in warehouse.run("compact", "--dry-run")
        assert warehouse.keys("catalog") == []
        warehouse.kill_when(lambda: warehouse.keys("merged"), "compact")
        assert (warehouse.metlog_totals(), warehouse.other_totals()) == (EXACT, EXACT)
        interrupted = 0
        for fewer_than in range(OBJECTS, 0, -15):

            def is_replacing(limit=fewer_than):
                keys = warehouse.keys("messages")
                return len(keys) < limit and any("guard" in key for key in keys)

            warehouse.kill_when(is_replacing, "compact", settings='replace_after = "1h"')
            assert until("a complete result", warehouse.metlog_totals) == EXACT
            if warehouse.has_guards():
                interrupted += 1
                assert warehouse.other_totals() in (None, EXACT)
        warehouse.run("compact", settings='replace_after = "1h"')
    finally:
        is_over.set()
        for reader in readers:
            reader.result()
    assert interrupted > 0
    assert results - {None} == {EXACT}
    assert len(warehouse.keys("messages")) == len(HOURS) + HOSTS, "each listener's last segment stays"
    assert (warehouse.metlog_totals(), warehouse.other_totals()) == (EXACT, EXACT)


def test_delete_asks_and_resumes_after_a_kill(warehouse):
    warehouse.run("compact", settings='replace_after = "20h"')
    delete = ["delete", "--table", "messages", "--where"]
    for condition in ["pid", "pid = 1 limit 1", "pid = 1 pid", "colour = 1", "random() < 0.5", "pid in (select 1)"]:
        assert "--where: " in warehouse.run(*delete, condition, "--yes", code=2)
    delete.append("logger = 'app1' and timestamp < now() and dt > '2000' and fields['absent'] is null")
    assert f"found {OBJECTS // 4} matching rows" in warehouse.run(*delete, answer="n\n", code=1)
    assert warehouse.metlog_totals() == EXACT
    copies = warehouse.keys("merged")
    warehouse.kill_when(lambda: warehouse.keys("merged") != copies, *delete, "--yes")
    others = warehouse.run(*delete, answer="yes\n").split("Not erased:\n")[1].splitlines()[0]
    assert "the other tables" in others and "spans" in others and "messages" not in others
    left = [pid for pid in range(OBJECTS) if pid % 4 != 1]
    assert warehouse.metlog_totals() == warehouse.other_totals() == (len(left), sum(left))
    assert warehouse.keys("merged") == []
    assert "found 0 matching rows" in warehouse.run(*delete)


def test_delete_shows_some_rows_unless_it_is_told_not_to_ask(warehouse):
    delete = ["delete", "--table", "messages", "--where", "logger = 'app1'"]
    shown, question = warehouse.run(*delete, answer="n\n", code=1).split("Erase them?")
    assert [shown.count(it) for it in ("logger=", "logger=app1", "payload=template")] == [5, 5, 5]
    assert "history of all alerts" in question and "nothing was erased" in question
    assert warehouse.run(*delete, "--dry-run") == shown
    assert "template" not in warehouse.run(*delete, "--yes")


def test_size_cap_announces_what_it_deletes(warehouse):
    # The originals fit, but not with their copies.
    size = sum(info.size for info in warehouse.files.get_file_info(warehouse.keys("messages")))
    settings = f'max_bytes = "{size // 1024 + 1}KiB"'
    announced = warehouse.run("compact", "--dry-run", settings=settings)
    assert f"would expire {OBJECTS // 3} objects\nwould remove all rows before 20" in announced
    assert warehouse.metlog_totals() == EXACT
    assert announced.splitlines()[-1].replace("would remove", "removed") in warehouse.run("compact", settings=settings)
    assert warehouse.other_totals() == (OBJECTS * 2 // 3, sum(range(OBJECTS // 3, OBJECTS)))


def test_size_cap_says_when_it_cannot_be_met(start_metlog, binary):
    metlog = start_metlog(roll="100ms", extra='[warehouse]\ninterval = "200ms"\nmax_bytes = "100KiB"\n')
    ahead = [message(os.urandom(10_000).hex(), -400 * 24) for _ in range(12)]
    for sent, datagram in enumerate([message("history", 5), *ahead], 1):
        metlog.send(metlog.metlog, [datagram])
        until("the message arrives", lambda count=sent: metlog.ledger()["received"] == count)
    all_stored(metlog)
    said = "cannot be met: it neither counts nor deletes the rows of messages that are dated in the future"
    until("the log says so", lambda: said in (metlog.folder / "metlog.log").read_text())
    for command in ("status", "compact"):
        done = subprocess.run([binary, command, "--config", metlog.config], capture_output=True, text=True)
        assert said in done.stdout
    assert done.returncode == 1
    assert metlog.one("select count(*) from messages") == 13


def test_commands_leave_other_directories_alone(start_metlog, binary, tmp_path):
    def run(*arguments):
        return subprocess.run([binary, *arguments], capture_output=True, text=True)

    commands = ["compact"], ["delete", "--table", "messages", "--where", "payload = 'b'", "--yes"]
    metlog = start_metlog(roll="100ms", extra='[warehouse]\ncompactor = "none"\n')
    root, empty = metlog.folder / "warehouse", tmp_path / "empty"
    assert [run(*command, "--warehouse", root).returncode for command in commands] == [0, 0], "it is only new"
    for sent, payload in enumerate("ab", 1):
        metlog.send(metlog.metlog, [message(payload, 5)])
        until("the message is stored", lambda count=sent: metlog.ledger()["stored"] == count)
    assert run("compact", "--warehouse", root).returncode == 0
    metlog.stop()
    (empty / "warehouse").mkdir(parents=True)
    files = sorted([*metlog.folder.rglob("*"), *empty.rglob("*")])
    for place in (metlog.folder, root / "messages", root / "merged", empty / "warehouse"):
        for command in commands:
            done = run(*command, "--warehouse", place)
            assert (done.returncode, done.stdout) == (1, "") and "is not a warehouse" in done.stderr
    assert [run(*command, "--data", empty).returncode for command in commands] == [0, 1]
    assert sorted([*metlog.folder.rglob("*"), *empty.rglob("*")]) == files


def test_up_merges_and_expires_in_the_background(start_metlog, binary):
    settings = 'interval = "500ms"\nreplace_after = "never"\nretention = { messages = "10d" }\n'
    metlog = start_metlog(roll="100ms", extra=f"[warehouse]\n{settings}")
    for sent, (payload, age) in enumerate([("a", 5), ("b", 5), ("old", 300), ("late", 5)], 1):
        metlog.send(metlog.metlog, [message(payload, age)])
        until("the message arrives", lambda count=sent: metlog.ledger()["received"] == count)
        all_stored(metlog)

    def figures():
        table = json.loads(metlog.get("/api/warehouse"))["tables"].get("messages", {})
        return [table.get(name) for name in ("copied_originals", "merged_objects", "expired_objects")]

    until("merging and expiry", lambda: figures() == [3, 1, 1])
    assert metlog.sql("select payload from messages order by 1") == [{"payload": it} for it in ("a", "b", "late")]
    assert b'metlog_warehouse_merged_objects{table="messages"} 1\n' in metlog.get("/metrics")
    assert b'id="warehouse"' in metlog.get("/overview/pipeline")
    assert "merge lag" in subprocess.check_output([binary, "status", "--config", metlog.config], text=True)


def test_traces_are_found_after_their_spans_are_replaced(start_metlog, binary):
    port = free_port()
    extra = '[warehouse]\ncompactor = "none"\nreplace_after = "1h"\n'
    metlog = start_metlog(roll="100ms", listener=f'zipkin = "127.0.0.1:{port}"\n', extra=extra)
    trace, start = "a" * 32, int(hours_ago(5).timestamp() * 1e6)
    for number in range(1, 5):
        span = {"traceId": trace, "id": f"{number:016x}", "name": "get", "timestamp": start, "duration": 1}
        requests.post(f"http://127.0.0.1:{port}/api/v2/spans", json=[span], timeout=30).raise_for_status()
        all_stored(metlog)
    assert "replaced 3 originals" in subprocess.check_output([binary, "compact", "--config", metlog.config], text=True)
    metlog.stop()
    metlog.start()
    assert metlog.one(f"select count(*) from spans where trace_id = '{trace}'") == 4
    assert metlog.one("select sum(spans) from trace_summaries") == 4


def test_up_merges_around_an_object_that_exhausts_the_compactor(start_metlog):
    metlog = start_metlog(roll="100ms", extra='[warehouse]\ninterval = "200ms"\nreplace_after = "never"\n')
    metlog.send(metlog.metlog, [message("template", 0)])
    until("the message is stored", lambda: metlog.ledger()["stored"] == 1)
    metlog.stop()
    root = metlog.folder / "warehouse"
    template = pyarrow.parquet.ParquetFile(next(root.glob("messages/*/*/*.parquet"))).read()
    Warehouse(metlog.binary, metlog.folder, pyarrow.fs.LocalFileSystem(), root, "").fill(template)
    # A few kilobytes when stored, and one row, which cannot be decoded a part at a time.
    payloads = pyarrow.array(["x" * (300 << 20)])
    rows = template.set_column(template.schema.get_field_index("payload"), "payload", payloads)
    victim = max(root.glob("messages/*/*/web0-*.parquet"))
    pyarrow.parquet.write_table(rows, victim, compression="zstd", use_dictionary=False, write_statistics=False)
    metlog.start()

    def copied():
        return json.loads(metlog.get("/api/warehouse"))["tables"].get("messages", {}).get("copied_originals")

    until("all other objects are merged", lambda: copied() == OBJECTS - 1, 120)
    assert f"{victim.name}: merging it needs more than `warehouse.memory`" in (metlog.folder / "metlog.log").read_text()
