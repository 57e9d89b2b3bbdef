"""Scheduled reports on real servers, with a real mail server. `metlog-alerts` simulates a year of faults."""

import csv
import hashlib
import io
import json
import os
import subprocess
from datetime import datetime
from urllib.parse import parse_qs, urlsplit

import pytest
import requests
from http_stub import Stub
from mail_server import MailServer
from metlog_process import all_stored, until

SQL = """select fields['plan'] as plan, sum(fields['cents']::bigint) as cents from messages
where type = 'purchase' and timestamp >= :from and timestamp < :to group by 1 order by 1"""
MONTHLY = 'every = "1mo"\nzone = "Europe/Berlin"\nkeep = "2555d"\n'
FLEET = '[fleet]\ntoken = "0123456789abcdef"\nnetworks = ["127.0.0.1"]\ntimeout = "30s"\n'
USERS = {
    "root": 'role = "admin"',
    "ann": 'role = "editor"\nloggers = ["shop"]',
    "bob": 'role = "editor"\nloggers = ["mail"]',
    "fay": 'loggers = ["finance"]',
}
ACCESS = "".join(
    f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rest}\n'
    for name, rest in USERS.items()
)
FORMULA = '=HYPERLINK("http://example.org"),\nÜ'


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "reports").mkdir()
    return tmp_path / "reports"


def web(folder):
    return f'[web]\nreports = "{folder}"\n'


def write(folder, schedule, name="revenue", sql=SQL):
    draft = folder / "draft"
    draft.write_text(f'title = "Revenue by plan"\nsql = {json.dumps(sql)}\n[schedule]\n{schedule}\n')
    draft.rename(folder / f"{name}.toml")


def buy(metlog, *purchases, logger="shop", kind="purchase"):
    """Each purchase is a time, a plan and cents."""
    count = "select count(*) from messages"
    before = metlog.one(count)
    rows = [
        {"type": kind, "logger": logger, "timestamp": time, "fields": {"plan": plan, "cents": cents}}
        for time, plan, cents in purchases
    ]
    metlog.send(metlog.metlog, map(json.dumps, rows))
    until("the rows have arrived", lambda: metlog.one(count) == before + len(rows))


def request(metlog, path, user="root", **body):
    method = "POST" if body else "GET"
    url, headers = f"http://127.0.0.1:{metlog.http}{path}", {"Authorization": f"Bearer {user}"}
    return requests.request(method, url, headers=headers if metlog.headers else {}, timeout=60, **body)


def kept(metlog, table="revenue", user="root"):
    """Returns the cents of each period by its first day, or None if the table cannot be read."""
    query = f"select dt, sum(cents) as cents from kept.{table} group by dt"
    response = request(metlog, "/api/sql", user, json={"query": query})
    return {row["dt"]: row["cents"] for row in response.json()} if response.ok else None


def keep(metlog, *arguments, user="root"):
    command = [metlog.binary, "keep", "--server", f"127.0.0.1:{metlog.http}", *arguments]
    environment = os.environ | ({"METLOG_TOKEN": user} if metlog.headers else {})
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, env=environment, check=False)
    return result.returncode, result.stdout + result.stderr


def attachment(message):
    (file,) = message.iter_attachments()
    content = file.get_payload(decode=True)
    assert file.get_content_type() == "text/csv" and content.startswith(b"\xef\xbb\xbf")
    return file.get_filename(), list(csv.reader(io.StringIO(content.decode("utf-8-sig"), newline="")))


def alert(metlog, name="revenue"):
    rules = request(metlog, "/api/alerts").json()["rules"]
    return next((rule["error"] for rule in rules if rule["rule"] == f"{name}:schedule"), None)


