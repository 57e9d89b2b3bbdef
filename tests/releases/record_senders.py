"""Records what a release's clients and agent say to a server. Bytes are kept in hexadecimal."""

import contextlib
import json
import select
import socket
import sys
import time
from pathlib import Path

import grpc
import requests
from gateway_proxy import Proxy
from metlog_process import all_stored, free_port, until
from release_archives import AGENT_QUERIES, FLEET, FLIGHT, GATEWAY, KEY, SUBMIT, listener, peer, response_object, run

SENDERS = Path(__file__).parent / "senders"
HASH_RULE = '[[privacy.rules]]\nfields = "email"\naction = "hash"\nkey = "pepper"\n'


def datagrams(command, environment):
    def received(receiver):
        while select.select([receiver], [], [], 0)[0]:
            yield receiver.recv(65_536).hex()

    with socket.socket(type=socket.SOCK_DGRAM) as messages, socket.socket(type=socket.SOCK_DGRAM) as statsd:
        options = {"METLOG_LOGGER": "shop", "METLOG_STATSD_PREFIX": "shop", "METLOG_HOSTNAME": "web"}
        options["METLOG_FIELDS"] = "env=prod"
        for receiver, variable in [(messages, "METLOG_DESTINATION"), (statsd, "METLOG_STATSD_DESTINATION")]:
            receiver.bind(("127.0.0.1", 0))
            options[variable] = f"127.0.0.1:{receiver.getsockname()[1]}"
        run(*command, environment=environment | options)
        return {"at": time.time(), "metlog": list(received(messages)), "statsd": list(received(statsd))}


def clients(checkout, programs):
    commands = {
        "python": [sys.executable, SENDERS / "shop.py"],
        "javascript": ["node", SENDERS / "shop.mjs", checkout / "clients/js"],
        "rust": [programs / "shop"],
    }
    plain = {"PYTHONPATH": str(checkout / "clients/python/src")}
    signed = plain | {"METLOG_KEY_ID": "shop", "METLOG_KEY": KEY}
    return {
        language: {"plain": datagrams(command, plain), "signed": datagrams(command, signed)}
        for language, command in commands.items()
    }


class Recorder(Proxy):
    """Keeps each request with the server's response. If `refusal` is set, the next segment gets that instead."""

    def __init__(self, port):
        super().__init__(port)
        self.exchanges = []
        self.refusal = None

    def handle(self, method, path, headers, body):
        headers = {name: value for name, value in headers.items() if value}
        status, response = super().handle(method, path, headers, body)
        sent = {"method": method, "path": path, "headers": headers, "body": body.hex()}
        self.exchanges.append(sent | {"status": status, "response": response_object(response)})
        if self.refusal and path.endswith("/segment"):
            status, response = self.refusal
            self.refusal = None
        return status, response


def browser(checkout, programs, directory):
    with (
        listener(programs / "metlog", directory / "browser", extra=SUBMIT) as server,
        contextlib.closing(Recorder(server.intake)) as recorder,
    ):
        run("node", SENDERS / "browser.mjs", checkout / "clients/js", recorder.url)
        return recorder.exchanges


