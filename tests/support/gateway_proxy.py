"""Proxies in front of a gateway, through which a test loses, damages, delays and slows segments and their responses."""

import contextlib
import http.client
import http.server
import socket
import threading
import time


class Proxy:
    """Passes requests on to `port`. `fault` is called for each segment, and returns what happens to it.

    That is one of `FAULTS`, or None. If `answer` is a status and a body, every request gets that instead.
    """

    FAULTS = ("lose_request", "lose_response", "damage", "delay")

    def __init__(self, port):
        self.port, self.answer, self.fault = port, None, lambda: None
        # The path, headers and body of each segment, and of those that were delayed.
        self.segments, self.delayed = [], []
        proxy = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"] or 0))
                headers = {"Authorization": self.headers["Authorization"]}
                with contextlib.suppress(OSError, http.client.HTTPException):
                    if response := proxy.answer or proxy.handle(self.command, self.path, headers, body):
                        self.send_response(response[0])
                        self.send_header("Content-Length", str(len(response[1])))
                        self.end_headers()
                        self.wfile.write(response[1])

            def do_GET(self):
                self.do_POST()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def handle(self, method, path, headers, body):
        fault = None
        if path.endswith("/segment"):
            self.segments.append((path, headers, body))
            fault = self.fault()
        if fault == "delay":
            self.delayed.append((path, headers, body))
        if fault in ("lose_request", "delay"):
            return None
        if fault == "damage":
            middle = len(body) // 2
            body = body[:middle] + bytes(byte ^ 0xFF for byte in body[middle : middle + 4]) + body[middle + 4 :]
        response = request(self.port, path, headers, body, method)
        return None if fault == "lose_response" else response

    def close(self):
        self.server.shutdown()
        self.server.server_close()


class SlowLink:
    """Passes bytes on to `port` at `rate` bytes a second, and responses at once.

    The kernel buffers what the host sends, so the host sees no progress.
    """

    def __init__(self, port, rate):
        self.port, self.rate = port, rate
        self.server = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.server.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                host, gateway = self.server.accept()[0], socket.create_connection(("127.0.0.1", self.port))
                threading.Thread(target=self.carry, args=(host, gateway, self.rate), daemon=True).start()
                threading.Thread(target=self.carry, args=(gateway, host, 1 << 30), daemon=True).start()

    @staticmethod
    def carry(source, target, rate):
        with contextlib.suppress(OSError):
            while piece := source.recv(4096):
                target.sendall(piece)
                time.sleep(len(piece) / rate)
            target.shutdown(socket.SHUT_WR)

    def close(self):
        self.server.shutdown(socket.SHUT_RDWR)
        self.server.close()


def request(port, path, headers, body, method="POST"):
    """The status and body of the response."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()
