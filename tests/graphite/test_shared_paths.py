"""Series that share a path are combined, in the Graphite sink and in `/render`, as a plain model says."""

import json
import random
import statistics
import urllib.parse
from collections import Counter

import clock
import pytest
from metlog_process import Carbon, until

# A path's name and tags, and the series that have it.
SPELLINGS = {
    ("a", ";lang=c"): [("a", "|#lang:c"), ("a", "|#lang:c++"), ("a", "|#la$ng:c#")],
    ("a", ";lang=f"): [("a", "|#lang:f#")],
    ("b", ";x=1;y=a-b"): [("b", "|#x:1,y:a/b"), ("b", "|#x:1,$y:a-b")],
    ("c.d", ""): [("c.d", ""), ("c..d", "")],
}


def test_series_of_one_path_are_combined(start_metlog):
    chance = random.Random(0)
    # In the legacy namespace, the rate of this counter is named like the gauge.
    lines = ["gauges.e:2|c", "e:5|g"]
    expected = {"stats.gauges.e": 7}
    for (name, tags), series in SPELLINGS.items():
        values = {one: [chance.randint(1, 1000) for _ in range(chance.randint(1, 5))] for one in series}
        for (its_name, its_tags), numbers in values.items():
            lines += [f"{its_name}:{number}|{kind}{its_tags}" for number in numbers for kind in ["c", "g", "ms"]]
        pooled = [number for numbers in values.values() for number in numbers]
        expected[f"stats_counts.{name}{tags}"] = sum(pooled)
        expected[f"stats.gauges.{name}{tags}"] = sum(numbers[-1] for numbers in values.values())
        models = {"count": len, "sum": sum, "lower": min, "upper": max}
        models |= {"mean": statistics.mean, "std": statistics.pstdev}
        expected |= {f"stats.timers.{name}.{statistic}{tags}": model(pooled) for statistic, model in models.items()}
    carbon = Carbon()
    metlog = start_metlog(extra=f'[sink.graphite]\naddress = "127.0.0.1:{carbon.port}"\nlegacy_namespace = true\n')
    metlog.send(metlog.statsd, ["\n".join(lines)])
    until("carbon has every path", lambda: expected.keys() <= {path for path, _ in carbon.last()})
    points = carbon.last()
    carbon.close()
    end = min(at for path, at in points if path == "stats.gauges.e")
    assert {path: points[path, end] for path in expected} == pytest.approx(expected)

    for targets in [list(expected), ["seriesByTag('name=~stats')"]]:
        query = {"target": targets, "from": end - 1, "until": end, "format": "json"}
        found = json.loads(metlog.get(f"/render?{urllib.parse.urlencode(query, doseq=True)}"))
        rendered = {series["target"]: series["datapoints"][0][0] for series in found}
        assert len(rendered) == len(found)
        assert {path: rendered[path] for path in expected} == pytest.approx(expected)


def test_timestamped_gauges_of_one_path_add_their_latest_values(start_metlog):
    carbon = Carbon()
    metlog = start_metlog(carbon=carbon)
    then = int(clock.now()) - 120
    values = [(1, "c"), (10, "c++"), (100, "c")]
    metlog.send(metlog.statsd, ["\n".join(f"g:{value}|g|#lang:{lang}|T{then}" for value, lang in values)])
    assert until("carbon has it", lambda: carbon.last().get(("stats.gauges.g;lang=c", then))) == 110
    carbon.close()


def test_timestamped_values_add_up_across_segments_and_kills(start_metlog):
    chance = random.Random(0)
    carbon = Carbon()
    metlog = start_metlog(command="listen", carbon=carbon, roll="100ms")
    then = int(clock.now()) - 120
    counts = Counter()
    gauges = {}
    for step in range(1, 13):
        at = then + chance.randrange(2)
        lang = chance.choice(["c", "c++"])
        value = chance.randint(1, 1000)
        counts["stats.counters.n.count;lang=c", at] += value
        gauges[lang, at] = value
        metlog.send(metlog.statsd, [f"n:{value}|{kind}|#lang:{lang}|T{at}" for kind in "cg"])
        until("its segment is stored", lambda step=step: metlog.ledger()["stored"] == 2 * step)
        if step % 4 == 0:
            metlog.kill()
            metlog.start()
    expected = counts.copy()
    for (_, at), value in gauges.items():
        expected["stats.gauges.n;lang=c", at] += value
    until("carbon has the totals", lambda: carbon.last().items() >= expected.items())
    carbon.close()


def test_without_running_totals_the_points_add_up_to_the_count(start_metlog):
    carbon = Carbon()
    settings = f'[sink.graphite]\naddress = "127.0.0.1:{carbon.port}"\nrunning_totals = false\n'
    # With long windows, the aggregator still remembers the time.
    metlog = start_metlog(command="listen", extra=settings, roll="100ms", flush="60s")
    then = int(clock.now()) - 60
    for step, value in enumerate([1, 10, 100], 1):
        metlog.send(metlog.statsd, [f"n:{value}|c|T{then}"])
        until("its segment is stored", lambda step=step: metlog.ledger()["stored"] == step)

    def counts():
        return [float(line.split()[1]) for line in carbon.lines if line.startswith("stats.counters.n.count ")]

    until("carbon has three points", lambda: len(counts()) >= 3)
    assert sorted(counts()) == [1, 10, 100]
    carbon.close()
