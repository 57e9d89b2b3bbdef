"""The vectors that all languages share: datagrams and lines, byte for byte."""

import datetime
import json
import pathlib
import re

import pytest
from apps import patient

import metlog
from metlog import _config, _messages, _wire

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
            made = writer.heartbeat(header["opened_at"], beat["next"], beat["dropped"])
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
        "shop.d:0|g|#n:null",
        "shop.d:-1|g|#n:null",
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
        assert settings.leaves_statsd_behind == case.get("warns", False), case
    for host in vectors["invalid"]:
        with pytest.raises(metlog.ConfigError, match=r"`host`.*without a port"):
            _config.settings({"host": host})
    assert _config.from_environment({"METLOG_HOST": "a"}) == {"host": "a"}
