"""Owners, a dashboard's own panels, recorded results and the dates of losses are kept. See `record_owners.py`."""

import functools
import json
import subprocess

import pytest
from metlog_process import Receiver, until
from release_archives import KEY, NUMBERED_ARCHIVES
from release_teams import ACCESS, get, promql, save, server
from web_pages import PostedForm, text

from . import chart_results

pytestmark = pytest.mark.parametrize("archive", NUMBERED_ARCHIVES, ids=lambda path: path.name)

HOUR = 3_600
# By then, every rule is due again.
LATER = 150


@pytest.fixture
def owners(recorded):
    return recorded["owners"]


@pytest.fixture
def start(binary, owners, tmp_path, clock):
    clock.set(owners["at"] + LATER)
    return functools.partial(server, binary, tmp_path / "owners", clock, Receiver().url.split("submit")[0])


def alerts(metlog, owners):
    return chart_results.alerts(metlog, list(owners["alerts"]), owners["at"] + LATER)


def panels(metlog, user, path):
    page = get(metlog, user, path).text
    titles = ["errors", "by-logger", "sql", "recorded"]
    return {title: page.partition(f'class="card" id="{title}"')[2].partition("</section>")[0] for title in titles}


def check_panels(metlog, path):
    for user, errors, timeouts, depths in [
        ("bob", {"shop": 12}, 3, [7]),
        ("admin", {"mail": 20, "shop": 12}, 23, [7, 20]),
    ]:
        found = panels(metlog, user, path)
        assert chart_results.shown("errors", found["errors"])["numbers"] == [sum(errors.values())]
        assert ("critical" in text(found["errors"])) == (sum(errors.values()) >= 30)
        assert {row[0]: row[1] for row in chart_results.shown("by-logger", found["by-logger"])["rows"]} == errors
        assert chart_results.shown("sql", found["sql"])["numbers"] == [timeouts]
        assert sorted(chart_results.shown("promql-", found["recorded"])["lines"]) == [[depth] for depth in depths]


def test_alerts_go_on_with_their_owners(owners, start):
    with start() as metlog:
        assert alerts(metlog, owners) == owners["alerts"]

        def seen(user):
            return {rule["title"] for rule in json.loads(get(metlog, user, "/api/alerts").text)["rules"]}

        assert seen("ann") == seen("bob") == {"for-user", "for-group"}
        assert seen("mail") == {"chosen"}
        assert seen("both") == {"for-user", "for-group", "of-both", "chosen"}


def test_alerts_follow_their_owners_present_loggers(owners, start):
    """An alert that had kept only the loggers with which it was saved would not change."""
    group = 'name = "shop"\nrole = "editor"\nloggers = ["shop"'
    with start(ACCESS.replace(group, f'{group}, "mail"')) as metlog:
        found = alerts(metlog, owners)
    loggers = {title: {labels["logger"] for labels, *_ in found[title]} for title in found if title != "Deep"}
    assert loggers == {
        "for-user": {"shop"},
        "for-group": {"shop", "mail"},
        "of-both": {"shop", "mail"},
        "chosen": {"mail"},
    }


def test_a_dashboards_own_panels_show_their_numbers_also_after_its_owner_saves_it(owners, start):
    form = f"{owners['dashboard']}/edit"
    with start() as metlog:
        check_panels(metlog, owners["dashboard"])
        fields = dict(PostedForm(get(metlog, "bob", form).text).fields)
        with pytest.raises(AssertionError, match=r"^403"):
            save(metlog, "mail", form, fields)
        save(metlog, "bob", form, fields)
        check_panels(metlog, owners["dashboard"])


def test_recorded_results_stay_and_their_series_go_on(owners, start):
    at = owners["at"]
    with start() as metlog:
        until(
            "the group runs",
            lambda: promql(metlog, "admin", f"timestamp(depth:doubled) >= {at + 120}", at + LATER),
            120,
        )
        assert {query: promql(metlog, "admin", query, at) for query in owners["results"]} == owners["results"]

        # The minutes in which the server was down are made up for, and none is stored twice.
        [series] = promql(metlog, "admin", "depth:doubled[5m]", at + LATER)
        assert series["metric"] == {"__name__": "depth:doubled", "job": "shop"}
        assert series["values"] == [[at + second, "54"] for second in range(-120, 121, 60)]

        for user, expected in [("ann", [("shop", "7")]), ("mail", [("mail", "20")])]:
            found = promql(metlog, user, "job:depth:sum", at)
            assert [(series["metric"]["job"], series["value"][1]) for series in found] == expected


@pytest.mark.parametrize(("hours", "is_recent"), [(23, True), (25, False)])
def test_losses_keep_their_dates(binary, owners, start, clock, hours, is_recent):
    """Had the file not been read, the losses would be dated at the start."""
    clock.set(owners["at"] + hours * HOUR)
    with start() as metlog:
        losses = metlog.ledger()["recent_losses"]
        command = [binary, "status", "--server", f"127.0.0.1:{metlog.http}"]
        environment = metlog.environment | {"METLOG_TOKEN": f"{KEY}admin"}
        status = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert owners["losses"]["lost"]["count"] == 4
    for kind, loss in owners["losses"].items():
        assert (losses[kind]["last_at"], losses[kind]["count"]) == (loss["last_at"], loss["count"] if is_recent else 0)
    assert ("4 lost" in status.stderr) == is_recent, status.stdout + status.stderr
    assert ("nothing was lost in the last day" in status.stdout) != is_recent, status.stdout + status.stderr
