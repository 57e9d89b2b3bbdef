"""What an incident says about its cause, and who gets to know: the page, the API, the command and a receiver."""

import hashlib
import http.server
import json
import os
import subprocess
import threading
import time
import urllib.parse

import pytest
from metlog_process import free_port, until
from web_pages import links, send_otlp, text

SERVER, CLIENT, PRODUCER, CONSUMER = 2, 3, 4, 5
# Two hours ago, at the start of a minute.
PAST = int(time.time()) // 60 * 60 - 7200


def attributes(values):
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]


class Traffic:
    """Requests up to a time, with a change five minutes before it."""

    def __init__(self, end=PAST):
        self.end, self.spans = end, {}
        self.range = f"from={end - 3600}&to={end}"

    def requests(self, seconds=1200, every=4):
        for number, ago in enumerate(range(seconds, 0, -every)):
            self.at = self.end - ago
            yield number, ago <= 300

    def span(self, service, name, ms, parent=None, kind=SERVER, fails=False, about=None, after_ms=0, place="live"):
        start = (self.at * 1000 + after_ms) * 10**6
        span = {"traceId": parent["traceId"] if parent else os.urandom(16).hex(), "spanId": os.urandom(8).hex()}
        span |= {"parentSpanId": parent["spanId"] if parent else "", "name": name, "kind": kind}
        span |= {"startTimeUnixNano": str(start), "endTimeUnixNano": str(start + ms * 10**6)}
        span |= {"attributes": attributes(about or {}), "status": {"code": 2 if fails else 0}}
        self.spans.setdefault((service, place), []).append(span)
        return span

    def send(self, metlog):
        for (service, place), spans in self.spans.items():
            resource = {"attributes": attributes({"service.name": service, "deployment.environment": place})}
            send_otlp(metlog, "traces", {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]})

    def sentences(self, metlog):
        """The sentences without their times."""
        self.send(metlog)
        found = json.loads(metlog.get(f"/api/incidents?{self.range}"))["incidents"]
        return sorted(incident["sentence"].partition(" UTC, ")[2] for incident in found)


@pytest.fixture
def start(start_metlog):
    def started(extra="", **options):
        port = free_port()
        metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n', extra=extra, **options)
        metlog.otlp = port
        return metlog

    return started


def listed(metlog, path):
    return metlog.get(path).decode().partition('id="incidents"')[2].partition("</section>")[0]


def query(statement):
    return {"db.system": "postgresql", "db.statement": statement}


@pytest.mark.parametrize("second", [0, 29, 59])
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

    assert traffic.sentences(start()) == [
        "blog is slow. That is 12 queries for a request, usually 1: “select ?”.",
        "calls to PostgreSQL are slow. The worst statement is “select * from orders where id = ?”. "
        "shop is slow because of it.",
        "cart fails in staging.",
        "crm fails for tenant.id t1.",
        "site is slow on GET /it's.",
        "worker is behind. Jobs waited more than 10 s in the queue.",
    ]


def test_page_command_and_table_show_the_same_incident(start, binary):
    metlog, traffic = start(), Traffic()
    for _, is_bad in traffic.requests():
        call = traffic.span("web", "call", 6 + 250 * is_bad, traffic.span("web", "GET /", 20 + 250 * is_bad), CLIENT)
        traffic.span("cart", "GET /", 5, call)
    sentence = "calls to cart are slow. web is slow because of it."
    assert traffic.sentences(metlog) == [sentence]

    offered = dict(links(listed(metlog, f"/services?service=cart&{traffic.range}")))
    assert "between web and cart call 250 ms" in text(metlog.get(offered["Details"]).decode())
    assert "75 selected spans, 15 others" in text(metlog.get(offered["Compare"]).decode())
    command = [binary, "incidents", "--server", f"127.0.0.1:{metlog.http}", "--from", "-3h", "--to", str(PAST)]
    since = time.strftime("%H:%M", time.gmtime(PAST - 300))
    assert subprocess.check_output(command, text=True) == f"slow: Since {since} UTC, {sentence}\n"
    sql = urllib.parse.quote("select * from :incidents")
    assert sentence in text(metlog.get(f"/explore?sql={sql}&{traffic.range}").decode())


def test_restricted_reader_learns_nothing_of_other_services(start):
    access = "".join(
        f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rights}\n'
        for name, rights in [("root", 'role = "admin"'), ("reader", 'loggers = ["web"]')]
    )
    metlog, traffic = start(access, token="root"), Traffic()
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


def test_statsd_counters_tell_which_requests_failed(start):
    metlog = start('[[services]]\nname = "shop"\nmetrics = ["shop"]\n')
    metlog.send(metlog.statsd, ["shop.request:7|ms\nshop.response.503:1|c"] * 40)
    until("the incident", lambda: b"shop fails." in metlog.get("/api/incidents"), 120)


def test_receiver_is_told_of_the_start_and_the_end_but_not_of_a_restart(start):
    alerts = []

    class Hook(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            alerts.extend(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"])
            self.send_response(204)
            self.end_headers()

    def send(fails, every):
        # Requests that are stamped ahead keep the service from falling silent on a slow machine.
        traffic = Traffic(began + 600)
        for _ in traffic.requests(1800, every):
            for _ in range(1 if fails else 5):
                traffic.span("web", "GET /", 9, fails=fails and traffic.at > began - 600)
        traffic.send(metlog)

    with http.server.HTTPServer(("127.0.0.1", 0), Hook) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        metlog = start(f'[alert]\nincidents = true\nwebhook = "http://127.0.0.1:{receiver.server_port}/"\n')
        began = int(time.time())
        send(True, 40)
        until("the start", lambda: alerts, 180)
        assert alerts[0]["annotations"]["summary"].endswith(" UTC, web fails.")
        link = urllib.parse.urlsplit(alerts[0]["generatorURL"])
        assert "web fails" in text(listed(metlog, f"{link.path}?{link.query}"))
        metlog.stop()
        metlog.start()
        # Beside so many good requests, the failures are too few.
        send(False, 1)
        until("the end", lambda: len(alerts) > 1, 240)
        receiver.shutdown()
    assert [(it["status"], it["labels"]["cause"]) for it in alerts] == [("firing", "web"), ("resolved", "web")]
