"""Finds what a configuration makes of a tree of log files, both for a release's fixture and for a later build.

The fixtures depend on this file, so the logs and rules here may be added to, but not changed.
"""

import calendar
import gzip
import hashlib
import json
import os
import time

import requests
from metlog_process import Metlog, until
from release_archives import KEY, NO_COMPACTOR, run

HOUR = 3_600
CONFIGURATION = """
[warehouse.logger_retention]
"worker.log" = "2d"
main = "2d"

[[listener.files]]
paths = ["ROOT/queue.log"]
logger = "main"
time_zone = "Asia/Tokyo"
[[listener.files]]
paths = ["ROOT/queue*.log"]
exclude = ["*-debug.log"]
logger = "jobs"
[[listener.files]]
paths = ["ROOT/app.log"]
logger = "accounts"
service = "shop"
[[listener.files]]
paths = ["ROOT/java/gc.log.0", "ROOT/java/only.log"]
[[listener.files]]
paths = ["ROOT/*", "ROOT/old/*"]
exclude = ["*-debug.log"]

[[privacy.rules]]
logger = "jobs"
fields = "email"
action = "mask"
[[privacy.rules]]
logger = "accounts"
fields = "email"
action = "mask"
[[privacy.rules]]
logger = "audit.log"
fields = "email"
action = "hash"
key = "not-a-secret-0123456789"
[[privacy.rules]]
logger = "mail.log"
fields = "email"
action = "drop"
[[privacy.rules]]
logger = "secret.log"
action = "drop"
"""
# Each reader, and the loggers that it may read. `all` may read every row.
READERS = {"all": None, "worker": ["worker.log"], "child": ["worker-1.log"], "jobs": ["jobs"], "shop": ["shop"]}
# The files that exist before the first start. Each has a line from now, and one from five days ago.
FILES = [
    *["worker.log", "worker-1.log", "worker-a.log", "queue.log", "queue-1.log", "queue-a.log", "queue-debug.log"],
    *["app.log", "app.log.1", "audit.log", "audit.log.2.gz", "mail.log", "mail.log.1", "secret.log", "secret-1.log"],
    *["web-2025-03-04.log", "java/gc.log.0", "java/only.log", "java/only.log.1"],
]
# Filters whose rows are recorded.
FILTERS = ["logger=worker-1.log", "logger=audit.log.2.gz", "logger=jobs"]


class Tree:
    """The log files, and the time that each line was written with."""

    def __init__(self, root, now):
        self.root = root
        self.now = int(now)
        self.times = {}

    def write(self, name, label, age=0):
        text = f"{name} {label}"
        self.times[text] = self.now - age
        written = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(self.now - age))
        line = json.dumps({"time": written, "msg": text, "email": "ann@example.org"}).encode() + b"\n"
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(path, "ab") as file:
            file.write(gzip.compress(line) if name.endswith(".gz") else line)

    def move(self, name, to):
        (self.root / name).rename(self.root / to)

    def rotate(self):
        """Rotates four logs, each in another way, and each with a line that has not been read."""
        for name in ["worker.log", "app.log", "java/gc.log.0", "java/only.log"]:
            self.write(name, "before the rotation")
        self.move("worker.log", "worker.log.1")
        (self.root / "old/app.log.1.gz").write_bytes(gzip.compress((self.root / "app.log").read_bytes()))
        (self.root / "app.log").unlink()
        self.move("java/gc.log.0", "java/gc.log.2")
        self.write("java/gc.log.0", "between two rotations")
        self.move("java/gc.log.0", "java/gc.log.1")
        self.move("java/only.log.1", "java/only.log.3")
        self.move("java/only.log", "java/only.log.2")
        self.write("java/only.log", "between two rotations")
        self.move("java/only.log", "java/only.log.1")
        for name in ["worker.log", "app.log", "java/gc.log.0", "java/only.log"]:
            self.write(name, "after the rotation")


def tokens():
    text = ""
    for name, loggers in READERS.items():
        text += f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256((KEY + name).encode()).hexdigest()}"\n'
        text += f"loggers = {json.dumps(loggers)}\n" if loggers else ""
    return text


def ask(metlog, path, parameters, reader="all"):
    headers = {"Authorization": f"Bearer {KEY}{reader}"}
    response = requests.get(f"http://127.0.0.1:{metlog.http}{path}", parameters, headers=headers, timeout=60)
    assert response.ok, response.text
    return response.json()


def payloads(metlog, condition="true", reader="all"):
    rows = ask(metlog, "/api/sql", {"query": f"select payload from messages where {condition}"}, reader)
    return {row["payload"] for row in rows}


def read_all(metlog, tree, label):
    """Waits until all files are read. The second line is written after a scan, so a whole later scan has ended then."""
    for text in [f"{label} 1", f"{label} 2"]:
        tree.write("zz.log", text)
        until("the last file is read", lambda text=text: f"zz.log {text}" in payloads(metlog), 60)
    until("all rows are stored", lambda: metlog.ledger()["held"] == 0, 60)


def describe(metlog, tree):
    """For each line, a description of each of its rows."""
    lines = {text: [] for text in tree.times if not text.startswith("zz.log")}
    readers = {name: payloads(metlog, reader=name) for name in READERS if name != "all"}
    found = {}
    for text in FILTERS:
        found[text] = payloads(metlog, ask(metlog, "/api/filter", {"table": "messages", "filter": text})["sql"])
    query = "select payload, logger, timestamp, fields['email'] as email from messages order by 1, 2"
    for row in ask(metlog, "/api/sql", {"query": query}):
        text = row["payload"]
        if text in lines:
            shift = (
                calendar.timegm(time.strptime(row["timestamp"][:19], "%Y-%m-%dT%H:%M:%S")) - tree.times[text]
            ) // HOUR
            parts = [f"logger {row['logger']}", f"email {row.get('email')}", *([f"{shift} h"] if shift else [])]
            parts += [f"read by {name}" for name, texts in readers.items() if text in texts]
            parts += [f"found by {name}" for name, texts in found.items() if text in texts]
            lines[text].append(", ".join(parts))
    return lines


def meanings(binary, directory, now):
    """The rows of each line, after a rotation during a stop and a pass of the compactor."""
    tree = Tree(directory.resolve() / "logs", now)
    for name in FILES:
        tree.write(name, "old", 5 * 24 * HOUR)
        tree.write(name, "new")
    # Files that are written in a row have the same time only by chance.
    for name in ["app.log.1", "audit.log.2.gz", "mail.log.1"]:
        os.utime(tree.root / name, (0, 0))
    (tree.root / "old").mkdir()
    extra = NO_COMPACTOR + CONFIGURATION.replace("ROOT", str(tree.root)) + tokens()
    metlog = Metlog(binary, directory, extra=extra, token=KEY + "all")
    try:
        read_all(metlog, tree, "first")
        metlog.stop()
        tree.rotate()
        metlog.start()
        read_all(metlog, tree, "second")
        metlog.stop()
        run(binary, "compact", "--config", metlog.config)
        metlog.start()
        return describe(metlog, tree)
    finally:
        metlog.kill()
