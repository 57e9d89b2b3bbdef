"""`[listener.journald]` in a real server, on journal files that `systemd-journal-remote` writes."""

import json
import lzma
import os
import shutil
import struct
import subprocess
from pathlib import Path

import backups
import clock
import pytest
from metlog_process import all_stored, until

START = 1_741_064_767_000_000
HOUR = 3_600_000_000
OLD_CURSOR = Path(__file__).parent / "fixtures/journald-cursor"
SERVICE = {"_TRANSPORT": "stdout", "_STREAM_ID": "5" * 32, "_PID": "7", "PRIORITY": "6"}
JAVA = ["2025-03-04 05:06:07 ERROR failed", "java.io.IOException: closed", "\tat a.B.c(B.java:1)"]


def write(journal, numbers, boot="a", clock=0, **fields):
    """Appends an entry for each number. `{}` in a value stands for it, and `clock` is how wrong the clock is."""
    export = bytearray()
    for number in numbers:
        export += f"__REALTIME_TIMESTAMP={START + clock + number}\n__MONOTONIC_TIMESTAMP={number + 1}\n".encode()
        export += f"_BOOT_ID={boot * 32}\n".encode()
        for name, value in ({"MESSAGE": "m{}"} | fields).items():
            value = value if isinstance(value, bytes) else value.replace("{}", str(number)).encode()
            export += name.encode() + b"\n" + struct.pack("<Q", len(value)) + value + b"\n"
        export += b"\n"
    command = ["/lib/systemd/systemd-journal-remote", "--split-mode=none", f"--output={journal}", "-"]
    subprocess.run(command, input=export, capture_output=True, check=True)


def say(journal, first, lines, **fields):
    for number, line in enumerate(lines, first):
        write(journal, [number], MESSAGE=line.encode(), **fields)


def following(start_metlog, directory, settings="", **options):
    return start_metlog(extra=f'[listener.journald]\ndirectory = "{directory}"\n{settings}', **options)


def payloads(metlog, last):
    """All of them, once the last has arrived."""
    until(f"{last} arrives", lambda: metlog.one(f"select count(*) from messages where payload = '{last}'"), 60)
    return [row["payload"] for row in metlog.sql("select payload from messages order by timestamp")]


def problems(metlog):
    return " ".join(json.loads(metlog.get("/api/files"))["problems"])


def status_of(metlog):
    command = [metlog.binary, "status", "--server", f"127.0.0.1:{metlog.http}"]
    return subprocess.run(command, capture_output=True, check=False).returncode


def names(numbers):
    return [f"m{number}" for number in numbers]


def test_entries_become_rows_and_are_selected(start_metlog, tmp_path):
    journal, long = tmp_path / "a.journal", "é\n" * 5_000
    nginx = {"_SYSTEMD_UNIT": "nginx.service", "SYSLOG_IDENTIFIER": "nginx", "_HOSTNAME": "web-1", "_PID": "7"}
    write(journal, [0], **nginx, PRIORITY="3", MESSAGE=long.encode() + b"\xff")
    write(journal, [1], **nginx, PRIORITY="6")
    write(journal, [2], _SYSTEMD_UNIT="cron.service", PRIORITY="3")
    metlog = following(start_metlog, tmp_path, 'units = ["nginx", "shop-*"]\npriority = "warning"\n')
    payloads(metlog, long + "\ufffd")
    # No unit matched this pattern at the start.
    line = '{"level":"warn","msg":"slow"}'
    write(journal, [3], _SYSTEMD_UNIT="shop-cart.service", _COMM="node", _HOSTNAME="web-2", PRIORITY="6", MESSAGE=line)
    assert payloads(metlog, "slow") == [long + "\ufffd", "slow"]
    columns = "cast(timestamp as bigint) as t, logger, severity, hostname, pid, fields['_SYSTEMD_UNIT'] as unit"
    assert [tuple(row.values()) for row in metlog.sql(f"select {columns} from messages order by 1")] == [
        (START, "nginx", 3, "web-1", 7, "nginx.service"),
        (START + 3, "node", 4, "web-2", 0, "shop-cart.service"),
    ]


def test_each_entry_is_stored_once_across_kills_and_boots(start_metlog, tmp_path):
    (tmp_path / "app.log").write_text('{"ts":1700000000,"msg":"in a file"}\n')
    write(tmp_path / "a.journal", range(3_000))
    write(tmp_path / "b.journal", range(3_000, 6_000), boot="b")
    metlog = following(start_metlog, tmp_path, listener=f'files = [{{paths = ["{tmp_path}/app.log"]}}]\n')
    until("entries arrive", lambda: metlog.ledger()["received"] > 1)
    metlog.kill()
    write(tmp_path / "b.journal", range(6_000, 6_010), boot="b")
    write(tmp_path / "c.journal", range(6_010, 6_020), boot="c")
    metlog.start()
    payloads(metlog, "m6019")
    write(tmp_path / "c.journal", [6_020], boot="c")
    payloads(metlog, "m6020")
    metlog.stop()
    write(tmp_path / "c.journal", [6_021], boot="c")
    metlog.start()
    assert payloads(metlog, "m6021") == ["in a file"] + [f"m{n}" for n in range(6_022)]
    assert problems(metlog) == ""


