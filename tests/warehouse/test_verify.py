"""A loss shows wherever the owner looks until it is accepted, and a fast clock costs no row: with the real binary."""

import datetime
import json
import os
import shutil
import subprocess

import clock
import pytest
import requests
from metlog_process import all_stored, until

NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'


def store(metlog, hours_ago, count):
    at = (clock.utc() - datetime.timedelta(hours=hours_ago)).isoformat()
    received = metlog.ledger()["received"] + count
    metlog.send(metlog.metlog, [json.dumps({"type": "t", "payload": "p", "timestamp": at})] * count)
    until("the messages arrive", lambda: metlog.ledger()["received"] == received)
    all_stored(metlog)


def run(metlog, *arguments, code=0, before=()):
    server = ["--server", f"127.0.0.1:{metlog.http}"] if arguments[0] == "status" else ["--config", metlog.config]
    faketime = {"DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}
    command = [*before, metlog.binary, *arguments, *server]
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=os.environ | faketime)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def count(metlog, code=0):
    query = ["--warehouse", metlog.folder / "warehouse", "--format", "csv", "select count(*) as n from messages"]
    return run(metlog, "query", *query, code=code)


@pytest.mark.parametrize("size", [None, 0, 1000], ids=["deleted", "emptied", "truncated"])
def test_loss_is_reported_until_it_is_accepted(start_metlog, size):
    metlog = start_metlog(roll="200ms", extra=NO_COMPACTOR)
    for hours_ago, rows in [(30, 10), (30, 7), (0, 1)]:
        store(metlog, hours_ago, rows)
    run(metlog, "compact")
    assert "nothing is damaged" in run(metlog, "verify")
    (lost,) = (metlog.folder / "warehouse/messages").rglob("metlog.merged-*")
    lost.unlink() if size is None else os.truncate(lost, size)

    assert lost.name in count(metlog, code=1)
    at_hand = ["--partial", "--warehouse", metlog.folder / "warehouse", "select max(type) as found from messages"]
    said = run(metlog, "query", "--format", "csv", *at_hand)
    assert "found\n" in said and "partial result" in said and lost.name in said
    for _ in range(2):
        assert lost.name in run(metlog, "compact", code=1)
    until("/health warns", lambda: any(lost.name in warning for warning in metlog.health()["warnings"]))
    assert lost.name in run(metlog, "status", code=1)
    assert lost.name in requests.get(f"http://127.0.0.1:{metlog.http}/", timeout=60).text
    assert b"\nmetlog_warehouse_lost_objects 1\n" in metlog.get("/metrics")
    said = run(metlog, "verify", "--repair", code=1)
    assert lost.name in said and f"{lost.parent.name[-2:]}:00 to " in said and "17 rows" in said
    assert "nothing is damaged" in run(metlog, "verify", "--from", "-2h")

    assert "gave up 1 object" in run(metlog, "verify", "--accept-loss")
    assert count(metlog) == "n\n1\n"
    until("/health is quiet", lambda: not any(lost.name in warning for warning in metlog.health()["warnings"]))
    for command in ["compact", "verify", "status"]:
        run(metlog, command)


@pytest.mark.parametrize("lead", ["+2h", "+40d"])
def test_pass_with_a_fast_clock_deletes_and_hides_nothing(start_metlog, lead):
    metlog = start_metlog(roll="200ms", extra=NO_COMPACTOR + '[warehouse.retention]\nmessages = "30d"\n')
    for hours_ago in [5, 0, 0]:
        store(metlog, hours_ago, 2)
    assert "ahead of the store's" in run(metlog, "compact", before=["faketime", "-f", lead])
    store(metlog, 0, 4)
    assert count(metlog) == "n\n10\n"


def test_clock_that_leaps_together_with_the_files_times_expires_rows_only_once_it_is_trusted(start_metlog):
    metlog = start_metlog(roll="200ms", extra=NO_COMPACTOR + '[warehouse.retention]\nmessages = "30d"\n')
    store(metlog, 5, 2)
    # As if the clock had shown 40 days less when the listener began, so that rows of 35 days ago were still to come.
    record = metlog.folder / "warehouse/catalog/clock.json"
    known = json.loads(record.read_text())
    leap = 40 * 86_400 * 10**6
    known |= {"reached": known["reached"] - leap, "starts": [[start, at - leap] for start, at in known["starts"]]}
    record.write_text(json.dumps(known))
    store(metlog, 35 * 24, 3)
    for _ in range(2):
        assert "--trust-clock" in run(metlog, "compact")
        assert count(metlog) == "n\n5\n"
    assert "--trust-clock" not in run(metlog, "compact", "--trust-clock")
    assert count(metlog) == "n\n2\n"


