"""Receivers that close late or never, and proxies without carbon: no window is lost unseen."""

import contextlib
import re
import socket
import threading
import time

import pytest
from carbon_cache import in_doubt
from metlog_process import until
from reloading import command

# The seconds after which each proxy gives up.
PROXY_PATIENCE = {"nginx without carbon": 1, "HAProxy without carbon": 5, "a patient proxy": 8}
# The seconds that each slow carbon takes to close.
CLOSING_DELAY = {"closes late": 3, "closes very late": 15}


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
            threading.Thread(target=self.read, args=(connection, self.next_habit()), daemon=True).start()

    def next_habit(self):
        if self.habit == "every other server is dead":
            return ["HAProxy without carbon", "like carbon"][len(self.connections) % 2]
        return self.habit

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
    status = command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}")
    assert status.returncode == 0 and at in in_doubt(status.stdout)
    assert re.search(r"from (\S+) to (\S+) are in doubt.*`metlog resend --from \1 --to \2", status.stdout)
    metlog.send(metlog.statsd, ["logins:5|c"])
    metlog.stop()
    until("the second window arrives", lambda: len(receiver.logins) > 1)
    assert [value for _, value in receiver.logins] == [7, 5]
    assert len(receiver.connections) == 3, "the start-up check, the connection that was left open, and a lasting one"


def test_a_carbon_that_was_only_frozen_ends_the_doubt(start_metlog):
    receiver = Receiver("frozen")
    metlog = start_metlog(command="listen", extra=f'{receiver.section}confirm_after = "100ms"\n')
    metlog.send(metlog.statsd, ["logins:7|c"])
    until("it is in doubt", lambda: in_doubt(str(metlog.health())))
    receiver.is_running.set()
    until("nothing is in doubt", lambda: not in_doubt(str(metlog.health())))
    metlog.stop()
    assert list(dict(receiver.logins).values()) == [7]


def test_a_carbon_that_has_become_slow_gets_only_one_batch_again(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, 'confirm_after = "100ms"\n')
    receiver.habit = "closes late"
    until("a batch is late", lambda: "no confirmation within" in metlog.log())
    metlog.send(metlog.statsd, ["logins:5|c"])
    until("carbon confirms again", lambda: len(receiver.logins) > 1 and not metlog.health()["problems"], 60)
    metlog.send(metlog.statsd, ["logins:3|c"])
    until("the last window arrives", lambda: len(receiver.logins) > 2)
    assert [value for _, value in receiver.logins] == [7, 5, 3]


@pytest.mark.full
def test_a_carbon_that_is_later_than_any_batch_allows_is_confirmed_in_the_end(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, 'confirm_after = "100ms"\n')
    receiver.habit = "closes very late"
    metlog.send(metlog.statsd, ["logins:5|c"])
    at, _ = until("the window arrives", lambda: receiver.logins[1:], 60)[0]
    until("it is confirmed", lambda: list(metlog.folder.glob(f"data/graphite/read_*_{at}_{at}_*")), 180)


@pytest.mark.parametrize(("proxy", "confirm_after"), [("nginx", "4s"), ("HAProxy", "100ms")])
def test_a_stop_takes_no_receipt_from_a_proxy_that_gives_up(start_metlog, proxy, confirm_after):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, f'confirm_after = "{confirm_after}"\n')
    receiver.habit = f"{proxy} without carbon"
    until("the proxy has given up", lambda: metlog.health()["problems"])
    metlog.send(metlog.statsd, ["logins:5|c"])
    metlog.process.terminate()
    assert metlog.process.wait(60) == 1
    receiver.habit = "like carbon"
    metlog.start()
    until("carbon has both windows", lambda: sum(dict(receiver.logins).values()) == 12)


AGGREGATOR = 'confirm_after = "100ms"\nrunning_totals = false\n'


def test_a_start_during_an_outage_keeps_an_aggregators_backlog(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, AGGREGATOR)
    receiver.habit = "a patient proxy"
    until("the proxy has given up", lambda: metlog.health()["problems"])
    metlog.send(metlog.statsd, ["logins:5|c"])
    metlog.process.terminate()
    assert metlog.process.wait(60) == 1
    metlog.start()
    connections = len(receiver.connections)
    until("the new process has tried twice", lambda: len(receiver.connections) > connections + 1, 60)
    receiver.habit = "like carbon"
    until("the backlog arrives", lambda: receiver.logins[1:], 60)
    assert [value for _, value in receiver.logins] == [7, 5]


def test_a_balancer_with_a_dead_server_costs_an_aggregator_only_one_batch(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, AGGREGATOR)
    receiver.habit = "every other server is dead"
    until("a batch is in doubt", lambda: "--force" in str(metlog.health().get("warnings")))
    connections = len(receiver.connections)
    metlog.send(metlog.statsd, ["logins:5|c"])
    until("each server was tried twice", lambda: len(receiver.connections) > connections + 4, 90)
    receiver.habit = "like carbon"
    until("the backlog arrives", lambda: receiver.logins[1:], 60)
    assert [value for _, value in receiver.logins] == [7, 5]


def test_a_proxy_that_gives_up_a_second_after_the_write_confirms_nothing(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_confirmed(start_metlog, receiver, "")
    receiver.habit = "HAProxy without carbon"
    metlog.send(metlog.statsd, ["logins:5|c"])
    until("the proxy has given up", lambda: metlog.health()["problems"], 60)
    receiver.habit = "like carbon"
    until("carbon has both windows", lambda: sum(dict(receiver.logins).values()) == 12, 60)
