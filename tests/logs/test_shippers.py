"""Loki's push API and Elasticsearch's bulk API in a real server.

Fluent Bit, Vector, Filebeat and Logstash are in no registry that the stages install from, so their requests are written
out here, as their documentation and source have them. Fluent Bit itself is run if the variable FLUENT_BIT names it."""

import gzip
import hashlib
import json
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from metlog_process import free_port, until
from rsyslog import rsyslog

TOKEN = "secret"
DIGEST = hashlib.sha256(TOKEN.encode()).hexdigest()
WITH_TOKEN = f'[[listener.submit.tokens]]\nname = "a"\nloggers = ["*"]\nsha256 = "{DIGEST}"\n'
KEY = '[listener.keys]\nshop = "0123456789abcdef0123456789abcdef"\n'
TIME, NANOSECONDS = "2025-03-04T05:06:07Z", "1741064767000000000"
LOKI, BULK = "/loki/api/v1/push", "/elasticsearch/_bulk"


@pytest.fixture
def start(start_metlog):
    def start(listener="", **options):
        port = free_port()
        metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n{listener}', **options)
        metlog.url = f"http://127.0.0.1:{port}"
        return metlog

    return start


def push(metlog, values, labels=None, **options):
    body = {"streams": [{"stream": labels or {"job": "shop"}, "values": values}]}
    return requests.post(metlog.url + LOKI, json=body, timeout=60, **options)


def ndjson(documents, action=None):
    action = action or {"create": {"_index": "shop"}}
    return "".join(f"{json.dumps(action)}\n{json.dumps(document)}\n" for document in documents).encode()


def bulk(metlog, documents, **options):
    return requests.post(metlog.url + BULK, ndjson(documents), timeout=60, **options)


def rows(metlog, columns="logger, severity, payload, fields['user'] as who"):
    return [tuple(row.values()) for row in metlog.sql(f"select {columns} from messages order by timestamp, payload")]


def rejected(metlog):
    return metlog.ledger()["rejected_by_reason"]


@pytest.mark.parametrize("sender", ["pino-loki", "winston-loki-json", "winston-loki-protobuf", "elasticsearch"])
def test_javascript_senders(start, node_modules, sender):
    metlog = start(extra=WITH_TOKEN)
    command = ["node", Path(__file__).with_name("senders.mjs"), node_modules("shippers"), sender, metlog.url, TOKEN]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        until("the line arrives", lambda: metlog.ledger()["received"] or process.poll() is not None, 60)
    assert process.returncode == 0
    assert rows(metlog) == [("cart", 4, "très lent", "ann")]
    if sender == "pino-loki":
        assert rows(metlog, "hostname, pid, cardinality(fields) as n") == [(socket.gethostname(), process.pid, 1)]


def test_python_client(start):
    metlog = start(extra=WITH_TOKEN)
    script = f"""
import elasticsearch, elasticsearch.helpers
client = elasticsearch.Elasticsearch("{metlog.url}/elasticsearch", http_compress=True, basic_auth=("a", "{TOKEN}"))
assert client.ping() and client.indices.put_index_template(name="shop", index_patterns="shop*")["acknowledged"]
actions = [{{"_index": "shop", "message": f"m{{n}}"}} for n in range(1200)]
actions.insert(600, {{"_op_type": "delete", "_index": "shop", "_id": "7"}})
count, [error] = elasticsearch.helpers.bulk(client, actions, raise_on_error=False)
assert (count, error["delete"]["_id"], error["delete"]["status"]) == (1200, "7", 400)
assert client.index(index="shop", document={{"message": "last"}})["result"] == "created"
try:
    client.search(index="shop")
except elasticsearch.BadRequestError as error:
    print(error)
"""
    python = Path(os.environ["METLOG_CACHE"]) / "python/shippers/bin/python"
    assert "query it with SQL" in subprocess.check_output([python, "-c", script], text=True)
    assert rows(metlog, "payload") == [(f"m{n}",) for n in range(1200)] + [("last",)]
    assert rejected(metlog) == {"bulk_unsupported_action": 1}


