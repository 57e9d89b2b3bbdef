"""A running server takes a changed file whole or not at all, says what it did, and loses nothing meanwhile."""

import http.client
import itertools
import json
import signal
import socket
import ssl
import subprocess
from datetime import timedelta

import clock
import pytest
import requests
from http_stub import Stub
from metlog_process import Metlog, all_stored, free_port, until
from reloading import command, edit, reload, sending, token

ADMIN = token("access", "root", 'role = "admin"')


def message(payload, **more):
    return json.dumps({"type": "t", "logger": "shop", "payload": payload, **more})


def query(metlog, sql):
    response = requests.get(
        f"http://127.0.0.1:{metlog.http}/api/sql", {"query": sql}, headers=metlog.headers, timeout=60
    )
    assert response.ok, response.text
    return [next(iter(row.values())) for row in response.json()]


def payloads(metlog):
    return query(metlog, "select payload from messages order by 1")


def status_as(metlog, secret):
    headers = {"Authorization": f"Bearer {secret}"}
    return requests.get(f"http://127.0.0.1:{metlog.http}/api/user", headers=headers, timeout=60).status_code


@pytest.mark.parametrize("program", ["up", "serve", "agent"])
def test_a_file_is_applied_whole_or_refused_and_reported(binary, agent_binary, tmp_path, program):
    options = {"command": "listen" if program == "agent" else program, "extra": ADMIN, "token": "root"}
    metlog = Metlog(agent_binary if program == "agent" else binary, tmp_path, **options)
    server = ["--server", f"127.0.0.1:{metlog.http}", "--access-token"]
    try:
        edit(metlog, "", token("access", "ann"))
        metlog.process.send_signal(signal.SIGHUP)
        until("the new token works", lambda: status_as(metlog, "ann") == 200)
        assert reload(metlog) == "reloaded: no setting was changed\n"
        assert "role `admin`" in command(metlog, "reload", *server, "ann").stderr

        for mistake, cause in [("[limits]\nmemmory = 1\n", "did you mean `memory`"), ("[limits\n", "metlog.toml:")]:
            assert cause in reload(metlog, "", token("access", "bob") + mistake, code=2)
            over_http, status = (command(metlog, name, *server, "root") for name in ("reload", "status"))
            assert (over_http.returncode, status.returncode) == (2, 1)
            health = metlog.health()
            texts = [over_http.stderr, status.stdout + status.stderr, metlog.log(), health["problems"][0]]
            assert all(cause in text for text in texts) and health["ok"], texts
            assert status_as(metlog, "bob") == 401
            edit(metlog, token("access", "bob") + mistake, "")

        edit(metlog, "percentiles = [90]", "percentiles = [99]")
        warning = "changed, but not in force until a restart: statsd.percentiles"
        assert reload(metlog, "", token("access", "bob")) == f"reloaded: access.tokens\nwarning: {warning}\n"
        assert status_as(metlog, "bob") == 200
        assert warning in reload(metlog) and warning in metlog.health()["warnings"]
        assert metlog.health()["problems"] == []
        edit(metlog, "percentiles = [99]", "percentiles = [90]")
        assert command(metlog, "reload", *server, "root").stdout == "reloaded: no setting was changed\n"
        assert warning not in metlog.health()["warnings"]
    finally:
        metlog.kill()


