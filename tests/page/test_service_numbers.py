"""A service's units, charts and dependency links, and what a saved chart computes."""

import json
import re
import subprocess
import time
import urllib.parse

import clock
import pytest
from metlog_process import all_stored, free_port, until
from saved_reports import save
from web_pages import card, chart, links, resource, row, rows, send_otlp


@pytest.fixture
def metlog(start_metlog):
    port = free_port()
    started = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    started.otlp = port
    return started


def export(metlog, link):
    return json.loads(metlog.get(link.replace("/explore?", "/explore/export?format=json&")))


def test_histograms_are_times_only_in_one_unit_of_time(metlog):
    now = clock.now_ns() - 60 * 10**9

    def histogram(name, unit, count):
        point = {"startTimeUnixNano": str(now - 10**9), "timeUnixNano": str(now), "count": str(count), "sum": 2 * count}
        point |= {"min": 2, "max": 2, "explicitBounds": [1, 3], "bucketCounts": ["0", str(count), "0"]}
        return {"name": name, "unit": unit, "histogram": {"aggregationTemporality": 1, "dataPoints": [point]}}

    metrics = [histogram("shop.request.size", "By", 50), histogram("shop.duration", "s", 5)]
    metrics += [histogram("shop.mixed", unit, 30) for unit in ["s", "ms"]]
    send_otlp(metlog, "metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]})
    until("the metrics", lambda: metlog.one("select count(*) from metrics") == 4)

    assert "timer shop.duration" in card(metlog, "/services?service=shop", "summary")
    assert "timer shop.duration" in card(metlog, "/services", "all-services")
    timers = card(metlog, "/services?service=shop", "timers")
    assert " ms<" not in row(timers, "shop.request.size") + row(timers, "shop.mixed")
    (_, in_metrics), _, _, (p95, in_explore) = links(row(timers, "shop.duration"))
    assert float(p95.removesuffix(" ms").replace(",", "")) == pytest.approx(2000, rel=0.02)
    [behind] = export(metlog, in_explore)
    assert [behind["p95_ms"], behind["max_ms"]] == pytest.approx([2000, 2000], rel=0.02)
    assert chart(metlog.get(in_metrics).decode())["unit"] == "s"
    assert "different units" in metlog.get("/series?name=shop.mixed").decode()

    def report(path):
        return json.loads(metlog.get(dict(links(metlog.get(f"/reports/{path}").decode()))["JSON"]))

    slowest = sorted((timer["name"], timer["mean"]) for timer in report("slowest-names"))
    assert slowest == [("shop.duration", 2000), ("shop.mixed", 2), ("shop.mixed", 2000)]
    for unit, expected in [("ms", (2, 30)), ("s", (2000, 35))]:
        [hour] = report(f"request-time?name=%25&unit={unit}")
        assert (hour["mean"], hour["requests"]) == expected
    [mixed] = report("request-time?name=%25")
    assert [mixed["mean"], mixed["requests"]] == pytest.approx([(30 * 2 + 35 * 2000) / 65, 65])
    assert [mixed["p50"], mixed["p99"]] == pytest.approx([2000, 2000], rel=0.021)
    [seconds] = report("request-time?name=shop.duration")
    assert [seconds["mean"], seconds["p50"], seconds["requests"]] == pytest.approx([2000, 2000, 5], rel=0.011)


def test_request_time_counts_sampled_requests_as_the_service_does(metlog):
    metlog.send(metlog.statsd, ["shop.page:10|ms|@0.1\nshop.page:30|ms|@0.1"])
    until("the timer", lambda: metlog.one("select count(*) from metrics where name = 'shop.page'") == 1)

    assert links(row(card(metlog, "/services?service=shop", "timers"), "shop.page"))[1][0] == "20"
    [hour] = json.loads(metlog.get(dict(links(metlog.get("/reports/request-time").decode()))["JSON"]))
    assert (hour["mean"], hour["requests"]) == (20, 20)


def test_percentiles_occurred_at_their_weighted_rank_and_agree(metlog):
    start = clock.now_ns() - 60 * 10**9
    # Half of the requests are slow, but only one in four of those is stored.
    fast = [(100 + at, "") for at in range(199)]
    slow = [(3000 + 20 * at, "ot=th:c") for at in range(50)]
    spans = [
        {"traceId": f"{at + 1:032x}", "spanId": f"{at + 1:016x}", "name": "pay", "kind": 2, "traceState": state}
        | {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + ms * 10**6)}
        for at, (ms, state) in enumerate(fast + slow)
    ]
    send_otlp(metlog, "traces", {"resourceSpans": [{"resource": resource("shop"), "scopeSpans": [{"spans": spans}]}]})
    until("the spans", lambda: metlog.one("select count(*) from spans") == 249)

    def times(path, name):
        return [label for label, _ in links(card(metlog, path, name)) if label.endswith(" ms")]

    expected = ["3,000 ms", "3,900 ms", "3,980 ms"]
    assert times("/services?service=shop", "routes") == expected
    assert times("/services?service=shop", "summary") == expected[1:]
    assert times("/services", "all-services") == expected[1:2]
    drawn = chart(card(metlog, "/services?service=shop", "request-time"))["values"]
    assert [value for values in drawn for value in values if value] == [3000, 3900, 3980]
    _, of_shop = links(card(metlog, "/traces/services", "choose-a-service"))[0]
    operations = card(metlog, of_shop, "operations")
    assert re.findall(r">([\d,]+ ms)<", operations) == expected
    assert 3900 in chart(card(metlog, "/traces/services", "95th-percentile-duration"))["values"][0]


