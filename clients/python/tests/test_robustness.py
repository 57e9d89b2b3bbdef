"""The client under hostile arguments, oversized data, slow DNS and a dying sender thread."""

import contextlib
import logging
import random
import socket
import threading
import time
import types

import pytest
from apps import patient
from reader import messages, read
from test_vectors import frame

import metlog
import metlog.handler
from metlog import Outcome, _client, _outlet, propagation


class Hostile:
    """Raises from everything that a library might try."""

    def fail(self, *_):
        raise RuntimeError("hostile")

    __str__ = __repr__ = __eq__ = __bool__ = __hash__ = __neg__ = __float__ = __iter__ = __getattr__ = fail


BAD = (None, "x", b"\xff", float("nan"), -1, 10**5_000, [1], {1: 2}, Hostile())


@pytest.fixture
def sent():
    return metlog.Captured()


@pytest.fixture
def client(sent):
    client = patient.Client(destinations=sent, statsd_destination=metlog.Captured(), disabled_timers=["off"])
    yield client
    client.close()


def until(holds):
    deadline = time.monotonic() + 30
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.005)


def test_never_raises_for_any_argument(client, sent):
    for bad in BAD:
        for call in (client.incr, client.decr, client.count, client.gauge, client.timing, client.histogram, client.set):
            for arguments in ((bad, 1), ("n", bad), ("n", 1, bad)):
                assert isinstance(call(*arguments), Outcome)
        for key in ("payload", "type", "tokens", "fields", "severity", "logger", "timestamp"):
            assert isinstance(client.message(**{key: bad}), Outcome)
        with client.timer(bad, bad), client.span(bad, bad, bad, bad) as span:
            span.set(bad, bad).event(bad, bad, bad).link(bad, bad).link(span.context, bad).status(bad, bad)
            span.exception(bad).end(bad)
    assert client.decr("n", None) is Outcome.DROPPED
    assert client.incr("n", rate=None) is Outcome.QUEUED
    client.flush()
    assert sum("span_id" in one for one in messages(sent)) == len(BAD)


def test_oversized_tokens_and_names_never_enter_the_queue(client):
    long = "x" * 100_000
    outcomes = [client.send((long,)), client.send(("",) * 100_000), client.incr(long), client.timing(long, 1.0)]
    assert outcomes == [Outcome.OVERSIZE] * 4
    assert client.stats()._replace(datagrams=0) == metlog.Stats(dropped=4, oversize=4)


def test_arguments_are_read_during_the_call(client, sent):
    value = [1]
    with client._pipe._draining:
        client.send((value,), "x")
        client.span("s", attributes={"a": types.SimpleNamespace(v=value), "b": value, "c": [1]}).begin().end()
        value.append(2)
    client.flush()
    message, span = messages(sent)
    attributes = dict(span["attributes"])
    assert (message["tokens"], attributes["a"], attributes["b"]) == (["[1]"], "namespace(v=[1])", attributes["c"])


def test_cyclic_and_exponential_values_end(client, sent):
    cyclic, wide = {}, [0]
    cyclic.update(dict.fromkeys("abcdefgh", cyclic))
    for _ in range(12):
        wide = [wide] * 10
    assert client.message(fields=cyclic) is Outcome.QUEUED
    assert client.message(fields={"wide": wide}) is Outcome.OVERSIZE
    client.span("s").begin().set("cyclic", cyclic).set("wide", wide).end()
    client.flush()
    message, span = messages(sent)
    assert message["fields"][0] == ["a", "<cycle>"] and span["left_out"] == (1, 0, 0)


def test_fast_paths_write_the_bytes_of_the_reference_encoder(sent, monkeypatch):
    client = patient.Client(destinations=sent, datagram_bytes=9_000)
    dice, now, expected = random.Random(1), 1_800_000_000_000_000, []
    monkeypatch.setattr(_client, "time_ns", lambda: now * 1_000 + 999)
    values = [(25, "25"), (2.0, "2"), (True, "true"), (None, "null")]
    values += [(text, text) for text in ("", "é", "€", "v" * 127, "v" * 128, "v" * 2_047, "v" * 2_048)]
    for _ in range(3_000):
        now += dice.choice((0, 0, 1, 63, 64, 1_023, 1_024, 8_192, 131_071, -5))
        (payload, text), (value, value_text), key = dice.choice(values), dice.choice(values), dice.choice("ké")
        if dice.random() < 0.5:
            client.send((key,), payload)
            expected.append((now, [key], text, []))
        else:
            client.message(payload, tokens=(key,), fields={key: value}, logger="other")
            expected.append((now, [key], text, [] if value is None else [[key, value_text]]))
    client.close(30)
    assert [(one["timestamp"], one["tokens"], one["payload"], one["fields"]) for one in messages(sent)] == expected
    for datagram in sent.datagrams:
        header, found = read(datagram)
        assert len(datagram) <= 9_000 and datagram.endswith(b"".join(frame(header, one) for one in found))


def test_a_dead_sender_thread_is_restarted(client, sent, monkeypatch):
    def die():
        raise SystemExit

    with monkeypatch.context() as patch:
        patch.setattr(client._pipe, "_take", die)
        client.send(("a",), "before")
        until(lambda: client.stats().thread_restarts == 1 and client._pipe.asleep)
    client.send(("a",), "after")
    until(lambda: [one["payload"] for one in messages(sent)] == ["before", "after"])


