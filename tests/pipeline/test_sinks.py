"""Listeners that share a name and a warehouse, and what the HTTP sink retries, sets aside and recovers."""

import json
import shutil
import subprocess

import clock
import pytest
from metlog_process import Metlog, Receiver, until


def store(metlog, logger, count=10):
    """Sends messages and waits until they are in the warehouse."""
    before = metlog.ledger()["stored"]
    messages = [json.dumps({"type": "event", "logger": logger, "payload": f"{logger} {n}"}) for n in range(count)]
    metlog.send(metlog.metlog, messages)
    until("the messages are stored", lambda: metlog.ledger()["stored"] == before + count)


def counts(metlog):
    return {row["logger"]: row["n"] for row in metlog.sql("select logger, count(*) as n from messages group by 1")}


def delivered(receiver):
    return sum(len(json.loads(bodies[0])) for bodies in list(receiver.documents.values()))


@pytest.fixture
def start_twin(binary, tmp_path):
    """Starts listeners with one name and one warehouse, each with a data directory of its own."""
    (tmp_path / "shared").mkdir()
    started = []

    def start(copy_of=None, **options):
        directory = tmp_path / str(len(started))
        directory.mkdir()
        (directory / "warehouse").symlink_to(tmp_path / "shared")
        if copy_of:
            shutil.copytree(copy_of.folder / "data", directory / "data")
        started.append(Metlog(binary, directory, roll="100ms", **options))
        return started[-1]

    yield start
    for metlog in started:
        metlog.kill()


def test_twins_neither_overwrite_nor_hide_rows(start_twin):
    first, second = start_twin(), start_twin()
    for _ in range(3):
        store(first, "first")
        store(second, "second")
    second.kill()
    second.start()
    store(second, "second")
    for metlog in (first, second):
        assert counts(metlog) == {"first": 30, "second": 40}
        assert metlog.health()["problems"] == []


def test_copied_data_directory_does_not_overwrite_the_original(start_twin):
    original = start_twin()
    store(original, "before")
    original.stop()
    copy = start_twin(copy_of=original)
    original.start()
    for _ in range(3):
        store(original, "original")
        store(copy, "copy")
    assert counts(original) == counts(copy) == {"before": 10, "original": 30, "copy": 30}


def test_replaced_disk_keeps_storing_and_keeps_its_name_in_urls(start_twin):
    receiver = Receiver()
    receiver.url += "/{listener}"
    metlog = start_twin(receiver=receiver)
    store(metlog, "old")
    metlog.stop()
    shutil.rmtree(metlog.folder / "data")
    metlog.start()
    store(metlog, "new")
    assert counts(metlog) == {"old": 10, "new": 10}
    until("the receiver has all", lambda: delivered(receiver) == 20)
    assert all(path.endswith("/test") for path in receiver.documents)


@pytest.mark.parametrize("status", [403, 404])
def test_http_sink_waits_for_a_gateway(start_metlog, status):
    receiver = Receiver()
    receiver.away, receiver.away_status = True, status
    metlog = start_metlog(receiver=receiver, roll="100ms")
    store(metlog, "shop")
    until("the status is reported", lambda: any(f": {status} " in text for text in metlog.health()["problems"]))
    receiver.away = False
    until("the receiver has all", lambda: delivered(receiver) == 10)
    until("no problem is left", lambda: not metlog.health()["problems"])


def test_rejected_documents_are_reported_until_they_are_recovered(binary, start_metlog):
    def run(*arguments):
        return subprocess.run([binary, *arguments], capture_output=True, text=True, timeout=60, check=False)

    receiver = Receiver()
    receiver.away, receiver.away_status = True, 400
    metlog = start_metlog(receiver=receiver, roll="100ms")
    status, recover = ("status", "--server", f"127.0.0.1:{metlog.http}"), ("recover", "--config", metlog.config)
    store(metlog, "shop")
    metlog.stop()
    metlog.start()
    until("the documents are reported", lambda: any("set_aside" in text for text in metlog.health()["problems"]))
    assert run(*status).returncode == 1
    metlog.stop()
    refused = run(*recover)
    assert refused.returncode == 1
    assert "400 Bad Request" in refused.stdout
    receiver.away = False
    assert run(*recover).returncode == 0
    assert delivered(receiver) == 10
    metlog.start()
    assert run(*status).returncode == 0


def test_ignored_aws_profile_is_reported(binary, tmp_path):
    config = tmp_path / "metlog.toml"
    config.write_text(
        '[sink.parquet]\nurl = "s3://bucket"\n[sink.parquet.options]\n'
        'endpoint = "http://127.0.0.1:1"\naccess_key_id = "dummy"\nsecret_access_key = "dummy"\n'
    )
    command = [binary, "check", "--config", config]
    checked = subprocess.run(
        command, capture_output=True, text=True, env=clock.variables() | {"AWS_PROFILE": "prod"}, check=True
    )
    assert "AWS_PROFILE is ignored" in checked.stderr
