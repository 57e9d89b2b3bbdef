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

    def extreme_of_rows(self) -> list[str]:
        """An extreme, and then as the first row in that order and as the extreme of the groups' extremes."""
        name, direction = self.source.choice([("min", "asc"), ("max", "desc")])
        field = self.field(["a"], self.pick("n", "took", "next", "mixed"))
        hashed = "left(a.payload, 7)"
        version = f"(a.pid % 12 || '.' || a.severity || '{self.pick('', '.1', 'ms')}')"
        text = self.pick(field, hashed, version, f"if(a.pid % 2 = 0, {field}, {self.pick(hashed, version)})")
        # A plain `order by` of a text is in text order, which is also the order of these.
        plain = self.pick(f"{text}::text", hashed, self.integer(["a"]), self.date(["a"]))
        value = self.pick(text, text, plain)
        rows = f"from messages a where {self.pick('true', self.comparison(['a']))}"
        groups = f"(select {name}({value}) as v {rows} group by {self.pick('a.pid', 'a.logger', 'a.severity')})"
        order = f"order by v {direction} nulls last"
        beyond = "<" if name == "min" else ">"
        forms = [
            f"select {name}({value}) {rows}",
            f"select {name}(v) from {groups}",
            f"select (select v from {groups} {order} limit 1)",
            f"select first_value(v {order}) from {groups}",
            f"select (select distinct v from {groups} qualify rank() over ({order}) = 1)",
            f"select (select distinct v from {groups} where v {beyond}= (select {name}({value}) {rows}))",
        ]
        first_row = f"select (select {value} as v {rows} {order} limit 1)"
        return [*forms, first_row] if value == plain else forms

    def on_day(self, table: str, day: str) -> str:
        """A condition that keeps one day of the step, and may also restrict its other keys and its results."""
        is_day = self.pick(f"dt = '{day}'", f"dt::date = date '{day}'", f"day = '{day}'")
        hours = f"hour {self.pick('<', '>', '<>')} {self.pick('2', '17', '21')}"
        results = f"mean {self.pick(*COMPARISONS)} {self.source.randrange(2, 8)}"
        others = self.source.sample([hours, results, results, "k is not null"], self.source.randrange(3))
        return " and ".join(f"{table}.{condition}" for condition in [is_day, *others])

    def steps(self) -> list[str]:
        """A step that is used twice, and two copies of it. The uses want different days, so no object serves both."""
        day = self.pick("date_trunc('day', timestamp)", "timestamp::date", "dt::date")
        keys = f"select dt, {day} as day, hour, {self.text(['a'])} as k"
        mean = f"avg({self.field(['a'], 'took')}::double)"
        step = f"{keys}, {mean} as mean, count(*) as n from messages a group by 1, 2, 3, 4"
        first = self.on_day("x", "2026-03-28")
        second = self.on_day("y", "2026-03-29")
        query = self.pick(
            f"select x.k, x.mean, y.n from s x join <other> y on x.k = y.k where {first} and {second}",
            f"select k, mean from s x where {first} union all select k, n from <other> y where {second}",
            f"select k, n from s x where {first} and mean > (select min(mean) from <other> y where {second})",
        )
        return [
            f"with s as ({step}) {query.replace('<other>', 's')}",
            f"with s as ({step}), copy as ({step}) {query.replace('<other>', 'copy')}",
        ]

    def guarded_steps(self) -> list[str]:
        """Like `steps`, with a cast that fails for some groups, whose results neither use reads."""
        total = self.pick("avg", "sum", "stddev")
        step = f"select fields['mixed'] as k, {total}(fields['mixed']::double) as v from messages group by 1"
        guard = self.pick("k = '10'", "k in ('1', '2')", "k like '1%'")
        other = self.pick("count(*) from <other>", "max(k) from <other>", "max(v) from <other> where k = '2'")
        query = f"select k, v, (select {other}) as w from s where {guard}"
        return [
            f"with s as ({step}) {query.replace('<other>', 's')}",
            f"with s as ({step}), copy as ({step}) {query.replace('<other>', 'copy')}",
        ]
