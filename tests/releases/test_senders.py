"""Each release's clients and agent keep working: what `record_senders.py` heard from them is said to this server."""

import json
import os
from pathlib import Path

import pytest
import requests
from gateway_proxy import request
from metlog_process import all_stored, until
from release_archives import (
    AGENT_QUERIES,
    ARCHIVES,
    FLEET,
    GATEWAY,
    KEY,
    NO_COMPACTOR,
    SUBMIT,
    listener,
    peer,
    recording,
    response_object,
)
from reloading import command

from .versions import is_since

pytestmark = pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)

MESSAGES = "select logger, payload, severity, tokens, fields['user'] as who from messages order by payload"
METRICS = """select name, kind, max(case kind when 'gauge' then value when 'timer' then sum else count end) as value
             from metrics where name like 'shop.%' group by 1, 2 order by 1"""
SENT_MESSAGES = [("shop", "café closed", 4, [], "25"), ("shop", "pear", 6, ["cart", "add"], None)]
SENT_METRICS = [("shop.orders", "counter", 1), ("shop.query", "timer", 12)]
AGENT_LINES = [("one", "cart-1"), ("two", "cart-1")]


@pytest.fixture
def recorded(archive, clock):
    recorded = recording(archive)
    clock.set(recorded["at"])
    return recorded


@pytest.fixture
def server(binary, tmp_path, clock):
    return lambda extra: listener(binary, tmp_path, extra=NO_COMPACTOR + extra, environment=clock.environment)


def values(metlog, query):
    return [tuple(row.values()) for row in metlog.sql(query)]


def has_shape(new, old):
    """True if a reader of the old JSON finds all of its keys in the new, with values of the same types."""
    if isinstance(old, dict) and isinstance(new, dict):
        return all(key in new and has_shape(new[key], value) for key, value in old.items())
    return type(new) is type(old)


def replay(metlog, exchanges):
    for sent in exchanges:
        status, body = request(
            metlog.intake, sent["path"], sent["headers"], bytes.fromhex(sent["body"]), sent["method"]
        )
        response = response_object(body)
        assert status == sent["status"] and has_shape(response, sent["response"]), (sent["path"], response)
        assert response.get("stored") == sent["response"].get("stored"), "an agent compares it with its own count"


@pytest.mark.parametrize("language", ["python", "javascript", "rust"])
@pytest.mark.parametrize("form", ["plain", "signed"])
def test_client(archive, recorded, server, clock, language, form):
    sent = recorded["clients"][language][form]
    clock.set(sent["at"])
    with server(f'[listener.keys]\nshop = "{KEY}"\n' if form == "signed" else "") as metlog:
        metlog.send(metlog.metlog, map(bytes.fromhex, sent["metlog"]))
        metlog.send(metlog.statsd, map(bytes.fromhex, sent["statsd"]))
        until("everything is stored", lambda: metlog.ledger()["stored"] == 7)
        metrics = [*SENT_METRICS, ("shop.queue", "gauge", 7), ("shop.users", "set", 1)]
        until("the window closes", lambda: len(metlog.sql(METRICS)) == len(metrics))
        assert values(metlog, METRICS) == metrics
        assert values(metlog, MESSAGES) == SENT_MESSAGES
        span = """select service, name, attributes['items'] as items, event_names(events) as events, payload
                  from spans join messages on fields['span_id'] = span_id"""
        assert values(metlog, span) == [("shop", "checkout", "3", ["paid"], "café closed")]
        assert values(metlog, "select hostname, lost, dropped from senders") == [("web", 0, 0)]
        assert metlog.ledger()["rejected"] == 0
        if is_since("0.2.0", archive):
            assert values(metlog, "select fields['env'] from messages") == [("prod",)] * 2


def test_client_in_a_browser(recorded, server):
    with server(SUBMIT) as metlog:
        replay(metlog, recorded["browser"])
        all_stored(metlog)
        until("the window closes", lambda: len(metlog.sql(METRICS)) == len(SENT_METRICS))
        assert values(metlog, METRICS) == SENT_METRICS
        assert values(metlog, MESSAGES) == SENT_MESSAGES


def test_agent_that_forwards_and_repeats_a_segment(archive, recorded, server):
    if archive.name.startswith("d4634b4d"):
        pytest.skip("this agent rewrote a segment to repeat it, and a fleet's hosts must be of 0.1.1 or later")
    with server(GATEWAY) as metlog:
        replay(metlog, recorded["forwarded"])
        found = [values(metlog, query) for query in AGENT_QUERIES]
        assert found == [[("from a file", None), *AGENT_LINES], [(3,)], [("cart", "get")]]


def test_a_gateway_knows_which_rules_the_agent_has_hashed_by(archive, recorded, server):
    if not is_since("0.2.0", archive):
        pytest.skip("this agent did not name its rules")
    with server(GATEWAY + recorded["hashed"]["rule"]) as metlog:
        replay(metlog, recorded["hashed"]["exchanges"])
        login = {"type": "login", "fields": {"email": "ann@example.org"}}
        requests.post(f"http://127.0.0.1:{metlog.intake}/api/messages", json=login, timeout=60).raise_for_status()
        [(forwarded,), (own,)] = values(metlog, "select fields['email'] from messages")
        assert forwarded == own != "ann@example.org"


def test_agent_as_a_peer(archive, recorded, server, tmp_path):
    calls = recorded["peer"]["calls"]

    def announce(content):
        draft = tmp_path / "announcement"
        draft.write_text(json.dumps(content | {"address": address, "host": host}))
        os.utime(draft, (recorded["at"], recorded["at"]))
        draft.replace(announcement)

    def complete_flush():
        flush = recorded["peer"]["flush"]
        asked = json.loads(announcement.with_name("flush-request").read_text())
        assert has_shape(asked, flush["request"]), f"the agent would not understand {asked}"
        announce(flush["announcement"] | {"flush": flush["announcement"]["flush"] | {"completed": asked["id"]}})

    def respond(name, asked, *_):
        assert has_shape(asked, calls[name]["request"]), f"the agent would not understand {asked}"
        if name == "wake":
            complete_flush()
        yield from map(bytes.fromhex, calls[name]["messages"])

    # A server contacts a loopback address only if the announcement is from its own host.
    host = f"{Path('/proc/sys/kernel/random/boot_id').read_text().strip()} {os.readlink('/proc/self/ns/net')}"
    announcement = tmp_path / "warehouse/listeners/web.json"
    announcement.parent.mkdir(parents=True)
    with peer(respond) as address:
        announce(recorded["peer"]["announcement"])
        with server(FLEET) as metlog:
            assert [values(metlog, query) for query in AGENT_QUERIES] == [AGENT_LINES, [(3,)], [("cart", "get")]]
            assert values(metlog, "select state, received from listeners where name = 'web'") == [("up", 4)]

            done = command(metlog, "delete", "--config", metlog.config, "--table", "spans", "--where", "true", "--yes")
            if is_since("0.2.0", archive):
                assert done.returncode == 0, done.stderr
                assert json.loads(announcement.read_text())["flush"]["completed"]
            else:
                # This agent holds rows, and cannot be asked to store them.
                assert done.returncode == 1 and "listener web: it or its gateway is of a release" in done.stderr
