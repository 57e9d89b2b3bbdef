"""Reports and CSV files are tables wherever SQL runs, and give what the query written out gives."""

import csv
import io
import json
import random
import subprocess
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest
import web_pages
from metlog_process import Metlog, all_stored, until
from shared_server import ROOT, SharedServer, bearer

START = datetime(2026, 3, 1, tzinfo=UTC)
MARCH = "from => '2026-03-01', to => '2026-04-01'"
PLANS = {f"{number:05}": ["free", "team", "business"][number % 3] for number in range(20)}
TESTERS = {"u3", "u7"}
PURCHASES = '''
title = "Purchases"
sql = """
select timestamp, logger, fields['user'] as user, fields['account'] as account, fields['cents']::bigint as cents
from messages
where type = 'purchase' and timestamp >= :from and timestamp < :to and fields['currency'] in (:currency)
  and fields['user'] not in (select user from reports.testers) and fields['cents']::bigint >= :least
"""
[[parameters]]
name = "currency"
choices = ["EUR", "USD", "JPY"]
multiple = true
default = "EUR"
[[parameters]]
name = "least"
type = "number"
default = 0
'''
BY_PLAN = "select plan, sum(cents) as cents from {} join reports.accounts using (account) group by 1"


def purchases():
    chance = random.Random(1)
    return [
        {
            "type": "purchase",
            "logger": chance.choice(["shop", "games"]),
            "timestamp": (START + timedelta(hours=13 * chance.randrange(-5, 20))).isoformat(),
            "fields": {
                "user": f"u{chance.randrange(10)}",
                "account": chance.choice(list(PLANS)),
                "currency": chance.choice(["EUR", "USD", "JPY"]),
                "cents": chance.randrange(1, 5000),
            },
        }
        for _ in range(400)
    ]


def expected(start=START, end=START + timedelta(days=31), currencies=("EUR",), least=0, logger=None):
    totals = Counter()
    for message in purchases():
        fields = message["fields"]
        is_chosen = fields["currency"] in currencies and fields["cents"] >= least and fields["user"] not in TESTERS
        is_seen = logger in (None, message["logger"])
        if is_chosen and is_seen and start <= datetime.fromisoformat(message["timestamp"]) < end:
            totals[PLANS[fields["account"]]] += fields["cents"]
    assert len(totals) > 1
    return totals


class Shop(SharedServer):
    def write(self, name, content):
        (self.folder / name).write_bytes(content.encode() if isinstance(content, str) else content)

    def report(self, name, sql, more=""):
        self.write(f"{name}.toml", f'title = "{name}"\nsql = {json.dumps(sql)}\n{more}')

    def rows(self, sql, user=ROOT):
        response = self.get(user, "/api/sql", query=sql)
        assert response.ok, response.text
        return response.json()

    def totals(self, table, user=ROOT):
        return {row["plan"]: row["cents"] for row in self.rows(BY_PLAN.format(table), user)}

    def error(self, sql, user=ROOT, status=400):
        response = self.get(user, "/api/sql", query=sql)
        assert response.status_code == status, response.text
        return response.json()["error"]["message"]


@pytest.fixture(scope="module")
def shop(binary, tmp_path_factory):
    folder = tmp_path_factory.mktemp("reports")
    teams = {"shop": ["shop"], "games": ["games"]}

    def start(**options):
        return Metlog(binary, tmp_path_factory.mktemp("metlog"), **options)

    shop = Shop(start, teams, teams, f'[web]\nreports = "{folder}"\n')
    try:
        shop.folder = folder
        shop.write("purchases.toml", PURCHASES)
        shop.write("accounts.csv", "account,plan\n" + "".join(f"{name},{plan}\n" for name, plan in PLANS.items()))
        shop.write("accounts.toml", 'loggers = ["shop"]')
        shop.write("testers.csv", "\n".join(["user", *TESTERS]))
        shop.write("testers.toml", 'loggers = ["shop", "games"]')
        shop.report("by-plan", BY_PLAN.format("reports.purchases"), 'from = "2026-03-03"\nto = "2026-03-08"')
        shop.send(purchases())
        all_stored(shop.metlog)
        yield shop
    finally:
        shop.metlog.kill()


