"""A download has every match, or fails."""

import csv
import io
import json
import urllib.parse

import clock
import requests
from metlog_process import free_port
from web_pages import links, resource, send_otlp


def get(metlog, path, **parameters):
    return requests.get(f"http://127.0.0.1:{metlog.http}{path}", parameters, timeout=300)


def test_logs_and_saved_lists_have_every_match(start_metlog):
    port, count = free_port(), 100_100
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    at = clock.utc().replace(minute=0).isoformat()
    for first in range(0, count, 10_010):
        messages = [{"type": "t", "payload": str(n), "timestamp": at} for n in range(first, first + 10_010)]
        requests.post(f"http://127.0.0.1:{port}/api/messages", json=messages, timeout=60).raise_for_status()

    lines = get(metlog, dict(links(get(metlog, "/messages", columns="payload").text))["JSON lines"]).text.splitlines()
    assert sorted(int(json.loads(line)["payload"]) for line in lines) == list(range(count))
    saved = {"query.kind": "list", "query.columns": "payload", "query.filter": 'payload~"^1...$"'}
    rows = csv.DictReader(io.StringIO(get(metlog, "/explore/export", format="csv", **saved).text))
    assert sorted(int(row["payload"]) for row in rows) == list(range(1000, 2000))


def test_traces_are_all_saved_or_refused(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    metlog.otlp, start = port, clock.now_ns() - 60 * 10**9
    times = {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + 1000)}
    spans = [{"traceId": f"{n:032x}", "spanId": f"{n:016x}", "name": "pay"} | times for n in range(1, 1002)]
    scopes = {"shop": spans[:120], "mail": spans[120:]}
    batches = [{"resource": resource(name), "scopeSpans": [{"spans": some}]} for name, some in scopes.items()]
    send_otlp(metlog, "traces", {"resourceSpans": batches})

    offered = dict(links(get(metlog, "/traces", service="shop", limit=10, offset=10).text))
    assert "limit" not in urllib.parse.urlsplit(offered["CSV"]).query
    assert len(get(metlog, offered["CSV"]).text.splitlines()) == 1 + 120
    assert len(get(metlog, offered["Jaeger JSON"]).json()["data"]) == 120
    refused = get(metlog, "/traces/export")
    assert not refused.ok and "More than 1,000 traces match" in refused.text
    assert len(get(metlog, "/traces/export", limit=7).json()["data"]) == 7