def test_compared_shares_of_sampled_spans_are_weighted(metlog):
    start = clock.now_ns() - 60 * 10**9
    # The first span stands for four, so `pay` is four of the five errors.
    kinds = [("pay", 2, "ot=th:c"), ("list", 2, ""), ("pay", 0, ""), ("list", 0, "")]
    spans = [
        {"traceId": f"{at + 1:032x}", "spanId": f"{at + 1:016x}", "name": name, "traceState": state}
        | {"status": {"code": code}, "startTimeUnixNano": str(start), "endTimeUnixNano": str(start + 10**6)}
        for at, (name, code, state) in enumerate(kinds)
    ]
    send_otlp(metlog, "traces", {"resourceSpans": [{"resource": resource("shop"), "scopeSpans": [{"spans": spans}]}]})
    until("the spans", lambda: metlog.one("select count(*) from spans") == 4)

    page = metlog.get("/traces/compare?filter=status%3Derror").decode()
    [of_pay] = [line for line in page.split("<tr") if ">pay<" in line]
    assert re.findall(r'<td class="n">([0-9]+)', of_pay) == ["80", "50"]


def test_chart_draws_the_previous_period_over_the_range(metlog):
    start = int(clock.now()) // 3600 * 3600 - 3600
    times = [time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start + at)) for at in [-575, -575, 35]]
    metlog.send(metlog.metlog, [json.dumps({"type": "log", "logger": "shop", "timestamp": at}) for at in times])
    until("the messages", lambda: metlog.one("select count(*) from messages") == 3)

    traffic = chart(card(metlog, f"/services?service=shop&from={start}&to={start + 600}", "traffic"))
    assert (traffic["names"], traffic["current"]) == (["messages", "messages, previous period"], 1)
    assert [values[:5] for values in traffic["values"]] == [[0, 0, 0, 0.1, 0], [0, 0, 0.2, 0, 0]]
    first = chart(card(metlog, f"/services?service=shop&from={start - 600}&to={start}", "traffic"))
    assert first["names"] == ["messages"]


