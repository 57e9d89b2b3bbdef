"""A TCP proxy on loopback that fails in the way that a test chooses."""

import contextlib
import socket
import struct
import threading
import time

from metlog_process import free_port

FAULTS = ["refuse", "close", "stall", "slow", "reset"]


class FaultyProxy:
    """Use it in a `with` statement. Without a fault, it passes everything on, including the end of one direction."""

    def __init__(self, target_port: int) -> None:
        self.target_port = target_port
        self.port = free_port()
        self.fault: str | None = None
        self.amount = 0.0
        self.clients: list[socket.socket] = []
        self.server: socket.socket | None = None
        self.set(None)

    def set(self, fault: str | None, amount: float = 0.0, *, restarts: bool = False) -> None:
        """`amount`, from 0 to 1, varies the fault. `restarts` ends all connections, and loses what they hold."""
        if restarts or fault in ("refuse", "close"):
            while self.clients:
                end(self.clients.pop())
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
            if self.fault == "close":
                # Like HAProxy without its server, it takes the data, tries for a while, and closes without a reset.
                time.sleep(self.amount)
                while client.recv(1 << 20, socket.MSG_DONTWAIT):
                    pass
                return
            with socket.create_connection(("127.0.0.1", self.target_port)) as target:
                has_failed = threading.Event()
                responses = threading.Thread(target=respond, args=(target, client, has_failed), daemon=True)
                responses.start()
                try:
                    self.forward(client, target)
                except OSError:
                    has_failed.set()
                    end(target)
                responses.join()

    def forward(self, client: socket.socket, target: socket.socket) -> None:
        passed = 0
        while True:
            data = client.recv(512 if self.fault else 1 << 16)
            while self.fault == "stall" and client in self.clients:
                time.sleep(0.02)
            if self.fault == "slow":
                time.sleep(self.amount / 5)
            if client not in self.clients or (self.fault == "reset" and passed > self.amount * 3000):
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                raise ConnectionResetError
            if not data:
                target.shutdown(socket.SHUT_WR)
                return
            target.sendall(data)
            passed += len(data)

    def __enter__(self) -> "FaultyProxy":
        return self

    def __exit__(self, *_: object) -> None:
        self.set("refuse")


def respond(target: socket.socket, client: socket.socket, has_failed: threading.Event) -> None:
    with contextlib.suppress(OSError):
        while data := target.recv(1 << 16):
            client.sendall(data)
    if not has_failed.is_set():
        end(client)


def end(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
