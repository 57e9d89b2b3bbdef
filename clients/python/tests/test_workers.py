"""The calls of ``multiprocessing`` and RQ workers arrive, however the workers start and end."""

import os
import pickle
import subprocess
import sys

import pytest
import redis
import rq
from inbox import HERE
from metlog_process import until

import metlog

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


@pytest.fixture
def redis_url(tmp_path):
    path = tmp_path / "redis"
    with subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", path, "--save", ""], cwd=tmp_path) as server:
        try:
            until("Redis listens", path.exists)
            yield f"unix://{path}"
        finally:
            server.kill()


@pytest.mark.parametrize(("preload", "host"), [("import workers", "127.0.0.1"), ("", "localhost")])
def test_rq_jobs_arrive(inbox, redis_url, preload, host):
    """Without preloading, the client is first imported in each job's fork."""
    with redis.from_url(redis_url) as connection:
        for number in range(10):
            rq.Queue(connection=connection).enqueue("workers.send", number)
    worker = [sys.executable, "-c", f"{preload}\nimport rq.cli; rq.cli.main()", "worker", "--burst", "--url", redis_url]
    environment = {**inbox.environment, "METLOG_DESTINATION": f"{host}:{inbox.port}"}
    with subprocess.Popen(worker, env=environment) as process:
        try:
            assert sorted(int(message["payload"]) for message in inbox.wait_for(10)) == list(range(10))
        finally:
            # At its end, RQ sometimes waits a minute for its own subscription.
            process.kill()


def test_os_exit_sends_the_queue_and_keeps_its_status(inbox):
    program = [sys.executable, "-c", "import os, workers; workers.send_all(); os._exit(7)"]
    assert subprocess.run(program, env=inbox.environment, timeout=120, check=False).returncode == 7
    assert len(inbox.wait_for(COUNT)) == COUNT


def test_os_exit_can_still_be_sent_to_a_worker():
    metlog.Client(destinations=[], statsd=False).close()
    assert pickle.loads(pickle.dumps(os._exit)) is os._exit


INHERITING = """
import concurrent.futures, sys
import metlog

def send(number):
    metlog.send(("item",), f"{number} {metlog.incr('calls').value}")

def delegate(number):
    with concurrent.futures.ProcessPoolExecutor(1) as workers:
        workers.submit(send, number).result()

if __name__ == "__main__":
    metlog.init(logger="first")
    import multiprocessing
    multiprocessing.set_start_method(sys.argv[1])
    with multiprocessing.Pool(1) as workers:
        workers.map(send, [0])
    metlog.init(logger="second", statsd=True, statsd_destination=metlog.Captured(), key_id="k", key="s" * 32)
    with concurrent.futures.ProcessPoolExecutor(1) as workers:
        workers.submit(delegate, 1).result()
"""


@pytest.mark.parametrize("method", METHODS)
def test_workers_and_their_workers_inherit_the_latest_init(inbox, method, tmp_path):
    (tmp_path / "job.py").write_text(INHERITING)
    subprocess.run([sys.executable, tmp_path / "job.py", method], env=inbox.environment, timeout=120, check=True)
    assert [message["payload"] for message in inbox.wait_for(2)] == ["0 off", "1 queued"]
    assert [message["logger"] for message in inbox.wait_for(2)] == ["first", "second"]
