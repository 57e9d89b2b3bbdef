"""When a request ends in ASGI, WSGI and oslo.messaging, with which status, and that it leaves no context behind."""

import asyncio
import contextlib
import types

import pytest
from apps import patient
from reader import messages

import metlog
import metlog.asgi
import metlog.openstack
import metlog.wsgi

START = {"type": "http.response.start", "status": 200}
BODY = {"type": "http.response.body"}


def serve(app):
    """Runs one request through ``app(client, receive, send)``. Returns the spans in order of ending, and counters."""
    sent, lines = metlog.Captured(), metlog.Captured()
    client = patient.Client(destinations=sent, statsd_destination=lines)

    async def server(_message=None):
        return {"type": "http.disconnect"}

    async def run():
        middleware = metlog.asgi.Middleware(lambda _, *channels: app(client, *channels), client)
        with contextlib.suppress(KeyError, asyncio.CancelledError):
            await middleware({"type": "http", "method": "GET", "path": "/", "headers": []}, server, server)
        assert metlog.current_context() is None

    asyncio.run(run())
    client.close()
    return messages(sent), [line for line in b"\n".join(lines.datagrams).decode().split() if line.endswith("|c")]


@pytest.mark.parametrize("trailers", [False, True])
def test_an_asgi_request_ends_with_its_body(trailers):
    async def app(client, _receive, send):
        with client.span("streaming"):
            await send({**START, "trailers": trailers})
            await send({**BODY, "more_body": not trailers})
        await send({"type": "http.response.trailers"} if trailers else BODY)
        with client.span("background"):
            raise KeyError

    spans, counters = serve(app)
    assert [span["name"] for span in spans] == ["streaming", "GET", "background"]
    assert spans[2]["parent_span_id"] == spans[1]["span_id"]
    assert counters == ["http.response.get.200:1|c"]


@pytest.mark.parametrize("how", ["cancelled", "disconnected"])
def test_an_abandoned_asgi_request_is_not_a_server_error(how):
    async def app(_client, receive, _send):
        if how == "cancelled":
            asyncio.current_task().cancel()
            await asyncio.sleep(30)
        await receive()

    (span,), counters = serve(app)
    assert (span["status"], counters) == ((0, ""), ["http.response.get.499:1|c"])


def test_an_asgi_error_page_records_its_exception():
    async def app(_client, _receive, send):
        try:
            raise KeyError("cart")
        except KeyError:
            await send({**START, "status": 500})
            await send(BODY)
            raise

    (span,), counters = serve(app)
    assert (span["status"], counters) == ((2, "'cart'"), ["http.response.get.500:1|c"])


def test_a_wsgi_body_has_a_length_only_if_the_applications_has():
    assert len(metlog.wsgi.Middleware(lambda *_: [b"a"])({}, None)) == 1
    assert not hasattr(metlog.wsgi.Middleware(lambda *_: iter([b"a"]))({}, None), "__len__")


@pytest.mark.parametrize("fails", [False, True])
def test_the_serializers_context_ends_with_the_dispatch(fails):
    from oslo_messaging.notify.dispatcher import NotificationDispatcher
    from oslo_messaging.rpc.dispatcher import RPCDispatcher

    seen = []

    class Endpoint:
        def info(self, *_):
            seen.append(metlog.current_context().trace_id)
            if fails:
                raise KeyError

    ctxt, message = {"uber-trace-id": "7:8:0:1"}, {"method": "info", "priority": "info"}
    for kind in (RPCDispatcher, NotificationDispatcher):
        dispatcher = kind([Endpoint()], metlog.openstack.Serializer())
        with contextlib.suppress(KeyError):
            dispatcher.dispatch(types.SimpleNamespace(ctxt=ctxt, message=message, client_timeout=None))
        assert metlog.current_context() is None
    assert seen == [7, 7]


def test_shutdown_flushes_before_the_server_may_exit():
    events = []

    async def app(scope, receive, send):
        for phase in ("startup", "shutdown"):
            await send({"type": f"lifespan.{phase}.complete"})

    async def send(message):
        events.append(message["type"])

    class Client:
        def flush(self):
            events.append("flush")

    asyncio.run(metlog.asgi.Middleware(app, Client())({"type": "lifespan"}, None, send))
    assert events == ["lifespan.startup.complete", "flush", "lifespan.shutdown.complete"]
