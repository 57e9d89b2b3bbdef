"""Every secret setting has a marker, every dependency fails and repeats what it was sent, and no marker gets out."""

import base64
import contextlib
import json
import socket
import threading
import urllib.error
import urllib.parse
import urllib.request

import pytest
from http_stub import Stub
from metlog_process import free_port, until
from stub_store import RemoteMetlog, StubStore

MARKER = "Mrk7q"
RULE = 'title = "T"\nsql = "select count(*) as n from messages"\n[alert]\nthreshold = ">= 0"\nevery = "1s"\n'
VIEWS = ["/", "/overview", "/overview/pipeline", "/alerts", "/alerts/new", "/reports", "/dashboards"]
VIEWS += ["/messages", "/services"]
COMMANDS = [
    ["check"],
    ["check", "--online"],
    ["compact"],
    ["delete", "--table", "messages", "--where", "payload = 'new'", "--yes"],
    ["ddl"],
    ["status"],
    ["status", "--fleet"],
    ["query", "select count(*) from messages"],
]


def secret(name):
    """It has the marker at both ends, and between them what URLs, XML and JSON escape."""
    return f"{MARKER}{name}/+&{MARKER}"


def quoted(name):
    return urllib.parse.quote(secret(name), safe="")


def echo(status):
    """Responds with the request, as it came and decoded, without the words that give a credential away."""

    def respond(request):
        values = [request.target, *request.query.values()]
        for value in request.headers.values():
            scheme, _, rest = value.rpartition(" ")
            values += [rest, base64.b64decode(rest).decode()] if scheme == "Basic" else [rest]
        text = " ".join(sorted(values, key=lambda value: MARKER not in value))
        return status, {}, f"echoed {text} {json.dumps(text).replace('/', chr(92) + '/')}".encode()

    return respond


def options_of(store, credentials):
    account = {"private_key": secret("pem"), "private_key_id": "", "client_email": "", "disable_oauth": True}
    chosen = {
        "s3": {name: secret(name) for name in ("access_key_id", "secret_access_key", "session_token")},
        # The client decodes a token before it splits it, so a signature can have no `&`.
        "az-sas": {"sas_token": f"sv=2022-11-02&sig={quoted('sig').replace('%26', '')}"},
        "az-bearer": {"bearer_token": secret("bearer")},
        "gs": {"service_account_key": json.dumps(account)},
    }[credentials]
    # The store is its own proxy.
    return store.options() | chosen | {"proxy_url": f"http://ann:{quoted('proxy')}@{store.address}"}


def settings(server, reports):
    def url(address):
        return f"http://ann:{quoted('password')}@{address}/in/{MARKER}Path0"

    nowhere = f"127.0.0.1:{free_port()}"
    return f"""
        store_wait = "1s"
        [sink.http]
        url = "{url(server.address)}/{{uuid}}?team={quoted("query")}"
        bearer_token = "{secret("token")}"
        headers = {{ x-team = "{secret("header")}" }}
        [sink.kafka]
        brokers = "{nowhere}"
        timeout = "1s"
        topics = [{{ table = "messages" }}]
        [sink.kafka.properties]
        "security.protocol" = "sasl_plaintext"
        "sasl.mechanism" = "PLAIN"
        "sasl.username" = "{secret("user")}"
        "sasl.password" = "{secret("kafka")}"
        debug = "all"
        [warehouse]
        interval = "1s"
        retention = {{ messages = "1d" }}
        [web]
        reports = "{reports}"
        [alert]
        webhook = "{url(nowhere)}?key={quoted("key")}"
        headers = {{ authorization = "Bearer {secret("alert")}" }}
        [[alert.receivers]]
        name = "chat"
        type = "slack"
        url = "{url(server.address)}"
        headers = {{ x-team = "{secret("slack")}" }}
        [fleet]
        token = "{secret("fleettoken")}"
        networks = ["127.0.0.1"]
        timeout = "500ms"
        [[privacy.rules]]
        fields = "email"
        action = "hash"
        key = "{secret("hash")}"
    """


def fetch(metlog, path, body=None):
    try:
        response = urllib.request.urlopen(f"http://127.0.0.1:{metlog.http}{path}", body, timeout=60)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return str(response.headers) + response.read().decode(errors="replace")


def everything_shown(metlog):
    described = json.loads(metlog.get("/api"))["paths"]
    paths = [path for path, item in described.items() if "metlog" in item.get("get", {}).get("tags", [])]
    paths = [path for path in paths if path != "/api/tail"] + VIEWS + ["/api/sql?query=select+*+from+messages"]
    shown = {path: fetch(metlog, path) for path in paths}
    shown["test"] = fetch(metlog, "/alerts/test", b"receiver=default")
    return shown | {" ".join(command): metlog.run(*command)[1] for command in COMMANDS}


