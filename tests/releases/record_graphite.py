"""Has a release leave Graphite's queue on disk: windows in each state of delivery, and the totals of `|T` counters."""

import json
import socket
from pathlib import Path

import pyarrow
from metlog_process import Carbon, Metlog, until
from release_archives import MIDNIGHT, NO_COMPACTOR, listener

STATES = ["waiting", "sending", "written", "read"]
OPTIONS = {"name": "web", "statsd": 'idle_after = "1s"\n', "extra": NO_COMPACTOR}


def queued(directory: Path, state: str) -> list[str]:
    """The lines of the queue's files in one state."""
    files = sorted(directory.glob(f"data/graphite/{state}_*.zst"))
    return [line for file in files for line in pyarrow.input_stream(file).read().decode().splitlines()]


def is_only_in_queue(directory: Path) -> bool:
    """True if the journal has none of the queued windows. Otherwise the next start would send them from there too."""
    newest = max(int(file.name.split("_")[2]) for file in directory.glob("data/graphite/*_*.zst"))
    return all(int(file.stem.split("-")[1]) > newest for file in directory.glob("data/journal/*.mlj"))


def send_until(metlog: Metlog, line: str, state: str) -> None:
    """Sends statsd lines, and waits until the queue has the first one's metric in this state."""

    def has_arrived() -> bool:
        try:
            return f".{name}" in "".join(queued(metlog.folder, state))
        except FileNotFoundError:
            # A file is renamed when its state changes.
            return False

    name = line.partition(":")[0]
    metlog.send(metlog.statsd, [line])
    until(f"{name} is {state}", has_arrived)


def queue(binary: Path, directory: Path) -> list[str]:
    """Leaves a server that was killed during an outage of carbon. Returns the lines that carbon did not get."""
    carbon = Carbon()
    with listener(binary, directory, carbon=carbon, **OPTIONS) as metlog:
        metlog.send(metlog.statsd, [f"early:1|c\norders:2|c|T{MIDNIGHT}"])
        until(
            "carbon has both counters", lambda: {"early", "orders"} <= {path.split(".")[2] for path, _ in carbon.last()}
        )
        metlog.stop()
        carbon.close()
        metlog.start()
        for line in ["hits:3|c", "queue:7|g\nquery:10|ms", f"orders:5|c|T{MIDNIGHT + 60}"]:
            send_until(metlog, line, "waiting")
        until("the journal has moved on", lambda: is_only_in_queue(directory))
    assert is_only_in_queue(directory)
    unsent = queued(directory, "waiting")
    assert len(set(unsent)) == len(unsent) and set(unsent).isdisjoint(carbon.lines), unsent
    assert f"stats.counters.orders.count 5 {MIDNIGHT + 60}" in unsent, unsent
    assert (directory / "data/graphite/totals.v1.json.zst").exists()
    return unsent


def frozen(carbon: Carbon) -> socket.socket:
    """Replaces carbon with a socket whose connections take data, but are never closed."""
    carbon.close()
    return socket.create_server(("127.0.0.1", carbon.port))


def held_counts(directory: Path) -> dict[str, int]:
    totals = directory / "data/graphite/totals.v1.json.zst"
    return json.loads(pyarrow.input_stream(totals).read())["held"]


def leave_in_flight(binary: Path, directory: Path) -> None:
    """Carbon freezes during a batch. A window waits behind that batch, and a `|T` count waits for the next window."""
    carbon = Carbon()
    with listener(binary, directory, carbon=carbon, **OPTIONS) as metlog:
        until("carbon has confirmed", (directory / "data/graphite/receiver_closes").exists)
        with frozen(carbon):
            send_until(metlog, "hits:3|c", "sending")
            send_until(metlog, "queue:7|g", "waiting")
            until("the journal has moved on", lambda: is_only_in_queue(directory))
            metlog.send(metlog.statsd, [f"hits:4|c|T{MIDNIGHT}"])
            until("the count is held", lambda: held_counts(directory))
            metlog.kill()
    assert queued(directory, "sending") and queued(directory, "waiting")
    assert "stats.counters.hits.count" in held_counts(directory)


def leave_unconfirmed(binary: Path, directory: Path) -> None:
    """The receiver never closes a connection, so its windows stay in doubt."""
    carbon = Carbon()
    with frozen(carbon), listener(binary, directory, carbon=carbon, **OPTIONS) as metlog:
        send_until(metlog, "hits:3|c", "written")
        until("the journal has moved on", lambda: is_only_in_queue(directory))
    assert [state for state in STATES if queued(directory, state)] == ["written"]


def leave_confirmed(binary: Path, directory: Path) -> None:
    """Carbon has read a window that the next start replays from the journal."""
    carbon = Carbon()
    with listener(binary, directory, carbon=carbon, roll="1h", **OPTIONS) as metlog:
        send_until(metlog, "hits:3|c", "read")
    carbon.close()
    assert queued(directory, "read") and not is_only_in_queue(directory)


def leave_given_up(binary: Path, directory: Path) -> None:
    """A window's file is lost during an outage, and the queue notes its time."""
    carbon = Carbon()
    carbon.close()
    with listener(binary, directory, carbon=carbon, **OPTIONS) as metlog:
        send_until(metlog, f"orders:2|c|T{MIDNIGHT}", "waiting")
        until("the journal has moved on", lambda: is_only_in_queue(directory))
        [lost] = directory.glob(f"data/graphite/waiting_*_{MIDNIGHT}_*")
        lost.unlink()
        carbon.open()
        until("the window is given up", (directory / "data/graphite/given_up.json").exists)
    carbon.close()


OUTCOMES = {
    "in-flight": leave_in_flight,
    "unconfirmed": leave_unconfirmed,
    "confirmed": leave_confirmed,
    "given-up": leave_given_up,
}


def batches(binary: Path, directory: Path) -> dict[str, dict[str, list[str]]]:
    """Leaves a killed server for each outcome of a batch. Returns the lines of each server's queue by their state."""
    directory.mkdir()
    for name, leave in OUTCOMES.items():
        leave(binary, directory / name)
    return {name: {state: queued(directory / name, state) for state in STATES} for name in OUTCOMES}
