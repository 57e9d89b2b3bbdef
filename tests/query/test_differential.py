"""Generated queries give the same rows as in DuckDB, which reads the messages as they were sent, and the same
rows in each of their forms.

`METLOG_SQL_SEED` and `METLOG_SQL_QUERIES` choose other queries, and more of them. Unoptimised planning is slow, so the
full tier has ten times as many.
"""

import collections
import datetime
import decimal
import json
import os
import re
import socket
import subprocess
import urllib.request

import duckdb
import pytest
import random_sql
import random_values
import recipes
from metlog_process import ROOM_TO_SPILL, all_stored, free_port
from random_chains import Chains
from random_forms import Forms

SEED = int(os.environ.get("METLOG_SQL_SEED", "1"))
SPILLING = f'memory = "16MiB"\n{ROOM_TO_SPILL}'
TIMES = (datetime.date, datetime.time)
COLUMNS = {
    "timestamp": "timestamptz",
    "type": "text",
    "logger": "text",
    "severity": "int",
    "pid": "bigint",
    "payload": "text",
    "fields": "map(text, text)",
}


@pytest.fixture
def load(binary, start_metlog, tmp_path):
    """Returns metlog and DuckDB with the same messages. metlog has stored most of them, and holds the others."""

    def start(messages, settings="", is_merged=False):
        lines = [json.dumps(message) for message in messages]
        port = free_port(socket.SOCK_STREAM)
        metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', roll="1h", extra=f'time_max = "5m"\n{settings}')

        def send(part):
            for at in range(0, len(part), 1000):
                body = "\n".join(part[at : at + 1000]).encode()
                with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/messages", body) as response:
                    assert not json.load(response)["rejected"]

        send(lines[200 if is_merged else 100 :])
        metlog.stop()
        if is_merged:
            metlog.start()
            send(lines[100:200])
            metlog.stop()
            subprocess.run([binary, "compact", "--config", metlog.config], check=True)
        metlog.start()
        all_stored(metlog)
        send(lines[:100])
        path = tmp_path / "messages.json"
        path.write_text("\n".join(lines))
        reference = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
        reference.execute("set TimeZone = 'UTC'")
        rows = f"read_json('{path}', columns = {COLUMNS})"
        reference.execute(f"create table messages as select *, timestamp::date as dt from {rows}")
        for macro in random_sql.MACROS + random_values.MACROS:
            reference.execute(macro)
        return metlog, reference

    return start


def comparable(value):
    if isinstance(value, TIMES):
        return value.isoformat()
    # The engines add up in different orders.
    return round(float(value), 8) if isinstance(value, float | decimal.Decimal) else value


def difference(metlog, reference, sql, for_duckdb=random_sql.for_duckdb):
    """None if both give the same rows."""
    expected = reference.execute(for_duckdb(sql)).fetchall()
    try:
        found = [tuple(row.values()) for row in metlog.sql(sql, timeout=300)]
    except AssertionError as error:
        return str(error)
    if found == expected:
        return None
    expected = [tuple(map(comparable, row)) for row in expected]
    found = [tuple(map(comparable, row)) for row in found]
    missing = collections.Counter(expected) - collections.Counter(found)
    extra = collections.Counter(found) - collections.Counter(expected)
    if missing or extra:
        return f"{sql}: of {len(expected)} rows, it lacks {list(missing)[:3]}, and has also {list(extra)[:3]}"
    return f"{sql}: the order differs" if re.search(r"limit \d+$", sql) and found != expected else None


# Parts of the messages with which a valid query may be refused, each with its row in the manual's list of refusals.
ALLOWED_REFUSALS = []


def check(metlog, reference, statements, for_duckdb=random_sql.for_duckdb):
    """None may be wrong, or be refused for a reason that is not listed."""
    differences = [found for sql in statements if (found := difference(metlog, reference, sql, for_duckdb))]
    refused = [found for found in differences if ": 400 b" in found and any(it in found for it in ALLOWED_REFUSALS)]
    print(
        *refused,
        f"{len(statements)} queries: {len(differences)} failed, of which {len(refused)} were refused",
        sep="\n",
    )
    assert differences == refused, "\n\n".join(differences)


@pytest.fixture(params=[1, pytest.param(10, marks=pytest.mark.full)], ids=["few", "many"])
def generate(request):
    def queries(count, query):
        return [query() for _ in range(int(os.environ.get("METLOG_SQL_QUERIES", count * request.param)))]

    return queries


def test_recipes_agree_with_duckdb(load):
    metlog, reference = load(recipes.messages(600, days=3, hours_a_day=3))
    assert [difference(metlog, reference, sql, recipes.for_duckdb) for sql in recipes.RECIPES.values()] == [None] * 5


