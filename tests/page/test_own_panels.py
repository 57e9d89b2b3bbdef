"""Panels that belong to their dashboard, shared reports, time ranges and pickers."""

import html
import json
import re
import urllib.parse

import pytest
from metlog_process import free_port, until
from remote_write import series, write
from saved_reports import NEW, WITHIN, choose_dashboard, dashboard, minutes_ago, post, save, send
from web_pages import PostedForm, card, links, text

COUNT = {"query.kind": "measure", "query.show": "number"}
COUNT_SQL = f"select count(*) as n {WITHIN}"


@pytest.fixture
def metlog(start_metlog):
    metlog = start_metlog()
    for logger, plan, count in [("shop", "free", 1), ("shop", "pro", 2), ('a "b" or c', "pro", 4), ("mail", "free", 8)]:
        send(metlog, [minutes_ago(2)] * count, logger=logger, fields={"plan": plan})
    return metlog


def get(metlog, path, **query):
    return metlog.get(path + "?" * bool(query) + urllib.parse.urlencode(query, doseq=True)).decode()


def numbers(page):
    return [int(number) for number in re.findall(r'<strong[^>]* title="(\d+)"', page)]


def badges(page):
    return [html.unescape(words) for words in re.findall(r'unfiltered">([^<]*)', page)]


def submit(metlog, page, path, **changes):
    """Posts the form of a page that was loaded from `path`."""
    action = re.search(r'<form[^>]* method="post"(?: action="([^"]*)")?', page)[1]
    return post(metlog, html.unescape(action or path), dict(PostedForm(page).fields) | changes)


def edit_panel(metlog, path, **changes):
    """Applies changes to a dashboard's first panel, and returns the editor's page."""
    editor = get(metlog, dict(links(get(metlog, path)))["Edit"])
    address = next(address for label, address in links(editor.split('class="panels"')[1]) if label == "Edit")
    return submit(metlog, get(metlog, address), address, **changes).text


def add(metlog, view, board="Shop", **changes):
    menu = get(metlog, dict(links(get(metlog, view)))["Add to dashboard"])
    return choose_dashboard(metlog, menu, board, **changes)


def own(**settings):
    """The fields of a dashboard whose panels count all logs, without and with SQL."""
    texts = [
        'title = "Logs"\n[query]\nshow = "number"',
        f'title = "SQL"\nsql = "{COUNT_SQL}"',
    ]
    return {"title": "Shop", "from": "-1h", "layout": json.dumps([{"text": it} for it in texts])} | settings


def test_a_new_panel_has_thresholds_is_no_report_and_leads_to_an_alert(metlog):
    path, reports = dashboard(metlog), text(get(metlog, "/reports"))
    add(metlog, "/messages/chart?show=number&filter=service%3Dshop", title="Orders", **{"chart.critical": "3"})
    assert "critical 3" in text(card(metlog, path, "orders")) and text(get(metlog, "/reports")) == reports
    opened = get(metlog, links(card(metlog, path, "orders"))[0][1])
    form = dict(links(opened))["Alert on this"]
    submit(metlog, get(metlog, form), form, **{"alert.window": "1h"})

    def values():
        return [it["value"] for rule in json.loads(metlog.get("/api/alerts"))["rules"] for it in rule["alerts"]]

    until("it fires", lambda: values() == [3])


@pytest.mark.parametrize("view", ["/messages/chart?show=number&", f"/explore?sql={urllib.parse.quote(COUNT_SQL)}&"])
def test_a_zoomed_panel_follows_its_dashboard_unless_that_is_chosen(metlog, view):
    send(metlog, [minutes_ago(25)] * 16)
    zoomed = f"{view}from={minutes_ago(30)}&to={minutes_ago(20)}"
    form = add(metlog, zoomed, "New dashboard", title="First")
    path = submit(metlog, get(metlog, form), form, title="Shop").headers["location"]
    assert add(metlog, zoomed, title="Second", keep_range="true") == path
    assert numbers(get(metlog, path)) == [31, 16]


def test_a_copy_and_an_added_report_do_not_change_with_the_report(metlog):
    report = save(metlog, NEW, {"title": "Count", "query.filter": "service=shop"} | COUNT)
    first = dashboard(metlog, report)
    form = dict(links(get(metlog, first)))["Save a copy"]
    copy = submit(metlog, get(metlog, form), form).headers["location"]
    add(metlog, report)
    save(metlog, f"{report}/edit", {"version": "1", "title": "Count"} | COUNT)
    assert [numbers(get(metlog, path)) for path in [first, copy]] == [[15, 3], [3]]


def test_a_report_that_a_script_adds_stays_shared(metlog):
    report = save(metlog, NEW, {"title": "Count", "query.filter": "service=shop"} | COUNT)
    name = report.split("/")[-1]
    path = save(metlog, "/dashboards/-/new", {"title": "Shop", "add": name})
    save(metlog, f"/dashboards/-/new?add={name}", {"dashboard": path.split("/")[-1]})
    save(metlog, f"{report}/edit", {"version": "1", "title": "Count"} | COUNT)
    assert numbers(get(metlog, path)) == [15, 15]


