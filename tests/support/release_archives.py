"""What the recording of a release and the tests of its archive must agree on."""

import contextlib
import hashlib
import json
import os
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from metlog_process import Metlog, free_port

ARCHIVES = sorted((Path(__file__).parents[1] / "releases/fixtures").glob("*.tar.xz"))
# Those of 0.1.1 and later. The earlier ones are named by their commits.
NUMBERED_ARCHIVES = [path for path in ARCHIVES if "." in path.name.removesuffix(".tar.xz")]
# 2025-03-04T00:00:00Z. The stored history begins here.
MIDNIGHT = 1_741_046_400
NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'
# Signs the clients' datagrams, and is the agent's token.
KEY = "not-a-secret-0123456789"
GATEWAY = f"""[[listener.gateway.tokens]]
name = "web"
sha256 = "{hashlib.sha256(KEY.encode()).hexdigest()}"
hosts = ["web"]
"""
SUBMIT = '[listener.submit]\nloggers = ["shop"]\n'
# A loaded machine must not make a peer seem slow.
FLEET = '[fleet]\ntimeout = "60s"\n'
FLIGHT = "arrow.flight.protocol.FlightService"
AGENT_QUERIES = [
    "select payload, fields['pod'] as pod from messages order by 1",
    "select sum(count) as hits from metrics where name = 'hits'",
    "select service, name from spans",
]


def recording(archive):
    """What was recorded beside the files of a release's archive."""
    with tarfile.open(archive) as opened:
        return json.load(opened.extractfile("recorded.json"))


def response_object(body):
    """Empty for a response that is only text, which no sender reads."""
    return json.loads(body) if body.startswith(b"{") else {}


@contextlib.contextmanager
def listener(binary, directory, **options):
    """A `Metlog` with HTTP intake on the port `intake`, and Zipkin's on `zipkin`. It is killed at the end."""
    directory.mkdir(exist_ok=True)
    intake = free_port()
    zipkin = free_port()
    addresses = f'http = "127.0.0.1:{intake}"\nzipkin = "127.0.0.1:{zipkin}"\n'
    metlog = Metlog(binary, directory, listener=addresses, **options)
    metlog.intake = intake
    metlog.zipkin = zipkin
    try:
        yield metlog
    finally:
        metlog.kill()


def run(*command, environment=None, cwd=None):
    """The output of a command, which must succeed."""
    variables = os.environ | (environment or {})
    done = subprocess.run(command, env=variables, cwd=cwd, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@contextlib.contextmanager
def peer(respond):
    """Serves the fleet's protocol, and yields its address. `respond` takes a call's name, its request, its encoded
    ticket and its context, and yields encoded messages. A call for rows is named after its table."""

    def do_get(ticket, context):
        request = json.loads(ticket[ticket.index(b'{"') :])
        call = request["call"]
        return respond(call if isinstance(call, str) else call["rows"]["selection"]["table"], request, ticket, context)

    methods = {"DoGet": grpc.unary_stream_rpc_method_handler(do_get)}
    server = grpc.server(ThreadPoolExecutor(16), [grpc.method_handlers_generic_handler(FLIGHT, methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(0).wait()
