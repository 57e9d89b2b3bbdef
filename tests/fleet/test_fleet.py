"""Real listeners and servers on one warehouse: queries, the tail, traces, Graphite, status and alerts see them all."""

import hashlib
import http.server
import json
import signal
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections import Counter

import clock
import pytest
import requests
from http_stub import Stub
from metlog_process import Metlog, all_stored, until
from reloading import token
from wire import wire_datagram

PAYLOADS = "select payload from messages order by payload"
# A loaded machine must not make a peer seem slow.
PATIENT = '[fleet]\ntimeout = "30s"\n'
SECRET = 'token = "0123456789abcdef"\nnetworks = ["127.0.0.1"]\n'


def announced_instance(listener):
    """The process that the warehouse names for it, if any."""
    announcement = listener.folder.parent / "warehouse/listeners" / f"{listener.folder.name}.json"
    return json.loads(announcement.read_text())["instance"] if announcement.exists() else None


def wait_until_announced(listener, previous=None):
    """A start waits only a second for its announcement, so a listener can be healthy before its peers know it."""
    until("the listener is announced", lambda: announced_instance(listener) not in (None, previous))


def start_again(listener):
    previous = announced_instance(listener)
    listener.start()
    wait_until_announced(listener, previous)


@pytest.fixture
def start(binary, tmp_path):
    started = []

    def start(name, command="listen", extra=PATIENT, roll="1h", **options):
        (tmp_path / name).mkdir()
        place = {"name": name, "command": command, "warehouse": tmp_path / "warehouse"}
        started.append(Metlog(binary, tmp_path / name, extra=extra, roll=roll, **place, **options))
        if command != "serve":
            wait_until_announced(started[-1])
        return started[-1]

    yield start
    for process in started:
        process.kill()


def request(server, path, token=None):
    headers = {"Authorization": f"Bearer {token}"} if token else server.headers
    return urllib.request.urlopen(
        urllib.request.Request(f"http://127.0.0.1:{server.http}{path}", None, headers), timeout=90
    )


def query(server, sql, token=None):
    """The first column of the rows at hand, and why they are partial."""
    with request(server, "/api/sql?" + urllib.parse.urlencode({"query": sql, "partial": "true"}), token) as response:
        return [next(iter(row.values())) for row in json.load(response)], response.headers["metlog-partial"]


def deliver(listener, datagrams, port=None):
    before = listener.ledger()["received"]
    listener.send(port or listener.metlog, datagrams)
    until("the datagrams arrive", lambda: listener.ledger()["received"] >= before + len(datagrams))


def send(listener, *payloads, logger="app"):
    deliver(listener, [json.dumps({"type": "t", "logger": logger, "payload": payload}) for payload in payloads])


def status(server, *options):
    command = [server.binary, "status", "--fleet", "--server", f"127.0.0.1:{server.http}", *options]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_each_row_is_seen_once_while_segments_are_stored_and_merged(start):
    listeners = [start("a", "up", roll="200ms"), start("b", roll="300ms"), start("c", roll="100ms")]
    servers, sent, compactor = [start("server", "serve"), listeners[0]], [], None
    for turn in range(24):
        for number, listener in enumerate(listeners):
            sent.append(f"{turn:02}.{number}")
            send(listener, sent[-1])
        if turn == 12:
            listeners[1].kill()
            start_again(listeners[1])
        if compactor is None or compactor.poll() is not None:
            compactor = subprocess.Popen(
                [servers[0].binary, "compact", "--config", servers[0].config], stdout=subprocess.DEVNULL
            )
        assert query(servers[turn % 2], PAYLOADS) == (sent, None)
    assert compactor.wait() == 0
    for listener in listeners:
        all_stored(listener)
    assert query(servers[0], "select sum(stored) from listeners") == ([len(sent)], None)


