"""The overview alone names the failing service, its deploy and its new exception."""

import json
import re

import clock
from metlog_process import free_port, until
from web_pages import card, links, rows, send_otlp


def attributes(values):
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]


def requests_of(service, version, minutes_ago, ms, exception=None):
    """A resource with a request in each of some minutes."""
    spans = []
    for minute in minutes_ago:
        start = clock.now_ns() - minute * 60 * 10**9
        span = {"traceId": f"{start:032x}", "spanId": f"{start:016x}", "name": "GET /", "kind": 2}
        span |= {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + ms * 10**6)}
        if exception:
            event = {"name": "exception", "attributes": attributes({"exception.type": exception})}
            span |= {"status": {"code": 2}, "events": [event]}
        spans.append(span)
    resource = {"attributes": attributes({"service.name": service, "service.version": version})}
    return {"resource": resource, "scopeSpans": [{"spans": spans}]}


def test_overview_shows_a_deploy_that_slows_and_breaks_a_service(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    metlog.otlp = port
    resources = [
        requests_of("accounts", "7", range(1, 110), 10),
        requests_of("accounts", "7", [90], 10, "OldError"),
        requests_of("mailer", "3", range(70, 110), 10),
        requests_of("pricing", "1.4.0", range(21, 110), 30),
        requests_of("pricing", "1.5.0", range(11, 21), 900),
        requests_of("pricing", "1.5.0", range(1, 11), 900, "KeyError"),
        requests_of("pricing", "1.4.0", [100, 30], 30, "OldError"),
    ]
    send_otlp(metlog, "traces", {"resourceSpans": resources})
    logged = {"type": "log", "logger": "accounts", "severity": 3, "fields": {"exception.type": "LoggedError"}}
    metlog.send(metlog.metlog, [json.dumps(logged)])
    until("the spans", lambda: metlog.one("select count(*) from spans") == 261)
    until("the message", lambda: metlog.one("select count(*) from messages") == 1)

    pricing, mailer, accounts = rows(card(metlog, "/", "services"))
    assert re.match(r"pricing failing slow since \S+ 100 % usually 2.2 % 900 ms usually 30 ms", pricing), pricing
    assert mailer.startswith("mailer silent") and accounts.startswith("accounts 0 %")
    assert [row.split()[:3] for row in rows(card(metlog, "/", "new-exceptions"))] == [
        ["KeyError", "pricing", "10"],
        ["LoggedError", "accounts", "1"],
    ]
    [deploy] = rows(card(metlog, "/", "recent-deploys"))
    assert deploy.startswith("pricing 1.4.0 → 1.5.0")
    behind = dict(links(card(metlog, "/", "new-exceptions")))
    assert len(rows(card(metlog, behind["KeyError"], "example-traces"))) == 10
    assert rows(card(metlog, behind["LoggedError"], "versions")) == ["not given 1"]

    overview = metlog.get("/").decode()
    assert "nothing was lost" in overview and "Good" not in overview and 'id="ledger"' not in overview
    assert 'id="ledger"' in metlog.get("/overview/pipeline").decode()


def test_jaegers_latencies_are_durations_that_occurred(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    metlog.otlp = port
    resources = [requests_of("pricing", "1", [5], ms) for ms in [*range(100, 300), *range(3000, 3201)]]
    send_otlp(metlog, "traces", {"resourceSpans": resources})
    until("the spans", lambda: metlog.one("select count(*) from spans") == 401)

    for quantile, expected in [(0.499, 3000), (0.498, 299)]:
        query = f"service=pricing&quantile={quantile}&lookback=3600000&step=3600000"
        [series] = json.loads(metlog.get(f"/api/metrics/latencies?{query}"))["metrics"]
        [point] = series["metricPoints"]
        assert 0.99 * expected <= point["gaugeValue"]["doubleValue"] <= expected


def test_service_that_only_times_its_requests_is_on_the_overview(start_metlog):
    metlog = start_metlog()
    metlog.send(metlog.statsd, ["api.request:40|ms|#service:cart", "api.query:900|ms|#service:cart"])
    until("the timers", lambda: metlog.one("select count(distinct name) from metrics where kind = 'timer'") == 2)
    [cart] = rows(card(metlog, "/", "services"))
    assert cart.startswith("cart – 40 ms")
