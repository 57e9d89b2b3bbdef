"""What it costs to merge the trace index of a large fleet, and to find a trace in it, on a mock of S3 on loopback."""

import argparse
import binascii
import os
import resource
import tempfile
import time
from pathlib import Path

import numpy
import pyarrow
import pyarrow.parquet
from bench_scale import Fleet
from metlog_process import Metlog, until
from process_cost import compact
from scale_bucket import LargeBucket
from stub_store import Object
from wire import wire_datagram

# The levels of the objects that a listener has after a day and a half.
LEVELS = [2] * 7 + [1] * 7 + [0] * 7
TRACES = [number.to_bytes(16) for number in range(1, 101)]
COLUMNS = {"trace_id": pyarrow.string(), "segment": pyarrow.int64(), "hour": pyarrow.int64()}
SCHEMA = pyarrow.schema(pyarrow.field(name, kind, nullable=False) for name, kind in COLUMNS.items())


def real_warehouse(binary: str) -> dict[str, Object]:
    """A listener's warehouse with one span of each of `TRACES`."""
    with tempfile.TemporaryDirectory() as folder:
        metlog = Metlog(binary, folder)
        now = time.time_ns()
        spans: list[object] = [(trace, trace[8:], bytes(8), "pay", now, 1, {}, []) for trace in TRACES]
        try:
            metlog.send(metlog.metlog, [wire_datagram(1, 0, now // 1000, 1, "h", "shop", [], spans)])
            until("the spans arrive", lambda: metlog.ledger()["received"] == len(spans))
        finally:
            metlog.stop()
        compact(metlog)
        root = Path(folder, "warehouse")
        files = (path for path in root.rglob("*") if path.is_file())
        return {str(path.relative_to(root)): Object(path.read_bytes(), 1, time.time()) for path in files}


def index_of_host(host: int, traces_a_segment: int) -> dict[str, Object]:
    """Entries of random traces, whose spans are not stored."""
    random = numpy.random.default_rng(host)
    objects = {}
    first = 1
    for level in LEVELS:
        end = first + 16**level
        halves = random.integers(0, 2**64, (16**level * traces_a_segment, 2), dtype=numpy.uint64)
        halves[:, 0].sort()
        ids = numpy.frombuffer(binascii.hexlify(halves.astype(">u8").tobytes()), "S32")
        segments = random.integers(first, end, len(ids))
        columns = [pyarrow.array(ids).cast(pyarrow.string()), segments, int(time.time()) // 3600 - 40 + segments // 60]
        file = pyarrow.BufferOutputStream()
        pyarrow.parquet.write_table(pyarrow.table(columns, schema=SCHEMA), file, use_dictionary=False)
        key = f"trace_index/web_{host:04}-{level}-{first:012}-{end - 1:012}.parquet"
        objects[key] = Object(file.getvalue().to_pybytes(), 1, time.time())
        first = end
    return objects


def seconds_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--hosts", type=int, default=100)
    parser.add_argument("--traces", type=int, default=100, help="of each segment")
    options = parser.parse_args()
    with LargeBucket() as bucket:
        bucket.add(real_warehouse(options.binary))
        for host in range(options.hosts):
            bucket.add(index_of_host(host, options.traces))
        fleet = Fleet(options.binary, options.hosts, 0, bucket)
        earlier = seconds_of_children()
        fleet.compact()
        entries = options.hosts * options.traces * sum(16**level for level in LEVELS)
        objects = len(bucket.keys("warehouse/trace_index/"))
        print(
            f"{entries:,} entries were merged into {objects} objects in {seconds_of_children() - earlier:.1f} CPU s\n"
        )
        print("| | CPU s | MiB | LIST | GET |\n|---|---|---|---|---|")
        for title, traces in {"one trace": TRACES[:1], f"{len(TRACES)} traces": TRACES}.items():
            ids = ", ".join(f"'{trace.hex()}'" for trace in traces)
            fleet.query(title, f"select count(*) as n from spans where trace_id in ({ids})", len(traces))


if __name__ == "__main__":
    main()
