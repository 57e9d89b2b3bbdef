"""Panels and alerts show what happened: the whole range, gaps, all columns, and the values that are compared."""

import html
import json
import re
import urllib.parse

import pytest
from metlog_process import Receiver, until
from saved_reports import COUNTS, NEW, WITHIN, dashboard, minutes_ago, save, send
from shifted_clock import LAST_MINUTE
from web_pages import card, chart, links


def alerts(metlog):
    return [alert for rule in json.loads(metlog.get("/api/alerts"))["rules"] for alert in rule["alerts"]]


@pytest.mark.parametrize("settings", [{}, {"chart.type": "line"}])
def test_panel_spans_the_range_and_has_gaps(start_metlog, settings):
    metlog = start_metlog()
    start = minutes_ago(90)
    send(metlog, [start + 600, start + 720, start + 721])
    path = dashboard(metlog, save(metlog, NEW, {"title": "Counts", "sql": COUNTS} | settings))

    drawn = chart(card(metlog, f"{path}?from={start}&to={start + 3600}", "counts"))
    assert drawn["range"] == [start, start + 3600]
    assert drawn["values"] == [[None] * 10 + [1, None, 2] + [None] * 47]


@pytest.mark.parametrize("settings", [{}, {"chart.type": "bars"}, {"chart.type": "heat"}])
def test_panel_keeps_all_columns_and_rows(start_metlog, settings):
    metlog = start_metlog()
    sql = "select concat('route', value) as name, 7 as requests, 8 as p95_ms, value + 900 as errors from range(60)"
    path = dashboard(metlog, save(metlog, NEW, {"title": "Routes", "sql": sql} | settings))

    panel = card(metlog, path, "routes")
    assert all(f">{text}<" in panel for text in ["requests", "p95_ms", "errors", "route59", "959"])


BELOW = {"alert.comparison": "<", "alert.threshold": "5"}


@pytest.mark.parametrize(
    ("value", "settings", "missing"),
    [
        ("count(*) as n", {}, 0),
        ("count(*)", {}, 0),
        ("max(severity) as n", {}, None),
        ("count(*) as n", BELOW, None),
        ("count(*) as n", BELOW | {"chart.type": "columns"}, None),
    ],
)
def test_missing_row_is_zero_only_for_a_count_without_an_alert(start_metlog, value, settings, missing):
    metlog = start_metlog()
    start = minutes_ago(90)
    send(metlog, [start, start + 60], severity=1)
    send(metlog, [start], severity=1, logger="stopped")
    sql = f"select time_bucket(:bucket, timestamp) as time, logger, {value} {WITHIN} group by 1, 2"
    path = save(metlog, NEW, {"title": "Counts", "sql": sql, "from": "-1h"} | settings)

    drawn = chart(card(metlog, f"{path}?from={start}&to={start + 3600}", "result"))
    assert [values[:2] for values in drawn["values"]] == [[1, 1], [1, missing]]


def test_alert_finds_the_value_of_its_chart_in_any_range(start_metlog, clock):
    clock.set(LAST_MINUTE - 60)
    metlog = start_metlog()
    minute = LAST_MINUTE - 120
    send(metlog, [minute + second for second in range(45)])
    rule = {"alert.comparison": ">", "alert.threshold": "10", "alert.window": "10m"}
    path = save(metlog, NEW, {"title": "Counts", "sql": COUNTS, "from": "-1h"} | rule)
    until("it fires", lambda: [alert["value"] for alert in alerts(metlog)] == [45])

    for now in clock.sweep():
        for start in ["-15m", "-1h", "-24h"]:
            page = metlog.get(f"{path}?from={start}").decode()
            drawn = chart(page)
            assert (max(filter(None, drawn["values"][0])), drawn["threshold"]) == (45, 10), now
            assert [began for began, _ in drawn["firing"]] == [minute], now
            assert 'id="alert-state"' in page and 'id="alert-values"' not in page


def test_notification_links_to_its_value_and_the_past_is_replayed(start_metlog):
    receiver = Receiver()
    webhook = receiver.url.split("submit")[0]
    metlog = start_metlog(extra=f'[alert]\nwebhook = "{webhook}"\n')
    burst = minutes_ago(30)
    send(metlog, [burst] * 20 + [minutes_ago(1)] * 12)
    sql = f"select logger, count(*) as n {WITHIN} group by 1"
    rule = {"alert.comparison": ">", "alert.threshold": "10", "alert.window": "10m"}
    path = save(metlog, NEW, {"title": "Counts", "answers": "See the runbook", "sql": sql} | rule)
    until("the notification", lambda: receiver.documents)

    [alert] = json.loads(receiver.documents["/"][0])["alerts"]
    assert (alert["annotations"]["description"], alert["annotations"]["threshold"]) == ("See the runbook", "> 10")
    link = urllib.parse.urlsplit(alert["generatorURL"])
    assert link.path == path.replace("/reports/", "/alerts/rules/") and link.query.endswith("label.logger=shop")
    assert dict(links(card(metlog, "/alerts", "rules")))["Edit"] == f"{path}/edit"
    assert ">12<" in card(metlog, f"{path}?{link.query}", "result")
    assert "firing" in metlog.get(f"{path}?{link.query}").decode().split('id="alert-state"')[1].split("</ul>")[0]

    past = f"{path}?from={burst - 180}&to={burst + 720}"
    replays = []

    def is_replayed_whole():
        replays.append(card(metlog, past, "alert-values"))
        return "done in time" not in replays[-1]

    until("all evaluations are done", is_replayed_whole, 120)
    drawn = chart(replays[-1])
    assert (drawn["names"], drawn["threshold"]) == (["logger=shop"], 10)
    assert [end - began for began, end in drawn["firing"]] == [600]