@contextlib.contextmanager
def peer_address():
    """Yields the address of a program that is no listener, and what it receives."""
    received = bytearray()

    def read(server):
        with contextlib.suppress(OSError):
            while True:
                with server.accept()[0] as connection:
                    received.extend(connection.recv(65536))

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=read, args=(server,), daemon=True).start()
        yield f"127.0.0.1:{server.getsockname()[1]}", received
        server.shutdown(socket.SHUT_RDWR)


def leaks(texts):
    return {where: text[max(0, text.find(MARKER) - 200) :][:400] for where, text in texts.items() if MARKER in text}


@pytest.mark.parametrize("credentials", ["s3", "az-sas", "az-bearer", "gs"])
def test_no_secret_is_shown_or_stored_when_everything_fails(binary, tmp_path, credentials):
    (reports := tmp_path / "reports").mkdir()
    (reports / "plain.toml").write_text(RULE)
    (reports / "chat.toml").write_text(RULE + 'receiver = "chat"\n')

    def refuse_deletes(request):
        return echo(403)(request) if request.method in ("POST", "DELETE") else None

    with (
        StubStore(credentials[:2], refuse_deletes) as store,
        Stub(echo(400)) as server,
        peer_address() as (address, received),
        RemoteMetlog(
            binary,
            tmp_path,
            f"{store.url}?sig={quoted('url')}",
            options_of(store, credentials),
            extra=settings(server, reports),
            environment={"METLOG_LOG": "debug,datafusion=warn,sqlparser=warn", "HOME": str(tmp_path)},
        ) as metlog,
    ):
        metlog.store("old", 72)
        metlog.store("new", 3)
        until("a document is set aside", lambda: list(tmp_path.glob("data/set_aside/http/*.reason.txt")))
        until("retention fails", lambda: "echoed" in fetch(metlog, "/api/warehouse"), 60)
        until("both receivers fail", lambda: "; chat: it returned 400" in fetch(metlog, "/api/alerts"))
        own = json.loads(store.objects["warehouse/listeners/test.json"].content)
        store.put("warehouse/listeners/peer.json", json.dumps(own | {"name": "peer", "address": address}).encode())
        until("the peer is called", lambda: fetch(metlog, "/api/fleet") and received)
        texts = everything_shown(metlog)
        assert "403 Forbidden: echoed" in texts["check --online"] and "sink.kafka: " in texts["check --online"]

        store.fault, server.respond = echo(403), echo(503)
        metlog.send(metlog.metlog, ['{"type": "t"}'])
        until("the store is failing", lambda: "messages/dt=" in fetch(metlog, "/api/sinks"), 60)
        texts |= {f"{where}, later": text for where, text in everything_shown(metlog).items()}
        assert "echoed" in texts["/health, later"] and "echoed" in texts["compact, later"]

    files = [file for file in tmp_path.rglob("*") if file.is_file() and file != metlog.config]
    texts |= {str(file): file.read_text(errors="replace") for file in files}
    texts |= {key: found.content.decode(errors="replace") for key, found in store.objects.items()}
    assert "echoed" in texts[str(tmp_path / "metlog.log")]
    assert leaks(texts) == {}


def test_credential_that_an_earlier_release_stored_is_hidden_and_removed(binary, tmp_path):
    key, no_compactor = "warehouse/catalog/status.json", '[warehouse]\ncompactor = "none"\ninterval = "200ms"\n'
    with (
        StubStore("az") as store,
        RemoteMetlog(binary, tmp_path, store.url, store.options(), extra=no_compactor) as metlog,
    ):
        metlog.store("one", 3)
        assert metlog.run("compact")[0] == 0
        error = (
            f"Error performing POST https://a.example/logs?restype=container&comp=batch&sv=1&sig={quoted('old')} in 2ms"
        )
        status = json.loads(store.objects[key].content) | {"error": error}
        store.put(key, json.dumps(status).encode())
        until("the error is shown", lambda: "sig=*** in 2ms" in fetch(metlog, "/api/warehouse"))
        assert json.loads(store.objects[key].content) | {"error": error} == status
        texts = {path: fetch(metlog, path) for path in ("/", "/health", "/api/warehouse")}
        assert leaks(texts | {"log": metlog.log(), key: store.objects[key].content.decode()}) == {}
        assert "replace that credential" in metlog.log()
