"""Kept tables: what SQL and other engines read from them, who may, and what erasure, retention and `verify` do to them.

`fixtures/kept.tar.xz` is what `record` leaves. To record another format, run this file with its binary and a new name.
"""

import datetime
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from decimal import Decimal
from pathlib import Path

import clock
import duckdb
import pyarrow.parquet
import pytest
from metlog_process import Metlog, all_stored, until
from shared_server import ROOT, SharedServer, bearer

FIXTURE = Path(__file__).parent / "fixtures/kept.tar.xz"
USERS = ["ann@example.org", "bob@example.org", "cy@example.org"]
ANN, BOB, CY = USERS
PERIOD = "timestamp >= :from and timestamp < :to"
BY_USER = f"""select fields['user'] as user, count(*), sum(fields['amount']::decimal(12, 2)) as revenue {{}}
    from messages where type = 'purchase' and {PERIOD} group by 1"""
MORE = """, min(timestamp) as first, min(timestamp)::date as day, true as paid, 0.5::float as share, [1, 2] as sizes,
    named_struct('Id', 7) as owner, map {'a': 'b'} as tags, interval '1 day' as wait, null as nothing"""
TOTALS = "select dt, user, count, revenue::text as revenue from kept.by_user where count > 0 order by 1, 2"
FIXTURE_DAYS = ["2025-03-29", "2025-03-30", "2025-03-31"]


class Shop(SharedServer):
    """Each user buys something at 21:30 UTC on each of `days`."""

    def __init__(self, start, folder, days, tokens=None, settings=""):
        self.folder = folder
        self.days = days
        extra = f'[web]\nreports = "{folder}"\n[warehouse]\ncompactor = "none"\n{settings}'
        super().__init__(start, {"shop": ["shop"]}, tokens or {}, extra)
        self.warehouse = self.metlog.folder / "warehouse"
        self.add("purchase")

    def add(self, kind):
        received = self.metlog.ledger()["received"] + len(self.days) * len(USERS)
        messages = [
            {
                "type": kind,
                "logger": "shop",
                "timestamp": f"{day}T21:30:00Z",
                "fields": {"user": user, "amount": "19.99"},
            }
            for day in self.days
            for user in USERS
        ]
        self.send(messages)
        until("the messages arrive", lambda: self.metlog.ledger()["received"] == received)
        all_stored(self.metlog)

    def schedule(self, name, sql, more="", keep="36500d"):
        schedule = f'[schedule]\nevery = "1d"\nzone = "Europe/Berlin"\nkeep = "{keep}"\n{more}'
        (self.folder / "new").write_text(f'title = "{name}"\nsql = {json.dumps(sql)}\n{schedule}')
        (self.folder / "new").rename(self.folder / f"{name}.toml")

    def keep(self, name, days=None, code=0):
        days = days or self.days
        end = datetime.date.fromisoformat(days[-1]) + datetime.timedelta(1)
        server = ["--server", f"127.0.0.1:{self.metlog.http}"]
        return run(self.metlog.binary, "keep", name, "--from", days[0], "--to", str(end), *server, code=code)

    def run(self, *arguments, code=0):
        return run(self.metlog.binary, *arguments, "--config", self.metlog.config, code=code)

    def totals(self):
        return [tuple(row.values()) for row in self.metlog.sql(TOTALS)]


def run(*command, code=0):
    environment = os.environ | {"METLOG_TOKEN": "root"}
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def days_ago(*numbers):
    return [str(clock.utc().date() - datetime.timedelta(number)) for number in numbers]


def totals(days, users=USERS, count=1):
    return [(day, user, count, str(count * Decimal("19.99"))) for day in days for user in users]


def holds(warehouse, user):
    """True if an object has a row of the user, whether or not a query would read it."""
    files = [*warehouse.glob("kept/*/*/*.parquet"), *warehouse.glob("kept/*/_records/bundle")]
    return any(user in str(pyarrow.parquet.ParquetFile(file).read().to_pylist()) for file in files)


