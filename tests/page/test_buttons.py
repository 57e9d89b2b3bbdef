"""What the buttons make: alerts that fire in trouble, whatever range was on screen, and panels that keep choices."""

import html
import json
import re
import urllib.parse

import clock
import pytest
from metlog_process import free_port, until
from saved_reports import choose_dashboard, save, send
from web_pages import card, chart, links, resource, send_otlp


@pytest.fixture
def metlog(start_metlog):
    port = free_port()
    started = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    started.otlp = port
    return started


def follow(metlog, markup, label):
    """The address that the first such link leads to, and its page."""
    address = next(address for words, address in links(markup) if words.startswith(label))
    return address, metlog.get(address).decode()


def inputs(page):
    found = re.findall(r'<input (?!type="checkbox")[^>]*?name="([^"]*)" value="([^"]*)"', page.split("<main")[1])
    return {name: html.unescape(value) for name, value in found}


def alert_on(metlog, markup, **changes):
    """Saves the form behind a button, and returns its fields."""
    address, page = follow(metlog, markup, "Alert on")
    assert 'class="fault"' not in page and 'name="query.kind"' in page
    fields = dict(urllib.parse.parse_qsl(address.partition("?")[2])) | inputs(page)
    fields |= {f"alert.{key}": value for key, value in changes.items()}
    save(metlog, address, fields)
    return fields


def firing(metlog):
    """The value of each firing alert, by its rule's title and its label `series`."""
    rules = json.loads(metlog.get("/api/alerts"))["rules"]
    assert not any(rule["error"] for rule in rules), rules
    alerts = [(rule["title"], alert) for rule in rules for alert in rule["alerts"] if alert["phase"] == "firing"]
    return {(title, alert["labels"].get("series")): alert["value"] for title, alert in alerts}


def test_metrics_alert_sees_a_stop_and_a_burst_from_any_range(metlog):
    now = int(clock.now())
    lines = [f"paid:600|c|T{now - 900}", f"sent:600|c|#to:a|T{now - 900}", f"sent:600|c|#to:b|T{now - 5}"]
    metlog.send(metlog.statsd, [*lines, f"queue:70|g|T{now - 5}"])
    until("the metrics", lambda: metlog.one("select count(*) from metrics") == 4)

    def chart_of(query, start="-7d"):
        return card(metlog, f"/series?{query}&from={start}", "chart")

    assert len({dict(links(chart_of("name=paid", start)))["Alert on this"] for start in ["-1h", "-7d"]}) == 1
    assert "have fired" in follow(metlog, chart_of("name=paid"), "Alert on")[1]
    for query in ["name=paid", "name=sent&by=tag:to"]:
        alert_on(metlog, chart_of(query), comparison="<", threshold="1")
    for query in ["name=sent&stat=count", "name=queue"]:
        alert_on(metlog, chart_of(query), comparison=">", threshold="1")
    expected = {("paid: rate", "paid"): 0, ("sent: rate", "sent a"): 0}
    expected |= {("sent: count", "sent"): 600, ("queue: mean", "queue"): 70}
    until("they fire", lambda: firing(metlog) == expected, 120)


def test_the_offered_thresholds_of_a_service_fire_in_trouble(metlog):
    now = clock.now_ns()

    def span(ago, ms, status):
        start = now - ago * 10**9
        times = {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + ms * 10**6)}
        return {"traceId": f"{ago:032x}", "spanId": f"{ago:016x}", "kind": 2, "status": {"code": status}} | times

    def gauge(name, usual, lately):
        ages = range(1, 3600, 60)
        points = [{"timeUnixNano": str(now - ago * 10**9), "asDouble": usual if ago > 600 else lately} for ago in ages]
        return {"name": name, "gauge": {"dataPoints": points}}

    # For ten minutes there has been only one request, which was slow and failed.
    spans = [span(ago, 40, 0) | {"name": "pay"} for ago in range(600, 3600, 10)] + [span(1, 900, 2) | {"name": "pay"}]
    send_otlp(metlog, "traces", {"resourceSpans": [{"resource": resource("shop"), "scopeSpans": [{"spans": spans}]}]})
    gauges = [gauge("node_memory_MemAvailable_bytes", 8e9, 1e6), gauge("nodejs_eventloop_utilization_ratio", 0.6, 1)]
    metrics = {"resource": resource("shop"), "scopeMetrics": [{"metrics": gauges}]}
    send_otlp(metlog, "metrics", {"resourceMetrics": [metrics]})
    send(metlog, [now / 1e9 - 1] * 11, severity=3)

    page = metlog.get("/services?service=shop&from=-7d").decode()
    expected = {"Traffic": "<= 0.025", "Request time": "> 80", "Error rate": "> 5", "Error messages": "> 10"}
    expected |= {"Host memory available": "< 2000000000", "Node event loop utilisation": "> 0.9"}
    for title, condition in expected.items():
        fields = alert_on(metlog, page.split(f">{title}</h")[1])
        assert f"{fields['alert.comparison']} {fields['alert.threshold']}" == condition
    alert_on(metlog, metlog.get("/traces?errors=1&from=-7d").decode())
    until("all fire", lambda: len(firing(metlog)) == len(expected) + 1, 120)


def test_new_exception_in_a_backlog_is_announced(metlog):
    for kind, minutes in [("Ongoing", [200, 1]), ("Over", [90, 80, 70]), ("Known", [3000, 30, 20, 1])]:
        send(metlog, [clock.now() - 60 * ago for ago in minutes], severity=3, fields={"exception.type": kind})
    alert_on(metlog, metlog.get("/exceptions").decode())
    until("it fires", lambda: firing(metlog), 120)
    [rule] = json.loads(metlog.get("/api/alerts"))["rules"]
    assert {alert["labels"]["exception"]: alert["value"] for alert in rule["alerts"]} == {"Ongoing": 2, "Over": 3}


def test_panels_keep_the_parameters_and_the_range_of_their_reports(metlog):
    at = clock.now() - 3 * 86_400
    for logger, user in [("notes", "a"), ("mail", "b"), ("mail", "c")]:
        send(metlog, [at], logger=logger, fields={"user": user})
    for service, dashboard in [("notes", "New dashboard"), ("mail", "Mine"), ("", "Mine")]:
        report = metlog.get(f"/reports/unique-users?service={service}&from=-7d").decode()
        _, menu = follow(metlog, report, "Add to dashboard")
        if dashboard == "New dashboard":
            address, form = follow(metlog, menu, dashboard)
            save(metlog, address, inputs(form) | {"title": "Mine"})
        else:
            path = choose_dashboard(metlog, menu, dashboard).partition("?")[0]

    page = metlog.get(path).decode()
    assert [chart(figure)["values"] for figure in page.split("<figure")[1:]] == [[[1]], [[2]], [[3]]]
    assert "Unique users per day · service: mail" in page and "Last 7 days</summary>" in page


def test_another_range_begins_with_the_first_rows_and_compare_keeps_the_search(metlog):
    assert dict(links(metlog.get("/messages?skip=100").decode()))["Last 5 minutes"] == "/messages?from=-5m"
    _, page = follow(metlog, metlog.get("/traces?service=shop&errors=1&min=1s").decode(), "Compare")
    assert inputs(page)["base"] == "service=shop"
    assert inputs(page)["filter"] == "(status=error or attributes.error=true) duration_nanos>=1000000000"
    assert 'class="fault"' not in page
