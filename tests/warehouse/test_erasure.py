"""An erasure reaches journals, open alerts and silences, or fails and names the listener that it cannot reach."""

import json
import os
import random
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import clock
import pytest
import requests
from gateway_proxy import Proxy
from http_stub import Stub
from metlog_process import Metlog, Receiver, free_port, until
from reloading import command, token
from saved_reports import save
from stub_store import RemoteMetlog, StubStore

NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'
USER = "fields['user'] = 'u-17'"


@pytest.fixture
def start(binary, tmp_path):
    """Starts listeners of one warehouse, which store nothing by themselves. Each is known to the fleet on return."""
    started = []

    def start(name, extra="", is_listed=True, listener="", **options):
        (tmp_path / name).mkdir()
        intake = free_port()
        listener += f'http = "127.0.0.1:{intake}"\n'
        options |= {"name": name, "warehouse": tmp_path / "warehouse", "listener": listener}
        extra += "" if "forward" in options else NO_COMPACTOR
        started.append(metlog := Metlog(binary, tmp_path / name, extra=extra, roll="1h", **options))
        metlog.intake = intake
        directory = tmp_path / "warehouse" if is_listed else metlog.folder / "data/unlisted"
        until("it is announced", (directory / f"listeners/{name}.json").exists)
        return metlog

    yield start
    for metlog in started:
        metlog.kill()


def post(metlog, messages):
    requests.post(f"http://127.0.0.1:{metlog.intake}/api/messages", json=messages, timeout=60).raise_for_status()


def log_in(metlog, *names):
    post(metlog, [{"type": "login", "fields": {"user": name}} for name in names])


def erase(metlog, *options, table="messages", code=0):
    done = command(metlog, "delete", "--config", str(metlog.config), "--table", table, *options)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def users(metlog):
    return [row["name"] for row in metlog.sql("select fields['user'] as name from messages order by 1")]


def files_with(text, directory):
    found = []
    for path in directory.rglob("*"):
        try:
            if text.encode() in path.read_bytes():
                found.append(path)
        except FileNotFoundError, IsADirectoryError:
            continue
    return found


def test_rows_leave_the_journals_of_peers_isolated_listeners_and_hosts_behind_gateways(start, tmp_path):
    server = start("server", token("listener.gateway", "host", 'hosts = ["host"]'))
    peer = start("peer", command="listen")
    isolated = start("isolated", token("access", "reader"), command="listen", token="reader")
    forward = f'gateways = ["http://127.0.0.1:{server.intake}"]\ntoken = "host"\n'
    host = start("host", '[fleet]\nannounce_interval = "1s"\n', command="listen", forward=forward)
    listeners = [server, peer, isolated, host]
    for listener in listeners:
        log_in(listener, "u-17", "u-18")
        assert listener.ledger()["held"] == 2
        assert files_with("u-17", listener.folder / "data")

    assert "erased 4 rows" in erase(server, "--where", USER, "--yes")
    assert users(server) == ["u-18"] * 4
    assert [files_with("u-17", listener.folder / "data") for listener in listeners] == [[]] * 4
    assert not (tmp_path / "warehouse/listeners/flush-request").exists()


def test_a_listener_of_a_bucket_is_woken(binary, tmp_path):
    with (
        StubStore("s3") as store,
        RemoteMetlog(binary, tmp_path, store.url, store.options(), roll="1h", extra=NO_COMPACTOR) as metlog,
    ):
        until("it is announced", lambda: store.keys("warehouse/listeners/"))
        metlog.send(metlog.metlog, [json.dumps({"type": "t", "fields": {"user": name}}) for name in ("u-17", "u-18")])
        until("they arrive", lambda: len(users(metlog)) == 2)
        assert "found 1 matching row" in erase(metlog, "--where", USER, "--dry-run")
        assert "erased 1 row" in erase(metlog, "--where", USER, "--yes")
        assert users(metlog) == ["u-18"]


def test_the_own_listener_is_reached_without_a_fleet(start):
    metlog = start("alone", "[fleet]\nenabled = false\n", is_listed=False)
    log_in(metlog, "u-17", "u-18")
    assert "erased 1 row" in erase(metlog, "--where", USER, "--yes")
    assert users(metlog) == ["u-18"]


