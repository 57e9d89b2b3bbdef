"""Tells which fixtures are of a numbered release or a later one."""

import re
from pathlib import Path

from release_archives import ARCHIVES


def is_since(version: str, fixture: Path) -> bool:
    """False for the fixtures from before 0.1.1, which are named by their commits."""

    def numbers(name: str) -> list[int]:
        found = re.match(r"(\d+)\.(\d+)\.(\d+)", name)
        return [int(number) for number in found.groups()] if found else []

    return numbers(fixture.name) >= numbers(version)


def archives_since(version: str) -> list[Path]:
    return [archive for archive in ARCHIVES if is_since(version, archive)]
