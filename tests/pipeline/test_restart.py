"""What a restart after `kill -9` costs and remembers."""

import json
import re
import socket
import urllib.request
from pathlib import Path

from metlog_process import all_stored, free_port, until

MIB = 1 << 20


def peak_bytes(metlog):
    return int(re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{metlog.process.pid}/status").read_text())[1]) << 10


def test_restart_does_not_hold_the_segment_in_memory(start_metlog):
    port, lines = free_port(), 4000
    metlog = start_metlog(listener=f'statsd_tcp = "127.0.0.1:{port}"\n', roll="1h", parquet='roll_bytes = "1GiB"\n')
    empty = peak_bytes(metlog)
    # Long invalid lines fill the journal without taking memory or much time.
    with socket.create_connection(("127.0.0.1", port)) as sender:
        for _ in range(lines):
            sender.sendall(b"x" * 50_000 + b"\nhits:1|c\n")
    until("all lines are received", lambda: metlog.ledger()["received"] == 2 * lines, 120)
    metlog.kill()
    assert max(file.stat().st_size for file in metlog.folder.glob("data/journal/*.mlj")) > 190 * MIB

    metlog.start()

    assert peak_bytes(metlog) - empty < 64 * MIB
    metlog.stop()
    metlog.start()
    assert metlog.one("select sum(count) from metrics where name = 'hits'") == lines


def test_request_retried_after_a_kill_is_stored_once(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    spans = [{"traceId": "1" * 32, "spanId": f"{n:016x}", "name": "work"} for n in (1, 2, 3)]
    body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}/v1/traces", body, {"Content-Type": "application/json"})

    for attempt in range(3):
        if attempt:
            metlog.kill()
            metlog.start()
        duplicates = metlog.ledger()["rejected_by_reason"].get("duplicate", 0)
        with urllib.request.urlopen(request, timeout=60) as response:
            assert json.load(response) == {}
        assert metlog.ledger()["rejected_by_reason"].get("duplicate", 0) - duplicates == (3 if attempt else 0)

    all_stored(metlog)
    assert metlog.one("select count(*) from spans") == 3
