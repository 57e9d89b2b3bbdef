"""The vectors that all languages share: datagrams and lines, byte for byte."""

import datetime
import json
import pathlib
import re
import socket
import types

import pytest
from apps import patient
from reader import messages

import metlog
from metlog import _config, _messages, _outlet, _wire

EXAMPLES = pathlib.Path(__file__).resolve().parents[3] / "schemas" / "examples"
#: Datagrams that a reader must accept and that this writer does not make; those of spans are tested with the spans.
ONLY_READ = ("cut", "later_values", "longer_than_needed", "one_bad", "is_none", "time_at_the_end", "span", "ping")


def datagrams():
    for path in sorted(EXAMPLES.glob("wire.v1.*.pass.hex")):
        if not any(word in path.name for word in ONLY_READ):
            expected = bytes.fromhex(path.read_text())
            yield path.name, expected, json.loads(path.with_suffix(".json").read_text())


def frame(header, message):
    own = {}
    if message["logger"] != header["logger"]:
        own["logger"] = message["logger"]
    if (message["hostname"], message["pid"]) != (header["hostname"], header["pid"]):
        own["origin"] = (message["hostname"], message["pid"])
    if message["env_version"] != "1":
        own["env_version"] = message["env_version"]
    flags, head = _messages.head(message["severity"], message["type"], message["tokens"], **own)
    body = head + _messages.tail(message["payload"], message["fields"])
    return _messages.Dated(message["timestamp"], flags, body).frame(header["opened_at"])


def test_datagrams():
    names = []
    for name, expected, example in datagrams():
        header = example["header"]
        key = _wire.Key(header["key_id"], example["secret"].encode()) if header["key_id"] else None
        beat = example.get("heartbeat")
        sender = beat["sender"] if beat else header["sender"]
        writer = _wire.Datagrams(65_507, sender, header["pid"], header["hostname"], header["logger"], key)
        if beat:
            report = example.get("report")
            numbers = (report["first_sent_at"], *report["drops"]) if report else ()
            made = writer.heartbeat(header["opened_at"], beat["next"], beat["dropped"], report=numbers)
        else:
            frames = b"".join(frame(header, message) for message in example["messages"])
            made = writer.datagram(header["sequence"], header["opened_at"], header["dropped"], frames)
        assert made == expected, name
        names.append(name)
    assert len(names) >= 7, names


def test_lines():
    for example in json.loads((EXAMPLES / "client.statsd.json").read_text()):
        arguments = [example["name"]] + ([example["value"]] if "value" in example else [])
        options = {key: example[key] for key in ("rate", "tags") if key in example}
        calls = [(arguments, options)]
        if "tags" in example and len(dict(example["tags"])) == len(example["tags"]):
            calls.append((arguments, {**options, "tags": dict(example["tags"])}))
        if example["call"] == "timing":
            calls.append(([example["name"], datetime.timedelta(milliseconds=example["value"])], options))
        for given, keywords in calls:
            captured = metlog.Captured()
            client = patient.Client(destinations=[], statsd_destination=captured)
            assert getattr(client, example["call"])(*given, **keywords) is metlog.Outcome.QUEUED
            client.close()
            assert captured.datagrams == [example["line"].encode()]


def test_every_call_takes_tags_in_every_form():
    captured = metlog.Captured()
    client = patient.Client(destinations=[], statsd_destination=captured, statsd_prefix="shop")
    tags = {"region": "eu"}
    client.decr("a", tags=tags)
    tags["region"] = "changed after the call"
    client.histogram("b", 2, tags=["env:prod", "can,ary"])
    client.incr("c", tags="env:prod")
    client.gauge("d", -1, tags={"n": None})
    assert client.incr("e", tags=7) is metlog.Outcome.DROPPED
    assert client.incr("f", tags={"k": "v" * 2_000}) is metlog.Outcome.OVERSIZE
    with client.timer("block", tags={"k": 1}):
        pass
    client.timer("function", tags={"k": 2})(lambda: None)()
    client.close()
    *lines, block, function = b"\n".join(captured.datagrams).decode().split("\n")
    assert lines == [
        "shop.a:-1|c|#region:eu",
        "shop.b:2|h|#env:prod,can_ary",
        "shop.c:1|c|#env:prod",
        "shop.d:0|g",
        "shop.d:-1|g",
    ]
    assert re.fullmatch(r"shop\.block:[\d.]+\|ms\|#k:1", block)
    assert re.fullmatch(r"shop\.function:[\d.]+\|ms\|#k:2", function)


