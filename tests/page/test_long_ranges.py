"""A long time range is judged whole, and each reader is told where that ends."""

import datetime
import json
import random

import requests
from traced_requests import PAST, Traffic, incidents, listed
from web_pages import text

HOUR = 3600


def seconds(time):
    return time and datetime.datetime.fromisoformat(time).timestamp()


def test_each_fault_of_a_day_is_listed_once_wherever_the_pieces_meet(start):
    chance = random.Random(1)
    seam = PAST // HOUR * HOUR - 7 * HOUR
    faults = {
        "across": (seam - 1500, seam + 1500),
        "before": (seam - 900, seam - 60),
        "after": (seam - 30, seam + 900),
        "slow-for-hours": (seam - 6 * HOUR, seam + 5 * HOUR),
        "dead-for-hours": (seam - 5 * HOUR, seam + HOUR),
        "lasting": (seam - 2 * HOUR, None),
    }
    for n in range(4):
        since = PAST - chance.randrange(HOUR, 20 * HOUR)
        faults[f"random-{n}"] = (since, since + chance.randrange(600, HOUR))
    metlog, traffic = start(), Traffic()
    for _ in traffic.requests(23 * HOUR, 20):
        for name, (since, until) in faults.items():
            is_bad = since <= traffic.at < (until or PAST)
            if name.startswith("slow"):
                traffic.span(name, "GET /", 900 if is_bad else 9)
            elif not (is_bad and name.startswith("dead")):
                traffic.span(name, "GET /", 9, fails=is_bad)
    traffic.send(metlog)

    day = f"from={PAST - 24 * HOUR}&to={PAST}"
    found = incidents(metlog, day)
    assert sorted(it["cause"] for it in found) == sorted(faults), [it["sentence"] for it in found]
    for it in found:
        since, until = faults[it["cause"]]
        assert abs(seconds(it["since"]) - since) <= 120, it["sentence"]
        assert abs(seconds(it["until"]) - until) <= 120 if until else it["until"] is None, it["sentence"]
    ends = [seconds(it["until"]) or PAST for it in found]
    assert ends == sorted(ends, reverse=True)
    page = listed(metlog, f"/incidents?{day}")
    assert all(f">{name}</a>" in page for name in faults)
    assert "across failed" in text(listed(metlog, f"/services?service=across&{day}"))
    in_sql = json.loads(metlog.get(f"/explore/export?format=json&sql=select+cause+from+:incidents&{day}"))
    assert sorted(row["cause"] for row in in_sql) == sorted(faults)


def test_each_reader_is_told_what_was_left_out(start):
    metlog, words = start(), "only the last 3 days"
    sql = "sql=select+cause+from+:incidents"
    for path in ["/api/incidents?", "/incidents?", "/overview?", "/services?service=web&", f"/explore?{sql}&"]:
        assert words in metlog.get(f"{path}from=-4d").decode(), path
    assert json.loads(metlog.get("/api/incidents?from=-3d"))["partial"] is None
    download = requests.get(f"http://127.0.0.1:{metlog.http}/explore/export?format=json&{sql}&from=-4d", timeout=60)
    assert download.status_code == 400 and words in download.text