def test_the_duplicate_of_a_panel_that_was_changed_everywhere_is_independent(metlog):
    report = save(metlog, NEW, {"title": "Count"} | COUNT)
    path = dashboard(metlog, report)
    editor = edit_panel(metlog, path, everywhere="true", **{"query.filter": "service=mail"})
    editor = post(metlog, dict(links(editor))["Duplicate"], {"layout": dict(PostedForm(editor).fields)["layout"]}).text
    assert submit(metlog, editor, path).status_code == 303
    save(metlog, f"{report}/edit", {"version": "2", "title": "Count"} | COUNT)
    assert numbers(get(metlog, path)) == [15, 8]


def test_an_automatic_title_follows_the_chart(metlog):
    path = dashboard(metlog)
    add(metlog, "/messages/chart?show=number&filter=service%3Dshop")
    [title] = re.findall("<h2>(.*?)</h2>", edit_panel(metlog, path, **{"query.filter": "service=mail"}))
    assert "mail" in title and "shop" not in title


def test_a_change_everywhere_overwrites_nobody(metlog):
    report = save(metlog, NEW, {"title": "Count"} | COUNT)
    path = dashboard(metlog, report)
    change = {"query.filter": "service=mail", "everywhere": "true"}

    editor = edit_panel(metlog, path, **change)
    save(metlog, f"{path}/edit", dict(PostedForm(get(metlog, f"{path}/edit")).fields) | {"answers": "theirs"})
    assert submit(metlog, editor, path).status_code == 409 and numbers(get(metlog, report)) == [15]

    editor = edit_panel(metlog, path, **change)
    save(metlog, f"{report}/edit", {"version": "1", "title": "Count", "query.filter": "service=shop"} | COUNT)
    refused = submit(metlog, editor, path)
    assert refused.status_code == 422 and "Someone else changed it" in refused.text
    submit(metlog, refused.text, f"{path}/edit")
    assert [numbers(get(metlog, it)) for it in [report, path]] == [[3], [8]]


def test_an_alert_stays_with_its_report(start_metlog, tmp_path):
    (tmp_path / "file.toml").write_text('title = "File"\nsql = "select 1"\n[alert]\nthreshold = 77\n')
    metlog = start_metlog(extra=f'[web]\nreports = "{tmp_path}"\n')
    path = dashboard(metlog, "file")
    editor = edit_panel(metlog, path, sql="select 2", everywhere="true")
    [panel] = json.loads(dict(PostedForm(editor).fields)["layout"])
    assert "report" not in panel and "alert" not in panel["text"] and numbers(editor) == [2]

    rule = {"alert.threshold": "77", "alert.for": "5m", "alert.labels": "team=a"}
    report = save(metlog, NEW, {"title": "Saved", "sql": "select 1"} | rule)
    path = dashboard(metlog, report)
    assert submit(metlog, edit_panel(metlog, path, sql="select 3", everywhere="true"), path).status_code == 303
    assert dict(PostedForm(get(metlog, f"{report}/edit")).fields).items() >= (rule | {"sql": "select 3"}).items()


def test_a_wrong_panel_is_refused_with_its_text_kept(metlog):
    path = save(metlog, "/dashboards/-/new", own())
    form = edit_panel(metlog, path, **{"chart.warning": "many"})
    assert "must be a number" in form and 'value="many"' in form
    assert numbers(submit(metlog, form, path, **{"chart.warning": "1"}).text) == [15, 15]
    refused = post(metlog, "/dashboards/-/new", own(layout='[{"text": "title = 1"}]'))
    assert refused.status_code == 422 and "panel 1: title" in refused.text
    assert "is not the name of a field" in post(metlog, "/dashboards/-/new", own(pickers="a'b")).text


def test_a_full_dashboard_takes_no_more(metlog):
    path = dashboard(metlog, *["gone"] * 24)
    for change in ["edit-panel=new", "edit-duplicate=0"]:
        page = get(metlog, f"{path}?edit-version=1&{change}")
        assert page.count('class="panel"') == 24 and "at most 24 panels" in page


def test_pickers_filter_all_charts_and_other_panels_say_so(metlog):
    path = save(metlog, "/dashboards/-/new", own(pickers="service, plan, colour"))
    page = get(metlog, path)
    offered = re.findall(r'type="checkbox" name="\w+" value="([^"]*)"', page)
    assert list(map(html.unescape, offered)) == ['a "b" or c', "mail", "shop", "free", "pro"]
    assert (numbers(page), badges(page)) == ([15, 15], [])
    for query, count, unfiltered in [
        ({"service": "shop"}, 3, ["service"]),
        ({"service": ["shop", 'a "b" or c']}, 7, ["service"]),
        ({"service": ["shop", "mail"], "plan": "free"}, 9, ["service", "plan"]),
        ({"colour": "red", "plan": "pro"}, 6, ["colour: no field colour", "plan", "colour"]),
    ]:
        page = get(metlog, path, **query)
        assert (numbers(page), badges(page)) == ([count, 15], [f"not filtered by {it}" for it in unfiltered]), query
    page = get(metlog, path, service="shop", **{"panel-filter": "plan:pro"})
    assert numbers(page)[0] == 2 == numbers(get(metlog, links(page.split('id="logs"')[1])[0][1]))[0]

    editor = edit_panel(metlog, path, **{"query.kind": "", "sql": f"{COUNT_SQL} and logger = :service"})
    submit(metlog, editor, path)
    assert [numbers(get(metlog, path, service=it))[0] for it in [[], ["shop", "mail"]]] == [15, 11]