def test_a_filter_does_not_move_to_another_column_of_its_name(load):
    pairs = "messages a right join messages b on a.pid = b.severity"
    has_later = "exists (select 1 from messages b where b.severity = a.pid and b.pid > a.pid and b.pid > 200)"
    key = "(select pid as key from messages where pid = 3)"
    statements = [
        f"select a.pid as x, b.pid as y from {pairs} where a.fields['mixed'] <> '10' and b.fields['n']::int > 3",
        f"select count(*) from {key} join (select pid from messages a where {has_later}) on pid = key",
    ]
    check(*load(random_sql.messages(SEED, 300, payload_bytes=16)), statements)


def test_a_limit_does_not_cut_the_total_beside_a_running_sum(load):
    counts = "(select severity, count(*) as n from messages group by 1)"
    sums = "sum(n) over (order by severity) as running, sum(n) over () as total"
    statement = f"select severity, {sums} from {counts} order by severity limit 3"
    check(*load(random_sql.messages(SEED, 300, payload_bytes=16)), [statement])


@pytest.mark.parametrize("is_merged", [False, True], ids=["fresh", "merged"])
def test_chains_of_steps_agree_with_duckdb(load, generate, is_merged):
    chains = Chains(2 * SEED + is_merged, is_large=False)
    check(*load(random_sql.messages(SEED, 300, payload_bytes=16), is_merged=is_merged), generate(50, chains.query))


def test_chains_that_spill_agree_with_duckdb(load, generate):
    metlog, reference = load(random_sql.messages(SEED, 6_000, payload_bytes=4_000), settings=SPILLING)
    check(metlog, reference, generate(5, Chains(SEED, is_large=True).query))


def test_any_and_an_earlier_range_need_not_hold_all_rows(load):
    few = "(select nullif(severity, 2) from messages where logger = 'few')"
    earlier = "order by fields['n']::int nulls last range between 3 preceding and 1 preceding"
    statements = [
        f"select right(payload, 8) from messages where severity <> any {few} or pid % 5 > 0",
        f"select right(payload, 8), count(*) over ({earlier}) from messages",
    ]
    check(*load(random_sql.messages(SEED, 6_000, payload_bytes=4_000), settings=SPILLING), statements)


def test_generated_queries_agree_with_duckdb(load, generate):
    queries = random_sql.Queries(SEED)
    check(*load(random_sql.messages(SEED, 400, payload_bytes=16)), generate(90, lambda: queries.query(is_large=False)))


def test_division_decimals_zones_and_the_order_of_fields_agree_with_duckdb(load, generate):
    values = random_values.Values(SEED)
    kinds = [values.division, values.decimals, values.zones, values.fields]
    statements = [sql for kind in kinds for sql in generate(15, kind)]
    check(*load(random_values.messages(SEED, 240)), statements, random_values.for_duckdb)


def check_forms(metlog, queries):
    """All forms of each query give the same rows, and most queries have some."""

    def rows(sql):
        return collections.Counter(tuple(map(comparable, row.values())) for row in metlog.sql(sql, timeout=300))

    differences = []
    with_rows = 0
    for first, *others in queries:
        expected = rows(first)
        with_rows += bool(expected)
        differences += [f"{first}\n{other}" for other in others if rows(other) != expected]
    assert not differences, "\n\n".join(differences)
    assert with_rows > len(queries) / 2


def test_the_form_of_a_query_never_changes_its_result(load, generate):
    metlog, _ = load(random_sql.messages(SEED, 120, payload_bytes=16))
    forms = Forms(SEED)
    check_forms(metlog, [*generate(15, forms.tables), *generate(16, forms.joins), *generate(4, forms.extremes)])


def test_an_extreme_is_the_first_row_and_the_extreme_of_its_groups(load, generate):
    metlog, _ = load(random_sql.messages(SEED, 120, payload_bytes=16))
    check_forms(metlog, generate(4, Forms(SEED).extreme_of_rows))


def test_a_step_used_twice_equals_two_copies(load, generate):
    metlog, _ = load(random_sql.messages(SEED, 300, payload_bytes=16))

    def objects(sql):
        """Also counts the objects whose aggregates an earlier query has cached."""
        return sum(map(int, re.findall(r"objects=(\d+)", str(metlog.sql(f"explain {sql}", timeout=300)))))

    forms = Forms(SEED)
    pairs = generate(6, forms.steps)
    check_forms(metlog, [*pairs, *generate(2, forms.guarded_steps)])
    for shared, copied in pairs:
        assert 0 < objects(shared) == objects(copied) <= random_sql.HOURS, shared


def test_queries_that_spill_agree_with_duckdb(load, generate):
    metlog, reference = load(random_sql.messages(SEED, 12_000, payload_bytes=2_000), settings=SPILLING)
    queries = random_sql.Queries(SEED)
    statements = generate(6, lambda: queries.query(is_large=True))
    check(metlog, reference, statements)

    # Most of them have spilled, since they fail once they may not.
    metlog.stop()
    metlog.config.write_text(metlog.config.read_text().replace(SPILLING, f"spill_max = 0\n{SPILLING}"))
    metlog.start()
    failures = [found for sql in statements if (found := difference(metlog, reference, sql))]
    assert len(failures) >= len(statements) / 2 and all("query.memory" in failure for failure in failures), failures
