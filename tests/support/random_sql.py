"""Seeded messages, and queries over them that mean the same in metlog and in DuckDB.

The messages have missing fields, numbers with fractions, words among numbers, and times around a change of Europe's
clocks. A few of them have the logger `few`, so that a subquery or a join has a small side.
"""

import datetime
import random
import re
from collections.abc import Callable
from typing import Any

FIRST_TIME = datetime.datetime(2026, 3, 28, 14, tzinfo=datetime.UTC)
HOURS = 14
ZONES = ["UTC", "Asia/Tokyo", "Europe/Berlin", "America/Los_Angeles", "Asia/Kolkata"]
COMPARISONS = ["=", "<>", "<", "<=", ">", ">="]
# Follows a text that metlog compares with an integer as it is, while DuckDB needs a cast.
AS_NUMBER = " /* as a number */"
# Follows the name of `min` or `max` of a text, for which DuckDB has the macros below.
OF_TEXT = " /* of a text */"
MACROS = [
    f"create macro {name}_of_text(x) as "
    f"if(try_cast({name}(x) as double) is null, {name}(x), arg_{name}(x, try_cast(x as double)))"
    for name in ("min", "max")
]
FEW = "(select * from messages where logger = 'few')"


def for_duckdb(sql: str) -> str:
    return sql.replace(AS_NUMBER, "::double").replace(OF_TEXT, "_of_text")


def in_text_order(value: str) -> str:
    """Casts a field that mixes numbers and words, which DuckDB orders as text. `random_values` tests numbers."""
    return f"{value}::text" if re.fullmatch(r"(nullif\()*\w+\.fields\['(n|mixed)'\](, 'ann'\))*", value) else value


