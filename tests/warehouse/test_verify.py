"""A loss shows wherever the owner looks until it is accepted, and a fast clock costs no row: with the real binary."""

import datetime
import json
import os
import subprocess

import pytest
import requests
from metlog_process import all_stored, until

NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'


def store(metlog, hours_ago, count):
    at = (datetime.datetime.now(datetime.UTC) - datetime.timedelta(hours=hours_ago)).isoformat()
    received = metlog.ledger()["received"] + count
    metlog.send(metlog.metlog, [json.dumps({"type": "t", "payload": "p", "timestamp": at})] * count)
    until("the messages arrive", lambda: metlog.ledger()["received"] == received)
    all_stored(metlog)


def run(metlog, *arguments, code=0, before=()):
    server = ["--server", f"127.0.0.1:{metlog.http}"] if arguments[0] == "status" else ["--config", metlog.config]
    clock = {"DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}
    command = [*before, metlog.binary, *arguments, *server]
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=os.environ | clock)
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
