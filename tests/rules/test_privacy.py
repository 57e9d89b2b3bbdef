"""Random events with secrets, sent by every route under random privacy rules, and compared with a plain model."""

import base64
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
import grpc_calls
import pytest
import requests
from http_stub import Stub
from leaks import alert_on, notified, served, written
from metlog_process import all_stored, balanced, free_port, until
from reloading import command
from remote_write import message, snappy, varint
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
    "refused password: {} for ann",
    "run --password {} now",
    "got <login><password>{}</password></login>",
    "got <add key='password' value='{}'/>",
    "sent ('password', '{}') twice",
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

    def shared(self):
        """Attributes for a resource or a scope, where nothing but the row shows that they have its passwords."""
        return {"seen": " ".join(["by", *(secret for secret, target in self.planted.items() if target == "password")])}

    def resource(self):
        return {"attributes": attributes({"service.name": self.service, **self.shared()})}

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


def sized(text):
    return struct.pack(">i", len(text)) + (text.encode() if isinstance(text, str) else text)


def proto_pairs(number, pairs, value_number=2):
    """A repeated field of protobuf, whose items have a key and a text."""
    items = ([message(1, key.encode()), message(value_number, text.encode())] for key, text in pairs.items())
    return b"".join(message(number, *item) for item in items)


