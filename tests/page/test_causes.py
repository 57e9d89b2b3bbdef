"""What an incident says about its cause, and who gets to know: the page, the API, the command and a receiver."""

import hashlib
import html.parser
import json
import subprocess
import time
import urllib.parse

import pytest
import requests
from http_stub import Stub
from metlog_process import all_stored, free_port, until
from remote_write import series, write
from shifted_clock import LAST_MINUTE
from traced_requests import CLIENT, CONSUMER, INTERNAL, PAST, PRODUCER, Traffic, attributes, incidents, listed
from web_pages import card, links, row, send_otlp, text, without_extent

ACCESS = "".join(
    f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rights}\n'
    for name, rights in [("root", 'role = "admin"'), ("reader", 'loggers = ["web"]')]
)


def query(statement):
    return {"db.system": "postgresql", "db.statement": statement}


@pytest.mark.parametrize("second", [29, *(pytest.param(second, marks=pytest.mark.full) for second in [0, 59])])
def test_sentences_name_what_stands_out(start, second):
    traffic = Traffic(PAST + second)
    for n, is_bad in traffic.requests():
        ms = 2500 if is_bad and n % 2 else 2
        statement = query(f"select * from {'orders' if n % 2 else 'users'} where id = {n}")
        traffic.span("shop", "select", ms, traffic.span("shop", "GET /", ms + 20), CLIENT, about=statement)
        count = 12 if is_bad else 1
        request = traffic.span("blog", "GET /", 10 + 10 * count)
        for at in range(count):
            traffic.span("blog", "select", 10, request, CLIENT, about=query("select 'a'"), after_ms=10 * at)
        traffic.span("site", *(("GET /it's", 900 if is_bad else 9) if n % 5 == 0 else ("GET /", 9)))
        traffic.span("crm", "GET /", 9, fails=is_bad and n % 4 == 1, about={"tenant.id": f"t{n % 4}"})
        traffic.span("cart", "GET /", 9, fails=is_bad and n % 2, place="staging" if n % 2 else "live")
        job = traffic.span("site", "send", 1, kind=PRODUCER)
        traffic.span("worker", "run", 9, job, CONSUMER, after_ms=30_000 if is_bad else 5)
        linked = traffic.span("mailer", "run", 9, kind=CONSUMER, after_ms=30_000 if is_bad else 5)
        linked["links"] = [{key: job[key] for key in ["traceId", "spanId"]}]

    assert traffic.sentences(start()) == [
        "blog is slow. That is 12 queries for a request, usually 1: “select ?”.",
        "calls to PostgreSQL are slow. The worst statement is “select * from orders where id = ?”. "
        "shop is slow because of it.",
        "cart fails in staging.",
        "crm fails for tenant.id t1.",
        "mailer is behind.",
        "site is slow on GET /it's.",
        "worker is behind.",
    ]


def test_callers_that_wait_are_part_of_the_slowdown_but_other_losses_are_not(start):
    traffic = Traffic()
    for n, _ in traffic.requests(3000, 1):
        is_bad = traffic.at >= PAST - 600
        if is_bad and n % 5:
            continue
        ms = 400 if is_bad else 10
        request = traffic.span("frontend", "GET /", ms + 20)
        for callee, own, after_ms in [("ads", 5, 0), ("cart", ms, 10)]:
            call = traffic.span("frontend", "call", own + 1, request, CLIENT, after_ms=after_ms)
            traffic.span(callee, "GET /", own, call, after_ms=after_ms)
        traffic.span("blog", "GET /", 9)
    assert traffic.sentences(start()) == [
        "blog has less traffic. Far fewer than the usual 60 requests a minute arrive.",
        "cart is slow and has less traffic. "
        "ads has less traffic, and frontend is slow and has less traffic because of it.",
    ]


def test_retries_count_for_the_service_that_fails(start):
    traffic = Traffic()
    for _, is_bad in traffic.requests(every=10):
        for service, retries in [("web", 2 * is_bad), ("app", 6 * is_bad)]:
            request = traffic.span(service, "GET /", 20 + 100 * retries)
            for attempt in range(retries + 1):
                outcome = {"fails": attempt < retries, "after_ms": 100 * attempt}
                call = traffic.span(service, "call", 10, request, CLIENT, **outcome)
                traffic.span("pay", "POST /", 9, call, **outcome)
    assert traffic.sentences(start()) == ["pay fails. app and web are slow because of it."]


