"""Input that a port does not expect is read, or rejected and counted. It costs no other input."""

import json
import socket

import requests
from metlog_process import all_stored, free_port, until


def test_a_long_line_costs_only_itself(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'statsd_tcp = "127.0.0.1:{port}"\n')
    long_lines = [b"long:" + b"1:" * values + b"1|ms\n" for values in (35_000, 150_000)]
    with socket.create_connection(("127.0.0.1", port)) as sender:
        sender.sendall((b"orders:1|c\n" * 1_000).join([b"", *long_lines, b""]))

    until("all counts", lambda: metlog.one("select sum(count) from metrics where name = 'orders'") == 3_000)
    assert metlog.ledger()["rejected_by_reason"] == {"line_too_long": 2}
    all_stored(metlog)


def test_otlp_json_whose_content_would_be_skipped_is_rejected(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    span = {"traceId": "1" * 32, "spanId": "2" * 16, "name": "work", "later": {"a": 1}}
    spans = {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}
    logs = {"resource_logs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "paid"}}]}]}]}
    refused = [
        ("traces", logs, "/v1/logs"),
        ("metrics", spans, "/v1/traces"),
        ("logs", logs | spans, "/v1/traces"),
        ("traces", {"resourceSpans": [{"instrumentationLibrarySpans": [{"spans": [span]}]}]}, "instrumentationLibrary"),
        ("logs", {"message": "paid"}, "`message`"),
    ]

    def post(signal, body):
        return requests.post(f"http://127.0.0.1:{port}/v1/{signal}", json=body, timeout=60)

    for signal, body, advice in refused:
        response = post(signal, body)
        assert response.status_code == 400 and advice in response.json()["message"], response.text
    for body in [{}, {"resourceSpans": []}, spans | {"later": [{"a": 1}], "resourceLogs": []}]:
        assert post("traces", body).json() == {}

    assert metlog.ledger()["rejected_by_reason"] == {"otlp_unreadable": len(refused)}
    until("the span", lambda: metlog.one("select count(*) from spans") == 1)
    all_stored(metlog)


def test_a_logstash_event_is_read(start_metlog):
    metlog = start_metlog()
    event = {"@version": "1", "message": "no stock", "host": "web-2", "level": "WARNING", "sku": 7, "user": None}
    metlog.send(metlog.metlog, [json.dumps(event)])

    query = "select type, payload, severity, hostname, fields from messages"
    assert until("the event", lambda: metlog.sql(query)) == [
        {"type": "log", "payload": "no stock", "severity": 4, "hostname": "web-2", "fields": {"sku": "7"}}
    ]
    all_stored(metlog)
