"""The caches of tagged calls never change a line, and stay small."""

import decimal
import enum
import os
import random
import re
import socket
import threading
import types

import pytest
from apps import patient

import metlog
from metlog import Outcome, _lines, _tags, _wire
from metlog._values import as_text


class Folded(str):
    """Equals a text in another case."""

    def __eq__(self, other):
        return self.lower() == other

    def __hash__(self):
        return hash(self.lower())


class Status(enum.IntEnum):
    OK = 200


class Region(str, enum.Enum):
    EU = "eu"


TEXTS = ["eu", "EU", Folded("EU"), Region.EU, "a", "a:eu", "a=b", "x,y|z#", "", "1", "é\n", "\ud800", "50%r", "1.0|"]
VALUES = [*TEXTS, 1, True, 1.0, 0, False, -0.0, 200, Status.OK, decimal.Decimal("200.0"), 2**70, None, b"eu", [1]]
LONG = ["v" * length for length in (60, 380, 396, 460)]
NAMES = ["a", "a::b", "a:b|c", Folded("A"), "é\udc00", 7, "n" * 88, "n" * 89, "n" * 130]
NUMBERS = [1, 0, 0.0, -0.0, 2, -3, 12.0, 0.1 + 0.2, 1e-4, 9.9e-5, 1e16 - 2, 1e16, 10**16, 1e-300, True]


def lines(sent):
    return [line for datagram in sent.datagrams for line in datagram.split(b"\n")]


def expected_section(tags):
    def formatted(tag):
        if not isinstance(tag, tuple):
            return re.sub(r"[|,#\x00-\x1f\x7f]", "_", as_text(tag))
        key, value = tag
        return "" if value is None else re.sub("[:=]", "_", formatted(as_text(key))) + ":" + formatted(as_text(value))

    text = ",".join(filter(None, map(formatted, tags.items() if hasattr(tags, "items") else tags)))
    return text and "|#" + text


def random_tags(chance):
    values = chance.choice([TEXTS[:3], VALUES, VALUES, LONG])
    keys = chance.choice([TEXTS[:3], VALUES[:-1]])
    pairs = [(chance.choice(keys), chance.choice(values)) for _ in range(chance.choice([0, 1, 1, 1, 2, 3]))]
    whole = [chance.choice(TEXTS) for _ in pairs]
    return chance.choice([dict(pairs)] * 4 + [pairs, whole, tuple(whole + pairs), types.MappingProxyType(dict(pairs))])


@pytest.mark.parametrize("room", [512, 1_432])
def test_random_tags_give_the_lines_of_a_plain_model(room, monkeypatch):
    monkeypatch.setattr(_tags, "NODES_MAX", 3_000)
    chance, sent, expected = random.Random(room), metlog.Captured(), []
    client = patient.Client(destinations=[], statsd_destination=sent, statsd_prefix="p", statsd_datagram_bytes=room)
    for _ in range(20_000):
        name, tags, number = chance.choice(NAMES), random_tags(chance), chance.choice(NUMBERS)
        call, kind = chance.choice([(client.incr, "c"), (client.timing, "ms"), (client.histogram, "h")])
        number = 1 if kind == "c" and chance.random() < 0.7 else number
        text, section = _lines.number(number), expected_section(tags)
        is_oversize = len(as_text(name) + text + section) > room

        assert call(name, number, tags=tags) is (Outcome.OVERSIZE if is_oversize else Outcome.QUEUED)
        line = _lines.line("p.", name, text, kind) + _wire.utf8(section)
        if not is_oversize and len(line) <= room:
            expected.append(line)
    client.close()
    assert lines(sent) == expected
    assert max(map(len, sent.datagrams)) <= room


def test_a_line_has_the_tags_of_its_call():
    sent = metlog.Captured()
    client = patient.Client(destinations=[], statsd_destination=sent)
    tags = {}
    for value in "aabb":
        tags["k"] = value
        client.incr("n", tags=tags)
    client.incr("n", tags=iter([("k", "c")]))
    client.close()
    assert lines(sent) == [f"n:1|c|#k:{value}".encode() for value in "aabbc"]


def test_known_tags_obey_the_switch_and_disabled_timers():
    sent = metlog.Captured()
    client = patient.Client(destinations=[], statsd_destination=sent, disabled_timers=["n"])
    assert [client.incr("n", tags={"k": "v"}) for _ in range(2)] == [Outcome.QUEUED] * 2
    assert client.timing("n", 1.5, tags={"k": "v"}) is Outcome.OFF
    client._pipe.allow_statsd(False)
    assert client.incr("n", tags={"k": "v"}) is Outcome.OFF
    client.close()
    assert lines(sent) == [b"n:1|c|#k:v"] * 2


def nodes(node):
    return sum(1 + nodes(child) for key, values in node.items() if key is not None for child in values.values())


def test_threads_with_ever_new_tags_keep_their_lines_and_a_small_cache(monkeypatch):
    monkeypatch.setattr(_tags, "NODES_MAX", 100)
    sent = metlog.Captured()
    client = patient.Client(destinations=[], statsd_destination=sent, queue_messages=100_000)

    def work(name):
        for n in range(5_000):
            client.timing(name, n + 0.5, tags={"thread": name, "user": n // 2})

    threads = [threading.Thread(target=work, args=(name,)) for name in "abc"]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    client.close()
    expected = [f"{name}:{n}.5|ms|#thread:{name},user:{n // 2}".encode() for name in "abc" for n in range(5_000)]
    assert sorted(lines(sent)) == sorted(expected)
    assert nodes(_tags.tree) < 200


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_sends_known_tags_itself():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(30)
        client = patient.Client(destinations=[], statsd_destination=f"127.0.0.1:{server.getsockname()[1]}")
        client.timing("n", 1, tags={"k": "v"})
        client.flush()
        child = os.fork()
        if child == 0:
            client.timing("n", 2, tags={"k": "v"})
            client.flush()
            os._exit(0)
        os.waitpid(child, 0)
        assert [server.recv(100), server.recv(100)] == [b"n:1|ms|#k:v", b"n:2|ms|#k:v"]
        client.close()