def test_two_servers_mail_each_month_once_also_after_downtime(start_metlog, folder, tmp_path, clock):
    clock.set(datetime.fromisoformat("2026-10-31T12:00Z").timestamp())
    with MailServer() as mail, Stub() as hook:
        extra = web(folder) + FLEET + mail.receiver("finance")
        extra += f'[[alert.receivers]]\nname = "hook"\nurl = "http://{hook.address}/"\n'
        servers = [start_metlog(name=name, warehouse=tmp_path / "warehouse", extra=extra) for name in ("one", "two")]
        one, two = servers
        # Berlin's October ends at 23:00 UTC, and its September at 22:00.
        buy(one, ("2026-09-30T21:59:59Z", "team", 1), ("2026-09-30T22:00:00Z", "team", 20))
        buy(one, ("2026-10-31T22:59:59Z", FORMULA, -300), ("2026-10-31T23:00:00Z", "team", 4000))
        all_stored(one)
        until("the other server sees the rows", lambda: two.one("select count(*) from messages") == 4)

        write(folder, MONTHLY + 'receiver = ["finance", "hook"]')
        until("the table begins", lambda: kept(one) == {"2026-09-01": 1})
        until("the pass has ended", lambda: "Last run: 2026-09" in request(two, "/reports/revenue").text)
        buy(one, ("2026-09-15T00:00:00Z", "late", 7))
        for server in servers:
            server.stop()
        assert (mail.messages, hook.requests) == ([], [])

        clock.set(datetime.fromisoformat("2027-01-02T12:00Z").timestamp())
        mail.refusals["ann@example.org"] = ["451 try again later"]
        for server in servers:
            server.start()
        until("three months are sent", lambda: len(mail.messages) >= 3 and len(hook.requests) >= 3, 60)
        for server in servers:
            until("nothing is owed", lambda: "Waiting to be" not in request(server, "/reports/revenue").text)  # noqa: B023

        months = ["2026-10", "2026-11", "2026-12"]
        assert [message["Subject"] for message in mail.messages] == [f"Revenue by plan: {month}" for month in months]
        assert [attachment(message) for message in mail.messages] == [
            ("revenue-2026-10.csv", [["plan", "cents"], [f"'{FORMULA}", "-300"], ["team", "20"]]),
            ("revenue-2026-11.csv", [["plan", "cents"], ["team", "4000"]]),
            ("revenue-2026-12.csv", [["plan", "cents"]]),
        ]
        until("the late row is kept", lambda: kept(two) == {"2026-09-01": 8, "2026-10-01": -280, "2026-11-01": 4000})

        notices = [json.loads(sent.body) for sent in hook.requests]
        assert [(notice["period"], notice["rows"]) for notice in notices] == list(zip(months, [2, 1, 0], strict=True))
        assert notices[1]["url"] in mail.messages[1].get_body().get_content()
        linked = parse_qs(urlsplit(notices[1]["url"]).query)["sql"][0]
        assert [row["cents"] for row in one.sql(linked)] == [4000]

        # A mail that a user asks for is a new one, which mail programs must not hide.
        assert keep(two, "revenue", "--send") == (0, "2026-12: kept 0 rows, sent to finance, hook\n")
        assert len({message["Message-ID"] for message in mail.messages}) == len(mail.messages) == 4


def test_keep_corrects_history_but_not_where_rows_have_expired(start_metlog, folder, binary):
    metlog = start_metlog(extra=web(folder) + '[warehouse]\ncompactor = "none"\n')
    buy(metlog, ("2026-10-05T12:00:00Z", "team", 1), ("2026-11-05T12:00:00Z", "team", 20))
    buy(metlog, ("2026-11-25T12:00:00Z", "team", 300), ("2026-12-05T12:00:00Z", "team", 4000))
    write(folder, MONTHLY)
    assert keep(metlog, "revenue", "--from", "2026-10-20", "--to", "2026-12-01") == (
        0,
        "2026-10: kept 1 row\n2026-11: kept 1 row\n",
    )
    history = {"2026-10-01": 1, "2026-11-01": 320, "2026-12-01": 4000}
    until("the schedule has kept the last month", lambda: kept(metlog) == history)

    for arguments, why in [
        (["nothing"], "there is no report `nothing` with a [schedule]"),
        (["revenue", "--from", "soon"], "from: invalid time `soon`"),
        (["revenue", "--from", "2027-01-01"], "no finished month"),
        (["revenue", "--from", "2026-12-20", "--to", "2026-12-10"], "no finished month"),
        (["revenue", "--from", "2001-01-01"], "periods before 2020-01-01 00:00:00 are older than"),
        (["revenue", "--send"], "no `receiver`"),
    ]:
        code, output = keep(metlog, *arguments)
        assert code == 2 and why in output, arguments

    # Half of November expires.
    all_stored(metlog)
    shorter = metlog.folder / "shorter.toml"
    shorter.write_text(metlog.config.read_text() + 'retention = { messages = "45d" }\n')
    subprocess.run([binary, "compact", "--config", shorter], check=True, capture_output=True, timeout=120)
    buy(metlog, ("2026-12-06T12:00:00Z", "team", 50_000))
    code, output = keep(metlog, "revenue", "--from", "2026-10-01")
    assert code == 1 and output.count(": failed: ") == 2 and "2026-12: kept 1 row" in output, output
    assert kept(metlog) == history | {"2026-12-01": 54_000}

    # December itself is whole, but this query also reads November.
    write(folder, MONTHLY, "running", SQL.replace(":from", ":from - interval '30 days'"))
    code, output = keep(metlog, "running")
    assert code == 1 and "has deleted rows of `messages`" in output, output


