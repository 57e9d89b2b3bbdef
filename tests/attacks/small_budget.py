"""A listener with the lowest memory limit, in a cgroup of 96 MiB, is flooded on each input while its store is away.
It must survive, and afterwards store whatever it has acknowledged."""

import subprocess
import time

import floods
import span_floods
from attack import alive, main, stored
from metlog_process import balanced
from outage import store_fails

SECONDS = 3
ROWS = {
    floods.messages: "messages where type = 'acknowledged'",
    floods.loki: "messages where logger = 'loki'",
    floods.bulk: "messages where logger = 'bulk'",
    floods.samples: "samples",
    **{flood: f"spans where name = '{flood.__name__}'" for flood in span_floods.ACKNOWLEDGED},
}


def attack(binary):
    with floods.flooded(binary, is_small=True) as metlog:
        store_fails(metlog, True)
        acknowledged = {}
        for flood in floods.FLOODS + span_floods.FLOODS:
            acknowledged[flood] = flood(metlog, time.monotonic() + SECONDS)
            alive(metlog)
        segments = len(list(metlog.folder.glob("data/journal/*.mlj")))
        assert segments > 60, "an hour's outage leaves at least a segment for each minute"
        store_fails(metlog, False)
        ledger = stored(metlog, 600)
        balanced(ledger)
        # The values of timers in one window have a share of the memory.
        assert ledger["set_aside"] == ledger["dropped"] == 0 and set(ledger["rejected_by_reason"]) <= {"window_full"}, (
            ledger
        )
        for flood, rows in ROWS.items():
            query = [
                "query",
                "--warehouse",
                metlog.folder / "warehouse",
                "--format",
                "csv",
                f"select count(*) from {rows}",
            ]
            count = int(subprocess.run([binary, *query], check=True, capture_output=True).stdout.split()[-1])
            assert count == acknowledged[flood] > 0, f"{flood.__name__}: {count} of {acknowledged[flood]} are stored"
        return f"{ledger['stored']} stored from {segments} segments"


main(attack)