def test_rsyslog(start, tmp_path):
    metlog, port = start(), free_port()
    output = f'server="{metlog.url}/elasticsearch" searchIndex="shop" bulkmode="on" errorfile="{tmp_path}/errors"'
    with rsyslog(tmp_path, port, f'action(type="omelasticsearch" {output})', modules=["omelasticsearch"]):
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(f"<11>1 {TIME} web-1 shop 7 - - refused\n".encode())
        until("the line arrives", lambda: metlog.ledger()["received"])
    assert rows(metlog, "timestamp, severity, hostname, logger, payload") == [(TIME, 3, "web-1", "shop", "refused")]
    assert not (tmp_path / "errors").exists()


def each_once(metlog, count, columns="logger"):
    """Checks that the lines `line 0` to `line N` are there once, and returns their distinct values of some columns."""
    lines = "from messages where payload like 'line %'"
    assert metlog.sql(f"select count(*) as n, count(distinct payload) as d {lines}") == [{"n": count, "d": count}]
    return [tuple(row.values()) for row in metlog.sql(f"select distinct {columns} {lines}")]


def test_winston_elasticsearch(start, node_modules):
    metlog, script = start(), Path(__file__).with_name("senders.mjs")
    subprocess.run(["node", script, node_modules("shippers"), "winston-elasticsearch", metlog.url], check=True)
    assert each_once(metlog, 20_000, "timestamp, severity, logger") == [(TIME, 4, "shop")]
    assert rejected(metlog) == {"message_too_long": 1}


def test_java_client(start, jars):
    metlog, source = start(), Path(__file__).with_name("Sender.java")
    subprocess.run(["java", "-ea", "-cp", f"{jars('shippers')}/*", source, metlog.url], check=True)
    assert each_once(metlog, 10_000, "timestamp, severity, hostname, logger") == [(TIME, 4, "web-1", "shop")]


@pytest.mark.full
def test_go_client(start):
    metlog = start()
    subprocess.run(
        [Path(os.environ["METLOG_CACHE"]) / "go/shippers/shippers", f"{metlog.url}/elasticsearch"], check=True
    )
    assert each_once(metlog, 100_000, "timestamp, severity, hostname, logger") == [(TIME, 4, "web-1", "shop")]


