"""Live logs with similar names, rotated by logrotate, through denials and stops. And `start_at` after a denial.

Each line must be stored once, with the logger and the masks of the log that wrote it, also from rotations that are
older than the first run.
"""

import ctypes
import gzip
import json
import os
import random
import signal
import subprocess
from pathlib import Path

import pytest
from metlog_process import until

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0, reason="only root can write and rotate what the listener may not read"
)

ADDRESS = "ann@example.org"
# Each log, its logger, and the address that its rows must have. The last table, for all other files, names no logger.
LOGS = {
    "worker.log": ("main", ADDRESS),
    "worker-1.log": ("jobs", "***"),
    "worker-2.log": ("worker-2.log", ADDRESS),
    "app.log": ("accounts", "***"),
    "web/app.log": ("web", "***"),
    "gc.log.0": ("java", "***"),
}
LONG_AGO_SECONDS = 1_741_046_400
WAYS = ["create", "nocreate", "copytruncate"]
COMPRESSIONS = ["", "compress", "compress\ndelaycompress"]
NAMINGS = ["", "start 0", "dateext\ndateformat -%Y%m%d-{round}", "extension .log"]
# Linux's numbers for `prctl`, and for the two capabilities by which root reads everything.
PR_CAPBSET_DROP = 24
READING_CAPABILITIES = [1, 2]


def obey_permissions():
    for capability in READING_CAPABILITIES:
        assert ctypes.CDLL(None).prctl(PR_CAPBSET_DROP, capability, 0, 0, 0) == 0


def append(path, *texts):
    with open(path, "a") as file:
        file.writelines(json.dumps({"msg": text, "email": ADDRESS}) + "\n" for text in texts)


def logrotate(directory, log, options):
    """Rotates a log once. The configuration and the state are kept in `directory`."""
    config = directory / "logrotate.conf"
    config.write_text(f"{log} {{\nrotate 99\n{options}\n}}\n")
    config.chmod(0o644)
    subprocess.run(["logrotate", "--force", "--state", directory / "state", config], check=True)


def payloads(metlog):
    return sorted(row["payload"] for row in metlog.sql("select payload from messages"))


def is_denied(metlog):
    return "Permission denied" in json.dumps(metlog.health())


def has_all(metlog, rows):
    return metlog.ledger()["received"] >= len(rows)


def wait_for(metlog, rows):
    until(f"{len(rows)} lines arrive", lambda: has_all(metlog, rows), 60)


