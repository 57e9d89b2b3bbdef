"""What each release has stored opens whole, and stays usable. `record_stored.py` says what that is."""

import json
import shutil

import duckdb
import pytest
import remote_write
from metlog_process import Receiver, all_stored, until
from release_archives import ARCHIVES, MIDNIGHT, NO_COMPACTOR, listener, run
from saved_reports import save
from web_pages import card, rows, text

pytestmark = pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)

DAY = 86_400
OF_DAY = "timestamp >= '2025-03-04T00:00:00Z' and timestamp < '2025-03-05T00:00:00Z'"
MESSAGES = {"crash": 16, "imported": 69, "late": 1, "login": 2, "order": 2_100, "unstored": 1}
EXPECTED = {
    # From tallies, daily objects and rollups.
    "select type, count(*) from messages group by 1 order by 1": list(MESSAGES.items()),
    "select logger, count(*) from messages where severity = 3 group by 1 order by 1": [("mail", 70), ("shop", 140)],
    "select service, count(*) from spans group by 1 order by 1": [("shop", 1_066), ("stock", 1_050)],
    f"select sum(count) from metrics where name = 'shop.orders' and {OF_DAY}": [(640,)],
    # From indexes and summaries.
    "select payload from messages where payload like '%order r00777 paid%'": [("order r00777 paid",)],
    "select count(*) from messages where fields['user'] = 'u7'": [(105,)],
    f"select service from spans where trace_id = '{7:032x}' order by 1": [("shop",), ("stock",)],
    "select sum(spans), sum(errors) from trace_summaries": [(2_116, 210)],
    # Moved rows have their partitions, and the erased row stays away.
    "select count(*) from messages where dt between '2025-03-01' and '2025-03-03'": [(69,)],
}


def check_rows(metlog, recorded):
    assert {query: [tuple(row.values()) for row in metlog.sql(query)] for query in EXPECTED} == EXPECTED
    for query, expected in recorded["results"]["rows"].items():
        # A later release may have more columns.
        columns = sorted({column for row in expected for column in row})
        found, stored = (
            sorted(json.dumps([row.get(column) for column in columns], sort_keys=True) for row in result)
            for result in (metlog.sql(query), expected)
        )
        assert found == stored, query
    heat = remote_write.api(remote_write.url_of(metlog), "query", query="sum_over_time(heat[1d])", time=MIDNIGHT + DAY)
    assert [(series["metric"], series["value"][1]) for series in heat["result"]] == [({"job": "oven"}, "56")]


def test_archive_has_every_kind_of_object(recorded, tmp_path):
    warehouse = tmp_path / "site/warehouse"
    for pattern in ["history/**/*.*", "iceberg/*", "trace_index/*", "saved/silences/*", "saved/dashboards/*.2.toml"]:
        assert list(warehouse.glob(pattern)), pattern
    for table in ["messages", "spans", "metrics", "samples"]:
        assert list(warehouse.glob(f"merged/{table}/**/*daily*")), table
    for table in ["messages", "spans"]:
        assert any(b'"tally":' in path.read_bytes() for path in warehouse.glob(f"{table}/*/*/metlog.merged-*")), table


@pytest.mark.parametrize("days_later", [0, 4_000])
def test_rows_open_whole_and_can_be_merged_and_erased(binary, recorded, tmp_path, clock, days_later):
    clock.set(recorded["at"] + 60 + days_later * DAY)
    options = {"name": "web", "extra": NO_COMPACTOR, "environment": clock.environment}
    with listener(binary, tmp_path / "site", **options) as metlog:

        def command(*arguments):
            return run(binary, *arguments, "--config", metlog.config, environment=clock.environment)

        check_rows(metlog, recorded)
        all_stored(metlog)
        before = recorded["results"]["ledger"]
        assert metlog.ledger()["stored"] == before["stored"] + before["held"]

        added = {"type": "added", "timestamp": "2025-03-04T00:01:00Z"}
        metlog.send(metlog.metlog, [json.dumps(added)])
        until("the message arrives", lambda: metlog.sql("select 1 from messages where type = 'added'"))
        metlog.stop()
        command("compact")
        command("delete", "--table", "messages", "--where", "type = 'added'", "--yes")
        assert "nothing is damaged" in command("verify")
        metlog.start()
        check_rows(metlog, recorded)
    objects = tmp_path / "site/warehouse/messages/*/*/*.parquet"
    assert dict(duckdb.sql(f"select type, count(*) from read_parquet('{objects}') group by 1").fetchall()) == MESSAGES


