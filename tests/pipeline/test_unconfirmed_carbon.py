"""Receivers that do not confirm as carbon does get each window once, and `status` says that nobody can know it."""

import contextlib
import socket
import threading
import time

import pytest
from carbon_cache import in_doubt
from metlog_process import until
from reloading import command

HABITS = ["accepts once", "one at a time", "closes further ones", "never closes", "idle timeout"]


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
            if self.habit == "accepts once":
                self.server.close()
                self.read(connection)
                return
            if self.habit == "one at a time":
                self.read(connection)
            elif self.habit == "closes further ones" and len(self.connections) > 1:
                connection.close()
            else:
                threading.Thread(target=self.read, args=(connection,), daemon=True).start()

    def read(self, connection):
        self.is_running.wait()
        if self.habit == "proxy without carbon":
            # It answers the end of a connection by itself, and gives up on the others after a second.
            end = time.monotonic() + 1
            with contextlib.suppress(OSError), connection:
                while (left := end - time.monotonic()) > 0:
                    connection.settimeout(left)
                    if not connection.recv(1 << 16):
                        break
            return
        connection.settimeout(4 if self.habit == "idle timeout" else None)
        with contextlib.suppress(OSError), connection.makefile() as lines:
            for path, value, at in (line.split() for line in lines if line.endswith("\n")):
                if path == "stats.counters.logins.count" and float(value):
                    self.logins.append((int(at), float(value)))
        if self.habit != "never closes":
            connection.close()


@pytest.mark.parametrize("habit", HABITS)
def test_each_window_arrives_once_and_a_stop_ends(start_metlog, habit):
    receiver = Receiver(habit)
    confirm_after = "1m" if habit == "idle timeout" else "100ms"
    metlog = start_metlog(command="listen", extra=f'{receiver.section}confirm_after = "{confirm_after}"\n')
    if habit == "idle timeout":
        until("the first connection has timed out", lambda: "was closed before" in metlog.log())
    metlog.send(metlog.statsd, ["logins:7|c"])
    [(at, _)] = until("the window arrives", lambda: receiver.logins)
    until(
        "it is in doubt", lambda: at in in_doubt(str((now := metlog.health()).get("warnings"))) and not now["problems"]
    )
    status = command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}")
    assert status.returncode == 0 and at in in_doubt(status.stdout)
    metlog.send(metlog.statsd, ["logins:5|c"])
    metlog.stop()
    until("the second window arrives", lambda: len(receiver.logins) > 1)
    assert [value for _, value in receiver.logins] == [7, 5]


def test_a_carbon_that_was_only_frozen_ends_the_doubt_and_gets_nothing_twice(start_metlog):
    receiver = Receiver("frozen")
    metlog = start_metlog(command="listen", extra=f'{receiver.section}confirm_after = "100ms"\n')
    metlog.send(metlog.statsd, ["logins:7|c"])
    until("it is in doubt", lambda: in_doubt(str(metlog.health())))
    receiver.is_running.set()
    until("nothing is in doubt", lambda: not in_doubt(str(metlog.health())))
    metlog.stop()
    assert [value for _, value in receiver.logins] == [7]


def test_a_stop_takes_no_receipt_from_a_proxy_that_is_about_to_give_up(start_metlog):
    receiver = Receiver("like carbon")
    metlog = start_metlog(command="listen", extra=receiver.section, listener='stop_timeout = "5s"\n')
    metlog.send(metlog.statsd, ["logins:7|c"])
    until("a window is confirmed", lambda: list(metlog.folder.glob("data/graphite/read_*")))
    receiver.habit = "proxy without carbon"
    for connection in list(receiver.connections):
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)
    metlog.send(metlog.statsd, ["logins:5|c"])
    metlog.process.terminate()
    assert metlog.process.wait(60) == 1
    receiver.habit = "like carbon"
    metlog.start()
    until("carbon has both windows", lambda: sum(dict(receiver.logins).values()) == 12)