def feed(agent):
    """Gives an agent a counter, two lines of a stream, and a span."""
    before = agent.ledger()["received"]
    agent.send(agent.statsd, ["hits:3|c"])
    stream = {"stream": {"pod": "cart-1"}, "values": [[str(time.time_ns()), line] for line in ["one", "two"]]}
    span = {"traceId": "1" * 32, "id": "2" * 16, "name": "get", "localEndpoint": {"serviceName": "cart"}}
    for url, body in [
        (f"http://127.0.0.1:{agent.intake}/loki/api/v1/push", {"streams": [stream]}),
        (f"http://127.0.0.1:{agent.zipkin}/api/v2/spans", [span | {"timestamp": time.time_ns() // 1000}]),
    ]:
        requests.post(url, json=body, timeout=60).raise_for_status()
    until("everything arrives", lambda: agent.ledger()["received"] == before + 4)


def forwarding_agent(programs, directory):
    """The requests to a gateway, from the agent's start to its stop."""
    log = directory / "app.log"
    log.write_text("from a file\n")
    with (
        listener(programs / "metlog", directory / "gateway", extra=GATEWAY) as gateway,
        contextlib.closing(Recorder(gateway.intake)) as recorder,
    ):
        # The agent then sends the segment again, in another encoding if the release has one.
        recorder.refusal = (422, b'{"error": {"kind": "undecodable", "message": "try again"}}')
        options = {"name": "web", "command": "listen", "roll": "10s"}
        options["forward"] = f'gateways = ["{recorder.url}"]\ntoken = "{KEY}"\n'
        options["extra"] = f'[[listener.files]]\npaths = ["{log}"]\n'
        with listener(programs / "metlog-agent", directory / "forwarder", **options) as agent:
            until("the file is read", lambda: agent.ledger()["received"] == 1)
            feed(agent)
            all_stored(agent)
            agent.stop()
        return recorder.exchanges


def hashing_agent(programs, directory):
    """A privacy rule, and the requests to a gateway of an agent that has hashed a message's field by it."""
    with (
        listener(programs / "metlog", directory / "hashing-gateway", extra=GATEWAY) as gateway,
        contextlib.closing(Recorder(gateway.intake)) as recorder,
    ):
        options = {"name": "web", "command": "listen", "extra": HASH_RULE}
        options["forward"] = f'gateways = ["{recorder.url}"]\ntoken = "{KEY}"\n'
        with listener(programs / "metlog-agent", directory / "hasher", **options) as agent:
            login = {"type": "login", "fields": {"email": "ann@example.org"}}
            requests.post(f"http://127.0.0.1:{agent.intake}/api/messages", json=login, timeout=60).raise_for_status()
            agent.stop()
        return {"rule": HASH_RULE, "exchanges": recorder.exchanges}


def agent_as_peer(programs, directory):
    """The agent's announcement, and its last response to each kind of call for its unstored rows. Of an erasure: the
    request for a flush, the call that wakes the agent, and the announcement with which that responds."""
    calls = {}
    flush = {}

    def announced():
        # `host` identifies the recording machine, and the test fills in its own.
        return json.loads(announcement.read_text()) | {"host": ""}

    own_address = f"127.0.0.1:{free_port()}"
    channel = grpc.insecure_channel(own_address, [("grpc.enable_http_proxy", 0)])

    def pass_on(name, request, ticket, context):
        if name == "wake":
            flush["request"] = json.loads((warehouse / "listeners/flush-request").read_text())
        messages = []
        calls[name] = {"request": request, "messages": messages}
        response = channel.unary_stream(f"/{FLIGHT}/DoGet")(ticket)
        # A snapshot's response stays open until it is cancelled, and would keep one of the proxy's threads for ever.
        context.add_callback(response.cancel)
        for message in response:
            messages.append(message.hex())
            yield message

    warehouse = directory / "fleet"
    announcement = warehouse / "listeners/web.json"
    with peer(pass_on) as address:
        options = {"name": "web", "command": "listen", "roll": "1h", "warehouse": warehouse}
        options["extra"] = f'{FLEET}listen = "{own_address}"\nadvertise = "{address}"\n'
        with listener(programs / "metlog-agent", directory / "peer", **options) as agent:
            feed(agent)
            until("the agent is announced", announcement.exists)
            with listener(programs / "metlog", directory / "server", warehouse=warehouse, extra=FLEET) as server:
                until("the window closes", lambda: server.sql("select 1 from metrics where name = 'hits'"))
                server.get("/api/fleet")
                for query in AGENT_QUERIES:
                    server.sql(query)
                before = {"announcement": announced(), "calls": dict(calls)}

                run(server.binary, "delete", "--config", server.config, "--table", "spans", "--where", "true", "--yes")
                before["calls"]["wake"] = calls["wake"]
                return before | {"flush": flush | {"announcement": announced()}}
