"""Data directories that are restored, reverted or cloned: no stored row is lost, and none is stored twice."""

import json
import os
import shutil
import subprocess
import time

import backups
import pytest
from gateway_proxy import request
from metlog_process import Metlog, all_stored, free_port, until

ROLL, NEVER = 'roll_after = "200ms"', 'roll_after = "1h"'
PAST = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - 3 * 3600))


@pytest.fixture
def start(binary, tmp_path):
    """Starts a `metlog up` named `web`, by default on the test's one warehouse."""
    started = []

    def start(name, warehouse=tmp_path / "warehouse"):
        folder, port = tmp_path / name, free_port()
        folder.mkdir()
        metlog = Metlog(
            binary,
            folder,
            name="web",
            roll="200ms",
            flush="200ms",
            listener=f'http = "127.0.0.1:{port}"\n',
            warehouse=warehouse,
            extra='[warehouse]\ncompactor = "none"\nreplace_after = "0s"\n[fleet]\ntimeout = "30s"\n',
        )
        metlog.intake, metlog.data = port, folder / "data"
        started.append(metlog)
        return metlog

    yield start
    for metlog in started:
        metlog.kill()


def send(metlog, payload):
    body = json.dumps({"type": "t", "payload": payload, "timestamp": PAST})
    assert request(metlog.intake, "/api/messages", {}, body)[0] == 200


def store(metlog, *payloads):
    for payload in payloads:
        send(metlog, payload)
        all_stored(metlog)


def restart(metlog, old, new):
    metlog.kill()
    metlog.config.write_text(metlog.config.read_text().replace(old, new))
    metlog.start()


def payloads(metlog):
    return [row["payload"] for row in metlog.sql("select payload from messages order by 1")]


def compact(metlog):
    command = [metlog.binary, "compact", "--config", metlog.config]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stderr


def restore(metlog, backup, is_image):
    metlog.kill()
    backups.restore(backup, metlog.data, is_image)
    metlog.start()


@pytest.mark.parametrize("is_image", [False, True])
def test_a_backup_that_ends_in_the_middle_of_a_merged_segment(start, tmp_path, is_image):
    metlog = start("web")
    store(metlog, "a")
    restart(metlog, ROLL, NEVER)
    send(metlog, "b")
    backups.back_up(metlog.data, tmp_path / "backup")
    send(metlog, "c")
    restart(metlog, NEVER, ROLL)
    store(metlog, "d", "e", "f")
    compact(metlog)
    assert len(list(tmp_path.glob("warehouse/messages/*/*/web-*"))) == 1, "the originals are gone"
    restore(metlog, tmp_path / "backup", is_image)
    store(metlog, "g", "h", "i")
    assert payloads(metlog) == list("abcdefghi")
    compact(metlog)
    assert payloads(metlog) == list("abcdefghi")


@pytest.mark.parametrize("is_in_place", [False, True])
def test_a_backup_whose_objects_are_newer_than_all_else(start, tmp_path, is_in_place):
    metlog, backup = start("web", tmp_path / "web/data/warehouse"), tmp_path / "backup"
    store(metlog, "a")
    metlog.stop()
    shutil.copytree(metlog.data, backup)
    metlog.start()
    store(metlog, "b", "c", "d")
    metlog.kill()
    shutil.copytree(metlog.data / "warehouse/messages", backup / "warehouse/messages", dirs_exist_ok=True)
    record = metlog.data / "owner.json"
    # `rsync -a --delete` leaves a file alone if it has the same size and time.
    is_kept = is_in_place and record.stat().st_mtime_ns == (backup / "owner.json").stat().st_mtime_ns
    os.link(record, tmp_path / "kept")
    shutil.rmtree(metlog.data)
    shutil.copytree(backup, metlog.data)
    if is_kept:
        os.replace(tmp_path / "kept", record)
    metlog.start()
    assert payloads(metlog) == list("abcd")
    store(metlog, "e", "f", "g", "h")
    assert payloads(metlog) == list("abcdefgh")
    assert len(json.loads(metlog.get("/api/fleet"))["listeners"]) == 1


def test_a_moved_directory_with_its_warehouse_keeps_its_name(start, tmp_path):
    metlog = start("web", tmp_path / "web/data/warehouse")
    store(metlog, "a")
    metlog.stop()
    shutil.copytree(metlog.data, tmp_path / "moved")
    restore(metlog, tmp_path / "moved", is_image=False)
    store(metlog, "b")
    assert (json.loads((metlog.data / "owner.json").read_text())["name"], payloads(metlog)) == ("web", ["a", "b"])


def test_a_restored_listener_warns_that_it_reads_logs_again(start, tmp_path):
    metlog, log = start("web"), tmp_path / "app.log"
    log.write_text("a\n")
    restart(metlog, "[query]", f'[[listener.files]]\npaths = ["{log}"]\n[query]')
    until("the line is read", lambda: payloads(metlog) == ["a"])
    metlog.stop()
    shutil.copytree(metlog.data, tmp_path / "backup")
    metlog.start()
    store(metlog, "b", "c")
    assert not any("stored again" in warning for warning in metlog.health().get("warnings", []))
    restore(metlog, tmp_path / "backup", is_image=True)
    until("it warns", lambda: any("stored again" in warning for warning in metlog.health().get("warnings", [])))


def test_two_running_clones_see_each_others_rows(start, tmp_path):
    first, clone = start("first"), start("clone", tmp_path / "unused")
    clone.config.write_text(clone.config.read_text().replace("unused", "warehouse"))
    store(first, "a")
    first.stop()
    shutil.copytree(first.data, tmp_path / "image")
    first.start()
    restore(clone, tmp_path / "image", is_image=True)
    store(first, "b", "c")
    until("the idle clone sees them", lambda: payloads(clone) == list("abc"))
    store(clone, "d", "e")
    store(first, "f")
    for metlog in (first, clone):
        until("both are in the fleet", lambda: len(json.loads(metlog.get("/api/fleet"))["listeners"]) == 2)  # noqa: B023
        assert payloads(metlog) == list("abcdef")
    restart(clone, ROLL, NEVER)
    send(clone, "g")
    until("the clone's hot rows are seen", lambda: payloads(first) == list("abcdefg"))
