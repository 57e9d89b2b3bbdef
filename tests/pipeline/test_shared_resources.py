"""Points and spans share their large resources in memory. Each row still has its own resource, hot or stored."""

import random
import struct
import urllib.request

import clock
import pyarrow.parquet
import pytest
from dense_requests import METRICS, TRACES, array, otlp, pair, text
from metlog_process import Carbon, all_stored, free_port, until
from remote_write import message

KEYS = "abcdefgh"
CONSTANTS = {"c": "constant", "cc": "constant"}


@pytest.fixture
def metlog(start_metlog):
    """Stores its rows only at a restart."""
    port = free_port()
    carbon = Carbon()
    fields = "[listener.fields]\n" + "".join(f'{key} = "{value}"\n' for key, value in CONSTANTS.items())
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n', roll="1h", extra=fields, carbon=carbon)
    metlog.otlp_port = port
    metlog.carbon = carbon
    yield metlog
    carbon.close()


def post(metlog, route, body):
    url = f"http://127.0.0.1:{metlog.otlp_port}{route.path}"
    urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": route.content_type}), timeout=60).close()


def attributes(number, pairs):
    return b"".join(pair(number, key.encode(), text(value.encode())) for key, value in pairs.items())


def random_pairs(chance, lengths):
    return {key: chance.choice("xyä") * chance.choice(lengths) for key in chance.sample(KEYS, chance.randrange(6))}


def stored_after_a_kill(metlog, table):
    metlog.kill()
    metlog.start()
    all_stored(metlog)
    objects = metlog.folder.glob(f"warehouse/{table}/*/*/*.parquet")
    return [row for path in objects for row in pyarrow.parquet.ParquetFile(path).read().to_pylist()]


def test_random_points_keep_their_tags_in_order(metlog):
    chance = random.Random(1)
    resources = [random_pairs(chance, [1, 400, 3_000]) for _ in range(12)]
    expected = []
    for _ in range(6):
        groups = []
        for resource in chance.choices(resources, k=8):
            points = []
            for _ in range(chance.randint(1, 9)):
                own = random_pairs(chance, [1, 2])
                points.append(message(1, b"\x21", struct.pack("<d", len(expected)), attributes(7, own)))
                renamed = {f"{key}#2" if key in own else key: value for key, value in resource.items()}
                expected.append(sorted((CONSTANTS | own | renamed).items()))
            groups.append(otlp(message(2, message(1, b"m"), message(5, *points)), attributes(1, resource)))
        post(metlog, METRICS, b"".join(groups))
    # A replay puts this value into one batch with the points, from which the Graphite sink must pick it.
    metlog.send(metlog.statsd, [f"dated:7|g|T{int(clock.now())}"])
    until(
        "all rows are visible",
        lambda: len(metlog.sql("select 1 from metrics where name in ('m', 'dated')")) > len(expected),
    )

    hot = metlog.sql("select tags from metrics where name = 'm' order by value")
    assert [list(row["tags"].items()) for row in hot] == expected
    for key in KEYS:
        found = metlog.sql(f"select value from metrics where name = 'm' and tags['{key}'] like 'x%' order by value")
        wanted = [number for number, tags in enumerate(expected) if dict(tags).get(key, "").startswith("x")]
        assert [row["value"] for row in found] == wanted, key
    stored = [row for row in stored_after_a_kill(metlog, "metrics") if row["name"] == "m"]
    assert [row["tags"] for row in sorted(stored, key=lambda row: row["value"])] == expected
    until("Graphite has the dated value", lambda: any("dated" in str(line) for line in list(metlog.carbon.lines)))


def test_random_spans_keep_the_lists_of_their_resource(metlog):
    chance = random.Random(1)
    expected = {}
    for _ in range(6):
        groups = []
        for _ in range(12):
            lists = [array(text(b"x" * chance.choice([1, 3_000])), 2) for _ in range(chance.randrange(3))]
            spans = []
            for _ in range(chance.randint(1, 9)):
                span_id = (len(expected) + 1).to_bytes(8, "big")
                start = struct.pack("<Q", clock.now_ns() - chance.randrange(10**9))
                spans.append(message(2, message(1, b"t" * 16), message(2, span_id), b"\x39", start))
                expected[span_id.hex()] = lists
            resource = b"".join(pair(1, b"list%d" % at, value) for at, value in enumerate(lists))
            groups.append(otlp(b"".join(spans), resource))
        post(metlog, TRACES, b"".join(groups))
    until("all rows are visible", lambda: len(metlog.sql("select 1 from spans")) == len(expected))

    hot = metlog.sql("select span_id, resource_nested from spans")
    assert {row["span_id"]: [bytes.fromhex(value) for value in row["resource_nested"]] for row in hot} == expected
    assert {row["span_id"]: row["resource_nested"] for row in stored_after_a_kill(metlog, "spans")} == expected
