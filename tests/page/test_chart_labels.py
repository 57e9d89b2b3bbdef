"""A chart shows what its label says, and its menus offer what the rows have."""

import html
import json
import re
import time
import urllib.parse
from collections import Counter

import clock
import pytest
from metlog_process import all_stored, free_port, until
from otlp_points import DELTA, NO_COMPACTOR, metric, number, pairs
from saved_reports import save
from searches import downloaded, link, page, post_messages
from web_pages import card, chart, links, rows, send_otlp, text

DAY = 86_400


@pytest.fixture
def metlog(start):
    port = free_port()
    server = start(listener=f'http = "127.0.0.1:{port}"\n', extra=NO_COMPACTOR)
    server.post = lambda messages: post_messages(port, messages)
    return server


def logs(number, seconds_ago, **fields):
    at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(clock.now() - seconds_ago))
    return [{"timestamp": at, "fields": fields}] * number


def send_lines(metlog, lines, series):
    metlog.send(metlog.statsd, ["\n".join(lines[at : at + 200]) for at in range(0, len(lines), 200)])
    until("the metrics", lambda: metlog.one("select count(*) from metrics") == series)


def counts(metlog, path, **keys):
    """The last value of each row of a chart's file, by the first."""
    found = [list(row.values()) for row in downloaded(metlog, page(metlog, path, **keys))]
    return {row[0]: float(row[-1]) for row in found}


def total(metlog, path, **keys):
    [value] = counts(metlog, path, show="number", **keys).values()
    return value


def board(metlog, pickers, *queries):
    layout = [{"text": f'title = "P{at}"\n[query]\n{query}'} for at, query in enumerate(queries)]
    fields = {"title": "Shop", "from": "-2d", "layout": json.dumps(layout), "pickers": pickers}
    return save(metlog, "/dashboards/-/new", fields).partition("?")[0]


def offered(metlog, **wanted):
    return json.loads(page(metlog, "/explore/completions", **{"table": "messages", "from": "-2d"} | wanted))


def test_a_rate_has_its_running_interval(metlog):
    stamp = int(clock.now()) - 300
    send_lines(metlog, ["hits:4000|c", f"stamped:600|c|T{stamp}", f"idle:1|c|T{stamp - 2 * DAY}"], 3)

    for name, count in [("hits", 4000), ("stamped", 600), ("idle", 0)]:
        for keys in [{}, {"every": "1d"}, {"every": "1d", "to": int(clock.now()) + DAY}]:
            before = clock.now()
            plot = chart(page(metlog, "/series", name=name, **keys, **{"from": "-7d"}))
            running = plot["begun"] - 1
            start = plot["times"][running]
            # The last window of a second may still be open.
            assert count / (clock.now() - start) <= plot["values"][0][running] <= count / (before - start - 1), keys
            assert plot["cut"][1] and start + plot["bucket"] > before


def test_a_metrics_host_is_its_sender_or_is_called_the_listener(metlog):
    at = int(clock.now()) - 60
    point = number(at, 9, at - 10, {"host": "db-1"})
    scope = {"scope": {"name": "shop"}, "metrics": [metric("counter", "hits", [point], temporality=DELTA)]}
    resource = {"attributes": pairs({"host.name": "web-3"})}
    send_otlp(metlog, "metrics", {"resourceMetrics": [{"resource": resource, "scopeMetrics": [scope]}]})
    send_lines(metlog, ["hits:30|c|#host:web-1", "hits:70|c|#hostname:web-2", "hits:5|c"], 4)

    listener = metlog.one("select hostname from metrics where count = 5")
    expected = {"web-1": 30, "web-2": 70, "web-3": 9, f"{listener} (listener)": 5}
    lines = counts(metlog, "/series", name="hits", stat="count", by="host", show="number")
    assert lines == {f"hits {host}": count for host, count in expected.items()}
    assert counts(metlog, "/series/chart", by="host", show="top") == expected

    table = page(metlog, "/series/chart", by="host", show="top").partition("<tbody>")[2]
    for host, count in expected.items():
        query = dict(urllib.parse.parse_qsl(link(table, host).partition("?")[2]))
        behind = json.loads(page(metlog, "/explore/export", **query, format="json"))
        assert [row["count"] for row in behind] == [count], host


