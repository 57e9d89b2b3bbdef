#!/usr/bin/env python3
"""Reading traces among 10 million spans: a million traces of ten spans, sent over OTLP/HTTP and spread over 24 hours.

    python3 bench_traces.py --binary target/release/metlog [--traces N] [--turns N] [--folder FOLDER] [--split] [--only WORD]

A folder that was filled before is used again. With `--split`, half of the services report 500,000 spans late, so nine
traces in ten lie in two segments. Each request is made for other traces, services and users in every turn, and every
response is checked. The first turn is shown apart from the others.
"""
import argparse, contextlib, http.client, json, pathlib, random, statistics, sys, tempfile, threading, time, urllib.parse

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))
from metlog_process import Metlog, free_port
from otlp_bench import cpu, field, varint

TREE = 10  # spans of a trace
TRACES_A_BATCH = 50
SERVICES = [f"service-{n:02}" for n in range(20)]
OPERATIONS = [f"GET /api/v1/resource-{n:02}" for n in range(10)]
DAY = 24 * 3600 * 1_000_000_000
USERS = 1_000_000
LATE_BATCHES = 1_000
LONG_TRACE, LONG_SPANS = b"\x0a" * 16, 100_000
HEADER = "| request | goal, ms | first, ms | median, ms | slowest, ms |\n|---|---|---|---|---|"


def text(number, key, value):
    """An attribute: field `number`, its key and a text, or bytes in the place of one."""
    return field(number, field(1, key.encode()) + field(2, field(1, value if isinstance(value, bytes) else value.encode())))