def test_a_report_takes_parameters(shop):
    assert shop.totals(f"reports.purchases({MARCH})") == expected()
    both = shop.totals(f"reports.purchases({MARCH}, currency => ['USD', upper('jpy')], least => 1000) as bought")
    assert both == expected(currencies=["USD", "JPY"], least=1000)
    assert shop.totals(f"reports.purchases({MARCH}, least => -5)") == expected()

    parameters = "[[parameters]]\nname = 'Text'\n[[parameters]]\nname = 'each'\ntype = 'interval'\ndefault = '1h'"
    shop.report("echo", "select :Text as text, :each = interval '48 hours' as same", parameters)
    sql = "select * from reports.echo(text => 'o''x; :from --', each => interval '2 days')"
    assert shop.rows(sql) == [{"text": "o'x; :from --", "same": True}]

    for arguments, cause in [
        ("curency => 'USD'", "has no parameter `curency`"),
        ("currency => 'GBP'", "`GBP` is not one of"),
        ("least => 'many'", "is not a number"),
        ("'USD'", "arguments have names"),
        ("least => null", "must be a constant"),
        ("least => (select count(*) from messages)", "must be a constant"),
        ("zone => 'Asia/Tokio'", "is unknown"),
        ("from => 'today'", "takes one value"),
    ]:
        assert cause in shop.error(f"select * from reports.purchases({MARCH}, {arguments})"), arguments


def test_the_range_is_the_calls_then_the_callers_then_the_reports_own(shop):
    def day(number, hours=0):
        return START + timedelta(days=number - 1, hours=hours)

    def totals(rows):
        return {row["plan"]: row["cents"] for row in rows}

    assert "purchases.toml: needs a time range" in shop.error("select * from reports.purchases")
    assert totals(shop.rows("select * from reports.by_plan")) == expected(day(3), day(8))

    def exported(sql):
        frame = {"from": "2026-03-02", "to": "2026-03-09", "zone": "Pacific/Auckland"}
        return totals(shop.get(ROOT, "/explore/export", sql=sql, format="json", **frame).json())

    assert exported('select * from reports."by-plan"') == expected(day(2, -13), day(9, -13))
    earlier = "select * from reports.by_plan(from => :from - interval '2 days')"
    assert exported(earlier) == expected(day(0, -13), day(9, -13))
    assert exported("select * from reports.by_plan(from => '-3d')") == expected(day(6, -13), day(9, -13))
    assert exported("select * from reports.by_plan(to => '2026-03-05', zone => 'UTC')") == expected(day(2, -13), day(5))

    shop.report("zone", "select :time_zone as plan, 0 as cents")
    assert exported("select * from reports.zone") == {"Pacific/Auckland": 0}
    assert "is not before" in shop.error("select * from reports.by_plan(to => '2026-03-01')")


def test_a_report_is_its_own_scope_and_has_the_same_rows_at_each_use(shop):
    hidden = (
        f"with messages as (select 1 as x), accounts as (select 2 as y) {BY_PLAN.format(f'reports.purchases({MARCH})')}"
    )
    assert {row["plan"]: row["cents"] for row in shop.rows(hidden)} == expected()

    shop.report("sample", "select random() as number from messages limit 20")
    assert shop.rows("select * from reports.sample except select * from reports.sample") == []

    shop.write("metrics.csv", "timestamp,name\nyesterday,ours\n")
    assert shop.rows("select metrics.name, timestamp from reports.metrics") == [
        {"name": "ours", "timestamp": "yesterday"}
    ]

    # DataFusion can plan this only in a second form.
    twice = f"select count(cents), count(cents::double) from reports.purchases({MARCH}, least => '7'::int)"
    assert len(set(shop.rows(twice)[0].values())) == 1
    assert [row["column_name"] for row in shop.rows("describe reports.accounts")] == ["account", "plan"]