def test_nothing_is_lost_under_load_and_a_kill_changes_no_row(start_metlog, tmp_path):
    web, otlp, log = free_port(), free_port(), tmp_path / "app.log"
    files = f'[[listener.files]]\npaths = ["{log}"]\nlogger = "file_0"\n'
    extra = ADMIN + token("listener.submit", "shipper", 'loggers = ["*"]') + files
    log.touch()
    listener = f'http = "127.0.0.1:{web}"\notlp_http = "127.0.0.1:{otlp}"\n'
    metlog = start_metlog(listener=listener, extra=extra, token="root", roll="1h")
    # Unlike a session of requests, this would fail if the connection were closed.
    connection = http.client.HTTPConnection("127.0.0.1", web, timeout=60)

    def post(n):
        connection.request("POST", "/api/messages", message(f"http {n}"), {"Authorization": "Bearer shipper"})
        assert json.load(connection.getresponse())["accepted"] == 1

    def export(n):
        body = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": f"otlp {n}"}}]}]}]}
        requests.post(f"http://127.0.0.1:{otlp}/v1/logs", json=body, timeout=60).raise_for_status()

    with (
        log.open("a", buffering=1) as file,
        sending(lambda n: metlog.send(metlog.metlog, [message(f"udp {n}")]), 0.002) as datagrams,
        sending(lambda n: file.write(f"file {n}\n"), 0.002) as lines,
        sending(post, 0.002) as posts,
        sending(export, 0.002) as exports,
    ):
        for turn in range(1, 16):
            edit(metlog, f"file_{turn - 1}", f"file_{turn}")
            more = token("access", f"reader {turn}") + token("listener.submit", f"app {turn}", 'loggers = ["a"]')
            assert reload(metlog, "", more) == "reloaded: access.tokens, listener.files, listener.submit.tokens\n"
            until("requests go on", lambda least=turn: min(len(posts), len(exports)) > least)
    sent = {"udp": datagrams, "file": lines, "http": posts, "otlp": exports}
    expected = sorted(f"{way} {n}" for way, numbers in sent.items() for n in numbers)
    until("all arrive", lambda: metlog.ledger()["received"] >= len(expected), 60)
    assert payloads(metlog) == expected
    rows = "select concat_ws(' ', timestamp, logger, payload) from messages order by 1"
    before = query(metlog, rows)
    metlog.kill()
    metlog.start()
    assert query(metlog, rows) == before


def test_rules_change_together_for_later_input_only(start_metlog):
    def rules(turn):
        return (
            f'[listener.fields]\nturn = "{turn}"\n[[rules]]\nwhere = "type=t"\nset = {{ rule = "{turn}" }}\n'
            f'[[privacy.rules]]\npayload = "secret"\naction = "mask"\nmask = "{turn}"\n'
        )

    def wait_for_more():
        least = len(sent) + 5
        until("more arrive", lambda: metlog.ledger()["received"] > least)

    metlog = start_metlog(roll="1h")
    rows = "select concat_ws(' ', payload, fields['turn'], fields['rule']) from messages order by 1"
    with sending(lambda n: metlog.send(metlog.metlog, [message(f"{n:06} secret")]), 0.002) as sent:
        for turn in range(6):
            wait_for_more()
            change = (rules(turn - 1), rules(turn)) if turn else ("", rules(0))
            assert reload(metlog, *change) == "reloaded: listener.fields.turn, privacy.rules, rules\n"
        wait_for_more()
    until("all arrive", lambda: metlog.ledger()["received"] == len(sent))
    before = query(metlog, rows)
    assert [int(row[:6]) for row in before] == sent
    changes = [text for text, _ in itertools.groupby(row[7:] for row in before)]
    assert changes == ["secret", *(f"{turn} {turn} {turn}" for turn in range(6))]

    reload(metlog, "", '[[rules]]\nwhere = "logger=shop"\ndrop = true\n')
    metlog.send(metlog.metlog, [message("dropped")])
    until("it is filtered", lambda: metlog.ledger()["filtered"] == 1)
    metlog.kill()
    metlog.start()
    assert query(metlog, rows) == before


def test_files_wait_for_the_restart_that_kubernetes_needs(start_metlog, tmp_path):
    metlog = start_metlog()
    pods = f'[listener.kubernetes]\nnode = "n"\nurl = "http://127.0.0.1:{free_port()}"\n'
    printed = reload(metlog, "", f'[[listener.files]]\npaths = ["{tmp_path}/*.log"]\n{pods}')
    assert "no setting was changed" in printed and "listener.files" in printed


def test_files_are_added_changed_and_removed(start_metlog, tmp_path):
    metlog, one, two = start_metlog(), tmp_path / "one.log", tmp_path / "two.log"

    def write(text):
        for log in (one, two):
            with log.open("a") as file:
                file.write(f"{log.stem} {text}\n")

    def wait_for(*expected):
        rows = "select logger || ': ' || payload from messages order by 1"
        until(f"the rows are {expected}", lambda: query(metlog, rows) == sorted(expected), 60)

    write("a")
    reload(metlog, "", f'[[listener.files]]\npaths = ["{one}"]\nlogger = "first"\n')
    wait_for("first: one a")
    reload(metlog, str(one), str(two))
    write("b")
    wait_for("first: one a", "first: two a", "first: two b")
    assert [file["path"] for file in json.loads(metlog.get("/api/files"))["files"]] == [str(two)]
    reload(metlog, f'"{two}"]\nlogger = "first"', f'"{tmp_path}/*.log"]\nlogger = "second"')
    write("c")
    wait_for("first: one a", "first: two a", "first: two b", "second: one b", "second: one c", "second: two c")