def test_history_names_an_object_that_is_lost_with_the_catalog(binary, recorded, tmp_path, clock):
    warehouse = tmp_path / "site/warehouse"
    for directory in ["catalog", "merged"]:
        shutil.rmtree(warehouse / directory)
    [lost] = warehouse.glob("messages/dt=2025-03-04/hour=03/*.parquet")
    lost.unlink()
    with pytest.raises(AssertionError, match=lost.name):
        run(binary, "verify", "--warehouse", warehouse, environment=clock.environment)


def test_alerts_silences_dashboards_and_decisions_are_kept(binary, recorded, tmp_path, clock):
    def states(alerts):
        [rule] = alerts["rules"]
        return {alert["labels"]["logger"]: (alert["phase"], alert["since"], alert["value"]) for alert in rule["alerts"]}

    def alerts():
        return json.loads(metlog.get("/api/alerts"))

    before = recorded["results"]["alerts"]
    receiver = Receiver()
    extra = f'{NO_COMPACTOR}[alert]\nwebhook = "{receiver.url.split("submit")[0]}"\n'
    with listener(binary, tmp_path / "site", name="web", extra=extra, environment=clock.environment) as metlog:
        metlog.send(metlog.metlog, [json.dumps({"type": "t", "logger": "new", "severity": 3})])
        until("the new alert is sent", lambda: receiver.documents, 120)
        notified = {alert["labels"]["logger"] for alert in json.loads(receiver.documents["/"][0])["alerts"]}
        assert "new" in notified, "the earlier alerts alone cause no notification"
        assert len(states(before)) == 2 and states(before).items() < states(alerts()).items()
        [silence] = alerts()["silences"]
        assert before["silences"][0].items() <= silence.items() and silence["reason"] == "Moving"

        [stored] = tmp_path.glob("site/warehouse/saved/dashboards/*.2.toml")
        path = f"/dashboards/{stored.name.split('.')[0]}"
        assert sorted(rows(card(metlog, path, "errors"))) == ["mail 70", "new 1", "shop 140"]
        assert 'value="Whole shop"' in metlog.get(f"{path}/edit").decode()
        assert 'value="Shop"' in metlog.get(f"{path}/edit?earlier=1").decode()
        save(metlog, f"{path}/edit", {"version": "2", "title": "Third", "from": "-1h"})
        assert "Third" in text(metlog.get(path).decode())

        resolved = f"/exceptions?status=resolved&from={MIDNIGHT}&to={MIDNIGHT + DAY}"
        assert [row.split()[0] for row in rows(card(metlog, resolved, "in-this-time-range"))] == ["KeyError"]


def test_rows_that_open_has_kept_are_joined_by_new_ones(binary, recorded, tmp_path, clock):
    directory = tmp_path / "opened"
    (directory / "app.log").unlink()
    # Kept rows are only added to if there is no record of their files.
    (directory / "kept/sources.json").unlink(missing_ok=True)
    query = "select logger, severity from messages order by timestamp"
    expected = ["app.log,6", "app.log,3"]
    for second, name in enumerate(["new.log", "other.log"], 10):
        (directory / name).write_text(f"2025-03-04T05:06:{second}Z WARN three\n")
        expected.append(f"{name},4")
        arguments = ["query", "--format", "csv", "--from-files", name, "--data", "kept", query]
        assert run(binary, *arguments, environment=clock.environment, cwd=directory).split()[1:] == expected
