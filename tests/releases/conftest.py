"""Unpacks a release's archive for a test."""

import json
import tarfile

import pytest


@pytest.fixture
def recorded(archive, tmp_path, clock):
    """The content of `recorded.json`. The archive's files are in `tmp_path`, and the clock is a minute after them."""
    with tarfile.open(archive) as opened:
        opened.extractall(tmp_path)
    # This is an upgrade in place, but the file's new inode would mark the directory as a clone.
    for owner in tmp_path.glob("**/data/owner.json"):
        owner.write_text(json.dumps(json.loads(owner.read_text()) | {"file": {"inode": owner.stat().st_ino}}))
    recorded = json.loads((tmp_path / "recorded.json").read_text())
    clock.set(recorded["at"] + 60)
    return recorded