@pytest.mark.parametrize("is_reverted", [False, True])
def test_a_restored_listener_skips_only_the_entries_that_are_stored(start_metlog, tmp_path, is_reverted):
    directory = tmp_path / "journal"
    directory.mkdir()
    write(directory / "a.journal", range(3))
    metlog = following(start_metlog, directory, roll="200ms")
    payloads(metlog, "m2")
    metlog.stop()
    backups.back_up(metlog.folder / "data", tmp_path / "backup")
    shutil.copy(directory / "a.journal", tmp_path / "earlier")
    metlog.start()
    write(directory / "a.journal", range(3, 6))
    payloads(metlog, "m5")
    all_stored(metlog)
    metlog.kill()
    if is_reverted:
        shutil.copy(tmp_path / "earlier", directory / "a.journal")
    write(directory / "a.journal", range(6, 12))
    backups.restore(tmp_path / "backup", metlog.folder / "data", is_image=True)
    metlog.start()
    assert payloads(metlog, "m11") == names(range(12))


def test_missing_directory_and_deleted_entries_are_reported(start_metlog, tmp_path):
    directory, first = tmp_path / "journal", tmp_path / "first"
    metlog = following(start_metlog, directory)
    until("the cause is shown", lambda: "No such file or directory" in problems(metlog))
    assert status_of(metlog) == 1
    first.mkdir()
    write(first / "a.journal", [0])
    first.rename(directory)
    payloads(metlog, "m0")
    until("the problem is over", lambda: not problems(metlog))
    metlog.stop()
    write(directory / "a.journal", [1])
    write(directory / "b.journal", [2, 3])
    (directory / "a.journal").unlink()
    metlog.start()
    assert payloads(metlog, "m3") == ["m0", "m2", "m3"]
    until("the gap is shown", lambda: "may have deleted unread ones" in str(metlog.health()["warnings"]))
    assert status_of(metlog) == 0


def test_failing_journalctl_fails_status_and_is_resumed(start_metlog, tmp_path):
    wrapper = tmp_path / "bin/journalctl"
    wrapper.parent.mkdir()
    broken = tmp_path / "broken"
    broken.touch()
    real = shutil.which("journalctl")
    fails = f'{real} "$@" | head -c 1000; echo out of memory >&2; exit 1'
    wrapper.write_text(f'#!/bin/sh\nif [ -e {broken} -a "$1" != --version ]; then {fails}; fi\nexec {real} "$@"\n')
    wrapper.chmod(0o755)
    write(tmp_path / "a.journal", range(1_000))
    metlog = following(start_metlog, tmp_path, environment={"PATH": f"{wrapper.parent}:{os.environ['PATH']}"})
    until("health shows it", lambda: "journalctl failed: out of memory" in str(metlog.health()["problems"]))
    assert json.loads(metlog.get("/health"))["ok"], "probes must not take the other inputs out of service"
    assert status_of(metlog) == 1
    broken.unlink()
    assert payloads(metlog, "m999") == names(range(1_000))
    until("the problem is over", lambda: status_of(metlog) == 0)


def test_no_clock_hides_an_entry(start_metlog, tmp_path):
    write(tmp_path / "system.journal", [0], clock=HOUR)
    metlog = following(start_metlog, tmp_path)
    payloads(metlog, "m0")
    # The clock is set back within the boot, which makes journald rotate.
    write(tmp_path / "system.journal", [1], clock=HOUR)
    (tmp_path / "system.journal").rename(tmp_path / "system@1.journal")
    write(tmp_path / "system.journal", [2])
    # Another host's upload is late, and its earlier file later still.
    (tmp_path / "remote").mkdir()
    write(tmp_path / "remote/b.journal", [4], boot="b", clock=-HOUR)
    payloads(metlog, "m4")
    write(tmp_path / "remote/b@1.journal", [3], boot="b", clock=-2 * HOUR)
    payloads(metlog, "m3")
    metlog.kill()
    # The next boot has an earlier clock, and a user's journal.
    write(tmp_path / "system.journal", [5, 7], boot="c", clock=-3 * HOUR)
    write(tmp_path / "user-1000.journal", [6], boot="c", clock=-3 * HOUR)
    metlog.start()
    until("all arrive", lambda: metlog.ledger()["received"] >= 8, 60)
    assert sorted(payloads(metlog, "m7")) == names(range(8))
    assert problems(metlog) == ""