def test_sentences_say_how_bad_it_is_and_whom_a_repeated_call_reaches(start):
    traffic = Traffic()
    for n, is_bad in traffic.requests(every=3):
        traffic.span("pay", "POST /", 9, fails=is_bad and n % 4 == 0)
        count = 8 if is_bad else 1
        request = traffic.span("web", "GET /", 10 + 10 * count)
        for at in range(count):
            traffic.span("web", "GET", 10, request, CLIENT, about={"server.address": "prices"}, after_ms=10 * at)
    assert traffic.whole_sentences(start()) == [
        "pay fails. 25 % of 80 requests fail, usually 0 %.",
        "web is slow. 100 % of 80 requests take about 90 ms, usually 20 ms. "
        "That is 8 calls to prices for a request, usually 1.",
    ]


def test_failed_call_is_preferred_to_a_span_that_reports_it(start):
    traffic = Traffic()
    for _, is_bad in traffic.requests(every=10):
        request = traffic.span("api", "GET /", 40, fails=is_bad)
        traffic.span("stock", "GET /", 9, traffic.span("api", "GET", 10, request, CLIENT, is_bad), fails=is_bad)
        traffic.span("api", "GET / http send", 1, request, INTERNAL, is_bad, after_ms=30)
    assert traffic.sentences(start()) == ["stock fails. api fails because of it."]


def test_earlier_days_tell_what_is_usual(start):
    metlog, traffic = start(), Traffic()
    for days in [0, 1, 3, 7]:
        for ago in range(-4800, 5 * 3600, 30):
            traffic.at = PAST - days * 86_400 - ago
            if ago > 0 or days:
                traffic.span("leaky", "GET /", 40 if days else 400)
                traffic.span("backup", "GET /", 400 if ago < 1200 else 40)
            if ago > 1200:
                traffic.span("office", "GET /", 9)
            if days:
                traffic.span("dead", "GET /", 9)
            # It has the day off, as it had a week ago.
            if days in [1, 3]:
                traffic.span("weekdays", "GET /", 9)
    assert traffic.whole_sentences(metlog) == [
        "dead is silent. None of the usual 2 requests a minute arrive.",
        "leaky is slow. 100 % of 30 requests take about 400 ms, usually 40 ms.",
    ]
    assert [it["severity"] for it in incidents(metlog, traffic.range)] == ["critical", "warning"]
    assert "weekdays" not in card(metlog, f"/?{traffic.range}", "services")


def test_complete_histogram_detects_and_sampled_traces_explain(start):
    metlog, traffic = start(), Traffic()
    for n, is_bad in traffic.requests(every=10):
        # A tail sampler keeps the few traces of `shop` that fail.
        traffic.span("shop", "GET /", 9, fails=n % 3 == 0)
        traffic.span("ledger", "SELECT", 5, traffic.span("ledger", "Post", 9, fails=is_bad), CLIENT, is_bad, query("a"))
    for service, name, key, outcomes in [
        ("shop", "http.server.request.duration", "http.response.status_code", lambda _: {"200": 998, "500": 2}),
        ("ledger", "rpc.server.call.duration", "rpc.response.status_code", lambda bad: {("OK", "INTERNAL")[bad]: 500}),
    ]:
        points = [
            {"startTimeUnixNano": str((at - 60) * 10**9), "timeUnixNano": str(at * 10**9), "count": count}
            | {"bucketCounts": [count, 0], "explicitBounds": [0.01], "attributes": attributes({key: status})}
            for at in range(PAST - 1140, PAST + 1, 60)
            for status, count in outcomes(at > PAST - 300).items()
        ]
        metric = {"name": name, "unit": "s", "histogram": {"aggregationTemporality": 1, "dataPoints": points}}
        sent = {"resource": {"attributes": attributes({"service.name": service})}}
        send_otlp(metlog, "metrics", {"resourceMetrics": [sent | {"scopeMetrics": [{"metrics": [metric]}]}]})
    [sentence] = traffic.sentences(metlog)
    assert sentence.startswith("calls to PostgreSQL fail") and sentence.endswith(" ledger fails because of it.")
    for service, percent in [("shop", "0.2 %"), ("ledger", "25 %")]:
        page = f"/services?service={service}&{traffic.range}"
        assert f"error rate {percent}" in text(card(metlog, page, "summary"))
        assert "data-chart" in card(metlog, page, "error-rate")
        assert percent in row(card(metlog, f"/services?{traffic.range}", "all-services"), service)