def test_certificates_are_replaced_and_a_bad_one_changes_nothing(start_metlog, tmp_path):
    def make(name):
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        files = ["-keyout", tmp_path / f"{name}.key", "-out", tmp_path / f"{name}.pem"]
        subprocess.run([*request, "-subj", "/CN=metlog", *files], check=True, capture_output=True)
        return {(tmp_path / f"{name}.pem").read_text()}

    first, ports = make("first"), [free_port() for _ in range(3)]
    files = f'certificate = "{tmp_path}/first.pem"\nkey = "{tmp_path}/first.key"\n'
    extra = f'flight = "127.0.0.1:{ports[0]}"\n[listener.tls]\n{files}'
    extra += f'[fleet]\nlisten = "127.0.0.1:{ports[1]}"\n[fleet.tls]\nca = "{tmp_path}/ca.pem"\n{files}'
    make("ca")
    metlog = start_metlog(listener=f'http = "127.0.0.1:{ports[2]}"\n', extra=extra)
    assert "until a restart: access.tls.certificate, access.tls.key" in reload(metlog, "", f"[access.tls]\n{files}")
    metlog.stop()
    with subprocess.Popen([metlog.binary, "up", "--config", metlog.config], stdout=subprocess.PIPE) as process:

        def shown():
            return {ssl.get_server_certificate(("127.0.0.1", port), timeout=60) for port in [*ports, metlog.http]}

        try:
            assert process.stdout.readline() == b"metlog is up.\n" and shown() == first
            renewed = make("first")
            reload(metlog)
            assert shown() == renewed
            second = make("second")
            edit(metlog, "first.pem", "second.pem")
            assert "first.key" in reload(metlog, code=2) and shown() == renewed
            reload(metlog, "first.key", "second.key")
            assert shown() == second
        finally:
            process.kill()


def test_an_overdue_notification_goes_to_the_new_receiver(start_metlog, tmp_path):
    sql = "select payload, count(*) as n from messages group by 1"
    (tmp_path / "any.toml").write_text(f'title = "Any"\nsql = "{sql}"\n[alert]\nthreshold = 0\nevery = "1s"\n')
    metlog = start_metlog(extra=f'[web]\nreports = "{tmp_path}"\n')
    with Stub(lambda _: (500, {}, b"")) as broken, Stub() as working:
        receiver = f'[[alert.receivers]]\nname = "default"\nurl = "http://{broken.address}/"\n'
        assert reload(metlog, "", receiver) == "reloaded: alert.receivers\n"
        metlog.send(metlog.metlog, [message("disk")])
        until("the first receiver is tried", lambda: broken.requests, 60)
        reload(metlog, broken.address, working.address)
        assert b"disk" in until("the second is notified", lambda: working.requests, 60)[0].body
        reload(metlog, receiver.replace(broken.address, working.address), "")
        assert json.loads(metlog.get("/api/alerts"))["receivers"] == []


def test_retention_applies_only_to_the_warehouse_that_it_is_meant_for(start_metlog):
    metlog = start_metlog(roll="100ms", extra='[warehouse]\nreplace_after = "1s"\ninterval = "500ms"\n')
    ages = {"new": 0, "old": 5, "oldest": 50}
    times = {name: (clock.utc() - timedelta(days=age)).isoformat() for name, age in ages.items()}
    metlog.send(metlog.metlog, [message(name, timestamp=time) for name, time in times.items()])
    until("they arrive", lambda: payloads(metlog) == list(ages), 60)
    all_stored(metlog)
    edit(metlog, '/warehouse"', '/other"')
    printed = reload(metlog, "", 'retention = { messages = "1d" }\n')
    assert "until a restart: sink.parquet.url, warehouse.retention.messages" in printed
    edit(metlog, '/other"', '/warehouse"')
    for retention, left in [('"10d"', ["new", "old"]), ('"2d"', ["new"])]:
        now = metlog.config.read_text().rpartition("messages = ")[2]
        assert reload(metlog, now, f"{retention} }}\n") == "reloaded: warehouse.retention.messages\n"
        until("rows expire", lambda left=left: payloads(metlog) == left, 90)
    reload(metlog, '"2d"', '"100d"')
    metlog.send(metlog.metlog, [message("oldest", timestamp=times["oldest"])])
    until("it is stored", lambda: metlog.ledger()["stored"] == 4, 60)
    passes = set()
    until(
        "passes go by",
        lambda: passes.add(json.loads(metlog.get("/api/warehouse"))["updated_at"]) or len(passes) > 3,
        90,
    )
    assert payloads(metlog) == ["new", "oldest"]
    assert "compaction failed" not in metlog.log()


