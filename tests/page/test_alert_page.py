"""An alert's page and units, and the rules that all charts follow about the future and about scales."""

import bisect
import csv
import io
import json
import random
import re
import urllib.parse
from collections import Counter

import clock
import otlp_points
from http_stub import Stub
from metlog_process import free_port, until
from otlp_points import metric, number
from remote_write import series, write
from saved_reports import save, send
from web_pages import card, chart, links, resource, rows, send_otlp, text

RULE_FILE = """groups:
- name: hosts
  interval: 1s
  rules:
  - alert: Swollen
    expr: max by (job) (resident_bytes) > 1073741824
"""
SQL_RULE = """title = "Slowest"
sql = "select 2500000000 as slowest_nanos"
[alert]
threshold = "> 2e9"
every = "1s"
receiver = ["hook", "chat"]
"""


def with_intake(start_metlog, **options):
    intake, otlp = free_port(), free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{intake}"\notlp_http = "127.0.0.1:{otlp}"\n', **options)
    metlog.intake, metlog.otlp = intake, otlp
    return metlog


def test_an_alert_has_its_unit_everywhere_and_notifications_lead_to_its_page(start_metlog, tmp_path):
    (folder := tmp_path / "reports").mkdir()
    (folder / "hosts.yml").write_text(RULE_FILE)
    # The name of a rule may be that of a route.
    (folder / "new.toml").write_text(SQL_RULE)
    with Stub() as hook, Stub() as chat:
        receivers = "".join(
            f'[[alert.receivers]]\nname = "{name}"\ntype = "{kind}"\nurl = "http://{stub.address}"\n'
            for name, kind, stub in [("hook", "webhook", hook), ("chat", "slack", chat)]
        )
        default = f'[alert]\nwebhook = "http://{hook.address}"\n'
        metlog = with_intake(start_metlog, extra=f'[web]\nreports = "{folder}"\n{default}{receivers}')
        now = int(clock.now())
        send(metlog, [now - 5], fields={"size_bytes": 3 * 2**20})
        write(metlog.intake, series("resident_bytes", [(now - 5, 1.5 * 2**30)]))
        # Only the sender says what this metric measures.
        heap = metric("gauge", "heap", [number(now - 5, 2**21)]) | {"unit": "By"}
        otlp_points.send(f"http://127.0.0.1:{metlog.otlp}/v1/metrics", heap)
        until("the metric", lambda: metlog.one("select count(*) from metrics where name = 'heap'"))
        for title, keys in [
            ("Largest", {"kind": "measure", "measure": "max", "field": "size_bytes"}),
            ("Heap", {"kind": "metric", "type": "gauge", "name": "heap", "stat": "max"}),
        ]:
            rule = {"title": title, "alert.threshold": "1MiB", "alert.every": "1s", "alert.window": "30m"}
            save(metlog, "/alerts/new", rule | {f"query.{key}": value for key, value in keys.items()})

        def told():
            alerts = [alert for request in hook.requests for alert in json.loads(request.body)["alerts"]]
            return {alert["labels"]["alertname"]: alert for alert in alerts}

        until("all are told", lambda: len(told()) == 4 and chat.requests, 120)
        assert "Slowest: 2.5 s, threshold &gt; 2 s" in json.loads(chat.requests[0].body)["text"]
        listed = card(metlog, "/alerts", "rules")
        for title, value, limit, raw in [
            ("Slowest", "2.5 s", "2 s", ["2500000000", "> 2000000000"]),
            ("Swollen", "1.5 GiB", "1 GiB", ["1610612736", "> 1073741824"]),
            ("Largest", "3 MiB", "1 MiB", ["3145728", "> 1048576"]),
            ("Heap", "2 MiB", "1 MiB", ["2097152", "> 1048576"]),
        ]:
            alert = told()[title]
            said = alert["annotations"]
            assert [said["summary"], said["value"], said["threshold"]] == [f"{title}: {value}", *raw]
            assert any(title in row and f"{value} > {limit}" in row for row in rows(listed)), title
            link = urllib.parse.urlsplit(alert["generatorURL"])
            assert urllib.parse.unquote(dict(links(listed))[title]) == urllib.parse.unquote(link.path)
            assert title not in dict(links(metlog.get("/reports").decode()))
            # Earlier releases linked to the report.
            for path in [link.path, link.path.replace("/alerts/rules/", "/reports/")]:
                page = metlog.get(f"{path}?{link.query}").decode()
                assert f"is > {limit}" in text(page) and f"1 firing Value: {value}" in text(page), title
                [change] = rows(page.split('id="history"')[1])
                assert f"firing {title}: {value}" in change
                assert title == "Slowest" or f"Alert when a value is > {limit}." in text(page)
            assert metlog.get(dict(links(page))["Save a copy"])
            silence_links = [url for label, url in links(page) if label == "Silence"]
            assert len(silence_links) == len(set(silence_links)), title
            save(metlog, dict(links(page))["Silence"], {"until": "1h", "reason": f"Know {title}", "author": "jo"})
            [silence] = rows(card(metlog, link.path, "silences"))
            assert f"Know {title}" in silence