def test_rare_routes_are_slow_only_if_they_have_been_quick(start):
    traffic = Traffic()
    for n, is_bad in traffic.requests(every=10):
        traffic.span("admin", f"GET /{n % 10}", 9)
        if is_bad:
            traffic.span("admin", "GET /export", 900)
        traffic.span("wiki", f"GET /{n % 10}", 900 if is_bad else 9)
    assert traffic.sentences(start()) == ["wiki is slow."]


def test_page_command_and_table_show_the_same_incident(start, binary):
    metlog, traffic = start(), Traffic()
    for _, is_bad in traffic.requests():
        call = traffic.span("web", "call", 6 + 250 * is_bad, traffic.span("web", "GET /", 20 + 250 * is_bad), CLIENT)
        traffic.span("cart", "GET /", 5, call)
    extent = "100 % of 60 calls from web take about 260 ms, usually 6 ms."
    sentence = f"calls to cart are slow. {extent} web is slow because of it."
    assert traffic.whole_sentences(metlog) == [sentence]

    offered = dict(links(listed(metlog, f"/services?service=cart&{traffic.range}")))
    assert "between web and cart call 250 ms" in text(metlog.get(offered["Details"]).decode())
    assert "75 selected spans, 225 others" in text(metlog.get(offered["Compare"]).decode())
    command = [binary, "incidents", "--server", f"127.0.0.1:{metlog.http}", "--from", "-3h", "--to", str(PAST)]
    since = time.strftime("%H:%M", time.gmtime(PAST - 300))
    assert subprocess.check_output(command, text=True) == f"slow: Since {since} UTC, {sentence}\n"
    sql = urllib.parse.quote("select * from :incidents")
    assert sentence in text(metlog.get(f"/explore?sql={sql}&{traffic.range}").decode())


def test_restricted_reader_learns_nothing_of_other_services(start):
    metlog, traffic = start(ACCESS, token="root"), Traffic()
    for _, is_bad in traffic.requests():
        traffic.span("vault", "GET /", 5, traffic.span("web", "GET /", 20, fails=is_bad), fails=is_bad)
    assert traffic.sentences(metlog) == ["vault fails. web fails because of it."]
    metlog.headers = {"Authorization": "Bearer reader"}
    for path in ["/api/incidents?", "/incidents?", "/services?service=web&", "/explore?sql=select+*+from+:incidents&"]:
        answer = metlog.get(path + traffic.range).decode()
        assert "web fails" in text(answer) and "vault" not in answer, path
    metlog.headers = {"Authorization": "Bearer root"}


def test_slowdown_of_a_whole_night_does_not_become_usual(start):
    traffic = Traffic()
    for _ in traffic.requests(16 * 3600, 20):
        traffic.span("web", "GET /", 900 if traffic.at >= PAST - 9 * 3600 else 30)
    assert traffic.sentences(start()) == ["web is slow."]


def test_operations_are_told_apart_beside_names_that_are_too_long_to_return(start):
    traffic = Traffic()
    for n, is_bad in traffic.requests(every=10):
        traffic.span("site", "GET /it's", 900 if is_bad else 9)
        traffic.span("site", f"GET /{n:0600}", 9)
    assert traffic.sentences(start()) == ["site is slow on GET /it's."]


def test_late_and_erased_spans_change_the_next_judgement(start, binary):
    # The failures begin in the hour before the last, whose figures are kept from one judgement to the next.
    end = PAST // 3600 * 3600 + 120
    metlog, punctual, late = start(), Traffic(end), Traffic(end)
    for _, is_bad in punctual.requests():
        late.at = punctual.at
        request = punctual.span("web", "GET /", 20, fails=is_bad)
        sender = late if is_bad and late.at < end - 120 else punctual
        sender.span("cart", "GET /", 5, request, fails=is_bad, about={"late": str(sender is late)})
    punctual.send(metlog)
    without = incidents(metlog, late.range)
    assert incidents(metlog, late.range) == without

    assert late.sentences(metlog) == ["cart fails. web fails because of it."]
    [complete] = incidents(metlog, late.range)
    assert complete["since"].startswith(time.strftime("%Y-%m-%dT%H:%M", time.gmtime(end - 300)))
    assert [complete] != without

    all_stored(metlog)
    erase = ["--table", "spans", "--where", "attributes['late'] = 'True'", "--yes"]
    subprocess.run([binary, "delete", "--config", metlog.config, *erase], check=True)
    until("the erasure", lambda: incidents(metlog, late.range) == without, 120)


