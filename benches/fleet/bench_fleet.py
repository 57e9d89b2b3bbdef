"""Real listeners and one `metlog serve`: how soon a message is in a result, and what the fleet adds to a query.

python3 bench_fleet.py BINARY [--listeners N] [--probes N] [--per-second N]
"""

import argparse
import contextlib
import http.client
import json
import os
import pathlib
import socket
import statistics
import tempfile
import threading
import time
from collections.abc import Callable

from metlog_process import Metlog
from wire import wire_datagram

# Messages in a datagram, as the client packs them.
PACKED = 10
RECENT = "timestamp > now() - interval '1 minute'"
QUERIES = {
    "count of one type": f"select count(*) as n from messages where type = 'probe' and {RECENT}",
    "count by host": f"select hostname, count(*) as n from messages where {RECENT} group by hostname",
    "newest 100": "select * from messages order by timestamp desc limit 100",
}


class Client:
    """One connection for all queries. A partial result is an error."""

    def __init__(self, server: Metlog) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", server.http)

    def query(self, sql: str) -> list[dict[str, object]]:
        body = json.dumps({"query": sql, "strict": True})
        self.connection.request("POST", "/api/sql", body, {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        rows: list[dict[str, object]] = json.load(response)
        assert response.status == 200, rows
        return rows


def load(listeners: list[Metlog], per_second: int, ended: threading.Event) -> None:
    """Sends this many messages a second to each listener."""
    messages: list[tuple[str, list[str], str, dict[str, str]]] = [("load", ["a", "b"], "x" * 60, {})] * PACKED
    began, sequence = time.monotonic(), 0
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        while per_second and not ended.wait(max(0, began + sequence * PACKED / per_second - time.monotonic())):
            for number, listener in enumerate(listeners):
                datagram = wire_datagram(7, sequence, int(time.time() * 1e6), 1, f"host{number}", "load", messages)
                sender.sendto(datagram, ("127.0.0.1", listener.metlog))
            sequence += 1


def milliseconds(work: Callable[..., object], *arguments: object) -> float:
    began = time.perf_counter()
    work(*arguments)
    return (time.perf_counter() - began) * 1000


def probe(listener: Metlog, client: Client, number: int) -> None:
    listener.send(listener.metlog, [json.dumps({"type": "probe", "payload": str(number)})])
    while (rows := client.query(f"{QUERIES['count of one type']} and payload = '{number}'")) == [{"n": 0}]:
        pass
    assert rows == [{"n": 1}], rows


def report(what: str, times: list[float]) -> None:
    p99 = statistics.quantiles(times, n=100, method="inclusive")[98]
    print(f"| {what} | {statistics.median(times):.1f} | {p99:.1f} |", flush=True)


def measure(listeners: list[Metlog], fleet: Client, alone: Client, probes: int) -> None:
    """`alone` is a server without the fleet: it reads the same objects, but no unstored rows."""
    for client in (fleet, alone):
        client.query(QUERIES["count by host"])
    print("| | p50 ms | p99 ms |\n|---|---|---|")
    report("from send to result", [milliseconds(probe, listeners[n % len(listeners)], fleet, n) for n in range(probes)])
    for name, sql in QUERIES.items():
        pairs = [(milliseconds(fleet.query, sql), milliseconds(alone.query, sql)) for _ in range(max(2, probes // 4))]
        report(f"{name}: stored rows only", [without for _, without in pairs])
        report(f"{name}: added by the fleet", [with_fleet - without for with_fleet, without in pairs])


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--listeners", type=int, default=20)
    parser.add_argument("--probes", type=int, default=400)
    parser.add_argument("--per-second", type=int, default=100, help="messages to each listener")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:

        def start(host: str, command: str, extra: str = "") -> Metlog:
            folder, warehouse = pathlib.Path(name, host), pathlib.Path(name, "warehouse")
            folder.mkdir()
            process = Metlog(options.binary, folder, extra, roll="10s", name=host, command=command, warehouse=warehouse)
            stack.callback(process.kill)
            return process

        listeners = [start(f"host{number}", "listen") for number in range(options.listeners)]
        fleet, alone = Client(start("fleet", "serve")), Client(start("alone", "serve", "[fleet]\nenabled = false\n"))
        ended = threading.Event()
        threading.Thread(target=load, args=(listeners, options.per_second, ended), daemon=True).start()
        stack.callback(ended.set)
        print(f"{options.listeners} listeners, each with {options.per_second} messages a second, stored every 10 s")
        measure(listeners, fleet, alone, options.probes)


main()
