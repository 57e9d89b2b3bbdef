"""Makes the archive of a release. README.md says how to run it."""

import json
import sys
import tarfile
import tempfile
import time
from pathlib import Path

import record_senders
import record_stored

KEPT = ["site/data", "site/warehouse", "opened", "recorded.json"]


def without_reserve(member):
    """The reserve only takes up space, and a listener makes it again."""
    return None if member.name.endswith("/reserve") else member


def main(checkout, programs, archive):
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        recorded = {
            "clients": record_senders.clients(checkout, programs),
            "browser": record_senders.browser(checkout, programs, directory),
            "forwarded": record_senders.forwarding_agent(programs, directory),
            "peer": record_senders.agent_as_peer(programs, directory),
            "results": record_stored.site(checkout, programs / "metlog", directory / "site"),
        }
        record_stored.opened(programs / "metlog", directory / "opened")
        (directory / "recorded.json").write_text(json.dumps(recorded | {"at": time.time()}))
        with tarfile.open(archive, "w:xz") as opened:
            for name in KEPT:
                opened.add(directory / name, name, filter=without_reserve)


if __name__ == "__main__":
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
