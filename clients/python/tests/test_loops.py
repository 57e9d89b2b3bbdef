"""A loop of calls outruns the sender thread. It loses nothing, and never waits for I/O."""

import contextlib
import functools
import itertools
import socket
import subprocess
import sys
import threading
import types

import pytest
from apps import patient
from reader import messages

import metlog
from metlog import Outcome, _outlet, _pipe, _stderr
from metlog.compat.datadog import DogStatsd
from metlog.compat.senders import MetlogSender
from metlog.compat.statsd import StatsClient

#: Several times the default queue.
CALLS = 30_000


def lines(captured):
    return b"\n".join(captured.datagrams).decode().split("\n")


def facade(kind, client):
    made = kind()
    made.metlog = client
    return made


@pytest.mark.parametrize(
    ("bind", "line"),
    [
        (lambda client: lambda n: client.incr(f"a{n % 7}"), lambda n: f"a{n % 7}:1|c"),
        (lambda client: lambda n: client.timing("a", n), "a:{}|ms".format),
        (lambda client: lambda n: client.gauge("a", n, tags={"k": "v"}), "a:{}|g|#k:v".format),
        (lambda client: functools.partial(facade(StatsClient, client).incr, "a"), "a:{}|c".format),
        (lambda client: functools.partial(facade(DogStatsd, client).gauge, "a"), "a:{}|g".format),
    ],
    ids=["counter", "timer", "tagged", "statsd", "datadog"],
)
def test_statsd_values_arrive_in_order(bind, line):
    sent = metlog.Captured()
    client = patient.Client(destinations=[], statsd_destination=sent)
    call = bind(client)
    for n in range(CALLS):
        call(n)
    client.close()
    assert lines(sent) == [line(n) for n in range(CALLS)]


@pytest.mark.parametrize("thread", ["native", "none"])
def test_threads_lose_no_message_span_or_long_message(thread):
    sent = metlog.Captured()
    client = patient.Client(destinations=sent, statsd=False, queue_messages=50, thread=thread)
    calls = {
        "short": lambda text: client.send((), text),
        "long": lambda text: client.message(text, fields={"filler": "x" * 9_000}),
        "span": lambda text: client.span(text).begin().end(),
    }

    def work(kind):
        for n in range(1_000):
            calls[kind](f"{kind} {n}")

    threads = [threading.Thread(target=work, args=(kind,)) for kind in calls]
    for one in threads:
        one.start()
    for one in threads:
        one.join()
    client.close()
    texts = [one["name"] if "span_id" in one else one["payload"] for one in messages(sent)]
    for kind in calls:
        assert [text for text in texts if text.startswith(kind)] == [f"{kind} {n}" for n in range(1_000)]


def without_thread(**options):
    """A client whose sender thread never gets to run."""
    client = patient.Client(destinations=[], **options)
    client._pipe.asleep = False
    return client


def test_a_caller_sends_only_its_share():
    client = without_thread(statsd_destination=metlog.Captured())
    taken = []
    for _ in range(CALLS):
        assert client.incr("a") is Outcome.QUEUED
        taken.append(client._pipe.lines.taken)
        assert len(client._pipe.values) <= 10_000
    assert {after - before for before, after in zip(taken, taken[1:])} == {0, _pipe.SHARE}
    client.close()


def test_a_pause_ends_by_the_clock_and_a_stall_with_the_next_share(monkeypatch):
    client = without_thread(statsd_destination=metlog.Captured(), queue_messages=4)
    pipe, pauses = client._pipe, []
    with monkeypatch.context() as patch:
        patch.setattr(pipe, "wake", lambda: pauses.append(0.15))
        patch.setattr(_pipe, "time", types.SimpleNamespace(monotonic=lambda: sum(pauses)))
        with pipe._draining:
            assert [client.incr("a") for _ in range(6)] == [Outcome.QUEUED] * 4 + [Outcome.DROPPED] * 2
        assert len(pauses) == 2
        assert client.incr("a") is Outcome.QUEUED
    client.close()


def test_a_pause_ends_when_the_sender_advances_although_others_refill_the_queue(monkeypatch):
    client = without_thread(statsd_destination=metlog.Captured(), queue_messages=4)
    pipe = client._pipe

    def take_and_refill():
        pipe.lines.take(pipe.values, 1)
        pipe.values.append("other")

    monkeypatch.setattr(pipe, "wake", take_and_refill)
    with pipe._draining:
        assert [client.incr("a") for _ in range(5)] == [Outcome.QUEUED] * 5
    assert pipe.lines.taken == 1
    client.close()


@pytest.mark.parametrize("sending", ["share", "flush"])
def test_a_signal_handler_that_interrupts_sending_does_not_pause(sending, monkeypatch):
    sent = metlog.Captured()
    client = without_thread(statsd_destination=sent, queue_messages=100)
    pipe, take = client._pipe, client._pipe.lines.take
    monkeypatch.setattr(pipe, "wake", lambda: pytest.fail("the handler paused"))

    def interrupted(*arguments):
        client.incr("handler")
        take(*arguments)

    for _ in range(100):
        client.incr("a")
    with monkeypatch.context() as patch:
        patch.setattr(pipe.lines, "take", interrupted)
        assert client.flush() if sending == "flush" else client.incr("a") is Outcome.QUEUED
    client.close()
    assert (lines(sent).count("handler:1|c"), client.stats().dropped) == (1, 0)


