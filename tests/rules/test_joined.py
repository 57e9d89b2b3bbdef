"""A rule that drops a message of a log file takes its certain continuations, and no neighbouring line."""

import random
from pathlib import Path

import pytest
from metlog_process import until

LAYOUTS = {
    "python": "2025-03-04 05:06:07,120 {level} {text}",
    "go": "2025/03/04 05:06:07 {text}",
    "brackets": "[2025-03-04T05:06:07Z] [{level}] {text}",
    "placed": "[cache:{level},2025-03-04T05:06:07.000Z,node1]{text}",
    "epoch": "1741064767.120 {level} {text}",
    "json": '2025-03-04 05:06:07 {{"level": "{level}", "msg": "{text}", "about": "{text}"}}',
    "syslog": "Mar  4 05:06:07 web1 shop[7]: {text}",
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
            printed = draw.sample([*others, "printed n0ise"], draw.choice([0, 0, 0, 1, 2, 3]))
            lines += message + printed
            if not is_noise:
                kept += [f"order {number}" if name in ("json", "syslog") else message[0], *message[1:]]
            kept += [line for line in printed if "n0ise" not in line]
        last = layout.format(level="INFO", text="the end")
        (tmp_path / f"{name}.log").write_text("\n".join([*lines, last, ""]))
        expected[f"{name}.log"] = sorted([*kept, "the end" if name in ("json", "syslog") else last])
    files = f'[[listener.files]]\npaths = ["{tmp_path}/*.log"]\n'
    metlog = start_metlog(extra=files + '[[rules]]\nwhere = "n0ise"\ndrop = true\n')
    ends = "select count(*) from messages where payload like '%the end'"
    until("all files are read", lambda: metlog.one(ends) == len(LAYOUTS))
    found = {name: [] for name in expected}
    for row in metlog.sql("select payload, fields from messages"):
        assert "n0ise" not in str(row)
        found[Path(row["fields"]["log.file.path"]).name] += row["payload"].split("\n")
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


def test_lines_that_certainly_belong_together_are_dropped_together(start_metlog, tmp_path):
    time = "2025-03-04 05:06:07"
    logs = {
        "one_call.log": f'{time} {{"level": "info", "msg": "n0ise\\nin two lines"}}',
        "java.log": "Mar 04, 2025 5:06:07 AM shop.Cart pay\nINFO: n0ise",
        "pattern.txt": f"{time} INFO query\nselect n0ise\nfrom carts",
    }
    for name, text in logs.items():
        (tmp_path / name).write_text(text + "\n")
    files = f'[[listener.files]]\npaths = ["{tmp_path}/*.log"]\n'
    files += f'[[listener.files]]\npaths = ["{tmp_path}/*.txt"]\nmultiline_start = "^20"\n'
    metlog = start_metlog(extra=files + '[[rules]]\nwhere = "n0ise"\ndrop = true\n')
    until("all are read", lambda: metlog.ledger()["received"] == len(logs))
    assert metlog.ledger()["filtered"] == len(logs)


def test_a_guessed_line_outlasts_a_rule_that_takes_the_time_out_of_the_payload(start_metlog, tmp_path):
    noise = LAYOUTS["python"].format(level="INFO", text="n0ise")
    (tmp_path / "app.log").write_text(f"{noise}\n{noise}\ncharge failed\n")
    rules = ['extract = "INFO (?<text>.*)"\npayload_from = "text"', 'where = "n0ise"\ndrop = true', 'set.shop = "yes"']
    files = f'[[listener.files]]\npaths = ["{tmp_path}/app.log"]\n'
    metlog = start_metlog(extra=files + "".join(f"[[rules]]\n{rule}\n" for rule in rules))
    until("both messages are read", lambda: metlog.ledger()["received"] == 2)
    rows = metlog.sql("select payload, fields['shop'] as shop from messages")
    assert rows == [{"payload": "charge failed", "shop": "yes"}]