def test_backlog_in_the_shape_of_fluent_bit(start):
    """It sends all chunks at once, reads 512,000 bytes of a response, and is content if any item has succeeded."""
    metlog, numbers = start(), range(0, 100_000, 10_000)

    def send(first):
        lines = [{"@timestamp": TIME, "log": f"line {n} {'x' * 400}"} for n in range(first, first + 10_000)]
        response = bulk(metlog, [["no object"]] * (first // 10) + lines, headers={"User-Agent": "Fluent-Bit"})
        assert response.status_code == 200 and len(response.content) < 500_000
        return response.json()["errors"], any(item["create"]["status"] == 201 for item in response.json()["items"])

    with ThreadPoolExecutor(len(numbers)) as pool:
        assert list(pool.map(send, numbers)) == [(first > 0, True) for first in numbers]
    assert each_once(metlog, 100_000) == [("shop",)]


@pytest.mark.skipif("FLUENT_BIT" not in os.environ, reason="FLUENT_BIT does not name the program")
@pytest.mark.parametrize(
    "output",
    [
        "es path=/elasticsearch index=shop",
        "loki labels=job=shop",
        "http format=json_lines uri=/api/messages?format=json&logger=shop",
    ],
)
def test_fluent_bit(start, tmp_path, output):
    metlog, (name, *settings) = start(), output.split()
    (tmp_path / "log").write_text("".join(f"line {n} {'x' * 400}\n" for n in range(100_000)))
    command = [os.environ["FLUENT_BIT"], "-i", "tail", f"-ppath={tmp_path}/log", "-pread_from_head=on", "-o", name]
    command += [f"-p{it}" for it in ["match=*", "host=127.0.0.1", f"port={metlog.url.rsplit(':')[-1]}", *settings]]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            until("the lines arrive", lambda: metlog.ledger()["received"] >= 100_000, 180)
        finally:
            process.terminate()
        assert "failed to flush" not in process.communicate()[1]
    assert each_once(metlog, 100_000) == [("shop",)]


LINES = [
    f"{TIME} ERROR [main] failed",
    json.dumps({"time": TIME, "level": 40, "msg": "lent é", "hostname": "web-1", "pid": 7, "a": {"b": [1]}}),
    f'ts={TIME} level=debug msg="a b" user=ann logger=db',
    '192.0.2.1 - - [04/Mar/2025:05:06:07 +0000] "GET / HTTP/1.1" 200 5 "-" "curl"',
    json.dumps({"type": "login", "timestamp": TIME, "logger": "sso", "payload": "in", "env_version": "0.8"}),
]
# Each shipper has read the lines an hour late.
READ_AT, READ_AT_NANOSECONDS = "2025-03-04T06:06:07.000Z", "1741068367000000000"
BEAT = {"log": {"offset": 0, "file": {"path": "/shop"}}, "input": {"type": "filestream"}, "agent": {"type": "filebeat"}}
DOCUMENTS = {
    "Fluent Bit": lambda line: {"@timestamp": READ_AT, "log": line},
    "Vector": lambda line: {"timestamp": READ_AT, "message": line, "file": "/shop", "source_type": "file"},
    "Filebeat": lambda line: {"@timestamp": READ_AT, "message": line, **BEAT},
    "Logstash": lambda line: {"@timestamp": READ_AT, "@version": "1", "message": line, "event": {"original": line}},
}
ADDED = {"log.file.path", "log.offset", "input.type", "agent.type", "file", "source_type", "@version", "job", "_index"}


def test_line_gives_the_same_row_whichever_way_it_came(start, tmp_path):
    (tmp_path / "shop").write_text("".join(line + "\n" for line in LINES))
    metlog = start(f'hostname = "own"\nfiles = [{{paths = ["{tmp_path}/shop"]}}]\n')
    until("the file is read", lambda: metlog.ledger()["received"] == len(LINES))
    for wrap in [str, lambda line: json.dumps({"log": line})]:
        assert push(metlog, [[READ_AT_NANOSECONDS, wrap(line)] for line in LINES]).status_code == 204
    for wrap in DOCUMENTS.values():
        assert bulk(metlog, map(wrap, LINES)).json()["errors"] is False

    found = {}
    for row in metlog.sql("select * except (received_at) from messages"):
        row["fields"] = {key: value for key, value in row["fields"].items() if key not in ADDED}
        # Only a file's lines are known to be of the listener's host.
        row["hostname"] = row["hostname"].replace("own", "")
        found.setdefault(json.dumps(row, sort_keys=True), []).append(row)
    assert [len(same) for same in found.values()] == [3 + len(DOCUMENTS)] * len(LINES), list(found)
    assert sorted(row["severity"] for row, *_ in found.values()) == [3, 4, 6, 6, 7]
    assert {row["timestamp"] for row, *_ in found.values()} == {TIME}


def test_calls_that_shippers_make_first(start):
    metlog = start()

    def call(method, path, **options):
        response = requests.request(method, f"{metlog.url}/elasticsearch{path}", timeout=60, **options)
        assert (response.status_code, response.headers["X-Elastic-Product"]) == (200, "Elasticsearch"), path
        return response

    # Logstash and Filebeat.
    for root in ["", "/"]:
        call("HEAD", root)
        version = call("GET", root).json()["version"]
        assert (version["number"], version["build_flavor"]) == ("8.19.0", "default")
    assert call("GET", "/_license").json()["license"]["status"] == "active"
    for path in ["/_index_template/ecs-logstash", "/_template/logstash", "/ecs-logstash"]:
        call("HEAD", path)
    for path in ["/_ilm/policy/filebeat", "/_data_stream/filebeat-9.1.0", "/_ingest/pipeline/filebeat-9.1.0-nginx"]:
        call("GET", path)
        assert call("PUT", path, json={"description": "x" * 1_000_000}).json() == {"acknowledged": True}
    call("PUT", "/%3Cecs-logstash-%7Bnow%2Fd%7D-000001%3E", json={})
    body, headers = gzip.compress(ndjson([{"log": "a"}])), {"Content-Encoding": "gzip"}
    call("POST", "/_bulk?filter_path=errors,items.*.error,items.*.status", data=body, headers=headers)
    # Vector.
    call("GET", "/_cluster/health")
    assert requests.get(f"{metlog.url}/ready", timeout=60).status_code == 200
    # Fluent Bit looks for this text in a response that its buffer has cut off.
    body = ndjson([{"log": "b"}], {"create": {"_index": "logstash-2025.03.04", "_type": "_doc"}})
    assert '"errors":false,"items":[' in call("POST", "//_bulk", data=body).text
    assert rows(metlog, "logger, payload") == [("shop", "a"), ("logstash", "b")]


def test_acknowledged_messages_survive_a_kill(start):
    metlog, counter = (
        start(roll="1h"),
        {"type": "counter", "logger": "shop", "payload": "2", "fields": {"name": "hits"}},
    )
    for _ in range(2):
        assert push(metlog, [[NANOSECONDS, "a"]]).status_code == 204
        assert not bulk(metlog, [{"message": "b"}, counter]).json()["errors"]
    metlog.kill()
    metlog.start()
    assert rows(metlog, "payload") == [("a",), ("a",), ("b",), ("b",)]
    until(
        "the counter is seen",
        lambda: metlog.sql("select sum(count) as n from metrics where name = 'shop.hits'") == [{"n": 4}],
    )
    assert (metlog.ledger()["received"], rejected(metlog)) == (6, {})


def test_tokens_and_keys(start):
    def statuses(metlog, **options):
        handshake = requests.get(f"{metlog.url}/elasticsearch/", timeout=60, **options)
        responses = [push(metlog, [[NANOSECONDS, "a"]], **options), bulk(metlog, [{}], **options), handshake]
        return [response.status_code for response in responses]

    metlog = start(extra=KEY + WITH_TOKEN)
    for headers in [{}, {"Authorization": "Bearer wrong"}, {"Authorization": f"Bearer {TOKEN}", "Origin": "https://a"}]:
        assert statuses(metlog, headers=headers) == [403, 403, 403]
    assert statuses(metlog, headers={"Authorization": f"Bearer {TOKEN}"}) == [204, 200, 200]
    assert len(rows(metlog)) == 2
    assert rejected(metlog) == {"no_token": 3, "wrong_token": 3, "wrong_origin": 3}
    assert metlog.log().count("refused a request from 127.0.0.1") == 3
    assert "this token is not valid here" in metlog.log()

    metlog = start(extra=KEY)
    assert statuses(metlog) == [403, 403, 200]
    assert (rows(metlog), rejected(metlog)) == ([], {"unsigned": 2})


def test_privacy_rules_apply_before_the_disk(start):
    rules = (
        'fields = "email"\naction = "drop"',
        'payload = "hunter2"\naction = "mask"',
        'logger = "noise"\naction = "drop"',
    )
    metlog = start(roll="1h", extra="".join(f"[[privacy.rules]]\n{rule}\n" for rule in rules))
    secret, line = {"email": "ann@example.org"}, "msg=in email=ann@example.org"
    assert push(metlog, [[NANOSECONDS, "hunter2", secret], [NANOSECONDS, line]], secret).status_code == 204
    documents = [secret | {"n": 1}, DOCUMENTS["Logstash"](line), {"logger": "noise", "message": "ann@example.org"}]
    assert not bulk(metlog, documents).json()["errors"], "a shipper would retry what a rule drops"
    assert push(metlog, [["soon", line]]).status_code == 400
    assert (len(rows(metlog)), sum(rejected(metlog).values())) == (4, 2)
    written = b"".join(path.read_bytes() for path in (metlog.folder / "data/journal").iterdir())
    assert b'{"n":1}' in written
    assert not any(text in written + metlog.get("/api/rejected") for text in [b"ann@", b"hunter2"])


def test_privacy_rules_cover_the_copy_of_a_parsed_line(start):
    rules = ('fields = "password"\naction = "drop"', 'payload = "4111[0-9]+"\naction = "mask"')
    metlog = start(roll="1h", extra="".join(f"[[privacy.rules]]\n{rule}\n" for rule in rules))
    parsed = {"level": "info", "msg": "paid with 41112222", "password": "s3cret"}
    lines = [json.dumps(parsed), 'level=info msg="paid with 41112222" password=s3cret', "s3cret|paid with 41112222"]
    documents = [parsed | {key: line} for key in ["log", "event.original", "message", "raw"] for line in lines]
    assert not bulk(metlog, documents).json()["errors"]
    assert push(metlog, [[NANOSECONDS, json.dumps(document)] for document in documents]).status_code == 204
    assert requests.post(f"{metlog.url}/api/messages?format=json", json=documents, timeout=60).ok
    assert rows(metlog, "cardinality(fields) > 0 as has_copy") == [(True,)] * 3 * len(documents)
    written = b"".join(path.read_bytes() for path in (metlog.folder / "data/journal").iterdir())
    assert b"paid with" in written and b"s3cret" not in written and b"41112222" not in written


def test_bad_requests_are_explained_and_counted(start):
    metlog, as_json = start(), {"Content-Type": "application/json"}
    partly = push(metlog, [[NANOSECONDS, "good"], ["soon", "bad"]])
    assert partly.status_code == 400 and "1 whose timestamp" in partly.text
    for path, body, headers, status, cause in [
        (LOKI, b'{"streams": [{"values": [["1", "lost"]]}', as_json, 400, "EOF"),
        (LOKI, b"\x05junk", {"Content-Type": "application/x-protobuf"}, 400, "cannot be decompressed"),
        (LOKI, b"\xff\xff\xff\x7f", {"Content-Type": "application/x-protobuf"}, 413, "exceeds"),
        (BULK, ndjson([{"message": "lost"}]) + b"{}\n", as_json, 400, "line 3 must be an action"),
        (BULK, gzip.compress(b"\n" * (21 << 20)), {"Content-Encoding": "gzip"}, 413, "exceeds"),
    ]:
        response = requests.post(metlog.url + path, body, headers=headers, timeout=60)
        assert response.status_code == status and cause in response.text, response.text
    assert rows(metlog, "payload") == [("good",)]
    assert rejected(metlog) == {"bad_timestamp": 1, "loki_unreadable": 2, "bulk_unreadable": 1, "request_too_long": 2}


def test_metlog_json_keeps_its_meaning_through_logstash(start):
    message = {
        "type": "login",
        "timestamp": TIME,
        "logger": "sso",
        "severity": 5,
        "payload": "in",
        "env_version": "0.8",
    }
    event = message | {"fields": {"user": "ann"}, "metlog_hostname": "web-1", "@timestamp": READ_AT, "@version": "1"}
    metlog = start()
    assert not bulk(metlog, [event]).json()["errors"]
    found = rows(metlog, "timestamp, type, logger, severity, hostname, payload, fields['user'] as who")
    assert found == [(TIME, "login", "sso", 5, "web-1", "in", "ann")]
