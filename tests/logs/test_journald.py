"""`[listener.journald]` in a real server, on journal files that `systemd-journal-remote` writes."""

import json
import os
import signal
import struct
import subprocess
from pathlib import Path

from metlog_process import until

START = 1_741_064_767_000_000


def write(journal, numbers, boot="a", **fields):
    """Appends an entry for each number. `{}` in a value stands for it."""
    export = bytearray()
    for number in numbers:
        export += f"__REALTIME_TIMESTAMP={START + number}\n__MONOTONIC_TIMESTAMP={number + 1}\n".encode()
        export += f"_BOOT_ID={boot * 32}\n".encode()
        for name, value in ({"MESSAGE": "m{}"} | fields).items():
            value = value if isinstance(value, bytes) else value.replace("{}", str(number)).encode()
            export += name.encode() + b"\n" + struct.pack("<Q", len(value)) + value + b"\n"
        export += b"\n"
    command = ["/lib/systemd/systemd-journal-remote", "--split-mode=none", f"--output={journal}", "-"]
    subprocess.run(command, input=export, capture_output=True, check=True)


def following(start_metlog, directory, settings="", listener=""):
    return start_metlog(listener=listener, extra=f'[listener.journald]\ndirectory = "{directory}"\n{settings}')


def payloads(metlog, last):
    """All of them, once the last has arrived."""
    until(f"{last} arrives", lambda: metlog.one(f"select count(*) from messages where payload = '{last}'"), 60)
    return [row["payload"] for row in metlog.sql("select payload from messages order by timestamp")]


def problems(metlog):
    return " ".join(json.loads(metlog.get("/api/files"))["problems"])


def journalctl_of(metlog):
    children = "".join(path.read_text() for path in Path(f"/proc/{metlog.process.pid}/task").glob("*/children"))
    [pid] = [pid for pid in children.split() if Path(f"/proc/{pid}/comm").read_text() == "journalctl\n"]
    return int(pid)


def has_exited(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().split()[2] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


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
    orphan = journalctl_of(metlog)
    metlog.kill()
    until("journalctl exits with the listener", lambda: has_exited(orphan))
    write(tmp_path / "b.journal", range(6_000, 6_010), boot="b")
    write(tmp_path / "c.journal", range(6_010, 6_020), boot="c")
    metlog.start()
    payloads(metlog, "m6019")
    os.kill(journalctl_of(metlog), signal.SIGKILL)
    write(tmp_path / "c.journal", [6_020], boot="c")
    payloads(metlog, "m6020")
    metlog.stop()
    write(tmp_path / "c.journal", [6_021], boot="c")
    metlog.start()
    assert payloads(metlog, "m6021") == ["in a file"] + [f"m{n}" for n in range(6_022)]
    assert problems(metlog) == ""


def test_missing_directory_and_deleted_entries_are_reported(start_metlog, tmp_path):
    directory, first = tmp_path / "journal", tmp_path / "first"
    metlog = following(start_metlog, directory)
    until("the cause is shown", lambda: "No such file or directory" in problems(metlog))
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
    until("the gap is shown", lambda: "may have deleted unread ones" in problems(metlog))
