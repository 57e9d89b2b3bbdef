"""How many queries a page runs, and how large it gets."""

import collections
import json
import random
import re
import time
import urllib.parse

import clock
import pytest
import requests
from metlog_process import all_stored, free_port
from remote_write import series, write
from traced_requests import CLIENT, CONSUMER, PRODUCER, Traffic
from web_pages import card, links, text

HOUR, DAY = 3600, 86400
EXTRACT = 'extract="took <took:number> ms"'

# The chart of an alert's past stops at a time limit. The queries that were running then are counted twice.
CUT_SHORT = re.compile(r"Only the last (?P<done>\d+) of (?P<wanted>\d+) evaluations")
UNFINISHED_MAX = 2


@pytest.fixture
def metlog(start):
    port = free_port()
    server = start(listener=f'http = "127.0.0.1:{port}"\n', extra='[warehouse]\ncompactor = "none"\n')
    server.intake = port
    return server


def post(metlog, messages):
    for first in range(0, len(messages), 200):
        body = "\n".join(json.dumps({"logger": "shop", "type": "log"} | it) for it in messages[first : first + 200])
        requests.post(f"http://127.0.0.1:{metlog.intake}/api/messages", body, timeout=60).raise_for_status()


def iso(seconds):
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def load(metlog, path):
    """A page, and the number of its queries, with those that a slow machine had no time for."""

    def total():
        return int(re.search(r"^metlog_queries_total (\d+)", metlog.get("/metrics").decode(), re.M)[1])

    before = total()
    page = requests.get(f"http://127.0.0.1:{metlog.http}{path}", timeout=300).text
    cut = CUT_SHORT.search(page)
    return page, total() - before + (int(cut["wanted"]) - int(cut["done"]) if cut else 0)


def runs_at_most(metlog, path, most):
    """A first load fills caches, and the server's own search for incidents may run beside any load."""
    loads = (load(metlog, path) for _ in range(3))
    return any(count - (UNFINISHED_MAX if CUT_SHORT.search(page) else 0) <= most for page, count in loads)


def test_no_page_runs_more_queries_for_a_longer_range(metlog):
    now = int(clock.now())
    traffic = Traffic(now)
    times = range(now - 7 * DAY + 60, now, 5 * HOUR)
    for traffic.at in times:
        root = traffic.span("web", "GET /", 9)
        traffic.span("web", "GET", 5, root, CLIENT, about={"server.address": "pay.example"})
        traffic.span("mail", "take", 2, traffic.span("web", "put", 1, root, PRODUCER), CONSUMER, after_ms=3)
    traffic.send(metlog)
    request = {"payload": "KeyError: 1", "fields": {"status": "200", "method": "GET", "exception.type": "KeyError"}}
    post(metlog, [request | {"timestamp": iso(at)} for at in times])
    counts = [(at + late, n) for n, at in enumerate(times) for late in [0, 30]]
    write(metlog.intake, series("http_request_duration_seconds_count", counts, job="cart", instance="a"))
    all_stored(metlog)

    # Follow one link to each page, so that a new page is tested too. Reports, and traces, count as one page.
    def kind(address):
        path, _, query = address.partition("?")
        return re.sub(r"^(/reports|/traces)/[^/]{9,}.*", r"\1/one", path), "service=" in query and path == "/services"

    # Traces are searched in at most four ever longer stretches, which three days already have.
    found = {kind("/"): "/"}
    waiting = ["/"]
    grown = []
    while waiting:
        path, _, query = waiting.pop().partition("?")
        others = [it for it in urllib.parse.parse_qsl(query) if it[0] not in ["from", "to"]]
        short, long = (f"{path}?{urllib.parse.urlencode([*others, ('from', since)])}" for since in ["-3d", "-7d"])
        page, most = load(metlog, short)
        if not runs_at_most(metlog, long, most):
            grown.append((path, most, load(metlog, long)[1]))
        for _, target in links(page):
            target = target.partition("#")[0]
            if target.startswith("/") and "/export" not in target and kind(target) not in found:
                found[kind(target)] = target
                waiting.append(target)

    assert grown == []
    pages = {"/incidents", "/services", "/messages", "/traces", "/traces/map", "/exceptions", "/series", "/explore"}
    assert {(page, False) for page in pages} | {("/services", True)} <= set(found)


