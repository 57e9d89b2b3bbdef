"""A team keeps what it saves: who is in a group, what each role allows there, and who sees a saved item."""

import json
import re

import pytest
from metlog_process import until
from reloading import command, reload, token
from shared_server import BY_LOGGER, ROOT, SharedServer, bearer, member

GROUPS = {"red": ["zebra"], "blue": ["otter"]}
READERS = '[[access.groups]]\nname = "reads-blue"\nloggers = ["otter"]\n[[access.groups]]\nname = "reads-all"\n'
RED, BLUE = member("sam", "red"), member("kim", "blue")
ANN, AL, BOB = bearer("ann"), bearer("al"), bearer("bob")
SILENCE = {"until": "1h", "reason": "known"}
CUSTOMER = "quincy"
PRIVATE = {"action": "save", "title": f"Orders of {CUSTOMER}"}
SEARCH = PRIVATE | {"sql": f"select logger from messages where payload <> '{CUSTOMER}'"}


@pytest.fixture
def server(start_metlog):
    server = SharedServer(start_metlog, GROUPS, {})
    reload(server.metlog, "", READERS)
    send(server, "zebra", "otter", "lemur")
    return server


def send(server, *loggers):
    server.send([{"type": "log", "logger": logger, "payload": "x"} for logger in loggers])


def fires(server, user, **counts):
    until(f"the alerts {counts}", lambda: server.firing(user) == {"rule": counts}, 60)


def saved(server, user, path, form):
    response = server.post(user, path, form)
    assert response.status_code == 303, response.text
    return response.headers["location"].partition("?")[0]


def in_group(name):
    return f'groups = ["{name}"]'


def on_her_own(name):
    return f'role = "editor"\nloggers = {json.dumps(GROUPS[name])}'


@pytest.mark.parametrize("team", [in_group, on_her_own])
def test_a_team_keeps_its_items_whatever_becomes_of_their_author(server, team):
    ann = token("access", "ann", team("red"))
    reload(server.metlog, "", ann + token("access", "al", team("red")) + token("access", "bob", team("blue")))
    assert server.create(ANN, "rule").status_code == 303
    items = [f"/reports/{server.name('rule')}", saved(server, ANN, "/dashboards/-/new", PRIVATE)]

    moved, in_both, promoted = team("blue"), 'role = "editor"\nloggers = ["otter", "zebra"]', 'role = "admin"'
    for count, rights in enumerate([moved, in_both, promoted, None], 2):
        before, ann = ann, token("access", "ann", rights) if rights else ""
        reload(server.metlog, before, ann)
        # Not even her saving them again takes them from the team.
        assert {server.edit(ANN, path) for path in items} == {{moved: 403, None: 401}.get(rights, 303)}
        send(server, "zebra")
        fires(server, AL, zebra=count)
        assert server.rules(BOB) == {}
        assert [server.get(user, f"{path}/edit").status_code for user in [AL, BOB] for path in items] == [200] * 2 + [
            403
        ] * 2
    assert set(until("the notification", server.notifications, 60)) == {("rule", "zebra", "firing")}


def test_the_alert_of_a_member_follows_the_group(server):
    reload(server.metlog, "", token("access", "ann", in_group("red")))
    server.create(ANN, "rule")
    server.grant(GROUPS | {"red": ["zebra", "lemur"]}, {})
    fires(server, ANN, zebra=1, lemur=1)
    assert server.rules(RED)["rule"]["owner"] == "group red"


def test_the_command_token_prints_the_entry_of_a_member(server):
    entry = command(server.metlog, "token", "ann", "--groups", "red,reads-blue").stdout
    reload(server.metlog, "", entry)
    ann = bearer(entry.splitlines()[1].removeprefix("#").strip())
    assert server.create(ann, "rule").status_code == 303
    fires(server, ann, zebra=1)

    for other in (["--role", "editor"], ["--loggers", "zebra"]):
        assert command(server.metlog, "token", "ann", "--groups", "red", *other).returncode == 2


def test_without_a_group_an_alert_gains_a_logger_only_by_saving(server):
    server.grant(GROUPS, {"ann": ["lemur"]})
    server.create(ANN, "rule")
    path = f"/reports/{server.name('rule')}"
    server.grant(GROUPS, {"ann": ["lemur", "heron"]})
    send(server, "lemur", "heron")
    fires(server, ANN, lemur=2)
    assert server.edit(ROOT, path) == 303
    assert "It lacks <code>heron" in server.get(ANN, path).text

    assert server.edit(ANN, path) == 303
    fires(server, ANN, lemur=2, heron=1)


