"""A file gives the same rows to a scan, to `metlog open` and to a listener."""

import contextlib
import gzip
import json
import random
import re
import signal
import subprocess

import requests
from metlog_process import until

ROWS = """
    select timestamp::bigint as time, type, logger, severity, hostname, pid, tokens, payload, fields, env_version
    from messages order by payload, time
"""
# For each file, its start and the events that it is made of. `@` stands for a second, and `#` for a serial number.
FILES = {
    "app.log": (
        "",
        ["2025-03-04 05:06:@ INFO é #\r\n", "2025-03-04 05:06:@ ERROR #\n\tat shop.Cart.save(Cart.java:7)\n"],
    ),
    "access.log.gz": ("", ['10.0.0.1 - - [04/Mar/2025:05:06:@ +0000] "GET /# HTTP/1.1" 200 12 "-" "curl/8"\n']),
    "export.csv": ("time,level,message\n", ["2025-03-04T05:06:@Z,error,#\n", '2025-03-04T05:06:@Z,info,"one\n#"\n']),
    "0.log": (
        "",
        ["2025-03-04T05:06:@Z stdout P a\n2025-03-04T05:06:@Z stdout F #\n", "2025-03-04T05:06:@Z stderr F #\n"],
    ),
    "json.log": (
        "",
        [
            '{"time":"2025-03-04T05:06:@Z","msg":"#","pid":7,"k":1,"k":2}\n',
            '{"timestamp":"2025-03-04T05:06:@Z","type":"t","logger":"l","tokens":["a"],"payload":"#"}\n',
        ],
    ),
}
# Enough for a second block in each file. The tests of `metlog-logs` cut at every line.
EVENTS = 400


def query(binary, *arguments):
    command = [binary, "query", "--format", "ndjson", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


@contextlib.contextmanager
def opened(binary, *arguments):
    """Yields its address, and the rest of its link."""
    with subprocess.Popen([binary, "open", *arguments], stdout=subprocess.PIPE, text=True) as process:
        try:
            yield re.fullmatch(r"Open http://(\S+?)(/\S+)\n", process.stdout.readline()).groups()
        finally:
            process.send_signal(signal.SIGINT)
        assert process.wait(120) == 0


def test_three_ways_give_the_same_rows(binary, start_metlog, tmp_path):
    draw = random.Random(0)
    for name, (text, events) in FILES.items():
        for number in range(EVENTS):
            text += draw.choice(events).replace("@", str(draw.randrange(10, 60))).replace("#", f"{name}-{number}")
        (tmp_path / name).write_bytes(gzip.compress(text.encode()) if name.endswith(".gz") else text.encode())
    metlog = start_metlog(extra=f'[[listener.files]]\npaths = ["{tmp_path}/*"]\n')
    scanned = query(binary, "--from-files", tmp_path, ROWS)
    assert len(scanned) == EVENTS * len(FILES)
    with opened(binary, tmp_path) as (address, _):
        assert query(binary, "--server", address, ROWS) == scanned
    until("the listener has read all", lambda: metlog.ledger()["received"] >= len(scanned), 120)
    assert query(binary, "--server", f"127.0.0.1:{metlog.http}", ROWS) == scanned


def test_privacy_rules_apply(binary, tmp_path):
    log = tmp_path / "app.log"
    log.write_text('{"msg":"login","email":"a@example.org"}\n')
    config = tmp_path / "metlog.toml"
    config.write_text('[[privacy.rules]]\nfields = "email"\naction = "drop"\n')
    sql = "select count(*) as n, count(fields['email']) as emails from messages"
    for kept in [[], ["--data", tmp_path / "kept"]]:
        assert query(binary, *kept, "--from-files", log, sql) == [{"n": 1, "emails": 1}]
        assert query(binary, *kept, "--config", config, "--from-files", log, sql) == [{"n": 1, "emails": 0}]
    with opened(binary, "--config", config, log) as (address, _):
        assert query(binary, "--server", address, sql) == [{"n": 1, "emails": 0}]


def test_a_scan_with_privacy_rules_answers_as_stored_rows_do(binary, tmp_path):
    log = tmp_path / "app.log"
    events = [
        {"msg": "mail to ann@example.org", "status": 200},
        {"msg": "login of robert", "user": "robert", "status": 403},
        {"msg": "user=robert left", "status": 200},
        {"type": "secret", "payload": "dropped"},
    ]
    log.write_text("".join(json.dumps({"timestamp": "2025-03-04T05:06:07Z"} | event) + "\n" for event in events))
    config = tmp_path / "metlog.toml"
    rules = [
        "payload = '\\w+@\\S+'\naction = 'mask'",
        "fields = 'user'\naction = 'mask'",
        "type = 'secret'\naction = 'drop'",
    ]
    config.write_text("".join(f"[[privacy.rules]]\n{rule}\n" for rule in rules))
    sql = """
        select count(*) as masks from messages where payload like '%***%';
        select count(*) as leaks from messages where payload like '%ann@%' or payload like '%robert%';
        select sum(fields['status']::int) as statuses from messages
    """
    for kept in [[], ["--data", tmp_path / "kept"]]:
        command = [binary, "query", "--format", "ndjson", *kept, "--config", config, "--from-files", log, sql]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
        assert [json.loads(line) for line in done.stdout.splitlines()] == [
            {"masks": 3},
            {"leaks": 0},
            {"statuses": 803},
        ]
        assert (done.returncode, "1 message rejected: privacy" in done.stderr) == (1, True), done.stderr


def test_a_search_in_a_large_file_parses_few_lines(binary, tmp_path):
    line = '10.0.0.1 - - [04/Mar/2025:05:06:07 +0000] "GET /{} HTTP/1.1" 200 12 "-" "' + "x" * 200 + '"\n'
    log = tmp_path / "access.log"
    log.write_text(line.format("cart") * 20_000 + line.format("Needle") + line.format("ne\\x65dle"))
    sql = "select fields['path'] as path from messages where payload ilike '%needle%' order by received_at"
    command = [binary, "query", "--format", "csv", "--from-files", log, sql]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=True)
    assert done.stdout.split() == ["path", "/Needle", "/needle"]
    assert "all lines were searched" in done.stderr