class Template:
    """A request of `TRACES_A_BATCH` traces, with places for what differs: ids, times, the user's number.

    Span k of a trace is of service (trace + k), a child of span (k - 1) // 2. Marks are looked for once."""

    def __init__(self):
        import numpy
        self.numpy = numpy
        by_service = {}
        for trace in range(TRACES_A_BATCH):
            for k in range(TREE):
                by_service.setdefault((trace + k) % len(SERVICES), []).append((trace, k))
        self.order = [place for service in sorted(by_service) for place in by_service[service]]
        resources = b""
        for service, places in sorted(by_service.items()):
            if service == len(SERVICES) // 2:
                self.half = len(resources)
            resource = field(1, text(1, "service.name", SERVICES[service]) + text(1, "host.name", f"host-{service}"))
            spans = b"".join(field(2, self.span(*place)) for place in places)
            resources += field(1, resource + field(2, field(1, field(1, b"bench")) + spans))
        self.bytes = numpy.frombuffer(resources, dtype=numpy.uint8)
        found = lambda mark: numpy.array([n for n in range(len(resources)) if resources.startswith(mark, n)])
        self.at = {mark: found(mark * size)[:, None] + numpy.arange(size)
                   for mark, size in ((b"\xf1", 16), (b"\xf2", 8), (b"\xf3", 8), (b"\xf4", 8), (b"\xf5", 8), (b"\xf6", 7))}
        assert {len(places) for mark, places in self.at.items() if mark != b"\xf3"} == {len(self.order)}

    def span(self, trace, k):
        service, status = (trace + k) % len(SERVICES), 500 if (trace * TREE + k) % 97 == 0 else 200
        parent = field(4, b"\xf3" * 8) if k else b""
        times = varint(7 << 3 | 1) + b"\xf4" * 8 + varint(8 << 3 | 1) + b"\xf5" * 8
        operation = OPERATIONS[(trace * 3 + k) % len(OPERATIONS)]
        return (field(1, b"\xf1" * 16) + field(2, b"\xf2" * 8) + parent + field(5, operation.encode()) + varint(6 << 3) + (b"\x02" if k % 2 == 0 else b"\x03") + times
                + text(9, "http.request.method", "GET") + text(9, "http.route", operation[4:]) + text(9, "http.response.status_code", str(status))
                + text(9, "server.address", f"shop-{service % 4}.example.org") + text(9, "url.scheme", "https")
                + text(9, "enduser.id", b"\xf6" * 7)
                + (field(15, b"\x18\x02") if status == 500 else b""))

    def filled(self, random, begin):
        """A request whose traces begin at `begin` ns, and the id and user of its first trace."""
        numpy = self.numpy
        out = self.bytes.copy()
        trace_ids = random.integers(0, 256, (TRACES_A_BATCH, 16), dtype=numpy.uint8)
        span_ids = random.integers(1, 256, (TRACES_A_BATCH, TREE, 8), dtype=numpy.uint8)
        users = random.integers(0, USERS, TRACES_A_BATCH)
        starts = begin + random.integers(0, 1_000_000_000, TRACES_A_BATCH)
        takes = random.integers(1_000_000, 400_000_000, TRACES_A_BATCH)
        trace, k = numpy.array(self.order).T
        start = starts[trace] + k * 10_000
        digits = numpy.array([list(b"u%06d" % user) for user in users], dtype=numpy.uint8)
        as_bytes = lambda values: values.astype("<u8").view(numpy.uint8).reshape(-1, 8)
        out[self.at[b"\xf1"]] = trace_ids[trace]
        out[self.at[b"\xf2"]] = span_ids[trace, k]
        out[self.at[b"\xf3"]] = span_ids[trace, (k - 1) // 2][k > 0]
        out[self.at[b"\xf4"]] = as_bytes(start)
        out[self.at[b"\xf5"]] = as_bytes(start + takes[trace] // (k + 1))
        out[self.at[b"\xf6"]] = digits[trace]
        return out.tobytes(), (trace_ids[0].tobytes().hex(), "u%06d" % users[0])


def post(connection, body):
    while True:
        connection.request("POST", "/v1/traces", body, {"Content-Type": "application/x-protobuf"})
        response = connection.getresponse()
        response.read()
        if response.status == 200:
            return
        assert response.status in (429, 503), response.status
        time.sleep(0.2)


def long_trace(begin):
    """The requests of one trace of `LONG_SPANS` spans from 100 hosts; a span has four children."""
    ids, times = [random.randbytes(8) for _ in range(LONG_SPANS)], [(begin, 60_000_000_000)]
    for n in range(1, LONG_SPANS):
        start, takes = times[(n - 1) // 4]
        times.append((start + takes // 5 * ((n - 1) % 4), takes // 3))

    def span(n):
        (start, takes), operation = times[n], OPERATIONS[n % len(OPERATIONS)]
        return field(2, field(1, LONG_TRACE) + field(2, ids[n]) + (field(4, ids[(n - 1) // 4]) if n else b"") + field(5, operation.encode())
                     + b"\x39" + start.to_bytes(8, "little") + b"\x41" + (start + takes).to_bytes(8, "little")
                     + b"".join(text(9, f"key.{k}", f"value-{n % 7 ** k}") for k in range(6)))

    for host in range(100):
        resource = field(1, text(1, "service.name", SERVICES[host % len(SERVICES)]) + text(1, "host.name", f"host-{host}"))
        yield field(1, resource + field(2, b"".join(map(span, range(host, LONG_SPANS, 100)))))


def fill(metlog, port, traces, now, late):
    """Sends all, oldest first, half of each batch `late` batches later; returns the ids and users of some."""
    import numpy
    template, batches = Template(), traces // TRACES_A_BATCH
    known, at, lock = [], iter(range(batches + late)), threading.Lock()
    batch = lambda nth: template.filled(numpy.random.default_rng(nth), now - DAY + nth * (DAY // batches)) if 0 <= nth < batches else (b"", None)

    def run():
        connection = http.client.HTTPConnection("127.0.0.1", port)
        while (nth := take()) is not None:
            body, first = batch(nth)
            if first and nth % 100 == 0:
                known.append(first)
            post(connection, body[:template.half] + batch(nth - late)[0][template.half:] if late else body)

    def take():
        with lock:
            return next(at, None)

    for body in long_trace(now - 3 * DAY):
        post(http.client.HTTPConnection("127.0.0.1", port), body)
    threads = [threading.Thread(target=run) for _ in range(3)]
    [thread.start() for thread in threads]
    [thread.join() for thread in threads]
    while (ledger := metlog.ledger())["held"] > 0:
        time.sleep(0.5)
    assert ledger["stored"] == batches * TRACES_A_BATCH * TREE + LONG_SPANS, ledger
    return known


def requests(now, known, traces):
    """Name, goal in ms, and a function that gives the path of turn n and a check of its response."""
    trace, user = (lambda n, part=part: known[n * 37 % len(known)][part] for part in range(2))
    data = lambda is_right: lambda body: is_right(json.loads(body)["data"])

    def search(least, begin=now - DAY, nanos=DAY, **parameters):
        query = urllib.parse.urlencode({**parameters, "start": begin // 1_000, "end": (begin + nanos) // 1_000, "limit": 20})
        return f"/api/traces?{query}", data(lambda found: least <= len(found) <= 20 and all(len(one["spans"]) == TREE for one in found))

    def dependencies(n):
        """Two turns in three begin a little into the day, and so cut through an object."""
        expected = traces * (100 - n % 3) // 100 * (TREE - 1)
        path = f"/api/dependencies?endTs={(now + n % 3 * DAY // 100) // 1_000_000 - n}&lookback=86400000"
        return path, data(lambda found: sum(edge["callCount"] for edge in found) == expected)

    return [
        ("a trace by its id", 30, lambda n: (f"/api/traces/{trace(n)}", data(lambda found: len(found[0]["spans"]) == TREE))),
        ("newest 20 traces of a service and operation, one hour", 50,
         lambda n: search(20, now - DAY + n % 23 * (DAY // 24), DAY // 24, service=SERVICES[n % 20], operation=OPERATIONS[n % 10])),
        ("a rare attribute alone (one user), 24 hours", 500, lambda n: search(1, filter=f"attributes.enduser.id={user(n)}")),
        ("a frequent attribute alone (1 % of spans), 24 hours", 500, lambda n: search(20, now - DAY - n, filter="attributes.http.response.status_code=500")),
        ("dependencies, 24 hours", 1_000, dependencies),
        ("the page of a trace of 100,000 spans", 1_000,
         lambda n: (f"/traces/{LONG_TRACE.hex()}?at={n % 100 * 1_000}", lambda page: b"100,000 spans" in page and page.count(b'class="detail"') == 200)),
        ("a service and a rare Jaeger tag, 24 hours", "", lambda n: search(1, service=SERVICES[n % TREE], tag=f"enduser.id:{user(n)}")),
        ("longest 20 traces of a service, 24 hours", "", lambda n: search(20, service=SERVICES[n % 20], sort="longest")),
    ]


def measure(metlog, name, goal, turns, request):
    """Prints a row of the table that begins with `HEADER`."""
    taken = []
    for n in range(turns + 1):
        path, is_right = request(n)
        begun = time.perf_counter()
        body = metlog.get(path)
        taken.append((time.perf_counter() - begun) * 1000)
        assert is_right(body), f"{path}: {body[:500]}"
    print(f"| {name} | {goal} | {taken[0]:.0f} | {statistics.median(taken[1:]):.0f} | {max(taken[1:]):.0f} |", flush=True)


def parser():
    """Of the options that `serving` and `measure` need."""
    common = argparse.ArgumentParser()
    common.add_argument("--binary", required=True)
    common.add_argument("--turns", type=int, default=15)
    common.add_argument("--folder")
    return common


@contextlib.contextmanager
def serving(options):
    """A running metlog, and its OTLP/HTTP port."""
    with tempfile.TemporaryDirectory() as temporary:
        folder, port = pathlib.Path(options.folder or temporary).resolve(), free_port()
        folder.mkdir(parents=True, exist_ok=True)
        metlog = Metlog(options.binary, folder, '[warehouse]\ncompactor = "none"\n', listener=f'otlp_http = "127.0.0.1:{port}"\n', roll="30s", flush="10s")
        try:
            yield metlog, port
        finally:
            metlog.kill()


def main():
    arguments = parser()
    arguments.add_argument("--traces", type=int, default=1_000_000, help="a multiple of 5,000")
    arguments.add_argument("--split", action="store_true")
    arguments.add_argument("--only", default="")
    options = arguments.parse_args()
    with serving(options) as (metlog, port):
        notes, spans = metlog.folder / "known.json", options.traces * TREE + LONG_SPANS
        if not notes.exists():
            now = time.time_ns()
            notes.write_text(json.dumps([now, fill(metlog, port, options.traces, now, LATE_BATCHES * options.split)]))
            print(f"intake: {spans / cpu(metlog.process.pid):,.0f} spans a CPU second")
        for folder in ("spans", "trace_index", "trace_summaries"):
            sizes = [file.stat().st_size for file in (metlog.folder / "warehouse" / folder).rglob("*.parquet")]
            print(f"{folder}: {len(sizes)} objects, {sum(sizes) / spans:.1f} bytes a span")
        print(f"\n{HEADER}")
        for name, goal, request in requests(*json.loads(notes.read_text()), options.traces):
            if options.only in name:
                measure(metlog, name, goal, options.turns, request)


if __name__ == "__main__":
    main()
