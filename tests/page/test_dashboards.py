"""Big numbers, thresholds, legends, variables, layouts and downloads."""

import csv
import io
import json
import re
import urllib.parse

import clock
from metlog_process import until
from saved_reports import COUNTS, NEW, WITHIN, dashboard, minutes_ago, post, save, send
from shifted_clock import LAST_MINUTE
from web_pages import card, chart, links, rows, text

BY_LOGGER = {
    "title": "Counts",
    "sql": f"select logger, count(*) as n {WITHIN} and logger in (:who) group by 1 order by 1",
    "chart.type": "none",
    "parameters.who.query": f"select distinct logger {WITHIN}",
    "parameters.who.multiple": "true",
}


def test_big_number_has_a_trend_and_is_never_stale(start_metlog, clock):
    clock.set(LAST_MINUTE - 60)
    metlog = start_metlog()
    send(metlog, [LAST_MINUTE - 60 * minutes for minutes in [90, 90, 30, 30, 20]])
    number = {"sql": COUNTS, "chart.type": "number"}
    path = dashboard(
        metlog,
        save(metlog, NEW, {"title": "One", "sql": f"select count(*) as n {WITHIN}", "chart.critical": "3"}),
        save(metlog, NEW, number | {"title": "Latest"}),
        save(metlog, NEW, number | {"title": "Total", "chart.summary": "sum", "chart.unit": "bytes"}),
    )
    for now in clock.sweep():
        assert text(card(metlog, path, "one")).endswith("n critical 3 +50 % , was 2"), now
        assert re.search(r"n – no value since .* when it was 1 ", text(card(metlog, path, "latest"))), now
        total = card(metlog, path, "total")
        assert "n 3 B total" in text(total) and total.count('<path class="line"') == 2, now


def test_promql_panel_has_a_legend_thresholds_variables_and_a_rate_interval(start_metlog):
    metlog = start_metlog()
    metlog.send(metlog.statsd, [f"oven.heat:2|g|#room:{room}" for room in ["a.b", "axb", "c"]])
    until("the gauges", lambda: metlog.get("/prometheus/api/v1/query?query=oven_heat").count(b"room") == 3)
    report = {
        "title": "Heat",
        "language": "promql",
        "sql": 'max_over_time(oven_heat{room=~"$room"}[$__rate_interval])',
        "parameters.room.query": "label_values(oven_heat, room)",
        "parameters.room.multiple": "true",
    }
    style = {"chart.legend": "in {{room}}", "chart.unit": "°C", "chart.warning": "3", "chart.critical": "5"}
    path = dashboard(metlog, save(metlog, NEW, report | style))

    drawn = chart(card(metlog, path, "heat"))
    assert (drawn["names"], drawn["unit"]) == (["in a.b", "in axb", "in c"], "°C")
    assert [level for level, *_ in drawn["levels"]] == [5, 3]
    assert chart(card(metlog, f"{path}?room=a.b&room=c", "heat"))["names"] == ["in a.b", "in c"]


def test_variable_is_filled_from_a_query_and_takes_several_values(start_metlog):
    metlog = start_metlog()
    for logger in ["a", "it's", "c"]:
        send(metlog, [minutes_ago(1)], logger=logger)
    single = save(metlog, NEW, {"title": "Single", "sql": "select :who as who"})
    path = dashboard(metlog, single, save(metlog, NEW, BY_LOGGER))

    assert re.findall(r'type="checkbox" name="who" value="([^"]*)"', metlog.get(path).decode()) == ["a", "c", "it's"]
    assert rows(card(metlog, path, "counts")) == ["a 1", "c 1", "it's 1"]
    chosen = f"{path}?who=a&who=it%27s"
    panel = card(metlog, chosen, "counts")
    assert rows(panel) == rows(card(metlog, links(panel)[0][1], "result")) == ["a 1", "it's 1"]
    assert "takes only one value" in card(metlog, chosen, "single")
    assert rows(card(metlog, f"{path}?who=c", "single")) == ["c"]

    alert = BY_LOGGER | {"alert.threshold": "0", "alert.window": "1h"}
    assert "an alert needs a default for `who`" in post(metlog, NEW, alert).text
    save(metlog, NEW, alert | {"parameters.who.default": "a\r\nc"})

    def firing():
        return [it["labels"] for rule in json.loads(metlog.get("/api/alerts"))["rules"] for it in rule["alerts"]]

    until("it fires", lambda: firing() == [{"logger": "a"}, {"logger": "c"}])