def test_counters_in_a_file_become_metrics(binary, tmp_path):
    (tmp_path / "app.log").write_text('{"type":"counter","payload":"2","fields":{"name":"sold"}}\n' * 3)
    sql = "select sum(sum) as n from metrics where name = 'sold'"
    assert query(binary, "--from-files", tmp_path, sql) == [{"n": 6}]


def test_large_file_is_served_at_once_and_whole_to_a_script(binary, tmp_path):
    line = '{{"time":"2025-03-04T05:06:{}Z","msg":"saved"' + " " * 100 + "}}\n"
    (tmp_path / "a.log").write_text(line.format(10) + line.format(20) * 40_000 + line.format(30))
    with opened(binary, tmp_path) as (address, page):
        assert page == "/messages?from=2025-03-04T05:06:10Z&to=2025-03-04T05:06:31Z"
        sql = "select count(*) as n from messages"
        response = requests.get(f"http://{address}/api/sql", {"query": sql}, timeout=240)
        assert response.json() == [{"n": 40_002}] and "metlog-partial" not in response.headers


def login(user):
    return json.dumps({"time": "2025-03-04 05:06:07", "msg": "login", "email": f"{user}@example.org"}) + "\n"


def masking(logger):
    return f'[[privacy.rules]]\nlogger = "{logger}"\nfields = "email"\naction = "mask"\n'


