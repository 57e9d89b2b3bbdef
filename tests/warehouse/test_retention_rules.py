"""Retention by filter, and the keys for loggers and services that stand for such filters, against plain models.

`METLOG_RETENTION_SEED` and `METLOG_RETENTION_CASES` choose other configurations, and more of them.
"""

import collections
import datetime
import itertools
import json
import math
import os
import random
import re
import shutil
import subprocess

import clock
import duckdb
import otlp_points
import pytest
import requests
from metlog_process import Metlog, all_stored, free_port, until
from reloading import edit, reload

SEED = int(os.environ.get("METLOG_RETENTION_SEED", "1"))
CASES = int(os.environ.get("METLOG_RETENTION_CASES", "3"))
# Each name is a logger's and a service's. A filter reads `logger=app.log.1` as that file of the log `app.log` too.
NAMES = ["shop", "debug", "app.log", "app.log.1", 'a "b" or *\\']
# The ages of rows and the times in configurations, in days.
AGES = [1, 3, 6, 12]
TIMES = [2, 5, 10, 20]
SERVICES = '[[services]]\nname = "shop"\nloggers = ["werkzeug"]\n'

Row = collections.namedtuple("Row", "table logger field age type")
MESSAGES = [
    Row("messages", *parts) for parts in itertools.product([*NAMES, "werkzeug"], [*NAMES, ""], AGES, ["view", "order"])
]
SPANS = [Row("spans", None, *parts) for parts in itertools.product(NAMES, AGES, ["view", "order"])]
ROWS = MESSAGES + SPANS


def service(row):
    return row.field or {"werkzeug": "shop"}.get(row.logger, row.logger)


def ago(days):
    return clock.utc() - datetime.timedelta(days=days)


def start(start_metlog, extra="", **options):
    """Returns a server, and a function that posts JSON to its intake and waits until the rows are stored."""
    ports = {"http": free_port(), "otlp_http": free_port()}
    metlog = start_metlog(
        listener="".join(f'{key} = "127.0.0.1:{at}"\n' for key, at in ports.items()), extra=extra, **options
    )

    def post(path, body):
        port = ports["http" if path.startswith("/api") else "otlp_http"]
        assert requests.post(f"http://127.0.0.1:{port}{path}", json=body, timeout=60).ok
        all_stored(metlog)

    return metlog, post


