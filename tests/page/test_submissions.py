"""A form acts once, also on two servers; a conflict shows the other's changes; and a refused form loses nothing."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests
from http_stub import Stub
from metlog_process import until
from saved_reports import NEW, choose_dashboard, dashboard, post, save
from web_pages import PostedForm, links, text

ANSWER = {"title": "Answer", "sql": "select 42 as n"}
KEY = {"submission": "0123abcd"}


@pytest.fixture
def metlog(start_metlog):
    return start_metlog()


def get(metlog, path):
    return requests.get(f"http://127.0.0.1:{metlog.http}{path}", timeout=60).text


def fields_at(metlog, path):
    return dict(PostedForm(get(metlog, path)).fields)


def layout(**panels):
    return json.dumps([{"text": f'title = "{title}"\nsql = "select {n}"'} for title, n in panels.items()])


def test_two_servers_of_one_warehouse_act_once(start_metlog, tmp_path):
    # Alertmanager refuses silences, so that their form ends in a warning, and not in a redirect.
    with Stub(lambda request: (400 if "silences" in request.path else 200, {}, b"")) as pager:
        extra = f'[[alert.receivers]]\nname = "pager"\ntype = "alertmanager"\nurl = "http://{pager.address}"\n'
        servers = [start_metlog(name=name, warehouse=tmp_path, extra=extra) for name in ["one", "two"]]
        one = servers[0]

        def send_everywhere(path, fields):
            with ThreadPoolExecutor() as pool:
                responses = list(pool.map(lambda server: post(server, path, fields), servers * 3))
            assert {response.status_code for response in responses} <= {200, 303}
            [address] = {it.headers["location"] for it in responses if it.is_redirect}
            return address

        def stored(kind):
            return sorted(file.name for file in (tmp_path / "saved" / kind).glob("*.toml"))

        send_everywhere("/alerts/new", fields_at(one, "/alerts/new?sql=select+1") | ANSWER)
        [rule] = stored("reports")

        board = send_everywhere("/dashboards/-/new", fields_at(one, "/dashboards/-/new") | {"title": "Shop"})
        chart = dict(links(get(one, board)))["Add a chart"]
        send_everywhere(chart, fields_at(one, chart))
        assert len(stored("dashboards")) == 2

        for server in servers:
            until("the rule runs", lambda server=server: json.loads(server.get("/api/alerts"))["rules"])
        silence = {"until": "1h", "reason": "Moving", "author": "al"}
        send_everywhere(f"/alerts/silence?rule={rule.split('.')[0]}", KEY | silence)
        [name] = stored("silences")
        assert sum("silences" in request.path for request in pager.requests) == 1
        for server in servers:
            until("it is silenced", lambda server=server: json.loads(server.get("/api/alerts"))["silences"])
        send_everywhere("/alerts/silence/end", KEY | {"name": name.split(".")[0]})

        send_everywhere("/alerts/test", KEY | {"receiver": "pager"})
        assert sum(b"Test notification" in request.body for request in pager.requests) == 1


def test_only_the_same_submission_is_a_repetition(metlog):
    first = save(metlog, NEW, KEY | ANSWER)
    metlog.stop()
    metlog.start()
    assert save(metlog, NEW, KEY | ANSWER) == first
    assert save(metlog, NEW, ANSWER | KEY) == first, "Enter and a click put the fields in different orders"

    others = [KEY | {"title": "Other"}, {"submission": "ef"}, {}, {}]
    assert len({first, *[save(metlog, NEW, ANSWER | other) for other in others]}) == 5


def test_a_form_that_failed_can_be_sent_again(metlog):
    blocker = metlog.folder / "warehouse/saved/reports"
    blocker.parent.mkdir()
    blocker.touch()
    failed = post(metlog, NEW, KEY | ANSWER)
    assert failed.status_code == 503 and "select 42 as n</textarea>" in failed.text and not failed.cookies
    blocker.unlink()
    save(metlog, NEW, KEY | ANSWER)


def test_a_conflict_shows_their_changes_and_then_does_what_was_asked(metlog):
    path = save(metlog, "/dashboards/-/new", {"title": "Shop", "layout": layout(A=1, B=2, C=3, D=4, Same=5)})
    mine = fields_at(metlog, f"{path}/edit")
    save(metlog, f"{path}/edit", mine | {"refresh": "30s", "layout": layout(B=20, Renamed=1, E=6, D=4, Same=5)})

    conflict = post(metlog, f"{path}/edit", mine | {"action": "delete"})
    table = text(conflict.text.partition("what they changed")[2].partition("</table>")[0])
    assert conflict.status_code == 409 and "Delete anyway" in conflict.text
    assert table.split("from to ")[1] == (
        "panel “B”: sql select 2 select 20 panel “Renamed”: title A Renamed added a panel none E "
        "removed a panel C none order of panels A B C D Same B Renamed E D Same refresh none 30s"
    )
    assert save(metlog, f"{path}/edit", dict(PostedForm(conflict.text).fields) | {"replace": "2"}) == "/dashboards"
    assert "The dashboard was deleted" in get(metlog, path)


def test_a_chart_outlives_a_dashboard_that_is_deleted_or_full(metlog):
    spare = save(metlog, "/dashboards/-/new", {"title": "Spare"})
    deleted, full = dashboard(metlog), dashboard(metlog, *["gone"] * 23)
    forms = [dict(links(get(metlog, path)))["Add a chart"] for path in [deleted, full]]
    save(metlog, f"{deleted}/edit", {"action": "delete", "version": "1"})
    save(metlog, forms[1], fields_at(metlog, forms[1]))

    for form, title, why in zip(forms, ["First", "Second"], ["was deleted", "at most 24 panels"], strict=True):
        menu = get(metlog, save(metlog, form, fields_at(metlog, form) | {"title": title}))
        assert why in menu
        assert choose_dashboard(metlog, menu, "Spare") == spare and title in get(metlog, spare)

    editor = post(metlog, f"{deleted}?edit-version=1", {"layout": layout(Unsaved=1)})
    refused = post(metlog, f"{deleted}/edit", dict(PostedForm(editor.text).fields))
    assert refused.status_code == 409 and "Someone deleted it" in refused.text
    assert "Unsaved" in get(metlog, save(metlog, f"{deleted}/edit", dict(PostedForm(refused.text).fields)))


def test_a_query_that_cannot_run_is_refused(metlog):
    for wrong in [{"sql": "select nothing from messages"}, {"sql": "rat(up[1m])", "language": "promql"}]:
        for form in [NEW, f"{NEW}?for-dashboard=true"]:
            refused = post(metlog, form, ANSWER | wrong)
            assert refused.status_code == 422 and "The query cannot run" in refused.text
            assert dict(PostedForm(refused.text).fields)["sql"] == wrong["sql"]

    limited = {"title": "Top", "sql": "select value from range(200) limit :n"}
    assert '<td class="n">99</td>' in get(metlog, save(metlog, NEW, limited))
    for default in ["", "many"]:
        refused = post(metlog, NEW, limited | {"parameters.n.type": "text", "parameters.n.default": default})
        assert refused.status_code == 422 and "change the parameter's Type" in text(refused.text), text(refused.text)


def test_a_deleted_alert_is_called_an_alert(metlog):
    report = save(metlog, NEW, ANSWER | {"alert.threshold": "50"})
    save(metlog, f"{report}/edit", {"action": "delete", "version": "1"})
    for path in [report, report.replace("/reports", "/alerts/rules")]:
        assert "No such alert The alert was deleted. Restore" in text(get(metlog, path))