class Site:
    """Writes and rotates the logs, and knows the rows that they must give."""

    def __init__(self, directory, seed):
        self.random = random.Random(seed)
        self.directory = directory
        self.root = directory / "logs"
        self.rows = []
        self.rounds = 0
        self.options = {}
        for name in LOGS:
            (self.root / name).with_name("old").mkdir(parents=True, exist_ok=True)
            choices = [WAYS, COMPRESSIONS, NAMINGS, ["", "olddir old"]]
            self.options[name] = "\n".join(self.random.choice(options) for options in choices)

    def configuration(self):
        text = ""
        for name, (logger, address) in LOGS.items():
            if logger != name:
                text += f'[[listener.files]]\npaths = ["{self.root / name}"]\nlogger = "{logger}"\n'
            if address != ADDRESS:
                text += f'[[privacy.rules]]\nlogger = "{logger}"\nfields = "email"\naction = "mask"\n'
        return text + f'[[listener.files]]\npaths = ["{self.root}/**/*.log*"]\n'

    def write(self, name):
        for _ in range(self.random.randint(1, 3)):
            text = f"line {len(self.rows):04} of {name}"
            append(self.root / name, text)
            self.rows.append((text, *LOGS[name]))

    def write_old_rotations(self, name):
        """Leaves rotations from before the first run. Java's live file has a number, so its old ones have no log."""
        if name.endswith(".0"):
            return
        log = self.root / name
        for suffix in self.random.sample([".50", ".51.gz", "-20250303", "-20250302.gz"], self.random.randint(0, 3)):
            text = f"line {len(self.rows):04} of {name}{suffix}"
            line = json.dumps({"msg": text, "email": ADDRESS}).encode() + b"\n"
            rotation = log.with_name(log.name + suffix)
            rotation.write_bytes(gzip.compress(line) if suffix.endswith(".gz") else line)
            os.utime(rotation, (0, LONG_AGO_SECONDS - self.random.randint(0, 86_400)))
            self.rows.append((text, *LOGS[name]))

    def rotate(self, name):
        self.write(name)
        self.rounds += 1
        log = self.root / name
        if name.endswith(".0"):
            # `java.util.logging` rotates its own files.
            for number in reversed(range(len(list(self.root.glob("gc.log.*"))))):
                log.with_suffix(f".{number}").rename(log.with_suffix(f".{number + 1}"))
            log.touch()
            return
        logrotate(self.directory, log, self.options[name].format(round=self.rounds))

    def work(self):
        for name in self.random.choices(list(LOGS), k=12):
            self.random.choice([self.write, self.rotate])(name)

    def deny(self):
        paths = [self.root / name for name in self.random.sample(list(LOGS), 3)]
        for path in [self.root] if self.random.random() < 0.3 else filter(os.path.exists, paths):
            path.chmod(0)

    def allow(self):
        for path in [self.root, *self.root.rglob("*")]:
            path.chmod(0o755 if path.is_dir() else 0o644)


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(2, 30))])
def test_random_rotations_keep_each_line_with_its_log(start_metlog, tmp_path, seed):
    site = Site(tmp_path, seed)
    for name in LOGS:
        site.write(name)
        site.write_old_rotations(name)
    metlog = start_metlog(extra=site.configuration(), before_exec=obey_permissions)
    wait_for(metlog, site.rows)
    # A log shows where its rotations go by the first that is seen, so each log is first rotated once by itself.
    for name in LOGS:
        site.rotate(name)
    wait_for(metlog, site.rows)
    for hindrances in site.random.sample([[], [], ["stop"], ["deny"], ["stop", "deny"]], 5):
        if "stop" in hindrances:
            metlog.kill()
        if "deny" in hindrances:
            site.deny()
        site.work()
        if "stop" in hindrances:
            metlog.start()
        if "deny" in hindrances:
            # A denial keeps no line from a listener that has the file open, or that has read all of it.
            until("the denial is reported, or harmless", lambda: is_denied(metlog) or has_all(metlog, site.rows))
            site.allow()
        wait_for(metlog, site.rows)
    for name in LOGS:
        site.write(name)
    until("the last line arrives", lambda: {row[0] for row in site.rows} <= set(payloads(metlog)))
    rows = metlog.sql("select payload, logger, fields['email'] as email from messages order by 1")
    assert [tuple(row.values()) for row in rows] == site.rows, site.options


def test_an_open_file_is_not_read_again_from_its_unreadable_archive(start_metlog, tmp_path):
    log = tmp_path / "logs/app.log"
    log.parent.mkdir()
    append(log, "a")
    metlog = start_metlog(extra=f'[[listener.files]]\npaths = ["{log}*"]\n', before_exec=obey_permissions)
    wait_for(metlog, "a")
    logrotate(tmp_path, log, "create\ncompress")
    descriptors = Path(f"/proc/{metlog.process.pid}/fd")
    until("the empty file is open", lambda: any(os.path.realpath(it) == str(log) for it in descriptors.iterdir()))
    metlog.process.send_signal(signal.SIGSTOP)
    log.chmod(0)
    append(log, "b")
    logrotate(tmp_path, log, "create\ncompress")
    metlog.process.send_signal(signal.SIGCONT)
    wait_for(metlog, "ab")
    for path in log.parent.iterdir():
        path.chmod(0o644)
    append(log, "c")
    until("the last line arrives", lambda: "c" in payloads(metlog))
    assert payloads(metlog) == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("pattern", "compression", "is_stopped", "is_renamed"),
    [
        ("app.log*", "", True, False),
        ("app.log*", "compress", False, False),
        ("app.log*", "compress", True, True),
        ("app.log", "compress", True, False),
        ("app.log", "", False, False),
        ("app.log", "", False, True),
    ],
)
def test_the_copies_of_an_unreadable_file_are_read_once(
    start_metlog, tmp_path, pattern, compression, is_stopped, is_renamed
):
    log = tmp_path / "logs/app.log"
    log.parent.mkdir()
    append(log, "a")
    files = f'[[listener.files]]\npaths = ["{log.parent / pattern}"]\n'
    metlog = start_metlog(extra=files, before_exec=obey_permissions)
    wait_for(metlog, "a")
    if is_stopped:
        metlog.stop()
    else:
        metlog.process.send_signal(signal.SIGSTOP)

    for text in "bc":
        append(log, text)
        logrotate(tmp_path, log, f"copytruncate\n{compression}")
    log.chmod(0)
    append(log, "d")
    if is_stopped:
        metlog.start()
    else:
        metlog.process.send_signal(signal.SIGCONT)
    # The second copy has no line that was read, so it need not wait.
    until("the denial is reported, and the second copy read", lambda: is_denied(metlog) and "c" in payloads(metlog))
    if is_renamed:
        log.rename(log.with_name("app.log.0"))
        append(log, "e")
        until("the new file is read", lambda: "e" in payloads(metlog))

    for path in log.parent.iterdir():
        path.chmod(0o644)
    expected = list("abcdef" if is_renamed else "abcdf")
    append(log, "f")
    until("all lines arrive", lambda: set(expected) <= set(payloads(metlog)))
    assert payloads(metlog) == expected


