"""The timeouts: their defaults, their options, and that they end a wait."""

import socket
import subprocess
import sys
import threading
import time

import pytest
from apps import patient

import metlog
from metlog import _config, _outlet, _stream


def timeouts(settings):
    return tuple(getattr(settings, f"{name}_timeout") for name in ("flush", "exit", "sampling", "dns", "send"))


def test_defaults():
    assert timeouts(_config.settings({})) == (1.0, 0.25, 2.0, 1.0, None)
    assert (_outlet.CONGESTION_WAIT, _stream.STREAM_WAIT) == (0.02, 1.0)


def test_variables_set_them():
    assert timeouts(_config.settings(_config.from_environment(patient.ENVIRONMENT))) == (30.0,) * 5


@pytest.mark.parametrize("key", patient.OPTIONS)
def test_invalid_values_are_rejected_and_huge_ones_work(key):
    for value in (-1, "soon", 0.5, None):
        with pytest.raises(metlog.ConfigError, match=key):
            metlog.Client(**{key: value})
    assert metlog.Client(destinations=metlog.Captured(), statsd=False, **{key: 10**400}).close()


@pytest.mark.parametrize(("options", "seconds"), [({}, 1.0), ({"flush_timeout_ms": 1_200}, 1.2)])
def test_flush_gives_up_on_a_stalled_sender(options, seconds):
    client = metlog.Client(destinations=metlog.Captured(), statsd=False, **options)
    with client._pipe._draining:
        started = time.monotonic()
        assert not client.flush()
        assert time.monotonic() - started >= seconds


@pytest.mark.parametrize(("options", "seconds"), [({}, 0.02), ({"send_timeout_ms": 300}, 0.3)])
def test_the_sender_gives_up_on_a_full_socket(options, seconds, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as unread:
        unread.bind(str(tmp_path / "socket"))
        client = metlog.Client(destinations=f"unix:{tmp_path}/socket", statsd=False, thread="none", **options)
        started = time.monotonic()
        while not client.stats().send_errors:
            client.send(("a",), "x" * 1_000)
        assert time.monotonic() - started >= seconds
        client.close()


@pytest.mark.parametrize(("options", "seconds"), [({}, 1.0), ({"dns_timeout_ms": 1_200}, 1.2)])
def test_the_sender_gives_up_on_a_stalled_dns_lookup(options, seconds, monkeypatch):
    released = threading.Event()

    def stalled(*_):
        released.wait(60)
        raise socket.gaierror

    monkeypatch.setattr(_outlet._socket, "getaddrinfo", stalled)
    started = time.monotonic()
    client = metlog.Client(destinations="stalled.invalid:5565", statsd=False, thread="none", **options)
    client.send(("a",), "early")
    client.flush(30)
    assert time.monotonic() - started >= seconds
    assert client.stats().send_errors == 1
    released.set()
    client.close()


def run_with_defaults(inbox, program):
    environment = {key: value for key, value in inbox.environment.items() if key not in patient.ENVIRONMENT}
    subprocess.run([sys.executable, "-c", "import metlog\n" + program], env=environment, timeout=60, check=True)


def test_exit_sends_the_queue_by_default(inbox):
    run_with_defaults(inbox, "metlog.init(thread='none')\nfor n in range(100): metlog.send(('a',), str(n))")
    assert [message["payload"] for message in inbox.wait_for(100)] == [str(n) for n in range(100)]


def test_exit_gives_up_on_a_stalled_sender_by_default(inbox):
    run_with_defaults(inbox, "metlog.init()._pipe._draining.acquire()\nmetlog.send(('a',), 'stuck')")