def current(metlog):
    return sorted(without_extent(incident["sentence"]) for incident in incidents(metlog))


def test_statsd_counters_tell_which_requests_failed(start):
    metlog = start('[[services]]\nname = "shop"\nmetrics = ["store"]\n')
    names = [("store.request", "store"), ("blog.api.request_time", "blog"), ("http.request", "http")]
    names.append(("pay.client.request", "pay.client"))
    metlog.send(metlog.statsd, ["\n".join(f"{timer}:7|ms\n{of}.response.503:1|c" for timer, of in names)] * 60)
    until("the windows", lambda: metlog.one("select sum(count) from metrics where name like '%.503'") == 240)
    found = incidents(metlog)
    assert sorted(it["cause"] for it in found if " fails" in it["sentence"]) == ["blog", "shop"]
    assert "error rate 100 %" in text(card(metlog, "/services?service=shop", "summary"))
    assert "data-chart" in card(metlog, "/services?service=shop", "error-rate")


def test_prometheus_histograms_are_judged(start):
    port, scrapes = free_port(), range(PAST - 1200, PAST + 1, 15)
    metlog = start(listener=f'http = "127.0.0.1:{port}"\n')
    before, after = scrapes[:-20], scrapes[-20:]

    def counter(name, busy, **labels):
        """It grows by two a second while it is busy, and begins anew once, as after a restart."""
        total, samples = 10**6 * (busy[0] == scrapes[0]), []
        for at in range(busy[0], PAST + 1, 15):
            total = total * (at != PAST - 585) + 30 * (at in busy)
            samples.append((at, total))
        return series(name, samples, instance="a", **labels)

    def histogram(busy, quick, **labels):
        name = "http_request_duration_seconds"
        buckets = [("0.05", quick), ("1", quick), ("2", busy), ("+Inf", busy)]
        counters = [counter(f"{name}_bucket", times, le=bound, **labels) for bound, times in buckets]
        return counter(f"{name}_count", busy, **labels) + b"".join(counters)

    sent = [
        histogram(scrapes, scrapes, job="well", code="200"),
        histogram(before, before, job='a."b"', code="200") + histogram(after, after, job='a."b"', code="500"),
        histogram(scrapes, before, job="search"),
        histogram(before, before, job="cart") + histogram(scrapes, scrapes, job="cart", handler="/healthz"),
        histogram(scrapes, scrapes, job="cart", grpc_service="grpc.health.v1.Health"),
        histogram(scrapes, scrapes, job="pay") + counter("http_requests_total", after, job="pay", status="5xx"),
    ]
    write(port, b"".join(sent))
    traffic = Traffic()
    assert traffic.sentences(metlog) == ['a."b" fails.', "cart is silent.", "pay fails.", "search is slow."]
    well = row(card(metlog, f"/?{traffic.range}", "services"), "well")
    assert "25 ms usually 25 ms 2 /s usually 2 /s" in text(well)
    assert b"data-chart" in metlog.get(dict(links(well))["25 ms"])


def test_silence_pages_after_two_minutes_unless_its_rows_may_be_late(start, clock):
    def export(service, times):
        points = [
            {"startTimeUnixNano": str((at - 15) * 10**9), "timeUnixNano": str(at * 10**9), "count": 30}
            | {"bucketCounts": [30, 0], "explicitBounds": [10]}
            for at in times
        ]
        metric = {"name": f"{service}.request", "histogram": {"aggregationTemporality": 1, "dataPoints": points}}
        sent = {"resource": {"attributes": attributes({"service.name": service})}}
        send_otlp(metlog, "metrics", {"resourceMetrics": [sent | {"scopeMetrics": [{"metrics": [metric]}]}]})

    def scrape(job, answered, failed):
        counts = series("http_request_duration_seconds_count", [(at, 2 * at) for at in answered], job=job)
        write(port, counts + series("up", [(at, int(at in answered)) for at in [*answered, *failed]], job=job))

    def alive(service):
        return [*yesterday, *range(deaths[service] - 1200, deaths[service] + 1, 15)]

    clock.set(LAST_MINUTE - 60)
    port = free_port()
    metlog = start(listener=f'http = "127.0.0.1:{port}"\n')
    # Services that stop together would be one incident.
    deaths = {name: LAST_MINUTE + 600 * n + 5 for n, name in enumerate(["statsd", "otlp", "down", "behind"])}
    yesterday = range(LAST_MINUTE - 86_400 - 4500, LAST_MINUTE - 86_400 + 6300, 15)
    metlog.send(metlog.statsd, ["\n".join(["statsd.request:7|ms"] * 40)] * 50)
    until("the windows", lambda: metlog.one("select sum(count) from metrics") == 2000)
    deaths["statsd"] = metlog.one("select cast(max(timestamp) as bigint) div 1000000 from metrics")
    clock.set(LAST_MINUTE + 3600)
    export("statsd", yesterday)
    export("otlp", alive("otlp"))
    scrape("down", alive("down"), range(deaths["down"] + 15, deaths["down"] + 600, 15))
    scrape("behind", alive("behind"), [])

    def severities(service, seconds):
        found = incidents(metlog, f"from={deaths[service] - 300}&to={deaths[service] + seconds}")
        return [it["severity"] for it in found if it["cause"] == service]

    assert severities("statsd", 120) == severities("down", 120) == ["critical"]
    assert severities("otlp", 280) == severities("behind", 280) == [None]