def test_a_nearly_empty_week_takes_the_queries_of_an_hour(metlog):
    post(metlog, [{"payload": "hello"}])
    for path in ["/overview", "/incidents"]:
        load(metlog, path)
        most = load(metlog, path)[1]
        assert all(runs_at_most(metlog, f"{path}?from={since}", most) for since in ["-7d", "-400d"]), path


def facets(page):
    """The listed values of each facet, with their counts."""
    assert 'class="fault"' not in page, text(page)
    found = page.partition('id="fields"')[2].split("<summary>")[1:]
    return {
        text(it).split()[0]: re.findall(r'class="value">(.*?)</span><span class="count">(.*?)<', it) for it in found
    }


def most_frequent(values):
    counts = sorted(collections.Counter(values).items(), key=lambda it: (-it[1], it[0]))
    return [(value, f"{count:,}") for value, count in counts[:10]]


def test_logs_finds_its_rows_and_all_counts_with_two_queries(metlog):
    chance = random.Random(1)
    took = [chance.randrange(30) for _ in range(400)]
    messages = [
        {"payload": f"job{n} took {ms} ms", "timestamp": iso(clock.now() - 900 + n), "type": chance.choice("abc")}
        | {"tokens": chance.sample("xyz", chance.randrange(3)), "fields": {"plan": chance.choice(["free", "pro"])}}
        for n, ms in enumerate(took)
    ]
    post(metlog, messages)

    for search, wanted in [
        (f"{EXTRACT} fields.took>9", [it for it, ms in zip(messages, took, strict=True) if ms > 9]),
        (f"{EXTRACT} type=a", [it for it in messages if it["type"] == "a"]),
    ]:
        path = "/messages?" + urllib.parse.urlencode({"filter": search})
        assert runs_at_most(metlog, path, 2)
        page, _ = load(metlog, path)
        shown = facets(page)
        assert shown["type"] == most_frequent(it["type"] for it in wanted)
        assert shown["token"] == most_frequent(token for it in wanted for token in it["tokens"])
        assert shown["plan"] == most_frequent(it["fields"]["plan"] for it in wanted)
        assert shown["took"] == most_frequent(it["payload"].split()[2] for it in wanted)
        assert shown["service"] == [("shop", str(len(wanted)))] and f"{len(wanted)} messages" in page
        assert re.findall(r"job\d+", card(metlog, path, "rows")) == [
            it["payload"].split()[0] for it in wanted[:-101:-1]
        ]


def test_long_values_are_left_out_of_the_sidebar_and_their_rows_stay_whole(metlog):
    now = clock.now()
    messages = [
        {"payload": f"job{n:03} {'and ' * 300 * (n % 2)}took {n % 3} ms", "timestamp": iso(now - 900 + n // 7)}
        | {"fields": {"plan": "pro", "body": f"{n:09} " * 2_000, "mixed": "é" * (256 + n % 2)}}
        for n in range(250)
    ]
    post(metlog, messages)
    post(metlog, [{"payload": "job999", "fields": {"dump": "\x01<" * 10**6}, "timestamp": iso(now - 60)}])

    path = "/messages?" + urllib.parse.urlencode({"filter": EXTRACT})
    page, _ = load(metlog, path)
    shown = facets(page)
    assert (shown["plan"], shown["body"], shown["dump"]) == ([("pro", "250")], [], [])
    assert shown["mixed"] == [("é" * 60 + "…", "125")]
    assert shown["took"] == most_frequent(str(n % 3) for n in range(250))
    assert len(page) < 300_000

    listed = []
    for skip in [0, 100, 200]:
        rows = card(metlog, f"{path}&skip={skip}", "rows")
        listed += re.findall(r"job\d+", rows)
        first = next(target for _, target in links(rows) if target.startswith("/messages/row"))
        assert listed[skip] in card(metlog, first, "message")
    assert sorted(listed) == [f"job{n:03}" for n in [*range(250), 999]]


def test_fewer_of_very_wide_messages_are_sampled(metlog):
    fields = {f"f{n:03}": "v" for n in range(1_000)}
    post(metlog, [{"payload": "wide", "timestamp": iso(clock.now() - 900 + n), "fields": fields} for n in range(650)])

    page, _ = load(metlog, "/messages?columns=fields")
    assert facets(page)["f000"] == [("v", "640+")] and facets(page)["service"] == [("shop", "650")]
    assert all(words in text(page) for words in ["the newest 640 messages", "940 more", "950 more"])
    assert len(page) < 500_000
