"""Has a release leave Graphite's queue on disk: confirmed windows, unsent ones, and the totals of `|T` counters."""

from pathlib import Path

import pyarrow
from metlog_process import Carbon, until
from release_archives import MIDNIGHT, NO_COMPACTOR, listener


def queued(directory: Path, state: str) -> list[str]:
    """The lines of the queue's files in one state."""
    files = sorted(directory.glob(f"data/graphite/{state}_*.zst"))
    return [line for file in files for line in pyarrow.input_stream(file).read().decode().splitlines()]


def is_only_in_queue(directory: Path) -> bool:
    """True if the journal has none of the queued windows. Otherwise the next start would send them from there too."""
    newest = max(int(file.name.split("_")[2]) for file in directory.glob("data/graphite/waiting_*.zst"))
    return all(int(file.stem.split("-")[1]) > newest for file in directory.glob("data/journal/*.mlj"))


def queue(binary: Path, directory: Path) -> list[str]:
    """Leaves a server that was killed during an outage of carbon. Returns the lines that carbon did not get."""
    carbon = Carbon()
    options = {"name": "web", "carbon": carbon, "statsd": 'idle_after = "1s"\n', "extra": NO_COMPACTOR}
    with listener(binary, directory, **options) as metlog:
        metlog.send(metlog.statsd, [f"early:1|c\norders:2|c|T{MIDNIGHT}"])
        until(
            "carbon has both counters", lambda: {"early", "orders"} <= {path.split(".")[2] for path, _ in carbon.last()}
        )
        metlog.stop()
        carbon.close()
        metlog.start()
        for line in ["hits:3|c", "queue:7|g\nquery:10|ms", f"orders:5|c|T{MIDNIGHT + 60}"]:
            metlog.send(metlog.statsd, [line])
            name = line.partition(":")[0]
            until(f"{name} is queued", lambda name=name: f".{name}" in "".join(queued(directory, "waiting")))
        until("the journal has moved on", lambda: is_only_in_queue(directory))
    assert is_only_in_queue(directory)
    unsent = queued(directory, "waiting")
    assert len(set(unsent)) == len(unsent) and set(unsent).isdisjoint(carbon.lines), unsent
    assert f"stats.counters.orders.count 5 {MIDNIGHT + 60}" in unsent, unsent
    # The outage has marked the confirmed windows to be sent once more.
    assert f"stats.counters.orders.count 2 {MIDNIGHT}" in queued(directory, "repeat")
    assert (directory / "data/graphite/totals.v1.json.zst").exists()
    return unsent