@pytest.mark.parametrize("readers", ["reads-blue", "reads-all"])
def test_a_role_holds_only_for_the_loggers_of_its_group(server, readers):
    reload(server.metlog, "", token("access", "ann", f'groups = ["red", "{readers}"]'))
    server.create(BLUE, "rule")
    name = server.name("rule")
    fires(server, BLUE, otter=1)
    assert server.post(BLUE, f"/alerts/silence?rule={name}&label.logger=other", SILENCE).status_code == 303
    silence = re.search(r'value="(silence-\w+)"', server.get(BLUE, "/alerts").text)[1]
    dashboard = saved(server, BLUE, "/dashboards/-/new", PRIVATE)

    for user in [ANN, member("lee", "red", readers)]:
        fires(server, user, otter=1)
        assert not re.search(">(Edit|Silence|End now)<", server.get(user, "/alerts").text)
        for path, form in [
            (f"/reports/{name}/edit", {"action": "delete", "version": "1"}),
            (f"/reports/{name}/edit", SEARCH | {"version": "1"}),
            (f"{dashboard}/edit", {"action": "delete", "version": "1"}),
            (f"/alerts/silence?rule={name}", SILENCE),
            ("/alerts/silence/end", {"name": silence}),
            ("/reports/-/new", SEARCH | {"owner": f"group:{readers}"}),
        ]:
            assert server.post(user, path, form).status_code == 403, path
    assert len(server.get(BLUE, "/api/alerts").json()["silences"]) == 1

    server.create(ANN, "own")
    until("her alert reads only what she edits", lambda: server.firing(RED) == {"own": {"zebra": 1}}, 60)
    assert server.post(ANN, f"/alerts/silence?rule={server.name('own')}", SILENCE).status_code == 303


def test_another_team_sees_an_item_only_while_it_is_shared(server):
    report = saved(server, RED, "/reports/-/new", SEARCH)
    panels = {"layout": json.dumps([{"text": f'title = "{CUSTOMER}"\nsql = "{BY_LOGGER}"'}])}
    dashboard = saved(server, RED, "/dashboards/-/new", PRIVATE | panels)
    server.create(RED, PRIVATE["title"])
    alert = f"/reports/{server.name(PRIVATE['title'])}"
    opened = [report, f"{report}/copy", alert, dashboard, f"/dashboards/-/new?copy={dashboard.rpartition('/')[2]}"]

    def check(user, status):
        assert [server.get(user, path).status_code for path in opened] == [status] * len(opened)
        for path in ["/reports", "/dashboards"]:
            assert (CUSTOMER in server.get(user, path).text) == (status == 200), path

    for user, status in [(member("jo", "red"), 200), (ROOT, 200), (BLUE, 404)]:
        check(user, status)

    for path in [report, alert, dashboard]:
        assert server.edit(RED, path, visibility="everyone") == 303
        # A later change keeps the choice.
        assert server.edit(RED, path, answers="changed") == 303
        assert server.edit(BLUE, path) == 403
    check(BLUE, 200)
    for path in [report, dashboard]:
        page = server.get(BLUE, path).text
        assert "otter" in page and "zebra" not in page
    assert "zebra" not in server.get(BLUE, alert).text

    for path in [report, alert, dashboard]:
        assert server.edit(RED, path, visibility="team") == 303
    check(BLUE, 404)


def test_no_panel_and_no_earlier_version_shows_another_teams_report(server):
    report = saved(server, RED, "/reports/-/new", SEARCH)
    name = report.rpartition("/")[2]
    form = {"action": "save", "title": "For all", "panels.0.report": name, "visibility": "everyone"}
    dashboard = saved(server, RED, "/dashboards/-/new", form)
    assert CUSTOMER in server.get(RED, dashboard).text
    for path in [dashboard, f"/dashboards/-/new?copy={dashboard.rpartition('/')[2]}"]:
        page = server.get(BLUE, path)
        assert page.ok and CUSTOMER not in page.text

    assert server.post(RED, f"{report}/edit", {"action": "delete", "version": "1"}).status_code == 303
    assert CUSTOMER not in server.get(BLUE, dashboard).text

    given = saved(server, RED, "/reports/-/new", SEARCH | {"title": "Given"})
    assert server.edit(ROOT, given, owner="group:blue", sql="select 1") == 303
    assert [server.get(user, f"{given}/edit", earlier="1").status_code for user in [ROOT, BLUE]] == [200, 404]
