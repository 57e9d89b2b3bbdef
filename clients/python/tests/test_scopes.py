"""Which fields a message gets, and that none reaches another thread, task or request."""

import asyncio
import concurrent.futures
import json
import logging
import pathlib
import socket
import threading

import httpx
import pytest

import metlog
import metlog.asgi
import metlog.handler
import metlog.wsgi
from metlog import Outcome, _stderr

EXAMPLES = pathlib.Path(__file__).resolve().parents[3] / "schemas" / "examples"
REQUESTS = 8


@pytest.fixture
def sent():
    with metlog.capture() as captured:
        yield captured


def fields(sent):
    """The fields of each message, by its payload, without the IDs of spans."""
    ids = ("trace_id", "span_id")
    return {it.payload: {key: value for key, value in it.fields.items() if key not in ids} for it in sent.messages()}


@pytest.mark.parametrize("case", json.loads((EXAMPLES / "client.fields.json").read_text()), ids=lambda it: it["name"])
def test_fields_are_merged_as_in_the_shared_vectors(case, sent):
    def send(scopes):
        if scopes:
            with metlog.scope(scopes[0]):
                return send(scopes[1:])
        if case["bound"]:
            metlog.bind(case["bound"])
        # The second call of each kind may take a fast path.
        return [metlog.send(("a",), "m", fields=case["own"] or None) for _ in range(2)] + [
            metlog.message("m", fields=case["own"]) for _ in range(2)
        ]

    metlog.init(fields=case["process"])
    assert send(case["scopes"]) == [Outcome.QUEUED] * 4
    assert [message.fields for message in sent.messages()] == [case["fields"]] * 4


def test_send_takes_fields(sent):
    metlog.send(["purchase"], "listed", {"amount": 9.5, "cart": {"items": [1]}})
    metlog.send(("purchase",), "both", fields={"a": 1}, msg="text")
    assert fields(sent) == {"listed": {"amount": "9.5", "cart.items[0]": "1"}, "both": {"msg": "text", "a": "1"}}


def test_a_nested_value_is_replaced_whole_and_read_once(sent):
    user = {"id": 1, "name": "ann"}
    metlog.init(fields={"user": {"name": "nobody"}})
    metlog.send(("a",), "process", {"user": 5})
    with metlog.scope(user=user):
        user["id"] = 9
        metlog.send(("a",), "scope")
        metlog.send(("a",), "own", {"user": {"id": 2}})
        metlog.send(("a",), "dotted", {"user.id": 3})
        metlog.bind(user={"id": 4})
        metlog.send(("a",), "bound")
    assert fields(sent) == {
        "process": {"user": "5"},
        "scope": {"user.id": "1", "user.name": "ann"},
        "own": {"user.id": "2"},
        "dotted": {"user.id": "3", "user.name": "ann"},
        "bound": {"user.id": "4"},
    }


def test_the_fields_of_file_variable_and_keyword_are_merged(sent, monkeypatch, tmp_path):
    (tmp_path / "app.toml").write_text("[metlog.fields]\na = 1\nb = 1\nc = 1\n")
    monkeypatch.setenv("METLOG_FIELDS", "b=2, c = x=y, d=x=y")
    metlog.init(tmp_path / "app.toml", fields={"c": 3}, service_version="1.5")
    metlog.send(("a",), "m")
    assert fields(sent) == {"m": {"service.version": "1.5", "a": "1", "b": "2", "c": "3", "d": "x=y"}}
    for wrong in ("env", "=prod", ["env"], 7):
        with pytest.raises(metlog.ConfigError, match="`fields`.*env=prod"):
            metlog.init(fields=wrong)


def test_fields_count_towards_the_size_and_become_no_tags_or_baggage(sent):
    metlog.init(datagram_bytes=512, hostname="web1", fields={"env": "e" * 200})
    assert [metlog.send(("a",), "p" * size) for size in (1, 300)] == [Outcome.QUEUED, Outcome.OVERSIZE]
    with metlog.scope(job="j" * 300), metlog.span("job") as span:
        assert metlog.send(("a",), "p") is Outcome.OVERSIZE
        metlog.incr("jobs")
    assert (sent.statsd_lines(), dict(span.context.baggage)) == (["jobs:1|c"], {})


def test_a_long_log_record_keeps_the_shared_fields(sent):
    metlog.init(fields={"env": "e" * 500})
    logger = logging.Logger("shop")
    logger.addHandler(metlog.handler.Handler())
    with metlog.scope(job="j" * 500):
        logger.error("x" * 100_000)
    [record] = sent.messages()
    assert [record.fields[key] for key in ("env", "job", "metlog.truncated")] == ["e" * 500, "j" * 500, "true"]


def test_bind_outside_a_scope_warns_once_and_does_nothing(sent, capsys, monkeypatch):
    monkeypatch.setattr(_stderr, "_warnings", set())
    with pytest.raises(KeyError), metlog.scope(job=7):
        metlog.bind(user=1)
        raise KeyError
    metlog.bind(user=2)
    metlog.bind(user=3)
    metlog.send(("a",), "m")
    assert fields(sent) == {"m": {}}
    assert capsys.readouterr().err.count("`bind` does nothing outside a scope") == 1


def test_a_generator_that_is_closed_elsewhere_leaves_that_scope_alone(sent):
    def rows():
        with metlog.scope(export=1):
            yield

    with metlog.scope(user="ann"):
        abandoned = rows()
        next(abandoned)
    with metlog.scope(user="bob"):
        abandoned.close()
        metlog.send(("a",), "inside")
    metlog.send(("a",), "after")
    assert fields(sent) == {"inside": {"user": "bob"}, "after": {}}


