"""A rule that drops a message of a log file takes its certain continuations, and no lines that were only guessed."""

import random

import pytest
from metlog_process import until

LAYOUTS = {
    "python": "2025-03-04 05:06:07,120 {level} {text}",
    "go": "2025/03/04 05:06:07 {text}",
    "brackets": "[2025-03-04T05:06:07Z] [{level}] {text}",
    "placed": "[cache:{level},2025-03-04T05:06:07.000Z,node1]{text}",
}
TRACEBACK = ["Traceback (most recent call last):", '  File "a.py", line 1, in f', "ValueError: n0ise"]


@pytest.mark.parametrize("seed", range(2))
def test_random_lines_after_dropped_messages_are_stored(start_metlog, tmp_path, seed):
    draw = random.Random(seed)
    expected = {}
    for name, layout in LAYOUTS.items():
        lines, kept = [], []
        for number in range(200):
            is_noise = draw.random() < 0.6
            level = draw.choice(["DEBUG", "INFO", "ERROR"])
            message = [layout.format(level=level, text="n0ise" if is_noise else f"order {number}")]
            message += draw.choice([[], [], [], ["    indented"], TRACEBACK if is_noise and level == "ERROR" else []])
            others = [f"charge {number} failed", f"could not send mail {number}: timeout", f"step{number}.done"]
            printed = draw.sample(others, draw.choice([0, 0, 0, 1, 2]))
            lines += message + printed
            kept += printed if is_noise else message + printed
        last = layout.format(level="INFO", text="the end")
        (tmp_path / f"{name}.log").write_text("\n".join([*lines, last, ""]))
        expected[f"{name}.log"] = sorted([*kept, last])
    files = f'[[listener.files]]\npaths = ["{tmp_path}/*.log"]\n'
    metlog = start_metlog(extra=files + '[[rules]]\nwhere = "n0ise"\ndrop = true\n')
    ends = "select count(*) from messages where payload like '%the end'"
    until("all files are read", lambda: metlog.one(ends) == len(LAYOUTS))
    found = {name: [] for name in expected}
    for row in metlog.sql("select logger, payload from messages"):
        found[row["logger"]] += row["payload"].split("\n")
    assert {name: sorted(lines) for name, lines in found.items()} == expected


def test_guessed_lines_are_info_unless_a_failure_follows_them(start_metlog, tmp_path):
    error = LAYOUTS["python"].format(level="ERROR", text="no favicon")
    with_failure = "\n".join(["mail failed", *TRACEBACK])
    (tmp_path / "app.log").write_text(f"{error}\ncharge failed\n{error}\n{with_failure}\n{error}\nfavicon again\n")
    files = f'[[listener.files]]\npaths = ["{tmp_path}/app.log"]\n'
    metlog = start_metlog(extra=files + '[[rules]]\nwhere = "favicon"\ndrop = true\n')
    until("the last message is dropped", lambda: metlog.ledger()["filtered"] == 1)
    rows = metlog.sql("select payload, severity from messages order by 1")
    assert [tuple(row.values()) for row in rows] == [("charge failed", 6), (with_failure, 3)]