def test_old_rotations_have_the_settings_of_their_log_and_similar_files_its_masks_by_every_way(
    binary, start_metlog, tmp_path
):
    logs = tmp_path / "logs"
    logs.mkdir()
    (logs / "app.log.2.gz").write_bytes(gzip.compress(login("old").encode()))
    for name in ["app.log.1", "app-2025-03-03.log", "other.log.1", "app.log"]:
        (logs / name).write_text(login(name))
    settings = 'logger = "accounts"\ntime_zone = "Asia/Tokyo"\nservice = "shop"\n'
    files = f'[[listener.files]]\npaths = ["{logs}/app.log"]\n{settings}[[listener.files]]\npaths = ["{logs}/*"]\n'
    config = tmp_path / "files.toml"
    config.write_text(files + masking("accounts"))
    sql = """
        select logger, fields['email'] as email, fields['service.name'] as service,
            date_part('hour', timestamp) as hour, count(*) as n
        from messages group by 1, 2, 3, 4 order by 1
    """
    expected = [
        {"logger": "accounts", "email": "***", "service": "shop", "hour": 20, "n": 3},
        {"logger": "app-2025-03-03.log", "email": "***", "hour": 5, "n": 1},
        {"logger": "other.log.1", "email": "other.log.1@example.org", "hour": 5, "n": 1},
    ]

    def rows(*arguments):
        return [{key: value for key, value in row.items() if value} for row in query(binary, *arguments, sql)]

    assert rows("--config", config, "--from-files", logs) == expected
    with opened(binary, "--config", config, logs) as (address, _):
        assert rows("--server", address) == expected
    metlog = start_metlog(extra=config.read_text())
    until("the listener has read all", lambda: metlog.ledger()["received"] == 5, 120)
    assert rows("--server", f"127.0.0.1:{metlog.http}") == expected

    config.write_text(files)
    scanned = rows("--config", config, "--time-zone", "utc", "--from-files", logs / "app.log")
    assert scanned == [{"logger": "accounts", "email": "app.log@example.org", "service": "shop", "hour": 5, "n": 1}]


def test_rules_and_queries_may_name_a_log_or_its_rotation(binary, tmp_path):
    logs = tmp_path / "logs"
    logs.mkdir()
    names = ["app.log", "app.log.1", "app.log.2", "web-2025-03-04.log", "webapp.log"]
    for name in reversed(names):
        (logs / name).write_text(login("ann") + login(name))
    config = tmp_path / "metlog.toml"
    sql = "select distinct fields['log.file.path'] as path from messages where fields['email'] = '***' order by 1"
    for logger, masked in [("app.log", names[:3]), ("app.log.1", ["app.log.1"]), ("web.log", ["web-2025-03-04.log"])]:
        config.write_text(masking(logger))
        for kept in [[], ["--data", tmp_path / "kept"]]:
            rows = query(binary, *kept, "--config", config, "--from-files", logs, sql)
            assert [row["path"] for row in rows] == [str(logs.resolve() / name) for name in masked]
    config.write_text(masking("app.log"))
    sql = "select fields['email'] as email from messages where logger = 'app.log'"
    assert query(binary, "--config", config, "--from-files", logs, sql) == [{"email": "***"}] * 6
    assert len(query(binary, "--from-files", logs, sql)) == 6
    assert len(query(binary, "--from-files", logs / "app.log.1", sql)) == 2


def test_a_filter_that_names_a_rotation_finds_its_rows_on_a_server(binary, start_metlog, tmp_path):
    names = ["app.log", "app.log.1", "app.log.2", "webapp.log.1"]
    for name in reversed(names):
        (tmp_path / name).write_text(login(name))
    rule = '[[rules]]\nname = "old"\nwhere = "logger=app.log.2"\nset = { old = "yes" }\n'
    metlog = start_metlog(extra=f'[[listener.files]]\npaths = ["{tmp_path}/*.log*"]\n{rule}')
    until("the listener has read all", lambda: metlog.ledger()["received"] == len(names), 120)
    address = f"127.0.0.1:{metlog.http}"

    def found(text):
        translated = requests.get(f"http://{address}/api/filter", {"table": "messages", "filter": text}, timeout=60)
        sql = f"select logger, fields['email'] as email from messages where {translated.json()['sql']} order by 2"
        return [(row["logger"], row["email"].split("@")[0]) for row in query(binary, "--server", address, sql)]

    assert found("logger=app.log.1") == [("app.log", "app.log.1")]
    assert sorted(found("logger=app.log")) == [("app.log", name) for name in names[:3]]
    assert found("fields.old=yes") == [("app.log", "app.log.2")]


def test_a_dropped_message_gives_the_status_1_however_little_the_query_reads(binary, tmp_path):
    log = tmp_path / "app.log"
    log.write_text(('{"msg":"' + "x" * 100_000 + '"}\n') * 150 + '{"type":"secret","payload":"last"}\n')
    config = tmp_path / "metlog.toml"
    config.write_text('[[privacy.rules]]\ntype = "secret"\naction = "drop"\n')
    command = [binary, "query", "--config", config, "--from-files", log, "select severity from messages limit 1"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert (done.returncode, "1 message rejected: privacy" in done.stderr) == (1, True), done.stderr
