"""The tests' own clock: a test, metlog and other programs all see 12:20 UTC, whatever the time of day is."""

import datetime
import json
import re
import signal
import subprocess
import sys
import time

import clock
import pytest
from metlog_process import running, until
from saved_reports import COUNTS, NEW, save
from shifted_clock import LAST_MINUTE, START

NOW = "select cast(now() as bigint) / 1e9 as seconds"
WAIT = """
#include <pthread.h>
#include <time.h>

int main(void) {
    pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
    struct timespec deadline = {time(NULL) + 2, 0};
    pthread_mutex_lock(&mutex);
    while (pthread_cond_timedwait(&condition, &mutex, &deadline) == 0) {}
    return time(NULL) < deadline.tv_sec;
}
"""


def assert_agrees(read):
    """`read` returns a time in seconds, which may be rounded down to a whole one."""
    before, seconds, after = clock.now(), read(), clock.now()
    assert int(before) <= seconds <= after


@pytest.mark.parametrize("attempt", [1, 2])
def test_each_test_begins_at_twenty_past_twelve(attempt):
    assert f"{clock.utc():%H:%M}" == "12:20"
    assert START <= clock.now() < START + 60


def test_server_and_command_have_the_time_of_the_test(start_metlog, binary):
    metlog = start_metlog()
    assert_agrees(lambda: metlog.one(NOW))
    command = [binary, "query", "--warehouse", metlog.folder / "warehouse", "--format", "json", NOW]
    assert_agrees(lambda: json.loads(subprocess.check_output(command))[0]["seconds"])


@pytest.mark.parametrize(
    "command",
    [
        [sys.executable, "-c", "import time; print(time.time())"],
        ["node", "--print", "Date.now() / 1000"],
        ["bash", "-c", "printf '%(%s)T'"],
    ],
    ids=["python", "node", "bash"],
)
def test_other_programs_have_the_time_of_the_test(command):
    assert_agrees(lambda: float(subprocess.check_output(command)))


def test_datagrams_arrive_at_the_time_of_the_test(start_metlog):
    metlog = start_metlog()

    def arrival():
        metlog.send(metlog.metlog, [json.dumps({"type": "t"})])
        until("the message", lambda: metlog.one("select count(*) from messages"))
        return metlog.one("select cast(received_at as bigint) / 1e6 from messages")

    assert_agrees(arrival)


def test_kernel_dates_waiting_datagrams_by_the_clock(start_metlog):
    metlog = start_metlog()
    metlog.process.send_signal(signal.SIGSTOP)
    before = clock.now()
    metlog.send(metlog.statsd, ["hits:1|c"])
    sent = clock.now()
    until("the datagram's window has passed", lambda: clock.now() > sent + 3)
    metlog.process.send_signal(signal.SIGCONT)
    [window] = until("the window", lambda: metlog.sql("select cast(timestamp as bigint) / 1e6 as ends from metrics"))
    assert before <= window["ends"] <= sent + 1


def test_metlog_sees_the_time_of_the_test_on_its_files(start_metlog):
    metlog = start_metlog()
    before = clock.now()
    page = metlog.get(save(metlog, NEW, {"title": "Counts", "sql": COUNTS})).decode()
    # A report's time is that of its file, and the kernel dates files by a clock that lags slightly.
    saved = datetime.datetime.fromisoformat(re.search(r'Saved <time datetime="([^"]+)"', page)[1])
    assert int(before) - 1 <= saved.timestamp() <= clock.now()


def test_timed_wait_ends_at_its_deadline(tmp_path):
    subprocess.run(["cc", "-pthread", "-x", "c", "-o", tmp_path / "wait", "-"], input=WAIT, text=True, check=True)
    subprocess.run([tmp_path / "wait"], check=True, timeout=60)


def test_running_programs_follow_a_clock_that_is_set(start_metlog, clock):
    metlog = start_metlog()
    clock.set(LAST_MINUTE)
    assert LAST_MINUTE <= clock.now() < START
    assert_agrees(lambda: metlog.one(NOW))


@pytest.fixture(scope="module")
def shared(binary):
    with running(binary) as metlog:
        yield metlog


@pytest.mark.parametrize("attempt", [1, 2])
def test_tests_keep_the_clock_of_a_server_that_they_share(shared, attempt):
    assert_agrees(lambda: shared.one(NOW))
    # A clock that began anew for the next test would now be behind the server's.
    began = clock.now()
    until("two seconds pass", lambda: clock.now() > began + 2)


@pytest.mark.real_clock(reason="it tests the mark")
def test_marked_test_and_its_programs_have_the_real_time(start_metlog):
    metlog = start_metlog()
    assert_agrees(lambda: metlog.one(NOW))
    assert_agrees(time.time)  # noqa: TID251, the real clock is the subject
