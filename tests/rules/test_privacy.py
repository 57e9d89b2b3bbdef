"""Random events with secrets, sent by every route under random privacy rules, and compared with a plain model."""

import hashlib
import hmac
import json
import random
import re
import socket
import struct
import subprocess
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import ANY

import clock
import pytest
import requests
from http_stub import Stub
from leaks import alert_on, notified, served, written
from metlog_process import all_stored, balanced, free_port, until
from reloading import command
from wire import wire_datagram

EVENTS = 24
KEY = "key-of-the-test"
PATTERNS = {"card": "[0-9]{13,16}", "mail": r"[a-z]+@example\.org"}
# Each level's severity in metlog, and in OTLP.
LEVELS = {"error": (3, 17), "warning": (4, 13), "info": (6, 9)}
# The messages of this service are dropped whole.
NOISE = "noise"
# Texts in which the rule for `password` must find its key.
PAIRS = [
    "Login(password='{}', user='ann')",
    "Login(user=ann,password={})",
    "Login(password: {})",
    "set [Password={}] again",
    "GET /login?a=1&password={}&b=2",
    "/go?to=%2Flogin%3Fpassword%3D{}%26a%3D1",
    "run --password={} now",
    "host=db;password={}",
    "sent {{'password': '{}'}} twice",
]
# The payload of these routes is the whole line, at least if a rule changes that.
WRAPPED = {"syslog", "journald", "syslog-file"}


@dataclass
class Rule:
    target: str
    action: str
    scope: str

    @classmethod
    def random(cls, chance, target):
        return cls(target, chance.choice(["mask", "hash", "drop"]), chance.choice(["", "service", "logger"]))

    def toml(self):
        lines = [f"payload = '{PATTERNS[self.target]}'" if self.target in PATTERNS else f"fields = '{self.target}'"]
        lines += [f"{self.scope} = 'shop'"] * bool(self.scope) + [f"key = '{KEY}'"] * (self.action == "hash")
        return "\n".join(["[[privacy.rules]]", f"action = '{self.action}'", *lines, ""])

    def replace(self, secret):
        digest = hmac.new(KEY.encode(), secret.encode(), hashlib.sha256).hexdigest()[:32]
        return {"mask": "***", "hash": digest, "drop": ""}[self.action]


