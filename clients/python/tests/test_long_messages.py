"""Messages and spans that exceed a batch: they arrive whole and in order, up to the size of a UDP datagram."""

import logging
import socket

import metlog_process
import pytest
from apps import patient
from reader import messages, read
from test_servers import BINARY

import metlog
import metlog.handler
from metlog import Outcome, _outlet


def capturing(**options):
    sent = metlog.Captured()
    return patient.Client(destinations=sent, statsd=False, hostname="web1", **options), sent


@pytest.mark.parametrize("options", [{}, {"thread": "none"}, {"key_id": "web", "key": "secret"}])
def test_long_and_short_messages_arrive_in_order(options):
    client, sent = capturing(**options)
    # Every size around the limit of a batch, with short messages in between.
    payloads = ["x" * size for long in (*range(1_300, 1_500), 10_000, 65_000) for size in (long, long % 3)]
    payloads += ["\u20ac" * 1_000, "\u20ac" * 21_000]
    assert {client.send(("a",), payload) for payload in payloads} == {Outcome.QUEUED}
    client.close()
    assert [message["payload"] for message in messages(sent)] == payloads
    assert all(len(datagram) <= 1_432 or len(read(datagram)[1]) == 1 for datagram in sent.datagrams)


def test_the_longest_message_fills_a_udp_datagram():
    client, sent = capturing(key_id="web", key="secret")
    longest = next(size for size in range(65_507, 0, -1) if client.send(("a",), "x" * size) is Outcome.QUEUED)
    client.flush()
    assert longest > 65_000 and client.stats().oversize == 65_507 - longest
    assert max(map(len, sent.datagrams)) == 65_507


def test_long_messages_have_a_memory_limit():
    client, sent = capturing(queue_messages=100)
    for _ in range(2):
        with client._pipe._draining:
            outcomes = [client.send(("a",), "x" * 50_000) for _ in range(5)]
            assert outcomes == [Outcome.QUEUED] * 3 + [Outcome.DROPPED] * 2
            assert client.send(("a",), "short") is Outcome.QUEUED
        client.flush()
    assert (len(messages(sent)), client.stats().dropped) == (8, 4)


def test_stack_traces_of_records_and_spans_are_whole():
    client, sent = capturing()
    error = ValueError("x" * 10_000)
    logger = logging.Logger("shop")
    logger.addHandler(metlog.handler.Handler(client))
    logger.error("failed", exc_info=error)
    client.span("failed").begin().set("exception.stacktrace", str(error)).end()
    client.close()
    record, span = messages(sent)
    assert dict(record["fields"])["exception.stacktrace"] == f"ValueError: {error}"
    assert span["attributes"] == [("exception.stacktrace", str(error))]


def test_a_small_send_buffer_is_enlarged():
    with socket.socket(type=socket.SOCK_DGRAM) as opened:
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 9_216)
        _outlet._allow_long_datagrams(opened)
        assert opened.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) > 65_507


@pytest.mark.skipif(not BINARY, reason="METLOG_BINARY names no binary of metlog")
@pytest.mark.parametrize("kind", ["udp", "unix"])
def test_the_listener_stores_long_messages(kind, tmp_path):
    with metlog_process.running(BINARY, listener=f'metlog_unix = "{tmp_path}/socket"\n') as listener:
        destination = f"unix:{tmp_path}/socket" if kind == "unix" else f"127.0.0.1:{listener.metlog}"
        client = patient.Client(destinations=destination, statsd=False)
        payloads = ["x" * 1_500, "y" * 9_000, "z" * 65_000]
        for payload in payloads:
            client.send(("a",), payload)
        client.close()
        metlog_process.until("the rows", lambda: listener.one("select count(*) from messages") == 3)
        assert sorted(row["payload"] for row in listener.sql("select payload from messages")) == payloads