def test_copies_of_entries_are_not_stored_again(start_metlog, tmp_path):
    write(tmp_path / "system.journal", [0], boot="0")
    write(tmp_path / "volatile@1.journal", [1, 2])
    write(tmp_path / "volatile.journal", [3, 4, 4])
    metlog = following(start_metlog, tmp_path)
    until("all arrive", lambda: metlog.ledger()["received"] >= 6, 60)
    metlog.stop()
    # journald moves the volatile journal to the disk, with the entries that it got meanwhile.
    write(tmp_path / "system.journal", [1, 2, 3, 4, 4, 4, 5])
    (tmp_path / "volatile@1.journal").unlink()
    (tmp_path / "volatile.journal").unlink()
    shutil.copy(tmp_path / "system.journal", tmp_path / "backup.journal")
    metlog.start()
    payloads(metlog, "m5")
    write(tmp_path / "system.journal", [6])
    assert payloads(metlog, "m6") == names([0, 1, 2, 3, 4, 4, 4, 5, 6])
    assert problems(metlog) == ""


def test_cursor_of_an_earlier_release_carries_on(start_metlog, tmp_path):
    metlog = following(start_metlog, tmp_path)
    metlog.stop()
    shutil.rmtree(metlog.folder / "data")
    shutil.copytree(OLD_CURSOR / "data", metlog.folder / "data")
    for packed in OLD_CURSOR.glob("*.xz"):
        (tmp_path / packed.stem).write_bytes(lzma.decompress(packed.read_bytes()))
    metlog.start()
    until("the unread entries arrive", lambda: metlog.one("select count(*) from messages") >= 4, 60)
    metlog.kill()
    write(tmp_path / "late.journal", [20], boot="e", clock=-HOUR)
    metlog.start()
    assert payloads(metlog, "m20") == names([20, 10, 11, 12, 13])
    assert problems(metlog) == ""


def test_lines_are_joined_and_parsed_before_the_priority_applies(start_metlog, tmp_path):
    journal = tmp_path / "a.journal"
    python = ["Traceback (most recent call last):", '  File "shop.py", line 3, in <module>', "KeyError: 'total'"]
    caught = ["paying", "Traceback (most recent call last):", '  File "shop.py", line 9, in pay', "OSError: closed"]
    say(journal, 0, ["INFO started", *python[:2]], **SERVICE)
    say(journal, 10, JAVA[:2], **SERVICE | {"_PID": "8"})
    say(journal, 20, python[2:], **SERVICE)
    say(journal, 30, [*JAVA[2:], "2025-03-04 05:06:08 DEBUG retrying", *JAVA[1:]], **SERVICE | {"_PID": "8"})
    say(journal, 40, caught, **SERVICE | {"_PID": "9"})
    stdout = {"_TRANSPORT": "journal", "CONTAINER_NAME": "cart", "PRIORITY": "6"}
    say(journal, 50, ["level=error msg=refused\n", "level=info msg=paid\n"], **stdout)
    say(journal, 60, ['{"level":"warn",'], **stdout, CONTAINER_PARTIAL_MESSAGE="true")
    say(journal, 70, ["level=info msg=ready", "no level"], **stdout | {"PRIORITY": "3"})
    say(journal, 80, ['"msg":"long"}'], **stdout)
    metlog = following(start_metlog, tmp_path, 'priority = "warning"\n')
    expected = {"\n".join(lines): 3 for lines in [python, JAVA, caught]} | {"refused": 3, "long": 4, "no level": 3}
    until("all arrive", lambda: metlog.ledger()["received"] >= len(expected), 60)
    rows = metlog.sql("select payload, severity from messages")
    assert sorted((row["payload"], row["severity"]) for row in rows) == sorted(expected.items())


@pytest.mark.parametrize(("start_at", "kept"), [("end", []), ("24h", [1])])
def test_first_start_skips_old_entries_and_no_later_ones(start_metlog, tmp_path, start_at, kept):
    journal, an_hour_ago = tmp_path / "a.journal", int(clock.now()) * 1_000_000 - HOUR - START
    write(journal, [0])
    write(journal, [1], clock=an_hour_ago)
    metlog = following(start_metlog, tmp_path, f'start_at = "{start_at}"\n', roll="1h")
    folder = metlog.folder
    until("it has a position", lambda: any(b"a.journal" in path.read_bytes() for path in folder.rglob("*.mlj")), 60)
    metlog.kill()
    write(journal, [2], clock=an_hour_ago)
    metlog.start()
    assert payloads(metlog, "m2") == names([*kept, 2])


def test_a_directory_without_files_is_named_and_its_first_entries_are_new(start_metlog, tmp_path):
    metlog = following(start_metlog, tmp_path, 'start_at = "end"\n')
    until("the directory is named", lambda: f"{tmp_path}: no journal files" in " ".join(metlog.health()["warnings"]))
    write(tmp_path / "a.journal", range(2))
    assert payloads(metlog, "m1") == names(range(2))
    until("the warning ends", lambda: "no journal files" not in json.dumps(metlog.health()))
