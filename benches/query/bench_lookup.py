#!/usr/bin/env python3
"""A trace by its id among 100 million spans in 10,000 objects.

    python3 bench_lookup.py --binary target/release/metlog [--turns N] [--folder FOLDER]

The traces that are looked up are stored by metlog, each in three objects of different hours. The other 9,983 objects are
hard links to one of those: a lookup never opens them. What it does read is their index, which is generated here at full
size, 10 million trace ids, in the sink's layout and just before a merge, when it has the most objects.
"""
import binascii, http.client, json, os, time
import numpy, pyarrow, pyarrow.parquet
from bench_traces import DAY, HEADER, TRACES_A_BATCH, TREE, Template, measure, parser, post, serving
from metlog_process import until

TRACES_AN_OBJECT, PARTS, HOUR = 1_000, 3, DAY // 24
# Level, objects, rows of a page: see sink/src/parquet/traces.rs.
INDEX = [(2, 38, 2048), (1, 15, 1024), (0, 15, 512)]


def store(metlog, port, now):
    """18 objects; the ids of some of their traces."""
    template, connection, ids = Template(), http.client.HTTPConnection("127.0.0.1", port), set()
    for group in range(6):
        for part in range(PARTS):
            for batch in range(TRACES_AN_OBJECT // TRACES_A_BATCH):
                body, (trace, _) = template.filled(numpy.random.default_rng([group, batch]), (now // HOUR - 1 - group - 6 * part) * HOUR)
                post(connection, body)
                ids.add(trace)
    until("all spans are stored", lambda: metlog.ledger()["held"] == 0, 120)
    return sorted(ids)


def surround(warehouse, now):
    """A week of another listener's objects, one a minute, and their index."""
    model = max(warehouse.glob("spans/*/*/*.parquet"), key=os.path.getsize)
    schema = pyarrow.parquet.read_schema(next(warehouse.glob("trace_index/*.parquet")))
    random, first, hour = numpy.random.default_rng(1), 0, lambda segment: now // HOUR - 200 + segment // 60
    for level, objects, page_rows in INDEX:
        for _ in range(objects):
            end, rows = first + 16 ** level, 16 ** level * TRACES_AN_OBJECT
            for segment in range(first, end):
                folder = warehouse / time.strftime("spans/dt=%Y-%m-%d/hour=%H", time.gmtime(hour(segment) * 3600))
                folder.mkdir(parents=True, exist_ok=True)
                os.link(model, folder / f"other-{segment:012}.parquet")
            halves = random.integers(0, 2 ** 64, (rows, 2), dtype=numpy.uint64)
            halves[:, 0].sort()
            ids = pyarrow.array(numpy.frombuffer(binascii.hexlify(halves.astype(">u8").tobytes()), "S32")).cast(pyarrow.string())
            segments = random.integers(first, end, rows)
            pyarrow.parquet.write_table(
                pyarrow.table([ids, segments, hour(segments)], schema=schema), warehouse / f"trace_index/other-{level}-{first:012}-{end - 1:012}.parquet",
                compression="zstd", row_group_size=128 * 1024, max_rows_per_page=page_rows, write_page_index=True, write_statistics=["trace_id"],
                use_dictionary=["segment", "hour"], column_encoding={"trace_id": "DELTA_BYTE_ARRAY"})
            first = end


def main():
    options = parser().parse_args()
    with serving(options) as (metlog, port):
        notes, warehouse = metlog.folder / "known.json", metlog.folder / "warehouse"
        if not notes.exists():
            ids = store(metlog, port, time.time_ns())
            surround(warehouse, time.time_ns())
            notes.write_text(json.dumps(ids))
        ids, index = json.loads(notes.read_text()), list(warehouse.glob("trace_index/*.parquet"))
        print(f"{len(list(warehouse.glob('spans/*/*/*.parquet'))):,} objects; an index of {len(index)}, {sum(map(os.path.getsize, index)) >> 20} MiB\n\n{HEADER}")
        is_whole = lambda body: len(json.loads(body)["data"][0]["spans"]) == PARTS * TREE
        measure(metlog, "a trace by its id", 100, options.turns, lambda n: (f"/api/traces/{ids[n * 7 % len(ids)]}", is_whole))


main()
