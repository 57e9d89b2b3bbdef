"""Servers that share their queries, on a mock of S3 that knows which server reads which object."""

import contextlib
import hashlib
import http.client
import json
import os
import re
import threading
import time
import urllib.request
from collections import Counter
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from http_stub import Request, Response
from metlog_process import all_stored, free_port, until
from random_sql import FIRST_TIME
from stub_store import RemoteMetlog, StubStore

FLEET_TOKEN = "the-token-of-this-test"
QUERY_TOKEN = "the-token-of-these-servers"
# Without caches, every scan shows in the store.
UNCACHED = "cache = false\nobject_cache = 0\n"
# No query ends for lack of time, so one that ends has another reason. A server may lag by a minute.
PATIENT = 'time_max = "10m"\nstore_wait = "5m"\n'
# A server may lag by 3 s.
HASTY = 'time_max = "30s"\nstore_wait = "5m"\n'
# Each token is also its name. `web` is a restricted reader.
ACCESS = "".join(
    f'[[access.tokens]]\nname = "{name}"\nsha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n{rights}\n'
    for name, rights in [("root", 'role = "admin"'), ("web", 'loggers = ["web"]')]
)


def over_hours(messages, hours):
    """The messages with new times. A listener stores an object for each of up to 64 hours."""
    times = (FIRST_TIME + timedelta(hours=at % hours, seconds=at // hours) for at in range(len(messages)))
    return [message | {"timestamp": at.isoformat()} for message, at in zip(messages, times, strict=True)]


def send_signal(processes, number):
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


class Hold:
    """Keeps the reads of some servers waiting until `release`, apart from the first `after`."""

    def __init__(self, names, after):
        self.names = names
        self.passes = threading.Semaphore(after)
        self.waiting = set()
        self.released = threading.Event()

    def wait(self, name):
        if name in self.names and not self.passes.acquire(blocking=False):
            self.waiting.add(name)
            self.released.wait()

    def release(self):
        self.released.set()


class Warehouse(StubStore):
    """A server's access key is its name. `reads` counts the requests for objects of `table`, by server."""

    def __init__(self):
        super().__init__("s3")
        self.table = "messages"
        self.reads = Counter()
        # The servers whose requests all fail, and those that may do anything but read messages.
        self.cut_off = set()
        self.denied = set()
        # The seconds that each read of messages takes, by server.
        self.delays = {}
        self.current_hold = None

    def dispatch(self, request: Request) -> Response:
        name = re.search(r"Credential=([^/]+)/", request.headers["Authorization"])[1]
        if name in self.cut_off:
            return 503, {}, b"ServiceUnavailable"
        if request.method == "GET" and re.search(rf"/warehouse/(merged/)?{self.table}/.*\.parquet$", request.path):
            with self.lock:
                self.reads[name] += 1
            if hold := self.current_hold:
                hold.wait(name)
            time.sleep(self.delays.get(name, 0))
            if name in self.denied:
                return 403, {}, b"AccessDenied"
        return super().dispatch(request)

    @contextlib.contextmanager
    def hold(self, names, after=0):
        hold = self.current_hold = Hold(names, after)
        try:
            yield hold
        finally:
            self.current_hold = None
            hold.release()


@dataclass
class Result:
    """A query's rows, or else its error. `partial` says why rows are missing."""

    rows: list | None = None
    partial: str | None = None
    error: str | None = None


@dataclass
class Work:
    """What has happened within a `with` statement, by server. Servers that did nothing are left out."""

    reads: Counter
    coordinated: Counter
    assisted: Counter


class Server(RemoteMetlog):
    def __init__(self, binary, directory, warehouse, name, **options):
        self.name = name
        directory.mkdir()
        # A read that the store holds back must not time out.
        store = warehouse.options() | {"access_key_id": name, "timeout": "10m"}
        super().__init__(binary, directory, warehouse.url, store, name=name, token="root", **options)

    def begin(self, sql, token="root", form="json"):
        """Sends a query. Closing the returned connection cancels the query."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http, timeout=600)
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        connection.request("POST", f"/api/sql?format={form}", json.dumps({"query": sql, "partial": True}), headers)
        return connection

    def ask(self, sql, token="root"):
        return result_of(self.begin(sql, token))

    def rows(self, sql, token="root"):
        """The rows of a result that is complete."""
        result = self.ask(sql, token)
        assert (result.error, result.partial) == (None, None), sql
        return result.rows

    def placement(self, sql, token="root"):
        """Where EXPLAIN says that the query runs, or an empty text."""
        return "".join(plan for kind, plan in self.rows(f"explain {sql}", token) if kind == "placement")

    def servers(self):
        """The status of each server, by name. Asking makes this server look for the others at once."""
        return {row["name"]: row for row in json.loads(self.get("/api/fleet/servers"))["servers"]}

    def whole_log(self):
        return (self.folder / "metlog.log").read_text()

    def wait_for(self, names):
        def is_ready():
            return {name for name, row in self.servers().items() if not row["problem"]} == set(names)

        until(f"{self.name} can use exactly the servers {list(names)}", is_ready, 60)


def result_of(connection):
    with contextlib.closing(connection):
        response = connection.getresponse()
        try:
            body = response.read()
        except http.client.IncompleteRead as error:
            return Result(error=f"the response breaks off: {error.partial[-1000:].splitlines()[-1].decode()}")
    if response.status != 200:
        return Result(error=f"{response.status} {body.decode()}")
    return Result([tuple(row.values()) for row in json.loads(body)], response.headers["metlog-partial"])


def comparable(sql, result):
    """Servers add up in different orders, and only a query with a limit is known to order its rows."""
    if result.error:
        return result.error
    rows = [tuple(round(it, 8) if isinstance(it, float) else it for it in row) for row in result.rows]
    return rows if re.search(r"limit \d+$", sql) else Counter(rows), result.partial


class Cluster(contextlib.ExitStack):
    """A warehouse, its `listener`, which runs queries alone, and `servers` by name. Use it in a `with` statement."""

    def __init__(self, binary: str, directory: Path):
        super().__init__()
        self.binary = binary
        self.directory = directory
        self.warehouse = self.enter_context(Warehouse())
        self.servers = {}
        self.intake = free_port()
        intake = f'http = "127.0.0.1:{self.intake}"\n'
        self.listener = self.start("listener", PATIENT + UNCACHED, command="up", roll="1h", listener=intake)

    def start(self, name, query, *, sections="", timeout="1m", binary=None, **options):
        """`query` has more lines of that section. By default, a busy machine makes no peer count as silent."""
        fleet = f'[fleet]\ntoken = "{FLEET_TOKEN}"\nnetworks = ["127.0.0.1"]\ntimeout = "{timeout}"\n'
        extra = f'{query}{ACCESS}[warehouse]\ncompactor = "none"\n{sections}{fleet}'
        server = Server(binary or self.binary, self.directory / name, self.warehouse, name, extra=extra, **options)
        return self.enter_context(server)

    def add_server(self, name, distribute_from=1, query=PATIENT + UNCACHED, token=QUERY_TOKEN, **options):
        """With `distribute_from=0`, the server reads no object for its own queries; `None` is the default size."""
        size = "" if distribute_from is None else f"distribute_from = {distribute_from}\n"
        secret = f'token = "{token}"\n' if token else ""
        self.servers[name] = self.start(name, f"distributed = true\n{secret}{size}{query}", command="serve", **options)
        return self.servers[name]

    def wait_until_joined(self):
        for server in self.servers.values():
            server.wait_for(self.servers)

    def send(self, messages):
        """Makes the messages hot rows."""
        for at in range(0, len(messages), 1000):
            body = "\n".join(map(json.dumps, messages[at : at + 1000])).encode()
            with urllib.request.urlopen(f"http://127.0.0.1:{self.intake}/api/messages", body) as response:
                assert not json.load(response)["rejected"]

    def store(self, messages):
        """Stores the messages, in one object for each hour."""
        self.send(messages)
        self.listener.stop()
        self.listener.start()
        all_stored(self.listener)

    def merge(self):
        code, output = self.listener.run("compact")
        assert code == 0, output
        assert any("merged-" in key for key in self.warehouse.keys("warehouse/")), output

    @contextlib.contextmanager
    def watch(self, observer):
        """Yields the `Work` that `observer` and the store see, which is known once the `with` statement ends."""

        def counts():
            rows = observer.servers()
            return [Counter({name: row[key] for name, row in rows.items()}) for key in ("coordinated", "assisted")]

        work = Work(Counter(), Counter(), Counter())
        coordinated, assisted = counts()
        reads = self.warehouse.reads.copy()
        yield work
        work.reads = self.warehouse.reads - reads
        work.coordinated, work.assisted = counts()
        work.coordinated -= coordinated
        work.assisted -= assisted
