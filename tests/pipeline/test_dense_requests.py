"""No request takes a small agent beyond the memory that sizing.md promises. Each is stored whole or refused whole."""

import collections
import contextlib
import csv
import gzip
import hashlib
import http.client
import json
import random
import re
import resource
import socket
import struct
import subprocess
from pathlib import Path

import clock
import pytest
from dense_requests import (
    LARGE,
    LOGS,
    LOKI,
    MESSAGES,
    METRICS,
    OTLP_IDS,
    SAMPLES,
    SHAPES,
    SINGLES,
    TRACES,
    ZIPKIN,
    ZIPKIN_JSON_IDS,
    array,
    items,
    loki,
    otlp,
    pair,
    points,
    text,
)
from metlog_process import Receiver, all_stored, free_port, running, until
from remote_write import message, series, snappy, varint

MIB = 1 << 20
PROMISED_MIB = 96
# What the code of a release build takes of that. The code of the binary under test is left out of the measure.
CODE_MIB = 16
PRIVACY = '[[privacy.rules]]\nfields = "password"\naction = "drop"\n'
RULES = '[[rules]]\nset = { role = "ci" }\n'
SPAN_RULES = '[[rules]]\ntable = "spans"\nset = { role = "ci" }\n'


@contextlib.contextmanager
def small_agent(binary, extra="", **options):
    """An agent with the lowest `limits.memory`, which ends if it allocates four times as much."""
    ports = {key: free_port() for key in ("http", "otlp_http", "jaeger_http", "zipkin")}
    ports["jaeger_compact"] = free_port(socket.SOCK_DGRAM)
    keys = "".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in ports.items())

    def cap():
        resource.setrlimit(resource.RLIMIT_DATA, (256 * MIB, 256 * MIB))

    extra = '[limits]\nmemory = "64MiB"\n' + extra
    with running(
        binary, command="listen", listener=keys, extra=extra, before_exec=cap, roll="200ms", **options
    ) as agent:
        agent.ports = ports
        yield agent
        all_stored(agent)


def assert_within_promise(agent, what):
    status = Path(f"/proc/{agent.process.pid}/status").read_text()
    peak, code = (int(re.search(rf"{key}:\s*(\d+) kB", status)[1]) >> 10 for key in ("VmHWM", "RssFile"))
    print(f"{what}: {peak - code} MiB beside the code")
    assert peak - code + CODE_MIB <= PROMISED_MIB, f"{what}: {peak} MiB, of which {code} are code"


def post(agent, route, body):
    headers = {"Content-Type": route.content_type}
    if route.path != SAMPLES.path:
        body, headers = gzip.compress(body, 1), {**headers, "Content-Encoding": "gzip"}
    connection = http.client.HTTPConnection("127.0.0.1", agent.ports[route.port], timeout=120)
    with contextlib.closing(connection):
        connection.request("POST", route.path, body, headers)
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")


def offer(agent, route, body, count):
    """Posts a request of `count` messages, and checks that all are stored, or that the refusal is counted.

    Returns the text of a refusal.
    """
    before = agent.ledger()
    status, answer = post(agent, route, body)
    assert status in (200, 202, 204, 413), (status, answer)
    all_stored(agent)
    is_refused = status == 413
    stored, rejected = (agent.ledger()[key] - before[key] for key in ("stored", "rejected"))
    assert (stored, rejected) == ((0, 1) if is_refused else (count, 0)), answer[:200]
    return answer if is_refused else None


@pytest.mark.parametrize("step", [9, pytest.param(1, marks=pytest.mark.full)], ids=["few", "many"])
def test_requests_that_cannot_fit_are_refused_whole(agent_binary, step):
    with small_agent(agent_binary) as agent:
        for name, shape in list(SHAPES.items())[::step]:
            refusal = offer(agent, shape.route, shape.body(shape.count), shape.count)
            assert refusal and re.search("limits.memory|too many lines", refusal), (name, refusal)
            assert_within_promise(agent, name)
        for name, (route, body) in list(SINGLES.items())[::step]:
            assert "limits.memory" in offer(agent, route, body(), 1), name
            assert_within_promise(agent, name)


FEW = ["records of a large resource", "spans of a nested resource", "points of a large resource"]


