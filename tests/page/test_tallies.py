"""Pages show the same numbers whether rows are hot, are answered from stored tallies, or were stored without any.

The fixture is the warehouse that `send` leaves with 19ea3aed, whose indexes have no tally. To make it again, run this
file with that binary and the archive's name.
"""

import html
import itertools
import json
import random
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import urllib.request
from datetime import UTC, datetime
from pathlib import Path

import pytest
from metlog_process import Metlog, free_port
from web_pages import card, chart, rows, send_otlp

FIXTURE = Path(__file__).parents[1] / "warehouse/fixtures/19ea3aed.tar.xz"
TEN_O_CLOCK = 1_798_365_600
REQUESTS_A_SECOND = 8
DEPLOY_SECOND = 24 * 60
END_SECOND = 30 * 60
SERVER, CLIENT = 2, 3
# The second range divides minutes, so the rows at its ends have to be read.
RANGES = ["from=2026-12-27T09:00:00Z&to=2026-12-27T10:30:00Z", "from=2026-12-27T10:10:20Z&to=2026-12-27T10:28:40Z"]
PAGES = ["/?", "/services?", "/services?service=api&", "/messages?", "/traces?"]
ALL_PATHS = [page + times for page in PAGES for times in RANGES]
FEW_PATHS = [page + times for page, times in zip(PAGES, itertools.cycle(RANGES))]


def attributes(values):
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]


def span(request, nth, kind, ms, about, has_failed=False):
    """The nth span of a request, which is a child of the one before."""
    start = TEN_O_CLOCK * 10**9 + request * 10**9 // REQUESTS_A_SECOND + nth * 1_000
    return {
        "traceId": f"{request + 1:032x}",
        "spanId": f"{nth + 1:016x}",
        "parentSpanId": f"{nth:016x}" if nth else "",
        "name": "GET",
        "kind": kind,
        "startTimeUnixNano": str(start),
        "endTimeUnixNano": str(start + round(ms * 10**6)),
        "attributes": attributes(about),
        "status": {"code": 2 if has_failed else 0},
    }


def traffic(minute):
    """A minute of spans and messages. `api` calls `stock`, and that Redis. Half of its version 2's requests fail."""
    chance = random.Random(minute)
    version = "1" if minute * 60 < DEPLOY_SECOND else "2"
    of_api, of_stock, messages = [], [], []
    for request in range(minute * 60 * REQUESTS_A_SECOND, (minute + 1) * 60 * REQUESTS_A_SECOND):
        has_failed = version == "2" and request % 2 == 0
        ms = chance.randrange(40, 50) * (10 if has_failed else 1)
        of_api.append(span(request, 0, SERVER, ms, {"network.peer.port": str(30_000 + request)}, has_failed))
        of_api.append(span(request, 1, CLIENT, 20, {"url.full": f"http://10.0.0.7:8080/items/{request}"}))
        of_stock.append(span(request, 2, SERVER, 18, {}))
        of_stock.append(span(request, 3, CLIENT, 1, {"db.system": "redis"}))
        time = datetime.fromtimestamp(TEN_O_CLOCK + request / REQUESTS_A_SECOND, UTC)
        line = {"type": "log", "timestamp": time.isoformat(), "payload": "done"}
        severity = 3 if has_failed else 6
        messages.append(line | {"logger": "api", "severity": severity, "fields": {"service.version": version}})
        access = {"status": "502" if has_failed else "200", "method": "GET", "duration_ms": str(ms + 1)}
        messages.append(line | {"logger": "nginx", "fields": access})
    resources = [
        {"resource": {"attributes": attributes(names)}, "scopeSpans": [{"spans": spans}]}
        for names, spans in [
            ({"service.name": "api", "service.version": version}, of_api),
            ({"service.name": "stock"}, of_stock),
        ]
    ]
    return resources, messages


def start(binary, folder, **options):
    Path(folder).mkdir(exist_ok=True)
    otlp, http = free_port(), free_port()
    listener = f'otlp_http = "127.0.0.1:{otlp}"\nhttp = "127.0.0.1:{http}"\n'
    metlog = Metlog(binary, folder, roll="1h", listener=listener, extra='[warehouse]\ncompactor = "none"\n', **options)
    metlog.otlp = otlp
    metlog.intake = http
    return metlog