def test_threads_keep_their_fields_apart(sent):
    all_bound, one_scope = threading.Barrier(REQUESTS), metlog.scope(pool="a")

    def job(number):
        with one_scope:
            metlog.bind(user=number)
            all_bound.wait(60)
            metlog.send(("a",), f"in {number}")
        metlog.send(("a",), f"after {number}")

    with metlog.scope(main=True), concurrent.futures.ThreadPoolExecutor(REQUESTS) as pool:
        list(pool.map(job, range(REQUESTS)))
    inside = {f"in {number}": {"pool": "a", "user": str(number)} for number in range(REQUESTS)}
    assert fields(sent) == inside | {f"after {number}": {} for number in range(REQUESTS)}


def test_tasks_inherit_a_scope_and_bind_only_for_themselves(sent):
    async def job(number):
        metlog.bind(user=number)
        await asyncio.sleep(0)
        metlog.send(("a",), str(number))

    async def batch():
        with metlog.scope(batch=7):
            jobs = asyncio.gather(job(1), job(2), asyncio.to_thread(metlog.bind, thread=True))
            metlog.bind(late=True)
            await jobs
            metlog.send(("a",), "parent")

    asyncio.run(batch())
    expected = {"1": {"batch": "7", "user": "1"}, "2": {"batch": "7", "user": "2"}}
    assert fields(sent) == expected | {"parent": {"batch": "7", "late": "true"}}


@pytest.mark.parametrize("pool", ["asyncio", "anyio"])
def test_worker_threads_of_one_request_keep_their_fields_apart(sent, pool):
    import anyio.to_thread

    in_thread = asyncio.to_thread if pool == "asyncio" else anyio.to_thread.run_sync
    both_bound = threading.Barrier(2)

    def job(name):
        metlog.bind(user=name)
        metlog.bind(shop=1)
        both_bound.wait(60)
        metlog.send(("a",), name)

    async def app(*_):
        await asyncio.gather(in_thread(job, "ann"), in_thread(job, "bob"))
        metlog.bind(user=None)
        metlog.send(("a",), "request")

    request = {"type": "http", "method": "GET", "path": "/", "headers": []}
    asyncio.run(metlog.asgi.Middleware(app)(request, None, None))
    expected = {name: {"user": name, "shop": "1"} for name in ("ann", "bob")}
    assert fields(sent) == expected | {"request": {"shop": "1"} if pool == "anyio" else {}}


def check_requests(port, sent, places):
    """Two rounds over the same connections. In the first, every other request logs a user in."""

    def visit(number):
        with httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=60) as browser:
            for name, user in ((f"first{number}", str(number) if number % 2 else ""), (f"second{number}", "")):
                # After a long body, uvicorn reads on in the context of that request.
                assert browser.post(f"/{name}", params={"user": user}, content=b"x" * 200_000).status_code == 200
                yield from ((f"{place} {name}", {"user": user} if user else {}) for place in places)

    with concurrent.futures.ThreadPoolExecutor(REQUESTS) as pool:
        visits = list(pool.map(lambda number: list(visit(number)), range(REQUESTS)))
    assert fields(sent) == dict(pair for pairs in visits for pair in pairs)


def test_concurrent_wsgi_requests_keep_their_fields_apart(sent):
    import flask
    import waitress

    app, all_bound = flask.Flask("shop"), threading.Barrier(REQUESTS)
    app.wsgi_app = metlog.wsgi.Middleware(app.wsgi_app)

    @app.before_request
    def log_in():
        if flask.request.args["user"]:
            metlog.bind(user=flask.request.args["user"])

    @app.post("/<name>")
    def buy(name):
        all_bound.wait(60)
        metlog.send(("a",), f"handler {name}")
        return (metlog.send(("a",), f"body {name}").name for _ in range(1))

    server = waitress.create_server(app, host="127.0.0.1", port=0, threads=REQUESTS)
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        check_requests(server.effective_port, sent, ["handler", "body"])
    finally:
        server.trigger.pull_trigger(lambda: waitress.wasyncore.close_all(server._map))
        thread.join()
        server.task_dispatcher.shutdown()


@pytest.mark.parametrize("dependency", ["async", "in a thread"])
def test_concurrent_asgi_requests_keep_their_fields_apart(sent, dependency):
    import fastapi
    import uvicorn

    app, all_bound = fastapi.FastAPI(), threading.Barrier(REQUESTS)
    app.add_middleware(metlog.asgi.Middleware)

    def log_in(user: str):
        if user:
            metlog.bind(user=user)

    async def log_in_async(user: str):
        log_in(user)

    async def read_body(request: fastapi.Request):
        await request.body()

    dependencies = [fastapi.Depends(log_in_async if dependency == "async" else log_in), fastapi.Depends(read_body)]

    @app.post("/{name}", dependencies=dependencies)
    def buy(name: str):
        all_bound.wait(60)
        metlog.send(("a",), f"handler {name}")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = uvicorn.Server(uvicorn.Config(app, log_config=None, timeout_keep_alive=60))
        thread = threading.Thread(target=server.run, args=([listener],))
        thread.start()
        try:
            check_requests(listener.getsockname()[1], sent, ["handler"])
        finally:
            server.should_exit = True
            thread.join()


@pytest.mark.parametrize("kind", ["http", "websocket"])
def test_a_request_starts_empty_and_leaves_nothing_behind(sent, kind):
    async def app(*_):
        metlog.bind(user=25)
        metlog.send(("a",), "request")

    async def server():
        with metlog.scope(earlier=1):
            await metlog.asgi.Middleware(app)({"type": kind, "method": "GET", "path": "/", "headers": []}, None, None)
            metlog.send(("a",), "server")

    asyncio.run(server())
    assert fields(sent) == {"request": {"user": "25"}, "server": {"earlier": "1"}}
