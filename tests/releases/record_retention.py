"""Has a release expire the rows of a filter, and a whole hour before it has read the listener's note of that hour.

The objects are compressed with Snappy, with which times have another encoding.
"""

import shutil
from pathlib import Path

from record_erasure import command, configure, hours
from record_stored import message, post, span, store_segment
from release_archives import NO_COMPACTOR, listener

RETENTION = '[warehouse.retention]\nspans = "2d"\n[[warehouse.retention_rules]]\nwhere = "type=view"\nkeep = "2d"\n'


def expired(binary: Path, directory: Path) -> None:
    """Leaves a stopped server, which has lost its span and its view, and kept its order."""
    options = {"name": "web", "roll": "1h", "parquet": 'compression = "snappy"\n', "extra": NO_COMPACTOR}
    with listener(binary, directory, **options) as metlog:
        post(metlog, [message(kind, 60, kind) for kind in ["view", "order"]], [span(0, 60)])
        store_segment(metlog)
        # The originals of a listener's newest segment are never replaced.
        post(metlog, [message("late", 30 * 3_600, "late")])
        metlog.stop()

    # A listener writes its note after the objects, so a pass may come between them.
    notes = directory / "warehouse/_owners/.stored"
    notes.rename(directory / "notes")
    configure(metlog, NO_COMPACTOR + RETENTION)
    command(metlog, "compact")
    shutil.copytree(directory / "notes", notes, dirs_exist_ok=True)

    assert list(notes.glob("*spans@*")) and hours(directory, "spans")[0]["released"]
    assert list(directory.glob("warehouse/history/expired/messages-*.json"))
