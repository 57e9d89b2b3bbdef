"""A tag selects the same series and values in each layout of merged `metrics`.

Each fixture is the warehouse that `fill` leaves. In `metrics-by-time`, which has the format of 0.1.1, a name's rows are
in the order of time. In `metrics-by-series` they are sorted by series, and a directory lists these. To record another
layout, run this file with its binary and the archive's name.
"""

import random
import re
import socket
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import duckdb
import pyarrow.parquet
import pytest
from metlog_process import Metlog, free_port, until
from remote_write import api, url_of

NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'
TEN_O_CLOCK = 1_798_365_600
SERIES = [
    {"http.method": ["GET", "PUT"][n % 2], "route": f"/r{n // 4}"} | ({"zone": f"z{n % 3}"} if n % 4 > 1 else {})
    for n in range(48)
]
MINUTES = range(1, 120, 2)
VALUES = {
    "http_method": ["GET", "G.*", "GET|PUT"],
    "route": ["/r1", "/r1.*", "/r(2|11)", "/none"],
    "zone": ["z0", "z[12]", ".+", ""],
}


def increment(series, minute):
    return 1 + (7 * series + minute) % 11


def lines(minutes):
    for minute in minutes:
        for series, tags in enumerate(SERIES):
            section = ",".join(f"{key}:{value}" for key, value in tags.items())
            yield f"hits:{increment(series, minute)}|c|#{section}|T{TEN_O_CLOCK + 60 * minute}\n"


def start(binary, folder, name):
    (folder / name).mkdir()
    port = free_port()
    settings = {"listener": f'statsd_tcp = "127.0.0.1:{port}"\n', "warehouse": folder / "warehouse"}
    return Metlog(binary, folder / name, name=name, roll="1h", extra=NO_COMPACTOR, **settings), port


def send(metlog, port, minutes):
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall("".join(lines(minutes)).encode())
    until("the lines are received", lambda: metlog.ledger()["received"] == len(minutes) * len(SERIES))


def run(binary, folder, *arguments):
    done = subprocess.run([binary, *arguments, "--warehouse", folder / "warehouse"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def fill(binary, folder):
    for name, minutes in {"a": MINUTES[::2], "b": MINUTES[1::2]}.items():
        metlog, port = start(binary, folder, name)
        try:
            send(metlog, port, minutes)
            metlog.stop()
        finally:
            metlog.kill()
    run(binary, folder, "compact")


def accepts(matcher, labels):
    label, operator, value = matcher
    found = labels.get(label, "")
    is_match = bool(re.fullmatch(value, found)) if "~" in operator else found == value
    return is_match != operator.startswith("!")


def check(metlog, numbers, minutes, is_erased=lambda tags: False):
    for _ in range(8):
        labels = numbers.sample(sorted(VALUES), numbers.randint(1, 2))
        matchers = [(it, numbers.choice(["=", "=~", "=~", "!=", "!~"]), numbers.choice(VALUES[it])) for it in labels]
        expected = {}
        for series, tags in enumerate(SERIES):
            own = {key.replace(".", "_"): value for key, value in tags.items()}
            if all(accepts(matcher, own) for matcher in matchers) and not is_erased(tags):
                key = frozenset(own.items())
                expected[key] = expected.get(key, 0) + sum(increment(series, minute) for minute in minutes)

        selector = ",".join(f'{label}{operator}"{value}"' for label, operator, value in matchers)
        query = f"sum without (instance) (increase(hits{{{selector}}}[3h]))"
        result = api(url_of(metlog), "query", query=query, time=TEN_O_CLOCK + 150 * 60)["result"]
        found = {frozenset(it["metric"].items()): float(it["value"][1]) for it in result}
        assert found == pytest.approx(expected), query


def merged_objects(folder):
    return sorted(folder.glob("warehouse/**/metrics/dt=2026-12-27/hour=1[01]/*.parquet"))


def has_directory(path):
    return b"metlog.series" in (pyarrow.parquet.read_metadata(path).metadata or {})


@pytest.mark.parametrize("layout", ["metrics-by-time", "metrics-by-series"])
def test_matchers_find_the_same_in_each_layout_and_after_merging_and_erasing(binary, tmp_path, clock, layout):
    with tarfile.open(Path(__file__).parent / f"fixtures/{layout}.tar.xz") as archive:
        archive.extractall(tmp_path)
        clock.set(max(member.mtime for member in archive) + 60)
    assert any(map(has_directory, merged_objects(tmp_path))) == (layout == "metrics-by-series")
    numbers = random.Random(layout)
    later = range(2, 60, 2)
    metlog, port = start(binary, tmp_path, "new")
    try:
        check(metlog, numbers, MINUTES)

        send(metlog, port, later)
        check(metlog, numbers, [*MINUTES, *later])
        metlog.stop()

        run(binary, tmp_path, "compact")
        run(binary, tmp_path, "delete", "--table", "metrics", "--where", "tags['route'] = '/r10'", "--yes")
        run(binary, tmp_path, "verify")
        metlog.start()
        check(metlog, numbers, [*MINUTES, *later], lambda tags: tags["route"] == "/r10")
    finally:
        metlog.kill()

    # Other engines see an ordinary map.
    newest = max(filter(has_directory, merged_objects(tmp_path)), key=lambda path: path.stat().st_mtime)
    routes = duckdb.sql(f"select distinct tags['route'] from read_parquet('{newest}')").fetchall()
    assert {route for (route,) in routes} == {tags["route"] for tags in SERIES} - {"/r10"}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, tarfile.open(sys.argv[2], "w:xz") as archive:
        fill(sys.argv[1], Path(folder))
        archive.add(Path(folder) / "warehouse", "warehouse")
