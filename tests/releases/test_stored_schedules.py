"""Schedules go on where a release left them, and their tables keep their readers. See `record_schedules.py`."""

import json

import pytest
import requests
from http_stub import Stub
from metlog_process import until
from release_teams import ACCESS, HEADERS, get, server

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)

DAY = 86_400


@pytest.fixture
def schedules(recorded):
    return recorded["schedules"]


@pytest.fixture
def stub():
    with Stub() as stub:
        yield stub


@pytest.fixture
def metlog(binary, schedules, stub, tmp_path, clock):
    clock.set(schedules["at"] + 3_600)
    settings = ACCESS + schedules["receivers"].replace("HOST", stub.address)
    with server(binary, tmp_path / "schedules", clock, f"http://{stub.address}/", settings) as metlog:
        yield metlog


def notices(stub, receiver):
    return [json.loads(request.body) for request in list(stub.requests) if request.path == f"/{receiver}"]


def kept(metlog, user, table):
    """The cents of each day of March, or `None` if the user finds no such table."""
    query = {"query": f"select dt, sum(cents) as cents from kept.{table} group by dt"}
    response = requests.post(f"http://127.0.0.1:{metlog.http}/api/sql", json=query, headers=HEADERS[user], timeout=120)
    assert response.ok or response.status_code == 400, response.text
    return {int(row["dt"][-2:]): row["cents"] for row in response.json()} if response.ok else None


def test_only_what_is_owed_is_sent_and_the_next_period_follows(schedules, metlog, stub, clock):
    def periods():
        return {name: [it["period"] for it in notices(stub, name)] for name in ["finance", "audit", "retired"]}

    def failures():
        return {rule["rule"]: rule["error"] for rule in get(metlog, "admin", "/api/alerts").json()["rules"]}

    # By the same `id`, a receiver that did get the first attempt knows the second.
    [owed] = until("the owed period is sent", lambda: notices(stub, "audit"), 120)
    assert {key: owed[key] for key in schedules["owed"]} | {"url": ""} == schedules["owed"]
    until("the given-up period is an alert", lambda: "refused the result" in (failures().get("refused:schedule") or ""))

    purchase = {"type": "purchase", "logger": "shop", "fields": {"plan": "shop", "cents": 6}}
    requests.post(f"http://127.0.0.1:{metlog.intake}/api/messages", json=purchase, timeout=60).raise_for_status()
    clock.set(schedules["at"] + DAY)
    # Periods are sent in order, so any repetition has come by then.
    until("the next period is sent", lambda: all("2025-03-06" in own for own in periods().values()), 120)
    assert periods() == {"finance": ["2025-03-06"], "audit": ["2025-03-05", "2025-03-06"], "retired": ["2025-03-06"]}
    until("it is kept", lambda: kept(metlog, "admin", "revenue") == {3: 303, 4: 404, 5: 505, 6: 6}, 120)
    saved = schedules["saved"].replace("-", "_")
    until("the saved report goes on", lambda: kept(metlog, "ann", saved) == {3: 3, 4: 4, 5: 5, 6: 6}, 120)


def test_kept_tables_have_their_rows_and_their_readers(schedules, metlog):
    saved = schedules["saved"].replace("-", "_")
    assert [kept(metlog, user, "revenue") for user in ["mail", "ann"]] == [{3: 303, 4: 404, 5: 505}, None]
    assert [kept(metlog, user, saved) for user in ["bob", "mail"]] == [{3: 3, 4: 4, 5: 5}, None]
