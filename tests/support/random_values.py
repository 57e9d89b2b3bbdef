"""Seeded queries on division, decimals, zones and the order of fields, which mean the same in metlog and in DuckDB.

The messages are those of `random_sql`, with three more fields. `price` has two places, and sometimes an exponent.
`size` is a number of any sign and magnitude, and `bound` is often the same number in another spelling.
"""

import random
import re
from typing import Any

import random_sql
from random_sql import AS_NUMBER, COMPARISONS, ZONES

# DuckDB's `at time zone` gives the local time without a zone. So this does too.
MACROS = ["create macro calendar_bucket(length, time, zone) as time_bucket(length, time at time zone zone)"]
# Follows a local time that is compared with an instant, for which DuckDB needs the time as it was.
AS_INSTANT = " /* as an instant */"
SIZES = [-1200, -9.5, -1, 0, 5e-05, 0.25, 2, 9, 10, 10.5, 850, 12000, 1e21]


def for_duckdb(sql: str) -> str:
    sql = re.sub(rf" at time zone '[^']*'{re.escape(AS_INSTANT)}", "", sql)
    return random_sql.for_duckdb(sql).replace(" div ", " // ")


def messages(seed: int, count: int) -> list[dict[str, Any]]:
    source = random.Random(seed)
    rows = random_sql.messages(seed, count, payload_bytes=16)
    for row in rows:
        cents = source.randrange(-500, 20_000)
        size = source.choice(SIZES)
        fields = {
            "price": source.choice([f"{cents / 100:.2f}", f"{cents}e-2", f"{cents / 1000:.3f}E1"]),
            "size": str(size),
            "bound": f"{source.choice([size, source.choice(SIZES)]):.6f}",
        }
        row["fields"] |= {key: value for key, value in fields.items() if source.random() < 0.9}
    return rows


class Values:
    """Each public method returns a query. Its rows have no order, unless it ends with `limit`."""

    def __init__(self, seed: int) -> None:
        self.source = random.Random(seed)

    def pick(self, *choices: str) -> str:
        return self.source.choice(choices)

    def _integer(self) -> str:
        return self.pick("pid", "severity", "fields['n']::int", "(pid - 50)", "length(logger)", "7")

    def _divisor(self) -> str:
        return self.pick("2", "-4", "60", "(severity + 1)", "nullif(fields['n']::int, 0)")

    def division(self) -> str:
        fraction = f"{self._integer()} / {self._divisor()}"
        whole = f"{self._integer()} div {self._divisor()}"
        share = f"count(*) filter (where severity <= {self.source.randrange(7)}) / count(*)"
        return self.pick(
            f"select pid, {fraction} as f, {whole} as w, 1 + {whole} * 2 as x from messages",
            f"select pid from messages where {fraction} {self.pick(*COMPARISONS)} {whole}",
            f"select pid div 20, {share} as s, sum({fraction}) as f, sum({whole}) as w from messages group by 1",
            f"select severity, sum(pid) / sum(sum(pid)) over () as f from messages group by 1 having {share} > 0.05",
            f"select pid, row_number() over (order by pid) / {self._divisor()} as f from messages",
        )

    def decimals(self) -> str:
        price = f"fields['price']::decimal(12, {self.pick('2', '4')})"
        rate = self.pick("1.19", "(1 + 0.07)", "100.0", "-0.5", "case when pid % 2 = 0 then 1.19 else 1.07 end")
        gross = self.pick(
            f"{price} * {rate}", f"severity * {rate} * {price}", f"coalesce({price}, 0.05) * {rate} + 0.1"
        )
        # As a text, a decimal shows every digit.
        return self.pick(
            f"select pid, round({gross}, 2)::decimal(18, 2)::text as x, floor({gross})::bigint as y from messages",
            f"select logger, sum({gross})::decimal(20, 6)::text as x from messages group by 1",
            f"select sum({price}) as x, sum(try_cast(fields['price'] as decimal(18, 9))) as y from messages",
            f"select pid, {price} / {self.pick('7', '1.19', '70000', '(severity + 3)')} as x from messages",
            f"select pid from messages where {price} * 0.1 + 0.2 = ({price} + 2) * 0.1",
        )

    def zones(self) -> str:
        zone = self.pick(*ZONES)
        length = self.pick("1 hour", "6 hours", "1 day", "1 week", "1 month")
        bucket = f"calendar_bucket(interval '{length}', timestamp, '{zone}')"
        local = f"(timestamp at time zone '{zone}')"
        instant = f"timestamptz '2026-03-28T{self.source.randrange(15, 24)}:30:00Z'"
        day = f"date '2026-03-{self.pick('28', '29')}'"
        return self.pick(
            f"select {bucket}::date as d, extract(hour from {bucket}) as h, count(*) as n from messages group by 1, 2",
            f"select pid, {self.pick(bucket, local)}::timestamp::time as clock from messages",
            f"select count(*) from messages where {bucket} {self.pick(*COMPARISONS)} {day}",
            f"select count(*) from (select timestamp at time zone '{zone}'{AS_INSTANT} as t from messages) "
            f"where t {self.pick('<', '>=')} {instant}",
        )

    def fields(self) -> str:
        size = f"fields['size']{AS_NUMBER}"
        direction = self.pick("", " desc", " nulls first")
        sign = self.pick("<", "<=", ">", ">=")
        renamed = "(select pid, logger, coalesce(fields['size'], fields['none']) as s from messages)"
        return self.pick(
            f"select pid from messages order by {size}{direction}, pid limit 30",
            f"select pid from messages order by fields['size']::text{direction}, pid limit 30",
            f"select pid from {renamed} order by s{AS_NUMBER}{direction}, pid limit 30",
            f"select pid from messages where {size} {sign} fields['bound']{AS_NUMBER}",
            f"select pid from messages where fields['size'] {sign} '{self.pick('9', '10.50', '-2')}'",
            f"select pid, rank() over (partition by logger order by s{AS_NUMBER}{direction}) as place from {renamed}",
        )