@pytest.mark.parametrize(
    ("name", "extra"),
    [
        pytest.param(name, extra, id=name + rules, marks=[] if name in FEW and not extra else pytest.mark.full)
        for name in SHAPES
        for extra, rules in [("", ""), (PRIVACY, " with privacy rules"), (RULES + SPAN_RULES, " with rules")]
    ],
)
def test_the_largest_request_that_fits_is_stored_whole(agent_binary, name, extra):
    shape, chance = SHAPES[name], random.Random(name)
    with small_agent(agent_binary, extra) as agent:
        count = shape.count
        while refusal := offer(agent, shape.route, shape.body(count), count):
            # Most refusals say by how much the request is too large. Very many copies count for more, so go in steps.
            sizes = re.search(r"take (\d+) MiB once decoded, and the limit is (\d+) MiB", refusal)
            share = max(int(sizes[2]) / int(sizes[1]), 0.2) if sizes else 0.7
            count = int(count * share * chance.uniform(0.95, 1))
            assert count > 0, refusal
        assert_within_promise(agent, f"{count} messages")


def attributes(number, count):
    return b"".join(pair(number, b"some.attribute.%d" % at, text(b"the value of it")) for at in range(count))


def test_default_batches_of_real_senders_are_stored_whole(agent_binary):
    """The Collector sends 8,192 items at a time, Promtail and Vector a megabyte of lines, Prometheus 2,000 samples."""
    now = struct.pack("<Q", clock.now_ns())
    pod = attributes(1, 12)
    java = pod + pair(1, b"process.command_args", array(text(b"x" * 900), 10))
    record = (b"\x09", now, message(5, text(b"order paid " * 10)), attributes(6, 4))
    ids = message(1, b"t" * 16) + message(2, b"s" * 8)
    span = (ids, message(5, b"GET /cart"), b"\x39", now, b"\x41", now, attributes(9, 8))
    labels = {f"label_{at}": "the value of it" for at in range(12)}
    scrape = b"".join(series(f"m{at}", [(clock.now(), at)], **labels) for at in range(2_000))
    with small_agent(agent_binary) as agent:
        for name, route, body, count in [
            ("a Java service's logs", LOGS, items(*record, resource=pod + LARGE)(8_192), 8_192),
            ("logs of 256 requests", LOGS, otlp(message(2, *record) * 32, pod + LARGE) * 256, 8_192),
            ("spans", TRACES, items(*span, resource=pod + LARGE)(8_192), 8_192),
            ("points", METRICS, points(b"\x19", now, attributes(7, 4), resource=pod)(8_192), 8_192),
            ("a Java service's spans", TRACES, items(*span, resource=java)(8_192), 8_192),
            ("a Java service's points", METRICS, points(b"\x19", now, attributes(7, 4), resource=java)(8_192), 8_192),
            ("short lines", LOKI, loki(labels)(40_000), 40_000),
            ("samples", SAMPLES, snappy(scrape), 2_000),
        ]:
            assert offer(agent, route, body, count) is None, name
            assert_within_promise(agent, name)


def test_default_batches_with_larger_resources_are_stored_whole(agent_binary):
    labels = pair(1, b"labels", message(6, pair(1, b"app", text(b"shop"))))
    arguments = pair(1, b"process.command_args", array(text(b"x" * 90), 100))
    with small_agent(agent_binary) as agent:
        for name, route, body in [
            ("logs with a map", LOGS, items(resource=labels + LARGE)),
            ("spans with a list", TRACES, items(OTLP_IDS, resource=arguments)),
            ("points", METRICS, points(resource=LARGE)),
            ("points with a list", METRICS, points(resource=arguments)),
        ]:
            assert offer(agent, route, body(8_192), 8_192) is None, name
            assert_within_promise(agent, name)
        # A member of the map has the key of another attribute, so each row needs a copy of the resource.
        clash = labels + pair(1, b"labels.app", text(b"")) + LARGE
        assert offer(agent, LOGS, items(resource=clash)(8_192), 8_192)


def test_an_http_sink_gets_a_default_batch_with_a_large_resource(agent_binary):
    receiver = Receiver()

    def received():
        documents = [json.loads(body) for bodies in list(receiver.documents.values()) for body in bodies]
        return [message["fields"] for document in documents for message in document]

    with small_agent(agent_binary, receiver=receiver) as agent:
        assert offer(agent, LOGS, items(pair(6, b"own", text(b"1")), resource=LARGE)(8_192), 8_192) is None
        until("the sink has all messages", lambda: len(received()) >= 8_192, 60)
        assert received() == [{"own": "1", "resource.k": "x" * 9_000}] * 8_192
        assert_within_promise(agent, "the batch")


