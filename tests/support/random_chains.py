"""Seeded chains of `with` steps over the messages of `random_sql`, which mean the same in metlog and in DuckDB.

Every step has the same columns, so any can follow any other: the texts `k` and `s`, the integers `n` and `m`, and the
time `t`. Wherever the order of rows matters, all of them are sort keys, so a query has only one right result. A cast
to text gives `s`, and its `min` and `max`, the order that DuckDB uses.
"""

import random

from random_sql import COMPARISONS, ZONES

COLUMNS = ["k", "s", "n", "m", "t"]
JOINS = ["join", "left join", "right join", "full join"]
PATTERNS = "(select unnest(['1%', 'a%', '%n']) as pattern)"


def select(table: str = "", **changed: str) -> str:
    """The list of all columns, in which some are computed."""
    return ", ".join(f"{changed.get(column, table + column)} as {column}" for column in COLUMNS)


class Chains:
    """Each method for a step takes the name of the step that it reads. Large chains carry whole payloads in `s`."""

    def __init__(self, seed: int, is_large: bool) -> None:
        self.source = random.Random(seed)
        self.is_large = is_large
        self.steps: list[str] = []

    def pick(self, *choices: str) -> str:
        return self.source.choice(choices)

    def add(self, sql: str) -> str:
        name = f"step{len(self.steps)}"
        self.steps.append(f"{name} as ({sql})")
        return name

    def order(self, first: str = "", table: str = "") -> str:
        columns = sorted(self.source.sample(COLUMNS, len(COLUMNS)), key=lambda column: column != first)
        return ", ".join(f"{table}{it} {self.pick('asc', 'desc')} nulls {self.pick('first', 'last')}" for it in columns)

    def condition(self, table: str = "") -> str:
        sign = self.pick(*COMPARISONS)
        return table + self.pick(
            f"n {sign} 3", f"m {sign} {table}n", "k = 'ann'", "k is not null", "m = 1", "n % 2 = 0"
        )

    def messages(self, condition: str) -> str:
        columns = select(
            k=self.pick("fields['user']", "fields['user']", "logger"),
            s="payload" if self.is_large else self.pick("fields['mixed']::text", "fields['user']"),
            # A cast that can fail keeps a join from passing its keys to the scan.
            n=self.pick("fields['n']::bigint", "try_cast(fields['n'] as bigint)", "pid % 7"),
            m=self.pick("severity::bigint", "try_cast(fields['mixed'] as bigint)", "1"),
            t="timestamp",
        )
        return self.add(f"select {columns} from messages where {condition}")

    def matches(self) -> str:
        """Joins the scan itself to patterns, with no step between them that would notice a second execution."""
        columns = select(k="pattern", s="payload", n="pid % 7", m="severity::bigint", t="timestamp")
        return self.add(f"select {columns} from messages join {PATTERNS} on payload like pattern")

    def few(self) -> str:
        rows = self.messages("logger = 'few'")
        return self.source.choice([self.group, self.group, self.distinct, self.compute, self.window, str])(rows)

    def filter(self, rows: str) -> str:
        return self.add(f"select * from {rows} where {self.condition()}")

    def compute(self, rows: str) -> str:
        columns = select(
            n=self.pick("r.m", "coalesce(r.n, 0)", "r.n % 3"), m=self.pick("1", "coalesce(r.m, 0)", "-r.n")
        )
        return self.add(f"select {columns} from {rows} r")

    def narrow(self, rows: str) -> str:
        """Leaves columns unused, so that the earlier steps drop them as soon as they can."""
        constants = {"k": "'bo'", "s": "'1'", "n": "3", "m": "1", "t": "timestamptz '2026-03-29 00:00:00+00'"}
        return self.add(f"select {select(**dict(self.source.sample(list(constants.items()), 3)))} from {rows}")

    def times(self, rows: str) -> str:
        local = f"(t at time zone '{self.pick(*ZONES)}')"
        since = "t - timestamptz '2026-03-20 01:02:03.25+00'"
        number = self.pick(
            f"round(extract(epoch from {since}) * 4)",
            f"extract({self.pick('day', 'hour', 'minute', 'millisecond')} from {since})",
            f"extract(hour from t::date + interval '{self.source.randrange(40)} hours')",
            f"(date_trunc('day', {local}) {self.pick(*COMPARISONS)} date '2026-03-29')",
            f"({local} < date '2026-03-29' + interval '5 hours')",
            f"({local}::date - date '2026-03-01')",
        )
        time = self.pick("t", "date_trunc('hour', t)", "t + interval '90 minutes'", "t + n % 9 * interval '1 hour'")
        return self.add(f"select {select(n=f'{number}::bigint', t=time)} from {rows}")

    def group(self, rows: str) -> str:
        keys = self.pick("k", "k", "n", "k n", "k m", "k s", "s m", "k n m").split()
        values = {
            "k": "min(r.k)",
            "s": "max(r.s::text)",
            "n": self.pick("count(*)", "count(distinct r.s)", "sum(r.n)::bigint"),
            "m": self.pick("1", "max(r.m)", "count(r.m)", "count(distinct r.n)"),
            "t": "min(r.t)",
        }
        listed = ", ".join(f"r.{key}" for key in keys)
        sets = self.pick(f"rollup ({listed})", f"cube ({listed})", f"grouping sets (({listed}), (r.{keys[0]}))")
        # The sets of distinct values cannot spill beside grouping sets.
        groups = listed if self.is_large and "distinct" in values["n"] else self.pick(listed, listed, sets)
        columns = select("r.", **{column: value for column, value in values.items() if column not in keys})
        return self.add(f"select {columns} from {rows} r group by {groups}")

    def distinct(self, rows: str) -> str:
        columns = select(t="date_trunc('day', t)", n=self.pick("n", "n % 2"))
        return self.add(f"select distinct {self.pick('*', columns)} from {rows}")

    def join(self, rows: str) -> str:
        equal = self.pick("=", "=", "is not distinct from")
        other = self.few()
        condition = self.pick(
            f"(a.k {equal} b.k)", f"(a.k {equal} b.k)", f"(a.n {equal} b.n)", "a.n between b.n and b.n + 1"
        )
        if self.is_large and self.source.random() < 0.5:
            other = self.messages("pid % 9 > 0")
            condition = f"(a.s {equal} b.s)"
        condition += self.pick("", "", " and b.t >= a.t", f" and {self.condition('b.')}")
        sides = self.source.sample([f"{rows} a", f"{other} b"], 2)
        columns = select("a.", k=self.pick("a.k", "b.k"), m=self.pick("a.m", "b.m", "coalesce(b.m, 0)"))
        return self.add(f"select {columns} from {sides[0]} {self.pick(*JOINS)} {sides[1]} on {condition}")

    def patterns(self, rows: str) -> str:
        """A join without an equality, to a short list whose size no statistics tell."""
        sides = self.source.sample([rows, PATTERNS], 2)
        joined = f"{sides[0]} {self.pick(*JOINS)} {sides[1]} on s like pattern"
        return self.add(f"select {select(k='pattern')} from {joined}")

    def flags(self, rows: str) -> str:
        """Sorts by a constant to which an outer join has added nulls."""
        marked = f"(select distinct n as marked, 1 as flag from {self.few()})"
        flag = self.pick("flag", "coalesce(flag, 0)")
        joined = self.add(f"select {select(m=flag)} from {rows} left join {marked} on marked = n")
        return self.add(f"select * from {joined} order by {self.order(first='m')} limit 40")

    def by_key(self, rows: str) -> str:
        """One row for each `k`."""
        return self.add(f"select {select(s='max(s::text)', n='count(*)', m='1', t='min(t)')} from {rows} group by k")

    def cohorts(self, rows: str) -> str:
        """Joins groups back to their rows, and groups those by the same key and another."""
        joined = f"{self.by_key(rows)} a join {rows} b on (a.k {self.pick('=', 'is not distinct from')} b.k)"
        joined += self.pick("", f" join (select distinct n from {rows}) c on c.n = b.n")
        columns = select(k="a.k", s="min(b.s::text)", n="b.n", m="count(distinct b.m)", t="max(b.t)")
        return self.add(f"select {columns} from {joined} group by a.k, b.n")

    def ranking(self, rows: str) -> str:
        """Sorts a page of groups again, by more keys."""
        page = self.add(f"select * from {self.by_key(rows)} order by n desc, k limit 3 offset {self.pick('1', '2')}")
        return self.add(f"select * from {page} order by n desc, k, s {self.pick('limit 5', 'offset 1')}")

    def window(self, rows: str) -> str:
        partition = self.pick("", "partition by r.k", "partition by r.m")
        frame = self.pick(
            "unbounded preceding and current row", "2 preceding and current row", "1 preceding and 1 following"
        )
        order = self.order(table="r.")
        function = self.pick("count(r.n)", "sum(r.n)", "min(r.n)", "max(r.n)")
        number = self.pick(
            f"{self.pick('row_number()', 'lag(r.n)', 'lead(r.n)')} over ({partition} order by {order})",
            f"{function} over ({partition} order by {order} rows between {frame})",
            f"{self.pick(function, 'rank()')} over ({partition} order by r.{self.pick('k', 'n', 't')} nulls last)",
            f"{function} over ({partition} order by r.n nulls last range between 3 preceding and 1 preceding)",
            f"{function} over ({partition})",
        )
        return self.add(f"select {select(m=f'({number})::bigint')} from {rows} r")

    def path(self, rows: str) -> str:
        """The last row of each key, with the values that have led to it."""
        distinct = self.add(
            f"select k, coalesce(n, 0) % 9 as n, min(s::text) as s, max(m) as m, min(t) as t from {rows} group by 1, 2"
        )
        path = "array_to_string(array_agg(n) over (partition by k order by n nulls last), '>')"
        last = "row_number() over (partition by k order by n desc nulls first) = 1"
        return self.add(f"select {select(s=path)} from {distinct} qualify {last}")

    def unnest(self, rows: str) -> str:
        joined = f"select {select(m='item')} from {rows} cross join unnest([n, m]) as items (item)"
        return self.add(self.pick(joined, f"select {select(n='-n', m='unnest([n, 1])')} from {rows}"))

    def page(self, rows: str) -> str:
        count = self.source.randrange(1, 9000 if self.is_large else 30)
        limit = self.pick(f"limit {count}", f"limit {count} offset 2", "offset 3")
        return self.add(f"select * from {rows} order by {self.order()} {limit}")

    def subquery(self, rows: str) -> str:
        other = self.few()
        matching = f"from {other} b where b.k = a.k"
        negation = self.pick("", "not ")
        condition = self.pick(
            f"{negation}exists (select 1 {matching} and b.n <> a.n)",
            f"{negation}exists (select 1 from {other} b where a.n between b.n and b.n + 1)",
            f"a.n {negation}in (select b.n {matching})",
            f"a.n < (select max(b.n) from {other} b)",
        )
        first = f"b.n {matching} order by {self.order(table='b.')} limit 1"
        having = self.pick("", f" having count(*) {self.pick(*COMPARISONS)} 2")
        value = self.pick(f"count(*) {matching}{having}", f"max(b.n) {matching}{having}", first)
        computed = select("a.", m=f"(select {value})")
        return self.add(self.pick(f"select * from {rows} a where {condition}", f"select {computed} from {rows} a"))

    def membership(self, rows: str) -> str:
        """Uses `in` and `exists` as values."""
        other = self.few()
        matching = f"from {other} b where b.k = a.k"
        test = self.pick("", "not ") + self.pick(
            f"exists (select 1 {matching})", f"a.n in (select b.n {matching})", f"a.k in (select k from {other})"
        )
        each = select("a.", m=f"({test})::bigint")
        counted = select("a.", s="max(a.s::text)", n="count(*)", m=f"count(*) filter (where {test})", t="min(a.t)")
        return self.add(self.pick(f"select {each} from {rows} a", f"select {counted} from {rows} a group by a.k"))

    def lists(self, rows: str) -> str:
        """Collects the values of each group in two orders."""
        keys = f"string_agg(distinct r.k, '' order by r.k {self.pick('asc', 'desc')})"
        order = f"r.t {self.pick('asc', 'desc')} nulls last, r.m nulls last"
        columns = select("r.", k=keys, s=f"string_agg(r.m::text, '' order by {order})", m="count(*)", t="min(r.t)")
        return self.add(f"select {columns} from {rows} r group by r.n")

    def combine(self, rows: str) -> str:
        other = self.source.choice([self.filter, self.compute])(rows)
        operator = self.pick("union all", "union all", "union", "except", "intersect")
        return self.add(f"select * from {rows} {operator} select * from {other}")

    def query(self) -> str:
        """It ends with `limit`, and its rows have one order."""
        self.steps = []
        condition = self.pick("true", "pid % 5 > 0", "logger <> 'few'")
        rows = self.matches() if self.source.random() < 0.1 else self.messages(condition)
        kinds = [self.filter, self.compute, self.times, self.distinct, self.unnest, self.page, self.subquery, self.path]
        kinds += [self.cohorts, self.ranking, self.flags, self.membership, self.lists]
        kinds += [self.patterns] * (3 if self.is_large else 1)
        kinds += [self.combine, self.window, self.window, self.group, self.group, self.join, self.join, self.join]
        for step in self.source.sample(
            kinds, self.source.randint(1, 2) if self.is_large else self.source.randint(2, 4)
        ):
            rows = step(rows)
        if self.source.random() < 0.3:
            rows = self.narrow(rows)
        columns = "k, right(s, 12) as ending, n, m, round(extract(epoch from t))::bigint as seconds"
        order = self.order(first=self.pick("k", "m", ""))
        result = f"select {columns} from {rows} order by {order} limit {self.pick('7', '100000')}"
        return f"with {', '.join(self.steps)} {result}"
