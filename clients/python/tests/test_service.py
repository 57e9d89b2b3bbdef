"""Routes, exceptions and the service's name, with the real frameworks."""

import asyncio
import logging
import socket
import subprocess
import sys

import pytest
from apps import patient
from reader import messages

import metlog
import metlog.asgi
import metlog.handler
import metlog.wsgi


class App:
    """A client of the service `notes`, and what it sent."""

    def __init__(self, **config):
        self.sent, self.lines = metlog.Captured(), metlog.Captured()
        self.client = patient.Client(logger="notes", destinations=self.sent, statsd_destination=self.lines, **config)

    def requests(self):
        """The name, route and status message of each span, and the type and last frame of its exception."""
        self.client.close()
        found = []
        for span in messages(self.sent):
            raised = [dict(attributes) for _, _, attributes in span["events"]]
            raised = [(it["exception.type"], it["exception.stacktrace"].rsplit(" ", 1)[1]) for it in raised]
            found.append((span["name"], dict(span["attributes"]).get("http.route"), span["status"][1], *raised))
        return found

    def metrics(self):
        self.client.close()
        return [line.split(b":")[0].decode() for line in b"\n".join(self.lines.datagrams).split(b"\n")]


def note(n):
    if n == 13:
        raise RuntimeError("timed out")
    return "a note"


def expected(route):
    """For the notes 7 and 13, and an unknown path."""
    failed = (f"GET {route}", route, "timed out", ("RuntimeError", "note"))
    return [(f"GET {route}", route, ""), failed, ("GET", None, "")]


def flask_app(app, **options):
    import flask

    server, notes = flask.Flask("notes"), flask.Blueprint("notes", "notes")
    notes.add_url_rule("/<int:n>", view_func=note)
    server.register_blueprint(notes, url_prefix="/notes")
    server.wsgi_app = metlog.wsgi.Middleware(server.wsgi_app, app.client, **options)
    return server


def statuses(server, *paths):
    return [server.test_client().get(path, buffered=True).status_code for path in paths]


@pytest.mark.parametrize("has_handler", [False, True])
def test_flask_spans_have_route_and_exception(has_handler):
    app = App()
    server = flask_app(app)
    if has_handler:
        server.register_error_handler(RuntimeError, lambda _: ("sorry", 500))
    assert statuses(server, "/notes/7", "/notes/13", "/nothing") == [200, 500, 404]
    assert app.requests() == expected("/notes/<int:n>")


def test_exception_that_becomes_a_client_error_does_not_fail_the_span():
    app = App()
    server = flask_app(app)
    server.register_error_handler(RuntimeError, lambda _: ("your fault", 400))
    assert statuses(server, "/notes/13") == [400]
    assert app.requests() == [("GET /notes/<int:n>", "/notes/<int:n>", "")]


def test_span_keeps_the_name_that_a_sampling_server_knows():
    class ByOperation:
        def decide(self, _name):
            return 1, 1.0

    app = App()
    app.client.sampler = ByOperation()
    statuses(flask_app(app), "/notes/7")
    assert app.requests() == [("GET", "/notes/<int:n>", "")]


def check_django():
    import django.conf
    import httpx
    from django.core.asgi import get_asgi_application
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse
    from django.urls import include, path

    urls = type(sys)("urls")
    urls.urlpatterns = [path("notes/", include([path("<int:n>", lambda _, n: HttpResponse(note(n)))]))]
    django.conf.settings.configure(ROOT_URLCONF=urls, ALLOWED_HOSTS=["*"], SECRET_KEY="x")
    paths = ["http://notes/notes/7", "http://notes/notes/13", "http://notes/nothing"]

    app = App()
    browser = httpx.Client(transport=httpx.WSGITransport(metlog.wsgi.Middleware(get_wsgi_application(), app.client)))
    assert [browser.get(path).status_code for path in paths] == [200, 500, 404]
    assert app.requests() == expected("/notes/<int:n>")

    async def browse(server):
        browser = httpx.AsyncClient(transport=httpx.ASGITransport(server))
        return [(await browser.get(path)).status_code for path in paths]

    app = App()
    assert asyncio.run(browse(metlog.asgi.Middleware(get_asgi_application(), app.client))) == [200, 500, 404]
    assert app.requests() == expected("/notes/<int:n>")