@pytest.mark.parametrize(
    ("rules", "is_stored"),
    [
        pytest.param(RULES, True, id="set"),
        pytest.param('[listener.fields]\nrole = "web"\n' + RULES, False, id="set a constant's key"),
        pytest.param('[[rules]]\npayload_from = "resource.k"\n', False, id="payload from a large field"),
        pytest.param('[[rules]]\nrename = { "resource.pod" = "pod" }\n', True, id="rename a small field"),
        pytest.param('[[rules]]\nremove = ["resource.pod"]\n', True, id="remove", marks=pytest.mark.full),
        pytest.param('[[rules]]\nlogger = "shop"\n' + PRIVACY, True, id="covered logger", marks=pytest.mark.full),
    ],
)
def test_rules_are_charged_only_for_what_they_copy(agent_binary, rules, is_stored):
    body = items(resource=LARGE + pair(1, b"pod", text(b"web-1")))(8_192)
    with small_agent(agent_binary, rules) as agent:
        assert (offer(agent, LOGS, body, 8_192) is None) == is_stored
        assert_within_promise(agent, rules)


SPAN_ACTIONS = {
    "drop": 'where = "name=health"\ndrop = true',
    "set": 'set = { a = "b" }',
    "service": 'where = "name=health"\nservice = "probes"',
}


def span_rule(action):
    return f'[[rules]]\ntable = "spans"\n{SPAN_ACTIONS[action]}\n'


@pytest.mark.parametrize("action", SPAN_ACTIONS)
def test_a_rule_for_spans_leaves_room_for_a_default_batch(agent_binary, binary, action):
    """Two Java services, whose command lines have 9 kB. Every fourth span is a health check."""
    arguments = pair(1, b"process.command_args", array(text(b"x" * 900), 10))
    body, expected = b"", collections.Counter()
    for group, service in enumerate(["shop", "cart"] * 8):
        spans = b""
        for at in range(512):
            name = "GET /cart" if at % 4 else "health"
            ids = message(1, b"t" * 16) + message(2, struct.pack("<II", group + 1, at))
            spans += message(2, ids, message(5, name.encode()), b"\x39", struct.pack("<Q", clock.now_ns()))
            if (action, name) != ("drop", "health"):
                stored_service = "probes" if (action, name) == ("service", "health") else service
                expected[stored_service, service, name, "b" if action == "set" else ""] += 1
        names = pair(1, b"service.name", text(service.encode())) + pair(1, b"pod", text(service.encode()))
        body += otlp(spans, names + attributes(1, 12) + arguments)
    with small_agent(agent_binary, span_rule(action)) as agent:
        assert post(agent, TRACES, body)[0] == 200
        all_stored(agent)
        assert_within_promise(agent, action)
        columns = "service, resource_attributes['pod'], name, coalesce(attributes['a'], '')"
        query = f"select {columns}, count(*) from spans group by 1, 2, 3, 4"
        command = [binary, "query", "--warehouse", agent.folder / "warehouse", "--format", "csv", query]
        _, *rows = csv.reader(subprocess.check_output(command, text=True).splitlines())
        assert {tuple(row[:4]): int(row[4]) for row in rows} == expected


def test_a_sender_that_catches_up_leaves_the_agent_small(agent_binary):
    """Default batches of the Collector follow each other without a pause, as after an outage."""
    with small_agent(agent_binary) as agent:
        for batch in range(10):
            ids = message(1, b"t" * 16) + message(2, struct.pack("<Q", batch + 1))
            body = items(ids, attributes(9, 14), resource=attributes(1, 40))(8_192)
            until("the batch is accepted", lambda body=body: post(agent, TRACES, body)[0] == 200, 120)
        all_stored(agent)
        assert agent.ledger()["stored"] == 81_920
        assert_within_promise(agent, "ten batches")


def test_copies_of_constant_fields_are_charged(agent_binary):
    constants = "[listener.fields]\n" + "".join(f'k{at} = "{"v" * 100}"\n' for at in range(20))
    spans = (b'{%s,"localEndpoint":{"serviceName":"s%d"}}' % (ZIPKIN_JSON_IDS, at) for at in range(30_000))
    with small_agent(agent_binary, constants) as agent:
        assert offer(agent, MESSAGES, b'{"type":"t","fields":{"k0":1}}\n' * 25_000, 25_000)
        assert offer(agent, ZIPKIN, b"[" + b",".join(spans) + b"]", 30_000)
        assert offer(agent, MESSAGES, b'{"type":"t","fields":{"x0":1}}\n' * 25_000, 25_000) is None
        assert_within_promise(agent, "constant fields")


