"""Queries as Grafana's InfluxDB source sends them in its SQL mode, through the Go client in ADBC's driver."""

import itertools
import re
from datetime import timedelta

import adbc_driver_flightsql
import adbc_driver_manager
import clock
import pyarrow


def expand(sql: str) -> str:
    """Replaces the macros, for the last 15 minutes in steps of 10 s."""
    start, end = (f"{clock.utc() + timedelta(minutes=offset):%Y-%m-%dT%H:%M:%SZ}" for offset in (-15, 1))
    date_bin = r"date_bin(interval '10 second', \1, timestamp '1970-01-01T00:00:00Z')"
    parts = ["hour", "day", "month", "year"]
    macros = {
        r"(?:timeFilter|timeRange)\((\w+)\)": rf"\1 >= '{start}' AND \1 <= '{end}'",
        r"dateBin\((\w+)\)": date_bin,
        r"dateBinAlias\((\w+)\)": date_bin + r" as \1_binned",
        r"timeGroup\((\w+), hour\)": ",".join(rf"datepart('{part}', \1)" for part in parts),
        r"timeGroupAlias\((\w+), hour\)": ",".join(rf"datepart('{part}', \1) as \1_{part}" for part in parts),
        r"timeFrom\b": f"cast('{start}' as timestamp)",
        r"timeTo\b": f"cast('{end}' as timestamp)",
        r"interval\b": "interval '10 second'",
    }
    for macro, replacement in macros.items():
        sql = re.sub(r"\$__" + macro, replacement, sql)
    return sql


def query(address: str, sql: str, token: str | None = None, database: str = "iox") -> pyarrow.Table:
    """Runs it without a handshake or a prepared statement. Fails for a column that Grafana would misread."""
    headers = {"database": database} | ({"authorization": f"Bearer {token}"} if token else {})
    options = {f"adbc.flight.sql.rpc.call_header.{name}": value for name, value in headers.items()}
    with (
        adbc_driver_flightsql.connect(f"grpc://{address}", options) as server,
        adbc_driver_manager.AdbcConnection(server) as connection,
        adbc_driver_manager.AdbcStatement(connection) as statement,
    ):
        statement.set_sql_query(expand(sql))
        reader = pyarrow.RecordBatchReader.from_stream(statement.execute_query()[0])
        batches = list(itertools.islice(reader, 1))
        try:
            table = pyarrow.Table.from_batches([*batches, *reader], reader.schema)
        except OSError as error:
            raise AssertionError("Grafana would overlook an error after the first rows") from error
    readable = r"string|bool|u?int\d+|float|double|(timestamp|duration)\[ns.*"
    assert all(re.fullmatch(readable, str(field.type)) for field in table.schema), table.schema
    return table