def test_counters_are_counters_and_timers_weigh_their_sample_rates(metlog):
    lines = ["orders:50|c", "failures:8|c", *["job:10|ms"] * 10, *["job:1000|ms|@0.1"] * 5]
    metlog.send(metlog.statsd, ["\n".join(lines)])
    until("the metrics", lambda: metlog.one("select count(*) from metrics") == 3)
    calls = [10] * 10 + [1000] * 50

    assert total(metlog, "/series/chart") == 58
    assert counts(metlog, "/series/chart", by="name", show="top") == {"orders": 50, "failures": 8}
    for search in ["name=job", "name~^j", "text=job", "kind=timer"]:
        assert total(metlog, "/series/chart", filter=search) == len(calls), search
    for search in ["name!=failures", "not (name=failures or name=x)"]:
        assert total(metlog, "/series/chart", filter=search) == 50, search

    [both] = downloaded(metlog, page(metlog, "/series/chart", measure2="count", only2="name=job", show="number"))
    assert [float(value) for value in both.values()] == [58, len(calls)]
    share = total(metlog, "/series/chart", kind="ratio", part="name=failures", whole="name=job")
    assert share == pytest.approx(100 * 8 / len(calls))

    shown = [total(metlog, "/series", name="job", stat=it) for it in ["count", "sum", "mean"]]
    assert shown == pytest.approx([len(calls), sum(calls), sum(calls) / len(calls)])


def test_a_picker_narrows_a_funnel_as_by_does(metlog):
    sources = {f"u{n}": "ads" if n < 6 else "seo" for n in range(10)}
    buyers = ["u0", "u1", "u2", "u9"]
    for user, source in sources.items():
        metlog.post(logs(1, 900, did="visit", user=user, **{"utm.src": source}))
    # A later visit does not change where a user came from.
    metlog.post(logs(1, 600, did="visit", user="u9", **{"utm.src": "ads"}))
    metlog.post([it for user in buyers for it in logs(1, 300, did="buy", user=user)])

    steps = ["fields.did=visit", "fields.did=buy"]
    retention = f'kind = "retention"\nfirst = "{steps[0]}"\nagain = "{steps[1]}"'
    path = board(metlog, "src", f'kind = "funnel"\nstep = {json.dumps(steps)}', retention)
    groups = downloaded(metlog, page(metlog, "/messages/chart", kind="funnel", step=steps, by="src"))
    assert [group["src"] for group in groups] == ["ads", "seo"]
    for group in groups:
        users = [user for user, source in sources.items() if source == group["src"]]
        expected = [len(users), len(set(users) & set(buyers))]
        assert [int(group["step_1"]), int(group["step_2"])] == expected

        panel = card(metlog, f"{path}?src={group['src']}", "p0")
        for markup in [panel, page(metlog, links(panel)[0][1])]:
            assert [int(row.split()[1]) for row in rows(markup)] == expected

    searched = card(metlog, f"{path}?panel-filter=src:ads", "p0")
    assert [int(row.split()[1]) for row in rows(searched)] == [7, 0], "the search box applies to every step"

    [cohort] = rows(card(metlog, f"{path}?src=seo", "p1"))
    assert [int(count) for count in cohort.split()[1::3]][:2] == [4, 1]


