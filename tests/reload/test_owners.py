"""A saved item has an owner, and its alert reads that group's present loggers."""

import json
import re

import pytest
from metlog_process import until
from shared_server import BY_LOGGER, ROOT, SharedServer, bearer, member
from web_pages import text

GROUPS = {"red": ["zebra"], "blue": ["otter"]}
RED, BLUE, BOTH = member("sam", "red"), member("kim", "blue"), member("lee", "red", "blue")


@pytest.fixture
def server(start_metlog):
    server = SharedServer(start_metlog, GROUPS, {"ann": ["zebra"]})
    server.send([{"type": "log", "logger": logger, "payload": "x"} for logger in ["zebra", "otter", "lemur"]])
    return server


def fires(server, user, **rules):
    expected = {title: dict.fromkeys(loggers, 1) for title, loggers in rules.items()}
    until(f"the alerts {expected}", lambda: server.firing(user) == expected, 60)


def owners(server, user, path):
    menu = server.get(user, path).text.partition('<select name="owner">')[2].partition("</select>")[0]
    return re.findall(r'<option value="([^"]*)"', menu)


def test_only_an_administrator_chooses_an_owner_that_is_not_their_own(server):
    for form in ["/alerts/new", "/alerts/import", "/dashboards/-/new"]:
        assert owners(server, ROOT, form) == ["user:root", "group:blue", "group:red", "user:ann"]
        assert owners(server, BOTH, form) == ["group:blue,red", "group:blue", "group:red"]
        assert owners(server, RED, form) == owners(server, bearer("ann"), form) == []
    for user, owner in [(RED, "group:blue"), (RED, "user:root"), (BOTH, "user:ann"), (ROOT, "group:nobody")]:
        assert server.create(user, "refused", owner=owner).status_code == 403
    assert server.rules(ROOT) == {}

    saved = server.post(ROOT, "/dashboards/-/new", {"action": "save", "title": "D", "owner": "group:red"})
    dashboard = saved.headers["location"].partition("?")[0]
    server.grant(GROUPS | {"red": ["lemur"]}, {})
    assert [server.edit(user, dashboard) for user in [BLUE, RED]] == [403, 303]

    rules = "groups:\n- name: g\n  rules:\n  - alert: Down\n    expr: up == 0\n"
    assert server.post(ROOT, "/alerts/import", {"rules": rules, "owner": "group:blue"}).ok
    assert until("the team sees it", lambda: server.rules(BLUE), 60)["Down"]["owner"] == "group blue"


def test_a_panel_of_a_rule_shows_what_its_alert_counts(server):
    server.create(RED, "rule")
    form = {"action": "save", "title": "D", "panels.0.report": server.name("rule")}
    page = server.get(ROOT, server.post(ROOT, "/dashboards/-/new", form).headers["location"]).text
    assert "zebra" in page and "otter" not in page and "owner's loggers" in text(page)


def test_the_rule_of_a_removed_group_stops_until_a_team_takes_it_over(server):
    server.create(RED, "rule")
    fires(server, RED, rule=["zebra"])
    server.grant({"pink": ["zebra"], "blue": ["otter"]}, {})
    pink = member("sam", "pink")
    error = until("it stops", lambda: server.rules(pink)["rule"]["error"], 60)
    assert "its owner (group red) no longer has access" in error
    path = f"/reports/{server.name('rule')}"
    assert [server.edit(user, path) for user in [BLUE, pink]] == [403, 303]
    server.grant({"pink": ["zebra", "lemur"]}, {})
    fires(server, pink, rule=["zebra", "lemur"])


def test_the_rule_of_two_groups_stops_if_one_is_removed(server):
    server.create(BOTH, "rule")
    fires(server, BOTH, rule=["zebra", "otter"])
    server.grant({"pink": ["zebra"], "blue": ["otter"]}, {})
    assert "no longer has access" in until("it stops", lambda: server.rules(ROOT)["rule"]["error"], 60)
    assert ("rule", "zebra", "resolved") not in server.notifications()


def test_silencing_a_former_owners_alert_shows_the_new_owner_nothing(server):
    server.create(RED, "rule", **{"alert.keep_firing_for": "1h"})
    fires(server, RED, rule=["zebra"])
    name = server.name("rule")
    assert server.edit(ROOT, f"/reports/{name}", owner="group:blue") == 303
    fires(server, BLUE, rule=["otter"])
    server.post(ROOT, f"/alerts/silence?rule={name}&label.logger=zebra", {"until": "1h", "reason": "zebra is ill"})
    assert "zebra is ill" in server.get(ROOT, "/api/alerts").text
    assert "zebra" not in server.get(BLUE, "/alerts").text + server.get(BLUE, "/api/alerts").text


def test_an_item_without_an_owner_keeps_its_loggers_and_says_which_it_lacks(server):
    folder = server.metlog.folder / "warehouse/saved/reports"
    folder.mkdir(parents=True)
    rule = f'title = "old"\nsql = "{BY_LOGGER}"\n[alert]\nthreshold = 0\nevery = "1s"\n'
    (folder / "old.1.toml").write_text(f"# saved by {json.dumps({'author': 'jo', 'loggers': ['zebra']})}\n{rule}")
    server.grant(GROUPS | {"red": ["zebra", "lemur"]}, {})
    # Neither an administrator nor a member of two teams widens it just by saving.
    assert [server.edit(user, "/reports/old") for user in [ROOT, BOTH]] == [303, 303]
    fires(server, RED, old=["zebra"])
    for user in [RED, ROOT]:
        assert "It lacks lemur until" in text(server.get(user, "/reports/old").text)
    assert server.edit(ROOT, "/reports/old", visibility="everyone") == 303
    shared = server.get(BLUE, "/reports/old")
    assert shared.ok and not re.search("zebra|lemur", shared.text)

    assert server.edit(RED, "/reports/old", owner="group:red") == 303
    fires(server, RED, old=["zebra", "lemur"])
    assert "It lacks" not in server.get(RED, "/reports/old").text


def test_a_server_that_was_down_while_the_owner_changed_shows_nothing_of_the_former_one(server, start_metlog):
    server.create(RED, "rule")
    name = server.name("rule")
    until("the notification", server.notifications, 60)
    server.post(RED, f"/alerts/silence?rule={name}&label.logger=zebra", {"until": "1h", "reason": "zebra is ill"})
    server.metlog.stop()

    options = {"command": "serve", "warehouse": server.metlog.folder / "warehouse", "name": "other"}
    other = SharedServer(lambda **given: start_metlog(**given, **options), GROUPS, {})
    assert other.edit(ROOT, f"/reports/{name}", owner="group:blue") == 303
    other.metlog.kill()

    server.metlog.start()

    def is_over():
        assert "zebra" not in server.get(BLUE, "/alerts").text + server.get(BLUE, "/api/alerts").text
        return {("rule", "zebra", "resolved"), ("rule", "otter", "firing")} <= set(server.notifications())

    until("the receiver knows", is_over, 120)
    assert is_over() and server.rules(RED) == {}
