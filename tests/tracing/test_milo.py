"""Milo's traces have the times and calls that their clients saw, however their spans are divided among requests."""

import json
import socket
import struct

import clock
import pytest
from metlog_process import free_port, until

CLIENT_SEND, CLIENT_RECV, SERVER_SEND, SERVER_RECV = 1, 2, 3, 4


def sized(value):
    return struct.pack(">i", len(value)) + value


def frame(name, span_id, parent_id, events=()):
    body = struct.pack(">bhqbh", 10, 1, 7, 11, 2) + sized(name.encode())
    body += struct.pack(">bhqbhqbhbi", 10, 3, span_id, 10, 4, parent_id, 15, 7, 12, len(events))
    body += b"".join(struct.pack(">bhqbhib", 10, 1, at, 8, 2, kind, 0) for kind, at in events)
    return bytes.fromhex("8badf00d") + sized(body + b"\0")


def log(port, frames):
    entry = struct.pack(">bh", 11, 1) + sized(b"Milo-Trace") + struct.pack(">bh", 11, 2) + sized(b"".join(frames))
    call = b"\x80\x01\x00\x01" + sized(b"Log") + struct.pack(">ibhbi", 1, 15, 1, 12, 1) + entry + b"\0\0"
    with socket.create_connection(("127.0.0.1", port), 30) as connection:
        connection.sendall(sized(call))
        assert connection.recv(100)


@pytest.mark.parametrize("is_root_alone", [False, True])
def test_times_and_calls(start_metlog, is_root_alone):
    port = free_port()
    metlog = start_metlog(listener=f'milo = "127.0.0.1:{port}"\n')
    start = clock.now_ns() // 1_000 - 60_000_000
    root = frame("Checkout", 1, 0)
    calls = [
        frame("Stock.look", 2, 1, [(CLIENT_SEND, start), (CLIENT_RECV, start + 20_000)]),
        frame("Stock.take", 3, 1, [(CLIENT_RECV, start + 25_000), (CLIENT_SEND, start + 30_000)]),
    ]
    # One server's clock is ahead, and the other began to measure while it was idle.
    served = [
        frame("Stock.look", 2, 1, [(SERVER_RECV, start + 2_001_000), (SERVER_SEND, start + 2_019_000)]),
        frame("Stock.take", 3, 1, [(SERVER_RECV, start - 50_000), (SERVER_SEND, start + 29_000)]),
    ]
    for frames in [served, *([[root], calls] if is_root_alone else [[root, *calls]])]:
        log(port, frames)
    until("all spans", lambda: metlog.one("select count(*) from spans") == 5, 60)

    spans = json.loads(metlog.get("/api/traces/7"))["data"][0]["spans"]
    times = {span["operationName"]: (span["startTime"] - start, span["duration"]) for span in spans}
    assert times == {"Checkout": (0, 30_000), "Stock.look": (0, 20_000), "Stock.take": (25_000, 5_000)}
    assert not any(span.get("warnings") for span in spans)
    expected = [{"parent": "Checkout", "child": "Stock", "callCount": 2}]
    assert json.loads(metlog.get("/api/dependencies"))["data"] == expected
    calls = "select unnest(trace_calls(trace_id, span_id, parent_span_id, service, kind, status)) as c from spans"
    found = metlog.sql(f"select c['parent'] as parent, c['child'] as child, c['calls'] as \"callCount\" from ({calls})")
    assert found == expected
