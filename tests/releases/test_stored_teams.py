"""What teams saved keeps its meaning and its readers, and a rule file keeps its state. See `record_teams.py`."""

import json

import pytest
from metlog_process import Receiver, until
from release_archives import ARCHIVES
from release_teams import ACCESS, get, save, server
from web_pages import PostedForm, text

from . import chart_results

# Earlier archives have no teams.
pytestmark = pytest.mark.parametrize(
    "archive",
    [path for path in ARCHIVES if path.name not in ["d4634b4d.tar.xz", "dcd93f3e.tar.xz", "a7be2e60.tar.xz"]],
    ids=lambda path: path.name,
)

# By then, every rule is due again.
LATER = 120
OF_SHOP = ["of-user", "of-group", "edited"]


@pytest.fixture
def teams(recorded):
    return recorded["teams"]


@pytest.fixture
def receiver():
    return Receiver()


@pytest.fixture
def metlog(binary, teams, receiver, tmp_path, clock):
    clock.set(teams["at"] + LATER)
    with server(binary, tmp_path / "teams", clock, receiver.url.split("submit")[0]) as metlog:
        yield metlog


def values(alerts):
    return {labels.get("logger"): value for labels, _, _, value in alerts}


def number(metlog, user, path):
    """The big number of the panel `timeouts` on a dashboard."""
    panel = get(metlog, user, path).text.partition('class="card" id="timeouts"')[2].partition("</section>")[0]
    return chart_results.shown("timeouts", panel)["numbers"]


def test_alerts_go_on_with_their_creators_loggers_and_their_filters(teams, metlog):
    alerts = chart_results.alerts(metlog, list(teams["alerts"]), teams["at"] + LATER)
    assert alerts == teams["alerts"]
    assert [values(alerts[title]) for title in OF_SHOP] == [{"shop": 12}] * 3
    assert values(alerts["of-admin"]) == {"shop": 12, "mail": 20}
    # The seven messages that have the word only in an ordinary field do not count.
    assert values(alerts["text-alert"]) == {None: 25}


def test_a_team_sees_only_its_own_alerts(teams, metlog):
    chart_results.alerts(metlog, list(teams["alerts"]), teams["at"] + LATER)

    def seen(user):
        page = text(get(metlog, user, "/alerts").text)
        return {title for title in teams["alerts"] if title in page.split()}

    assert seen("admin") == set(teams["alerts"])
    assert seen("ann") == seen("bob") == set(OF_SHOP)
    assert seen("mail") == set()


def test_alerts_stay_with_their_team_after_their_creator_has_moved(binary, teams, receiver, tmp_path, clock):
    clock.set(teams["at"] + LATER)
    moved = ACCESS.replace('loggers = ["shop"]', 'loggers = ["mail"]', 1)
    with server(binary, tmp_path / "teams", clock, receiver.url.split("submit")[0], moved) as metlog:
        assert get(metlog, "ann", "/api/user").json()["loggers"] == ["mail"]
        assert chart_results.alerts(metlog, list(teams["alerts"]), teams["at"] + LATER) == teams["alerts"]
        for user, titles in [("bob", set(OF_SHOP)), ("ann", set())]:
            assert {rule["title"] for rule in get(metlog, user, "/api/alerts").json()["rules"]} == titles


def test_an_editor_can_still_save_her_alert(teams, metlog):
    form = f"{teams['paths']['of-user']}/edit"
    fields = dict(PostedForm(get(metlog, "ann", form).text).fields)
    save(metlog, "ann", form, fields | {"title": "renamed"})
    assert values(chart_results.alerts(metlog, ["renamed"], teams["at"] + LATER)["renamed"]) == {"shop": 12}


def test_dashboards_stay_in_their_teams_until_they_are_made_visible_to_everyone(teams, metlog):
    paths = teams["paths"]
    assert [number(metlog, user, paths["first"]) for user in ["admin", "ann"]] == [[25], [5]]
    assert number(metlog, "admin", paths["second"]) == [25]
    for user, title in [("mail", "first"), ("mail", "timeouts"), ("ann", "second")]:
        assert get(metlog, user, paths[title]).status_code == 404

    for title in ["first", "second", "timeouts"]:
        form = f"{paths[title]}/edit"
        save(
            metlog, "admin", form, dict(PostedForm(get(metlog, "admin", form).text).fields) | {"visibility": "everyone"}
        )
    for dashboard in ["first", "second"]:
        found = {user: number(metlog, user, paths[dashboard]) for user in ["admin", "ann", "mail"]}
        assert found == {"admin": [25], "ann": [5], "mail": [20]}, dashboard


def test_a_rule_of_a_file_goes_on_waiting_and_nothing_is_sent_twice(teams, metlog, receiver, clock):
    [[_, phase, since, _]] = teams["alerts"]["HotForLong"]
    assert phase == "pending"
    chart_results.alerts(metlog, list(teams["alerts"]), teams["at"] + LATER)
    # The rule waits for 30 minutes. Had the start reset its wait, that would last some minutes longer.
    clock.set(since // 10**6 + 1_830)
    until("the notification", lambda: receiver.documents, 120)
    sent = [alert for body in receiver.documents["/"] for alert in json.loads(body)["alerts"]]
    assert [(alert["labels"]["alertname"], alert["status"]) for alert in sent] == [("HotForLong", "firing")]