def test_a_half_written_archive_of_an_unreadable_file_is_read_once(start_metlog, tmp_path):
    log = tmp_path / "logs/app.log"
    log.parent.mkdir()
    append(log, "a")
    metlog = start_metlog(extra=f'[[listener.files]]\npaths = ["{log}*"]\n', before_exec=obey_permissions)
    wait_for(metlog, "a")
    metlog.stop()

    later = [f"later {number}" for number in range(2_000)]
    append(log, *later)
    logrotate(tmp_path, log, "copytruncate")
    copy, archive = log.with_name("app.log.1"), log.with_name("app.log.1.gz")
    compressed = gzip.compress(copy.read_bytes())
    archive.write_bytes(compressed[: len(compressed) // 2])
    log.chmod(0)
    metlog.start()
    until("the denial is reported", lambda: is_denied(metlog))

    archive.write_bytes(compressed)
    copy.unlink()
    log.chmod(0o644)
    append(log, "z")
    expected = sorted(["a", *later, "z"])
    until("all lines arrive", lambda: set(expected) <= set(payloads(metlog)))
    assert payloads(metlog) == expected


@pytest.mark.parametrize("pattern", ["*/*.log", "**/*.log", "*/app.log", "app/*.log"])
def test_start_at_the_end_waits_for_a_closed_directory(start_metlog, tmp_path, pattern):
    log = tmp_path / "app/app.log"
    for directory in ["app", "lost+found"]:
        (tmp_path / directory).mkdir(0)
    append(log, "old")
    files = f'[[listener.files]]\npaths = ["{tmp_path}/{pattern}"]\nstart_at = "end"\n'
    metlog = start_metlog(extra=files, before_exec=obey_permissions)
    until("the pattern is scanned", lambda: str(tmp_path) in json.dumps(metlog.health()))
    metlog.stop()
    log.parent.chmod(0o755)
    metlog.start()
    until("the file is known", lambda: [it["lag_bytes"] for it in json.loads(metlog.get("/api/files"))["files"]] == [0])
    later = tmp_path / ("app/next.log" if pattern.endswith("*.log") else "next/app.log")
    later.parent.mkdir(exist_ok=True)
    append(log, "new")
    append(later, "next")
    until("the new lines arrive", lambda: {"new", "next"} <= set(payloads(metlog)))
    assert payloads(metlog) == ["new", "next"]


@pytest.mark.parametrize("options", ["copytruncate", "create\ncompress"])
def test_start_at_the_end_follows_an_unreadable_file_through_its_rotation(start_metlog, tmp_path, options):
    log = tmp_path / "logs/app.log"
    log.parent.mkdir()
    append(log, "old 1", "old 2")
    log.chmod(0)
    metlog = start_metlog(
        extra=f'[[listener.files]]\npaths = ["{log}"]\nstart_at = "end"\n', before_exec=obey_permissions
    )
    until("the denial is reported", lambda: is_denied(metlog))
    later = [f"later {number}" for number in range(9)]
    append(log, later[0])
    logrotate(tmp_path, log, options)
    append(log, *later[1:])
    for path in log.parent.iterdir():
        path.chmod(0o644)
    until("the later lines arrive", lambda: set(later) <= set(payloads(metlog)))
    assert payloads(metlog) == later
