"""On every server and for every kind of body, the WSGI middleware changes no byte of the response."""

import ast
import re
import socket
import subprocess
import sys

import metlog_process
import pytest
from apps import patient
from reader import messages
from test_servers import SERVERS, TOOLS, serving

import metlog
import metlog.wsgi

COMMANDS = {
    **{name: SERVERS[name] for name in ("gunicorn", "gunicorn_threads", "gunicorn_gevent", "uwsgi", "granian")},
    **{name: ["python", "apps/bodies.py", name, "PORT"] for name in ("eventlet", "gevent", "wsgiref")},
    "waitress": ["waitress-serve", "--listen", "127.0.0.1:PORT", "web:application"],
}


def response(port, request):
    with socket.create_connection(("127.0.0.1", port), timeout=30) as stream, stream.makefile("rb") as reader:
        stream.sendall(f"{request}\r\nHost: test\r\nConnection: close\r\n\r\n".encode())
        return re.sub(rb"(?im)^date: .*\n", b"", reader.read())


@pytest.mark.parametrize("server", COMMANDS)
def test_responses_are_identical_and_each_has_one_span(server, inbox):
    port = metlog_process.free_port()
    program, *arguments = (part.replace("PORT", str(port)).replace("web:", "bodies:") for part in COMMANDS[server])
    listed = [sys.executable, "-c", "import bodies; print(bodies.KINDS)"]
    kinds = ast.literal_eval(subprocess.check_output(listed, env=inbox.environment, text=True))
    forms = ("GET /{}/{} HTTP/1.1", "GET /{}/{} HTTP/1.0", "HEAD /{}/{} HTTP/1.1")
    with serving([TOOLS / program, *arguments], inbox.environment, port):
        for kind in kinds:
            for form in forms:
                expected = response(port, form.format("plain", kind))
                assert re.match(rb"HTTP/1.. 20[04]", expected), (kind, form)
                assert response(port, form.format("wrapped", kind)) == expected, (kind, form)
        spans = inbox.wait_for(len(kinds) * len(forms))
    attributes = [dict(span["attributes"]) for span in spans]
    found = [(one["url.path"], one["http.response.status_code"]) for one in attributes]
    statuses = [(f"/wrapped/{kind}", 204 if kind == "no_content" else 200) for kind in kinds]
    assert sorted(found) == sorted(statuses * len(forms))


@pytest.mark.parametrize("server", ["eventlet", "gevent"])
def test_measuring_a_body_does_not_end_the_request(server):
    sent = metlog.Captured()
    client = patient.Client(destinations=sent, statsd=False)
    environ = {"eventlet.input": None} if server == "eventlet" else {}
    body = metlog.wsgi.Middleware(lambda *_: [b"a", b"b"], client)(environ, None)
    sending = iter(body) if server == "gevent" else None
    assert sum(map(len, body)) == 2
    sending = sending or iter(body)
    assert next(sending) == b"a"
    assert client.flush() and not messages(sent)
    assert list(sending) == [b"b"]
    body.close()
    assert client.close() and len(messages(sent)) == 1


def test_an_outer_middleware_may_edit_or_discard_a_list():
    sent = metlog.Captured()
    client = patient.Client(destinations=sent, statsd=False)
    application = metlog.wsgi.Middleware(lambda *_: [b"a"], client)
    body = application({}, None)
    body.append(b"b")
    assert (len(body), b"".join(body)) == (2, b"ab")
    assert application({}, None)[0] == b"a"
    assert client.close() and len(messages(sent)) == 2