def messages(seed: int, count: int, payload_bytes: int) -> list[dict[str, Any]]:
    """`pid` is unique, and `fields['next']` is the `pid` of another message, or of none."""
    source = random.Random(seed)

    def message(pid: int) -> dict[str, Any]:
        fields = {
            "n": str(source.randrange(-3, 12)),
            "took": f"{source.randrange(40) / 4:g}",
            "mixed": source.choice(["1", "2", "10", "none", ""]),
            "user": source.choice(["ann", "bo", "cy", "Ann", "é"]),
            "next": str(source.randrange(count + count // 5)),
        }
        time = FIRST_TIME + datetime.timedelta(seconds=source.randrange(HOURS * 3600))
        return {
            "type": "t",
            "timestamp": time.isoformat(),
            "logger": "few" if pid % (count // 12) == 0 else source.choice(["web", "db"]),
            "severity": source.randrange(8),
            "pid": pid,
            "payload": source.randbytes(payload_bytes // 2).hex(),
            "fields": {key: value for key, value in fields.items() if source.random() < 0.8},
        }

    return [message(pid) for pid in range(count)]


class Queries:
    """Each method for an expression takes the names of the tables that it may read."""

    def __init__(self, seed: int) -> None:
        self.source = random.Random(seed)
        self.aliases = 0

    def pick(self, *choices: str | Callable[[], str]) -> str:
        chosen = self.source.choice(choices)
        return chosen if isinstance(chosen, str) else chosen()

    def field(self, tables: list[str], key: str) -> str:
        return f"{self.pick(*tables)}.fields['{key}']"

    def local_time(self, tables: list[str]) -> str:
        return f"({self.pick(*tables)}.timestamp at time zone '{self.pick(*ZONES)}')"

    def integer(self, tables: list[str]) -> str:
        return self.pick(
            f"{self.pick(*tables)}.severity",
            f"({self.pick(*tables)}.pid % 7)",
            f"{self.field(tables, 'n')}::int",
            f"try_cast({self.field(tables, 'mixed')} as bigint)",
            f"floor({self.field(tables, 'took')}::double)::int",
            f"extract(hour from {self.local_time(tables)})",
            lambda: f"nullif({self.integer(tables)}, 2)",
            lambda: f"coalesce({self.field(tables, 'n')}::int, {self.integer(tables)})",
            lambda: f"({self.integer(tables)} - {self.pick(*tables)}.severity)",
        )

    def text(self, tables: list[str]) -> str:
        return self.pick(
            f"{self.pick(*tables)}.logger",
            self.field(tables, "user"),
            self.field(tables, "n"),
            self.field(tables, "mixed"),
            f"lower({self.field(tables, 'user')})",
            f"{self.pick(*tables)}.severity::text",
            lambda: f"nullif({self.text(tables)}, 'ann')",
        )

    def date(self, tables: list[str]) -> str:
        local = self.local_time(tables)
        return self.pick(f"{self.pick(*tables)}.timestamp::date", f"{local}::date", f"date_trunc('day', {local})::date")

    def value(self, tables: list[str]) -> str:
        return self.pick(
            lambda: self.integer(tables),
            lambda: self.text(tables),
            lambda: self.date(tables),
            f"{self.field(tables, 'took')}::double",
            f"{self.local_time(tables)}::time",
            lambda: f"case when {self.comparison(tables)} then {self.integer(tables)} end",
            lambda: f"({self.comparison(tables)})",
        )

    def comparison(self, tables: list[str]) -> str:
        sign = self.pick(*COMPARISONS)
        number = self.source.randrange(8)
        negation = self.pick("", "not ")
        return self.pick(
            lambda: f"{self.integer(tables)} {sign} {number}",
            lambda: f"{self.integer(tables)} {sign} {self.integer(tables)}",
            lambda: f"{self.integer(tables)} {negation}in (1, {number}, {self.pick('5', 'null')})",
            lambda: f"{self.text(tables)} {sign} '{self.pick('ann', '10', 'few')}'",
            lambda: f"{self.text(tables)} is {negation}null",
            lambda: f"({self.text(tables)} is {negation}distinct from {self.text(tables)})",
            lambda: f"{self.date(tables)} {sign} '2026-03-{self.pick('28', '29')}'",
            f"{self.field(tables, 'took')}{AS_NUMBER} {sign} {number}",
            f"{self.field(tables, 'took')}{AS_NUMBER} {negation}between 1 and {number}",
            f"{self.local_time(tables)}::time {self.pick('<', '>=')} '{self.source.randrange(24):02}:30:00'",
            f"{self.pick(*tables)}.timestamp {self.pick('<', '>=')} '2026-03-28 {14 + number}:20'",
            f"{self.field(tables, 'n')}::int::boolean = {self.pick('true', 'false')}",
        )

    def subquery(self, tables: list[str]) -> str:
        """A condition with a subquery of the small side, which may refer to the outer query."""
        self.aliases += 1
        inner = [f"s{self.aliases}"]
        kind = self.source.choice([self.integer, self.text])
        negation = self.pick("", "not ")
        rows = f"from {FEW} {inner[0]} where {self.pick('true', self.comparison(inner))}"
        matching = f"{rows} and {kind(inner)} = {kind(tables[:1])}"
        sign = self.pick(*COMPARISONS)
        return self.pick(
            f"{kind(tables)} {negation}in (select {kind(inner)} {rows})",
            f"{kind(tables)} not in (select {kind(inner)} {rows} and {inner[0]}.severity < 3)",
            f"{kind(tables[:1])} {negation}in (select {kind(inner)} {matching})",
            f"{negation}exists (select 1 {matching})",
            f"{self.integer(tables)} {sign} {self.pick('any', 'all')} (select {self.integer(inner)} {rows})",
            f"{self.integer(tables)} {sign} (select max({self.integer(inner)}) {rows})",
            f"(select count(*) {matching}) {sign} {self.source.randrange(3)}",
        )

    def condition(self, tables: list[str], depth: int = 2) -> str:
        if depth == 0:
            return self.comparison(tables)
        return self.pick(
            lambda: self.comparison(tables),
            lambda: self.subquery(tables),
            lambda: self.subquery(tables),
            lambda: f"not ({self.condition(tables, depth - 1)})",
            lambda: (
                f"({self.condition(tables, depth - 1)} {self.pick('and', 'or')} {self.condition(tables, depth - 1)})"
            ),
        )

    def aggregate(self, tables: list[str]) -> str:
        took = f"{self.field(tables, 'took')}::double"
        return self.pick(
            "count(*)",
            f"count({self.pick('', 'distinct ')}{self.value(tables)})",
            f"{self.pick('sum', 'avg', 'min', 'max')}({self.integer(tables)})",
            f"{self.pick('min', 'max')}{OF_TEXT}({self.text(tables)})",
            f"sum({took}) filter (where {self.comparison(tables)})",
            f"percentile_cont({self.pick('0.5', '0.95', '0.333')}) within group (order by {took})",
        )

    def direction(self) -> str:
        return f"{self.pick('asc', 'desc')} nulls {self.pick('first', 'last')}"

    def rows(self, keeps_most: bool) -> tuple[str, list[str]]:
        """What follows `from`, up to the end of `where`, and the names of its tables."""
        join = self.pick("", "", "join", "left join", "right join", "full join")
        tables = ["a", "b"] if join else ["a"]
        condition = self.condition(tables, 1 if join else 2)
        if keeps_most:
            condition = f"({condition} or a.pid % 5 > 0)"
        if not join:
            return f"messages a where {condition}", tables
        kind = self.source.choice([self.integer, self.text])
        large = ["messages b on a.fields['next']::bigint = b.pid", "messages b on a.fields['next'] = b.fields['next']"]
        small = [] if keeps_most else [f"{FEW} b on {kind(['a'])} = {kind(['b'])}"]
        also = self.pick("", f" and {self.comparison(tables)}")
        return f"messages a {join} {self.pick(*large, *small)}{also} where {self.pick('true', condition)}", tables

    def query(self, is_large: bool) -> str:
        """Its rows have no order, unless it ends with `limit`. A large one has to hold most payloads."""
        rows, tables = self.rows(keeps_most=is_large)
        keys = ", ".join(f"{table}.pid" for table in tables)
        payloads = ", ".join(f"{table}.payload" for table in tables)
        ends = ", ".join(f"right({table}.payload, 8) as of_{table}" for table in tables)
        values = f"{self.value(tables)} as v, {self.value(tables)} as w"
        aggregates = f"{self.aggregate(tables)} as x, {self.aggregate(tables)} as y"
        order = f"{in_text_order(self.value(tables))} {self.direction()}, {keys}"
        window = self.pick("row_number()", "count(*)", f"sum({self.integer(tables)})", f"lag({self.text(tables)})")
        partition = self.pick(self.text(tables), self.date(tables))
        large = [
            f"select {ends}, {values} from {rows} order by {order}, {payloads} limit 100000",
            f"select {ends}, {aggregates} from {rows} group by {payloads}",
            f"select {ends}, {window} over (partition by {partition} order by {order}) as x from {rows}",
            f"select count(distinct a.payload) as n, {aggregates} from {rows}",
        ]
        small = [
            f"select {ends}, {values} from {rows}",
            f"select {ends}, {values} from {rows} order by {order} limit 5",
            f"select distinct {values} from {rows}",
            f"select {aggregates} from {rows}",
            f"select {values}, {aggregates} from {rows} group by 1, 2{self.pick('', ' having count(*) > 1')}",
            f"select {self.text(tables)} as v from {rows} {self.pick('union', 'union all', 'intersect', 'except')} "
            f"select {self.text(['c'])} from {FEW} c",
        ]
        return self.pick(*large) if is_large else self.pick(*large, *small)
