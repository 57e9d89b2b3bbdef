"""Sockets that a service manager holds: a restart loses nothing, and each drop by the kernel is counted once."""

import contextlib
import fcntl
import json
import os
import shutil
import socket
import subprocess
from pathlib import Path
from socket import AF_INET, AF_UNIX, SOCK_DGRAM, SOCK_STREAM

import clock
import pytest
import requests
from metlog_process import Metlog, command_line, free_port, until
from reloading import sending

UNITS = Path(__file__).parents[2] / "docker/debian"


def message(payload):
    return json.dumps({"type": "t", "logger": "shop", "payload": payload})


def hold(kind, address, shared=False, buffer=1 << 20):
    """A socket with the options that systemd sets."""
    held = socket.socket(AF_UNIX if isinstance(address, str) else AF_INET, kind)
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    held.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer)
    if shared:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    held.setblocking(False)
    held.bind(address)
    if kind == SOCK_STREAM:
        held.listen(1024)
    return held


class Activated(Metlog):
    """Each of its processes gets the sockets that `make` returns."""

    def __init__(self, binary, folder, make, **options):
        self.make, self.held = make, []
        super().__init__(binary, folder, command="listen", flush="200ms", **options)

    def start(self):
        self.held = self.held or self.make(self)

        def renumber():
            for number, spare in enumerate([fcntl.fcntl(it, fcntl.F_DUPFD_CLOEXEC, 100) for it in self.held], 3):
                os.dup2(spare, number)

        activate = ["sh", "-c", f'LISTEN_PID=$$ LISTEN_FDS={len(self.held)} exec "$@"', "-"]
        with open(self.folder / "metlog.log", "ab") as log:
            command = [*activate, *command_line(self.binary, "listen", self.config)]
            self.process = subprocess.Popen(command, stdout=log, stderr=log, preexec_fn=renumber, close_fds=False)
        until("it responds", self.responds, 60)

    def responds(self):
        assert self.process.poll() is None, self.log()
        with contextlib.suppress(OSError):
            return self.health()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        for held in self.held:
            held.close()


def stored(binary, metlog, sql):
    command = [binary, "query", "--format", "csv", "--warehouse", metlog.folder / "warehouse", sql]
    return subprocess.check_output(command, text=True).splitlines()[1:]


@pytest.mark.parametrize("program", ["metlog", "metlog-agent"])
def test_a_restart_under_load_loses_nothing(binary, tmp_path, program):
    web, lines, otlp = (("127.0.0.1", free_port()) for _ in range(3))
    path, stream = str(tmp_path / "metlog.sock"), str(tmp_path / "statsd.sock")
    listener = f'workers = 2\nhttp = "127.0.0.1:{web[1]}"\nstatsd_tcp = "127.0.0.1:{lines[1]}"\n'
    listener += f'otlp_http = "127.0.0.1:{otlp[1]}"\nmetlog_unix = "{path}"\nstatsd_unix_stream = "{stream}"\n'

    def make(metlog):
        udp = [hold(SOCK_DGRAM, ("127.0.0.1", port), True) for port in [metlog.statsd, metlog.metlog] * 2]
        streams = [hold(SOCK_STREAM, address) for address in (web, lines, otlp, stream, ("127.0.0.1", metlog.http))]
        return [*streams, hold(SOCK_DGRAM, path), *udp]

    def over(kind, address, text):
        with socket.socket(AF_UNIX if isinstance(address, str) else AF_INET, kind) as sender:
            sender.connect(address)
            sender.sendall(text.encode())

    def count(_):
        over(SOCK_DGRAM, ("127.0.0.1", metlog.statsd), "udp:1|c")
        over(SOCK_STREAM, lines, "tcp:1|c\n")
        over(SOCK_STREAM, stream, "unix:1|c\n")

    with Activated(Path(binary).with_name(program), tmp_path, make, listener=listener) as metlog:
        # Each datagram has another source port, so both sockets of an address get some.
        with (
            sending(lambda n: over(SOCK_DGRAM, ("127.0.0.1", metlog.metlog), message(f"udp {n}")), 0.05) as udp,
            sending(lambda n: over(SOCK_DGRAM, path, message(f"unix {n}")), 0.05) as unix,
            sending(count, 0.1) as counted,
        ):
            for turn in range(2):
                metlog.stop()
                with socket.create_connection(web, timeout=60) as waiting:
                    body = message(f"http {turn}")
                    waiting.sendall(
                        f"POST /api/messages HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
                    )
                    least = len(udp) + 10
                    until("datagrams wait", lambda least=least: len(udp) > least)
                    metlog.start()
                    assert b" 200 " in waiting.recv(1024)
        requests.post(f"http://127.0.0.1:{otlp[1]}/v1/logs", json={}, timeout=60).raise_for_status()
        total = len(udp) + len(unix) + 3 * len(counted) + 2
        until("all arrive", lambda: metlog.ledger()["received"] == total, 60)
        assert metlog.ledger()["dropped_by_kernel"] == 0 and "systemd" not in metlog.log()
        metlog.stop()
    expected = [*(f"udp {n}" for n in udp), *(f"unix {n}" for n in unix), "http 0", "http 1"]
    assert stored(binary, metlog, "select payload from messages order by 1") == sorted(expected)
    sums = stored(binary, metlog, "select cast(sum(sum) as int) from metrics group by name")
    assert sums == [str(len(counted))] * 3