def test_by_and_pickers_find_a_short_name_in_each_row(metlog):
    sent = [
        (270, {"http.response.status_code": "200", "http.route": "/pay"}, "200"),
        (30, {"http.response.status_code": "503", "route": "/old"}, "503"),
        (10, {"status_code": "502"}, "502"),
        (7, {"http.status_code": "503", "status": "warn"}, "warn"),
        (3, {"substatus": "503"}, ""),
        (10_050, {"status": "200"}, "200"),
    ]
    for at, (count, fields, _) in enumerate(sent):
        metlog.post(logs(count, 600 - at, **fields))
    expected = Counter(status for count, _, status in sent for _ in range(count))
    path = board(metlog, "route, severity", 'show = "number"')

    def check():
        assert counts(metlog, "/messages/chart", by="status", show="top") == expected
        table = page(metlog, "/messages/chart", by="status", show="top").partition("<tbody>")[2]
        for status, count in expected.items():
            query = dict(urllib.parse.parse_qsl(link(table, status or "(none)").partition("?")[2]))
            assert total(metlog, "/messages/chart", filter=query["filter"]) == count, status

        assert counts(metlog, "/messages/chart", by="fields.status", show="top") == {"200": 10_050, "": 313, "warn": 7}
        assert total(metlog, "/messages/chart", measure="max", field="field.status") == 503
        menus = re.findall(r'type="checkbox" name="\w+" value="([^"]*)"[^>]*>([^<]*)', page(metlog, path))
        assert menus == [("/old", "/old"), ("/pay", "/pay"), ("6", "info")]
        assert '<strong title="270"' in page(metlog, path, route="/pay", severity="6")

    check()
    all_stored(metlog)
    metlog.stop()
    metlog.start()
    check()


def test_menus_offer_rare_values(metlog):
    metlog.post(logs(3, DAY, region="apac", canary="yes"))
    metlog.post([it for n in range(1_500) for it in logs(7, 60, region="eu", cache="hit", tenant=f"t{n}")])

    assert offered(metlog, prefix="ca") == ["cache", "canary"]
    assert offered(metlog, field="region") == ["eu", "apac"]
    assert offered(metlog, field="canary", prefix="y") == ["yes"]

    markup = page(metlog, board(metlog, "tenant", 'show = "number"'))
    listed = re.findall(r'type="checkbox" name="tenant" value="([^"]*)"', markup)
    assert listed == sorted(f"t{n}" for n in range(1_500))[:1_000]
    query = html.unescape(re.search(r'data-more="([^"]*)"', markup)[1])
    assert offered(metlog, choices=query, prefix="T99") == ["t99", *(f"t99{n}" for n in range(10))]


def test_unique_users_finds_the_usual_fields(metlog):
    metlog.post([it for n in range(5) for it in logs(2, 60, userid=n, shop=n % 2)] + logs(1, 60, user="ann"))
    for field, users in [({}, 6), ({"field": "shop"}, 2)]:
        [day] = downloaded(metlog, page(metlog, "/reports/unique-users", **field))
        assert int(day["users"]) == users


def test_names_with_an_id_are_one_source_of_series(metlog):
    words = [one + two for one in "abcdefgh" for two in "abcdefgh"]
    lines = [f"session.{n:05}.hits:1|c" for n in range(2_500)] + [f"user.{word}:1|c" for word in words]
    lines += [f"cart_{n}.page.{n}:1|c" for n in range(60)] + [f"user.logins:1|c|#id:{n}" for n in range(100)]
    lines += ["http.200:1|c", "http.404:1|c"]
    send_lines(metlog, lines, len(lines))

    names = card(metlog, "/series/cardinality", "names-with-the-most-series")
    assert rows(names) == [
        "session.*.hits counter in 2,500 names 2,500 0 new",
        "user.logins counter 100 0 new",
        "user.* counter in 64 names 64 0 new",
        "cart_*.page.* counter in 60 names 60 0 new",
        "http.200 counter 1 0 new",
        "http.404 counter 1 0 new",
    ]
    assert "session. 2,500" in text(card(metlog, link(names, "session.*.hits"), "names"))


def test_the_metrics_page_runs_few_queries(metlog):
    send_lines(metlog, ["hits:1|c|#plan:pro", "job:5|ms"], 2)

    def queries(keys):
        def so_far():
            return int(re.search(r"^metlog_queries_total (\d+)", metlog.get("/metrics").decode(), re.M)[1])

        before = so_far()
        assert chart(page(metlog, "/series", **keys))["names"]
        return so_far() - before

    # The server's own search for incidents may run beside any load.
    for keys in [{"name": "hits"}, {"name": "hits", "by": "plan", "find": "tags.plan=pro"}, {"name": "job"}]:
        assert min(queries(keys) for _ in range(3)) <= 6, keys