@pytest.mark.parametrize("thread", ["none", "native"])
def test_look_up_neither_blocks_the_caller_nor_loses_messages(thread, monkeypatch):
    answer, answered, real = threading.Event(), [], _outlet._socket.getaddrinfo

    def slow(_host, *rest):
        answered.append(answer.wait(20))
        return real("127.0.0.1", *rest)

    monkeypatch.setattr(_outlet._socket, "getaddrinfo", slow)
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(30)
        client = patient.Client(destinations=f"slow.invalid:{server.getsockname()[1]}", statsd=False, thread=thread)
        assert client.send(("a",), "early") is Outcome.QUEUED
        assert not client.flush(0.01) and not answered
        answer.set()
        assert client.close(30)
        assert read(server.recv(65_536))[1][0]["payload"] == "early"


def test_a_moved_name_is_followed_during_a_pause(monkeypatch):
    address, real = ["127.0.0.2"], _outlet._socket.getaddrinfo
    monkeypatch.setattr(_outlet._socket, "getaddrinfo", lambda _, *rest: real(address[0], *rest))
    assert _outlet.LOOK_UP_AGAIN_AFTER == 5
    monkeypatch.setattr(_outlet, "LOOK_UP_AGAIN_AFTER", 0.05)
    with socket.socket(type=socket.SOCK_DGRAM) as old, socket.socket(type=socket.SOCK_DGRAM) as new:
        old.bind(("127.0.0.2", 0))
        port = old.getsockname()[1]
        new.bind(("127.0.0.3", port))
        old.settimeout(30)
        new.settimeout(30)
        client = patient.Client(destinations=[], statsd_destination=f"moving.invalid:{port}")
        client.incr("before")
        assert old.recv(100) == b"before:1|c"
        until(lambda: client._pipe.asleep)
        address[0] = "127.0.0.3"
        until(lambda: client._pipe.lines.outlet._found[1][0] == "127.0.0.3")
        client.incr("after")
        assert new.recv(100) == b"after:1|c"
        client.close()


def test_a_name_keeps_its_address_while_that_is_among_the_answers(monkeypatch):
    answer = []
    monkeypatch.setattr(_outlet._socket, "getaddrinfo", lambda *_: list(answer))
    outlet = _outlet.Outlet(_outlet.Destination("two.invalid:9"))
    for hosts, expected in [((2, 3), 2), ((3, 2), 2), ((), 2), ((4, 3), 4), ((2, 3, 4), 4)]:
        answer[:] = [(socket.AF_INET, socket.SOCK_DGRAM, 0, "", (f"127.0.0.{host}", 9)) for host in hosts]
        outlet.look_up_at = 0
        assert outlet.resolve(time.monotonic() + 30)
        outlet.follow_name()
        assert outlet._found[1] == (f"127.0.0.{expected}", 9)


def test_span_too_large(sent):
    client = patient.Client(destinations=sent, statsd=False, datagram_bytes=1_432)
    parent = metlog.Context(1, 2, 1, "a=" + "s" * 4_000)
    with contextlib.suppress(ValueError), client.span("long", "server", {"url.path": "/" * 5_000, "n": 1}, parent):
        raise ValueError("x" * 5_000)
    with client.span("many", attributes={"n": float("nan")}) as span:
        for _ in range(100):
            span.event("e" * 50)
    client.flush()
    long, many = messages(sent)
    assert long["attributes"] == [("url.path", "/" * 255 + "…"), ("n", 1)] and long["status"] == (2, "x" * 255 + "…")
    assert many["attributes"] and many["events"] and len(many["events"]) + many["left_out"][1] == 100
    assert client.stats().dropped == 0


def test_a_reused_span_leaves_no_context_behind(client):
    span = client.span("once")
    for _ in range(2):
        with span:
            pass
    assert metlog.current_context() is None


def test_a_long_log_record_is_truncated_not_dropped(client, sent):
    logger = logging.Logger("shop")
    logger.addHandler(metlog.handler.Handler(client))
    with client.span("s"):
        logger.error("ä" * 70_000, exc_info=ValueError("x" * 70_000 + " the end"), extra={"user": 25})
    client.flush()
    record = messages(sent)[0]
    fields = dict(record["fields"])
    assert record["payload"].endswith("ä…") and fields["exception.stacktrace"].endswith("the end")
    assert fields["user"] == "25" and "trace_id" in fields


def test_sampling_leaves_the_applications_random_numbers_alone(sent):
    client, state = patient.Client(destinations=sent, statsd_destination=sent, sampling=0.5), random.getstate()
    with client.span("s"):
        client.incr("n", rate=0.5)
    client.close()
    assert random.getstate() == state


def test_messages_are_off_with_only_a_jaeger_agent():
    client = patient.Client(destinations="jaeger:127.0.0.1:9")
    assert (client.send((), ""), client.message("x")) == (Outcome.OFF, Outcome.OFF)


def test_propagation_is_bounded_and_never_raises():
    headers = {f"uberctx-{n}": "v" * 3_000 for n in range(60)}
    assert len(propagation.extract(propagation.getter(headers), baggage_names=headers).baggage) == 2
    out = {}
    propagation.inject(None, out)
    propagation.inject(metlog.Context(baggage={"a": "\ud800", "b": 1}), out)
    assert out == {"baggage": "a=%EF%BF%BD,b=1"}


@pytest.mark.parametrize("config", [{"key": 5, "key_id": "k"}, {"destinations": 5}, {"filters": 5}])
def test_wrong_types_are_config_errors(config):
    with pytest.raises(metlog.ConfigError, match=next(iter(config))):
        patient.Client(**config)


def test_an_environment_filter_keeps_the_configured_ones(sent, monkeypatch):
    monkeypatch.setenv("METLOG_SEVERITY_MAX", "6")
    metlog.init(types.MappingProxyType({"filters": {"type_blacklist": ["secret"]}}), destinations=sent)
    outcomes = metlog.message(type="secret"), metlog.message(severity=7)
    metlog.close()
    assert outcomes == (Outcome.FILTERED, Outcome.FILTERED)