def test_the_values_of_an_open_window_are_erased(start):
    metlog = start("web", flush="8s")
    metlog.send(metlog.statsd, ["logins:1|c|#user:u-17", "logins:1|c|#user:u-170"])
    until("they arrive", lambda: metlog.ledger()["received"] == 2)
    assert "erased 1 row" in erase(metlog, "--containing", "u-17", "--yes", table="metrics")
    assert metlog.ledger()["held"] == 0
    assert metlog.sql("select distinct tags['user'] as name from metrics where name = 'logins'") == [{"name": "u-170"}]


def send_values(metlog, *lines):
    """Sends statsd lines, and waits until their window has ended."""
    total = "select count(*) from metrics where tags['user'] is not null"
    before = metlog.one(total)
    metlog.send(metlog.statsd, ["\n".join(lines)])
    until("they are rows", lambda: metlog.one(total) >= before + len(lines))


def test_listeners_and_hosts_forget_the_erased_series_and_keep_the_others(start):
    server = start("server", token("listener.gateway", "host", 'hosts = ["host"]'))
    forward = f'gateways = ["http://127.0.0.1:{server.intake}"]\ntoken = "host"\n'
    constants = '[fleet]\nannounce_interval = "1s"\n[listener.fields]\nzone = "eu"\n'
    host = start("host", constants, command="listen", forward=forward)
    lines = ["logins:1|c|#user:u-17,app:shop", "cart:5|g|#user:u-17", "cart:7|g|#user:u-18"]
    host.send(host.statsd, lines)
    until("they arrive", lambda: host.ledger()["received"] == 3)
    send_values(server, *lines)

    def with_user(name):
        return [bool(files_with(name, listener.folder / "data")) for listener in (server, host)]

    erase(server, "--containing", "u-17", "--dry-run", table="metrics")
    assert with_user("u-17") == [True, True]
    assert "erased 4 rows" in erase(server, "--containing", "u-17", "--yes", table="metrics")
    assert (with_user("u-17"), with_user("u-18")) == ([False, False], [True, True])

    # A sender that goes on with a relative change still gets the right number.
    send_values(server, "cart:+1|g|#user:u-17", "cart:+1|g|#user:u-18")
    latest = server.sql("select max(value) as n from metrics where name = 'cart' group by tags['user'] order by 1")
    assert [row["n"] for row in latest] == [6, 8]


def test_an_erased_gauge_is_no_longer_repeated(start):
    def repeats(name):
        return metlog.one(f"select count(*) from metrics where tags['user'] = '{name}'")

    metlog = start("web", statsd='repeat_gauges = true\nidle_after = "2s"\n')
    send_values(metlog, "cart:5|g|#user:u-17", "cart:7|g|#user:u-18")
    erase(metlog, "--containing", "u-17", "--yes", table="metrics")
    before = repeats("u-18")
    until("the other gauge is repeated", lambda: repeats("u-18") >= before + 2)
    assert repeats("u-17") == 0


def test_a_stopped_listener_with_an_erased_series_is_named_until_it_has_forgotten_it(start, tmp_path):
    metlog = start("web")
    send_values(metlog, "logins:1|c|#user:u-17")
    metlog.stop()

    # The second erasure finds no row, and must still know of the series.
    for rows in ("1 row", "0 rows"):
        output = erase(metlog, "--containing", "u-17", "--yes", table="metrics", code=1)
        assert f"erased {rows}" in output and "listener web: it is stopped" in output
    erase(metlog, "--where", USER, "--yes")
    assert not files_with("u-17", tmp_path / "warehouse/listeners")

    metlog.start()
    erase(metlog, "--containing", "u-17", "--yes", table="metrics")
    assert not files_with("u-17", metlog.folder / "data")
    assert not (tmp_path / "warehouse/listeners/flush-request").exists()


def test_graphite_no_longer_lists_the_erased_series_of_an_old_hour(start):
    def listed():
        paths = metlog.get("/metrics/find?query=stats.counters.logins.*&from=-7d")
        targets = metlog.get("/render?target=stats.counters.logins.*.count&from=-7d&format=json&maxDataPoints=1")
        return [[name.encode() in text for name in ("u-17", "u-18")] for text in (paths, targets)]

    metlog = start("web")
    metlog.send(metlog.statsd, [f"logins.{name}:1|c|T{int(clock.now()) - 3 * 86_400}" for name in ("u-17", "u-18")])
    until("they arrive", lambda: metlog.one("select count(*) from metrics") == 2)
    assert listed() == [[True, True]] * 2
    erase(metlog, "--containing", "u-17", "--yes", table="metrics")
    assert listed() == [[False, True]] * 2


