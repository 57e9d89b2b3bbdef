"""A gateway's privacy rules cover what its hosts send, change no number, and leave each row stored once."""

import hashlib
import hmac
import json

import clock
import pyarrow.parquet
import pytest
import requests
from gateway_proxy import Proxy
from metlog_process import all_stored, free_port, until
from reloading import command, reload, token

ANN, BOB = "ann@example.org", "bob@example.org"
ACTIONS = {"mask": 'action = "mask"\n', "drop": 'action = "drop"\n', "hash": 'action = "hash"\nkey = "pepper"\n'}


def rule(action):
    return f'[[privacy.rules]]\nfields = "email"\n{ACTIONS[action]}'


def start_gateway(start_metlog, extra):
    port = free_port()
    gateway = start_metlog(
        name="gateway",
        listener=f'http = "127.0.0.1:{port}"\n',
        extra=token("listener.gateway", "web", 'hosts = ["web"]') + extra,
    )
    gateway.intake = port
    return gateway


def start_host(start_metlog, port, extra="", **options):
    ports = {key: free_port() for key in ("http", "otlp_http", "zipkin")}
    host = start_metlog(
        name="web",
        command="listen",
        forward=f'gateways = ["http://127.0.0.1:{port}"]\ntoken = "web"\n',
        listener="".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in ports.items()),
        extra=extra,
        **options,
    )
    host.ports = ports
    return host


def post(host, key, path, body):
    assert requests.post(f"http://127.0.0.1:{host.ports[key]}{path}", json=body, timeout=60).ok


def login(host, payload, email=ANN, **more):
    post(host, "http", "/api/messages", {"type": "login", "payload": payload, "fields": {"email": email}, **more})


def attributes(email):
    return [{"key": "email", "value": {"stringValue": email}}]


def stored_text(gateway):
    objects = (gateway.folder / "warehouse").rglob("*.parquet")
    return "".join(str(pyarrow.parquet.ParquetFile(path).read().to_pylist()) for path in objects)