def run(binary, *arguments):
    done = subprocess.run([binary, *arguments], capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def stored(binary, tmp_path_factory):
    """A warehouse with `ROWS`, each of which has its index in its payload or its ID."""
    folder = tmp_path_factory.mktemp("stored")
    metlog, post = start(lambda **options: Metlog(binary, folder, **options), otlp_points.NO_COMPACTOR)
    messages, resources = [], []
    for index, row in enumerate(ROWS):
        if row.table == "messages":
            fields = {"service.name": row.field, "log.file.path": "/var/log/app.log.1"}
            same = {"type": row.type, "logger": row.logger, "timestamp": ago(row.age).isoformat()}
            messages.append(same | {"payload": f"{index:032}", "fields": fields})
        else:
            time = str(int(ago(row.age).timestamp()) * 10**9)
            span = {"traceId": f"{index:032}", "spanId": "1" * 16, "name": row.type}
            span |= {"startTimeUnixNano": time, "endTimeUnixNano": time}
            resource = {"attributes": otlp_points.pairs({"service.name": row.field})}
            resources.append({"resource": resource, "scopeSpans": [{"spans": [span]}]})
    try:
        post("/api/messages", messages)
        post("/v1/traces", {"resourceSpans": resources})
        metlog.stop()
    finally:
        metlog.kill()
    run(binary, "compact", "--config", metlog.config)
    return folder / "warehouse"


class Copy:
    """A copy of the warehouse, with a configuration of its own."""

    def __init__(self, binary, stored, folder, text):
        self.binary, self.warehouse, self.config = binary, folder / "warehouse", folder / "metlog.toml"
        shutil.copytree(stored, self.warehouse)
        self.config.write_text(
            f'data = "{folder}/data"\nsink.parquet.url = "file://{self.warehouse}"\n{text}{SERVICES}'
        )

    def run(self, *arguments):
        return run(self.binary, *arguments, "--config", self.config)

    def rows(self):
        sql = "select payload as id from messages union all select trace_id from spans"
        found = json.loads(run(self.binary, "query", "--warehouse", self.warehouse, "--format", "json", sql))
        return [ROWS[index] for index in sorted(int(row["id"]) for row in found)]


def random_keys(chance):
    def times(names):
        return {name: chance.choice(TIMES) for name in names if chance.random() < 0.5}

    keys = {"retention": times(["messages", "spans"]), "logger_retention": times(NAMES)}
    keys["service_retention"] = times(NAMES)
    keys["service_message_retention"] = times(NAMES) if chance.random() < 0.5 else {}
    return keys


def written(keys):
    tables = (
        f"[warehouse.{key}]\n" + "".join(f'{json.dumps(name)} = "{days}d"\n' for name, days in times.items())
        for key, times in keys.items()
    )
    return "".join(tables)


def time_by_keys(keys, row, covered_days):
    """The precedence of the keys, as the manual has it. The warehouse was upgraded `covered_days` ago."""
    usual = keys["retention"].get(row.table, math.inf)
    loggers, name = keys["logger_retention"], service(row)
    own = keys["service_message_retention" if row.table == "messages" else "service_retention"]
    if row.logger in loggers:
        return loggers[row.logger]
    if name in own:
        return own[name]

    if name in loggers and (loggers[name] > usual or row.age < covered_days):
        return loggers[name]
    return max(usual, keys["service_retention"].get(name, 0))


def time_in_first_release(keys, row):
    own = (
        keys["logger_retention"].get(row.logger)
        if row.table == "messages"
        else keys["service_retention"].get(row.field)
    )
    return own or keys["retention"].get(row.table, math.inf)


@pytest.mark.parametrize("case", range(CASES))
def test_random_keys_keep_the_rows_of_their_precedence(binary, stored, tmp_path, case):
    keys = random_keys(random.Random(f"{SEED} keys {case}"))
    copy = Copy(binary, stored, tmp_path, written(keys))
    # A new warehouse, one that was upgraded four days ago, and one that is being upgraded.
    covered_days = [math.inf, 4, 0][case % 3]
    since = copy.warehouse / "_owners/.services-covered-since"
    if covered_days == 4:
        since.write_text(ago(4).isoformat())
    elif covered_days == 0:
        since.unlink()

    copy.run("compact")
    left = copy.rows()
    assert left == [row for row in ROWS if row.age < time_by_keys(keys, row, covered_days)], keys
    if covered_days == 0 and not keys["service_message_retention"]:
        assert {row for row in ROWS if row.age < time_in_first_release(keys, row)} <= set(left), keys


FILTERS = {
    ("messages", "type=order"): lambda row: row.type == "order",
    ("messages", "type!=order"): lambda row: row.type != "order",
    ("messages", "service=shop"): lambda row: service(row) == "shop",
    ("messages", "logger=debug or logger=werkzeug"): lambda row: row.logger in ("debug", "werkzeug"),
    ("messages", "fields.service.name~^app"): lambda row: row.field.startswith("app"),
    ("spans", "name=view"): lambda row: row.type == "view",
    ("spans", "service=app.log.1"): lambda row: row.field == "app.log.1",
}


def rule(table, where, days):
    keep = "forever" if days == math.inf else f"{days}d"
    return f'[[warehouse.retention_rules]]\ntable = "{table}"\nwhere = \'{where}\'\nkeep = "{keep}"\n'


@pytest.mark.parametrize("case", range(CASES))
def test_random_rules_decide_before_the_keys_and_a_dry_run_counts_their_rows(binary, stored, tmp_path, case):
    chance = random.Random(f"{SEED} rules {case}")
    rules = [(*where, chance.choice([*TIMES, math.inf])) for where in chance.sample(sorted(FILTERS), 4)]
    keys = random_keys(chance)
    # A rule with the same filter as a name would be refused, if it hid a longer time.
    keys = {
        key: {name: days for name, days in times.items() if name not in ("shop", "app.log.1")}
        for key, times in keys.items()
    }
    copy = Copy(binary, stored, tmp_path, written(keys) + "".join(rule(*it) for it in rules))

    def first(row):
        return next((it for it in rules if it[0] == row.table and FILTERS[it[:2]](row)), None)

    def is_kept(row):
        return row.age < (first(row)[2] if first(row) else time_by_keys(keys, row, math.inf))

    dry_run = copy.run("compact", "--dry-run")
    counts = re.findall(
        r"^(?:other )?(\w+)(?: where (.*))?: keep \w+: (\d+) rows?, (\d+) expired", dry_run, re.MULTILINE
    )
    for table in {it[0] for it in rules}:
        counted = [(int(rows), int(expired)) for name, _, rows, expired in counts if name == table]
        own = [[row for row in ROWS if first(row) == it] for it in rules if it[0] == table]
        assert counted[: len(own)] == [(len(rows), sum(not is_kept(row) for row in rows)) for rows in own], dry_run
        rows = [row for row in ROWS if row.table == table]
        totals = [sum(part) for part in zip(*counted, strict=True)]
        assert totals == [len(rows), sum(not is_kept(row) for row in rows)], dry_run

    copy.run("compact")
    assert copy.rows() == [row for row in ROWS if is_kept(row)], (rules, keys)


def test_check_prints_the_order_and_a_dry_run_points_at_a_rule_without_rows(binary, stored, tmp_path):
    text = '[warehouse]\nretention.messages = "10d"\nlogger_retention.debug = "20d"\n'
    copy = Copy(binary, stored, tmp_path, text + rule("messages", "type=refund", 2555))
    assert re.findall(r"  retention +(.*)", copy.run("check")) == [
        "messages where type=refund: keep 2555d",
        "messages where logger=debug: keep 20d",
        "messages where service=debug: keep 20d",
        "other messages: keep 10d",
        "spans where service=debug: keep 20d",
        "other spans: keep forever",
    ]
    assert "type=refund: keep 2555d: 0 rows, 0 expired; is it misspelt" in copy.run("compact", "--dry-run")
    assert copy.rows() == ROWS


@pytest.mark.parametrize(
    ("where", "days", "similar"),
    [("type=oder", 20, "order"), ("type!=Order", 2, "order"), ("service=shpo", 20, "shop")],
)
def test_a_misspelt_name_costs_no_row_until_it_is_in_quotes(binary, stored, tmp_path, where, days, similar):
    copy = Copy(binary, stored, tmp_path, '[warehouse]\nretention.messages = "10d"\n' + rule("messages", where, days))
    done = subprocess.run([binary, "compact", "--config", copy.config], capture_output=True, text=True, check=False)
    assert done.returncode == 1 and f'which no stored row has, while they have "{similar}"' in done.stderr, done.stderr
    # An hour that is older than every time goes, however the rule is spelled.
    assert copy.rows() == [row for row in ROWS if row.table == "spans" or row.age < max(days, 10)]

    copy.config.write_text(copy.config.read_text().replace(where, re.sub("=(.*)", r'="\1"', where)))
    copy.run("compact")
    assert copy.rows() == [row for row in ROWS if row.table == "spans" or row.age < min(days, 10)]


def test_a_similar_name_stops_nothing_once_a_row_has_the_rule_s_own(start_metlog):
    metlog, post = start(
        start_metlog, otlp_points.NO_COMPACTOR + 'retention.messages = "2d"\n' + rule("messages", "type=order", 900)
    )
    # The older row stays in the unknown partition.
    post("/api/messages", [{"type": "orders", "timestamp": ago(days).isoformat()} for days in (3, 800)])
    metlog.stop()
    done = subprocess.run(
        [metlog.binary, "compact", "--config", metlog.config], capture_output=True, text=True, check=False
    )
    assert done.returncode == 1 and "`type=order`, which no stored row has" in done.stderr, done.stderr
    metlog.start()
    assert metlog.one("select count(*) from messages") == 2

    post("/api/messages", {"type": "order"})
    metlog.stop()
    run(metlog.binary, "compact", "--config", metlog.config)
    metlog.start()
    assert metlog.sql("select type from messages") == [{"type": "order"}]


def test_a_reload_applies_a_rule_and_the_log_names_it(start_metlog):
    metlog, post = start(start_metlog, '[warehouse]\ninterval = "1s"\n', environment={"METLOG_LOG": "warn,metlog=info"})
    post("/api/messages", [{"type": kind, "timestamp": ago(3).isoformat()} for kind in ("view", "order")])
    post("/api/messages", {"type": "now"})
    metlog.stop()
    run(metlog.binary, "compact", "--config", metlog.config)
    metlog.start()

    assert "lacks the key" in reload(metlog, new=rule("messages", "fields.plan!=pro", 2), code=2)
    reload(metlog, "fields.plan!=pro", "type=view")
    log = metlog.folder / "metlog.log"
    until("the view expires", lambda: "expired by the rule `type=view`" in log.read_text(), 120)


def test_indexes_rollups_and_other_engines_follow_a_rule(start_metlog):
    metlog, post = start(start_metlog, otlp_points.NO_COMPACTOR)
    # Six busy hours of one day, so that they get search indexes, rollups and daily objects.
    day = ago(6).replace(hour=1, minute=0, second=0, microsecond=0)
    times = [day + datetime.timedelta(seconds=10 * step + 5) for step in range(6 * 360)]
    for half in (times[::2], times[1::2]):
        messages = [
            {"type": kind, "logger": "shop", "timestamp": time.isoformat(), "payload": f"{kind}word {time:%H%M%S}"}
            for time in half
            for kind in ("view", "order")
        ]
        post("/api/messages", messages)
        points = [otlp_points.number(time.timestamp(), 1, time.timestamp() - 10) for time in half]
        metrics = [
            otlp_points.metric("counter", name, points, temporality=otlp_points.DELTA) for name in ("views", "orders")
        ]
        post("/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]})
    # The originals of the newest segment wait for the next one.
    post("/api/messages", {"type": "now"})
    post(
        "/v1/metrics",
        {
            "resourceMetrics": [
                {
                    "scopeMetrics": [
                        {"metrics": [otlp_points.metric("gauge", "now", [otlp_points.number(clock.now(), 1)])]}
                    ]
                }
            ]
        },
    )
    metlog.stop()
    run(metlog.binary, "compact", "--config", metlog.config)
    metlog.start()

    def answers():
        of_day = f"timestamp >= '{day:%F}T00:00:00Z' and timestamp < '{day:%F}T12:00:00Z'"
        return [
            {
                row["type"]: row["n"]
                for row in metlog.sql(f"select type, count(*) as n from messages where {of_day} group by 1")
            },
            [
                metlog.one(f"select count(*) from messages where payload like '%{word}%'")
                for word in ("viewword", "orderword")
            ],
            {
                row["name"]: row["n"]
                for row in metlog.sql(f"select name, sum(count) as n from metrics where {of_day} group by 1")
            },
        ]

    count = len(times)
    assert answers() == [{"view": count, "order": count}, [count, count], {"views": count, "orders": count}]
    metlog.stop()
    edit(metlog, "", rule("messages", "type=view", 2) + rule("metrics", "name=views", 2))
    run(metlog.binary, "compact", "--config", metlog.config)
    assert "nothing is damaged" in run(metlog.binary, "verify", "--config", metlog.config)
    for table, column, left in [("messages", "type", "order"), ("metrics", "name", "orders")]:
        files = f"read_parquet('{metlog.folder}/warehouse/{table}/*/*/*.parquet')"
        assert dict(duckdb.sql(f"select {column}, count(*) from {files} group by 1").fetchall()) == {
            left: count,
            "now": 1,
        }
    metlog.start()
    assert answers() == [{"order": count}, [0, count], {"orders": count}]