def test_files_that_are_set_aside_fail_the_erasure_until_they_are_gone(start):
    running, stopped = start("running"), start("stopped")
    stopped.stop()
    files = [listener.folder / "data/set_aside/segment-000000000001.mlj.40" for listener in (running, stopped)]
    for file in files:
        file.write_text("u-17")
    stopped.start()
    stopped.stop()

    output = erase(running, "--where", USER, "--dry-run", code=1)
    assert "listener running: `set_aside`" in output and "listener stopped: `set_aside`" in output
    for file in files:
        file.unlink()
    stopped.start()
    erase(running, "--where", USER, "--yes")


def test_a_stopped_listener_is_named_while_its_journal_waits_for_another_sink(start):
    receiver = Receiver()
    receiver.away = True
    metlog = start("web", receiver=receiver, listener='stop_timeout = "1s"\n')
    log_in(metlog, "u-17")
    metlog.process.terminate()
    metlog.process.wait(60)
    assert files_with("u-17", metlog.folder / "data")
    assert "listener web: it stopped before all its sinks had" in erase(metlog, "--where", USER, "--dry-run", code=1)


def test_a_listener_that_died_long_ago_is_still_named(start, tmp_path):
    dead, retired = start("dead"), start("retired")
    log_in(dead, "u-17")
    dead.kill()
    retired.stop()
    announcements = tmp_path / "warehouse/listeners"
    for path in announcements.iterdir():
        os.utime(path, (clock.now() - 30 * 86_400,) * 2)

    server = start("server")
    until("the expired announcement is deleted", lambda: not (announcements / "retired.json").exists())
    assert server.sql("select name from listeners") == [{"name": "server"}]
    assert "listener dead: it is gone" in erase(server, "--where", USER, "--dry-run", code=1)


def test_erasures_at_the_same_time_all_succeed(start):
    metlog = start("web")
    log_in(metlog, "u-17", "u-18")
    with ThreadPoolExecutor() as pool:
        tables = ["messages", "metrics", "spans", "samples"]
        list(pool.map(lambda table: erase(metlog, "--containing", "u-17", "--yes", table=table), tables))
    assert users(metlog) == ["u-18"]


def test_listeners_that_are_down_are_named_until_they_return_or_are_retired(start, tmp_path):
    server, returning, retired, stopped = (start(name) for name in ("server", "returning", "retired", "stopped"))
    for listener in (server, returning, stopped):
        log_in(listener, "u-17")
    stopped.stop()
    returning.kill()
    retired.kill()

    output = erase(server, "--where", USER, "--yes", code=1)
    named = [line.split()[2] for line in output.splitlines() if line.startswith("error: listener ")]
    assert named == ["retired:", "returning:"]
    assert "erased 2 rows" in output and "delete `listeners/retired.json`" in output

    (tmp_path / "warehouse/listeners/retired.json").unlink()
    returning.start()
    assert "erased 1 row" in erase(server, "--where", USER, "--yes")
    assert users(server) == []


def test_a_journal_that_waits_for_another_sink_fails_the_erasure(start):
    receiver = Receiver()
    receiver.away = True
    metlog = start("web", receiver=receiver)
    log_in(metlog, "u-17")
    assert "listener web: it has not emptied its journal" in erase(metlog, "--where", USER, "--yes", code=1)
    assert users(metlog) == []


def test_a_host_is_named_if_its_gateway_does_not_pass_flushes_on(start):
    class EarlierGateway(Proxy):
        def handle(self, method, path, headers, body):
            if path.endswith("/report"):
                body = json.dumps({key: value for key, value in json.loads(body).items() if key != "flush"}).encode()
            return super().handle(method, path, headers, body)

    server = start("server", token("listener.gateway", "host", 'hosts = ["host"]'))
    proxy = EarlierGateway(server.intake)
    try:
        host = start("host", command="listen", forward=f'gateways = ["{proxy.url}"]\ntoken = "host"\n')
        log_in(host, "u-17")
        assert "listener host: it or its gateway is of a release" in erase(server, "--where", USER, "--yes", code=1)
        host.stop()
        assert "erased 1 row" in erase(server, "--where", USER, "--yes")
    finally:
        proxy.close()