@pytest.mark.parametrize("action", ACTIONS)
def test_every_route_of_a_host_is_covered(start_metlog, tmp_path, action):
    gateway = start_gateway(start_metlog, rule(action))
    log = tmp_path / "app.log"
    log.write_text(json.dumps({"msg": "file", "email": ANN}) + "\n")
    extra = f'[[listener.input_fields]]\ninputs = ["http"]\nfields = {{ email = "{BOB}" }}\n'
    extra += f'[[listener.files]]\npaths = ["{log}"]\n'
    host = start_host(start_metlog, gateway.intake, extra)

    login(host, "json")
    post(host, "http", "/api/messages", {"type": "login", "payload": "constant"})
    address = f"127.0.0.1:{host.metlog}"
    sent = command(host, "send", "--to", address, "--config", str(host.config), "--field", f"email={ANN}", "wire")
    assert sent.returncode == 0, sent.stderr
    record = {"body": {"stringValue": "otlp"}, "attributes": attributes(ANN)}
    post(host, "otlp_http", "/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]})
    span = {"traceId": "1" * 32, "spanId": "1" * 16, "name": "otlp", "startTimeUnixNano": str(clock.now_ns())}
    span["attributes"] = attributes(ANN)
    post(host, "otlp_http", "/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
    zipkin = {"traceId": "2" * 32, "id": "2" * 16, "name": "zipkin", "timestamp": clock.now_ns() // 1000}
    post(host, "zipkin", "/api/v2/spans", [zipkin | {"tags": {"email": ANN}}])
    until("all has arrived", lambda: host.ledger()["stored"] == 7)

    payloads = sorted(row["payload"] for row in gateway.sql("select payload from messages"))
    assert payloads == ["constant", "file", "json", "otlp", "wire"]
    assert sorted(row["name"] for row in gateway.sql("select name from spans")) == ["otlp", "zipkin"]
    assert "example.org" not in stored_text(gateway)
    assert gateway.health().get("warnings", []) == []


@pytest.mark.parametrize("action", ACTIONS)
def test_covered_series_keep_their_numbers_across_segments(start_metlog, action):
    gateway = start_gateway(start_metlog, rule(action))
    host = start_host(start_metlog, gateway.intake)
    start = clock.now_ns() - 10**9

    for step in (1, 2, 3):
        times = {"startTimeUnixNano": str(start), "timeUnixNano": str(clock.now_ns())}
        totals = {ANN: 10 * step, BOB: 100 * step}
        zone = [{"key": "zone", "value": {"stringValue": "eu"}}]
        points = [
            times | {"asInt": str(total), "attributes": attributes(email) + zone} for email, total in totals.items()
        ]
        metric = {"name": "paid", "sum": {"aggregationTemporality": 2, "isMonotonic": True, "dataPoints": points}}
        post(host, "otlp_http", "/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
        changes = {ANN: 1, BOB: 5}
        lines = [f"hits:{by}|c|#email:{email}\nqueue;email={email}:+{by}|g" for email, by in changes.items()]
        host.send(host.statsd, ["\n".join(lines).encode()])
        until("the segment is stored", lambda step=step: host.ledger()["stored"] == 6 * step)

    assert "example.org" not in stored_text(gateway)
    assert gateway.one("select sum(count) from metrics where name = 'hits'") == 18
    series = "tags['email'], tags['privacy_series']"
    by_series = f"select {{}} as n from metrics where name = '{{}}' group by {series} order by 1"
    assert [row["n"] for row in gateway.sql(by_series.format("sum(count)", "paid"))] == [30, 300]
    assert [row["n"] for row in gateway.sql(by_series.format("max(value)", "queue"))] == [3, 15]
    result = json.loads(gateway.get("/prometheus/api/v1/query?query=paid_total"))["data"]["result"]
    assert sorted(series["value"][1] for series in result) == ["30", "300"]
    assert {series["metric"].get("zone") for series in result} == {"eu"}


def hashed(value):
    return hmac.new(b"pepper", value.encode(), hashlib.sha256).hexdigest()[:32]


def test_a_value_is_hashed_once_while_the_host_gains_and_loses_the_rule(start_metlog):
    # A session's ID has the form of a hash, and only the gateway has a rule for it.
    session = "5" * 32
    gateway = start_gateway(start_metlog, rule("hash") + rule("hash").replace("email", "session"))
    host = start_host(start_metlog, gateway.intake, roll="1h")

    def send(step, email):
        received = host.ledger()["received"]
        post(host, "http", "/api/messages", {"type": step, "fields": {"email": email, "session": session}})
        host.send(host.statsd, [f"{step}:1|g|#email:{ANN}".encode()])
        until("both arrive", lambda: host.ledger()["received"] == received + 2)

    send("before", session)
    reload(host, new=rule("hash"))
    send("with", session)
    host.stop()
    host.start()
    reload(host, old=rule("hash"))
    send("after", session)
    host.stop()

    expected = {"email": hashed(session), "session": hashed(session)}
    assert [row["fields"] for row in gateway.sql("select fields from messages")] == [expected] * 3
    for step in ("before", "with", "after"):
        assert gateway.sql(f"select tags from metrics where name = '{step}'") == [{"tags": {"email": hashed(ANN)}}]


def test_a_host_s_rule_with_another_key_spares_nothing(start_metlog):
    gateway = start_gateway(start_metlog, rule("hash"))
    host = start_host(start_metlog, gateway.intake, rule("hash").replace("pepper", "salt"))
    login(host, "a")
    all_stored(host)

    salted = hmac.new(b"salt", ANN.encode(), hashlib.sha256).hexdigest()[:32]
    assert gateway.one("select fields['email'] from messages") == hashed(salted)


def test_dropped_messages_are_counted_and_a_retry_under_new_rules_stores_each_row_once(start_metlog):
    gateway = start_gateway(start_metlog, '[[privacy.rules]]\ntype = "login"\nlogger = "payroll"\naction = "drop"\n')
    proxy = Proxy(gateway.intake)
    try:
        host = start_host(start_metlog, proxy.server.server_port)
        login(host, "dropped", logger="payroll")
        all_stored(host)
        assert b"metlog_gateway_filtered_total 1\n" in gateway.get("/metrics")

        proxy.fault = lambda: "lose_response"
        login(host, "kept")
        until("the first attempt is stored", lambda: ANN in stored_text(gateway))
        reload(gateway, new=rule("mask"))
        proxy.fault = lambda: None
        all_stored(host)
    finally:
        proxy.close()

    rows = gateway.sql("select payload, fields['email'] as email from messages")
    assert rows == [{"payload": "kept", "email": "***"}]