def test_an_invalid_rule_has_its_page(start_metlog, tmp_path):
    (folder := tmp_path / "reports").mkdir()
    (folder / "typo.toml").write_text('title = "Typo"\nsqll = "select 1"\n[alert]\nthreshold = 0\n')
    metlog = start_metlog(extra=f'[web]\nreports = "{folder}"\n')
    until("its alert", lambda: "typo cannot be evaluated" in text(metlog.get("/alerts").decode()))
    assert "Edit" not in dict(links(card(metlog, "/alerts", "rules")))
    page = metlog.get("/alerts/rules/typo").decode()
    assert "did you mean `sql`" in text(page) and "no such report" not in text(page).lower()
    [change] = rows(page.split('id="history"')[1])
    assert "firing typo cannot be evaluated" in change
    save(metlog, dict(links(page))["Silence"], {"until": "1h", "reason": "Known", "author": "jo"})
    [silence] = rows(card(metlog, "/alerts/rules/typo", "silences"))
    assert "Known" in silence


def test_no_page_draws_a_line_over_the_future(start_metlog):
    metlog = with_intake(start_metlog)
    now = int(clock.now())
    send(metlog, [now - 600, now - 5], severity=3, payload="Traceback (most recent call last):\nKeyError: 'a'")
    span = {"traceId": "1" * 32, "spanId": "2" * 16, "name": "GET /", "kind": 2}
    span |= {"startTimeUnixNano": f"{now - 5}000000000", "endTimeUnixNano": f"{now - 4}000000000"}
    send_otlp(metlog, "traces", {"resourceSpans": [{"resource": resource("shop"), "scopeSpans": [{"spans": [span]}]}]})
    until("the span", lambda: metlog.one("select count(*) from spans"))
    within = f"from={now - 3600}&to={now + 3 * 3600}"
    paths = ["/traces?", "/traces/services?", "/messages?", "/messages/chart?", "/services?service=shop&"]
    for path in [*paths, "/explore?promql=vector(1)&"]:
        page = metlog.get(path + within).decode()
        plots = [chart(found) for found in re.findall(r'data-chart="[^"]*"', page)]
        later = clock.now()
        assert any(value for plot in plots for value in plot["values"][0]), path
        for plot in plots:
            for values in plot["values"][: plot["current"]]:
                assert all(value is None for at, value in zip(plot["times"], values, strict=True) if at > later), path
    assert "Values after the present are only in the data table." in page
    for path in ["/messages/patterns?", "/overview/pipeline?"]:
        lines = re.findall(r'<td class="course">.*?class="line" d="M([^"]*)h', metlog.get(path + within).decode())
        # A quarter of the range has passed, and a sparkline is 120 wide.
        assert lines and all(20 < float(line.split()[-1].split(",")[0]) < 40 for line in lines), path


def test_a_heat_map_of_durations_is_logarithmic_and_bins_have_their_unit(start_metlog):
    metlog = start_metlog()
    generator = random.Random(1)
    # There is nothing between 2 and 100.
    took = [0, 0.3, 1, 1.5, 100, 700, 1000] + [round(10 ** generator.uniform(2, 4.5)) for _ in range(25)]
    for ms in took:
        send(metlog, [clock.now() - 5], fields={"took_ms": ms, "size_bytes": 100 * ms, "wait_nanos": 1e6 * ms})
    bounds = [round(step * 10.0**power, 9) for power in range(-1, 6) for step in [1, 1.5, 2, 3, 5, 7]]
    expected = Counter(bounds[bisect.bisect(bounds, ms) - 1] if ms else None for ms in took)
    page = metlog.get("/messages/chart?kind=histogram&field=took_ms&show=heat").decode()
    found = Counter()
    for cell in csv.DictReader(io.StringIO(metlog.get(dict(links(page))["CSV"]).decode("utf-8-sig"))):
        found[float(cell["at_least"]) if cell["at_least"] else None] += float(cell["count"])
    assert found == expected
    drawn = [f"{bound:,g} ms" for bound in bounds if 0.3 <= bound <= max(took)]
    assert re.findall(r">([\d.,]+ ms) to under", page) == drawn and ">under 0.3 ms<" in page

    def bins(query):
        return [row.rsplit(" ", 3)[0] for row in rows(metlog.get(f"/messages/chart?kind=histogram&{query}").decode())]

    assert bins("field=size_bytes&width=500000")[1:3] == ["500 kB to under 1 MB", "1 MB to under 1.5 MB"]
    assert bins("field=size_bytes&width=524288")[1] == "512 KiB to under 1 MiB"
    assert bins("field=wait_nanos&width=5e8")[1] == "500 ms to under 1 s"
