"""Receivers that close late or never, and proxies without carbon: no window is lost unseen."""

import contextlib
import re
import socket
import threading
import time

import clock
import pytest
from carbon_cache import given_up, has_left_queue, in_doubt, run_printed_commands, status_of
from metlog_process import free_port, until

# The seconds after which each proxy gives up.
PROXY_PATIENCE = {"nginx without carbon": 1, "HAProxy without carbon": 5}
# The seconds that each slow carbon takes to close.
CLOSING_DELAY = {"closes late": 3, "closes very late": 15, "closes too late for a kill": 120}


class Receiver:
    def __init__(self, habit):
        self.habit = habit
        self.server = socket.create_server(("127.0.0.1", 0))
        self.section = f'[sink.graphite]\naddress = "127.0.0.1:{self.server.getsockname()[1]}"\n'
        self.connections = []
        self.logins = []
        self.is_running = threading.Event()
        if habit != "frozen":
            self.is_running.set()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            connection, _ = self.server.accept()
            self.connections.append(connection)
            threading.Thread(target=self.read, args=(connection, self.habit), daemon=True).start()

    def read(self, connection, habit):
        self.is_running.wait()
        if habit in PROXY_PATIENCE:
            self.swallow(connection, habit)
            return
        with contextlib.suppress(OSError), connection.makefile() as lines:
            for path, value, at in (line.split() for line in lines if line.endswith("\n")):
                if path == "stats.counters.logins.count" and float(value):
                    self.logins.append((int(at), float(value)))
        time.sleep(CLOSING_DELAY.get(habit, 0))
        if habit != "never closes":
            connection.close()

    def swallow(self, connection, habit):
        """Takes the data, and closes in good order on giving up. Only nginx also closes when the sender has ended."""
        end = time.monotonic() + PROXY_PATIENCE[habit]
        with contextlib.suppress(OSError), connection:
            while (left := end - time.monotonic()) > 0:
                connection.settimeout(left)
                if not connection.recv(1 << 16):
                    time.sleep(0 if habit == "nginx without carbon" else max(0, end - time.monotonic()))
                    break


def start_confirmed(start_metlog, receiver, settings):
    """Starts a listener, and waits until the receiver has confirmed its first window of 7 logins."""
    metlog = start_metlog(command="listen", extra=receiver.section + settings, listener='stop_timeout = "5s"\n')
    metlog.send(metlog.statsd, ["logins:7|c"])
    until("a window is confirmed", lambda: receiver.logins and list(metlog.folder.glob("data/graphite/read_*")))
    return metlog


def test_a_receiver_that_never_closes_gets_each_window_once_and_a_stop_ends(start_metlog):
    receiver = Receiver("never closes")
    metlog = start_metlog(command="listen", extra=f'{receiver.section}confirm_after = "100ms"\n')
    metlog.send(metlog.statsd, ["logins:7|c"])
    [(at, _)] = until("the window arrives", lambda: receiver.logins)
    until(
        "it is in doubt", lambda: at in in_doubt(str((now := metlog.health()).get("warnings"))) and not now["problems"]
    )
    status = status_of(metlog)
    assert status.returncode == 0 and at in in_doubt(status.stdout)
    assert re.search(r"from (\S+) to (\S+) are in doubt.*`metlog resend --from \1 --to \2", status.stdout)
    metlog.send(metlog.statsd, ["logins:5|c"])
    metlog.stop()
    until("the second window arrives", lambda: len(receiver.logins) > 1)
    assert [value for _, value in receiver.logins] == [7, 5]
    assert len(receiver.connections) == 3, "the start-up check, the connection that was left open, and a lasting one"


def test_status_advises_no_resend_for_windows_that_wait_for_carbon(start_metlog):
    metlog = start_metlog(command="listen", extra=f'[sink.graphite]\naddress = "127.0.0.1:{free_port()}"\n')
    metlog.send(metlog.statsd, ["logins:7|c"])
    until("it is in doubt", lambda: in_doubt(str(metlog.health())))
    status = status_of(metlog)
    assert status.returncode == 1 and "they are kept until carbon has read them" in status.stdout
    assert "resend" not in status.stdout


def test_a_carbon_that_was_only_frozen_ends_the_doubt(start_metlog):
    receiver = Receiver("frozen")
    metlog = start_metlog(command="listen", extra=f'{receiver.section}confirm_after = "100ms"\n')
    metlog.send(metlog.statsd, ["logins:7|c"])
    until("it is in doubt", lambda: in_doubt(str(metlog.health())))
    receiver.is_running.set()
    until("nothing is in doubt", lambda: not in_doubt(str(metlog.health())))
    metlog.stop()
    assert list(dict(receiver.logins).values()) == [7]


