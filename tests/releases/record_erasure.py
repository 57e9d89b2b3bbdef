"""Has a release write objects again under new names, without erased or expired rows, and stop in each state of that.

An erasure replaces an object at once, unless it is interrupted. Retention by logger writes the same kind of object, and
is the only way to one that waits for running queries, or is held back for its listener.
"""

import json
import shutil
import subprocess
from pathlib import Path

from http_stub import Request, Response
from metlog_process import Metlog, until
from record_fleet import PREFIX, fleet_listener, keep_objects
from record_stored import HOUR, message, post, span, store_segment
from release_archives import NO_COMPACTOR, listener, run
from stub_store import StubStore, key_of

DAY = "dt=2025-03-04"
ERASE = ["delete", "--table", "messages", "--where", "fields['user'] = 'bob'", "--yes"]
RETENTION = '[warehouse.retention]\nspans = "2d"\n[warehouse.logger_retention]\ndebug = "2d"\n'
ROWS = "select payload from messages order by 1"
# Of a segment's hours, so many get objects of their own. The other rows go to the unknown partition.
OWN_HOURS = 64
# Rows that are dated so far ahead stay in the unknown partition.
CENTURY = 100 * 365 * 24 * HOUR


def visits(second: int, place: str) -> list[dict[str, object]]:
    """A row of Ann, which stays, and one of Bob, which is erased."""
    return [message("visit", second, f"{user} {place}", fields={"user": user}) for user in ["ann", "bob"]]


def notes(second: int, place: str) -> list[dict[str, object]]:
    """A row of `shop`, which stays, and one of `debug`, which expires."""
    return [message("note", second, f"{logger} {place}", logger=logger) for logger in ["shop", "debug"]]


def configure(metlog: Metlog, warehouse: str) -> None:
    """Replaces the sections on the warehouse, which end the configuration."""
    metlog.config.write_text(metlog.config.read_text().partition("[warehouse]")[0] + warehouse)


def command(metlog: Metlog, *arguments: str) -> None:
    run(metlog.binary, *arguments, "--config", metlog.config)


def hours(directory: Path, table: str) -> list[dict]:
    """The state of each hour in the newest manifest of the day."""
    manifests = directory.glob(f"warehouse/catalog/{table}/2025-03-04*.json")
    return json.loads(max(manifests, key=lambda path: path.stat().st_mtime_ns).read_text())["hours"]


def rewritten(hour: dict) -> list[tuple[str, bool]]:
    """The state of each of an hour's objects that leave out rows, and whether the object is held back."""
    return [(it["state"], it.get("is_held", False)) for it in hour.get("merged", []) if it.get("is_filtered")]


def names(directory: Path, partition: str) -> set[str]:
    return {path.name for path in directory.glob(f"warehouse/messages/{partition}/*.parquet")}


def fill_unknown_partition(metlog: Metlog) -> None:
    """The rows that take up the segment's own hours expire at once, which keeps the archive small."""
    filler = [message("filler", -hour * HOUR, "") for hour in range(1, OWN_HOURS + 1)]
    post(metlog, [*filler * 3, *visits(CENTURY, "unknown")])
    metlog.stop()
    configure(metlog, f'{NO_COMPACTOR}[warehouse.retention]\nmessages = "2d"\n')
    command(metlog, "compact")
    configure(metlog, NO_COMPACTOR)
    metlog.start()


def erase(metlog: Metlog) -> None:
    """Erases rows from a merged object, an original and the unknown partition. `backup` keeps the hours' originals."""
    directory = metlog.folder
    post(metlog, [*visits(0, "merged first"), *visits(HOUR, "original")])
    store_segment(metlog)
    post(metlog, visits(60, "merged second"))
    store_segment(metlog)
    # The originals of a listener's newest segment are never merged away.
    post(metlog, [message("late", 4 * HOUR, "untouched")])
    metlog.stop()
    for hour in ["hour=00", "hour=01"]:
        shutil.copytree(directory / "warehouse/messages" / DAY / hour, directory / "backup" / DAY / hour)
    command(metlog, "compact")

    partitions = [f"{DAY}/hour=00", f"{DAY}/hour=01", "dt=__HIVE*/*"]
    before = [names(directory, partition) for partition in partitions]
    assert [name.partition("-")[0] for [name] in before] == ["metlog.merged", "web", "web"], before
    command(metlog, *ERASE)
    after = [names(directory, partition) for partition in partitions]
    assert [name.partition("-")[0] for [name] in after] == ["metlog.merged", "metlog.merged", "metlog.moved"], after
    assert before[0] != after[0]
    metlog.start()


def begin_to_expire(metlog: Metlog) -> None:
    """A background pass leaves an object that waits for queries, one that is held back, and an hour that is to go."""

    def has_begun() -> bool:
        try:
            messages = hours(metlog.folder, "messages")
            spans = hours(metlog.folder, "spans")
        except FileNotFoundError:
            # A pass deletes the manifest that it has replaced.
            return False
        return bool(rewritten(messages[2]) and rewritten(messages[3]) and spans[2].get("released_at"))

    post(metlog, notes(2 * HOUR, "waiting"), [span(0, 2 * HOUR)])
    store_segment(metlog)
    post(metlog, notes(3 * HOUR, "held"))
    metlog.stop()
    # Only objects that the Iceberg export names wait for queries.
    command(metlog, "compact")
    configure(metlog, f'[warehouse]\ninterval = "1s"\n{RETENTION}')
    metlog.start()
    until("a pass has applied the retention", has_begun, 120)
    metlog.stop()
    configure(metlog, NO_COMPACTOR + RETENTION)
    metlog.start()


def warehouse(binary: Path, directory: Path) -> dict[str, object]:
    """Leaves a stopped server. Returns its retention, and the payloads that it then has."""
    with listener(binary, directory, name="web", roll="1h", extra=NO_COMPACTOR) as metlog:
        fill_unknown_partition(metlog)
        erase(metlog)
        begin_to_expire(metlog)
        payloads = [row["payload"] for row in metlog.sql(ROWS)]
        metlog.stop()
    states = [rewritten(hour) for hour in hours(directory, "messages")[:4]]
    expected = [("replaced", False), ("replaced", False), ("replacing", False), ("replacing", True)]
    assert states == [[state] for state in expected], states
    assert list(directory.glob(f"warehouse/spans/{DAY}/hour=02/*.parquet"))
    assert list(directory.glob("warehouse/iceberg/messages/links/*-metlog.moved-*.parquet"))
    return {"retention": RETENTION, "payloads": payloads}


def interrupted(binary: Path, directory: Path, kept: Path) -> dict[str, list[float]]:
    """Leaves a bucket in `kept` whose erasure was killed while the table had both the old object and the new one."""

    def kill_before_deleting(request: Request) -> Response | None:
        if request.method == "DELETE" and key_of(request).startswith(f"{hour}web-"):
            erasure.kill()
            return 503, {}, b""
        return None

    hour = f"{PREFIX}messages/{DAY}/hour=00/"
    with StubStore("s3") as store:
        with fleet_listener(binary, directory, store, "web") as metlog:
            post(metlog, visits(0, "interrupted"))
            metlog.stop()
        store.fault = kill_before_deleting
        erasure = subprocess.Popen([binary, *ERASE, "--config", metlog.config])
        erasure.wait(300)
    kinds = [key.removeprefix(hour).partition("-")[0] for key in store.keys(hour)]
    assert kinds == ["0.metlog.guard", "metlog.merged", "web", "zzzz.metlog.guard"], kinds
    return keep_objects(store, kept)
