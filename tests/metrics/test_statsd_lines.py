"""statsd lines from the socket to SQL, the Graphite sink and the Graphite API."""

import json
import urllib.parse

import clock
from metlog_process import Carbon, all_stored, until


def render(metlog, target):
    query = urllib.parse.urlencode({"target": target, "from": "-10min", "format": "json"})
    found = json.loads(metlog.get(f"/render?{query}"))
    return {series["target"]: [(at, value) for value, at in series["datapoints"] if value] for series in found}


def test_keeps_names_and_tags_in_other_scripts_apart(start_metlog):
    carbon = Carbon()
    metlog = start_metlog(carbon=carbon)
    metlog.send(
        metlog.statsd,
        ["shop.заказы:1|c\nshop.ошибки:10|c\nvisits[city=Київ]:2|c\nvisits[city=東京]:3|c"],
    )
    expected = {
        "stats.counters.shop.заказы.count": 1,
        "stats.counters.shop.ошибки.count": 10,
        "stats.counters.visits.count;city=Київ": 2,
        "stats.counters.visits.count;city=東京": 3,
    }

    def counts():
        return {path: value for (path, _), value in carbon.last().items() if value and path in expected}

    until("carbon has every series", lambda: len(counts()) == len(expected))
    carbon.close()
    assert counts() == expected
    rendered = until("the API has both", lambda: render(metlog, "stats.counters.shop.*.count"))
    assert {path: [value for _, value in points] for path, points in rendered.items()} == {
        "stats.counters.shop.заказы.count": [1],
        "stats.counters.shop.ошибки.count": [10],
    }


def test_serves_a_timestamped_counter_at_its_own_time(start_metlog):
    metlog = start_metlog()
    then = int(clock.now()) - 120
    metlog.send(metlog.statsd, [f"late:6|c|T{then}"])
    until("it is received", lambda: metlog.ledger()["received"] == 1)
    all_stored(metlog)
    assert render(metlog, "stats.counters.late.*") == {
        "stats.counters.late.count": [(then, 6)],
        "stats.counters.late.rate": [(then, 6)],
    }


def test_sends_timestamped_values_to_carbon_at_their_own_time(start_metlog):
    carbon = Carbon()
    metlog = start_metlog(carbon=carbon)
    then = int(clock.now()) - 120
    lines = [f"late:6|c|T{then}", f"late:2|c|@0.5|T{then}", f"late:1|c|T{then - 60}", f"late:-5|g|#a:b|T{then}"]
    metlog.send(metlog.statsd, ["\n".join(lines)])

    def points():
        return {(path, int(at)): value for (path, at), value in carbon.last().items() if ".late" in path}

    until("carbon has every point", lambda: len(points()) == 5)
    all_stored(metlog)
    carbon.close()
    assert points() == {
        ("stats.counters.late.count", then): 10,
        ("stats.counters.late.rate", then): 10,
        ("stats.counters.late.count", then - 60): 1,
        ("stats.counters.late.rate", then - 60): 1,
        ("stats.gauges.late;a=b", then): -5,
    }


def test_names_that_differ_after_a_colon_are_two_series(start_metlog):
    metlog = start_metlog()
    lines = ["http.status:404:1|c"] * 3 + ["packed:404:1|c|#env:prod", "Cart::pay:7|ms"]
    metlog.send(metlog.statsd, [*lines, "pool.db:5432.idle:4|g", "pool.db:5432.busy:9|g|#env:prod"])
    expected = {"http.status_404": 3, "packed": 405, "Cart__pay": 7, "pool.db_5432.idle": 4, "pool.db_5432.busy": 9}

    def totals():
        rows = metlog.sql("select name, sum(coalesce(sum, value)) as n from metrics group by 1")
        return {row["name"]: row["n"] for row in rows}

    until("all are counted", lambda: totals() == expected)
    all_stored(metlog)


def test_a_gauge_with_tags_takes_changes(start_metlog):
    metlog = start_metlog()
    sent = {"open": ["+1"] * 7 + ["-1"] * 2, "jobs": ["333", "+4"], "temperature": ["20", "-5", "-5"]}
    lines = [f"{name}:{value}|g|#env:prod" for name, values in sent.items() for value in values]
    metlog.send(metlog.statsd, ["\n".join(lines)])
    latest = "select arg_max(value, timestamp) as value from metrics group by name order by name"
    until("the gauges", lambda: [row["value"] for row in metlog.sql(latest)] == [337, 5, -5])

    metlog.stop()
    metlog.start()
    metlog.send(metlog.statsd, ["open:-1|g|#env:prod"])
    until("the change", lambda: [row["value"] for row in metlog.sql(latest)] == [337, 4, -5])
    all_stored(metlog)
