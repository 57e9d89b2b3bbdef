"""A TCP proxy or balancer on loopback that fails in the way that a test chooses."""

import contextlib
import itertools
import socket
import struct
import threading
import time

from metlog_process import free_port

FAULTS = ["refuse", "close", "stall", "slow", "reset"]
# With Debian's settings, HAProxy tries to reach a silent host for this long. The fault "silent" does the same.
SILENT_SECONDS = 20
# The fault "late" passes everything on, but delays the close by up to this time.
LATE_SECONDS = 4


class FaultyProxy:
    """Use it in a `with` statement. Connections take turns among the targets.

    Without a fault, the proxy passes everything on, including the end of one direction and a reset.
    """

    def __init__(self, *target_ports: int) -> None:
        self.target_ports = itertools.cycle(target_ports)
        self.port = free_port()
        self.fault: str | None = None
        self.amount = 0.0
        self.clients: list[socket.socket] = []
        self.server: socket.socket | None = None
        self.set(None)

    def set(self, fault: str | None, amount: float = 0.0, *, restarts: bool = False) -> None:
        """`amount`, from 0 to 1, varies the fault. `restarts` resets all connections, and loses what they hold."""
        if restarts or fault in ("refuse", "close"):
            while self.clients:
                # This only wakes the connection's thread, which then resets the connection.
                with contextlib.suppress(OSError):
                    self.clients.pop().shutdown(socket.SHUT_RD)
        self.fault = fault
        self.amount = amount
        if fault == "refuse" and self.server:
            end(self.server)
            self.server = None
        elif fault != "refuse" and not self.server:
            self.server = socket.create_server(("127.0.0.1", self.port))
            threading.Thread(target=self.accept, args=(self.server,), daemon=True).start()

    def accept(self, server: socket.socket) -> None:
        with contextlib.suppress(OSError), server:
            while True:
                client, _ = server.accept()
                self.clients.append(client)
                threading.Thread(target=self.serve, args=(client,), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client:
            if self.fault in ("close", "silent"):
                self.swallow(client, self.amount if self.fault == "close" else SILENT_SECONDS)
                return
            with socket.create_connection(("127.0.0.1", next(self.target_ports))) as target:
                has_failed = threading.Event()
                responses = threading.Thread(target=respond, args=(target, client, has_failed), daemon=True)
                responses.start()
                try:
                    self.forward(client, target)
                except OSError:
                    has_failed.set()
                    end(target)
                responses.join()
                if has_failed.is_set():
                    reset_on_close(client)

    def swallow(self, client: socket.socket, seconds: float) -> None:
        """Like HAProxy without its server: takes the data, tries for a while, and closes without a reset."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            if client not in self.clients:
                reset_on_close(client)
                return
            time.sleep(0.01)
        while client.recv(1 << 20, socket.MSG_DONTWAIT):
            pass

    def forward(self, client: socket.socket, target: socket.socket) -> None:
        passed = 0
        while True:
            data = client.recv(512 if self.fault else 1 << 16)
            while self.fault == "stall" and client in self.clients:
                time.sleep(0.02)
            if self.fault == "slow":
                time.sleep(self.amount / 5)
            if client not in self.clients or (self.fault == "reset" and passed > self.amount * 3000):
                raise ConnectionResetError
            if not data:
                time.sleep(self.amount * LATE_SECONDS if self.fault == "late" else 0)
                target.shutdown(socket.SHUT_WR)
                return
            target.sendall(data)
            passed += len(data)

    def __enter__(self) -> "FaultyProxy":
        return self

    def __exit__(self, *_: object) -> None:
        self.set("refuse")


def respond(target: socket.socket, client: socket.socket, has_failed: threading.Event) -> None:
    try:
        while data := target.recv(1 << 16):
            client.sendall(data)
    except OSError:
        has_failed.set()
    with contextlib.suppress(OSError):
        client.shutdown(socket.SHUT_RD if has_failed.is_set() else socket.SHUT_RDWR)


def reset_on_close(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def end(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
