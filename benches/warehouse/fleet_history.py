"""The warehouse that some hosts leave after some days: an object per table, host and minute, up to the present.

metlog takes in a sample of messages and statsd values. Each minute then gets rows drawn from that sample, with times of
its own. The hosts' objects of one minute differ only in the host name.
"""

import json
import random
import time
from dataclasses import dataclass
from pathlib import Path

import numpy
import pyarrow
import pyarrow.parquet
from metlog_process import all_stored, running, until

MINUTE = 60_000_000
MESSAGES_A_MINUTE, WINDOWS_A_MINUTE, COUNTERS, TIMERS = 120, 6, 70, 30
SAMPLE_MESSAGES, SAMPLE_WINDOWS = 60_000, 12
# The sample has this many times the series, so that its CPU time is that of the rows rather than of an idle listener.
SAMPLE_FACTOR = 20
# Stored uncompressed, and overwritten with names of the same length.
HOST = "host_####"


@dataclass
class Sample:
    rows: dict[str, pyarrow.Table]
    parquet_columns: set[str]
    intake_seconds_a_row: dict[str, float]


def cpu_seconds(pid: int) -> float:
    """Of all threads of a running process; the number is the kernel's name for its clock."""
    return time.clock_gettime(~pid << 3 | 2)


def message(draw: random.Random) -> str:
    user, route = f"user-{draw.randrange(5_000)}", f"/shop/{draw.choice(['cart', 'item', 'search', 'order'])}"
    is_error, took = draw.random() < 0.05, round(draw.lognormvariate(3, 1))
    outcome = "failed: the inventory did not respond in time" if is_error else f"returned {draw.randrange(9_999)} bytes"
    payload = f"request {draw.getrandbits(64):016x} for {route}/{draw.randrange(900)} by {user} {outcome}"
    fields = {"user": user, "route": route, "ms": took}
    logger, severity = draw.choice(["cart", "catalog", "login", "search"]), 3 if is_error else 6
    return json.dumps({"type": "log", "logger": logger, "severity": severity, "payload": payload, "fields": fields})


def statsd_window(draw: random.Random) -> list[str]:
    lines = [f"shop.hits.{n}:{draw.randrange(1, 100)}|c" for n in range(COUNTERS * SAMPLE_FACTOR)]
    lines += [f"shop.time.{n // 20}:{draw.lognormvariate(4, 1):.1f}|ms" for n in range(TIMERS * SAMPLE_FACTOR * 20)]
    return ["\n".join(lines[at : at + 20]) for at in range(0, len(lines), 20)]


def take_sample(binary: str) -> Sample:
    draw, sample = random.Random(7), Sample({}, set(), {})
    with running(binary) as metlog:

        def measure(table: str, port: int, bursts: list[list[str]]) -> None:
            started = cpu_seconds(metlog.process.pid)
            for burst in bursts:
                time.sleep(1.05 - time.time() % 1)
                metlog.send(port, burst)
            all_stored(metlog)
            used = cpu_seconds(metlog.process.pid) - started
            files = until(table, lambda: sorted(metlog.folder.glob(f"warehouse/{table}/*/*/*.parquet")))
            sample.rows[table] = pyarrow.concat_tables(pyarrow.parquet.ParquetFile(file).read() for file in files)
            sample.parquet_columns.update(column.path for column in pyarrow.parquet.ParquetFile(files[0]).schema)
            sample.intake_seconds_a_row[table] = used / len(sample.rows[table])

        measure("messages", metlog.metlog, [[message(draw) for _ in range(SAMPLE_MESSAGES)]])
        measure("metrics", metlog.statsd, [statsd_window(draw) for _ in range(SAMPLE_WINDOWS)])
    return sample


def with_columns(rows: pyarrow.Table, **columns: object) -> pyarrow.Table:
    for name, values in columns.items():
        field = rows.schema.field(name)
        rows = rows.set_column(rows.schema.get_field_index(name), field, pyarrow.array(values, field.type))
    return rows


def store(root: Path, table: str, minute: int, rows: pyarrow.Table, hosts: int, codecs: dict[str, str]) -> None:
    directory = root / table / time.strftime("dt=%Y-%m-%d/hour=%H", time.gmtime(minute * 60))
    directory.mkdir(parents=True, exist_ok=True)
    buffer = pyarrow.BufferOutputStream()
    pyarrow.parquet.write_table(rows, buffer, compression=codecs, store_schema=False)
    content = buffer.getvalue().to_pybytes()
    for name in (f"host_{number:04}" for number in range(hosts)):
        (directory / f"{name}-{minute:012}.parquet").write_bytes(content.replace(HOST.encode(), name.encode()))


def generate(root: Path, sample: Sample, hosts: int, days: float) -> dict[str, int]:
    """Returns each table's number of rows."""
    messages, metrics = sample.rows["messages"].combine_chunks(), sample.rows["metrics"].combine_chunks()
    messages = with_columns(messages, hostname=[HOST] * len(messages))
    metrics = with_columns(metrics, hostname=[HOST] * len(metrics), window_seconds=[10.0] * len(metrics))
    names = [f"shop.hits.{n}" for n in range(COUNTERS)] + [f"shop.time.{n}" for n in range(TIMERS)]
    windows = pyarrow.array(names * WINDOWS_A_MINUTE)
    kinds = metrics["kind"].to_numpy()
    pools = [(numpy.flatnonzero(kinds == kind), count) for kind, count in (("counter", COUNTERS), ("timer", TIMERS))]
    draw, now = numpy.random.default_rng(7), int(time.time()) // 60
    codecs = dict.fromkeys(sample.parquet_columns - {"hostname"}, "zstd")
    minutes = range(now - round(days * 24 * 60), now)
    for minute in minutes:
        times = minute * MINUTE + numpy.sort(draw.integers(0, MINUTE, MESSAGES_A_MINUTE))
        rows = messages.take(draw.integers(0, len(messages), MESSAGES_A_MINUTE))
        store(root, "messages", minute, with_columns(rows, timestamp=times, received_at=times + 200), hosts, codecs)
        times = minute * MINUTE + numpy.arange(WINDOWS_A_MINUTE).repeat(len(names)) * 10_000_000
        picks = numpy.hstack([draw.choice(pool, (WINDOWS_A_MINUTE, count)) for pool, count in pools]).ravel()
        rows = with_columns(metrics.take(picks), name=windows, timestamp=times, window_start=times - 10_000_000)
        store(root, "metrics", minute, rows, hosts, codecs)
    return {"messages": len(minutes) * hosts * MESSAGES_A_MINUTE, "metrics": len(minutes) * hosts * len(windows)}
