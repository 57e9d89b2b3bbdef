"""statsd traffic that is built to take memory: 60 KB spellings of one short name, series with the longest names and tags, and
a set of huge members. Memory must stay bounded, and messages and SQL must go on."""
import pathlib, sys
sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from attack import Sender, accounted, attacked, main, stored

SMALL_SERIES, SPELLINGS, LARGE_SERIES, MEMBERS, GOOD = 3_000, 10_000, 20_000, 6_000, 1_000


def attack(binary):
    tags = b",".join(b"tag%d:%s" % (n, b"v" * 110) for n in range(32))
    with attacked(binary, flush="5s", roll="2s") as metlog:
        statsd, good = Sender(metlog.statsd), Sender(metlog.metlog)
        statsd.send([b"members:first|s"] + [b"small%d:1|c" % n for n in range(SMALL_SERIES)], 20_000)
        statsd.send((b"a" + b"!" * (50_000 + n) + b":1|c" for n in range(SPELLINGS)), 2_000)
        statsd.send((b"%01000d:1|g|#%s" % (n, tags) for n in range(LARGE_SERIES)), 10_000)
        statsd.send((b"members:%d%s|s" % (n, b"m" * 60_000) for n in range(MEMBERS)), 2_000)
        before = accounted(metlog, statsd.sent)["dropped_by_kernel"]
        good.send([b'{"type":"good"}'] * GOOD, 2_000)
        ledger = accounted(metlog, statsd.sent + GOOD)
        assert ledger["dropped"] == 0, f"series must be rejected before anything is dropped: {ledger}"
        assert {"too_many_series", "window_full"} <= ledger["rejected_by_reason"].keys(), ledger
        expected = GOOD - (ledger["dropped_by_kernel"] - before)
        assert metlog.one("select count(*) from messages") == expected
        metlog.kill()
        metlog.start()
        after = stored(metlog)
        assert (after["rejected"], after["set_aside"]) == (ledger["rejected"], 0), f"the replay differs: {ledger}, then {after}"
        return f"{ledger['rejected_by_reason']}, the same after a kill; {expected} of {GOOD} good messages, {metlog.peak_mib()} MiB"


main(attack)