def test_killed_listener_is_named_and_stopped_one_is_not(start):
    killed, stopped, server = start("killed"), start("stopped"), start("server", "serve")
    send(killed, "k1", "k2")
    send(stopped, "s1")
    assert query(server, PAYLOADS) == (["k1", "k2", "s1"], None)
    assert status(server).returncode == 0
    stopped.stop()
    assert query(server, PAYLOADS) == (["k1", "k2", "s1"], None)

    killed.kill()
    rows, partial = query(server, PAYLOADS)
    assert rows == ["s1"]
    assert partial.startswith("unstored rows of the listener killed are missing: Connection refused")
    assert query(server, "select count(*) from messages where timestamp < now() - interval '1 hour'") == ([0], None)
    warning = "killed is down, and had 2 unstored messages"
    shown = status(server)
    assert shown.returncode == 1
    assert warning in shown.stdout
    assert shown.stdout.splitlines()[3].split()[:4] == ["total", "3", "1", "2"]
    assert warning in server.get("/").decode()
    states = [(row["name"], row["state"]) for row in json.loads(status(server, "--json").stdout)["listeners"]]
    assert states == [("killed", "down"), ("stopped", "stopped")]

    start_again(killed)
    assert query(server, PAYLOADS) == (["k1", "k2", "s1"], None)


def test_scripts_fail_beside_a_dead_listener_until_it_is_retired(start, tmp_path):
    dead, alive, server = start("dead"), start("alive"), start("server", "serve")
    send(dead, "d")
    send(alive, "a")
    dead.kill()
    url = f"http://127.0.0.1:{server.http}"

    def post(address="", headers=None, **body):
        return requests.post(f"{url}/api/sql{address}", json={"query": PAYLOADS} | body, headers=headers, timeout=90)

    def command(*options):
        words = [server.binary, "query", "--server", url, "--format", "csv", *options, PAYLOADS]
        return subprocess.run(words, capture_output=True, text=True, check=False)

    refused = [post(), post("?format=frames"), post("?format=parquet"), post("?partial=true", strict=True)]
    refused += [requests.get(f"{url}/api/sql", {"query": PAYLOADS}, timeout=90), post(partial=False)]
    refused += [requests.get(f"{url}/explore/export", {"sql": PAYLOADS, "partial": "true"}, timeout=90)]
    for response in refused:
        assert response.status_code == 503 and "delete `listeners/dead.json`" in response.text, response.text
    assert "add `partial=true`" in refused[0].text
    for response in [post("?partial=true"), post(partial=True), post(headers={"metlog-partial": "true"})]:
        assert response.json() == [{"payload": "a"}] and "the listener dead" in response.headers["metlog-partial"]
    failed, at_hand = command(), command("--partial")
    assert (failed.returncode, failed.stdout) == (1, "") and "listeners/dead.json" in failed.stderr
    assert "add --partial" in failed.stderr
    assert (at_hand.returncode, at_hand.stdout) == (0, "payload\na\n") and "partial result" in at_hand.stderr
    assert post(query="select state from listeners order by name").json() == [{"state": "up"}, {"state": "down"}]

    (tmp_path / "warehouse/listeners/dead.json").unlink()
    assert (command().stdout, post().status_code) == ("payload\na\n", 200)


def test_a_clean_stop_fails_no_query_that_is_running(start):
    listener, server = start("a"), start("server", "serve")
    # The scan of `messages` begins only once the other side of the join is done, and so long after the snapshot.
    slow = "select count(*) from (select max(value % 7) as m from range(500000)) join messages on m = 6"
    for number in range(1, 4):
        send(listener, str(number))
        stopping = threading.Timer(0, listener.stop)
        assert query(server, slow) == ([number], None)
        stopping.start()
        while stopping.is_alive():
            assert query(server, slow) == ([number], None)
        assert listener.process.returncode == 0
        start_again(listener)


def test_status_explains_what_a_server_lacks(start):
    server = start("server", "serve", "[fleet]\nenabled = false\n")
    assert "is not part of a fleet" in status(server).stderr
    command = [server.binary, "status", "--server", f"127.0.0.1:{server.http}"]
    assert "has no ledger" in subprocess.run(command, capture_output=True, text=True, check=False).stderr


