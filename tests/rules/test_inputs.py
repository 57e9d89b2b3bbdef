"""Rules and constant fields on every input of a real server: rows, responses, the ledger, the disk, and replay."""

import hashlib
import json
import random
import socket
import struct
import subprocess

import clock
import pytest
import remote_write
import requests
from metlog_process import Metlog, all_stored, balanced, free_port, until
from reloading import reload
from wire import wire_datagram

RULES = r"""
[listener.fields]
env = "prod"
site = "a b"
[[listener.input_fields]]
inputs = ["syslog", "statsd", "otlp_http", "journald"]
fields = { env = "own" }
[[rules]]
name = "noise"
where = "n0ise fields.site~^a"
drop = true
[[rules]]
where = "payload~job"
extract = 'job (?<job>\d+) by (?<password>\w+)'
rename = { job = "job.id" }
set = { role = "ci" }
[[rules]]
where = "fields.job.id>5"
severity = "error"
service = "builds"
[[rules]]
name = "probes"
table = "spans"
where = 'name=n0ise resource_attributes.site="a b"'
drop = true
[[rules]]
table = "spans"
where = "name~job"
extract = 'job (?<job>\d+) by (?<password>\w+)'
rename = { n = "number" }
service = "builds"
[[rules]]
table = "spans"
where = "service=builds attributes.job>5"
set = { role = "ci" }
"""
PRIVACY = '[[privacy.rules]]\nfields = "password"\naction = "mask"\n'
LINES = ["first", "n0ise", "job 7 by hunter22", "last"]
TCP = ["http", "otlp_http", "zipkin", "scribe"]


