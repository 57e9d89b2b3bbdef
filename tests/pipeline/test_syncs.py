"""What is acknowledged is on disk: the order of the real binary's system calls, and its answers when they fail."""

import contextlib
import ctypes
import itertools
import json
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import clock
import pyarrow.parquet
import pytest
import requests
from metlog_process import Carbon, Metlog, Receiver, all_stored, free_port, until
from sync_order import STRACE, Disk

PR_SET_PTRACER, PR_SET_PTRACER_ANY = 0x59616D61, ctypes.c_ulong(-1)


def stored_payloads(warehouse):
    tables = [pyarrow.parquet.ParquetFile(path).read() for path in warehouse.glob("messages/*/*/*.parquet")]
    return sorted(payload for table in tables for payload in table["payload"].to_pylist())


class TracedHost:
    """A host whose every run of metlog is traced. Its carbon is down, and so at first is its HTTP receiver."""

    def __init__(self, binary, root):
        self.folder, self.warehouse, self.trace = root / "host", root / "lake/warehouse", root / "trace"
        self.folder.mkdir()
        self.disk = Disk(self.folder / "data", self.warehouse)
        self.log = self.folder / "followed.log"
        self.log.touch()
        self.carbon, self.receiver = Carbon(), Receiver()
        self.carbon.close()
        self.receiver.away, self.receiver.away_status = True, 503
        self.port, self.numbers, self.sent, self.metlog = free_port(), itertools.count(), [], None
        # With `--daemonize`, the process that is started becomes metlog, and so gets the test's signals.
        self.binary = root / "traced"
        command = shlex.join([*STRACE, "--daemonize", f"--output={self.trace}", binary])
        self.binary.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        self.binary.chmod(0o755)

    def start(self, roll):
        # The periodic sync is too rare to stand in for a missing one.
        extra = f'[[listener.files]]\npaths = ["{self.log}"]\nformat = "lines"\n[journal]\nsync_interval = "1m"\n'
        extra += '[warehouse]\ncompactor = "none"\nworkers = 1\nreplace_after = "30m"\n'
        options = {"carbon": self.carbon, "receiver": self.receiver, "warehouse": self.warehouse, "extra": extra}
        listener = f'http = "127.0.0.1:{self.port}"\n'
        self.metlog = Metlog(self.binary, self.folder, command="listen", roll=roll, listener=listener, **options)

    def read_trace(self, process):
        ended = re.compile(rf"^{process.pid} +\+\+\+", re.MULTILINE)
        until("strace has written everything", lambda: ended.search(self.trace.read_text()))
        self.disk.follow(self.trace)

    def kill(self):
        self.metlog.kill()
        self.read_trace(self.metlog.process)
        self.disk.forget_syncs()

    def undo_receipts_of_graphite(self):
        """As if the kill had come between queueing the journal's windows and writing their receipts."""
        path = self.folder / "data/receipts.json"
        receipts = json.loads(path.read_text())
        receipts["sinks"]["graphite"] = self.disk.receipts["graphite"] = min(receipts["sinks"].values())
        path.write_text(json.dumps(receipts))

    def compact(self):
        process = subprocess.Popen([self.binary, "compact", "--config", self.metlog.config])
        assert process.wait(120) == 0
        self.read_trace(process)

    def mark(self, kind):
        self.sent.append(mark := f"{kind}-{next(self.numbers)}-mark")
        return mark

    def post(self, *_):
        """Posts a message that is three hours old, so that its hour can be merged."""
        timestamp = (clock.utc() - timedelta(hours=3)).isoformat()
        message = {"type": "t", "payload": self.mark("request"), "timestamp": timestamp}
        assert requests.post(f"http://127.0.0.1:{self.port}/api/messages", json=message, timeout=60).ok

    def append_line(self):
        received = self.metlog.ledger()["received"]
        with self.log.open("a") as log:
            log.write(self.mark("line") + "\n")
        until("the line is read", lambda: self.metlog.ledger()["received"] > received)

    def queue(self, name, value):
        """Sends a statsd value, and waits until it is in Graphite's queue."""

        def is_queued():
            parts = [read_or_empty(path) for path in self.folder.glob("data/graphite/waiting_*")]
            streams = [pyarrow.input_stream(pyarrow.py_buffer(part), "zstd") for part in parts if part]
            return any(name.encode() in stream.read() for stream in streams)

        self.metlog.send(self.metlog.statsd, [f"{name}:{value}"])
        until(f"{name} is queued", is_queued)

    def wait_until_delivered(self):
        """Waits until every sink has the segments that exist now, so that they are deleted."""
        segments = [path for path in (self.folder / "data/journal").glob("*.mlj") if b"-mark" in read_or_empty(path)]
        until("the segments are deleted", lambda: not any(path.exists() for path in segments), 60)


def read_or_empty(path):
    with contextlib.suppress(FileNotFoundError):
        return path.read_bytes()
    return b""


@pytest.fixture
def host(binary, tmp_path):
    host = TracedHost(binary, tmp_path.resolve())
    yield host
    if host.metlog:
        host.metlog.kill()


