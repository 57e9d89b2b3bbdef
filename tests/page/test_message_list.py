"""The list of messages: one search gives the same rows wherever it is shown, in any order of any column."""

import html
import json
import random
import re
import urllib.parse
from types import SimpleNamespace

import pytest
import requests
from metlog_process import free_port, until
from saved_reports import dashboard, minutes_ago, save
from searches import downloaded, follow_live
from web_pages import PostedForm, card, links, resource, send_otlp, text

SEVERITIES = {"error": 17, "warning": 13, "info": 9}
TRACEBACK = 'Traceback (most recent call last):\n  File "/app/cart.py", line {}, in {}\n    f()\nKeyError: 1'
TERMS = {
    "timeout": lambda it: it.word.lower() == "timeout",
    "-PAID": lambda it: it.word != "paid",
    "status:5xx": lambda it: it.status >= 500,
    "-status:2xx": lambda it: it.status >= 300,
    "severity<=warning": lambda it: it.severity != "info",
    "ms>50": lambda it: isinstance(it.ms, int | float) and it.ms > 50,
    "user.id:(u1 OR u2)": lambda it: it.user in ["u1", "u2"],
    "service=shop": lambda it: it.service == "shop",
}


@pytest.fixture
def metlog(start_metlog):
    port = free_port()
    server = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    server.otlp = port
    return server


def generate(count):
    chance = random.Random(1)
    start = minutes_ago(3)
    return [
        SimpleNamespace(
            name=f"job{n}",
            micros=start * 10**6 + n * 1_001,
            service=chance.choice(["shop", "mail"]),
            severity=chance.choice(list(SEVERITIES)),
            word=chance.choice(["timeout", "Timeout", "paid", "<b>é"]),
            status=chance.choice([200, 204, 404, 500, 503]),
            ms=chance.choice([None, "slow", 2.5, *[chance.randrange(-20, 10**digits) for digits in range(1, 6)]]),
            user=f"u{chance.randrange(7)}",
            stack=None,
        )
        for n in range(count)
    ]


def send(metlog, events):
    def record(it):
        fields = {"http.response.status_code": it.status, "ms": it.ms, "user.id": it.user, "stack": it.stack}
        given = {key: str(value) for key, value in fields.items() if value is not None}
        return {
            "timeUnixNano": str(it.micros * 1_000),
            "severityNumber": SEVERITIES[it.severity],
            "body": {"stringValue": f"{it.name} {it.word}"},
            "attributes": [{"key": key, "value": {"stringValue": value}} for key, value in given.items()],
        }

    before = metlog.one("select count(*) from messages")
    logs = [{"resource": resource(it.service), "scopeLogs": [{"logRecords": [record(it)]}]} for it in events]
    send_otlp(metlog, "logs", {"resourceLogs": logs})
    until("the messages", lambda: metlog.one("select count(*) from messages") == before + len(events))


def address(path, **parameters):
    return f"{path}?{urllib.parse.urlencode(parameters)}"


def listed(markup):
    """The markup of each row, without the parameters of its link that depend on the page."""
    assert 'class="fault"' not in markup, text(markup)
    found = re.findall(r"<tr\b.*?</tr>", markup.partition("<tbody>")[2].split("</tbody>")[0])
    return [re.sub(r'href="[^"]*?(at=\d+&amp;id=\w+)[^"]*"', r"\1", row) for row in found]


def names(rows):
    return [re.search(r"job\d+", row)[0] for row in rows]


def saved(metlog, form, **changes):
    fields = dict(PostedForm(metlog.get(form).decode()).fields)
    return save(metlog, form, fields | changes)


def in_a_panel(metlog, page, title):
    form = dict(links(metlog.get(dict(links(page))["Save as report"]).decode()))["Newest messages"]
    board = dashboard(metlog, saved(metlog, form, title=title).split("?")[0])
    return listed(card(metlog, board, title))


def shown_live(metlog, path, tail, sent):
    lines = []
    for line in tail.iter_lines(chunk_size=None):
        counts = json.loads(line).get("live")
        if counts is None:
            lines.append(line)
        elif counts["received"] == sent:
            break
    tail.close()
    return listed(requests.post(f"http://127.0.0.1:{metlog.http}{path}", b"\n".join(lines), timeout=60).text)[::-1]


