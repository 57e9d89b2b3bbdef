"""Cumulative series from OpenTelemetry's Python and JavaScript SDKs: every increment is counted once."""

import contextlib
import subprocess
import sys
from pathlib import Path

import clock
import pytest
from metlog_process import all_stored, free_port
from otlp_points import metric, number, send, with_otlp

HERE = Path(__file__).parent


def record(writer, count):
    print(count, file=writer.stdin, flush=True)
    assert writer.stdout.readline() == "exported\n"


@pytest.mark.parametrize("sdk", ["python", "javascript"])
def test_counts_workers_with_equal_resources_through_restarts(sdk, start_metlog, node_modules):
    port = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{port}"\n')
    program = [sys.executable, HERE / "writer.py"]
    if sdk == "javascript":
        program = ["node", HERE / "writer.mjs", node_modules("otlp")]
    command = [*program, f"http://127.0.0.1:{port}/v1/metrics"]

    with contextlib.ExitStack() as stack:
        first, second, successor = (
            stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
            for _ in range(3)
        )
        for _ in range(3):
            record(first, 10)
            record(second, 20)
        metlog.kill()
        metlog.start()
        # A rolling restart: the old worker reports once more after its successor has.
        record(successor, 5)
        record(first, 10)
        record(second, 20)
        record(successor, 5)
    all_stored(metlog)

    rows = metlog.sql("select name, sum(count) as n, sum(sum) as total from metrics group by name order by name")
    assert [(row["name"], row["n"]) for row in rows] == [
        ("requests", 130),
        ("took", 130),
        ("waited", 130),
    ]
    assert [row["total"] for row in rows] == pytest.approx([130, 130 * 0.02, (130 - 35) * 0.5])
    medians = metlog.sql("select sketch_quantile(sketch, 0.5) as median from metrics where name = 'took' and count > 0")
    assert [row["median"] for row in medians] == pytest.approx([0.02] * 10, rel=0.02)
    extremes = metlog.sql("select distinct min, max from metrics where name = 'took' and count > 0")
    assert extremes == [{"min": 0.02, "max": 0.02}]
    if sdk == "javascript":
        tags = metlog.one("select tags from metrics where name = 'requests' limit 1")
        assert (tags["comment"], tags["limit"]) == (
            "great\ufffd",
            "9223372036854776000",
        )


def test_the_runs_of_a_job_add_up(start_metlog):
    """Each hourly run counts at once, and exports the same total again as it ends. The runs have equal resources."""
    metlog = with_otlp(start_metlog)
    for hours_ago, total in [(3, 500), (2, 510), (1, 520)]:
        start = int(clock.now()) - 3600 * hours_ago
        points = [number(start + seconds, total, start) for seconds in (60, 120)]
        send(metlog.otlp, metric("counter", "invoices", points), resource={"service.name": "job"})
    assert metlog.one("select sum(count) from metrics") == 1_530