def test_each_drop_is_counted_by_one_process(agent_binary, tmp_path):
    def make(metlog):
        return [hold(SOCK_DGRAM, ("127.0.0.1", metlog.metlog), True, 4096) for _ in range(2)]

    with Activated(agent_binary, tmp_path, make, listener='workers = 2\nreceive_buffer = "4KiB"\n') as metlog:
        received = dropped = 0
        for sent, end in [(400, metlog.stop), (0, metlog.stop), (200, metlog.stop), (0, metlog.kill)]:
            end()
            for _ in range(sent):
                metlog.send(metlog.metlog, [message("a")])
            metlog.start()

            def counts(received=received, dropped=dropped):
                ledger = metlog.ledger()
                return ledger["received"] - received, ledger["dropped_by_kernel"] - dropped

            until(f"{sent} are accounted for", lambda sent=sent: sum(counts()) == sent)
            # This one comes with the kernel's counter, which must add nothing.
            metlog.send(metlog.metlog, [message("b")])
            until("one more arrives", lambda sent=sent: sum(counts()) >= sent + 1)
            assert sum(counts()) == sent + 1 and (counts()[1] > 0) == (sent > 0)
            received += counts()[0]
            dropped += counts()[1]
            until("it is stored", lambda: metlog.ledger()["held"] == 0, 60)


def test_sockets_that_differ_from_the_configuration(agent_binary, tmp_path):
    """The packages hold the default addresses, whatever the file says."""
    other = ("127.0.0.1", free_port(SOCK_DGRAM))

    def make(metlog):
        return [hold(SOCK_DGRAM, ("127.0.0.1", metlog.metlog)), hold(SOCK_DGRAM, other)]

    with (
        Activated(agent_binary, tmp_path, make, bind="0.0.0.0") as metlog,
        socket.socket(AF_INET, SOCK_DGRAM) as sender,
    ):
        for host in ("127.0.0.1", "127.0.0.2"):
            sender.sendto(message(host).encode(), (host, metlog.metlog))
        until("both arrive", lambda: metlog.ledger()["received"] == 2)
        assert any(f"UDP 127.0.0.1:{other[1]}, which is not in" in text for text in metlog.health()["warnings"])


def test_systemd_starts_it_with_the_first_datagram(start_metlog, agent_binary):
    metlog = start_metlog(command="listen")
    metlog.stop()
    command = ["systemd-socket-activate", "--datagram", "-l", f"127.0.0.1:{metlog.metlog}"]
    command += [f"--setenv={name}" for name in clock.variables()]
    metlog.process = subprocess.Popen([*command, agent_binary, "--config", metlog.config], stderr=subprocess.PIPE)
    assert metlog.process.stderr.readline().startswith(b"Listening on")
    metlog.send(metlog.metlog, [message("first")])

    def received():
        with contextlib.suppress(OSError):
            return metlog.ledger()["received"]

    assert until("it starts", received, 60) == 1


@pytest.mark.parametrize("program", ["metlog", "metlog-agent"])
def test_systemd_accepts_the_units(binary, tmp_path, program):
    shutil.copy(UNITS / f"{program}.socket", tmp_path)
    service = (UNITS / f"{program}.service").read_text().replace("/usr/bin", str(Path(binary).parent))
    (tmp_path / f"{program}.service").write_text(service)
    units = [tmp_path / f"{program}.{kind}" for kind in ("service", "socket")]
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *units], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0 and program not in done.stderr, done.stderr