def test_a_search_gives_the_same_rows_everywhere(metlog):
    events = generate(90)
    chance = random.Random(2)
    shuffled = chance.sample(list(TERMS), len(TERMS))
    searches = [["status:5xx"], *zip(shuffled[::2], shuffled[1::2], strict=True)]
    paths = [address("/messages", filter=" ".join(terms), typed="messages") for terms in searches]
    live = [dict(links(metlog.get(path).decode()))["Live"] for path in paths]
    tails = [follow_live(metlog, path) for path in live]
    send(metlog, events)

    counts = {}
    for at, terms in enumerate(searches):
        expected = [it for it in reversed(events) if all(TERMS[term](it) for term in terms)]
        page = metlog.get(paths[at]).decode()
        rows = listed(card(metlog, paths[at], "rows"))
        assert names(rows) == [it.name for it in expected], terms
        assert ["server-error" in row for row in rows] == [it.status >= 500 for it in expected], terms
        assert shown_live(metlog, live[at], tails[at], len(events)) == rows, terms
        assert in_a_panel(metlog, page, f"list{at}") == rows, terms
        found = [(row["payload"].split()[0], row["severity"]) for row in downloaded(metlog, page)]
        assert found == [(it.name, it.severity) for it in expected], terms
        saved(metlog, dict(links(page))["Alert on this"], title=f"alert{at}", **{"alert.window": "30m"})
        assert expected, terms
        counts[f"alert{at}"] = [len(expected)]

    def values():
        rules = json.loads(metlog.get("/api/alerts"))["rules"]
        return {
            rule["title"]: [alert["value"] for alert in rule["alerts"]] for rule in rules if rule["title"] in counts
        }

    until("each alert has the count of its search", lambda: values() == counts)


def test_a_heading_sorts_the_whole_range_and_its_panel_and_its_file(metlog):
    events = generate(230)
    send(metlog, events)
    newest = events[::-1]
    numbers = [it for it in newest if isinstance(it.ms, int | float)]
    rest = [it for it in newest if it.ms == "slow"] + [it for it in newest if it.ms is None]
    clicks = [
        ("ms", sorted(numbers, key=lambda it: -it.ms) + rest),
        ("ms", sorted(numbers, key=lambda it: it.ms) + rest),
        ("severity", sorted(newest, key=lambda it: -SEVERITIES[it.severity])),
        ("service", sorted(newest, key=lambda it: it.service)),
        ("message", sorted(newest, key=lambda it: f"{it.name} {it.word}".lower())),
        ("time", newest),
        ("time", events),
    ]
    path = address("/messages", columns="severity,service,fields.ms,payload")
    for at, (heading, expected) in enumerate(clicks):
        path = dict(links(card(metlog, path, "rows").split("</thead>")[0]))[heading]
        found = []
        following = [path]
        while following:
            markup = card(metlog, following[0], "rows")
            found += names(listed(markup))
            following = [target for label, target in links(markup) if label.endswith("→")]
        assert found == [it.name for it in expected], path
        page = metlog.get(path).decode()
        assert names(row["payload"] for row in downloaded(metlog, page)) == found, path
        assert names(in_a_panel(metlog, page, f"list{at}")) == found[:100], path


def test_an_exception_says_how_many_users_it_hit_and_its_logs_are_a_search(metlog):
    events = generate(40)
    for n, it in enumerate(events):
        # One bug on two lines, and another one whose name is the same.
        it.stack = TRACEBACK.format(*[(17, "pay"), (21, "pay"), (17, "refund")][n % 3])
        it.service, it.severity, it.user = "shop", "error", f"u{n % 18}"
    send(metlog, events)
    expected = [it for it in reversed(events) if "in pay" in it.stack]

    pages = {target for _, target in links(metlog.get("/exceptions").decode()) if "/exceptions/one" in target}
    [one] = [page for page in (metlog.get(path).decode() for path in pages) if "<b>pay</b>" in page]
    assert f"messages {len(expected)} users 12 " in text(one)
    logs = dict(links(one))["Show logs"]
    assert names(listed(card(metlog, logs, "rows"))) == [it.name for it in expected]
    assert "user.id 12 " in text(card(metlog, logs, "fields"))
    assert len(downloaded(metlog, metlog.get(logs).decode())) == len(expected)


def test_a_condition_in_sql_narrows_every_part_of_the_page(metlog):
    events = generate(40)
    send(metlog, events)
    expected = [it.name for it in reversed(events) if it.severity == "error" and it.service == "shop"]

    path = address("/messages", where="severity = 3 and timestamp >= :from", filter="service=shop")
    page = metlog.get(path).decode()
    assert names(listed(card(metlog, path, "rows"))) == expected
    assert names(row["payload"] for row in downloaded(metlog, page)) == expected
    assert f"{len(expected)} messages" in card(metlog, path, "over-time")
    assert not {"Live", "Alert on this", "patterns", "top list"} & set(dict(links(page))), "they would drop it"