def test_compact_with_a_later_clock_replaces_all_originals_of_a_directory(start_metlog):
    metlog = start_metlog(roll="200ms", extra=NO_COMPACTOR)
    for _ in range(3):
        store(metlog, 0, 2)
    metlog.stop()
    run(metlog, "compact", before=["faketime", "-f", "+8d"])
    assert all("metlog.merged" in path.name for path in (metlog.folder / "warehouse/messages").rglob("*.parquet"))
    assert count(metlog) == "n\n6\n"


def test_object_that_is_lost_before_any_pass_is_named(start_metlog):
    metlog = start_metlog(roll="200ms", extra=NO_COMPACTOR)
    for _ in range(3):
        store(metlog, 30, 1)
    lost = sorted((metlog.folder / "warehouse/messages").rglob("*.parquet"))[1]
    lost.unlink()
    for command in ["verify", "compact"]:
        assert lost.name in run(metlog, command, code=1)
    assert lost.name in count(metlog, code=1)
    assert "gave up 1 object" in run(metlog, "verify", "--accept-loss")
    assert count(metlog) == "n\n2\n"


def test_backup_that_copied_the_warehouse_before_the_data_directory_names_its_gap(start_metlog, tmp_path):
    metlog = start_metlog(roll="200ms", extra=NO_COMPACTOR)
    warehouse = metlog.folder / "warehouse"
    store(metlog, 30, 2)
    shutil.copytree(warehouse, tmp_path / "backup")
    store(metlog, 30, 1)
    metlog.stop()
    lost = max((warehouse / "messages").rglob("*.parquet"))
    shutil.rmtree(warehouse)
    shutil.copytree(tmp_path / "backup", warehouse)

    metlog.start()
    until("the listener notices", lambda: "is older than" in metlog.log())
    for command in ["verify", "compact"]:
        assert lost.name in run(metlog, command, code=1)
    assert lost.name in count(metlog, code=1)
    until("/health warns", lambda: any(lost.name in warning for warning in metlog.health()["warnings"]))
    assert lost.name in run(metlog, "status", code=1)
    assert "gave up 1 object" in run(metlog, "verify", "--accept-loss")

    metlog.stop()
    metlog.start()
    store(metlog, 30, 1)
    assert "nothing is damaged" in run(metlog, "verify")
    assert count(metlog) == "n\n3\n"


def test_saved_reports_and_listener_names_are_verified(start_metlog):
    metlog = start_metlog(roll="200ms", extra=NO_COMPACTOR)
    store(metlog, 0, 1)
    warehouse = metlog.folder / "warehouse"
    (owner,) = warehouse.glob("_owners/*/owner.json")
    content = owner.read_bytes()
    owner.write_bytes(content.replace(b"id", b"ie"))
    reports = warehouse / "saved/reports"
    reports.mkdir(parents=True)
    (reports / "a.1.toml").write_text('# saved by {"author":null,"loggers":null}\ntitle = "a"\n')
    (reports / "a.2.toml").write_text("# deleted\n")
    (reports / "b.1.toml").write_text('# saved by {"author":null,"loggers":null,"checksum":"00"}\ntitle = "b"\n')
    said = run(metlog, "verify", code=1)
    assert said.count("damaged: ") == 2 and "saved/reports/b.1.toml" in said and "owner.json" in said
    assert "repaired 1 object" in run(metlog, "verify", "--repair", code=1)
    assert owner.read_bytes() == content
    assert "gave up 1 object" in run(metlog, "verify", "--accept-loss")
    assert (warehouse / "damaged/saved/reports/b.1.toml").exists()
    assert "nothing is damaged" in run(metlog, "verify")


def test_status_of_a_merging_server_shows_the_warehouse(start_metlog, binary, tmp_path):
    listener = start_metlog(roll="200ms", extra=NO_COMPACTOR)
    store(listener, 3, 1)
    settings = '[warehouse]\ncompactor = "serve"\ninterval = "1s"\n'
    server = type(listener)(binary, tmp_path, command="serve", warehouse=listener.folder / "warehouse", extra=settings)
    try:
        until("a pass ends", lambda: json.loads(server.get("/api/warehouse"))["tables"], 60)
        assert "merge lag" in run(server, "status")
    finally:
        server.kill()