def test_django_spans_have_route_and_exception_under_wsgi_and_asgi():
    # Django's settings can be configured only once in a process.
    program = f"import sys; sys.path[:0] = {sys.path!r}; import test_service; test_service.check_django()"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize(
    ("start", "route"),
    [("", "/notes/{n}"), ("/v1", "/v1/notes/{n}"), ("/users/ann", "/users/{user}/notes/{n}")],
)
def test_fastapi_spans_have_route_and_exception(start, route):
    import fastapi.testclient

    app, server, mounted, notes = App(), fastapi.FastAPI(), fastapi.FastAPI(), fastapi.APIRouter()

    def get(n: int):
        return note(n)

    for router in (server, mounted, notes):
        router.get("/notes/{n}")(get)
    server.include_router(notes, prefix="/v1")
    server.mount("/users/{user}", mounted)
    server.add_middleware(metlog.asgi.Middleware, client=app.client)
    browser = fastapi.testclient.TestClient(server, raise_server_exceptions=False)
    paths = [f"{start}/notes/7", f"{start}/notes/13", "/nothing"]
    assert [browser.get(path).status_code for path in paths] == [200, 500, 404]
    assert app.requests() == expected(route)


def test_fastapi_span_has_an_exception_that_a_handler_answered():
    import fastapi.testclient

    app, server = App(), fastapi.FastAPI()

    @server.get("/{status}")
    def fail(status: int):
        raise fastapi.HTTPException(status, "upstream down")

    server.add_middleware(metlog.asgi.Middleware, client=app.client)
    browser = fastapi.testclient.TestClient(server)
    assert [browser.get(path).status_code for path in ["/503", "/404"]] == [503, 404]
    assert [span[2:] for span in app.requests()] == [
        ("503: upstream down", ("fastapi.exceptions.HTTPException", "fail")),
        ("",),
    ]


def test_uvicorn_without_its_log_config_reports_exceptions_to_the_root_logger():
    import fastapi
    import httpx
    import uvicorn

    app, api = App(), fastapi.FastAPI()
    api.get("/")(lambda: note(13))

    async def request(listening):
        server = uvicorn.Server(uvicorn.Config(api, log_config=None))
        serving = asyncio.create_task(server.serve([listening]))
        async with httpx.AsyncClient(trust_env=False, timeout=60) as browser:
            await browser.get(f"http://127.0.0.1:{listening.getsockname()[1]}/")
        server.should_exit = True
        await serving

    logging.getLogger().addHandler(handler := metlog.handler.Handler(app.client))
    try:
        asyncio.run(request(socket.create_server(("127.0.0.1", 0))))
    finally:
        logging.getLogger().removeHandler(handler)
    app.client.close()
    [fields] = [dict(message["fields"]) for message in messages(app.sent) if message["severity"] == 3]
    assert (fields["service.name"], fields["exception.type"]) == ("notes", "RuntimeError")


@pytest.mark.parametrize(
    ("config", "options", "names"),
    [
        ({}, {}, ["http.request", "http.response.get.200", "notes.http.request", "notes.http.response.get.200"]),
        ({"disabled_timers": ["http.request"]}, {}, ["http.response.get.200", "notes.http.response.get.200"]),
        ({"statsd_prefix": "prod"}, {}, ["prod.http.request", "prod.http.response.get.200"]),
        ({}, {"prefix": "api"}, ["api.request", "api.response.get.200"]),
    ],
)
def test_only_shared_metric_names_are_copied_under_the_service(config, options, names):
    app = App(**config)
    statuses(flask_app(app, **options), "/notes/7")
    assert app.metrics() == names


def test_log_records_keep_their_logger_and_name_the_service():
    app = App(datagram_bytes=512)
    for name, text, extra in [("db", "x" * 900, {}), ("notes", "", {}), ("relay", "", {"service.name": "o" * 200})]:
        logger = logging.Logger(name)
        logger.addHandler(metlog.handler.Handler(app.client))
        logger.info(text, extra={"long": "y" * 900, **extra})
    app.client.close()
    found = [(message["logger"], dict(message["fields"]).get("service.name")) for message in messages(app.sent)]
    assert found == [("db", "notes"), ("notes", None), ("relay", "o" * 200)]
