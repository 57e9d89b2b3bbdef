"""`statsd = false` stops every client and facade, wherever it is set, and whether they were created before or after."""

import contextlib
import os
import pathlib
import socket
import subprocess
import sys

import pytest

import metlog

PROGRAM = """
import socket, sys, wsgiref.util
import metlog, metlog.paste
from metlog.compat.client import MetlogClient
from metlog.compat.config import client_from_text_config
from metlog.compat.datadog import DogStatsd
from metlog.compat.senders import MetlogSender, UdpSender
from metlog.compat.statsd import StatsClient

port = int(sys.argv[1])
address = f"127.0.0.1:{port}"
local = {"destinations": [], "statsd_destination": address}

def app(environ, start_response):
    start_response("200 OK", [])
    return []

def create(size):
    own = StatsClient("127.0.0.1", port, maxudpsize=size)
    own._sock = socket.socket(type=socket.SOCK_DGRAM)
    dog = DogStatsd("127.0.0.1", port, max_buffer_len=size)
    own_dog = DogStatsd("127.0.0.1", port)
    own_dog.get_socket()
    plain = StatsClient("127.0.0.1", port, maxudpsize=size)
    def pipeline():
        with plain.pipeline() as batch:
            batch.incr("call.pipeline")
    queued = MetlogClient(MetlogSender(destinations=[], statsd_destination=address))
    json = MetlogClient(UdpSender("127.0.0.1", port))
    paste = metlog.paste.Filter(app, {"destinations": [], "statsd_destination": address, "statsd_prefix": "call"})
    def request():
        environ = {}
        wsgiref.util.setup_testing_defaults(environ)
        body = paste(environ, lambda *_: None)
        list(body)
        getattr(body, "close", list)()
    dog.metlog
    client = metlog.Client(destinations=[], statsd_destination=address)
    return [
        lambda: plain.incr("call.incr"), lambda: plain.gauge("call.gauge", 1), pipeline, lambda: own.incr("call.own"),
        lambda: dog.increment("call.dog"), lambda: dog.event("call.event", ""), lambda: own_dog.gauge("call.own", 1),
        lambda: queued.incr("call.queued"), lambda: json.timer_send("call.json", 1), request,
        lambda: client.incr("call.client"), lambda: client.timing("call.client", 1), lambda: client.set("call.set", 1),
    ]

before = create(512)
exec(sys.argv[2])
after = create(600)
for call in before + after:
    call()
metlog.incr("call.default")
"""
METLOG_PY = "[metlog]\\nsender_class = metlog.senders.DebugCaptureSender\\nstatsd = false"


def sent(setting, directory, **variables):
    """How many statsd lines and messages the program sends."""
    (directory / "app.ini").write_text("[metlog]\nstatsd = false\n")
    environment = {**os.environ, "PYTHONPATH": str(pathlib.Path(metlog.__file__).parents[1]), **variables}
    with socket.socket(type=socket.SOCK_DGRAM) as receiver:
        receiver.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{receiver.getsockname()[1]}"
        environment.update(METLOG_DESTINATION=address, METLOG_STATSD_DESTINATION=address)
        command = [sys.executable, "-c", PROGRAM, str(receiver.getsockname()[1]), setting]
        subprocess.run(command, env=environment, cwd=directory, timeout=120, check=True)
        receiver.setblocking(False)
        count = 0
        with contextlib.suppress(BlockingIOError):
            while True:
                count += receiver.recv(65_536).count(b"call.")
        return count


@pytest.mark.parametrize(
    "setting",
    [
        "metlog.init('app.ini')",
        "metlog.init(statsd=False)",
        "metlog.default.configure({**local, 'statsd': 'off'})",
        f"client_from_text_config('{METLOG_PY}', 'metlog'); metlog.init()",
        "metlog.paste.factory({}, statsd='false')",
        "metlog.paste.factory({}, statsd='false'); metlog.init(statsd=True)",
        "metlog.init(); metlog.paste.factory({}, statsd='false')",
    ],
)
def test_a_setting_stops_all_calls(setting, tmp_path):
    assert sent(setting, tmp_path) == 0


@pytest.mark.parametrize("setting", ["", "metlog.init()", "metlog.default.configure(local)"])
def test_the_variable_stops_all_calls(setting, tmp_path):
    assert sent(setting, tmp_path, METLOG_STATSD="false") == 0


@pytest.mark.parametrize(
    ("setting", "variable"),
    [
        ("metlog.init(); metlog.Client(destinations=[], statsd=False)", {}),
        ("metlog.init(statsd=False); metlog.init()", {}),
        ("metlog.init(statsd=True)", {"METLOG_STATSD": "false"}),
    ],
)
def test_otherwise_all_calls_are_sent(setting, variable, tmp_path):
    # Two sets of 13 calls, of which the request sends a timer and a counter, and the default client's call.
    assert sent(setting, tmp_path, **variable) == 29


def test_a_client_that_says_statsd_is_exempt(tmp_path):
    setting = "metlog.init(); own = metlog.Client(**local, statsd=True); own.incr('call.exempt')"
    assert sent(setting, tmp_path, METLOG_STATSD="false") == 1


def test_a_forked_child_follows_the_switch(tmp_path):
    setting = "import os; metlog.init(statsd=False); child = os.fork(); child and os.waitpid(child, 0)"
    assert sent(setting, tmp_path) == 0


def test_the_switch_keeps_messages_and_totals():
    client = metlog.Client(destinations=metlog.Captured(), statsd_destination=metlog.Captured())
    assert client.incr("before") is metlog.Outcome.QUEUED
    metlog.init(destinations=[], statsd=False)
    assert client.incr("after") is metlog.Outcome.OFF
    assert client.send(("a",), "text") is metlog.Outcome.QUEUED
    client.flush(60)
    assert (client.stats().statsd_queued, client.stats().queued, client.stats().dropped) == (1, 1, 0)
    client.close()
    metlog.close()