def test_silence_on_the_first_day_pages_if_no_instance_can_be_scraped(start):
    port, traffic = free_port(), Traffic()
    metlog = start(listener=f'http = "127.0.0.1:{port}"\n')
    # Services that stop together would be one incident.
    stops = {"down": PAST - 400, "idle": PAST - 800}
    for _ in traffic.requests(2400):
        for service in [name for name, stop in stops.items() if traffic.at < stop]:
            traffic.span(service, "GET /", 9)
    traffic.send(metlog)
    scrapes = range(PAST - 2400, PAST, 15)
    for job, stop in stops.items():
        write(port, series("up", [(at, int(at < stop)) for at in scrapes], job=job, instance="a"))
    write(port, series("up", [(at, 1) for at in scrapes], job="idle", instance="b"))
    found = {it["cause"]: (it["environment"], it["severity"]) for it in incidents(metlog, traffic.range)}
    assert found == {"down": ("live", "critical"), "idle": ("live", None)}


def test_callee_is_known_by_its_current_attribute(start):
    metlog, traffic = start(), Traffic()
    for _, is_bad in traffic.requests():
        ms = 900 if is_bad else 9
        request = traffic.span("shop", "GET /health-plans", ms + 5)
        traffic.span("shop", "quote", ms, request, CLIENT, about={"service.peer.name": "taxes"})
    assert traffic.sentences(metlog) == ["calls to taxes are slow. shop is slow because of it."]
    assert json.loads(metlog.get("/api/v2/remoteServices?serviceName=shop")) == ["taxes"]
    [trace] = json.loads(metlog.get("/api/v2/traces?remoteServiceName=taxes&limit=1"))
    assert [span["remoteEndpoint"] for span in trace if span["kind"] == "CLIENT"] == [{"serviceName": "taxes"}]


def test_incidents_that_nobody_looked_at_outlast_their_past_and_a_restart(start, clock):
    def send(end, seconds):
        traffic = Traffic(end)
        for _ in traffic.requests(seconds, 20):
            traffic.span("web", "GET /", 90 if traffic.at >= onset else 30)
            if traffic.at < onset:
                traffic.span("vault", "GET /", 5)
        traffic.send(metlog)

    clock.set(LAST_MINUTE - 60)
    onset = LAST_MINUTE - 600
    metlog = start(ACCESS, token="root")
    # Requests that are stamped ahead keep the service from falling silent on a slow machine.
    send(onset + 3600, 7200)
    clock.set(onset + 2700)
    until("the baselines", (metlog.folder / "data/alerts.incidents.json").exists, 120)
    metlog.kill()
    clock.set(onset + 9 * 3600)
    metlog.start()
    send(onset + 9 * 3600 + 900, 4 * 3600)
    metlog.headers = {"Authorization": "Bearer reader"}
    assert current(metlog) == ["Since 23:49 UTC, web is slow."]
    metlog.headers = {"Authorization": "Bearer root"}
    assert current(metlog) == ["Since 23:48 UTC, vault is silent.", "Since 23:49 UTC, web is slow."]
    assert "vault silent since" in text(card(metlog, "/", "services"))


def told(receiver):
    return [alert for request in receiver.requests for alert in json.loads(request.body)["alerts"]]