def test_a_caller_does_not_wait_for_a_full_socket(monkeypatch):
    client = without_thread(statsd_destination="127.0.0.1:9", queue_messages=100)
    outlet = client._pipe.lines.outlet
    waiting_threads = []
    monkeypatch.setattr(type(outlet), "_wait_for", lambda *_: waiting_threads.append(threading.get_ident()))
    # A Unix socket in place of the UDP one, which on loopback is never full.
    outlet._socket, unread = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    outlet._socket.setblocking(False)
    outlet._address = outlet._found
    with unread:
        for _ in range(1_000_000):
            client.incr("a" * 200)
            if client.stats().send_errors:
                break
        assert client.stats().send_errors and not waiting_threads
        assert not outlet.is_prompt(), "the sender thread takes over"
    client.close()


@pytest.mark.parametrize("family", [socket.AF_UNIX, socket.AF_INET], ids=["unix", "tcp"])
def test_a_reader_that_can_fall_behind_gets_everything(family, tmp_path):
    received = []
    with socket.socket(family) as server:
        server.bind(str(tmp_path / "socket") if family == socket.AF_UNIX else ("127.0.0.1", 0))
        server.listen()
        server.settimeout(30)
        where = f"unix:{server.getsockname()}" if family == socket.AF_UNIX else server.getsockname()

        def read():
            with server.accept()[0] as connection:
                received.extend(iter(lambda: connection.recv(65_536), b""))

        reader = threading.Thread(target=read)
        reader.start()
        client = patient.Client(destinations=[], statsd_destination=metlog.Destination(where, "lines"))
        for n in range(CALLS):
            client.timing("a", n)
        client.close()
        reader.join()
    assert b"".join(received).decode().split() == [f"a:{n}|ms" for n in range(CALLS)]


def stretches(client):
    """Calls until one is dropped, which must not be before the queue has grown, and then the queue is bounded."""
    queued = next(n for n in itertools.count() if client.incr("a" * 100) is Outcome.DROPPED)
    assert len(client._pipe.values) == 100 * _pipe.STRETCH
    return queued


def test_the_queue_grows_while_the_first_lookup_runs(monkeypatch):
    answer, real = threading.Event(), _outlet._socket.getaddrinfo
    monkeypatch.setattr(_outlet._socket, "getaddrinfo", lambda _, *rest: answer.wait(60) and real("127.0.0.1", *rest))
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        where = f"slow.invalid:{server.getsockname()[1]}"
        client = patient.Client(destinations=[], statsd_destination=where, queue_messages=100)
        queued = stretches(client)
        answer.set()
        assert client.flush()
        assert (client._pipe.lines.taken, client.stats().statsd_lost) == (queued, 0)
        client.close()


def test_the_queue_grows_while_the_sender_waits_for_a_socket(tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as unread:
        unread.bind(str(tmp_path / "socket"))
        client = patient.Client(destinations=[], statsd_destination=f"unix:{tmp_path}/socket", queue_messages=100)
        stretches(client)
        assert client.stats().statsd_lost == 0, "the sender is still waiting"
    client.close()


@pytest.mark.parametrize("cause", ["full", "invalid", "refused"])
def test_a_facade_warns_once_of_its_losses(cause, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(_stderr, "_warnings", set())
    where = f"unix:{tmp_path}/missing" if cause == "refused" else metlog.Captured()
    client = patient.Client(destinations=[], statsd_destination=where, queue_messages=4)
    statsd = facade(StatsClient, client)
    with client._pipe._draining if cause == "full" else contextlib.nullcontext():
        for _ in range(10):
            statsd.timing("a", "soon" if cause == "invalid" else 1)
    client.close()
    assert capsys.readouterr().err.count("were dropped") == 1


def test_the_facade_for_metlog_py_warns_too(monkeypatch, capsys):
    for message in ({"type": "counter", "payload": "1", "fields": {"name": "a"}}, {"type": "a"}):
        monkeypatch.setattr(_stderr, "_warnings", set())
        sender = MetlogSender(destinations=metlog.Captured(), statsd_destination=metlog.Captured(), queue_messages=4)
        with sender.client._pipe._draining:
            for _ in range(10):
                sender.send_message(message)
        sender.client.close()
        assert capsys.readouterr().err.count("were dropped") == 1


INTERRUPTED = """
import signal, metlog
client = metlog.Client(destinations=[], statsd_destination=metlog.Captured(), queue_messages=100)
client._pipe.asleep = False
is_armed = False
def interrupt(*_):
    global is_armed
    if is_armed:
        is_armed = False
        raise KeyboardInterrupt
signal.signal(signal.SIGALRM, interrupt)
signal.setitimer(signal.ITIMER_REAL, 0.0001, 0.0001)
for _ in range(3_000):
    try:
        is_armed = True
        while True:
            client.incr("a")
    except KeyboardInterrupt:
        assert not client._pipe._draining.locked()
signal.setitimer(signal.ITIMER_REAL, 0)
"""


def test_an_interrupted_share_leaves_the_client_working(inbox):
    subprocess.run([sys.executable, "-c", INTERRUPTED], env=inbox.environment, timeout=120, check=True)