class Event:
    """A text and a tree of values. `planted` has each secret with the target of the rule that covers it."""

    def __init__(self, chance, number):
        self.chance, self.planted = chance, {}
        self.number, self.service = number, chance.choice(["shop", "shop", "blog", NOISE])
        self.level = chance.choice([*LEVELS])
        self.severity, self.otlp_severity = LEVELS[self.level]
        self.tree = {"d": self.node(chance.randint(1, 5))}
        self.text = f"event {number} {self.value()}"

    def word(self):
        return "".join(self.chance.choices("ghijklmnopqrstuvwxyz", k=12))

    def plant(self, target, secret):
        self.planted[secret] = target
        return secret

    def value(self):
        kind = self.chance.choice(["plain", "card", "mail", "card as number", "number", "pair", "copy"])
        passwords = [secret for secret, target in self.planted.items() if target == "password"]
        if kind == "copy" and passwords:
            return self.chance.choice(["{}", "tried {} again", "/of/{}/x"]).format(self.chance.choice(passwords))
        if kind in ("pair", "copy"):
            return self.chance.choice(PAIRS).format(self.plant("password", self.word()))
        if kind == "number":
            return self.chance.randrange(100)
        if kind == "plain":
            return f"bystander {self.word()}"
        secret = f"{self.word()}@example.org" if kind == "mail" else str(self.chance.randrange(4 * 10**15, 6 * 10**15))
        if kind == "card as number":
            return int(self.plant("card", secret))
        return self.chance.choice(["{}", "for {} failed"]).format(self.plant(kind, secret))

    def node(self, depth):
        chance = self.chance
        if depth == 0:
            return self.value()
        children = [self.node(depth - 1), self.node(chance.randrange(depth) // 2)]
        if chance.random() < 0.25:
            return children
        members = dict(zip(chance.sample(["req", "body", "err", "note"], 2), children, strict=True))
        if chance.random() < 0.5:
            members[chance.choice(["password", "Password", "PASSWORD"])] = self.plant("password", self.word())
        return members

    def fields(self):
        return dict(flattened(self.tree["d"], "d"))

    def line(self):
        return json.dumps({"msg": self.text, **self.tree})

    def expected(self, rules, service):
        """The text and the fields that are stored if a route gives the event this service."""
        rules = {rule.target: rule for rule in rules if not rule.scope or service == "shop"}
        covered = {secret: rules[target] for secret, target in self.planted.items() if target in rules}

        def clean(text):
            for secret, rule in covered.items():
                text = text.replace(secret, rule.replace(secret))
            return text

        drops = "password" in rules and rules["password"].action == "drop"
        fields = {
            key: value for key, value in self.fields().items() if not (drops and key.lower().endswith(".password"))
        }
        return clean(self.text), {key: clean(value) for key, value in fields.items()}


def flattened(node, path):
    if isinstance(node, str | int):
        yield path, str(node)
    else:
        for key, child in node.items() if isinstance(node, dict) else enumerate(node):
            yield from flattened(child, f"{path}.{key}" if isinstance(node, dict) else f"{path}[{key}]")


def any_value(node):
    if isinstance(node, int):
        return {"intValue": str(node)}
    if isinstance(node, dict):
        return {"kvlistValue": {"values": attributes(node)}}
    return {"stringValue": node} if isinstance(node, str) else {"arrayValue": {"values": [*map(any_value, node)]}}


def attributes(members):
    return [{"key": key, "value": any_value(value)} for key, value in members.items()]


def thrift(*members):
    """A struct in Thrift's binary protocol. A member is a number and a value; a list holds structs."""
    out = b""
    for number, value in members:
        if isinstance(value, str):
            out += struct.pack(">bhi", 11, number, len(value)) + value.encode()
        elif isinstance(value, list):
            out += struct.pack(">bhbi", 15, number, 12, len(value)) + b"".join(value)
        elif isinstance(value, bytes):
            out += struct.pack(">bh", 12, number) + value
        else:
            kind, figure = value
            out += struct.pack(f">bh{kind}", {"i": 8, "q": 10}[kind], number, figure)
    return out + b"\0"


class Routes:
    """A server with every input. Each row names its route, in the field `route` or in its payload."""

    def __init__(self, start_metlog, directory, rules, webhook):
        self.ports = {key: free_port() for key in ["http", "otlp_http", "zipkin"]}
        self.ports |= {key: free_port(socket.SOCK_DGRAM) for key in ["syslog", "jaeger_binary"]}
        self.directory, self.entries = directory, []
        extra = alert_on(directory / "reports", webhook, "select payload as text from messages where severity = 3")
        extra += f'[listener.journald]\ndirectory = "{directory}"\n'
        for service in ["shop", "blog", NOISE]:
            extra += f'[[listener.files]]\npaths = ["{directory}/{service}-*.log"]\nservice = "{service}"\n'
            extra += f'[[services]]\nname = "{service}"\nloggers = ["{service}_*"]\n'
        extra += "".join(rule.toml() for rule in rules) + f"[[privacy.rules]]\nservice = '{NOISE}'\naction = 'drop'\n"
        listener = "".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in self.ports.items())
        self.metlog = start_metlog(listener=listener, extra=extra, roll="1h")

    def post(self, key, path, body):
        data = body if isinstance(body, str) else json.dumps(body)
        url = f"http://127.0.0.1:{self.ports[key]}{path}"
        return requests.post(url, data, headers={"Content-Type": "application/json"}, timeout=60)

    def send_messages(self, event):
        """The message's service comes from a field, a file's setting, `[[services]]` or the logger."""
        metlog, now, service, severity = self.metlog, clock.now_ns(), event.service, event.severity

        def line(route):
            return json.dumps({"level": event.level, "msg": event.text, "route": route, **event.tree})

        def message(route):
            fields = {"route": route, "service.name": service, **event.tree}
            return {"type": "log", "logger": "views", "severity": severity, "payload": event.text, "fields": fields}

        frame = ("log", [], event.text, {"route": "wire", "service.name": service, **event.fields()})
        datagram = wire_datagram(1, event.number, now // 1000, 1, "host", "views", [frame], severity=severity)
        metlog.send(metlog.metlog, [datagram])
        metlog.send(metlog.metlog, [json.dumps(message("udp"))])
        self.post("http", "/api/messages", message("http"))
        self.post("http", f"/api/messages?format=json&logger={service}_web", line("lines"))
        stream = {"stream": {"service_name": service}, "values": [[str(now), line("loki")]]}
        self.post("http", "/loki/api/v1/push", {"streams": [stream]})
        self.post("http", f"/elasticsearch/{service}/_bulk", '{"create":{}}\n' + line("bulk") + "\n")
        record = {"body": any_value(event.text), "attributes": attributes({"route": "otlp", **event.tree})}
        record["severityNumber"] = event.otlp_severity
        resource = {"attributes": attributes({"service.name": service})}
        self.post(
            "otlp_http", "/v1/logs", {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": [record]}]}]}
        )
        metlog.send(self.ports["syslog"], [f"<14>1 - host {service}_web - - - {line('syslog')}"])
        logfmt = " ".join(f'{key}="{value}"' for key, value in {"msg": event.text, **event.fields()}.items())
        for route, text in [
            ("json-file", line("json-file")),
            ("logfmt-file", f"level={event.level} route=logfmt-file {logfmt}"),
            ("syslog-file", f"{clock.utc().isoformat()} host web[1]: {line('syslog-file')}"),
        ]:
            with open(self.directory / f"{service}-{route}.log", "a") as log:
                log.write(text + "\n")
        times = f"__REALTIME_TIMESTAMP={now // 1000}\n__MONOTONIC_TIMESTAMP={event.number + 1}\n"
        self.entries.append(f"{times}_BOOT_ID={'a' * 32}\nSYSLOG_IDENTIFIER={service}\nMESSAGE={line('journald')}\n\n")
        return ["wire", "udp", "http", "lines", "loki", "bulk", "otlp", "json-file", "logfmt-file", *WRAPPED]

    def write_journal(self):
        remote = ["/lib/systemd/systemd-journal-remote", "--split-mode=none", f"--output={self.directory}/a.journal"]
        subprocess.run([*remote, "-"], input="".join(self.entries), text=True, capture_output=True, check=True)

    def send_spans(self, event):
        """Sends the event as a span, with its fields as attributes, and in an event where the format has those."""
        metlog, now, fields = self.metlog, clock.now_ns(), event.fields()
        span_id = struct.pack(">q", event.number + 1)
        frame = (span_id * 2, span_id, bytes(8), event.text, now, 5, fields, [(1, "exception", fields)])
        metlog.send(metlog.metlog, [wire_datagram(2, event.number, now // 1000, 1, "host", event.service, [], [frame])])
        span = {"traceId": span_id.hex() * 2, "name": event.text}
        own = {"spanId": span_id.hex(), "startTimeUnixNano": str(now), "attributes": attributes(fields)}
        own |= {
            "events": [{"name": "exception", "attributes": attributes(event.tree)}],
            "status": {"message": event.text},
        }
        resource = {"attributes": attributes({"service.name": event.service})}
        self.post(
            "otlp_http",
            "/v1/traces",
            {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span | own]}]}]},
        )
        own = {"id": span_id.hex(), "timestamp": now // 1000, "localEndpoint": {"serviceName": event.service}}
        own |= {"tags": fields, "annotations": [{"timestamp": now // 1000, "value": event.text}]}
        self.post("zipkin", "/api/v2/spans", [span | own])
        tags = [thrift((1, key), (2, ("i", 0)), (3, value)) for key, value in fields.items()]
        ids = [(1, ("q", event.number + 1)), (2, ("q", 0)), (3, ("q", 1)), (4, ("q", 0))]
        span = thrift(*ids, (5, event.text), (7, ("i", 1)), (8, ("q", now // 1000)), (9, ("q", 1)), (10, tags))
        batch = thrift((1, thrift((1, event.service))), (2, [span]))
        call = b"\x80\x01\0\x04" + struct.pack(">i", 9) + b"emitBatch" + bytes(4)
        metlog.send(self.ports["jaeger_binary"], [call + thrift((1, batch))])
        return ["metlog", "otlp", "zipkin", "jaeger"]

    def send_dogstatsd(self, event):
        """DogStatsD's events have no service."""
        tags = ",".join(f"{key}:{value}" for key, value in {"route": "dogstatsd", **event.fields()}.items())
        line = f"_e{{{len(event.text)},{len(event.text)}}}:{event.text}|{event.text}|t:{event.level}|#{tags}"
        self.metlog.send(self.metlog.statsd, [line])

    def send_broken(self, event):
        """Sends requests that are refused whole, with the event's secrets in them. Returns their number."""
        paths = [("http", "/loki/api/v1/push"), ("http", "/elasticsearch/_bulk"), ("zipkin", "/api/v2/spans")]
        paths += [("otlp_http", path) for path in ["/v1/logs", "/v1/traces", "/v1/metrics", "/"]]
        for key, path in paths:
            assert 400 <= self.post(key, path, event.line()[:-1] + "\n").status_code < 500, path
        return len(paths)


def leaves(fields, prefix=""):
    """The fields that come from an event's tree."""
    return {key.removeprefix(prefix): value for key, value in fields.items() if re.match(rf"{prefix}d[.\[]", key)}


@pytest.fixture
def webhook():
    with Stub() as stub:
        yield stub


@pytest.mark.parametrize("seed", range(4))
def test_random_events_give_the_same_rows_by_every_route_and_leave_no_secret(webhook, start_metlog, tmp_path, seed):
    chance = random.Random(seed)
    rules = [Rule.random(chance, target) for target in chance.sample(["password", *PATTERNS], 3)]
    events = [Event(chance, number) for number in range(EVENTS)]
    routes = Routes(start_metlog, tmp_path, rules, webhook)
    metlog = routes.metlog
    # A DogStatsD event can carry only the secrets that rules for all services cover, or that no rule covers at all.
    unscoped = {rule.target for rule in rules if not rule.scope}
    expected, secrets, dropped, refused = {}, set(), 0, 0
    for event in events:
        sent = [("messages", route) for route in routes.send_messages(event)]
        sent += [("spans", route) for route in routes.send_spans(event)]
        if event.service == NOISE:
            dropped += len(sent)
        else:
            expected |= {(*place, event.number): event.expected(rules, event.service) for place in sent}
        secrets |= {it for it, target in event.planted.items() if event.service != "blog" or target in unscoped}
        # A comma would end a tag.
        has_comma = any("," in value for value in event.fields().values())
        if not has_comma and (event.service == "blog" or unscoped >= set(event.planted.values())):
            routes.send_dogstatsd(event)
            expected["messages", "dogstatsd", event.number] = event.expected(rules, "")
        if chance.random() < 0.2:
            refused += routes.send_broken(event)
    routes.write_journal()

    total = len(expected) + dropped + refused
    ledger = until(f"{total} are received", lambda: (now := metlog.ledger())["received"] >= total and now, 90)
    balanced(ledger)
    assert (ledger["received"], ledger["rejected"]) == (total, dropped + refused)
    assert ledger["rejected_by_reason"].get("privacy", 0) == dropped

    def check_rows():
        found = {}
        for row in metlog.sql("select severity, payload, fields from messages"):
            fields, number = row["fields"], int(re.search(r"event (\d+)", row["payload"])[1])
            route = fields.get("route") or fields["tag.route"]
            assert row["severity"] == events[number].severity, (route, row)
            text = expected["messages", route, number][0]
            payload = text if route in WRAPPED and text in row["payload"] else row["payload"]
            found["messages", route, number] = payload, leaves(fields, "tag." if route == "dogstatsd" else "")
        for row in metlog.sql("select source, name, attributes from spans"):
            found["spans", row["source"], int(row["name"].split()[1])] = row["name"], leaves(row["attributes"])
        assert found.keys() == expected.keys()
        for place, row in expected.items():
            assert found[place] == row, (place, rules)

    def check_files():
        errors = [f"event {it.number} " for it in events if it.level == "error" and it.service != NOISE]
        content = notified(webhook, errors) + written(metlog) + served(metlog, ["messages", "spans"])
        assert b"bystander" in content
        assert [secret for secret in secrets if secret.encode() in content] == [], rules

    check_rows()
    check_files()
    metlog.stop()
    assert command(metlog, "compact", "--config", str(metlog.config)).returncode == 0
    metlog.start()
    all_stored(metlog)
    check_rows()
    check_files()


def test_the_manuals_rule_for_cards_spares_times(start_metlog):
    manual = (Path(__file__).parents[2] / "docs/reference/security.md").read_text()
    rule = re.search(r"\[\[privacy\.rules]]\npayload = .*\n.*\n", manual)[0]
    metlog = start_metlog(extra=rule)
    spared = {"ms": "1767225600123", "us": "1767225600123456", "ratio": "0.30000000000000004"}
    fields = {"visa": "4111111111111111", "mastercard": "卡号2221000000000009", **spared}
    metlog.send(metlog.metlog, [json.dumps({"type": "log", "payload": "paid", "fields": fields})])
    metlog.send(metlog.statsd, ["depth:5|g|#shard:1767225600001", "spent:7|g|#card:4111111111111111"])
    until("all three are received", lambda: metlog.ledger()["received"] == 3)
    all_stored(metlog)
    assert metlog.sql("select fields from messages") == [{"fields": {"visa": "***", "mastercard": "卡号***", **spared}}]
    gauges = {"depth": {"shard": "1767225600001"}, "spent": {"card": "***", "privacy_series": ANY}}
    query = "select name, tags from metrics"
    until("both gauges are stored", lambda: {row["name"]: row["tags"] for row in metlog.sql(query)} == gauges)


def test_a_long_list_is_masked_in_all_of_its_copies(start_metlog):
    port = free_port()
    rule = '[[privacy.rules]]\nfields = "email"\naction = "mask"\n'
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=rule)
    users = [{"id": n, "email": f"person{n}@example.org"} for n in range(3000)]
    message = {"type": "batch", "payload": " ".join(user["email"] for user in users), "fields": {"users": users}}
    assert requests.post(f"http://127.0.0.1:{port}/api/messages", json=message, timeout=60).json()["accepted"] == 1
    [row] = metlog.sql("select payload, fields from messages")
    assert row["payload"] == " ".join(["***"] * 3000)
    assert "@" not in json.dumps(row["fields"])
