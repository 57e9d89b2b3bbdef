"""The calls of ``multiprocessing`` workers arrive, however the workers start and end."""

import subprocess
import sys

import pytest
from inbox import HERE

METHODS = ["fork", "forkserver", "spawn"]
COUNT = 40


def command(method, scenario):
    return [sys.executable, HERE / "apps" / "workers.py", method, scenario]


def check_delivery(inbox, method, scenario, host):
    environment = {**inbox.environment, "METLOG_DESTINATION": f"{host}:{inbox.port}"}
    subprocess.run(command(method, scenario), env=environment, timeout=120, check=True)
    assert sorted(int(message["payload"]) for message in inbox.wait_for(COUNT)) == list(range(COUNT))


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("scenario", ["pool", "recycled_pool", "executor", "joined", "late_thread", "result_queue"])
def test_queued_calls_are_sent_before_a_result_or_an_exit(inbox, method, scenario):
    # With a hostname, calls are never sent directly.
    check_delivery(inbox, method, scenario, "localhost")


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("scenario", ["pool", "daemon", "terminated"])
def test_a_terminated_worker_has_sent_its_calls(inbox, method, scenario):
    check_delivery(inbox, method, scenario, "127.0.0.1")


def test_an_idle_worker_sends_heartbeats(inbox):
    with subprocess.Popen(command("fork", "idle"), env=inbox.environment, stdin=subprocess.PIPE):
        inbox.wait_until(lambda: any(header.get("heartbeat", {}).get("next") == COUNT for header in inbox.headers))


def test_a_busy_worker_returns_to_batching(inbox):
    subprocess.run(command("fork", "flooding"), env=inbox.environment, timeout=120, check=True)