def test_a_variable_filters_the_other_panels_except_on_a_released_dashboard(start_metlog, tmp_path):
    reports = tmp_path / "reports"
    reports.mkdir()
    (reports / "all.toml").write_text('title = "All"\n[query]\nshow = "number"\n')
    chosen = 'filter = "plan=${tier}"\n[[parameters]]\nname = "tier"\ndefault = "pro"\n'
    (reports / "one.toml").write_text(f'title = "One"\n[query]\nshow = "number"\n{chosen}')
    saved = tmp_path / "warehouse/saved/dashboards"
    saved.mkdir(parents=True)
    panels = '[[panels]]\nreport = "one"\n[[panels]]\nreport = "all"\n'
    (saved / "old.1.toml").write_text(f'# saved by {{"author":null,"loggers":null}}\ntitle = "Old"\n{panels}')
    metlog = start_metlog(warehouse=tmp_path / "warehouse", extra=f'[web]\nreports = "{reports}"\n')
    for plan in ["free", "pro", "pro"]:
        send(metlog, [minutes_ago(2)], fields={"plan": plan})

    def shown(path):
        page = get(metlog, path)
        return numbers(page), badges(page)

    assert shown(dashboard(metlog, "one", "all")) == ([2, 3], ["not filtered by tier"])
    form, layout = "/dashboards/-/new", json.dumps([{"report": "one"}, {"report": "all"}])
    assert shown(submit(metlog, get(metlog, form), form, title="New", layout=layout).headers["location"]) == (
        [2, 2],
        [],
    )
    form = "/dashboards/old/edit"
    submit(metlog, get(metlog, form), form, title="Renamed")
    assert shown("/dashboards/old") == ([2, 3], ["not filtered by tier"])
    submit(metlog, get(metlog, form), form, variables_filter_all="true")
    assert shown("/dashboards/old") == ([2, 2], [])


def test_a_picker_reaches_metrics(metlog):
    metlog.send(metlog.statsd, [f"jobs:{count}|c|#plan:{plan}" for plan, count in [("pro", 5), ("gold", 7)]])
    until("the counters", lambda: metlog.one("select count(*) from metrics where name = 'jobs'") == 2)
    path = save(metlog, "/dashboards/-/new", own(pickers="service, plan"))
    add(metlog, "/series?name=jobs&stat=count&show=number", title="Jobs")
    assert 'name="plan" value="gold"' in get(metlog, path) and "Not all choices" not in get(metlog, path)
    assert numbers(get(metlog, path, plan="pro")) == [6, 15, 5]


def test_a_picker_reaches_scraped_metrics_and_promql(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    send(metlog, [minutes_ago(2)] * 8, logger="mail", hostname="a")
    sent = [
        ("queue", 1, "shop", "a:1"),
        ("queue", 2, "mail", "b:1"),
        ("pool", 4, "db", "c:1"),
        ("up", 16, "web", "d:1"),
    ]
    write(port, b"".join(series(name, [(minutes_ago(1), n)], job=job, instance=at) for name, n, job, at in sent))
    until("the samples", lambda: metlog.one("select count(*) from samples") == 4)
    scraped = 'title = "{0}"\n[query]\nkind = "scraped"\nname = "{0}"\nstat = "last"\nshow = "number"'
    texts = ['title = "Logs"\n[query]\nshow = "number"', scraped.format("queue"), scraped.format("pool")]
    layout = json.dumps([{"text": it} for it in texts])
    path = save(metlog, "/dashboards/-/new", own(pickers="service, host", layout=layout))

    def offered(name):
        return re.findall(f'type="checkbox" name="{name}" value="([^"]*)"', get(metlog, path))

    assert (offered("service"), offered("host")) == (["db", "mail", "shop"], ["a", "b", "c"])
    for query, expected in [
        ({}, [8, 3, 4]),
        ({"service": ["mail", "db"]}, [8, 2, 4]),
        ({"host": ["a", "c"]}, [8, 1, 4]),
    ]:
        page = get(metlog, path, **query)
        assert (numbers(page), badges(page)) == (expected, []), query

    promql = {"query.kind": "", "language": "promql", "sql": 'sum(up{job="$service"})', "chart.type": "number"}
    submit(metlog, edit_panel(metlog, path, title="Up", **promql), path)
    assert offered("service") == ["db", "mail", "shop", "web"]
    assert [numbers(get(metlog, path, service=it)) for it in [[], ["web", "shop"]]] == [[16, 3, 4], [16, 1]]