def test_nothing_relies_on_what_is_not_synced(host):
    # A first start, in directories that do not exist yet. Concurrent requests share syncs.
    host.start(roll="200ms")
    # A value with its own time is queued just before its segment's receipt, here into a new directory. The HTTP sink
    # is held up meanwhile, because its receipts would sync the data directory too.
    host.post()
    all_stored(host.metlog)
    host.queue("depth", f"1|g|T{int(clock.now())}")
    # From now on, the HTTP sink sets every document aside.
    host.receiver.away_status = 400
    for _ in range(3):
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(host.post, range(8)))
        host.append_line()
        host.wait_until_delivered()
    # An outage of one sink keeps a sealed segment in the journal.
    host.receiver.away_status = 503
    host.post()
    host.queue("width", f"2|g|T{int(clock.now())}")
    all_stored(host.metlog)
    host.kill()
    host.undo_receipts_of_graphite()

    # The kill leaves an open segment, one of whose windows is in Graphite's queue.
    host.start(roll="1h")
    host.post()
    host.post()
    damaged = host.sent.pop()
    host.append_line()
    host.queue("logins", "1|c")
    host.kill()

    # Start-up sets aside a damaged record.
    journal = host.folder / "data/journal"
    for path in journal.glob("*.mlj"):
        path.write_bytes(path.read_bytes().replace(damaged.encode(), damaged.upper().encode()))
    host.receiver.away_status = 400
    host.start(roll="200ms")
    host.post()
    host.wait_until_delivered()
    host.kill()

    # Start-up sets aside a file that is no segment at all, and nothing else is set aside afterwards.
    (journal / "segment-000000000001.mlj").write_text("something else entirely")
    host.receiver.away = False
    host.start(roll="200ms")
    host.post()
    host.wait_until_delivered()
    host.kill()

    host.compact()
    assert stored_payloads(host.warehouse) == sorted(host.sent)
    if host.disk.faults:
        pytest.fail("\n".join(f"{rule}: {fault}" for rule, fault in host.disk.faults.items()))
    rules = {"new name", "response", "first record", "replayed segment", "position in a log", "stored segment"}
    rules |= {"receipt of parquet", "receipt of graphite", "receipt of http", "deleted segment", "set aside"}
    assert set(host.disk.checked) == rules | {"start-up", "manifest", "deleted original"}
    # Each response is checked twice: for its record's content, and for its segment's name.
    assert host.disk.checked["response"] == 2 * 30


def allow_tracing():
    """Lets strace attach to this process where only a process's ancestors may do that by default."""
    ctypes.CDLL(None).prctl(PR_SET_PTRACER, PR_SET_PTRACER_ANY, 0, 0, 0)


@contextlib.contextmanager
def failing(metlog, call, error):
    """Makes a system call fail for the journal's segments."""
    paths = [f"--trace-path={path}" for path in (metlog.folder / "data/journal").glob("*.mlj")]
    fault = [f"--trace={call}", f"--inject={call}:error={error}", "--output=/dev/null"]
    command = ["strace", "--follow-forks", f"--attach={metlog.process.pid}", *paths, *fault]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as strace:
        try:
            assert " attached" in (line := strace.stderr.readline()), line
            yield
        finally:
            strace.terminate()


def intake_requests(text):
    """For each kind of HTTP intake: its key in `[listener]`, its path, and a body with one row that holds `text`."""
    nanos = clock.now_ns()
    record = {"timeUnixNano": str(nanos), "body": {"stringValue": text}}
    span = {"traceId": "ab" * 16, "id": "cd" * 8, "name": text, "timestamp": nanos // 1000, "duration": 1}
    stream = {"stream": {"app": "shop"}, "values": [[str(nanos), text]]}
    return [
        ("http", "/api/messages", json.dumps({"type": "t", "payload": text})),
        ("http", "/submit/shop", json.dumps({"type": "t", "payload": text})),
        ("http", "/loki/api/v1/push", json.dumps({"streams": [stream]})),
        ("http", "/elasticsearch/shop/_bulk", f'{{"index": {{}}}}\n{json.dumps({"message": text})}\n'),
        ("otlp_http", "/v1/logs", json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]})),
        ("zipkin", "/api/v2/spans", json.dumps([span])),
    ]


@pytest.mark.parametrize(
    ("call", "error", "answer", "is_stored"),
    [
        ("fdatasync", "EIO", "the journal cannot be synced: the request may be stored", True),
        ("fdatasync", "ENOSPC", "the journal cannot be synced: the request may be stored", True),
        ("write", "ENOSPC", "the journal is full or cannot be written: nothing was accepted", False),
    ],
)
def test_the_answer_to_a_disk_fault_is_true(start_metlog, call, error, answer, is_stored):
    ports = {key: free_port() for key in ("http", "otlp_http", "zipkin")}
    listener = "".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in ports.items())
    options = {"listener": listener, "extra": '[listener.submit]\nloggers = ["shop"]\n', "before_exec": allow_tracing}
    metlog = start_metlog(command="listen", roll="1h", **options)

    def post(key, path, body):
        url = f"http://127.0.0.1:{ports[key]}{path}"
        return requests.post(url, body, headers={"Content-Type": "application/json"}, timeout=60)

    with failing(metlog, call, error):
        for request in intake_requests("during"):
            response = post(*request)
            assert response.status_code == 503 and answer in response.text, (request, response.text)
            assert int(response.headers["Retry-After"]) > 0
        assert any("journal" in problem or "dropp" in problem for problem in metlog.health()["problems"])
    for request in intake_requests("after"):
        until("the request is acknowledged", lambda request=request: post(*request).ok)
    metlog.stop()

    spans = [pyarrow.parquet.ParquetFile(path).read() for path in metlog.folder.glob("warehouse/spans/*/*/*.parquet")]
    names = sorted(name for table in spans for name in table["name"].to_pylist())
    expected = ["after", "during"] if is_stored else ["after"]
    assert names == expected
    assert stored_payloads(metlog.folder / "warehouse") == sorted(5 * expected)
