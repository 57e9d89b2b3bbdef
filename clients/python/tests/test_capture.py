"""`capture` and the destination `stderr` show what is sent, and keep it off the network."""

import concurrent.futures
import json
import os
import pathlib
import subprocess
import sys

import pytest
from apps import patient
from reader import messages

import metlog
from metlog import Outcome, _decode
from metlog.compat.datadog import DogStatsd
from metlog.compat.statsd import StatsClient

EXAMPLES = pathlib.Path(__file__).resolve().parents[3] / "schemas" / "examples"


@pytest.fixture(autouse=True)
def default_client():
    metlog.close()
    yield
    metlog.close()


def test_capture_needs_no_init(monkeypatch):
    monkeypatch.setenv("METLOG_STATSD", "false")
    with metlog.capture() as sent:
        metlog.send(("purchase", "größer"), "paid", {"amount": 9.5})
        assert [message.payload for message in sent.messages()] == ["paid"]
        with metlog.span("no message"):
            metlog.incr("orders", tags={"plan": "pro"})
        metlog.message("late", type="refund", logger="bank", severity="warning", timestamp=1.5)
    paid, late = sent.messages()
    assert (paid.type, paid.tokens, paid.fields) == ("metlog", ["purchase", "größer"], {"amount": "9.5"})
    assert (late.timestamp, late.type, late.logger, late.severity) == (1_500_000, "refund", "bank", 4)
    assert (late.pid, sent.statsd_lines()) == (os.getpid(), ["orders:1|c|#plan:pro"])
    assert metlog.send(("a",), "after") is Outcome.OFF


def test_capture_takes_from_every_client_and_restores_each():
    real = metlog.Captured()
    options = {"destinations": real, "statsd_destination": real}
    metlog.init(logger="shop", statsd_prefix="shop", **options)
    earlier = patient.Client(logger="earlier", **options)
    metlog.send(("a",), "before")

    with pytest.raises(KeyError), metlog.capture() as sent:
        later = patient.Client(logger="later", **options)
        for client in (metlog, earlier, later):
            client.send(("a",), "inside")
        metlog.incr("inside")
        assert sent.statsd_lines() == ["shop.inside:1|c"]
        metlog.init(logger="again", statsd=False, destinations=real)
        assert (metlog.send(("a",), "inside"), metlog.incr("off")) == (Outcome.QUEUED, Outcome.OFF)
        raise KeyError

    for client in (metlog, earlier, later):
        client.send(("a",), "after")
        client.incr("after")
        client.close()
    assert sorted(message.logger for message in sent.messages()) == ["again", "earlier", "later", "shop"]
    expected = [("shop", "before"), ("shop", "after"), ("earlier", "after"), ("later", "after")]
    assert [(message.logger, message.payload) for message in real.messages()] == expected
    assert real.statsd_lines() == ["shop.after:1|c", "after:1|c", "after:1|c"]


def test_capture_sends_nothing_to_a_socket(inbox):
    address = f"127.0.0.1:{inbox.port}"
    metlog.init(destinations=address, statsd_destination=address)
    with metlog.capture() as sent:
        metlog.send(("a",), "inside")
        StatsClient("127.0.0.1", inbox.port).incr("pystatsd")
        DogStatsd("127.0.0.1", inbox.port, origin_detection_enabled=False).increment("datadog")
    metlog.send(("a",), "after")
    assert sorted(sent.statsd_lines()) == ["datadog:1|c", "pystatsd:1|c"]
    assert [message["payload"] for message in inbox.wait_for(1)] == ["after"]
    assert inbox.headers[0]["sequence"] == 0, "the listener sees no gap"


def test_an_inner_capture_takes_over_and_clear_forgets():
    with metlog.capture() as outer:
        metlog.send(("a",), "forgotten")
        outer.clear()
        with metlog.capture() as inner:
            metlog.send(("a",), "inner")
        metlog.send(("a",), "outer")
    assert [[message.payload for message in sent.messages()] for sent in (outer, inner)] == [["outer"], ["inner"]]


def test_capture_loses_nothing_of_many_threads():
    metlog.init(queue_messages=4, destinations=[], statsd=False)
    with metlog.capture() as sent, concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda start: [metlog.send(("a",), str(n)) for n in range(start, 4_000, 4)], range(4)))
    assert sorted(int(message.payload) for message in sent.messages()) == list(range(4_000))


def test_the_decoder_agrees_with_the_tests_own():
    sent = metlog.Captured()
    client = patient.Client(destinations=sent, statsd=False, logger="shop", key_id="k", key="secret")
    for size in (0, 1, 127, 128, 2_000, 20_000):
        client.message("é" * size, tokens=["t" * size, ""], fields={"k" * size: size}, timestamp=size * 1e5)
        client.message(size, logger="other", severity=size % 8)
    client.message(fields={"a.b": 1, "a": {"b": 2}})
    client.close()
    *found, repeated = sent.messages()
    expected = [{**message, "fields": dict(message["fields"])} for message in messages(sent)[:-1]]
    assert [{**message._asdict(), "env_version": "1"} for message in found] == expected
    assert repeated.fields == {"a.b": "1", "a.b#2": "2"}


def test_statsd_lines_are_printed_as_in_the_shared_vectors():
    for line, expected in json.loads((EXAMPLES / "client.stderr.json").read_text()).items():
        [found] = _decode.metlog_json(line.encode())
        assert found == {**expected, "timestamp": found["timestamp"], "env_version": "1"}


ON_A_LAPTOP = """
import sys
sys.addaudithook(lambda event, _: event in ("socket.__new__", "socket.getaddrinfo") and print(event))
import metlog, metlog.compat.statsd
metlog.init(logger="shop", host="127.0.0.1", statsd_destination=sys.argv[1], fields={"env": "dev"})
metlog.message('a "line"\\\\\\n\\u2028', tokens=["größer"], timestamp=1_358_509_787.25)
metlog.incr("orders")
metlog.compat.statsd.StatsClient(*sys.argv[1].split(":")).gauge("queue", 7)
for number in range(3_000):
    metlog.send(("many",), str(number))
"""


def test_stderr_gets_a_line_for_each_call_and_no_socket_is_opened(inbox):
    environment = {**inbox.environment, "METLOG_DESTINATION": "stderr", "METLOG_STATSD": "", "LC_ALL": "C"}
    command = [sys.executable, "-c", ON_A_LAPTOP, f"127.0.0.1:{inbox.port}"]
    done = subprocess.run(command, env=environment, capture_output=True, timeout=60, check=True)
    lines = [json.loads(line) for line in done.stderr.splitlines()]
    first, *many = (line for line in lines if line["type"] == "metlog")
    assert done.stdout == b""
    assert (first["timestamp"], first["payload"]) == ("2013-01-18T11:49:47.250000Z", 'a "line"\\\n\u2028')
    assert (first["logger"], first["tokens"], first["fields"]) == ("shop", ["größer"], {"env": "dev"})
    assert [line["payload"] for line in many] == [str(number) for number in range(3_000)]
    assert sorted(line["fields"]["name"] for line in lines if line["type"] != "metlog") == ["orders", "queue"]
