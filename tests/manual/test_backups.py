"""The guide to backups works as written, with the real rsync and rclone, while late rows are merged and replaced."""

import contextlib
import datetime
import json
import shutil
import subprocess
import threading

import clock
import pytest
from manual_reader import Reader
from metlog_process import Metlog, all_stored, until
from s3_server import CREDENTIALS, create_bucket

GUIDE = "guides/backups.md"
MERGING = '[warehouse]\ninterval = "1s"\nreplace_after = "1s"\n'
HOURS = 6


class Sender:
    """Sends numbered messages, one for each of some past hours at a time."""

    def __init__(self, metlog):
        self.metlog, self.sent = metlog, 0

    def send(self):
        now = clock.utc()
        times = [(now - datetime.timedelta(hours=2 + age)).isoformat() for age in range(HOURS)]
        rows = [{"type": "t", "payload": str(self.sent + nth), "timestamp": at} for nth, at in enumerate(times)]
        self.metlog.send(self.metlog.metlog, map(json.dumps, rows))
        self.sent += len(rows)
        until("the messages arrive", lambda: self.metlog.ledger()["received"] == self.sent)
        all_stored(self.metlog)

    def has_merged(self):
        return json.loads(self.metlog.get("/api/warehouse"))["tables"].get("messages", {}).get("merged_objects")

    @contextlib.contextmanager
    def sending(self, rounds):
        """Yields how many rows were stored before. Merging has begun by then."""
        while self.sent < 4 * HOURS or not self.has_merged():
            assert self.sent < 300 * HOURS, "nothing is merged"
            self.send()
        stored = self.sent
        thread = threading.Thread(target=lambda: [self.send() for _ in range(rounds)])
        thread.start()
        try:
            yield stored
        finally:
            thread.join()


def assert_each_once(metlog, stored):
    query = [metlog.binary, "query", "--config", metlog.config, "--warehouse", metlog.url, "--format", "json"]
    rows = json.loads(subprocess.check_output([*query, "select payload from messages"]))
    numbers = sorted(int(row["payload"]) for row in rows)
    assert numbers[:stored] == list(range(stored)) and len(numbers) == len(set(numbers))


@contextlib.contextmanager
def merging(binary, folder, url, options=""):
    metlog = Metlog(binary, folder, roll="200ms", extra=MERGING, warehouse=folder / "data/warehouse")
    try:
        metlog.url = url
        if options:
            metlog.stop()
            local = f'url = "file://{folder}/data/warehouse"\n'
            metlog.config.write_text(metlog.config.read_text().replace(local, f'url = "{url}"\n{options}'))
            metlog.start()
        yield metlog
    finally:
        metlog.kill()


def test_directory(binary, tmp_path):
    url = f"file://{tmp_path}/data/warehouse"
    with merging(binary, tmp_path, url) as metlog, Reader(binary, GUIDE, tmp_path) as reader:
        # Slow enough for passes to overtake it.
        (reader.own / "rsync").write_text(f'#!/bin/sh\nexec {shutil.which("rsync")} --bwlimit=100 "$@"\n')
        (reader.own / "rsync").chmod(0o755)
        with Sender(metlog).sending(rounds=15) as stored:
            reader.follow("Restore a directory")
        metlog.stop()
        shutil.rmtree(tmp_path / "data/warehouse/messages")
        reader.follow("Back up a bucket")
        assert_each_once(metlog, stored)
        metlog.start()
        until("the journal is stored", lambda: metlog.ledger()["held"] == 0)
        metlog.stop()
        assert_each_once(metlog, stored)


@pytest.mark.full
@pytest.mark.real_clock(reason="SeaweedFS checks signatures and dates objects by the real clock")
def test_bucket(binary, seaweedfs, tmp_path_factory):
    files, options = create_bucket(seaweedfs, "logs")
    folder = tmp_path_factory.mktemp("guide")
    variables = CREDENTIALS | {"AWS_EC2_METADATA_DISABLED": "true", "RCLONE_BWLIMIT": "100k"}
    reader = Reader(binary, GUIDE, folder, ports={8333: int(seaweedfs.rpartition(":")[2])}, variables=variables)
    with merging(binary, folder, "s3://logs/metlog", options) as metlog, reader:
        next(step for step in reader.steps if step["heading"] == "Back up a bucket")
        with Sender(metlog).sending(rounds=10) as stored:
            reader.follow("Restore a bucket")
        metlog.stop()
        files.delete_dir("logs/metlog/messages")
        files.delete_dir("logs/metlog/catalog")
        files.delete_dir("logs/metlog/merged")
        reader.follow()
        assert_each_once(metlog, stored)
