"""The least and greatest value of OTLP's histograms: in each row, and in the readers of rows that lack them."""

import bisect
import itertools
import json
import random
import re

import clock
import pyarrow
import pyarrow.parquet
import pytest
import requests
from metlog_process import all_stored
from otlp_points import CUMULATIVE, DELTA, explicit, exponential, metric, send, with_otlp
from web_pages import links

BOUNDS = [-50, 0, 5, 10, 25, 100, 500, 2_500]
SCALE = 2
MINUTES = 12


def bucket_of(kind, value):
    """A range that holds the value's bucket."""
    if kind == "histogram":
        at = bisect.bisect_left(BOUNDS, value)
        return [-float("inf"), *BOUNDS, float("inf")][at : at + 2]
    base = 2 ** (2**-SCALE)
    return sorted([value / base, value * base])


def export(metlog, kind, name, minutes, temporality=CUMULATIVE):
    """Sends a point for each minute's values."""
    start = int(clock.now()) // 60 * 60 - 60 * (len(minutes) + 1) + 30
    for at in range(len(minutes)):
        first = at if temporality == DELTA else 0
        values = list(itertools.chain(*minutes[first : at + 1]))
        point, layout = (explicit, BOUNDS) if kind == "histogram" else (exponential, SCALE)
        sent = point(start + 60 * (at + 1), values, layout, start + 60 * first)
        send(metlog.otlp, metric(kind, name, [sent], "ms", temporality))


@pytest.mark.parametrize("kind", ["histogram", "exponentialHistogram"])
def test_each_row_has_extremes_that_enclose_its_values(start_metlog, kind):
    metlog, chance = with_otlp(start_metlog), random.Random(kind)
    series = {}
    for number, temporality in enumerate([CUMULATIVE] * 5 + [DELTA]):
        signs = chance.choice([[1], [-1], [1, 1, -1, 0]])
        sizes = chance.choices([0, 1, 2, 9], k=MINUTES)
        minutes = [[chance.choice(signs) * chance.lognormvariate(3, 2.5) for _ in range(size)] for size in sizes]
        series[f"took{number}"] = minutes, temporality
        export(metlog, kind, f"took{number}", minutes, temporality)

    for name, (minutes, temporality) in series.items():
        rows = metlog.sql(f"select min, max from metrics where name = '{name}' order by timestamp")
        seen = []
        for row, values in zip(rows, minutes, strict=True):
            if not values:
                assert (row.get("min"), row.get("max")) == (None, None)
                continue
            seen = values if temporality == DELTA else seen + values
            least, greatest = min(values), max(values)
            # Both are exact if these values set the series' record.
            assert max(bucket_of(kind, least)[0], min(seen)) <= row["min"] <= least
            assert greatest <= row["max"] <= min(bucket_of(kind, greatest)[1], max(seen))


def test_rows_without_extremes_are_read_by_their_buckets(start_metlog):
    """Earlier releases stored `min` and `max` only in the first row of a cumulative series."""
    source = with_otlp(start_metlog)
    export(source, "histogram", "took", [[20] * 5, [7] * 5, [400] * 5, [22] * 5])
    all_stored(source)
    metlog = with_otlp(start_metlog)
    for number, path in enumerate((source.folder / "warehouse/metrics").glob("*/*/*.parquet")):
        rows = pyarrow.parquet.ParquetFile(path).read()
        kept = [value if value == 20 else None for value in rows["max"].to_pylist()]
        for name in ("min", "max"):
            rows = rows.set_column(rows.column_names.index(name), name, pyarrow.array(kept, pyarrow.float64()))
        copy = metlog.folder / path.relative_to(source.folder).with_name(f"earlier-{number:012}.parquet")
        copy.parent.mkdir(parents=True, exist_ok=True)
        pyarrow.parquet.write_table(rows.replace_schema_metadata(), copy)
    metlog.stop()
    metlog.start()
    assert metlog.sql("select count(*) as n, min(min) as a, max(max) as b from metrics") == [{"n": 4, "a": 20, "b": 20}]

    # The sketch has the middle of the part of a bucket that lies within the reported range.
    least, greatest = pytest.approx((7 + 10) / 2, rel=0.01), pytest.approx((100 + 400) / 2, rel=0.01)
    for statistic, expected in [("min", least), ("max", greatest)]:
        page = metlog.get(f"/series?name=took&stat={statistic}").decode()
        whole_range = re.search(r'(?s)class="data ends".*?took[^<]*</th>.*?title="([^"]*)"', page)[1]
        assert float(whole_range) == expected
    report = metlog.get("/reports/slowest-names").decode()
    [slowest] = json.loads(metlog.get(dict(links(report))["JSON"]))
    assert slowest["max"] == greatest
    for since, (leaf, pick, expected) in itertools.product(
        ["-1h", "-9d"], [("lower", min, least), ("upper", max, greatest)]
    ):
        target = {"target": f"seriesByTag('name=stats.timers.took.{leaf}')", "from": since, "format": "json"}
        [line] = requests.get(f"http://127.0.0.1:{metlog.http}/render", target, timeout=60).json()
        assert pick(value for value, _ in line["datapoints"] if value is not None) == expected