class Inputs:
    """A server with all inputs. Each `send_` method sends a row for each of `LINES`."""

    def __init__(self, start_metlog, directory, extra, **options):
        self.ports = {key: free_port() for key in TCP} | {"syslog": free_port(socket.SOCK_DGRAM)}
        self.ports["jaeger_binary"] = free_port(socket.SOCK_DGRAM)
        self.directory = directory
        listener = "".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in self.ports.items())
        logs = f'[listener.journald]\ndirectory = "{directory}"\n'
        logs += f'[[listener.files]]\npaths = ["{directory}/app.log"]\nfields = {{ env = "own" }}\n'
        logs += f'[[listener.files]]\npaths = ["{directory}/pods/*/*/*.log"]\n'
        self.metlog = start_metlog(listener=listener, extra=logs + extra, **options)

    def post(self, key, path, body):
        data = body if isinstance(body, str) else json.dumps(body)
        headers = {"Content-Type": "application/json"}
        response = requests.post(f"http://127.0.0.1:{self.ports[key]}{path}", data, headers=headers, timeout=60)
        assert response.ok, response.text
        return response.json() if response.text else None

    def send_messages(self, lines=LINES):
        """Returns the loggers, and for each whether its input has constant fields of its own."""
        metlog, now = self.metlog, clock.now_ns()
        frames = [("log", [], line, {}) for line in lines]
        metlog.send(metlog.metlog, [wire_datagram(1, 0, now // 1000, 1, "host", "wire", frames)])

        def objects(logger):
            return [json.dumps({"type": "log", "logger": logger, "payload": line}) for line in lines]

        metlog.send(metlog.metlog, ["\n".join(objects("json"))])
        accepted = {"accepted": len(lines), "rejected": 0, "errors": []}
        assert self.post("http", "/api/messages", "\n".join(objects("http"))) == accepted
        assert self.post("http", "/api/messages?format=lines&logger=lines", "\n".join(lines)) == accepted
        values = [[str(now), line] for line in lines]
        self.post("http", "/loki/api/v1/push", {"streams": [{"stream": {"job": "loki", "a": "b"}, "values": values}]})
        bulk = "".join('{"create":{}}\n' + json.dumps({"message": line}) + "\n" for line in lines)
        assert not self.post("http", "/elasticsearch/bulk/_bulk", bulk)["errors"]
        records = [{"timeUnixNano": str(now), "body": {"stringValue": line}} for line in lines]
        request = {"resourceLogs": [{"resource": resource("otlp"), "scopeLogs": [{"logRecords": records}]}]}
        assert self.post("otlp_http", "/v1/logs", request) == {}
        self.retry = lambda: self.post("otlp_http", "/v1/logs", request)
        metlog.send(self.ports["syslog"], [f"<14>1 - host syslog - - - {line}" for line in lines])
        metlog.send(metlog.statsd, ["\n".join(f"_e{{1,{len(line)}}}:t|{line}" for line in lines)])
        self.send_scribe(lines)
        (self.directory / "app.log").write_text("".join(f"{line}\n" for line in lines))
        pod = self.directory / "pods/default_web_1/pod/0.log"
        pod.parent.mkdir(parents=True)
        pod.write_text("".join(f"2026-03-04T05:06:07Z stdout F {line}\n" for line in lines))

        def times(at):
            return f"__REALTIME_TIMESTAMP={now // 1000 + at}\n__MONOTONIC_TIMESTAMP={at + 1}\n"

        def entry(at, line):
            return f"{times(at)}_BOOT_ID={'a' * 32}\nSYSLOG_IDENTIFIER=journald\nMESSAGE={line}\n\n"

        command = ["/lib/systemd/systemd-journal-remote", "--split-mode=none", f"--output={self.directory}/a.journal"]
        export = "".join(entry(*it) for it in enumerate(lines))
        subprocess.run([*command, "-"], input=export, text=True, capture_output=True, check=True)
        plain = dict.fromkeys(["wire", "json", "http", "lines", "loki", "bulk", "scribe", "pod"], "prod")
        return plain | dict.fromkeys(["otlp", "syslog", "", "app.log", "journald"], "own")

    def send_scribe(self, lines):
        entries = b"".join(b"\x0b\0\x01" + string("scribe") + b"\x0b\0\x02" + string(line) + b"\0" for line in lines)
        call = b"\x80\x01\0\x01" + string("Log") + bytes(4) + b"\x0f\0\x01\x0c" + struct.pack(">i", len(lines))
        with socket.create_connection(("127.0.0.1", self.ports["scribe"]), timeout=60) as connection:
            connection.sendall(struct.pack(">i", len(call + entries) + 1) + call + entries + b"\0")
            assert connection.recv(100)

    def send_spans(self, names=LINES, sequence=0):
        """Each has the integer attribute `n`. Returns the sources."""
        metlog, now = self.metlog, clock.now_ns()
        ids = [bytes([at + 1] * 8) for at in range(len(names))]
        frames = [
            (it * 2, it, bytes(8), name, now, 5, {"n": 3}, [(1, "e", {"k": 1})])
            for it, name in zip(ids, names, strict=True)
        ]
        metlog.send(metlog.metlog, [wire_datagram(2, sequence, now // 1000, 1, "host", "shop", [], frames)])
        attributes = [{"key": "n", "value": {"intValue": "3"}}]
        times = {"startTimeUnixNano": str(now), "endTimeUnixNano": str(now + 5), "attributes": attributes}
        spans = [
            {"traceId": it.hex() * 2, "spanId": it.hex(), "name": name} | times
            for it, name in zip(ids, names, strict=True)
        ]
        scope = {"scope": {"name": "library"}, "spans": spans}
        request = {"resourceSpans": [{"resource": resource("shop"), "scopeSpans": [scope]}]}
        assert self.post("otlp_http", "/v1/traces", request) == {}
        own = {"timestamp": now // 1000, "duration": 1, "localEndpoint": {"serviceName": "shop"}, "tags": {"n": "3"}}
        spans = [
            {"traceId": it.hex() * 2, "id": it.hex(), "name": name} | own for it, name in zip(ids, names, strict=True)
        ]
        self.post("zipkin", "/api/v2/spans", spans)
        metlog.send(self.ports["jaeger_binary"], [jaeger_batch(names, now // 1000, sequence + 1)])
        return {"metlog": "prod", "otlp": "own", "zipkin": "prod", "jaeger": "prod"}

    def wait_for(self, count):
        return until(f"{count} are received", lambda: (now := self.metlog.ledger())["received"] >= count and now, 90)


def string(text):
    return struct.pack(">i", len(text)) + text.encode()


def resource(service):
    pairs = {"service.name": service, "zone": "z"}
    return {"attributes": [{"key": key, "value": {"stringValue": value}} for key, value in pairs.items()]}


def jaeger_batch(names, micros, number):
    """In Thrift's binary protocol, from a client that numbers its batches."""

    def field(kind, number):
        return struct.pack(">bh", kind, number)

    def long(number, value):
        return field(10, number) + struct.pack(">q", value)

    def structs(number, items):
        return field(15, number) + struct.pack(">bi", 12, len(items)) + b"".join(items)

    def tag(key, kind, value):
        return field(11, 1) + string(key) + field(8, 2) + struct.pack(">i", kind) + value + b"\0"

    uuid = tag("client-uuid", 0, field(11, 3) + string("one"))
    process = field(12, 1) + field(11, 1) + string("shop") + structs(2, [uuid]) + b"\0"

    def ids(at):
        return long(1, at) + long(2, 0) + long(3, at) + long(4, 0)

    rest = field(8, 7) + struct.pack(">i", 1) + long(8, micros) + long(9, 1) + structs(10, [tag("n", 3, long(6, 3))])
    spans = [ids(at + 1) + field(11, 5) + string(name) + rest + b"\0" for at, name in enumerate(names)]
    batch = process + structs(2, spans) + long(3, number) + b"\0"
    return b"\x80\x01\0\x04" + string("emitBatch") + bytes(4) + field(12, 1) + batch + b"\0"


def on_disk(metlog):
    return b"".join(path.read_bytes() for path in (metlog.folder / "data/journal").iterdir())


@pytest.mark.parametrize("privacy", ["", PRIVACY], ids=["plain", "privacy"])
def test_rules_and_constants_apply_to_every_input(start_metlog, tmp_path, privacy):
    inputs = Inputs(start_metlog, tmp_path, RULES + privacy, roll="1h")
    metlog, secret = inputs.metlog, "***" if privacy else "hunter22"
    loggers, sources = inputs.send_messages(), inputs.send_spans()
    assert inputs.retry() == {}
    ledger = inputs.wait_for(4 * (len(loggers) + len(sources) + 1))
    assert ledger["filtered_by_rule"] == {"noise": len(loggers) + 1, "probes": len(sources)}
    assert ledger["rejected_by_reason"] == {"duplicate": 3} and ledger["lost"] == 0
    balanced(ledger)

    messages = metlog.sql("select * from messages order by timestamp, received_at")
    for logger, env in loggers.items():
        first, job, last = (row for row in messages if row["logger"] == logger)
        assert [row["payload"] for row in (first, job, last)] == ["first", f"job 7 by {secret}", "last"], logger
        assert first["fields"].items() >= {"env": env, "site": "a b"}.items() and first["severity"] == 6, logger
        added = {"job.id": "7", "password": secret, "role": "ci", "service.name": "builds"}
        assert (job["fields"], job["severity"]) == (first["fields"] | added, 3), logger
    spans = metlog.sql("select * from spans order by span_id")
    for source, env in sources.items():
        first, job, last = (row for row in spans if row["source"] == source)
        assert first["resource_attributes"].items() >= {"env": env, "site": "a b"}.items(), source
        assert (first["name"], first["service"], last["name"]) == ("first", "shop", "last"), source
        changes = {"name": f"job 7 by {secret}", "service": "builds"}
        changes["attributes"] = {"job": "7", "password": secret, "number": "3", "role": "ci"}
        changes["resource_attributes"] = first["resource_attributes"] | {"service.name": "builds"}
        changes["attribute_types"] = "" if source == "zipkin" else "ssis"
        own = ["trace_id", "span_id", "received_at", "extras"]
        assert job | dict.fromkeys(own) == first | changes | dict.fromkeys(own), source
    assert b"n0ise" not in on_disk(metlog) and b"first" in on_disk(metlog)
    assert (b"hunter22" in on_disk(metlog)) == (not privacy)

    # The journal is replayed without the configuration that it was written by.
    metlog.kill()
    text = metlog.config.read_text().replace(RULES, '[listener.fields]\nenv = "other"\n').replace('"own"', '"new"')
    metlog.config.write_text(text + '[[rules]]\nwhere = "first"\ndrop = true\n')
    metlog.start()

    def ordered(rows):
        return sorted(rows, key=json.dumps)

    assert ordered(metlog.sql("select * from messages")) == ordered(messages)
    assert ordered(metlog.sql("select * from spans")) == ordered(spans)
    assert metlog.ledger()["filtered_by_rule"] == ledger["filtered_by_rule"]
    metlog.stop()


def test_filtered_rows_are_neither_lost_nor_unhealthy(binary, start_metlog, tmp_path):
    inputs = Inputs(start_metlog, tmp_path, RULES)
    metlog, loggers = inputs.metlog, inputs.send_messages(["n0ise"])
    for sequence, name in enumerate(["first", "n0ise", "last"]):
        inputs.send_spans([name], sequence)
    metlog.send(metlog.metlog, [wire_datagram(1, 1, clock.now_ns() // 1000, 1, "host", "wire", [("log", [], "a", {})])])
    inputs.wait_for(len(loggers) + 13)
    all_stored(metlog)
    ledger, filtered = metlog.ledger(), len(loggers) + 4
    assert [ledger[key] for key in ["stored", "filtered", "rejected", "lost"]] == [9, filtered, 0, 0]
    assert metlog.sql("select sum(datagrams) as n, count(*) as senders from senders") == [{"n": 8, "senders": 3}]
    assert metlog.health()["ok"] and json.loads(metlog.get("/api/rejected")) == []
    metrics = metlog.get("/metrics").decode()
    assert 'metlog_messages_filtered_total{rule="probes"} 4\n' in metrics and "rejected_total{" not in metrics
    for option in [[], ["--fleet"]]:
        status = subprocess.check_output([binary, "status", "--server", f"127.0.0.1:{metlog.http}", *option], text=True)
        assert "filtered" in status and (option or "probes" in status)
    assert metlog.one("select filtered from listeners") == filtered
    assert "nothing was lost" in metlog.get("/").decode()
    assert (
        f'<span class="count">{filtered}</span> <span class="name">filtered'
        in metlog.get("/overview/pipeline").decode()
    )
    assert "<code>probes</code>" in metlog.get("/overview/volume").decode()
    metlog.stop()
    assert f"+ {filtered} filtered" in metlog.log()


def test_constants_go_on_metrics_and_survive_a_replay(start_metlog, tmp_path):
    inputs = Inputs(start_metlog, tmp_path, RULES, roll="1h")
    metlog, now = inputs.metlog, int(clock.now())
    metlog.send(metlog.statsd, [f"a:1|c\na:2|c|#env:dev\n_e{{1,5}}:t|n0ise\ndated:3|g|T{now}\na:4|c"])
    counter = {"type": "counter", "payload": "8", "fields": {"name": "a"}}
    metlog.send(metlog.metlog, [f"{json.dumps(counter)}\n{json.dumps({'type': 'log', 'payload': 'n0ise'})}"])
    point = {"name": "otlp", "gauge": {"dataPoints": [{"timeUnixNano": str(now * 10**9), "asInt": "5"}]}}
    inputs.post("otlp_http", "/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [point]}]}]})
    series = remote_write.series("up", [(now, 1)], job="j") + remote_write.series("up", [(now, 0)], env="dev")
    remote_write.write(inputs.ports["http"], series)
    expected = [
        {"name": "a", "env": "dev", "site": "a_b", "total": 2},
        {"name": "a", "env": "own", "site": "a_b", "total": 5},
        {"name": "a", "env": "prod", "site": "a_b", "total": 8},
        {"name": "dated", "env": "own", "site": "a b", "total": 3},
        {"name": "otlp", "env": "own", "site": "a b", "total": 5},
    ]
    columns = "name, tags['env'] as env, tags['site'] as site, sum(coalesce(value, count)) as total"
    for _ in range(2):
        query = f"select {columns} from metrics group by 1, 2, 3 order by 1, 2"
        until("the windows close", lambda query=query: len(metlog.sql(query)) == len(expected))
        assert metlog.sql(query) == expected
        labels = [json.loads(row["labels"]) for row in metlog.sql("select labels from samples order by value")]
        assert labels == [{"env": "dev", "site": "a b"}, {"env": "prod", "job": "j", "site": "a b"}]
        assert metlog.ledger()["filtered"] == 2
        metlog.kill()
        metlog.config.write_text(metlog.config.read_text().replace(RULES, ""))
        metlog.start()
    metlog.stop()


def test_invalid_rows_beside_filtered_ones_are_still_rejected(start_metlog, tmp_path):
    inputs = Inputs(start_metlog, tmp_path, RULES)
    long = {"type": "log", "logger": "l" * 300, "payload": "job 7 by me"}
    body = "\n".join(['{"type":"log","payload":"n0ise"}', '{"type":"log","severity":"x"', json.dumps(long)])
    response = inputs.post("http", "/api/messages", body)
    assert (response["accepted"], [error["index"] for error in response["errors"]]) == (2, [1])
    span = {"traceId": "1" * 32, "spanId": "2" * 16, "startTimeUnixNano": str(clock.now_ns())}
    spans = [{"name": "n0ise", "spanId": "3" * 16}, span | {"name": "n0ise"}, span | {"name": "kept"}]
    response = inputs.post("otlp_http", "/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
    assert int(response["partialSuccess"]["rejectedSpans"]) == 1
    assert inputs.metlog.sql("select name from spans") == [{"name": "kept"}]
    assert inputs.metlog.sql("select length(logger) as n, severity from messages") == [{"n": 300, "severity": 3}]
    assert [inputs.metlog.ledger()[key] for key in ["received", "rejected", "filtered"]] == [6, 2, 2]


def test_span_gets_the_privacy_rules_of_its_new_service(start_metlog, tmp_path):
    privacy = '[[privacy.rules]]\nlogger = "builds"\nfields = "number|k"\naction = "drop"\n'
    inputs = Inputs(start_metlog, tmp_path, RULES + privacy)
    inputs.wait_for(len(inputs.send_spans(["job 1 by me"])))
    for row in inputs.metlog.sql("select attributes, events from spans"):
        assert row["attributes"] == {"job": "1", "password": "me"}
        assert all(event["attributes"] == {} for event in row["events"])


def test_span_keeps_the_privacy_rules_of_its_former_service(start_metlog, tmp_path):
    rules = (
        '[[rules]]\ntable = "spans"\nwhere = "name~job"\nservice = "builds"\n'
        "[[rules]]\ntable = 'spans'\nwhere = 'name~job'\nextract = 'by (?<password>\\w+)'\n"
        '[[privacy.rules]]\nlogger = "shop"\nfields = "password"\naction = "drop"\n'
    )
    inputs = Inputs(start_metlog, tmp_path, rules)
    inputs.wait_for(len(inputs.send_spans(["job 1 by hunter22"])))
    rows = inputs.metlog.sql("select service, name, attributes from spans")
    assert {row["service"] for row in rows} == {"builds"} and "hunter22" not in json.dumps(rows)


def test_gateway_stores_what_an_agent_with_rules_has_left(agent_binary, start_metlog, tmp_path):
    port, token = free_port(), "a-token-of-sufficient-length"
    digest = hashlib.sha256(token.encode()).hexdigest()
    tokens = f'[[listener.gateway.tokens]]\nname = "host"\nsha256 = "{digest}"\nhosts = ["host"]\n'
    gateway = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=tokens)
    forward = f'gateways = ["http://127.0.0.1:{port}"]\ntoken = "{token}"\n'
    host = Metlog(agent_binary, tmp_path, RULES, name="host", command="listen", forward=forward)
    try:
        host.send(host.metlog, [json.dumps({"type": "log", "payload": line}) for line in LINES])
        until("all are received", lambda: host.ledger()["received"] == 4)
        host.stop()
    finally:
        host.kill()
    query = "select fields['env'] as env, count(*) as n, min(severity) as worst from messages group by 1"
    until("the rows are stored", lambda: gateway.sql(query) == [{"env": "prod", "n": 3, "worst": 3}])
    query = "select received, stored, filtered from listeners where name = 'host'"
    until("the fleet has its ledger", lambda: gateway.sql(query) == [{"received": 4, "stored": 3, "filtered": 1}], 90)


def damaged_lines(chance, secret, count):
    """JSON with the secret under a covered key, each line broken in another way."""
    for _ in range(count):
        members = [("msg", "login"), ("n", 1), ("agent", 'a "b" {'), ("list", [1, {"x": None}])]
        members.append(chance.choice([("password", secret), ("password", [secret]), ("password", {"old": secret})]))
        chance.shuffle(members)
        line = json.dumps(dict(members), separators=chance.choice([(",", ":"), (", ", ": ")]))
        if chance.random() < 0.3:
            line = json.dumps({"inner": line})
        lost = chance.choice([at for at, character in enumerate(line) if character in '",}'])
        cut = chance.randrange(line.index(secret) + len(secret), len(line))
        yield chance.choice(
            [line[:cut], line[:-1] + ",}", line[1:], line + line, f"got {line}", line[:lost] + line[lost + 1 :]]
        )


@pytest.mark.parametrize(
    ("seed", "action"), list(enumerate(['"mask"', '"drop"', '"hash"\nkey = "a-key-of-some-length"']))
)
def test_a_planted_secret_is_in_no_file(start_metlog, tmp_path, seed, action):
    secret, privacy = "hunter22", f'[[privacy.rules]]\nfields = "password"\naction = {action}\n'
    docker = tmp_path / "containers" / ("a" * 64) / f"{'a' * 64}-json.log"
    more = f'[[listener.files]]\npaths = ["{docker}"]\n'
    inputs = Inputs(start_metlog, tmp_path, more + RULES + privacy, roll="1h")
    metlog = inputs.metlog
    lines = [*damaged_lines(random.Random(seed), secret, 20), f"job 7 by {secret}"]
    loggers = inputs.send_messages(lines)
    docker.parent.mkdir(parents=True)
    entries = ({"log": f"{line}\n", "stream": "stdout", "time": "2026-03-04T05:06:07Z"} for line in lines)
    docker.write_text("".join(json.dumps(entry, separators=(",", ":")) + "\n" for entry in entries))
    sources = inputs.send_spans(lines[-6:])
    copy = [{"key": "copy", "value": {"stringValue": f"refused {secret}"}}]
    ids = {"traceId": "e" * 32, "spanId": "e" * 16}
    span = ids | {"name": lines[-1], "startTimeUnixNano": str(clock.now_ns()), "links": [ids | {"attributes": copy}]}
    span |= {"events": [{"name": "exception", "attributes": copy}], "status": {"code": 2, "message": f"no {secret}"}}
    inputs.post("otlp_http", "/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
    last = "select count(*) from messages where fields['job.id'] = '7'"
    until("each input's last line is there", lambda: metlog.one(last) == len(loggers) + 1, 120)
    until("each span is there", lambda: metlog.one("select count(*) from spans") == 6 * len(sources) + 1, 120)
    assert metlog.ledger()["rejected"] == 0

    def leaks():
        files = [path for path in (metlog.folder / "data").rglob("*") if path.suffix in (".mlj", ".state", ".json")]
        return [path.name for path in files if secret.encode() in path.read_bytes()]

    assert b"login" in on_disk(metlog) and leaks() == []
    # The warehouse is compressed, so its rows are searched instead of its bytes.
    metlog.stop()
    assert leaks() == [] and secret not in metlog.log()
    metlog.start()
    rows = metlog.sql("select * from messages") + metlog.sql("select * from spans")
    assert len(rows) == metlog.ledger()["stored"] and [row for row in rows if secret in json.dumps(row)] == []


@pytest.mark.parametrize("privacy", ["", PRIVACY], ids=["plain", "privacy"])
def test_a_retry_is_recognised_whatever_the_rules_were(start_metlog, tmp_path, privacy):
    rules = '[[rules]]\nset = { turn = "1" }\n[[rules]]\ntable = "spans"\nset = { turn = "1" }\n'
    inputs = Inputs(start_metlog, tmp_path, privacy, roll="1h")
    metlog, now = inputs.metlog, clock.now_ns()

    def send(text):
        records = [{"timeUnixNano": str(now), "body": {"stringValue": text}}, {"body": {"stringValue": "no time"}}]
        assert inputs.post("otlp_http", "/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}) == {}
        inputs.post("zipkin", "/api/v2/spans", [{"traceId": "1" * 32, "id": "1" * 16, "name": text}])

    send("before")
    for change in [("", rules + '[listener.fields]\nrelease = "1"\n'), ('"1"', '"2"')]:
        reload(metlog, *change)
        send("before")
        send("after")
    if not privacy:
        metlog.kill()
        metlog.start()
        send("after")
    assert [metlog.one(f"select count(*) from {table}") for table in ("messages", "spans")] == [4, 2]


def test_gauges_go_on_under_new_constants_and_their_former_series_end(start_metlog, tmp_path):
    inputs = Inputs(start_metlog, tmp_path, '[listener.fields]\nrelease = "r41"\n', roll="1h")
    metlog = inputs.metlog

    def send(line):
        metlog.send(metlog.statsd, [line])
        point = {"timeUnixNano": str(clock.now_ns()), "asInt": "5"}
        metrics = [{"name": "queue", "gauge": {"dataPoints": [point]}}]
        inputs.post("otlp_http", "/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]})

    def gauges():
        found = remote_write.api(remote_write.url_of(metlog), "query", query='{__name__=~"pool|queue"}')["result"]
        return sorted((it["metric"]["__name__"], it["metric"]["release"], float(it["value"][1])) for it in found)

    send("pool:100|g")
    until("both are there", lambda: gauges() == [("pool", "r41", 100), ("queue", "r41", 5)], 90)
    reload(metlog, "r41", "r42")
    send("pool:+1|g")
    expected = [("pool", "r42", 101), ("queue", "r42", 5)]
    until("both have moved", lambda: gauges() == expected, 90)
    metlog.kill()
    metlog.start()
    assert gauges() == expected
    balanced(metlog.ledger())


def test_an_idle_gauge_is_repeated_and_does_not_hold_up_a_stop(start_metlog):
    metlog = start_metlog(statsd='idle_after = "1s"\nrepeat_gauges = true\n')
    metlog.send(metlog.statsd, ["pool:5|g"])
    until("it is repeated", lambda: metlog.one("select count(*) from metrics where value = 5") >= 3, 90)
    all_stored(metlog)
    assert "metlog_gauges_forgotten_total 0\n" in metlog.get("/metrics").decode()
    metlog.stop()