def proto_time(number, nanos):
    return message(number, b"\x08", varint(nanos // 10**9), b"\x10", varint(nanos % 10**9))


def thrift(*members):
    """A struct in Thrift's binary protocol. A member is a number and a value; a list holds structs, as bytes."""
    out = b""
    for number, value in members:
        if isinstance(value, str | bytearray):
            out += struct.pack(">bh", 11, number) + sized(value)
        elif isinstance(value, dict):
            out += struct.pack(">bhbbi", 13, number, 11, 11, len(value))
            out += b"".join(sized(key) + sized(text) for key, text in value.items())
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
        self.ports = {key: free_port() for key in ["http", "otlp_http", "otlp_grpc", "jaeger_grpc", "zipkin", "scribe"]}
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
        """Bytes are sent as protobuf, and anything else as JSON."""
        data = body if isinstance(body, str | bytes) else json.dumps(body)
        headers = {"Content-Type": "application/x-protobuf" if isinstance(body, bytes) else "application/json"}
        return requests.post(f"http://127.0.0.1:{self.ports[key]}{path}", data, headers=headers, timeout=60)

    def log_to_scribe(self, category, entry):
        call = b"\x80\x01\0\x01" + sized("Log") + bytes(4) + thrift((1, [thrift((1, category), (2, entry))]))
        with socket.create_connection(("127.0.0.1", self.ports["scribe"]), timeout=60) as connection:
            connection.sendall(sized(call))
            assert connection.recv(100)

    def send_messages(self, event):
        """The message's service comes from a field, a file's setting, `[[services]]` or the logger."""
        metlog, now, service, severity = self.metlog, clock.now_ns(), event.service, event.severity

        def line(route):
            return json.dumps({"level": event.level, "msg": event.text, "route": route, **event.tree})

        def document(route):
            fields = {"route": route, "service.name": service, **event.tree}
            return {"type": "log", "logger": "views", "severity": severity, "payload": event.text, "fields": fields}

        frame = ("log", [], event.text, {"route": "wire", "service.name": service, **event.fields()})
        datagram = wire_datagram(1, event.number, now // 1000, 1, "host", "views", [frame], severity=severity)
        metlog.send(metlog.metlog, [datagram])
        metlog.send(metlog.metlog, [json.dumps(document("udp"))])
        self.post("http", "/api/messages", document("http"))
        self.post("http", f"/api/messages?format=json&logger={service}_web", line("lines"))
        stream = {"stream": {"service_name": service}, "values": [[str(now), line("loki")]]}
        self.post("http", "/loki/api/v1/push", {"streams": [stream]})
        metadata = proto_pairs(3, {"route": "loki-protobuf", "level": event.level, **event.fields()})
        entry = message(2, proto_time(1, now), message(2, event.text.encode()), metadata)
        labels = message(1, f'{{service_name="{service}"}}'.encode())
        self.post("http", "/loki/api/v1/push", snappy(message(1, labels, entry)))
        self.log_to_scribe(service, json.dumps({"msg": event.text, "route": "scribe", **event.fields()}))
        self.post("http", f"/elasticsearch/{service}/_bulk", '{"create":{}}\n' + line("bulk") + "\n")

        def otlp(route):
            record = {"body": any_value(event.text), "attributes": attributes({"route": route, **event.tree})}
            record["severityNumber"] = event.otlp_severity
            scope = {"scope": {"attributes": attributes(event.shared())}, "logRecords": [record]}
            return {"resourceLogs": [{"resource": event.resource(), "scopeLogs": [scope]}]}

        self.post("otlp_http", "/v1/logs", otlp("otlp"))
        grpc_calls.export(self.ports["otlp_grpc"], "logs", otlp("otlp-grpc"))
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
        pushed = ["wire", "udp", "http", "lines", "loki", "loki-protobuf", "scribe", "bulk", "otlp", "otlp-grpc"]
        return [*pushed, "json-file", "logfmt-file", *WRAPPED]

    def write_journal(self):
        remote = ["/lib/systemd/systemd-journal-remote", "--split-mode=none", f"--output={self.directory}/a.journal"]
        subprocess.run([*remote, "-"], input="".join(self.entries), text=True, capture_output=True, check=True)

    def send_spans(self, event):
        """Sends the event as a span, with its fields as attributes, and in an event where the format has those."""
        now, span_id = clock.now_ns(), struct.pack(">q", event.number + 1)
        fields = {"route": "wire", **event.fields()}
        frame = (span_id * 2, span_id, bytes(8), event.text, now, 5, fields, [(1, "exception", fields)])
        datagram = wire_datagram(2, event.number, now // 1000, 1, "host", event.service, [], [frame])
        self.metlog.send(self.metlog.metlog, [datagram])
        senders = [self.send_otlp_spans, self.send_zipkin_spans, self.send_jaeger_spans, self.send_scribe_spans]
        return ["wire", *(route for send in senders for route in send(event, span_id, now))]

    def send_otlp_spans(self, event, span_id, now):
        def request(route):
            span = {"traceId": span_id.hex() * 2, "spanId": span_id.hex(), "startTimeUnixNano": str(now)}
            span |= {"name": event.text, "attributes": attributes({"route": route, **event.fields()})}
            span["events"] = [{"name": "exception", "attributes": attributes(event.tree)}]
            span["status"] = {"message": event.text}
            scope = {"scope": {"attributes": attributes(event.shared())}, "spans": [span]}
            return {"resourceSpans": [{"resource": event.resource(), "scopeSpans": [scope]}]}

        self.post("otlp_http", "/v1/traces", request("otlp"))
        grpc_calls.export(self.ports["otlp_grpc"], "trace", request("otlp-grpc"))
        return ["otlp", "otlp-grpc"]

    def send_zipkin_spans(self, event, span_id, now):
        span = {"traceId": span_id.hex() * 2, "id": span_id.hex(), "name": event.text, "timestamp": now // 1000}
        span |= {"localEndpoint": {"serviceName": event.service}, "tags": {"route": "zipkin", **event.fields()}}
        span["annotations"] = [{"timestamp": now // 1000, "value": event.text}]
        self.post("zipkin", "/api/v2/spans", [span])

        text, micros = event.text.encode(), struct.pack("<Q", now // 1000)
        parts = [message(1, span_id * 2), message(3, span_id), message(5, text), b"\x31", micros]
        parts += [message(8, message(1, event.service.encode())), message(10, b"\x09", micros, message(2, text))]
        parts += [proto_pairs(11, {"route": "zipkin-protobuf", **event.fields()})]
        self.post("zipkin", "/api/v2/spans", message(1, *parts))
        return ["zipkin", "zipkin-protobuf"]

    def send_jaeger_spans(self, event, span_id, now):
        def tags(pairs):
            return [thrift((1, key), (2, ("i", 0)), (3, value)) for key, value in pairs.items()]

        ids = [(1, ("q", event.number + 1)), (2, ("q", 0)), (3, ("q", 1)), (4, ("q", 0))]
        own = [(7, ("i", 1)), (8, ("q", now // 1000)), (9, ("q", 1)), (10, tags({"route": "jaeger", **event.fields()}))]
        process = thrift((1, event.service), (2, tags(event.shared())))
        batch = thrift((1, process), (2, [thrift(*ids, (5, event.text), *own)]))
        call = b"\x80\x01\0\x04" + sized("emitBatch") + bytes(4)
        self.metlog.send(self.ports["jaeger_binary"], [call + thrift((1, batch))])

        parts = [message(1, span_id * 2), message(2, span_id), message(3, event.text.encode()), proto_time(6, now)]
        parts += [proto_pairs(8, {"route": "jaeger-grpc", **event.fields()}, 3), message(12, event.text.encode())]
        parts += [message(9, proto_time(1, now), proto_pairs(2, event.fields(), 3))]
        process = message(2, message(1, event.service.encode()), proto_pairs(2, event.shared(), 3))
        method = "/jaeger.api_v2.CollectorService/PostSpans"
        grpc_calls.call(self.ports["jaeger_grpc"], method, message(1, message(1, *parts), process))
        return ["jaeger", "jaeger-grpc"]

    def send_scribe_spans(self, event, _, now):
        number, micros = ("q", event.number + 1), ("q", now // 1000)
        endpoint = thrift((1, ("i", 0)), (3, event.service))
        pairs = {"route": "scribe-zipkin", **event.fields()}
        tags = [thrift((1, key), (2, value), (3, ("i", 6)), (4, endpoint)) for key, value in pairs.items()]
        annotation = thrift((1, micros), (2, event.text), (3, endpoint))
        span = thrift((1, number), (3, event.text), (4, number), (6, [annotation]), (8, tags), (10, micros))
        self.log_to_scribe("zipkin", base64.b64encode(span).decode())

        # Milo names a span after its service.
        pairs = {"route": "milo", "text": event.text, **event.fields()}
        events = [thrift((1, micros), (2, ("i", 4)), (3, event.text))]
        span = thrift((1, number), (2, event.service), (3, number), (7, events), (8, pairs))
        self.log_to_scribe("Milo-Trace", bytearray(b"\x8b\xad\xf0\x0d" + sized(span)))
        return ["scribe-zipkin", "milo"]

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
            if not fields:
                # Scribe's entries are not parsed.
                fields = json.loads(row["payload"])
                row |= {"payload": fields["msg"], "severity": events[number].severity}
            route = fields.get("route") or fields["tag.route"]
            assert row["severity"] == events[number].severity, (route, row)
            text = expected["messages", route, number][0]
            payload = text if route in WRAPPED and text in row["payload"] else row["payload"]
            found["messages", route, number] = payload, leaves(fields, "tag." if route == "dogstatsd" else "")
        for row in metlog.sql("select name, attributes from spans"):
            text = row["attributes"].get("text", row["name"])
            found["spans", row["attributes"]["route"], int(text.split()[1])] = text, leaves(row["attributes"])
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
