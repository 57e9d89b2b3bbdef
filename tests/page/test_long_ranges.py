"""A long time range is judged whole."""

import datetime
import json
import random

from metlog_process import free_port
from remote_write import series, write
from traced_requests import PAST, Traffic, incidents, listed
from web_pages import text

HOUR, DAY = 3600, 86400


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


def test_a_fault_of_any_source_is_listed_however_old(start):
    port = free_port()
    metlog = start(listener=f'http = "127.0.0.1:{port}"\n')
    # Both services run for ten hours, which is more than two pieces, and fail for one of them.
    began = {"traced": PAST - 20 * DAY, "scraped": PAST - 5 * DAY}
    traffic = Traffic(began["traced"] + 3 * HOUR)
    for _ in traffic.requests(10 * HOUR, 20):
        traffic.span("traced", "GET /", 9, fails=0 <= traffic.at - began["traced"] < HOUR)
    traffic.send(metlog)
    scrapes = range(began["scraped"] - 7 * HOUR, began["scraped"] + 3 * HOUR, 30)
    failed = [min(max(at - began["scraped"], 0), HOUR) for at in scrapes]
    served = [at - scrapes[0] - count for at, count in zip(scrapes, failed, strict=True)]
    for code, counts in [("200", served), ("500", failed)]:
        samples = list(zip(scrapes, counts, strict=True))
        write(port, series("http_request_duration_seconds_count", samples, job="scraped", instance="a", code=code))

    month = f"from={PAST - 30 * DAY}&to={PAST}"
    failures = [it for it in incidents(metlog, month) if it["affected"][0]["symptom"] == "failing"]
    assert [it["cause"] for it in failures] == ["scraped", "traced"]
    for it in failures:
        assert abs(seconds(it["since"]) - began[it["cause"]]) <= 120, it["sentence"]
        assert abs(seconds(it["until"]) - began[it["cause"]] - HOUR) <= 120, it["sentence"]
    in_sql = json.loads(metlog.get(f"/explore/export?format=json&sql=select+cause+from+:incidents&{month}"))
    assert {row["cause"] for row in in_sql} == set(began)
