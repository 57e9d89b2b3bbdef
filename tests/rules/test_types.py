"""A message's type, as a rule sets it or a column of an imported file has it."""

import json
import subprocess

import pytest
import requests
from metlog_process import all_stored, free_port, until
from reloading import command

RULES = """
[[rules]]
where = "type=sign_up"
type = "signup"
[[rules]]
where = "type=event"
type_from = "name"
type = "unnamed"
[[rules]]
where = "type=signup"
set = { seen = "yes" }
"""


def test_a_rule_sets_the_type_and_later_rules_see_it(start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=RULES)
    sent = [{"type": "sign_up"}, {"type": "other", "fields": {"name": "a"}}]
    sent += [{"type": "event", "fields": {"name": name}} for name in ("signup", "", "x" * 256)]
    sent = [message | {"payload": str(index)} for index, message in enumerate(sent)]
    assert requests.post(f"http://127.0.0.1:{port}/api/messages", json=sent, timeout=60).ok
    all_stored(metlog)

    assert [
        (row["type"], row["fields"]) for row in metlog.sql("select type, fields from messages order by payload")
    ] == [
        ("signup", {"seen": "yes"}),
        ("other", {"name": "a"}),
        ("signup", {"seen": "yes"}),
        ("unnamed", {"name": ""}),
        ("unnamed", {"name": "x" * 256}),
    ]


def tried(binary, tmp_path, configuration, line):
    config = tmp_path / "metlog.toml"
    config.write_text(configuration)
    arguments = [binary, "check", "--config", config, "--lines", "-"]
    done = subprocess.run(arguments, input=line + "\n", capture_output=True, text=True, check=True)
    return done.stdout.splitlines()[1]


@pytest.mark.parametrize("private_type", ["line", "signup"])
def test_the_privacy_rules_of_both_types_apply(binary, tmp_path, private_type):
    configuration = f'[[privacy.rules]]\ntype = "{private_type}"\nfields = "email|word"\naction = "mask"\n'
    configuration += "[[rules]]\ntype = \"signup\"\n[[rules]]\nextract = 'with (?<word>\\w+)'\n"
    stored = tried(binary, tmp_path, configuration, json.dumps({"msg": "in with hunter22", "email": "ann@example.org"}))
    assert 'type "signup"' in stored and '"email":"***","word":"***"' in stored
    assert "hunter22" not in stored and "ann@" not in stored


def test_a_covered_value_does_not_become_the_type(binary, tmp_path):
    configuration = '[[privacy.rules]]\nfields = "user"\naction = "mask"\n'
    configuration += "[[rules]]\nextract = 'by (?<user>\\w+)'\ntype_from = 'user'\n"
    stored = tried(binary, tmp_path, configuration, "login by annabel")
    assert 'type "***"' in stored and "annabel" not in stored


@pytest.mark.parametrize("name", ["events.csv", "events.jsonl"])
def test_import_takes_a_column_as_the_type(start_metlog, tmp_path, name):
    metlog = start_metlog()
    events = [("signup", "ann"), ("purchase", "bob"), ("", "cyd")]
    rows = [
        {"time": f"2026-01-0{day}T12:00:00Z", "event": event, "user": user}
        for day, (event, user) in enumerate(events, 1)
    ]
    lines = ["time,event,user", *(",".join(row.values()) for row in rows)] if "csv" in name else map(json.dumps, rows)
    (tmp_path / name).write_text("".join(f"{line}\n" for line in lines))

    def imported(key):
        to = ["--to", f"127.0.0.1:{metlog.metlog}", "--server", f"http://127.0.0.1:{metlog.http}"]
        done = command(metlog, "import", *to, "--type-key", key, "--logger", key, str(tmp_path / name))
        assert done.returncode == 0, done.stderr
        sql = "select type, fields['user'] as u, fields['event'] as e, day(timestamp) as d "
        sql += f"from messages where logger = '{key}' order by d"
        until("the rows arrive", lambda: len(metlog.sql(sql)) == 3)
        return [(row["type"], row["u"], row.get("e") or None, row["d"]) for row in metlog.sql(sql)], done.stderr

    stored, said = imported("event")
    assert stored == [("signup", "ann", None, 1), ("purchase", "bob", None, 2), ("line", "cyd", None, 3)]
    assert '"event" (--message-key)' not in said
    assert "3 lines do not have a key that is named" in imported("evnet")[1]