def test_dashboard_of_an_earlier_release_keeps_its_layout(start_metlog, tmp_path):
    saved = tmp_path / "saved/dashboards"
    saved.mkdir(parents=True)
    panels = '[[panels]]\nreport = "top-tokens"\nwide = true\n[[panels]]\nreport = "error-rate"\nwide = false\n'
    (saved / "old.1.toml").write_text(f'# saved by {{"author":null,"loggers":null}}\ntitle = "Old"\n{panels}')
    metlog = start_metlog(warehouse=tmp_path)
    page = metlog.get("/dashboards/old").decode()
    assert re.findall(r'data-width="(\d+)"', page) == ["12", "6"] and "refresh-seconds" not in page
    assert "must be a duration" in post(metlog, "/dashboards/old/edit", {"title": "Old", "refresh": "often"}).text


def test_search_results_are_downloaded_as_text(start_metlog):
    metlog = start_metlog()
    send(metlog, [clock.now() - 5], payload='=HYPERLINK("x") :from', fields={"user": "u3"})
    send(metlog, [clock.now() - 5], payload="other")
    offered = dict(links(metlog.get("/messages?filter=fields.user%3Du3").decode()))

    [row] = csv.DictReader(io.StringIO(metlog.get(offered["CSV"]).decode("utf-8-sig")))
    assert (row["service"], row["payload"]) == ("shop", '\'=HYPERLINK("x") :from')
    assert json.loads(metlog.get(offered["JSON lines"]))["fields"] == {"user": "u3"}


def test_variable_reaches_the_panels_that_only_name_it(start_metlog):
    metlog = start_metlog()
    for logger in ["a", "b", "c"]:
        send(metlog, [minutes_ago(1)], logger=logger)
    metlog.send(metlog.statsd, [f"jobs:2|g|#who:{who}" for who in ["a", "b", "c"]])
    until("the gauges", lambda: metlog.get("/prometheus/api/v1/query?query=jobs").count(b"who") == 3)
    equal = {"title": "Equal", "sql": f"select count(*) as n {WITHIN} and logger = :who", "chart.type": "none"}
    braces = {"title": "Braces", "language": "promql", "sql": 'count(jobs{who="${who}"})', "chart.type": "number"}
    path = dashboard(metlog, *[save(metlog, NEW, report) for report in [equal, BY_LOGGER, braces]])

    for query, count in [("", 3), ("?who=a&who=c", 2), ("?who=b", 1)]:
        assert rows(card(metlog, path + query, "equal")) == [str(count)]
        assert f"value {count} latest" in text(card(metlog, path + query, "braces"))
    new_panel = dict(links(metlog.get(f"{path}?edit-version=1").decode()))["New panel"]
    editor = post(metlog, new_panel, equal | {"title": "New"}).text
    assert rows(editor.split('id="new"')[1]) == ["3"]


def test_a_search_leads_to_an_alert_and_to_a_dashboard(start_metlog):
    metlog = start_metlog()
    send(metlog, [minutes_ago(1)] * 2, severity=3)

    def submit(page, label):
        address = dict(links(metlog.get(page).decode()))[label]
        return save(metlog, address, dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(address).query)))

    for page in ["/messages?filter=severity%3D3", "/traces?errors=1"]:
        assert submit(page, "Add to dashboard").startswith("/dashboards?")
        assert submit(page, "Alert on this").startswith("/alerts")

    def values():
        rules = json.loads(metlog.get("/api/alerts"))["rules"]
        return {rule["title"]: [alert["value"] for alert in rule["alerts"]] for rule in rules if not rule["error"]}

    until(
        "one fires",
        lambda: values() == {"Logs: severity=error": [2], "Spans: status=error or error=true": []},
        120,
    )
    navigation = metlog.get("/reports").decode().split('aria-label="Views"')[1].split("</nav>")[0]
    assert text(f"<{navigation}") == "Overview Incidents Services Exceptions Logs Metrics Traces Dashboards Alerts"


def test_pasted_rule_has_its_runbook_and_no_raw_placeholders(start_metlog):
    metlog = start_metlog()
    rule = """- alert: Down
  expr: label_replace(vector(1), "job", "mailer", "", "")
  annotations:
    summary: "{{ $labels.job }} is down"
    runbook_url: https://wiki.example.org/down
"""
    page = save(metlog, NEW, {"sql": rule})
    until("it fires", lambda: "mailer is down" in metlog.get(page).decode(), 120)
    shown = metlog.get(page).decode()
    assert "‹job› is down" in shown and "{{" not in text(shown)
    assert dict(links(shown))["Runbook"] == "https://wiki.example.org/down"
    on_page = ["mailer is down" in metlog.get(f"/services?service={name}").decode() for name in ["mailer", "shop"]]
    assert on_page == [True, False]
