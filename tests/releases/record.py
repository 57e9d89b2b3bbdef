"""Makes the archive of a release. README.md says how to run it."""

import json
import sys
import tarfile
import tempfile
import time
from pathlib import Path

import record_charts
import record_erasure
import record_fleet
import record_flush
import record_graphite
import record_journal
import record_owners
import record_renaming
import record_reports
import record_retention
import record_schedules
import record_senders
import record_shop
import record_stored
import record_teams
import record_verdicts
import record_zones

# Of a server's directory, these are kept. Its configuration and its log have ports and paths of the recording.
SERVER_PARTS = ["data", "warehouse"]
BATCHES = [f"batches/{name}" for name in record_graphite.OUTCOMES]
WITH_REPORTS = ["teams", "owners", "schedules", "tables", "verdicts"]
SERVERS = ["site", "feeder", "shop", "charts", "erased", "expired", "flush", "journal", "renamed", "replayed"]
SERVERS += [*WITH_REPORTS, *BATCHES]
OTHERS = ["bucket", "erased/backup", "interrupted", "opened", "replayed/app.log", "replayed/app.state", "recorded.json"]
OTHERS += [f"{name}/reports" for name in WITH_REPORTS]
KEPT = [*(f"{name}/{part}" for name in SERVERS for part in SERVER_PARTS), *OTHERS]


def as_archived(member):
    """Leaves out the user who records, and the reserve, which only takes up space and which a listener makes again."""
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return None if member.name.endswith("/reserve") else member


def main(checkout, programs, archive):
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        recorded = {
            "bucket": record_fleet.bucket(programs / "metlog", directory / "hosts", directory / "bucket"),
            "clients": record_senders.clients(checkout, programs),
            "browser": record_senders.browser(checkout, programs, directory),
            "forwarded": record_senders.forwarding_agent(programs, directory),
            "hashed": record_senders.hashing_agent(programs, directory),
            "peer": record_senders.agent_as_peer(programs, directory),
            "results": record_stored.site(checkout, programs / "metlog", directory / "site"),
            "unsent": record_graphite.queue(programs / "metlog", directory / "feeder"),
            "charts": record_shop.shop(programs / "metlog", directory / "shop"),
            "batches": record_graphite.batches(programs / "metlog", directory / "batches"),
            "saved": record_charts.charts(programs / "metlog", directory / "charts"),
            "teams": record_teams.teams(programs / "metlog", directory / "teams"),
            "owners": record_owners.owners(programs / "metlog", directory / "owners"),
            "schedules": record_schedules.schedules(programs / "metlog", directory / "schedules"),
            "reports": record_reports.reports(programs / "metlog", directory / "tables"),
            "verdicts": record_verdicts.verdicts(programs / "metlog", directory / "verdicts"),
            "journal": record_journal.journal(checkout, programs / "metlog", directory / "journal"),
            "renamed": record_renaming.renamed(programs / "metlog", directory / "renamed"),
            "replayed": record_zones.replayed(programs / "metlog", directory / "replayed"),
            "flush": record_flush.request(programs / "metlog", directory / "flush"),
            "erased": record_erasure.warehouse(programs / "metlog", directory / "erased"),
            "interrupted": record_erasure.interrupted(
                programs / "metlog", directory / "eraser", directory / "interrupted"
            ),
        }
        record_retention.expired(programs / "metlog", directory / "expired")
        record_stored.opened(programs / "metlog", directory / "opened")
        (directory / "recorded.json").write_text(json.dumps(recorded | {"at": time.time()}))
        with tarfile.open(archive, "w:xz") as opened:
            for name in KEPT:
                opened.add(directory / name, name, filter=as_archived)


if __name__ == "__main__":
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