def record(binary, archive):
    """Three days around a change of the clocks, the last with more columns. Ann was erased, but is in `backup`."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        (folder / "reports").mkdir()
        shop = Shop(lambda **options: Metlog(binary, folder, **options), folder / "reports", FIXTURE_DAYS)
        try:
            shop.schedule("by-user", BY_USER.format(""), 'logger = "finance"')
            shop.keep("by-user")
            shop.schedule("by-user", BY_USER.format(MORE), 'logger = "finance"')
            shop.keep("by-user", FIXTURE_DAYS[2:])
        finally:
            shop.metlog.stop()
        shutil.copytree(shop.warehouse / f"kept/by_user/dt={FIXTURE_DAYS[0]}", folder / "backup")
        shop.run("delete", "--table", "kept.by_user", "--containing", ANN, "--yes")
        with tarfile.open(archive, "w:xz") as packed:
            for name in ["warehouse/kept", "warehouse/_owners/test", "backup"]:
                packed.add(folder / name, name)


@pytest.fixture
def stored(binary, tmp_path):
    """Runs a command on a copy of the fixture."""
    with tarfile.open(FIXTURE) as archive:
        archive.extractall(tmp_path, filter="data")
    return lambda *arguments, code=0: run(binary, *arguments, "--warehouse", tmp_path / "warehouse", code=code)


def rows(stored, sql=TOTALS):
    return [tuple(row.values()) for row in json.loads(stored("query", "--format", "json", sql))]


def test_the_stored_format_gives_its_rows_here_and_in_duckdb(stored):
    assert rows(stored) == totals(FIXTURE_DAYS, [BOB, CY])
    periods = "select distinct to_char(period, '%F %R %z'), paid from kept.by_user order by 1"
    starts = [("2025-03-29 00:00 +0100", None), ("2025-03-30 00:00 +0100", None), ("2025-03-31 00:00 +0200", True)]
    assert rows(stored, periods) == starts
    for condition in ["period >= '2025-03-30' and period < '2025-03-31'", "dt = '2025-03-30'"]:
        assert rows(stored, f'select count(*) from kept."by-user" where {condition}') == [(2,)]
    assert "did you mean `kept.by_user`" in stored("query", "select * from kept.by_users", code=1)

    connection = duckdb.connect()
    connection.execute(next(it for it in stored("ddl", "--dialect", "duckdb").split(";") if '"kept_by_user"' in it))
    found = connection.execute(TOTALS.replace("kept.", "kept_").replace("dt,", "dt::text,")).fetchall()
    assert found == totals(FIXTURE_DAYS, [BOB, CY])
    others = "epoch(period), epoch(first), day::text, paid, share, sizes, owner.id, tags['a'], wait, \"nothing\""
    (row,) = connection.execute(f"select distinct {others} from kept_by_user where dt = '2025-03-31'").fetchall()
    assert row == (1743372000, 1743456600, "2025-03-31", True, 0.5, [1, 2], 7, "b", "1 days", None)


def test_an_erased_row_stays_out_when_a_backup_brings_it_back(stored, tmp_path):
    shutil.copytree(tmp_path / "backup", tmp_path / f"warehouse/kept/by_user/dt={FIXTURE_DAYS[0]}", dirs_exist_ok=True)
    assert rows(stored, f"select user from kept.by_user where dt = '{FIXTURE_DAYS[0]}' order by 1") == [(BOB,), (CY,)]
    assert "it has rows that were erased; can be repaired" in stored("verify", code=1)
    assert "repaired 1 object" in stored("verify", "--table", "kept.by_user", "--repair")
    assert not holds(tmp_path / "warehouse", ANN) and rows(stored) == totals(FIXTURE_DAYS, [BOB, CY])


def test_a_lost_period_is_repaired_or_fails_queries_until_it_is_given_up(stored, tmp_path):
    table = tmp_path / "warehouse/kept/by_user"
    (lost,) = table.glob(f"dt={FIXTURE_DAYS[1]}/*")
    lost.unlink()
    assert lost.name in stored("verify", code=1)
    assert "repaired 1 object" in stored("verify", "--repair")

    os.truncate(lost, 100)
    (table / "_records/bundle").unlink()
    assert lost.name in stored("query", TOTALS, code=1)
    assert "partial result" in stored("query", "--partial", TOTALS)
    assert "LOST" in stored("verify", "--repair", code=1)
    assert "gave up 1 object" in stored("verify", "--accept-loss")

    shutil.rmtree(table / "_records")
    assert "repaired 1 object" in stored("verify", "--repair")
    assert rows(stored) == totals(FIXTURE_DAYS[::2], [BOB, CY])


def test_an_erasure_names_the_kept_tables_and_its_rows_do_not_return(start_metlog, tmp_path):
    shop = Shop(start_metlog, tmp_path, days_ago(5, 4))
    shop.schedule("by-user", BY_USER.format(""))
    shop.keep("by-user")
    said = shop.run("delete", "--table", "messages", "--containing", ANN, "--yes")
    assert "Not erased:\n  - kept.by_user, which has the text in 2 rows;" in said and ANN not in said
    assert "found 2 matching rows" in shop.run("delete", "--table", "kept.by_user", "--containing", ANN, "--dry-run")
    assert shop.totals() == totals(shop.days)

    for choice in [["--containing", ANN], ["--where", f"user = '{BOB}'"]]:
        assert "erased 2 rows" in shop.run("delete", "--table", "kept.by_user", *choice, "--yes")
    assert not holds(shop.warehouse, ANN) and not holds(shop.warehouse, BOB)
    assert "erased 1 row" in shop.run("delete", "--table", "kept.by_user", "--where", f"dt = '{shop.days[0]}'", "--yes")
    assert shop.totals() == totals(shop.days[1:], [CY])

    # The source has both of them again, with other totals.
    shop.add("purchase")
    shop.keep("by-user")
    assert shop.totals() == totals(shop.days, [CY], count=2)
    assert "there is no table kept.other" in shop.run("delete", "--table", "kept.other", "--where", "true", code=2)


def test_only_readers_of_its_logger_see_a_table(start_metlog, tmp_path):
    shop = Shop(start_metlog, tmp_path, days_ago(3), tokens={"finance": ["finance"], "shop": ["shop"]})
    # Its name is also that of a table of rows, with which it must not be confused.
    shop.schedule("messages", BY_USER.format(", max(timestamp) as timestamp"), 'logger = "finance"')
    shop.schedule("secret", BY_USER.format(""))
    shop.keep("messages")
    shop.keep("secret")

    def count(user, table):
        sql = f"select count(*) as n from (select * from {table} order by period desc limit 10)"
        response = shop.get(user, "/api/sql", query=sql)
        return response.json()[0]["n"] if response.ok else response.json()["error"]["message"]

    assert [count(ROOT, "kept.messages"), count(ROOT, "kept.secret"), count(bearer("finance"), "kept.messages")] == [
        3
    ] * 3
    assert count(bearer("finance"), "kept.secret") == "no table `kept.secret`; available: kept.messages"
    assert count(bearer("shop"), "kept.messages").startswith("no table `kept.messages`; a report whose")
    both = "select count(*) as n from kept.messages k join messages m using (timestamp)"
    assert [shop.metlog.one(both), shop.metlog.one(both)] == [9, 9]


def test_a_period_is_refused_only_if_rows_that_it_reads_have_expired(start_metlog, tmp_path):
    rule = '[[warehouse.retention_rules]]\nwhere = "type=request or type=health"\nkeep = "10d"\n'
    shop = Shop(start_metlog, tmp_path, days_ago(20))
    shop.add("request")
    is_whole = {
        "type = 'purchase'": True,
        "type in ('purchase', 'refund') and logger = 'shop'": True,
        "type in ('purchase', 'health')": False,
        "logger = 'shop'": False,
    }
    for number, condition in enumerate(is_whole):
        shop.schedule(f"r{number}", f"select count(*) from messages where {condition} and {PERIOD}")
        shop.keep(f"r{number}")

    # The server has never heard of this retention.
    shorter = tmp_path / "shorter"
    shorter.write_text(f'[sink.parquet]\nurl = "file://{shop.warehouse}"\n{rule}')
    run(shop.metlog.binary, "compact", "--config", shorter)
    for number, expected in enumerate(is_whole.values()):
        said = shop.keep(f"r{number}", code=0 if expected else 1)
        assert expected or "`messages`" in said
    assert shop.metlog.one("select sum(count) from kept.r3") == 6


def test_a_table_outlives_the_size_cap_but_not_its_keep(start_metlog, tmp_path):
    shop = Shop(start_metlog, tmp_path, days_ago(9, 8, 7))
    shop.schedule("by-user", BY_USER.format(""))
    shop.keep("by-user")
    capped = tmp_path / "capped"
    capped.write_text(f'[sink.parquet]\nurl = "file://{shop.warehouse}"\n[warehouse]\nmax_bytes = "1KiB"\n')
    subprocess.run([shop.metlog.binary, "compact", "--config", capped], capture_output=True, check=False)
    until("the server has listed the messages anew", lambda: shop.metlog.one("select count(*) from messages") == 0)
    shop.keep("by-user", code=1)
    assert shop.totals() == totals(shop.days)

    shop.schedule("by-user", BY_USER.format(""), keep="7d")
    shop.keep("by-user", days_ago(2))
    shop.run("compact")
    assert shop.totals() == totals(shop.days[2:])
    assert not (shop.warehouse / f"kept/by_user/dt={shop.days[0]}").exists()


if __name__ == "__main__":
    record(*sys.argv[1:])