@pytest.mark.parametrize("habit", ["closes late", pytest.param("closes very late", marks=pytest.mark.full)])
def test_a_carbon_that_closes_late_gets_each_window_once(start_metlog, habit):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, 'confirm_after = "100ms"\n')
    receiver.habit = habit
    until("a batch is late", lambda: in_doubt(str(metlog.health().get("warnings"))), 60)
    metlog.send(metlog.statsd, ["logins:5|c"])
    at, _ = until("the window arrives", lambda: receiver.logins[1:], 60)[0]
    until("it is in doubt", lambda: at in in_doubt(str(metlog.health().get("warnings"))), 60)
    receiver.habit = "like carbon"
    metlog.send(metlog.statsd, ["logins:3|c"])
    until("the last window arrives", lambda: receiver.logins[2:], 60)
    assert [value for _, value in receiver.logins] == [7, 5, 3]


class PausingReceiver(Receiver):
    """Stops reading for two seconds after each 200 kB, as carbon's flow control does."""

    def read(self, connection, _):
        unpaused_bytes = 0
        with contextlib.suppress(OSError), connection, connection.makefile() as lines:
            for line in lines:
                path, value, at = line.split()
                if path == "stats.counters.logins.count" and float(value):
                    self.logins.append((int(at), float(value)))
                unpaused_bytes += len(line)
                if unpaused_bytes > 200_000:
                    unpaused_bytes = 0
                    time.sleep(2)


def test_a_slow_carbon_catches_up_without_repeats(start_metlog):
    receiver = PausingReceiver("like carbon")
    extra = f'{receiver.section}confirm_after = "100ms"\n'
    metlog = start_metlog(command="listen", extra=extra, statsd='idle_after = "1s"\n')
    until("carbon has confirmed", (metlog.folder / "data/graphite/receiver_closes").exists)
    for window in range(8):
        timers = [f"shop.api.route{window}.step{nth}:5|ms" for nth in range(300)]
        metlog.send(metlog.statsd, ["\n".join(timers[nth : nth + 30]) for nth in range(0, 300, 30)] + ["logins:1|c"])
        time.sleep(1)
    until("carbon has every window", lambda: sum(dict(receiver.logins).values()) == 8, 120)
    assert sum(value for _, value in receiver.logins) == 8


def test_a_stop_takes_no_receipt_from_a_proxy_that_gives_up(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, "")
    receiver.habit = "nginx without carbon"
    until("the proxy has given up", lambda: metlog.health()["problems"])
    metlog.send(metlog.statsd, ["logins:5|c"])
    metlog.process.terminate()
    assert metlog.process.wait(60) == 1
    receiver.habit = "like carbon"
    metlog.start()
    until("carbon has both windows", lambda: sum(dict(receiver.logins).values()) == 12)


def test_a_proxy_that_gives_up_a_second_after_the_write_confirms_nothing(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, "")
    receiver.habit = "HAProxy without carbon"
    until("the proxy has given up", lambda: in_doubt(str(metlog.health().get("warnings"))), 60)
    metlog.send(metlog.statsd, ["logins:5|c"])
    last = int(clock.now()) + 2
    until("the window is in doubt", lambda: last in in_doubt(str(metlog.health().get("warnings"))), 60)
    receiver.habit = "like carbon"
    assert sum(dict(receiver.logins).values()) == 7
    run_printed_commands(metlog, status_of(metlog).stdout)
    assert sum(dict(receiver.logins).values()) == 12


def test_a_repeat_is_reported_in_case_the_receiver_is_an_aggregator(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, 'confirm_after = "100ms"\n')
    assert "twice" not in status_of(metlog).stdout
    metlog.stop()
    # The next process waits before its first write, so that batch has the count.
    metlog.config.write_text(metlog.config.read_text().replace('"100ms"', '"4s"'))
    receiver.habit = "closes too late for a kill"
    metlog.start()
    metlog.send(metlog.statsd, ["logins:5|c"])
    at, _ = until("the window arrives", lambda: receiver.logins[1:], 60)[0]
    metlog.kill()
    receiver.habit = "like carbon"
    metlog.start()
    until("the window arrives again", lambda: receiver.logins[2:], 60)
    assert "An aggregator counts them twice" in status_of(metlog).stdout

    metlog.kill()
    metlog.config.write_text(metlog.config.read_text() + "running_totals = false\n")
    metlog.start()
    status = status_of(metlog).stdout
    assert at in in_doubt(status) and "--all-listeners --address CACHE_HOST:PORT" in status


def test_an_aggregator_gets_no_old_timestamp_and_no_old_backlog(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, 'confirm_after = "100ms"\nrunning_totals = false\n')
    long_ago = int(clock.now()) - 60
    metlog.send(metlog.statsd, [f"orders:2|c|T{long_ago}"])
    until("the count is given up", lambda: long_ago in given_up(str(metlog.health())))
    metlog.stop()
    receiver.habit = "nginx without carbon"
    metlog.config.write_text(metlog.config.read_text().replace('"100ms"', '"2s"'))
    metlog.start()
    metlog.send(metlog.statsd, ["logins:5|c"])
    last = int(clock.now()) + 2
    until("the window is too old", lambda: clock.now() > last + 5)
    receiver.habit = "like carbon"
    until("the backlog has left the queue", lambda: has_left_queue(metlog, last), 60)
    assert [value for _, value in receiver.logins] == [7]
    assert last in given_up(status_of(metlog).stdout)