def test_failed_start_makes_no_result_partial(start, tmp_path):
    listener, server = start("a"), start("server", "serve")
    send(listener, "a1")
    listener.stop()
    announcement = tmp_path / "warehouse/listeners/a.json"
    before = json.loads(announcement.read_text())["instance"]
    # The mesh agent starts last, after the announcement.
    with socket.create_server(("127.0.0.1", 0)) as taken:
        mesh = f'[mesh]\nlisten = "127.0.0.1:{taken.getsockname()[1]}"\npeers = []\n'
        listener.config.write_text(listener.config.read_text() + mesh)
        command = [listener.binary, "listen", "--config", listener.config]
        failed = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert failed.returncode == 1
    assert "mesh.listen" in failed.stderr
    assert json.loads(announcement.read_text())["instance"] != before
    assert query(server, PAYLOADS) == (["a1"], None)
    assert query(server, "select state from listeners") == (["stopped"], None)


def test_frozen_listener_is_partial_until_it_is_gone(start, tmp_path):
    frozen = start("frozen")
    send(frozen, "f1")
    announcement = tmp_path / "warehouse/listeners/frozen.json"
    until("the count is announced", lambda: json.loads(announcement.read_text())["ledger"]["held"] == 1)
    frozen.process.send_signal(signal.SIGSTOP)
    server = start("server", "serve", '[fleet]\ntimeout = "500ms"\n')
    until("it is named", lambda: "the listener frozen" in query(server, PAYLOADS)[1])
    forgetful = start("forgetful", "serve", '[fleet]\ntimeout = "500ms"\ngone_after = "3s"\n')
    until("it is gone", lambda: query(forgetful, PAYLOADS) == ([], None))
    assert query(forgetful, "select state || ' ' || held from listeners")[0] == ["gone 1"]
    frozen.process.send_signal(signal.SIGCONT)
    until("it is back", lambda: query(server, PAYLOADS) == (["f1"], None))


def test_traces_series_and_senders_span_listeners(start):
    listeners, server, now = [start("a"), start("b")], start("server", "serve"), int(clock.now() * 1e6)
    trace = bytes(15) + b"\x07"
    for number, listener in enumerate(listeners, 1):
        span = (trace, number.to_bytes(8, "big"), (number - 1).to_bytes(8, "big"), "get", now * 1000, 5000, {}, [])
        deliver(listener, [wire_datagram(number, 0, now, 1, f"host{number}", f"service{number}", [], [span])])
        deliver(listener, [f"hits:{number}|c"], listener.statsd)
    for path in (f"/api/traces/{trace.hex()}", "/api/traces?service=service2"):
        assert [len(found["spans"]) for found in json.loads(server.get(path))["data"]] == [2]
    assert query(server, "select hostname from senders order by 1") == (["host1", "host2"], None)

    def hits():
        series = json.loads(server.get("/render?target=stats.counters.hits.count&from=-5min&format=json"))
        return sum(value or 0 for one in series for value, _ in one["datapoints"])

    until("both windows are in the graph", lambda: hits() == 3)
    assert [listener.ledger()["stored"] for listener in listeners] == [0, 0]


def test_authentication_and_restriction_hold_on_peers(start):
    def entry(name, rights):
        return f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rights}\n'

    access = entry("root", 'role = "admin"') + entry("ann", 'loggers = ["sync"]')
    listener, server = (
        start(name, command, PATIENT + SECRET + access, token="root")
        for name, command in (("a", "listen"), ("b", "up"))
    )
    with request(server, "/api/tail", "ann") as tail:
        send(listener, "secret", logger="other")
        send(listener, "from a", logger="sync")
        assert json.loads(tail.readline())["payload"] == "from a"
        send(server, "from b", logger="sync")
        assert json.loads(tail.readline())["payload"] == "from b"
    assert query(server, PAYLOADS) == (["from a", "from b", "secret"], None)
    assert query(server, PAYLOADS, "ann") == (["from a", "from b"], None)
    with pytest.raises(urllib.error.HTTPError, match="403"):
        request(server, "/api/fleet", "ann")
    rows, partial = query(start("stranger", "serve"), PAYLOADS)
    assert rows == []
    assert "(a, b); a: it requires fleet.token" in partial


def test_tail_on_serve_filters_and_reports_a_lost_listener(start):
    a, b, server = start("a"), start("b"), start("server", "serve")
    with request(server, "/api/tail?filter=wanted") as tail:
        for listener, payload in ((a, "wanted 1"), (b, "wanted 2")):
            send(listener, "other", payload)
            assert json.loads(tail.readline())["payload"] == payload
        b.kill()
        assert json.loads(tail.readline())["gap"].startswith("messages of the listener b are not shown")