def test_result_is_not_sent_with_rows_that_were_erased_from_its_table(start_metlog, folder, binary):
    with Stub() as hook:
        metlog = start_metlog(
            extra=web(folder) + f'[[alert.receivers]]\nname = "hook"\nurl = "http://{hook.address}/"\n'
        )
        buy(metlog, ("2026-12-05T12:00:00Z", "team", 1), ("2026-12-06T12:00:00Z", "secret", 20))
        write(folder, MONTHLY + 'receiver = "hook"')
        until("the table begins", lambda: kept(metlog) == {"2026-12-01": 21})

        erase = [binary, "delete", "--config", metlog.config, "--table", "kept.revenue", "--containing", "secret"]
        subprocess.run([*erase, "--yes"], check=True, capture_output=True, timeout=120)
        code, output = keep(metlog, "revenue", "--send")
        assert code == 1 and "erase from its source too" in output, output
        assert (kept(metlog), hook.requests) == ({"2026-12-01": 1}, [])


def test_failure_raises_an_alert_until_the_period_is_made_up(start_metlog, folder):
    with Stub() as ops:
        metlog = start_metlog(extra=web(folder) + f'[alert]\nwebhook = "http://{ops.address}/"\n')
        buy(metlog, ("2026-12-05T12:00:00Z", "team", 5), ("2026-12-06T12:00:00Z", "team", "n/a"))

        def statuses():
            return [json.loads(sent.body)["status"] for sent in ops.requests]

        write(folder, MONTHLY)
        until("the receiver is told", lambda: statuses() == ["firing"])
        assert alert(metlog).startswith("2026-12: ") and "n/a" in alert(metlog)
        assert "n/a" in request(metlog, "/reports/revenue").text and kept(metlog) is None
        code, output = keep(metlog, "revenue", "--from", "2026-12-01")
        assert code == 1 and "n/a" in output

        metlog.stop()
        metlog.start()
        mended = SQL.replace("fields['cents']::bigint", "try_cast(fields['cents'] as bigint)")
        write(folder, MONTHLY, sql=mended)
        until("the alert resolves", lambda: statuses() == ["firing", "resolved"])
        assert kept(metlog) == {"2026-12-01": 5}

        for schedule, why in [('every = "1y"', "schedule.every"), (MONTHLY + 'receiver = "finanse"', "`finanse`")]:
            write(folder, schedule, "other", mended)
            until(f"an alert names {why}", lambda: why in (alert(metlog, "other") or ""))  # noqa: B023


def test_partial_result_is_neither_kept_nor_sent(start_metlog, folder):
    with MailServer() as mail:
        metlog = start_metlog(extra=web(folder) + mail.receiver("finance") + '[warehouse]\ncompactor = "none"\n')
        buy(metlog, ("2026-12-05T12:00:00Z", "team", 5), ("2026-12-06T12:00:00Z", "team", 60))
        all_stored(metlog)
        metlog.stop()
        damaged = min((metlog.folder / "warehouse/messages").glob("dt=2026-12-*/*/*.parquet"))
        intact = damaged.read_bytes()
        damaged.write_bytes(bytes(len(intact)))
        write(folder, MONTHLY + 'receiver = "finance"')
        metlog.start()

        code, output = keep(metlog, "revenue", "--send")
        assert code == 1 and "2026-12: failed: " in output, output
        until("the page says so", lambda: 'role="alert">2026-12: ' in request(metlog, "/reports/revenue").text)
        assert kept(metlog) is None and mail.messages == []

        damaged.write_bytes(intact)
        until("the month is made up", lambda: kept(metlog) == {"2026-12-01": 65}, 60)


