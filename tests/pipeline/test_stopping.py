"""A clean stop delivers what came before the signal, and receives for as long as it waits."""

import json
import re
import socket
import subprocess

import clock
import pytest
import requests
from metlog_process import Carbon, Receiver, free_port, until
from reloading import command, sending
from stub_store import RemoteMetlog, StubStore


def message(payload):
    return json.dumps({"type": "t", "logger": "shop", "payload": str(payload)})


def stored(metlog, sql):
    done = command(metlog, "query", "--format", "csv", "--warehouse", str(metlog.folder / "warehouse"), sql)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()[1:]


def begin_stop(metlog):
    metlog.process.terminate()
    health = until("it is stopping", lambda: (health := metlog.health()).get("stopping") and health)
    assert health["ok"] and health["problems"][0].startswith("stopping")


def test_every_input_works_while_it_waits_for_a_sink(start_metlog, tmp_path):
    receiver = Receiver()
    receiver.away = True
    web, syslog, log = free_port(), free_port(), tmp_path / "app.log"
    listener = f'http = "127.0.0.1:{web}"\nsyslog_tcp = "127.0.0.1:{syslog}"\nfiles = [{{ paths = ["{log}"] }}]\n'
    metlog = start_metlog(command="listen", receiver=receiver, listener=listener, roll="1h")
    metlog.send(metlog.metlog, [message("before")])
    begin_stop(metlog)
    until("the first is stored", lambda: metlog.ledger()["stored"] == 1)

    metlog.send(metlog.metlog, [message("datagram")])
    requests.post(f"http://127.0.0.1:{web}/api/messages", message("request"), timeout=60).raise_for_status()
    with socket.create_connection(("127.0.0.1", syslog)) as sender:
        sender.sendall(b"<14>1 - web shop - - - stream\n")
    log.write_text("file\n")
    until("all are received", lambda: metlog.ledger()["received"] == 5)
    receiver.away = False

    assert metlog.process.wait(90) == 0, metlog.log()
    expected = ["before", "datagram", "file", "request", "stream"]
    assert stored(metlog, "select payload from messages order by 1") == expected


def test_it_ends_under_steady_traffic_and_the_next_start_has_the_rest(start_metlog):
    carbon = Carbon()
    metlog = start_metlog(command="listen", carbon=carbon, flush="2s", roll="1h")

    def send(number):
        metlog.send(metlog.metlog, [message(number)])
        metlog.send(metlog.statsd, ["hits:1|c"])

    def counted():
        return sum(value for (path, _), value in carbon.last().items() if path == "stats.counters.hits.count")

    with sending(send, 0.005) as sent:
        until("traffic flows", lambda: len(sent) > 20)
        before = len(sent)
        metlog.stop()
    first = "select count(*) from messages where cast(payload as int) < "
    assert stored(metlog, f"{first}{before}") == [str(before)]
    until("carbon has what came before the signal", lambda: counted() >= before)
    is_said = "left in the journal" in metlog.log()

    metlog.start()
    ledger = metlog.ledger()
    assert is_said or ledger["held"] == 0
    metlog.stop()
    messages = int(stored(metlog, "select count(*) from messages")[0])
    assert messages > before and stored(metlog, f"{first}{messages}") == [str(messages)]
    until("no window has overwritten another", lambda: counted() == ledger["received"] - messages)


def test_what_waits_in_the_sockets_came_before_the_signal(start_metlog):
    port = free_port()
    metlog = start_metlog(command="listen", listener=f'statsd_tcp = "127.0.0.1:{port}"\n')
    with socket.create_connection(("127.0.0.1", port)) as sender:
        sender.sendall(b"hits:1|c\n" * 1000)
        metlog.stop()
    assert stored(metlog, "select cast(sum(count) as int) from metrics") == ["1000"]


@pytest.mark.parametrize(("key", "variable"), [("", "1s"), ('stop_timeout = "1s"\n', "1h")])
def test_the_timeout_leaves_the_rest_in_the_journal(start_metlog, key, variable):
    receiver = Receiver()
    receiver.away = True
    environment = {"METLOG_STOP_TIMEOUT": variable}
    metlog = start_metlog(command="listen", receiver=receiver, listener=key, environment=environment)
    metlog.send(metlog.metlog, [message("kept")])
    metlog.process.terminate()
    assert metlog.process.wait(60) == 1
    assert "stop_timeout has passed" in metlog.log() and "delivery to http" in metlog.log()

    receiver.away = False
    metlog.start()
    until("it is delivered", lambda: any(b"kept" in bodies[0] for bodies in list(receiver.documents.values())))


def test_an_invalid_timeout_is_named(binary, tmp_path):
    (tmp_path / "metlog.toml").touch()
    check = [binary, "check", "--config", tmp_path / "metlog.toml"]
    done = subprocess.run(
        check, env=clock.variables() | {"METLOG_STOP_TIMEOUT": "soon"}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 2 and "METLOG_STOP_TIMEOUT must be a duration" in done.stderr


def test_it_receives_while_it_tells_the_fleet_of_its_stop(binary, tmp_path):
    def send_meanwhile(request):
        if re.search(rb'"stopped":\s*true', request.body):
            metlog.send(metlog.metlog, [message("last")])

    with StubStore("s3", send_meanwhile) as store, RemoteMetlog(binary, tmp_path, store.url, store.options()) as metlog:
        metlog.stop()
        assert "left in the journal" in metlog.log()
        metlog.start()
        assert metlog.sql("select distinct payload from messages") == [{"payload": "last"}]