def test_nested_fields_are_those_of_metlog_json():
    document = json.loads((EXAMPLES / "metlog_json.fields_nested.pass.json").read_text())
    expected = json.loads((EXAMPLES / "metlog_json.fields_nested.message.json").read_text())["fields"]
    from metlog._values import flat

    made = [list(pair) for pair in flat(document["fields"])]
    # JSON's 2.0 is Python's float 2.0, which is written as the number that it is.
    assert made == [[key, "2" if value == "2.0" else value] for key, value in expected]


def test_an_empty_variable_is_unset():
    variables = json.loads((EXAMPLES / "client.variables.json").read_text())
    for name, value in variables.items():
        assert len(_config.from_environment({name: value})) == 1, name
        assert _config.from_environment({name: ""}) == {}, name
    assert _config.from_environment({"METLOG_" + key.upper(): "" for key in _config.KEYS}) == {}


def test_host_moves_messages_and_statsd_values():
    def address(destination):
        return destination and f"{destination.host} {destination.port}"

    vectors = json.loads((EXAMPLES / "client.hosts.json").read_text())
    for case in vectors["valid"]:
        settings = _config.settings(case["options"])
        assert [address(one) for one in settings.destinations] == case["messages"], case
        assert address(settings.statsd_destination) == case["statsd"], case
    for host in vectors["invalid"]:
        with pytest.raises(metlog.ConfigError, match=r"`host`.*without a port"):
            _config.settings({"host": host})
    assert _config.from_environment({"METLOG_HOST": "a"}) == {"host": "a"}


def test_statsd_values_do_not_follow_a_socket_path_or_an_agent_for_spans():
    for destinations, host in [("unix:/a,b:1", "127.0.0.1"), ("jaeger:a:1", "127.0.0.1"), ("jaeger:a:1,b:1", "b")]:
        assert _config.settings({"destinations": destinations}).statsd_destination.host == host


def test_a_name_has_the_addresses_of_the_family_with_a_route():
    for case in json.loads((EXAMPLES / "client.hosts.json").read_text())["addresses"]:
        found = [(socket.AF_INET6 if ":" in address else socket.AF_INET, address) for address in case["found"]]
        usable = _outlet.usable(found, lambda _, address, case=case: address in case["routes"])
        assert [address for _, address in usable] == case["usable"], case


def sent_by(calls, **options):
    captured = metlog.Captured()
    client = patient.Client(destinations=captured, statsd=False, **options)
    calls(client)
    client.close()
    return messages(captured)


def test_values():
    for case in json.loads((EXAMPLES / "client.values.json").read_text()):
        # The first call takes the general path, and the second may take the fast one.
        first, second = sent_by(
            lambda client, case=case: [client.message(case["payload"], fields=case["fields"]) for _ in range(2)]
        )
        for message in (first, second):
            assert (message["payload"], message["fields"]) == (case["text"], case["pairs"]), case


def test_none_displaces_no_version():
    def calls(client):
        for _ in range(2):
            client.message(fields={"service.version": None})

    first, second = sent_by(calls, service_version="ü7")
    assert first["fields"] == second["fields"] == [["service.version", "ü7"]]


def test_none_displaces_no_trace_id_and_is_no_attribute():
    def calls(client):
        with client.span("load", attributes={"user": None}) as span:
            span.set("plan", None)
            client.message(fields={"trace_id": None})

    inside, span = sent_by(calls)
    assert [key for key, _ in inside["fields"]] == ["trace_id", "span_id"]
    assert not span["attributes"] and span["left_out"] == (0, 0, 0)


def test_none_is_no_member_of_a_set():
    captured = metlog.Captured()
    client = patient.Client(destinations=[], statsd_destination=captured)
    assert [client.set("users", user).value for user in (None, "ann")] == ["filtered", "queued"]
    client.close()
    assert captured.datagrams == [b"users:ann|s"]


def test_a_payload_is_json_whatever_it_contains():
    itself = [1]
    itself.append(itself)
    cases = [
        ((1, {"b", "a"}), '[1,["a","b"]]'),
        (types.MappingProxyType({"day": datetime.date(2026, 3, 4), 7: b"x"}), '{"day":"2026-03-04","7":"x"}'),
        ({(1, 2): [float("nan"), float("-inf")]}, '{"(1, 2)":[null,null]}'),
        (itself, '[1,"<cycle>"]'),
    ]
    found = sent_by(lambda client: [client.send(("a",), payload) for payload, _ in cases])
    assert [message["payload"] for message in found] == [text for _, text in cases]