def test_charts_promql_and_built_in_reports_are_tables(shop):
    shop.write("chart.toml", 'title = "Chart"\n[query]\nfilter = "type=purchase"\nby = "logger"\nshow = "top"\n')
    rows = shop.rows("select * from reports.chart(from => '2026-01-01', to => '2026-05-01')")
    assert dict(tuple(row.values()) for row in rows) == Counter(message["logger"] for message in purchases())

    shop.write("seven.toml", 'title = "Seven"\npromql = "vector(7)"\nfrom = "-1h"\n')
    assert shop.rows("select min(value) as low, count(*) > 10 as many from reports.seven") == [{"low": 7, "many": True}]
    assert shop.rows(f"select count(*) > 0 as some from reports.type_and_severity({MARCH})") == [{"some": True}]


def test_a_reader_keeps_their_permissions(shop):
    assert shop.totals(f"reports.purchases({MARCH})", bearer("shop")) == expected(logger="shop")
    loggers = f"select distinct logger from reports.purchases({MARCH})"
    assert shop.rows(loggers, bearer("games")) == [{"logger": "games"}]

    shop.write("salaries.csv", "name,cents\nann,100,secret\n")
    for sql in ["select * from reports.accounts", "select * from reports.by_plan", "describe reports.salaries"]:
        assert "under `loggers`" in shop.error(sql, bearer("games"), 403)
    assert "salaries" not in shop.error("select * from reports.salary", bearer("games"))

    saved = shop.post(
        bearer("shop"), "/reports/-/new", {"action": "save", "title": "Our answer", "sql": "select 42 as n"}
    )
    name = saved.headers["location"].split("?")[0].split("/")[-1]
    assert shop.rows(f'select * from reports."{name}"', bearer("shop")) == [{"n": 42}]
    assert f"did you mean reports.{name.replace('-', '_')}?" in shop.error(
        "select * from reports.our_answer", bearer("shop")
    )
    assert "no report or CSV file" in shop.error(f'select * from reports."{name}"', bearer("games"))
    assert name[-8:] not in shop.error("select * from reports.our_answer", bearer("games"))
    assert "accounts.toml" not in shop.get(ROOT, "/reports").text


def test_a_reader_is_listed_the_tables_that_they_may_read(shop):
    form = {"action": "save", "title": "Listed", "sql": "select 1 as n"}
    saved = shop.post(bearer("shop"), "/reports/-/new", form).headers["location"].split("?")[0].split("/")[-1]

    def listed(user):
        return {row["table_name"] for row in shop.rows("show tables", user) if row["table_schema"] == "reports"}

    of_shop = {"accounts", saved}
    for_all = {"purchases", "by-plan", "testers", "unique-users"}
    assert listed(ROOT) >= listed(bearer("shop")) >= for_all | of_shop
    assert listed(bearer("games")) >= for_all and not listed(bearer("games")) & of_shop
    # A report that needs a time range does not fail the list of columns.
    assert shop.rows("select 1 from information_schema.columns where table_name = 'messages'")


