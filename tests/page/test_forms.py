"""The short forms: an alert's one value and chart, the menu of dashboards, the measures of Metrics, and zones."""

import json
import re
import urllib.parse

import clock
import pytest
import requests
from metlog_process import until
from saved_reports import NEW, choose_dashboard, dashboard, post, save, send
from web_pages import PostedForm, card, chart, links, text


@pytest.fixture
def metlog(start_metlog):
    metlog = start_metlog()
    for ms in [1000, 4000]:
        send(metlog, [clock.now() - 5], fields={"took_ms": ms, "size_bytes": 3_000_000})
    metlog.send(metlog.statsd, ["render:250|ms", "orders:1|c"])
    until("the metrics", lambda: metlog.one("select count(*) from metrics") == 2)
    return metlog


def follow(metlog, path, label):
    address = dict(links(metlog.get(path).decode()))[label]
    return address, metlog.get(address).decode()


def choices(page, name):
    return re.findall(r'<option value="([^"]*)"', page.split(f'<select name="{name}">')[1].split("</select>")[0])


def test_an_alert_names_its_value_and_takes_a_threshold_in_any_unit_of_it(metlog):
    two = "/messages/chart?measure=mean&field=took_ms&measure2=sum&field2=size_bytes"
    address, form = follow(metlog, two, "Alert on this")
    assert choices(form, "alert.column") == ["mean of took_ms", ""] and "Threshold (bytes)" in text(form)
    fields = dict(PostedForm(form).fields)
    for column, typed, condition, threshold, value in [
        ("", "5MB", "sum of size_bytes is > 4.77 MiB", 5e6, 6e6),
        ("", "1.5 MiB", "sum of size_bytes is > 1.5 MiB", 1.5 * 2**20, 6e6),
        ("mean of took_ms", "2s", "mean of took_ms is > 2000 ms", 2000, 2500),
    ]:
        changed = fields | {"title": typed, "alert.column": column, "alert.threshold": typed}
        preview = post(metlog, address, changed | {"action": "preview"}).text
        assert f"1 alert It fires when the {condition} over the last 5 min" in text(preview)
        assert f"the worst value is {'2500 ms' if column else '5.72 MiB'}" in text(preview)
        drawn = chart(preview)
        assert (preview.count("<figure"), drawn["threshold"], drawn["values"][0][-1]) == (1, threshold, value)
        save(metlog, address, changed)

    def firing():
        rules = json.loads(metlog.get("/api/alerts"))["rules"]
        return {rule["title"]: alert["value"] for rule in rules for alert in rule["alerts"]}

    until("all fire", lambda: firing() == {"5MB": 6e6, "1.5 MiB": 6e6, "2s": 2500}, 120)
    assert "5.72 MiB" in text(metlog.get(f"{two}&show=number").decode())
    refused = post(metlog, address, fields | {"alert.threshold": "2s"})
    assert refused.status_code == 422 and "alert.threshold: " in refused.text
    assert dict(PostedForm(refused.text).fields)["alert.threshold"] == "2s"


def test_an_alert_on_a_timer_takes_one_percentile(metlog):
    address, form = follow(metlog, "/series?name=render", "Alert on this")
    fields = dict(PostedForm(form).fields)
    assert fields["query.stat"] == "p99" and "It fires when the p99 is > 10 ms" in text(form)
    save(metlog, address, fields | {"query.stat": "p95"})
    assert "render: p95" not in metlog.get("/reports").decode()
    until("it is listed", lambda: "render: p95" in metlog.get("/alerts").decode())


def test_a_saved_alert_keeps_the_controls_that_a_new_one_lacks(metlog):
    address, form = follow(metlog, "/series?name=orders&show=number&gaps=zero", "Alert on this")
    assert '<select name="query.show">' not in form
    save(metlog, address, dict(PostedForm(form).fields))
    report = until("it is listed", lambda: dict(links(metlog.get("/alerts").decode())).get("orders: rate"))
    _, form = follow(metlog, report, "Edit")
    fields = dict(PostedForm(form).fields)
    assert (fields["query.show"], choices(form, "query.show")) == ("number", ["time", "number"])
    assert (fields["query.gaps"], choices(form, "query.gaps")) == ("zero", ["", "zero"])


def test_a_chart_shows_an_old_setting_only_while_it_is_set(metlog):
    def settings(path):
        return set(re.findall(r'name="chart\.(\w+)"', metlog.get(f"{path}/edit").decode()))

    slowest = {"query.kind": "measure", "query.measure": "max", "query.field": "took_ms", "chart.warning": "1.5s"}
    plain = save(metlog, NEW, slowest)
    assert chart(card(metlog, plain, "result"))["levels"] == [[1500, "warn", "warning"]]
    assert settings(plain) == {"legend", "warning", "critical"}
    assert settings(save(metlog, NEW, slowest | {"chart.type": "bars"})) == settings(plain) | {"type"}


def test_the_menu_of_dashboards_adds_a_chart_or_a_query(metlog):
    path = dashboard(metlog)
    for title, view, number in [
        ("chart", "/messages/chart?measure=sum&field=took_ms&show=number", "5,000 ms"),
        ("query", "/explore?sql=" + urllib.parse.quote('select 77 as "n"\n-- name="sql"'), "77"),
    ]:
        _, menu = follow(metlog, view, "Add to dashboard")
        assert choose_dashboard(metlog, menu, "Shop", title=title).startswith(path)
        assert f">{number}</strong>" in card(metlog, path, title)
    assert choose_dashboard(metlog, menu, "New dashboard", title="Other").startswith("/dashboards/-/new?")


def test_metrics_offers_what_suits_the_metric_and_keeps_older_addresses(metlog):
    counter, timer = [metlog.get(f"/series?name={name}").decode() for name in ["orders", "render"]]
    assert "p95" in choices(timer, "stat") and "p95" not in choices(counter, "stat")
    assert "heat" in choices(timer, "show") and "heat" not in choices(counter, "show")
    older = metlog.get("/series?name=render&stat=min&stat=max&percentile=12.5&every=900").decode()
    assert chart(older)["names"] == ["render min", "render max", "render p12.5"]
    assert re.findall(r'<option value="([^"]+)" selected', older) == ["min", "max", "p12.5", "15m"]


def test_every_link_in_a_browser_names_its_zone(metlog):
    for query, cookies, zone in [
        ("", {}, "utc"),
        ("", {"metlog_zone": "Asia/Tokyo"}, "Asia%2FTokyo"),
        ("?zone=utc", {"metlog_zone": "Asia/Tokyo"}, "utc"),
    ]:
        address = f"http://127.0.0.1:{metlog.http}/messages/chart{query}"
        page = requests.get(address, headers={"Accept": "text/html"}, cookies=cookies, timeout=60).text
        others = [label for label, link in links(page) if link.startswith("/") and f"zone={zone}" not in link]
        assert others in (["Show local times"], ["Show times in UTC"])
