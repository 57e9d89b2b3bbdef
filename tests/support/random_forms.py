"""Seeded queries over the messages of `random_sql`, each in several forms that must give the same rows.

No second engine is needed, so they also use what only metlog has: names of severities, other spellings of `dt`, and
fields that are compared with numbers.
"""

import re

from random_sql import COMPARISONS, Queries

# Some columns take the name of another, so that a rule that goes by names fails in both directions.
NEW_NAMES = {
    "dt": "day",
    "severity": "level",
    "fields": "parts",
    "timestamp": "moment",
    "logger": "fields",
    "pid": "severity",
    "payload": "dt",
}
DAYS = ["2026-03-28", "20260329", "2026/3/28", "2026-03-29 00:00:00"]


def with_table(sql: str, table: str) -> str:
    return re.sub(r"\bmessages\b", table, sql)


def renamed(sql: str) -> str:
    columns = ", ".join(f"{old} as {new}" for old, new in NEW_NAMES.items())
    sql = re.sub(rf"(?:(?<=\.)|(?<=where ))({'|'.join(NEW_NAMES)})\b", lambda it: NEW_NAMES[it[1]], sql)
    return with_table(sql, f"(select {columns} from messages)")


class Forms(Queries):
    def comparison(self, tables: list[str]) -> str:
        table = self.pick(*tables)
        plain = super().comparison(tables)
        return self.pick(
            plain,
            plain,
            f"{table}.dt {self.pick(*COMPARISONS)} '{self.pick(*DAYS)}'",
            f"{table}.severity {self.pick('=', '<>', '<', '<=')} '{self.pick('error', 'info')}'",
        )

    def tables(self) -> list[str]:
        """A query, then with its tables in a subquery or a step, and then with other names for their columns."""
        sql = self.query(is_large=False)
        wrapped = self.pick(
            with_table(sql, "(select * from messages)"),
            with_table(sql, f"(select {', '.join(NEW_NAMES)} from messages)"),
            f"with step as {self.pick('', 'materialized ')}(select * from messages) {with_table(sql, 'step')}",
        )
        return [sql, wrapped, renamed(sql)]

    def keys(self) -> tuple[str, str, str]:
        """The keys of `a` and `b`, whose types may differ, and a condition on the first without its operand."""
        sign = self.pick(*COMPARISONS)
        local_day = f"date_trunc('day', {self.local_time(['a'])})"
        return self.source.choice(
            [
                (self.integer(["a"]), self.integer(["b"]), f"{sign} 3"),
                (self.text(["a"]), self.text(["b"]), f"{sign} 'bo'"),
                ("a.fields['took']", "b.severity", f"{sign} 3"),
                (local_day, self.date(["b"]), f"{sign} date '2026-03-29'"),
                ("a.dt", "b.dt", f"{sign} '{self.pick(*DAYS)}'"),
                ("replace(a.dt, '-', '')", "replace(b.dt, '-', '')", f"{sign} '20260329'"),
                ("a.severity", "b.pid % 7", "<= 'error'"),
                ("a.severity * interval '1 day'", "b.severity * interval '24 hours'", f"{sign} interval '2 days'"),
            ]
        )

    def joins(self) -> list[str]:
        """A join with `on` and with `using`, and then with its key in the place of a stored column."""
        left, right, test = self.keys()
        join = self.pick("join", "left join")
        few = f"(select {right} as k, b.pid as other from messages b where b.logger = 'few') y"
        rows = f"(select {left} as k, a.pid from messages a) x {join} {few}"
        name = self.pick("dt", "severity")
        replacing = f"(select a.* replace ({left} as {name}) from messages a) x {join} {few}"
        return [
            f"select pid, other from {rows} on x.k = y.k where x.k {test}",
            f"select pid, other from {rows} using (k) where k {test}",
            f"select pid, other from {replacing} on x.{name} = y.k where x.{name} {test}",
        ]

    def extremes(self) -> list[str]:
        """An extreme of a field, alone and beside a condition that is always true."""
        value = f"{self.pick('min', 'max')}({self.field(['a'], self.pick('n', 'took', 'next'))})"
        groups = f"select {self.value(['a'])} as k, {value} as v from messages a group by 1"
        return [
            groups,
            f"{groups} having ({value} > 5) is not null or {value} is null",
            f"select * from ({groups}) where (v > 5) is not null or v is null",
        ]
