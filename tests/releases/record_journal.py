"""Has a release leave a journal whose rows depend on its revision and its start state, and senders of bad input."""

import json
from pathlib import Path

from metlog_process import Metlog, until
from record_teams import NOON
from release_archives import NO_COMPACTOR, listener
from shifted_clock import Clock

OPTIONS = {
    "name": "web",
    "roll": "1h",
    "statsd": "series_max = 64\n",
    "extra": f'{NO_COMPACTOR}[[rules]]\nname = "quiet"\nwhere = "type=noise"\ndrop = true\n',
}
# `temp` may be -1 or 9, and a minus now lowers `pool`.
SIGNS = "temp:10|g|#room:a\ntemp:-1|g|#room:a\npool:+5|g|#room:a"
# Revision 5 made other rows of each of these.
STATSD = "http.status:404:1|c\nheat:4|g|#room:a\nheat:+4|g|#room:a\nquery:10|ms\nquery:100|ms|@0.125"
MESSAGES = [
    {"@timestamp": "2025-03-04T11:00:00Z", "message": "from logstash", "level": "ERROR", "host": "cart-1"},
    {"type": "log", "payload": "with a null", "fields": {"user": None, "plan": "pro"}},
]
QUERIES = [
    "select * from messages order by payload",
    "select * from metrics where name not like 'metlog%' order by name, timestamp, tags['user']",
    "select hostname, lost, lost_at_listener, unknown, dropped from senders",
]


def send(metlog: Metlog, lines: str) -> None:
    """Sends one datagram, whose lines then share a window, and waits for that window to close."""
    name = lines.partition(":")[0].replace("http.status", "http.status_404")
    count = f"select count(*) from metrics where name = '{name}'"
    before = metlog.one(count)
    metlog.send(metlog.statsd, [lines])
    until(f"the window of {name} closes", lambda: metlog.one(count) > before)


def views(users: range) -> str:
    return "\n".join(f"views:1|c|#user:{user}" for user in users)


def journal(checkout: Path, binary: Path, directory: Path) -> dict[str, object]:
    """Leaves a killed server. Returns its options, its rows, its ledger, and a heartbeat that it has heard."""
    directory.mkdir()
    clock = Clock(directory)
    clock.set(NOON)
    heartbeat = (checkout / "schemas/examples/wire.v1.heartbeat_report.pass.hex").read_text()
    with listener(binary, directory, environment=clock.environment, **OPTIONS) as metlog:
        # After the stop, only the state file has what these leave behind.
        metlog.send(metlog.metlog, [bytes.fromhex(heartbeat), "{no JSON", "{nor this", json.dumps({"type": "noise"})])
        send(metlog, SIGNS)
        send(metlog, views(range(100)))
        metlog.stop()

        metlog.start()
        metlog.send(metlog.metlog, map(json.dumps, MESSAGES))
        send(metlog, STATSD)
        send(metlog, views(range(100, 130)))
        rows = {query: metlog.sql(query) for query in QUERIES}
        ledger = metlog.ledger()
    assert all(rows.values()) and ledger["held"] and ledger["filtered"], ledger
    assert json.loads((directory / "data/losses.json").read_text())["rejections"]
    return {"at": clock.now(), "options": OPTIONS, "rows": rows, "ledger": ledger, "heartbeat": heartbeat}