def test_chart_spreads_a_window_that_is_longer_than_its_buckets(metlog):
    start = int(clock.now()) // 3600 * 3600 - 3600
    point = {"startTimeUnixNano": str((start + 5) * 10**9), "timeUnixNano": str((start + 35) * 10**9), "count": "60"}
    point |= {"sum": 120, "explicitBounds": [1, 3], "bucketCounts": ["0", "60", "0"]}
    metric = {"name": "shop.duration", "unit": "ms", "histogram": {"aggregationTemporality": 1, "dataPoints": [point]}}
    send_otlp(metlog, "metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
    until("the metric", lambda: metlog.one("select count(*) from metrics") == 1)

    traffic = chart(card(metlog, f"/services?service=shop&from={start}&to={start + 600}", "traffic"))
    assert traffic["values"][0][:5] == [0, 2, 2, 2, 0]
    assert ">p99 (ms)<" in metlog.get("/reports/request-time").decode()


def test_dependency_links_to_exactly_its_calls(metlog):
    now = str(clock.now_ns() - 60 * 10**9)
    server, client = 2, 3

    def span(service, name, kind, own, parent, status=0):
        fields = {"traceId": "ab" * 16, "spanId": f"{own:016x}", "parentSpanId": f"{parent:016x}", "name": name}
        fields |= {"kind": kind, "status": {"code": status}, "startTimeUnixNano": now, "endTimeUnixNano": now}
        return {"resource": resource(service), "scopeSpans": [{"spans": [fields]}]}

    # As in Zipkin, the spans 2 and 3 are each shared by a client and its server.
    spans = [span("web", "page", server, 1, 0), span("web", "call", client, 2, 1), span("cart", "get", server, 2, 1)]
    spans += [span("cart", "call", client, 3, 2), span("db", "for cart", server, 3, 2)]
    spans += [span("db", "fine", server, 4, 1), span("db", "failed", server, 5, 1, status=2)]
    send_otlp(metlog, "traces", {"resourceSpans": spans})
    until("the spans", lambda: metlog.one("select count(*) from spans") == 7)

    def calls(service, peer):
        numbers = links(row(card(metlog, f"/services?service={service}", "dependencies"), peer))[1:]
        return [(number, sorted(call["name"] for call in export(metlog, link))) for number, link in numbers]

    assert calls("web", "db") == calls("db", "web") == [("2", ["failed", "fine"]), ("50 %", ["failed"])]
    assert calls("cart", "db") == [("1", ["for cart"]), ("0 %", [])]
    assert calls("cart", "web") == [("1", ["get"]), ("0 %", [])]


def test_saved_total_keeps_its_bucket_in_a_shorter_range(metlog):
    start = int(clock.now()) // 3600 * 3600 - 3600
    metlog.send(metlog.statsd, [f"hits:{count}|c|T{start + at}" for count, at in [(1, 10), (2, 290), (4, 310)]])
    until("the counters", lambda: metlog.one("select count(*) from metrics") == 3)

    page = metlog.get("/series?name=hits&stat=count&from=-8h").decode()
    button = dict(links(page))["Save as report"]
    report = save(metlog, button, dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(button).query)))
    # Its buckets are still the chart's five minutes.
    shorter = metlog.get(f"{report}?from={start}&to={start + 400}").decode()
    assert [bucket["count"] for bucket in export(metlog, dict(links(shorter))["Show SQL"])] == [3, 4]


