"""A server that is told to stop refuses new queries, and finishes the running ones within its stop timeout."""

import contextlib
import socket
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
import random_sql
import web_pages
from metlog_process import until
from query_cluster import PATIENT, UNCACHED, Cluster, result_of

MESSAGES = random_sql.messages(1, 100, payload_bytes=16)
COUNT = "select count(*) from messages where payload <> ''"
LONG_DOWNLOAD = "select repeat('x', 1000) from generate_series(1, 1000000)"

pytestmark = pytest.mark.parametrize("command", ["serve", "up"])


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    with Cluster(binary, tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.store(MESSAGES)
        yield cluster


def is_ready(server):
    try:
        return bool(server.get("/health/ready"))
    except urllib.error.HTTPError:
        return False


def begin_stop(server):
    until("the server is ready", lambda: is_ready(server))
    server.process.terminate()
    until("the server is stopping", lambda: "stopping" in server.whole_log() and not is_ready(server))


def test_a_page_and_an_unread_export_are_finished(cluster, command):
    server = cluster.start(f"finishing_{command}", PATIENT + UNCACHED, command=command)
    export = server.begin("select repeat(payload, 10000) from messages")
    assert export.sock.recv(1, socket.MSG_PEEK)
    with ThreadPoolExecutor() as pool, cluster.warehouse.hold([server.name]) as hold:
        page = pool.submit(server.get, "/messages?from=2026-03-28&to=2026-03-30&filter=fields.user=ann")
        until("the page reads", lambda: hold.waiting)
        begin_stop(server)
        refusal = server.ask("select 1").error
        assert refusal.startswith("503") and "the server is stopping" in refusal
        assert server.health()["ok"]
    markup = page.result().decode()
    matches = sum(message["fields"].get("user") == "ann" for message in MESSAGES)
    assert f"{matches} messages" in web_pages.text(markup) and 'class="fault"' not in markup
    assert sorted(result_of(export).rows) == sorted((message["payload"] * 10000,) for message in MESSAGES)
    assert server.process.wait(60) == 0


def test_without_a_stop_timeout_an_unread_download_is_still_cut_off(cluster, command):
    server = cluster.start(f"unread_{command}", 'time_max = "2s"\n', command=command)
    with contextlib.ExitStack() as clients:

        def download_begins():
            connection = clients.enter_context(contextlib.closing(server.begin(LONG_DOWNLOAD)))
            return connection.sock.recv(12, socket.MSG_PEEK).endswith(b"200")

        until("a download begins within the short time limit", download_begins, 120)
        server.stop()
    assert "cuts off requests" in server.whole_log()


def test_a_stop_does_not_wait_for_a_live_tail(cluster, command):
    server = cluster.start(f"tail_{command}", PATIENT, command=command)
    request = urllib.request.Request(f"http://127.0.0.1:{server.http}/api/tail", headers=server.headers)
    with urllib.request.urlopen(request):
        server.stop()


@pytest.mark.parametrize("end", ["timeout", "signal"])
def test_the_timeout_or_a_second_signal_ends_a_query_with_an_error(cluster, command, end):
    timeout = 'stop_timeout = "1s"\n' if end == "timeout" else ""
    server = cluster.start(f"{end}_{command}", PATIENT + UNCACHED, command=command, listener=timeout)
    with cluster.warehouse.hold([server.name]) as hold:
        running = server.begin(COUNT)
        until("the query reads", lambda: hold.waiting)
        if end == "signal":
            begin_stop(server)
        server.process.terminate()
        assert "the server is stopping" in result_of(running).error
        server.process.wait(60)
    assert "cuts off requests" in server.whole_log()
