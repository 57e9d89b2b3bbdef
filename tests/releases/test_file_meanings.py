"""A configuration gives each line of a tree of log files the rows that it had in each release, but for `CORRECTED`."""

import json
from pathlib import Path

import clock
import pytest
from file_meanings import meanings

FIXTURES = sorted((Path(__file__).parent / "fixtures").glob("*-files.json"))
PLAIN = "email ann@example.org"
HASHED = "email dddec135b4c1f11ac624a592f98d5f5f"


def both_lines(name, row):
    return {f"{name} old": [row], f"{name} new": [row]}


# For each release, why some of its results were wrong, and the rows that those lines have now.
CORRECTED = {
    "a7be2e60": {
        "A live log was taken for a rotation by its name, and got another log's retention, readers, table and drops.": {
            **both_lines("worker-1.log", f"logger worker-1.log, {PLAIN}, read by child, found by logger=worker-1.log"),
            **both_lines("queue-1.log", "logger jobs, email ***, read by jobs, found by logger=jobs"),
            **both_lines("secret-1.log", f"logger secret-1.log, {PLAIN}"),
            **both_lines("java/gc.log.0", f"logger gc.log.0, {PLAIN}"),
            "java/gc.log.0 before the rotation": [f"logger gc.log.0, {PLAIN}"],
            "java/gc.log.0 after the rotation": [f"logger gc.log.0, {PLAIN}"],
        },
        "A file that was compressed into another directory was read again, without its log's masks.": {
            **both_lines("app.log", "logger accounts, email ***, read by shop"),
            "app.log before the rotation": ["logger accounts, email ***, read by shop"],
        },
        "The file between two rotations of `gc.log.0` was lost.": {
            "java/gc.log.0 between two rotations": [f"logger gc.log.0, {PLAIN}"],
        },
    },
    "e56462b8": {
        "A rotation from before the first run was a log of its own, and missed its log's table, readers and drops.": {
            **both_lines("app.log.1", "logger accounts, email ***, read by shop"),
            **both_lines("audit.log.2.gz", f"logger audit.log, {HASHED}, found by logger=audit.log.2.gz"),
            **both_lines("mail.log.1", "logger mail.log, email None"),
        },
    },
}


@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda path: path.name)
def test_log_files_give_the_rows_that_they_gave_in_the_release(binary, tmp_path, fixture):
    expected = json.loads(fixture.read_text())
    for lines in CORRECTED.get(fixture.name.removesuffix("-files.json"), {}).values():
        for line, rows in lines.items():
            assert expected[line] != rows, f"{line} needs no correction"
            expected[line] = rows
    found = meanings(binary, tmp_path, clock.now())
    assert {line: found[line] for line in expected} == expected