def test_sql_of_a_rate_is_the_charts_and_counts_whole_windows(metlog):
    start = int(clock.now()) // 3600 * 3600 - 3600
    windows = [{"startTimeUnixNano": str(at * 10**9), "asInt": "20"} for at in range(start, start + 200, 10)]
    points = [it | {"timeUnixNano": str(int(it["startTimeUnixNano"]) + 10**10)} for it in windows]
    metric = {"name": "hits", "sum": {"aggregationTemporality": 1, "isMonotonic": True, "dataPoints": points}}
    send_otlp(metlog, "metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
    until("the counters", lambda: metlog.one("select count(*) from metrics") == 20)

    # The range cuts a window at each end.
    for shown, rates in [("every=60", [2, 2]), ("every=", [2] * 7), ("show=number", [2])]:
        page = metlog.get(f"/series?name=hits&from={start + 34}&to={start + 94}&{shown}").decode()
        assert [it["rate"] for it in export(metlog, dict(links(page))["Show SQL"])] == rates
        assert ">2 /s</strong>" in page if shown == "show=number" else chart(page)["values"] == [rates]


def test_range_includes_the_windows_that_it_overlaps(metlog):
    start = int(clock.now()) // 3600 * 3600 - 3 * 3600 - 600
    end = start + 2 * 3600

    def point(count, first, last):
        return {"startTimeUnixNano": str(first * 10**9), "timeUnixNano": str(last * 10**9), "asInt": str(count)}

    windows = [(start - 10, start), (start - 5, start + 5), (start + 590, start + 600), (start + 3000, start + 3010)]
    windows += [(end - 10, end), (end - 5, end + 5), (end, end + 10)]
    points = [point(2**at, *window) for at, window in enumerate(windows)]
    metric = {"name": "shop.hits", "sum": {"aggregationTemporality": 1, "isMonotonic": True, "dataPoints": points}}
    send_otlp(metlog, "metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
    metlog.send(metlog.statsd, [f"shop.hits:128|c|T{start}", f"shop.hits:256|c|T{end}"])
    until("the metrics", lambda: metlog.one("select count(*) from metrics") == 9)

    for last, expected in [(end, 2 + 4 + 8 + 16 + 32 + 128), (start + 1, 2 + 128)]:
        counters = card(metlog, f"/services?service=shop&from={start}&to={last}", "counters")
        total, link = links(row(counters, "shop.hits"))[1]
        assert int(total) == sum(behind["count"] for behind in export(metlog, link)) == expected

    # The window that the range starts in is not also one of the previous period.
    counters = card(metlog, f"/services?service=shop&from={start + 3005}&to={start + 3065}", "counters")
    hits = row(counters, "shop.hits")
    assert links(hits)[1][0] == "8" and 'title="Previous period: 0"' in hits


def test_rule_gives_stored_rows_to_a_service_and_its_readers(binary, start_metlog):
    metlog = start_metlog()
    metlog.send(metlog.metlog, [json.dumps({"type": "log", "logger": name}) for name in ["app", "app.db", "other"]])
    metlog.send(metlog.statsd, ["db.rows:7|c"])
    all_stored(metlog)
    until("the rows", lambda: metlog.one("select count(*) from metrics") == 1)
    metlog.stop()

    entry = subprocess.run([binary, "token", "ann"], check=True, capture_output=True, text=True).stdout
    rule = '[[services]]\nname = "notes"\nloggers = ["app*"]\nmetrics = ["db"]\n'
    reader = {"extra": f'{rule}{entry}loggers = ["notes"]\n', "token": entry.split("#   ")[1].splitlines()[0]}
    for options, listed in [({"extra": rule}, ["notes", "other"]), (reader, ["notes"])]:
        server = start_metlog(command="serve", warehouse=metlog.folder / "warehouse", **options)
        assert re.findall(r'<th scope="row"><a [^>]*>(.*?)</a>', card(server, "/services", "all-services")) == listed
        assert links(card(server, "/services?service=notes", "summary"))[0][0] == "2"
        assert links(row(card(server, "/services?service=notes", "counters"), "db.rows"))[1][0] == "7"
        server.stop()


def test_page_has_only_the_cards_with_data_and_leads_with_users(metlog):
    events = [{"type": "login", "logger": "app", "fields": {"user_id": user}} for user in "aab"]
    metlog.send(metlog.metlog, [json.dumps(event) for event in [*events, {"type": "log", "logger": "cron"}]])
    until("the events", lambda: metlog.one("select count(*) from messages") == 4)

    def cards(service):
        return re.findall(r'class="card" id="(.*?)"', metlog.get(f"/services?service={service}").decode())

    assert cards("app") == ["summary", "unique-users-per-day", "traffic", "error-messages"]
    assert cards("cron") == ["summary", "traffic", "error-messages"]
    assert cards("nobody") == ["summary"]


def test_an_empty_id_is_no_user(metlog):
    ids = [{"uid": "a"}, {"uid": "a"}, {"uid": "b"}, {"uid": ""}]
    events = [{"type": "login", "logger": "app", "fields": fields} for fields in ids]
    events += [{"type": "login", "logger": "web", "fields": {"user": "", "username": name}} for name in "cd"]
    metlog.send(metlog.metlog, [json.dumps(event) for event in events])
    until("the events", lambda: metlog.one("select count(*) from messages") == 6)

    assert metlog.sql("select users, messages from reports.unique_users") == [{"users": 4, "messages": 5}]
    of_app = "select users, messages from reports.unique_users(service => 'app', field => 'uid')"
    assert metlog.sql(of_app) == [{"users": 2, "messages": 3}]
    counts = dict(links(card(metlog, "/services?service=app", "unique-users-per-day")))
    assert "2" in counts and len(rows(card(metlog, counts["3"], "rows"))) == 3


@pytest.mark.parametrize(
    "keys", ["kind=funnel&step=type%3Dvisit&step.2=type%3Dbuy", "kind=retention&first=type%3Dvisit"]
)
def test_a_new_chart_names_the_user_field_of_its_events(metlog, keys):
    events = [{"type": kind, "fields": {"user_id": user}} for kind in ("visit", "buy") for user in "ab"]
    metlog.send(metlog.metlog, [json.dumps(event) for event in [*events, {"type": "ssh", "fields": {"user": "root"}}]])
    until("the events", lambda: metlog.one("select count(*) from messages") == 5)

    result = card(metlog, f"/messages/chart?{keys}", "result")
    assert "<code>user_id</code>" in result
    # What is saved from this page has the name too.
    saving = [url for _, url in links(result) if url.startswith("/reports/-/new")]
    assert saving and all("user=user_id" in url for url in saving)
    assert "user_id" not in card(metlog, f"/messages/chart?{keys}&user=user", "result").partition("Did you mean")[0]
