"""Copies a data directory as backup tools and disk images do."""

import contextlib
import json
import shutil
from pathlib import Path


def back_up(data: Path, backup: Path) -> None:
    """Skips the files that a running listener deletes meanwhile."""

    def copy(source: str, target: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            shutil.copy2(source, target)

    shutil.copytree(data, backup, copy_function=copy)


def restore(backup: Path, data: Path, is_image: bool) -> None:
    """In a disk image, files keep their inodes and creation times, so nothing shows that it is a copy."""
    shutil.rmtree(data)
    shutil.copytree(backup, data)
    if is_image:
        path = data / "owner.json"
        record = json.loads(path.read_text())
        record["file"]["inode"] = path.stat().st_ino
        path.write_text(json.dumps(record))