# What may stand before and after a text that is whole, and what makes it part of a longer word or ID.
WHOLE = (
    ["", "to ", "user=", "(", '"', "/users/", "-", "\\n", "%3D", "用户"],
    ["", " left", ".", ",x", ")", "/x", "- ", "登录"],
)
LONGER = (["x", "1", "_", "é", "x-"], ["0", "x", "_", "é", "-b"])


@pytest.mark.parametrize(
    ("text", "whole", "longer"),
    [("u-17", [("a.", ".json")], []), ("10.0.0.1", [("", ":443")], [("", ".5"), ("1.", "")])],
)
def test_containing_matches_whole_words_and_ids_unless_told_otherwise(start, text, whole, longer):
    chance = random.Random(text)
    whole = whole + [(before, after) for before in WHOLE[0] for after in WHOLE[1]]
    longer = longer + [(before, chance.choice(WHOLE[1])) for before in LONGER[0]]
    longer += [(chance.choice(WHOLE[0]), after) for after in LONGER[1]]

    def message(kind, value):
        places = [{"payload": value}, {"fields": {"note": value}}, {"fields": {value: "1"}}]
        return {"type": kind} | chance.choice(places)

    def counts():
        return {row["type"]: row["n"] for row in metlog.sql("select type, count(*) as n from messages group by 1")}

    metlog = start("web")
    post(metlog, [message("whole", before + text + after) for before, after in whole])
    post(metlog, [message("longer", before + text + after) for before, after in longer])
    post(metlog, [message("whole", f"{text}0 {text}"), message("other", "nothing")])

    assert f"left out {len(longer)} rows" in erase(metlog, "--containing", text, "--yes")
    assert counts() == {"longer": len(longer), "other": 1}
    erase(metlog, "--containing", text, "--substring", "--yes")
    assert counts() == {"other": 1}


RULE = """title = "Logins"
sql = "select fields['user'] as name, count(*) as n from messages group by 1"
[alert]
threshold = 0
every = "1h"
keep_firing_for = "1h"
"""


def test_open_alerts_and_silences_lose_the_erased_value_and_the_others_stay(start, tmp_path):
    def phases():
        rules = json.loads(metlog.get("/api/alerts"))["rules"]
        return {alert["labels"]["name"]: alert["phase"] for rule in rules for alert in rule["alerts"]}

    def notified(status):
        alerts = [alert for request in webhook.requests for alert in json.loads(request.body)["alerts"]]
        return {alert["labels"]["name"] for alert in alerts if alert["status"] == status}

    def silence(reason, **labels):
        query = urllib.parse.urlencode({"rule": "logins"} | {f"label.{key}": f"={it}" for key, it in labels.items()})
        save(metlog, f"/alerts/silence?{query}", {"until": "1h", "reason": reason, "author": "jo"})

    def silences():
        return json.loads(metlog.get("/api/alerts"))["silences"]

    (reports := tmp_path / "reports").mkdir()
    with Stub() as webhook:
        metlog = start("web", f'[web]\nreports = "{reports}"\n[alert]\nwebhook = "http://{webhook.address}/hook"\n')
        log_in(metlog, "u-17", "u-18", "u-19")
        (reports / "logins.toml").write_text(RULE)
        until("all fire", lambda: notified("firing") == {"u-17", "u-18", "u-19"})
        silence("ended early", name="u-17")
        [ended] = (tmp_path / "warehouse/saved/silences").glob("*.toml")
        save(metlog, "/alerts/silence/end", {"name": ended.name.split(".")[0]})
        silence("known", name="u-17")
        silence("the same as u-17.", name="u-18")
        silence("each login is a test", name="u-19")
        until("a successor could resolve them", lambda: files_with("u-17", tmp_path / "warehouse/alerts"))

        assert "found 3 silences" in erase(metlog, "--where", USER, "--yes")
        assert sorted((it["labels"]["name"], it["reason"]) for it in silences()) == [
            ("u-18", "(removed by an erasure)"),
            ("u-19", "each login is a test"),
        ]
        places = [metlog.folder / "data", tmp_path / "warehouse/alerts", tmp_path / "warehouse/saved"]
        until("the value is gone", lambda: not any(files_with("u-17", place) for place in places))
        assert b"u-17" not in metlog.get("/alerts") + metlog.get("/alerts/rules/logins")
        assert phases() == {"u-18": "firing", "u-19": "firing"}
        assert notified("resolved") == {"u-17"}
