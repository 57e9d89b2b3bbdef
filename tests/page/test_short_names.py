"""A search means the same whatever rows came last, and a chart of a field made from text has all its values."""

import json
import time
import urllib.parse

import pytest
from metlog_process import all_stored, free_port, until
from saved_reports import minutes_ago, save
from searches import count, downloaded, follow_live, link, page, post_messages, search
from web_pages import PostedForm, text

FOUND = {
    "status:5xx": 45,
    "service:edge status:5xx": 30,
    "service:edge status>=500": 30,
    "service:legacy status:502": 10,
    "service:edge -status:200": 30,
    "service:edge route:/pay": 300,
    "route: /pay status: 503": 30,
    "took>1s": 10,
    "fields.status>=500": 5,
}


@pytest.fixture
def metlog(start_metlog):
    port = free_port()
    server = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    server.post = lambda messages: post_messages(port, messages)
    return server


def logs(service, number, minutes, **fields):
    at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(minutes_ago(minutes)))
    return [{"logger": service, "timestamp": at, "payload": "served", "fields": fields}] * number


def test_a_short_name_finds_its_fields_behind_newer_rows(metlog):
    for number, code in [(270, "200"), (30, "503")]:
        metlog.post(logs("edge", number, 3, **{"http.response.status_code": code, "http.route": "/pay"}))
    metlog.post(logs("legacy", 90, 3, status_code="200") + logs("legacy", 10, 3, status_code="502", took_ms="1001"))
    # These are more rows than completion looks at.
    metlog.post(logs("worker", 10_050, 1, status="200") + logs("worker", 5, 1, status="500"))
    until("all rows", lambda: metlog.one("select count(*) from messages") == 10_455)
    assert {typed: count(search(metlog, typed)) for typed in FOUND} == FOUND

    failed = search(metlog, "status:5xx")
    assert len(downloaded(metlog, failed)) == 45
    form = link(failed, "Alert on this")
    fields = dict(PostedForm(page(metlog, form)).fields)
    save(metlog, form, fields | {"title": "failed", "alert.window": "30m", "alert.threshold": "0"})
    live = link(search(metlog, "service:new status:5xx"), "Live")
    tail = follow_live(metlog, live)
    metlog.post(logs("new", 10, 1, **{"res.statusCode": "503"}) + logs("new", 2, 1, **{"res.statusCode": "200"}))
    counts = (json.loads(line).get("live") for line in tail.iter_lines(chunk_size=None))
    assert next(it["matched"] for it in counts if it and it["received"] == 12) == 10
    tail.close()

    all_stored(metlog)
    metlog.stop()
    metlog.start()
    assert {typed: count(search(metlog, typed)) for typed in FOUND} == FOUND | {"status:5xx": 55}

    def alerted():
        [rule] = json.loads(metlog.get("/api/alerts"))["rules"]
        return [alert["value"] for alert in rule["alerts"]]

    until("the alert counts the new service too", lambda: alerted() == [55])


def test_a_space_after_a_colon_finds_the_field_and_the_text(metlog):
    metlog.post([{"payload": "Error: timeout"}, {"fields": {"user": "ann"}}, {"fields": {"user": "bob", "to": "ann"}}])
    found = {"user: ann": 1, "-user: ann": 2, "user: (ann OR bob)": 2, "Error: timeout": 1}
    assert {typed: count(search(metlog, typed)) for typed in found} == found


def test_a_field_made_from_text_reads_any_unit_and_its_chart_counts_the_rest(metlog):
    times = ["850ms", "1.2s", "40ms", "2.5s", "990ms", "730µs"]
    metlog.post([{"payload": f"request took {it}"} for it in times])
    metlog.post([{"payload": f"exported {it} rows"} for it in ["1,234", "87", "12,000"]])

    def term(name, before, part, after=""):
        selection = {"name": name, "before": before, "part": part, "after": after}
        path = json.loads(page(metlog, "/messages/extract", **selection))
        return urllib.parse.parse_qs(path.partition("?")[2])["filter"][0]

    def chart(typed, **keys):
        return search(metlog, typed, "/messages/chart", **keys)

    def value(markup):
        [row] = downloaded(metlog, markup)
        return float(list(row.values())[-1])

    took = term("took", "request took ", "990ms")
    rows = term("n", "exported ", "1,234", " rows")
    assert value(chart(f"{took} request", measure="max", field="took", show="number")) == 2_500
    assert value(chart(f"{took} request", measure="min", field="took", show="number")) == 0.73
    assert value(chart(rows, measure="sum", field="n", show="number")) == 13_321
    assert [count(search(metlog, it)) for it in [f"{took} took>1s", f"{took} took<900", f"{rows} n>1000"]] == [2, 3, 2]

    for keys in [
        {"measure": "max", "show": "number"},
        {"measure": "p95", "by": "logger"},
        {"measure": "mean", "by": "logger", "show": "top"},
        {"measure": "mean", "by": "pattern", "show": "top", "top": "1"},
        {"kind": "histogram"},
        {"kind": "histogram", "show": "heat"},
    ]:
        assert "3 rows without a number in took are left out." in text(chart(took, field="took", **keys)), keys
        assert "left out" not in text(chart(f"{took} request", field="took", **keys)), keys