def test_a_mistake_names_its_file_and_fails_only_the_queries_that_use_it(shop):
    shop.report("hen", "select * from reports.egg")
    shop.report("egg", "select 1\nfrom reports.hen")
    shop.report("typo", "select 1,\n  paylod from messages")
    shop.write("torn.toml", 'title = "Torn"\nsqll = "select 1"')
    shop.report("both", "select 1")
    shop.write("both.csv", "a\n1\n")
    with (shop.folder / "huge.csv").open("wb") as file:
        file.truncate(64 * 2**20 + 1)
    for level in range(14):
        shop.report(
            f"twice{level}", f"select * from reports.twice{level + 1} union all select * from reports.twice{level + 1}"
        )
    shop.report("twice14", "select 1 as n")

    for table, cause in [
        ("hen", "egg.toml, line 2 of its query: reports cannot form a cycle: hen.toml reads egg.toml reads hen.toml"),
        ("typo", "typo.toml, line 2 of its query: no column `paylod`"),
        ("torn", "line 2, sqll: unknown key"),
        ("both", "could be both.toml or both.csv"),
        ("huge", "huge.csv: must be a regular file of at most 64 MiB"),
        ("acounts", "did you mean reports.accounts?"),
        ("by-plan", 'write reports."by-plan"'),
        ('"../reports/accounts"', "no report or CSV file"),
        ("accounts(plan => 'free')", "has no parameter `plan`"),
    ]:
        assert cause in shop.error(f"select * from reports.{table}"), table
    assert "too large" in shop.get(ROOT, "/api/sql", query="select * from reports.twice0").text
    assert shop.totals(f"reports.purchases({MARCH})") == expected()
    assert shop.get(ROOT, "/reports/both").ok


def test_a_csv_file_is_the_same_table_however_it_was_saved(shop):
    chance = random.Random(2)
    cells = ["00007", "1,5", "a;b", "a|b", "x\ty", 'say "hi"', "two\nlines", "Zoë 東京", "", "NULL", "=1+1"]
    rows = [[str(number), *chance.choices(cells, k=2)] for number in range(40)]
    table = [{"id": a, "plan name": b or None, "note": c or None} for a, b, c in rows]

    for separator in ",;\t|":
        for encoding, line_end, quoting in [
            ("utf-8", "\n", csv.QUOTE_MINIMAL),
            ("utf-8-sig", "\r\n", csv.QUOTE_MINIMAL),
            ("utf-16", "\r\n", csv.QUOTE_ALL),
        ]:
            text = io.StringIO()
            writer = csv.writer(text, delimiter=separator, lineterminator=line_end, quoting=quoting)
            writer.writerows([["ID", "Plan name", "note"], *rows, ["", "", ""]])
            shop.write("Saved.csv", text.getvalue().encode(encoding))
            found = shop.rows("select * from reports.saved order by id::int")
            assert [{key: row.get(key) for key in table[0]} for row in found] == table, (separator, encoding)

    for content, row in [
        ("sep=;\r\na;b, c\r\n1;2,5\r\n", {"a": "1", "b, c": "2,5"}),
        ("a;b, c\n1;2\n", {"a": "1", "b, c": "2"}),
        ('\n a , b ,\n\n 1 ," 2",\n', {"a": "1", "b": " 2"}),
        ("user\rauth0|7\r", {"user": "auth0|7"}),
    ]:
        shop.write("Saved.csv", content)
        assert shop.rows("select * from reports.saved") == [row], content
    shop.write("Saved.csv", "n\n" + "".join(f"{number}\n" for number in range(20_000)))
    assert shop.rows("select sum(n::int) as n from reports.saved") == [{"n": sum(range(20_000))}]


def test_a_bad_csv_file_is_refused_with_its_line(shop):
    for content, cause in [
        (b"a,b\r\n1,2\r\n\r\n3\r\n", "line 4: the number of cells is 1"),
        (b'a,b\n"x\ny",2\n3,4,5\n', "line 4: the number of cells is 3"),
        (b"Our accounts\na;b\n1;2\n", "line 2: the number of cells is 2"),
        (b"Our accounts,\na,b\n", "line 2: column 2 has no name"),
        (b'a,b\n1,"2\n3,4\n', "line 2: a quote is not closed"),
        (b'a,b\n1, "2"\n', "line 2: there is a space before a quote"),
        ("a,b\n1,2\n3,Zoë\n".encode("cp1252"), "line 3: is not UTF-8"),
        (b"a,A\n1,2\n", "line 1: two columns are named `a`"),
        (b"a;b,c\n1;2,5\n", "line 1: several characters could separate"),
        (b"", "line 1: the file is empty"),
    ]:
        shop.write("bad.csv", content)
        assert f"bad.csv: {cause}" in shop.error("select * from reports.bad"), content