def test_each_line_of_a_busy_second_opens_among_its_neighbours(metlog):
    events = generate(2_500)
    for it in events[5:-5]:
        it.micros = events[5].micros
    send(metlog, events)
    newest = [it.name for it in reversed(events)]

    for skip in [0, 95, 1_099, 1_500, 2_400, 2_490, 2_499]:
        rows = card(metlog, address("/messages", skip=skip), "rows")
        permalink = next(target for _, target in links(rows) if target.startswith("/messages/row"))
        context = listed(card(metlog, f"{permalink}&context=all", "context"))
        assert names(context) == newest[max(skip - 10, 0) : skip + 11], skip
        assert names(row for row in context if row.startswith('<tr class="this')) == [newest[skip]]
        # A link may name a line by its time and ID alone.
        for path in [permalink, re.sub(r"&received=\d+", "", permalink)]:
            assert names([card(metlog, path, "message")]) == [newest[skip]], path


def test_live_rows_refuse_what_is_no_message(metlog):
    for body in ["{", '{"payload": "only"}', "[1]"]:
        response = requests.post(f"http://127.0.0.1:{metlog.http}/live", body, timeout=60)
        assert (response.status_code, "not lines of /api/tail" in response.text) == (400, True), body


def test_a_selected_part_is_a_column_a_filter_a_measure_and_a_group(metlog):
    chance = random.Random(3)
    events = generate(60)
    for it in events:
        it.took = chance.choice([None, *[chance.randrange(10**digits) for digits in range(1, 5)]])
        it.route = chance.choice(["/cart", "/pay"])
        it.word = "started" if it.took is None else f"for {it.route} took {it.took} ms"
    timed = [it for it in reversed(events) if it.took is not None]
    slow = [it for it in timed if it.took > 100]

    def named(path, **selection):
        return json.loads(metlog.get(f"/messages/extract?{path.partition('?')[2]}&{urllib.parse.urlencode(selection)}"))

    def search(path):
        return urllib.parse.parse_qs(path.partition("?")[2])["filter"][0]

    path = named("/messages", name="took_ms", before="job1 for /pay took", part=" 12", after=" ms")
    path = named(path, name="route", before="job1 for ", part="/pay", after=" took 12 ms")
    filtered = address("/messages", filter=f"{search(path)} took_ms>0.1s", typed="messages")
    live = dict(links(metlog.get(filtered).decode()))["Live"]
    tail = follow_live(metlog, live)
    send(metlog, events)

    by_time = dict(links(card(metlog, path, "rows")))["took_ms"]
    slowest = [(it.name, str(it.took), it.route) for it in sorted(timed, key=lambda it: -it.took)]
    rows = listed(card(metlog, by_time, "rows"))
    shown = [(names([row])[0], *re.findall(r'<td class="value">([^<]*)</td>', row)[-2:]) for row in rows]
    assert shown[: len(timed)] == slowest
    page = metlog.get(by_time).decode()
    assert in_a_panel(metlog, page, "slowest") == rows
    file = [(row["payload"].split()[0], row["fields.took_ms"], row["fields.route"]) for row in downloaded(metlog, page)]
    assert file[: len(timed)] == slowest
    assert f"/cart {sum(it.route == '/cart' for it in timed)} " in text(card(metlog, path, "fields"))
    assert names(listed(card(metlog, filtered, "rows"))) == [it.name for it in slow]
    assert names(shown_live(metlog, live, tail, len(events))) == [it.name for it in slow]

    sums = {route: sum(it.took for it in slow if it.route == route) for route in ["/cart", "/pay"]}
    keys = {"filter": search(path), "measure": "sum", "field": "took_ms", "only": "took_ms>100", "by": "route"}
    chart = metlog.get(address("/messages/chart", **keys, show="top", typed="messages")).decode()
    assert "has the field" not in chart and "extract" not in re.search(r'chart-title">(.*?)</h3>', chart)[1]
    found = {row["route"]: float(list(row.values())[-1]) for row in downloaded(metlog, chart) if row["route"]}
    assert found == sums
    saved(metlog, dict(links(chart))["Alert on this"], title="slow", **{"alert.window": "30m", "alert.threshold": "0"})

    def firing():
        [rule] = [rule for rule in json.loads(metlog.get("/api/alerts"))["rules"] if rule["title"] == "slow"]
        return {alert["labels"]["route"]: alert["value"] for alert in rule["alerts"]}

    until("the alert has the sums", lambda: firing() == sums)

    patterns = re.findall(r'data-pattern="([^"]*)"', card(metlog, "/messages/patterns", "patterns"))
    [pattern] = [html.unescape(it) for it in patterns if "took" in it]
    of_mask = named("/messages", name="ms2", pattern=pattern, mask=pattern.count("<*>") - 1)
    assert search(of_mask) == 'extract="took <ms2:duration>"'
    for part in ["123 ms", "35ms", "1.5s"]:
        assert search(named("/messages", name="ms", before="job took ", part=part)) == 'extract="took <ms:duration>"'