def test_servers_with_the_same_rule_notify_once(start, tmp_path):
    told = Counter()

    class Webhook(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            told[json.loads(self.rfile.read(int(self.headers["Content-Length"])))["status"]] += 1
            self.send_response(204)
            self.end_headers()

    (tmp_path / "reports").mkdir()
    (tmp_path / "reports/odd.toml").write_text(
        'title = "Odd"\nsql = "select count(*) % 2 as n from messages"\n[alert]\nthreshold = 0\nevery = "1s"\n'
    )
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as webhook:
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        extra = f'{PATIENT}[web]\nreports = "{tmp_path}/reports"\n[alert]\nwebhook = "http://127.0.0.1:{webhook.server_port}/"\n'
        listener, servers = start("a"), [start("first", "serve", extra), start("second", "serve", extra)]

        def alerts():
            return [
                alert for server in servers for alert in json.loads(server.get("/api/alerts"))["rules"][0]["alerts"]
            ]

        until("the rule is read", lambda: all(json.loads(server.get("/api/alerts"))["rules"] for server in servers))
        send(listener, "1")
        until("both know that the webhook was told", lambda: len([alert for alert in alerts() if alert["told"]]) == 2)
        send(listener, "2")
        until("both know that it is resolved", lambda: not alerts())
        webhook.shutdown()
    assert told == {"firing": 1, "resolved": 1}


def test_apis_answer_beside_a_dead_listener_as_far_as_their_clients_can_be_told(start):
    dead, server = start("dead"), start("server", "up", flush="1s")
    deliver(server, ["depth:7|g"], server.statsd)
    promql = "/prometheus/api/v1/query?query=depth"
    until("the window is closed", lambda: json.loads(server.get(promql))["data"]["result"])
    dead.kill()
    for path, expected in [(promql, "'7'"), ("/prometheus/api/v1/label/__name__/values", "depth")]:
        body = json.loads(server.get(path))
        assert expected in str(body["data"]) and "the listener dead" in body["warnings"][0]
    without_warnings = {
        "/render?format=json&target=stats.gauges.depth&from=-5min": "depth",
        "/metrics/find?query=stats.gauges.*": "depth",
        "/api/v2/traces?limit=1": "[]",
    }
    for path, expected in without_warnings.items():
        with request(server, path + "&partial=true") as response:
            assert expected in response.read().decode() and "the listener dead" in response.headers["metlog-partial"]
    for path in [*without_warnings, promql + "&strict=true&partial=true"]:
        with pytest.raises(urllib.error.HTTPError, match="503"):
            request(server, path)
    command = [server.binary, "query", "--server", f"127.0.0.1:{server.http}", "--promql", "depth"]
    at_hand = subprocess.run([*command, "--partial"], capture_output=True, text=True, check=True)
    assert "partial result" in at_hand.stderr
    assert subprocess.run(command, capture_output=True, check=False).returncode == 1


def test_rules_fire_beside_a_dead_listener_unless_its_rows_could_be_the_cause(start, tmp_path):
    count = "select count(*) from messages where timestamp >= :from and timestamp < :to and payload = '{}'"
    rules = {
        "errors": f'sql = "{count.format("error")}"\n[alert]\nthreshold = "> 0"',
        "silence": f'sql = "{count.format("alive")}"\n[alert]\nthreshold = "< 1"',
        "depth": 'promql = "depth > 5"\n[alert]',
        "absence": 'promql = "absent(alive)"\n[alert]',
    }
    (tmp_path / "rules").mkdir()
    for name, text in rules.items():
        (tmp_path / f"rules/{name}.toml").write_text(text + '\nevery = "1s"\n')
    dead, busy = start("dead"), start("busy", flush="1s")
    send(dead, "alive")
    dead.kill()
    send(busy, "error")
    deliver(busy, ["depth:7|g"], busy.statsd)
    with Stub() as hook:

        def told(status):
            alerts = [alert for sent in hook.requests for alert in json.loads(sent.body)["alerts"]]
            return {it["labels"]["rule"]: it["annotations"]["summary"] for it in alerts if it["status"] == status}

        extra = f'{PATIENT}[web]\nreports = "{tmp_path}/rules"\n[alert]\nwebhook = "http://{hook.address}/"\n'
        server = start("server", "serve", extra)
        until("they fire", lambda: told("firing").keys() >= {"errors", "depth", "metlog/outage"})
        assert len(hook.requests) == 3 and all("the listener dead" in text for text in told("firing").values())
        assert 'metlog_alert_rule_lateness_seconds{rule="silence"}' in server.get("/metrics").decode()
        assert ">partial<" in server.get("/alerts").decode()
        start_again(dead)
        until("the outage ends", lambda: "metlog/outage" in told("resolved") and "absence" in told("firing"))
        assert "silence" not in told("firing")


def test_rules_without_an_end_catch_up_one_window_at_a_time(start, tmp_path):
    starts = {"from": ":from", "now": "now() - interval '4 seconds'"}
    (tmp_path / "rules").mkdir()
    for name, since in starts.items():
        sql = f"select logger, count(*) from messages where timestamp >= {since} group by 1"
        window = 'window = "4s"' if name == "from" else ""
        (tmp_path / f"rules/{name}.toml").write_text(f'sql = "{sql}"\n[alert]\nthreshold = 1\nevery = "1s"\n{window}')
    listener = start("web")
    with Stub() as hook:

        def told(status):
            alerts = [alert for sent in hook.requests for alert in json.loads(sent.body)["alerts"]]
            return {(it["labels"]["rule"], it["labels"].get("logger")) for it in alerts if it["status"] == status}

        extra = f'{PATIENT}[web]\nreports = "{tmp_path}/rules"\n[alert]\nwebhook = "http://{hook.address}/"\n'
        server = start("server", "serve", extra)
        state = server.folder / f"data/alerts-serve-{server.http}.json"
        until("both have run", lambda: state.exists() and state.read_text().count('"wholly"') >= 2)
        server.kill()
        send(listener, "first", logger="spread")
        send(listener, "first", "second", logger="burst")
        # No window may reach from these messages to the next, or to the server's return.
        time.sleep(4.5)
        send(listener, "second", logger="spread")
        server.start()
        expected = {(name, "burst") for name in starts}
        until("the bursts are reported", lambda: told("resolved") >= expected, 180)
        assert told("firing") == expected


def test_a_quiet_service_that_fails_is_listed_among_many(start):
    server = start("server", "up")
    for _ in range(2):
        for first in range(0, 210, 30):
            names = [f"busy{number}" for number in range(first, first + 30)]
            deliver(server, [json.dumps({"type": "t", "logger": name, "severity": 6}) for name in names])
    deliver(server, [json.dumps({"type": "t", "logger": "quiet", "severity": 3})])
    page = server.get(f"/services?from={int(clock.now()) - 600}&to={int(clock.now()) + 600}").decode()
    assert ">quiet</a>" in page and "Showing 201 of 211 services" in page


def test_only_the_server_needs_the_rules_for_services(start):
    rule = '[[services]]\nname = "notes"\nloggers = ["werkzeug", "notes.*"]\nmetrics = ["db"]\n'
    tokens = token("access", "all") + token("access", "team", 'loggers = ["notes"]')
    # The server's rules also prevail over a listener's own.
    listener = start("listener", extra=f'{PATIENT}{SECRET}[[services]]\nname = "notes"\nloggers = ["bank"]\n')
    server = start("server", "serve", PATIENT + SECRET + rule + tokens, token="all")
    with request(server, "/api/tail", "team") as own, request(server, "/api/tail?filter=service%3Dnotes") as filtered:
        for logger in ["bank", "werkzeug", "mail", "notes.views"]:
            send(listener, logger, logger=logger)
        for tail in [own, filtered]:
            payloads = (json.loads(line)["payload"] for line in tail if b'"payload"' in line)
            assert [next(payloads), next(payloads)] == ["werkzeug", "notes.views"]
    assert query(server, PAYLOADS, "team") == (["notes.views", "werkzeug"], None)

    deliver(listener, ["db.reads:1|c", "cache.reads:1|c"], listener.statsd)
    names = "select distinct name from metrics where name like '%.reads' order by 1"
    until("the window closes", lambda: query(server, names) == (["cache.reads", "db.reads"], None))
    assert query(server, names, "team") == (["db.reads"], None)
    assert listener.ledger()["stored"] == 0
