"""A UDP socket in place of a listener, for tests of client processes."""

import contextlib
import os
import pathlib
import socket
import threading

from reader import read

HERE = pathlib.Path(__file__).resolve().parent


class Inbox(contextlib.AbstractContextManager):
    """Collects messages and spans on a thread, so that the socket's buffer does not overflow."""

    def __init__(self):
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)
        self._socket.bind(("127.0.0.1", 0))
        self.port = self._socket.getsockname()[1]
        #: For a process that calls ``metlog.init``.
        self.environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join([str(HERE.parent / "src"), str(HERE / "apps")]),
            "METLOG_DESTINATION": f"127.0.0.1:{self.port}",
            "METLOG_STATSD": "false",
        }
        self.headers, self._items = [], []
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._receive)
        self._thread.start()

    def _receive(self):
        while datagram := self._socket.recv(65_536):
            header, items = read(datagram)
            with self._changed:
                self.headers.append(header)
                self._items += items
                self._changed.notify_all()

    def wait_until(self, condition):
        with self._changed:
            assert self._changed.wait_for(condition, 30), f"only {len(self._items)} items arrived"

    def wait_for(self, count):
        """Returns the messages and spans once there are at least ``count``."""
        self.wait_until(lambda: len(self._items) >= count)
        return list(self._items)

    def __exit__(self, *_):
        self._socket.sendto(b"", ("127.0.0.1", self.port))
        self._thread.join()
        self._socket.close()