@pytest.mark.parametrize(
    "fields",
    [
        {"title": "Hot", "sql": "oven_heat > 0.5", "language": "promql"},
        {"sql": "- alert: Hot\n  expr: oven_heat > 0.5\n  labels:\n    team: cooks\n"},
    ],
)
def test_pasted_prometheus_rule_fires_and_its_chart_has_both_sides(start_metlog, fields):
    metlog = start_metlog()
    metlog.send(metlog.statsd, ["oven.heat:1.05|g|#room:kitchen", "oven.heat:0.25|g|#room:cellar"])
    until("the gauges", lambda: metlog.get("/prometheus/api/v1/query?query=oven_heat").count(b"room") == 2)
    form = metlog.get("/alerts/new").decode()
    untouched = {
        name: html.unescape(value)
        for name, value in re.findall(r'<input [^>]*?name="(alert\.\w+|example)" value="([^"]*)"', form)
    }
    save(metlog, "/alerts/new", untouched | {"alert.comparison": ">"} | fields)
    until("it fires", lambda: [alert["labels"]["room"] for alert in alerts(metlog)] == ["kitchen"])

    assert alerts(metlog)[0]["labels"].get("team") == (None if "title" in fields else "cooks")
    [rule] = json.loads(metlog.get("/api/alerts"))["rules"]
    drawn = chart(metlog.get(f"/reports/{rule['rule']}").decode())
    assert ([values[-1] for values in drawn["values"]], drawn["threshold"]) == ([1.05, 0.25], 0.5)


def test_deleting_names_the_dashboards_and_can_be_undone(start_metlog):
    metlog = start_metlog()
    report = save(metlog, NEW, {"title": "Answer", "sql": "select 41 as n"})
    path = dashboard(metlog, report)
    save(metlog, f"{report}/edit", {"version": "1", "title": "Answer", "sql": "select 42 as n"})
    assert f'<a href="{path}">Shop</a>' in metlog.get(f"{report}/edit").decode().split("Delete…")[1]
    earlier = metlog.get(f"{report}/edit?earlier=1").decode()
    assert "select 41 as n</textarea>" in earlier and 'name="version" value="2"' in earlier

    save(metlog, f"{report}/edit", {"action": "delete", "version": "2"})
    assert "The report was deleted" in card(metlog, path, "answer")
    save(metlog, f"{report}/edit", {"action": "restore"})
    assert ">42<" in card(metlog, path, "answer")
    assert 'value="Shop (copy)"' in metlog.get(f"/dashboards/-/new?copy={path.split('/')[-1]}").decode()


def test_explore_offers_to_save_a_query_with_parameters(start_metlog):
    page = start_metlog().get("/explore/result?sql=select+:name").decode()
    assert "Query failed" in page and "Save as report" in page


def test_search_knows_short_names_and_completes(start_metlog):
    metlog = start_metlog()
    send(metlog, [minutes_ago(1)] * 2, fields={"resource.service.version": "1.5.0", "amount": "70"})
    send(metlog, [minutes_ago(1)], logger="mail er", fields={"amount": "101"})

    def rows(typed):
        return card(metlog, "/messages?" + urllib.parse.urlencode({"typed": "messages", "filter": typed}), "rows")

    for typed in ["version:1.5.0", "service.version:1.5.0", "service.name:shop", "amount:[50 TO 100]"]:
        assert rows(typed).count('<a class="row"') == 2, typed
    assert rows('service:(shop OR "mail er")').count('<a class="row"') == 3
    assert "2 messages with a longer name" in rows("fields.version=1.5.0")
    assert "has the field <code>colour</code>" in rows("colour:red")

    def offered(query):
        return json.loads(metlog.get(f"/explore/completions?{query}"))

    assert offered("table=messages&prefix=ver") == ["resource.service.version"]
    assert offered("table=messages&field=version") == ["1.5.0"]
    assert offered("table=messages&field=service&prefix=M") == ['"mail er"']
    for table in ["spans", "metrics"]:
        assert offered(f"table={table}&prefix=servi") == ["service"]
        assert offered(f"table={table}&field=service") == offered(f"table={table}&field=none") == []
