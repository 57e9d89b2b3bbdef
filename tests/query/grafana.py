"""What Grafana's InfluxDB source sends over Flight SQL: its health check, builder and macros, and our panels."""

import hashlib
import json
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import adbc_driver_manager
import grafana_sql
from metlog_process import all_stored, free_port, running, until

ROOT = Path(__file__).parents[2]
TOKENS = "".join(
    f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rest}\n'
    for name, rest in {"all": "", "shop": 'loggers = ["shop"]'}.items()
)
# The builder adds this to every query.
RANGE = 'WHERE "time" >= $__timeFrom AND "time" <= $__timeTo'


def grafana(binary):
    address, now = f"127.0.0.1:{free_port()}", datetime.now(UTC)
    first = now.replace(second=1, microsecond=123456) - timedelta(minutes=2)
    sent = [("shop", 3, "failed", 0), ("shop", 6, "paid", 2), ("mail", 4, "slow", 10), ("shop", 6, "old", -7200)]
    messages = [
        {"type": "t", "logger": logger, "severity": severity, "payload": payload, "fields": {"order": "17"}}
        | {"timestamp": f"{first + timedelta(seconds=seconds):%Y-%m-%dT%H:%M:%S.%fZ}"}
        for logger, severity, payload, seconds in sent
    ]

    def rows(sql, token="all", **options):
        return [tuple(row.values()) for row in grafana_sql.query(address, sql, token, **options).to_pylist()]

    with running(binary, extra=f'flight = "{address}"\n{TOKENS}', token="all") as metlog:
        metlog.send(metlog.metlog, map(json.dumps, messages))
        until("the messages arrive", lambda: metlog.ledger()["received"] == len(sent))
        all_stored(metlog)
        assert rows("select 1", database="any name") == [(1,)]
        panels(rows, first)
        builder(rows, first)
        macros(rows, first)
        types(rows, first)
        # If the time range did not choose the objects, this one would be read. The previous hour may be in the range.
        earlier = first - timedelta(hours=2)
        [old] = metlog.folder.glob(f"warehouse/messages/*{earlier:%Y-%m-%d}/*{earlier:%H}/*.parquet")
        old.write_bytes(b"damaged")
        for condition in (RANGE, "WHERE $__timeFilter(time)", "WHERE $__timeFilter(timestamp)"):
            assert rows(f"SELECT max(payload || hostname) FROM messages {condition}") == [("slow",)]
        errors(rows, old)
    return "the health check, the builder, macros, types, permissions, and the panels of the guide and the demo"


def panels(rows, first):
    queries = re.findall(r"```sql\n(.*?)```", (ROOT / "docs/guides/grafana.md").read_text(), re.DOTALL)
    dashboard = json.loads((ROOT / "docker/grafana/dashboards/demo.json").read_text())
    of_demo = [panel["targets"][0]["rawSql"] for panel in dashboard["panels"] if "rawSql" in panel["targets"][0]]
    assert [sql.split() for sql in of_demo] == [sql.split() for sql in queries]
    logs, histogram = queries
    found = rows(logs)
    assert [row[1:4] for row in found] == [
        ("slow", "warning", "mail"),
        ("paid", "info", "shop"),
        ("failed", "error", "shop"),
    ], found
    assert found[-1][0] == first and json.loads(found[-1][-1]) == {"order": "17"}, found
    start = first.replace(second=0, microsecond=0)
    assert rows(histogram) == [(start, "shop", 2), (start + timedelta(seconds=10), "mail", 1)]
    assert [row[1] for row in rows(logs, "shop")] == ["paid", "failed"]
    assert rows(histogram, "shop") == [(start, "shop", 2)]


def builder(rows, first):
    listing = "SELECT table_name FROM information_schema.tables WHERE table_schema = 'iox' ORDER BY table_name"
    tables = [name for (name,) in rows(listing)]
    assert {"messages", "metrics", "spans", "samples", "pings"} <= set(tables), tables
    assert ("pings",) not in rows(listing, "shop")
    assert [row[2] for row in rows("show tables")].count("messages") == 1
    for table in ("messages", "metrics", "spans", "samples", "pings"):
        where = f"table_schema = 'iox' AND table_name = '{table}'"
        columns = rows(f"SELECT column_name, data_type FROM information_schema.columns WHERE {where} ORDER BY 1")
        assert "time" in dict(columns), columns
        names = ", ".join(f'"{name}"' for name, _ in columns)
        rows(f'SELECT {names} FROM "{table}" {RANGE}')
    chosen = f'SELECT "time", "payload" FROM "messages" {RANGE} AND "logger" = \'shop\' ORDER BY "time" ASC LIMIT 1'
    assert rows(chosen) == [(first, "failed")]
    functions = ", ".join(f'{name}("severity")' for name in ("COUNT", "MIN", "MAX", "SUM", "AVG", "VARIANCE"))
    assert rows(f'SELECT {functions} FROM "messages" {RANGE} GROUP BY "logger"', "shop") == [(2, 3, 6, 9, 4.5, 4.5)]
    assert rows("select count(*) from iox.messages") == [(4,)]
    assert rows("select distinct logger from iox.messages where time < now()", "shop") == [("shop",)]


def macros(rows, first):
    start = first.replace(second=0, microsecond=0)
    counts = [(start, 2), (start + timedelta(seconds=10), 1)]
    for sql in [
        "select $__dateBin(timestamp) as time, count(*) from messages where $__timeFilter(timestamp) group by time",
        "select $__dateBin(time) as time, count(*) from messages where $__timeFilter(time) group by 1",
        "select $__dateBinAlias(time), count(*) from iox.messages where $__timeRange(time) group by time_binned",
        f"select date_bin($__interval, time), count(*) from messages {RANGE} group by 1",
    ]:
        assert rows(f"{sql} order by 1") == counts, sql
    by_hour = f"select $__timeGroupAlias(time, hour), count(*) from messages {RANGE} group by $__timeGroup(time, hour)"
    assert rows(by_hour) == [(first.hour, first.day, first.month, first.year, 3)]


def types(rows, first):
    for expression, expected in [
        ("tokens", "[]"),
        ("[1, null]", "[1,null]"),
        ("named_struct('a', 1)", '{"a":1}'),
        ("cast(timestamp as date)", datetime(first.year, first.month, first.day)),
        ("dt", f"{first:%Y-%m-%d}"),
        ("cast(1.5 as decimal(5, 2))", 1.5),
        ("x'0aff'", "0aff"),
        ("null", None),
        ("timestamp - timestamp", timedelta(0)),
        ("arrow_cast(payload, 'Utf8View')", "failed"),
        ("arrow_cast(payload, 'Dictionary(Int32, LargeUtf8)')", "failed"),
    ]:
        found = rows(f"select {expression} from messages where payload = 'failed'")
        assert found == [(expected,)], (expression, found)


def errors(rows, damaged):
    def error_of(sql, token="all"):
        try:
            found = rows(sql, token)
        except (adbc_driver_manager.Error, OSError) as error:
            return str(error)
        raise AssertionError(f"{sql} gives {len(found)} rows")

    assert "credentials" in error_of("select 1", None)
    assert "no table" in error_of("select * from iox.pings", "shop")
    assert "no column `tiem`" in error_of("select time, tiem from messages")
    assert "rows" in error_of("select value from range(2000000)")
    # Grafana would show a partial result as if it were whole.
    error = error_of("select max(payload || hostname) from messages")
    assert damaged.name in error, (damaged.name, error)
