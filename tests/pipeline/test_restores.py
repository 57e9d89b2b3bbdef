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
from shifted_clock import START

ROLL, NEVER = 'roll_after = "200ms"', 'roll_after = "1h"'
PAST = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(START - 3 * 3600))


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
    """The rows at hand, since a listener that was killed for a restore is down under its former name."""
    return [
        row["payload"]
        for row in json.loads(metlog.get("/api/sql?partial=true&query=select+payload+from+messages+order+by+1"))
    ]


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


def append(log, *lines):
    with log.open("a") as file:
        file.writelines(f"{line}\n" for line in lines)


def log_and_store(metlog, log, *lines):
    for line in lines:
        append(log, line)
        until(f"{line} is read", lambda line=line: line in payloads(metlog))
        all_stored(metlog)


def backed_up_follower(start, tmp_path, warehouse):
    """Has stored the line `a`, was backed up, and runs again."""
    metlog, log = start("web", warehouse), tmp_path / "app.log"
    restart(metlog, "[query]", f'[[listener.files]]\npaths = ["{log}"]\n[query]')
    log_and_store(metlog, log, "a")
    metlog.stop()
    shutil.copytree(metlog.data, tmp_path / "backup")
    metlog.start()
    return metlog, log


def warns_of_repeats(metlog):
    return any("stored again" in warning for warning in metlog.health().get("warnings", []))


@pytest.mark.parametrize("is_image", [False, True])
def test_a_restored_listener_reads_no_line_again(start, tmp_path, is_image):
    metlog, log = backed_up_follower(start, tmp_path, tmp_path / "warehouse")
    log_and_store(metlog, log, "b")
    log.rename(tmp_path / "app.log.1")
    log_and_store(metlog, log, "c")
    compact(metlog)
    for lines in ("de", "fg"):
        metlog.kill()
        append(log, lines[0])
        restore(metlog, tmp_path / "backup", is_image)
        log_and_store(metlog, log, lines[1])
    assert payloads(metlog) == list("abcdefg")
    assert not warns_of_repeats(metlog)
    assert json.loads(metlog.get("/api/files"))["problems"] == []


def test_a_reverted_machine_skips_no_line_of_its_own(start, tmp_path):
    metlog, log = backed_up_follower(start, tmp_path, tmp_path / "warehouse")
    log_and_store(metlog, log, "b")
    metlog.kill()
    os.truncate(log, 2)
    append(log, "c", "d")
    restore(metlog, tmp_path / "backup", is_image=True)
    log_and_store(metlog, log, "e")
    assert payloads(metlog) == list("abcde")


@pytest.mark.parametrize("newer", ["messages", "_owners/.checkpoints"])
@pytest.mark.parametrize("has_same_inode", [False, True])
def test_lines_are_stored_once_whichever_part_of_a_backup_is_newer(start, tmp_path, newer, has_same_inode):
    metlog, log = backed_up_follower(start, tmp_path, tmp_path / "web/data/warehouse")
    log_and_store(metlog, log, "b", "c")
    metlog.stop()
    shutil.copytree(metlog.data / "warehouse" / newer, tmp_path / "backup/warehouse" / newer, dirs_exist_ok=True)
    restore(metlog, tmp_path / "backup", is_image=has_same_inode)
    log_and_store(metlog, log, "d")
    assert payloads(metlog) == list("abcd")


def test_without_a_checkpoint_a_restored_listener_warns_that_it_reads_logs_again(start, tmp_path):
    metlog, _ = backed_up_follower(start, tmp_path, tmp_path / "warehouse")
    store(metlog, "b", "c")
    assert not warns_of_repeats(metlog)
    (tmp_path / "backup/checkpoint.key").unlink()
    restore(metlog, tmp_path / "backup", is_image=True)
    until("it warns", lambda: warns_of_repeats(metlog))


def test_objects_are_named_that_a_warehouse_lacks_because_it_was_backed_up_first(start, tmp_path):
    metlog, backup = start("web", tmp_path / "web/data/warehouse"), tmp_path / "backup"
    store(metlog, "a")
    backups.back_up(metlog.data / "warehouse", backup / "warehouse")
    store(metlog, "b", "c")
    metlog.stop()
    names = [{path.name for path in it.glob("warehouse/messages/*/*/*.parquet")} for it in (metlog.data, backup)]
    shutil.rmtree(metlog.data / "warehouse")
    shutil.copytree(metlog.data, backup, dirs_exist_ok=True)
    restore(metlog, backup, is_image=False)
    until("it notices", lambda: "lacks 2 of its objects" in metlog.log())
    command = [metlog.binary, "verify", "--config", metlog.config]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 1
    assert [name in done.stdout for name in names[0] - names[1]] == [True, True], done.stdout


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