def test_a_listener_becomes_a_gateway_and_tokens_are_rotated(start_metlog):
    port = free_port()
    gateway = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', name="gateway")
    reload(gateway, "", token("listener.gateway", "first", 'hosts = ["web"]'))
    forward = f'gateways = ["http://127.0.0.1:{port}"]\ntoken = "first"\n'
    host = start_metlog(command="listen", name="web", forward=forward, roll="200ms")
    host.send(host.metlog, [message("a")])
    until("it is stored", lambda: host.ledger()["stored"] == 1, 60)
    reload(gateway, *(token("listener.gateway", name, 'hosts = ["web"]') for name in ("first", "second")))
    host.send(host.metlog, [message("b")])
    until("the old token is refused", lambda: any("token" in problem for problem in host.health()["problems"]), 60)
    assert host.ledger()["stored"] == 1
    assert reload(host, '"first"', '"second"') == "reloaded: sink.forward.token\n"
    until("it is stored", lambda: host.ledger()["stored"] == 2, 90)
    assert payloads(gateway) == ["a", "b"]


def test_a_server_without_a_file_says_so(binary, tmp_path):
    port = free_port()
    with subprocess.Popen([binary, "serve", "--http", f"127.0.0.1:{port}"], cwd=tmp_path) as process:
        try:
            with socket.socket() as probe:
                until("it listens", lambda: probe.connect_ex(("127.0.0.1", port)) == 0, 60)
            done = subprocess.run([binary, "reload", "--server", f"127.0.0.1:{port}"], capture_output=True, check=False)
            assert done.returncode == 1 and b"without --config" in done.stderr
        finally:
            process.kill()


def test_an_empty_or_unfinished_file_leaves_the_privacy_rules_in_force(start_metlog):
    rule = '[[privacy.rules]]\npayload = "hunter2"\naction = "mask"\n'
    metlog = start_metlog(extra=rule)
    whole = metlog.config.read_text()
    for text, cause in [
        ("", "no settings"),
        ("# Rendered.\n[listener]\n", "no settings"),
        ("data = 'd'", "incomplete"),
    ]:
        metlog.config.write_text(text)
        assert cause in reload(metlog, code=2)
    metlog.send(metlog.metlog, [message("hunter2")])
    until("it is stored", lambda: metlog.sql("select payload from messages") == [{"payload": "***"}], 60)
    metlog.config.write_text(whole)
    assert "warning: privacy.rules: 0 of 1 are left" in reload(metlog, rule, "")


def test_only_the_file_that_a_server_reads_is_reported_as_reloaded(start_metlog, tmp_path):
    metlog = start_metlog()
    text = metlog.config.read_text()

    def publish(release):
        (tmp_path / release).mkdir()
        (tmp_path / release / "metlog.toml").write_text(f'{text}[listener.fields]\nrelease = "{release}"\n')
        (tmp_path / "next").symlink_to(release)
        (tmp_path / "next").rename(tmp_path / "current")

    def outcome(directory):
        done = command(metlog, "reload", "--config", str(tmp_path / directory / "metlog.toml"))
        return done.returncode, done.stdout

    publish("r41")
    assert outcome("r41") == (1, "")
    metlog.stop()
    metlog.config = tmp_path / "current/metlog.toml"
    metlog.start()
    assert outcome("r41") == outcome("current") == (0, "reloaded: no setting was changed\n")
    publish("r42")
    assert outcome("r41") == (2, "")
    assert outcome("current") == (0, "reloaded: listener.fields.release\n")
