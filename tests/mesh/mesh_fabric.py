"""Sixteen gossiping agents on a fabric of network namespaces, with one fault after the other. Needs root, iproute2, nftables and cc.

A fault begins in the middle of a window and lasts for two. Its verdict must appear in that window or the next, no other verdict may
appear in any window, and every row of `pings` must agree with the wire's log.
"""
import argparse, json, math, os, pathlib, random, sys, tempfile, time
from datetime import datetime, timezone

from fabric import network
from fabric.audit import ROUND_SECONDS, audit, match
from fabric.faults import CASES, HOUR, NEWCOMER, SHORT
from fabric.hosts import INTERVAL, Hosts
from fabric.wire import Wire
from mesh_tables import publish
from mesh_world import verdicts_sql
from metlog_process import Metlog, balanced, until

GRACE = math.ceil(ROUND_SECONDS)
# The wire is a program, whose own delay varies by more than the default threshold.
SHIFT_MICROS = 10_000
HEAD = ["fault", "verdicts", "in window", "UDP probes", "wire: lost forward, reverse, overdue", "agents: forward, reverse, unknown", "TCP: SYN lost, SYN-ACK lost, failed"]


def sleep_until(moment):
    time.sleep(max(0, moment - time.time()))


def start_agents(hosts, metlog, nodes):
    for node in network.NODES:
        hosts.install_agent(node, metlog, peers=[f"{seed.address}:{network.GOSSIP_PORT}" for seed in network.NODES[:2]])
    for node in nodes:
        hosts.start(node)
    pairs = "select count(distinct source || target) from pings where received > 0"
    until("every node probes every other", lambda: time.sleep(1) or metlog.one(pairs) == len(nodes) * (len(nodes) - 1), 90)


def inflict(case, wire, hosts, dice):
    """Returns the start of the first and the end of the last of the three windows that the fault touches."""
    window = case.window * INTERVAL
    begin = math.ceil(time.time() / window) * window
    onset = begin + dice.uniform(0.1, 0.7) * window
    sleep_until(onset)
    with case.fault(wire, hosts):
        sleep_until(onset + 2 * window)
    sleep_until(begin + 3 * window - INTERVAL)  # the next case may have shorter windows
    return begin, begin + 3 * window


def read_rows(metlog):
    """All rows, with `at` as the start of their interval by the true clock."""
    rows = [row for node in network.NODES for row in metlog.sql(
        "select source, target, kind, source_port, sent, received, lost_forward, lost_reverse, lost_unknown, refused, timeouts, syn_retransmits, "
        f"coalesce(rtt_max, 0) as rtt_max, timestamp::bigint / 1e6 as at, received_at::bigint / 1e6 as arrived from pings where source = '{node.name}'")]
    for row in rows:
        row["skew"] = round((row["at"] - row["arrived"]) / HOUR) * HOUR
        row["at"] -= row["skew"]
    return rows


def read_verdicts(metlog, window, begin, end):
    """{(verdict, subject): its first window, from 1}. Earlier windows are read too, as the baseline of latency."""
    first, last = (datetime.fromtimestamp(at, timezone.utc) for at in (begin - 3 * window, end + GRACE))
    found = {}
    for row in metlog.sql(verdicts_sql(first, last, window=f"{window}s", grace=f"{GRACE}s", shift_us=SHIFT_MICROS)):
        number = int(datetime.fromisoformat(row["time"]).timestamp() - begin) // window + 1
        if number >= 1:
            key = row["verdict"], row["subject"]
            found[key] = min(number, found.get(key, number))
    return found


def judge(case, verdicts, pairs, kills):
    """The problems of a case, and its row of the table."""
    totals, wrong = audit(pairs, kills)
    problems = [f"one of {len(wrong)} disagreements: {row} but {exchange}" for row, exchange in wrong[:3]]
    if sorted(verdicts) != sorted(case.verdicts) or any(window > 2 for window in verdicts.values()):
        problems.append(f"expected {case.verdicts} within two windows, found {verdicts}")
    if not totals["sent"] or not case.shows([row for row, _ in pairs if row]):
        problems.append("the rows do not show the fault")
    groups = (["sent"], ["wire_forward", "wire_reverse", "overdue"], ["forward", "reverse", "unknown"], ["syn", "syn_ack", "failed"])
    named = ", ".join(f"`{verdict}` {subject}" for verdict, subject in sorted(verdicts)) or "none"
    when = f"{max(verdicts.values())} ({case.window * INTERVAL} s)" if verdicts else ""
    return problems, [case.title, named, when, *(" / ".join(f"{totals[name]:,}" for name in group) for group in groups)]


def check_reporting(metlog, names):
    """No result was lost on its way, and the page shows what the agents reported about themselves."""
    balanced(ledger := metlog.ledger())
    assert ledger["lost"] == ledger["rejected"] == ledger["dropped"] == 0, json.dumps(ledger)
    page = metlog.get("/mesh").decode()
    assert "CPU and memory of each prober" in page, "the page lacks the probers' usage"
    assert "leave" not in names or "Recent membership changes" in page, "the page lacks the node that left"


def run(options, folder):
    names = [name for name in CASES if name in (SHORT if options.short else options.cases or CASES)]
    wire, hosts, dice = Wire(network.build(), options.seed), Hosts(folder), random.Random(options.seed)
    metlog = Metlog(os.path.abspath(options.binary), folder, roll="30s", bind=network.LISTENER, before_exec=lambda: os.nice(-5))
    start_agents(hosts, metlog, [node for node in network.NODES if node != NEWCOMER or "join" not in names])
    network.prioritise()  # a fault that ends late reaches into the next case's windows
    spans = {name: inflict(CASES[name], wire, hosts, dice) for name in names}
    os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    sleep_until(closed := spans[names[-1]][1] + GRACE)
    until("the listener has caught up", lambda: metlog.one(f"select count(*) from pings where timestamp::bigint / 1e6 between {closed - INTERVAL} and {closed + 60}"), 60)
    for node in list(hosts.processes):
        hosts.stop(node)
    pairs, table, failed = list(match(read_rows(metlog), wire.stop())), [], 0
    for name, (begin, end) in spans.items():
        within = [(row, exchange) for row, exchange in pairs if begin <= (row["at"] if row else exchange.at) < end]
        problems, line = judge(CASES[name], read_verdicts(metlog, CASES[name].window * INTERVAL, begin, end), within, hosts.kills)
        print(f"{'FAIL' if problems else 'pass'}  fabric: {name}, from {begin} to {end}", *problems, sep="\n      ")
        failed += bool(problems)
        table.append(line)
    publish("fabric", HEAD, table, None if failed else options.write)
    check_reporting(metlog, names)
    metlog.stop()
    print(f"{len(names) - failed} passed, {failed} failed")
    return failed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("cases", nargs="*", help=", ".join(CASES))
    parser.add_argument("--short", action="store_true", help="only " + ", ".join(SHORT))
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--write", help="the document that gets the table")
    parser.add_argument("--keep", help="a new folder that keeps the warehouse and the logs")
    options = parser.parse_intermixed_args()
    if unknown := set(options.cases) - set(CASES):
        parser.error(f"no such case: {', '.join(unknown)}; there are {', '.join(CASES)}")
    network.isolate()
    with tempfile.TemporaryDirectory(prefix="metlog-fabric-", ignore_cleanup_errors=True) as temporary:
        folder = pathlib.Path(options.keep or f"{temporary}/run").absolute()
        folder.mkdir()
        sys.exit(1 if run(options, folder) else 0)


if __name__ == "__main__":
    main()