def send(metlog, segments=1):
    """Sends all traffic. Each segment but the last is stored."""
    minutes = END_SECOND // 60
    for minute in range(minutes):
        if minute > 0 and minute % (minutes // segments) == 0:
            metlog.stop()
            metlog.start()
        resources, messages = traffic(minute)
        send_otlp(metlog, "traces", {"resourceSpans": resources})
        body = "\n".join(map(json.dumps, messages)).encode()
        urllib.request.urlopen(f"http://127.0.0.1:{metlog.intake}/api/messages", body, timeout=60).close()


def numbers(metlog, paths):
    """For each page, the rows of its tables and the data of its charts."""
    found = {}
    for path in paths:
        page = metlog.get(path).decode()
        assert "could not be loaded" not in page, path
        tables = [rows("<tbody>" + table) for table in page.split("<tbody>")[1:]]
        charts = [rounded(html.unescape(chart)) for chart in re.findall(r'data-chart="([^"]*)"', page)]
        found[path] = tables, charts
    return found


def rounded(chart):
    """The last digits of a sum depend on the order of its terms."""
    return json.loads(chart, parse_float=lambda text: round(float(text), 6))


def count_with_tallies(warehouse):
    """The number of objects that have a tally, for messages and for spans."""
    objects = [warehouse.glob(f"{table}/*/*/*.parquet") for table in ["messages", "spans"]]
    return [sum(b'"tally":' in path.read_bytes() for path in paths) for paths in objects]


@pytest.mark.parametrize("paths", [FEW_PATHS, pytest.param(ALL_PATHS, marks=pytest.mark.full)], ids=["few", "many"])
def test_pages_are_the_same_with_and_without_tallies(binary, tmp_path, paths):
    metlog = start(binary, tmp_path / "hot")
    try:
        send(metlog)
        expected = numbers(metlog, paths)
        api, nginx, stock = rows(card(metlog, f"/?{RANGES[0]}", "services"))
        assert re.match(r"api failing slow since 10:24 50 % usually 0 % 4\d\d ms usually 4\d.* 960 usually 0", api), api
        assert re.match(r"nginx failing slow since 10:24 50 % usually 0 % 4\d\d ms", nginx), nginx
        assert stock.startswith("stock 0 % usually 0 % 18 ms usually 18 ms 8 /s"), stock
        # The host that `api` calls is no dependency, since `stock` answers there.
        (dependency,) = expected[f"/?{RANGES[0]}"][0][1]
        assert dependency.startswith("Redis cache 0 % usually 0 % 1 ms usually 1 ms 8 /s"), dependency

        metlog.kill()

        # Tallies are used only in scans of eight objects or more, or of large ones.
        metlog = start(binary, tmp_path / "stored")
        send(metlog, segments=10)
        assert count_with_tallies(tmp_path / "stored/warehouse") == [9, 9]
        assert numbers(metlog, paths) == expected
        metlog.stop()
        subprocess.run([binary, "compact", "--config", metlog.config], check=True, capture_output=True)
        metlog.start()
        assert numbers(metlog, paths) == expected
        week = "/traces?from=2026-12-21T00:00:00Z&to=2026-12-28T00:00:00Z"
        requests = END_SECOND * REQUESTS_A_SECOND
        failed = (END_SECOND - DEPLOY_SECOND) * REQUESTS_A_SECOND // 2
        assert list(map(sum, chart(card(metlog, week, "matching-spans"))["values"])) == [4 * requests, failed]
        slow = chart(card(metlog, f"{week}&tracemin=400ms&zone=Asia/Kolkata", "matching-traces"))
        assert list(map(sum, slow["values"])) == [failed, failed]
        metlog.stop()

        with tarfile.open(FIXTURE) as archive:
            archive.extractall(tmp_path / "earlier")
        assert count_with_tallies(tmp_path / "earlier/warehouse") == [0, 0]
        metlog = start(binary, tmp_path / "earlier", name="later")
        assert numbers(metlog, paths) == expected
    finally:
        metlog.kill()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory, tarfile.open(sys.argv[2], "w:xz") as fixture:
        earlier = start(sys.argv[1], directory)
        try:
            send(earlier)
        finally:
            earlier.stop()
        shutil.rmtree(Path(directory) / "warehouse/listeners")
        fixture.add(Path(directory) / "warehouse", "warehouse")