def test_the_command_reads_them_with_and_without_a_server(binary, shop):
    warehouse = ["--warehouse", f"file://{shop.metlog.folder}/warehouse"]
    shop.write("eight.toml", 'title = "Eight"\npromql = "vector(8)"\nfrom = "-1h"\n')
    sql = (
        BY_PLAN.format(f"reports.purchases({MARCH})")
        + " union all select 'promql', max(value)::bigint from reports.eight"
    )
    for place in [warehouse, []]:
        command = [binary, "query", "--config", shop.metlog.config, *place, "--format", "json", sql]
        environment = shop.metlog.environment | {"METLOG_TOKEN": "root"}
        ended = subprocess.run(command, capture_output=True, text=True, timeout=120, env=environment, check=False)
        assert ended.returncode == 0, ended.stderr
        assert {row["plan"]: row["cents"] for row in json.loads(ended.stdout)} == dict(expected()) | {"promql": 8}


def test_pages_and_dashboards_pass_on_their_range(shop):
    week = {"from": "2026-03-01", "to": "2026-03-07"}
    form = {"action": "save", "title": "Money", "panels.0.report": "by-plan"}
    dashboard = shop.post(ROOT, "/dashboards/-/new", form).headers["location"].split("?")[0]
    for path in ["/reports/by-plan", dashboard]:
        shown = web_pages.text(shop.get(ROOT, path, **week).text).replace(",", "")
        for plan, cents in expected(end=START + timedelta(days=6)).items():
            assert f"{plan} {cents}" in shown, path
    assert "reports.by_plan" in shop.get(ROOT, "/reports/by-plan").text


def test_an_alert_passes_on_its_window(shop):
    shop.report("refunds", "select * from messages where type = 'refund' and timestamp >= :from and timestamp < :to")
    shop.send(
        [{"type": "refund", "logger": "shop"}] * 3
        + [{"type": "refund", "logger": "shop", "timestamp": START.isoformat()}]
    )
    sql = "select logger, count(*) as n from reports.refunds group by 1"
    assert shop.create(bearer("shop"), "Refunds", sql=sql, **{"alert.window": "1h"}).status_code == 303
    until("the alert fires", lambda: shop.firing(ROOT).get("Refunds") == {"shop": 3}, 60)


def test_check_finds_cycles_and_bad_files(binary, tmp_path):
    folder = tmp_path / "reports"
    folder.mkdir()
    (tmp_path / "metlog.toml").write_text(f'data = "{tmp_path}/data"\n[web]\nreports = "{folder}"\n')

    def check(files):
        for name, content in files.items():
            is_sql = content.startswith("select")
            (folder / name).write_text(f'title = "T"\nsql = {json.dumps(content)}' if is_sql else content)
        command = [binary, "check", "--config", tmp_path / "metlog.toml"]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

    valid = {
        "purchases.toml": PURCHASES,
        "testers.csv": "user\nu1\n",
        "testers.toml": 'loggers = ["shop"]',
        "total.toml": "select sum(cents) from reports.purchases",
        "of-saved.toml": "select * from reports.our_answer_1a2b3c4d",
        "of-kept.toml": "select * from kept.revenue",
        "of-status.toml": "select * from senders",
        "outer.toml": "select * from reports.of_status, reports.of_kept",
    }
    passed = check(valid)
    assert passed.returncode == 0, passed.stderr

    refused = check(
        {
            "loop.toml": "select * from reports.loop",
            "total.toml": "select sum(cent) from reports.purchases",
            "plans.csv": "a,b\n1\n",
            "testers.toml": 'logger = ["shop"]',
        }
    )
    assert refused.returncode == 2
    for cause in ["loop.toml reads loop.toml", "total: no column `cent`", "plans.csv: line 2", "testers.toml: line 1"]:
        assert cause in refused.stderr