def evaluate(metlog, clock, at):
    """Moves the clock, and returns the only rule once it has been evaluated again."""

    def evaluated():
        return [rule for rule in json.loads(metlog.get("/api/alerts"))["rules"] if rule["evaluated"]]

    [last] = until("an evaluation", evaluated, 120)
    clock.set(at)
    return until("another", lambda: [it for it in evaluated() if it["evaluated"] != last["evaluated"]], 120)[0]


def test_receiver_is_told_of_the_start_and_the_end_but_not_of_a_restart(start, clock):
    clock.set(LAST_MINUTE - 60)
    traffic = Traffic(LAST_MINUTE + 2100)
    for _ in traffic.requests(3300, 5):
        traffic.span("web", "GET /", 9, fails=abs(traffic.at - LAST_MINUTE) < 420)

    with Stub() as receiver:
        settings = f'[alert]\nincidents = true\nwebhook = "http://{receiver.address}/"\n'
        metlog = start(settings)
        traffic.send(metlog)
        evaluate(metlog, clock, LAST_MINUTE)
        [alert] = until("the start", lambda: told(receiver), 180)
        assert " UTC, web fails. 100 % of " in alert["annotations"]["summary"]
        link = urllib.parse.urlsplit(alert["generatorURL"])
        assert "web fails" in text(listed(metlog, f"{link.path}?{link.query}"))
        metlog.stop()
        metlog.start()
        assert [it["phase"] for it in evaluate(metlog, clock, LAST_MINUTE + 140)["alerts"]] == ["firing"]
        assert [it["phase"] for it in evaluate(metlog, clock, LAST_MINUTE + 540)["alerts"]] == ["firing"]
        clock.set(LAST_MINUTE + 1500)
        until("the end", lambda: len(told(receiver)) > 1, 240)
    states = [(it["status"], it["labels"]["cause"], it["labels"]["severity"]) for it in told(receiver)]
    assert states == [("firing", "web", "critical"), ("resolved", "web", "critical")]
    resolution = told(receiver)[-1]["annotations"]["summary"]
    assert without_extent(resolution) == "From 23:52 UTC to 00:06 UTC, for 14 min, web failed."


class Fields(html.parser.HTMLParser):
    """What a browser would submit of a page's form, if nothing were changed."""

    def __init__(self, page):
        super().__init__()
        self.values, self.name, self.is_text = {}, None, False
        self.feed(page.decode().partition("<main")[2])

    def handle_starttag(self, tag, attrs):
        attrs = dict(attrs)
        self.name, self.is_text = attrs.get("name", self.name), tag == "textarea"
        is_plain = tag == "input" and "name" in attrs and attrs.get("type") not in ["checkbox", "radio"]
        if is_plain or "selected" in attrs or "checked" in attrs:
            self.values[self.name] = attrs.get("value", "")

    def handle_data(self, data):
        if self.is_text:
            self.values[self.name] = data


def test_one_click_makes_an_alert_that_can_be_silenced(start, clock):
    def submit(link, typed):
        form = Fields(metlog.get(link)).values | typed
        response = requests.post(f"http://127.0.0.1:{metlog.http}{link}", form, allow_redirects=False, timeout=60)
        assert response.status_code == 303, text(response.text)

    clock.set(LAST_MINUTE - 60)
    with Stub() as receiver:
        metlog = start(f'[alert]\nwebhook = "http://{receiver.address}/"\n')
        link = dict(links(metlog.get("/incidents").decode()))["Alert on incidents"]
        assert json.loads(metlog.get("/api/alerts"))["rules"] == [], "nobody is told unasked"
        submit(link, {"action": "save"})
        [rule] = until("the rule", lambda: json.loads(metlog.get("/api/alerts"))["rules"], 120)
        submit(f"/alerts/silence?rule={rule['rule']}&label.cause=cart", {"reason": "Known", "author": "jo"})
        traffic = Traffic(LAST_MINUTE + 900)
        for _ in traffic.requests(1800, 10):
            for service in ["cart", "web"]:
                traffic.span(service, "GET /", 9, fails=traffic.at >= LAST_MINUTE - 300)
        traffic.send(metlog)
        clock.set(LAST_MINUTE + 60)
        [alert] = until("the start", lambda: told(receiver), 180)
        assert without_extent(alert["annotations"]["summary"]) == "Since 23:54 UTC, web fails."
        assert (alert["labels"]["severity"], alert["labels"]["environment"]) == ("critical", "live")
        [rule] = json.loads(metlog.get("/api/alerts"))["rules"]
        assert sorted(it["labels"]["cause"] for it in rule["alerts"]) == ["cart", "web"]