def test_recovery_rejects_the_invalid_items_of_a_record_that_was_left_out(agent_binary, binary):
    port = free_port()
    settings = {"listener": f'otlp_http = "127.0.0.1:{port}"\n', "extra": '[limits]\nmemory = "16GiB"\n'}
    with running(agent_binary, command="listen", roll="1h", **settings) as agent:
        agent.ports = {"otlp_http": port}
        assert post(agent, TRACES, otlp(message(2, OTLP_IDS) * 5 + message(2) * 200_000))[0] == 200
        agent.kill()
        agent.config.write_text(agent.config.read_text().replace("16GiB", "64MiB"))
        agent.start()
        until("the record is set aside", lambda: agent.ledger()["set_aside"] == 200_005, 60)
        agent.stop()
        subprocess.run([binary, "recover", "--config", agent.config], check=True)
        agent.start()
        ledger = agent.ledger()
        assert (ledger["stored"], ledger["set_aside"], ledger["rejected"]) == (5, 0, 200_000)


def test_a_datagram_that_repeats_a_long_service_name_is_rejected(agent_binary):
    def datagram(service, count):
        """A call of `emitBatch` in Thrift's compact protocol, whose spans have only their IDs."""
        process = b"\x1c\x18" + varint(len(service)) + service + b"\0"
        spans = b"\x19\xfc" + varint(count) + b"\x16\x02\x26\x02\0" * count
        return b"\x82\x81\0\x09emitBatch\x1c" + process + spans + b"\0\0"

    with small_agent(agent_binary) as agent:
        agent.send(agent.ports["jaeger_compact"], [datagram(b"x" * 30_000, 6_000), datagram(b"shop", 100)])
        ledger = until("the spans are stored", lambda: (now := agent.ledger())["stored"] == 100 and now)
        assert ledger["rejected_by_reason"] == {"datagram_too_large": 6_000}
        assert_within_promise(agent, "the datagram")


@contextlib.contextmanager
def host_that_lost_memory(agent_binary, binary, route, bodies):
    """A host behind a gateway, which has accepted these requests with more memory than it has after its restart."""
    gateway_port, otlp_port, token = free_port(), free_port(), "a-made-up-token-of-the-host"
    digest = hashlib.sha256(token.encode()).hexdigest()
    tokens = f'[[listener.gateway.tokens]]\nname = "web"\nsha256 = "{digest}"\nhosts = ["web"]\n'
    gateway = {"listener": f'http = "127.0.0.1:{gateway_port}"\n', "extra": '[limits]\nmemory = "256MiB"\n' + tokens}
    host = {
        "listener": f'otlp_http = "127.0.0.1:{otlp_port}"\n',
        "forward": f'gateways = ["http://127.0.0.1:{gateway_port}"]\ntoken = "{token}"\n',
        "extra": '[limits]\nmemory = "16GiB"\n',
    }
    with (
        running(binary, command="listen", **gateway),
        running(agent_binary, command="listen", name="web", roll="1h", **host) as agent,
    ):
        agent.ports = {"otlp_http": otlp_port}
        for body in bodies:
            assert post(agent, route, body)[0] == 200
        agent.kill()
        agent.config.write_text(agent.config.read_text().replace("16GiB", "64MiB"))
        agent.start()
        until("nothing is held", lambda: agent.ledger()["held"] == 0, 60)
        yield agent


def test_a_record_that_neither_host_nor_gateway_can_decode_holds_nothing_up(agent_binary, binary):
    bodies = [items(resource=LARGE)(1_000), SHAPES["records of a long service name"].body(15_000)]
    with host_that_lost_memory(agent_binary, binary, LOGS, bodies) as agent:
        ledger = agent.ledger()
        assert (ledger["stored"], ledger["set_aside"]) == (1_000, 15_000)


def test_a_partly_invalid_record_that_only_the_gateway_can_decode_holds_nothing_up(agent_binary, binary):
    body = otlp(message(2, OTLP_IDS) * 5 + message(2) * 200_000)
    with host_that_lost_memory(agent_binary, binary, TRACES, [body]) as agent:
        assert agent.ledger()["set_aside"] == 200_005
        agent.stop()
        subprocess.run([binary, "recover", "--config", agent.config], check=True)
        agent.start()
        ledger = agent.ledger()
        assert (ledger["stored"], ledger["set_aside"], ledger["rejected"]) == (5, 0, 200_000)