def test_saved_report_runs_as_its_owner_and_a_file_for_its_logger(start_metlog, folder):
    metlog = start_metlog(extra=web(folder) + ACCESS, token="root")
    buy(metlog, ("2026-12-05T12:00:00Z", "team", 5))
    buy(metlog, ("2026-12-05T12:00:00Z", "team", 60), logger="mail")
    write(folder, MONTHLY + 'logger = "finance"')

    form = {"action": "save", "title": "Ours", "sql": SQL, "schedule.every": "1mo"}
    refused = request(metlog, "/reports/-/new", "ann", data=form)
    assert refused.status_code == 422 and "schedule.keep" in refused.text
    page = request(metlog, "/reports/-/new", "ann", data=form | {"schedule.keep": "400d"})
    path = urlsplit(page.url).path
    name = path.removeprefix("/reports/")
    assert "Runs for each month in UTC" in page.text
    assert 'name="schedule.keep" value="400d"' in request(metlog, f"{path}/edit", "ann").text
    assert 'value="400d"' not in request(metlog, f"{path}/copy", "ann").text

    table = name.replace("-", "_")
    until("both are kept", lambda: kept(metlog, table) and kept(metlog))
    assert [kept(metlog, table, user) for user in ("ann", "bob")] == [{"2026-12-01": 5}, None]
    assert [kept(metlog, user=user) for user in ("fay", "ann")] == [{"2026-12-01": 65}, None]
    for user, tables in [("root", {table, "revenue"}), ("ann", {table}), ("fay", {"revenue"}), ("bob", set())]:
        for query in ["show tables", "select * from information_schema.columns where column_name = 'cents'"]:
            listed = request(metlog, "/api/sql", user, json={"query": query}).json()
            assert {row["table_name"] for row in listed if row["table_schema"] == "kept"} == tables, (user, query)
    until("its owner sees the state", lambda: "Last run: 2026-12, 1 row" in request(metlog, path, "ann").text)
    assert "No state is shown" in request(metlog, "/reports/revenue", "ann").text

    assert keep(metlog, name, user="ann") == (0, "2026-12: kept 1 row\n")
    for report, user in [(name, "bob"), (name, "fay"), ("revenue", "ann")]:
        assert request(metlog, f"/api/reports/{report}/keep", user, json={}).status_code == 403, (report, user)

    # Ann could edit her report so that the file's permissions read other loggers for her.
    write(folder, MONTHLY + 'logger = "shop"', "shared", f"select * from reports.{table}")
    until("the file is refused", lambda: f"move the saved report `{name}`" in (alert(metlog, "shared") or ""))
    assert kept(metlog, "shared") is None


def test_month_is_not_summed_from_days_that_have_expired(start_metlog, folder):
    metlog = start_metlog(extra=web(folder))
    buy(metlog, ("2026-12-05T12:00:00Z", "team", 5), ("2026-12-30T12:00:00Z", "team", 60))
    write(folder, 'every = "1d"\nzone = "Europe/Berlin"\nkeep = "20d"', "daily")
    assert keep(metlog, "daily", "--from", "2026-12-30", "--to", "2026-12-31") == (0, "2026-12-30: kept 1 row\n")

    days = "select cents from kept.daily where period >= :from and period < :to"
    (folder / "days.toml").write_text(f'title = "Days"\nsql = {json.dumps(days)}\n')
    write(folder, MONTHLY, sql="select sum(cents) as cents from reports.days")
    code, output = keep(metlog, "revenue", "--from", "2026-12-01")
    assert code == 1 and "results of kept.daily from this time have expired" in output, output
    assert kept(metlog) is None


def test_check_refuses_a_schedule_that_cannot_work(binary, folder, tmp_path):
    (folder / "everything.toml").write_text('title = "All"\nsql = "select * from messages"\n')
    (folder / "purchases.toml").write_text(f'title = "Purchases"\nsql = {json.dumps(SQL)}\n')
    receiver = '[[alert.receivers]]\nname = "finance"\nurl = "http://127.0.0.1:1/"\n'
    retention = '[warehouse.retention]\nspans = "1d"\nmessages = "{}"\n'
    rule = '[[warehouse.retention_rules]]\nwhere = "type={}"\nkeep = "{}"\n'

    for schedule, sql, settings, why in [
        (MONTHLY, SQL, retention.format("63d"), None),
        (MONTHLY, SQL, retention.format("60d"), "messages expire before a run has read them: keep them for 63d"),
        (MONTHLY, "select * from reports.purchases", retention.format("60d"), "keep them for 63d"),
        (MONTHLY, SQL, rule.format("request", "14d"), None),
        (MONTHLY, SQL, retention.format("14d") + rule.format("purchase", "900d"), None),
        ('every = "1mo"\nreceiver = "finance"', SQL, retention.format("32d"), None),
        (MONTHLY + 'receiver = "finanse"', SQL, "", "schedule.receiver: `finanse`"),
        (MONTHLY, "select count(*) from reports.everything", "", "the rows of all time"),
        ('every = "1mo"', SQL, "", "schedule.keep: is required"),
    ]:
        write(folder, schedule, sql=sql)
        config = tmp_path / "metlog.toml"
        config.write_text(f'data = "{tmp_path}/data"\n{web(folder)}{receiver}{settings}')
        result = subprocess.run([binary, "check", "--config", config], capture_output=True, text=True, check=False)
        assert result.returncode == (2 if why else 0) and (why or "") in result.stderr, (schedule, settings, result)
