"""A mesh of 10,000 nodes without sockets: the real planner, simulated UDP trains, and the shipped verdicts in metlog's query engine."""
import argparse, datetime, math, pathlib, subprocess, time

import numpy as np, pyarrow as pa, pyarrow.parquet as parquet

from mesh_tables import publish
from mesh_world import PINGS, REPORT, verdicts_sql
from metlog_process import running

RACKS, TRAIN, INTERVAL, WINDOW, GRACE = 10, 10, 10, 60, 30
ROUNDS, BACKGROUND, QUERY_MEMORY = WINDOW // INTERVAL, 1e-5, "1GiB"
BEGIN = datetime.datetime(2026, 3, 4, 5, tzinfo=datetime.timezone.utc)
DEFAULTS = {parameter["name"]: parameter["default"] for parameter in REPORT["parameters"]}
EXPECTED = [("down_side", "n109"), ("up_side", "n57"), ("up_side", "z3/r4")]


def tail(mean, k):
    """The Poisson probability of k or more, for k well above the mean."""
    return sum(math.exp(-mean + i * math.log(mean) - math.lgamma(i + 1)) for i in range(k, k + 100))


class Mesh:
    def __init__(self, plan, nodes, zones):
        listed = subprocess.run([plan, str(nodes), str(zones)], capture_output=True, check=True).stdout
        self.source, self.target = np.array(listed.split(), dtype=np.int32).reshape(-1, 2).T
        self.zone, self.rack = np.arange(nodes) % zones, (np.arange(nodes) // zones) % RACKS
        self.place, self.dice = self.zone * RACKS + self.rack, np.random.default_rng(1)

    def loss(self, source, target, is_faulty):
        """The chance of a loss for each edge: 1 % from a rack, 2 % from one node and 2 % to another."""
        from_rack = (self.place[source] == 3 * RACKS + 4) & (self.place[source] != self.place[target])
        return BACKGROUND + is_faulty * (0.01 * from_rack + 0.02 * (source == 57) + 0.02 * (target == 109))

    def interval(self, at, is_faulty):
        """The rows of `pings` of one interval."""
        forward = self.dice.binomial(TRAIN, self.loss(self.source, self.target, is_faulty))
        reverse = self.dice.binomial(TRAIN - forward, self.loss(self.target, self.source, is_faulty))
        received = TRAIN - forward - reverse
        columns = dict(received=received, lost_forward=forward, lost_reverse=reverse, rtt_count=received, rtt_sum=received * 120)
        for side, nodes in (("source", self.source), ("target", self.target)):
            for suffix, prefix, values in (("", "n", nodes), ("_zone", "z", self.zone[nodes]), ("_rack", "r", self.rack[nodes])):
                columns[side + suffix] = pa.array([f"{prefix}{n}" for n in range(values.max() + 1)]).take(values)
        constants = dict(timestamp=at, received_at=at, kind="udp", sent=TRAIN, sketch=None, interval_seconds=INTERVAL)
        constant = lambda field: pa.repeat(pa.scalar(constants.get(field.name, 0), field.type), len(forward))
        return pa.table([columns[field.name] if field.name in columns else constant(field) for field in PINGS], schema=PINGS)

    def verdicts(self, binary, faulty_rounds):
        """The verdicts of a window whose last intervals have the faults, and the seconds that the query took."""
        with running(binary, extra=f'memory = "{QUERY_MEMORY}"\ntime_max = "10m"\n') as metlog:
            folder = metlog.folder / f"warehouse/pings/dt={BEGIN:%Y-%m-%d}/hour={BEGIN:%H}"
            folder.mkdir(parents=True)
            for n in range(ROUNDS):
                rows = self.interval(BEGIN + datetime.timedelta(seconds=n * INTERVAL), n >= ROUNDS - faulty_rounds)
                parquet.write_table(rows, folder / f"simulated-{n + 1:012}.parquet")
            assert metlog.one("select count(*) from pings") == ROUNDS * len(self.source)
            began = time.monotonic()
            found = metlog.sql(verdicts_sql(BEGIN, BEGIN + datetime.timedelta(seconds=WINDOW + GRACE)), timeout=600)
            return sorted((row["verdict"], row["subject"]) for row in found), time.monotonic() - began

    def false_alarms(self):
        """An upper bound per day for independent losses: the chance that anything that can be named passes the loss thresholds alone."""
        source, target, zone, place = self.source, self.target, self.zone, self.place
        between = zone[source] != zone[target]
        nodes_and_links = [source, zone[source][between], place[source] * len(place) + place[target],
                           (zone[source] * len(zone) + zone[target])[between], np.arange(len(source))]
        # Pairs inside of these lose in both directions against one count of probes, which at worst halves the threshold.
        racks_and_spines = [place[source], zone[source][~between], between[between]]
        chance = 0
        for subject, share in [(subject, 1) for subject in nodes_and_links] + [(subject, 0.5) for subject in racks_and_spines]:
            for edges, times in zip(*np.unique(np.unique(subject, return_counts=True)[1], return_counts=True)):
                sent = 2 * int(edges) * TRAIN * ROUNDS  # each edge is probed from both ends
                chance += 2 * times * tail(sent * BACKGROUND, max(DEFAULTS["least"], math.ceil(DEFAULTS["loss"] * sent * share)))
        return chance * 86_400 / WINDOW


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=lambda path: pathlib.Path(path).absolute())
    parser.add_argument("plan", help="the built example `plan` of the crate metlog-mesh")
    parser.add_argument("nodes", type=int, nargs="?", default=10_000)
    parser.add_argument("zones", type=int, nargs="?", default=50)
    parser.add_argument("--write", help="the document that gets the table")
    options = parser.parse_intermixed_args()
    mesh = Mesh(options.plan, options.nodes, options.zones)
    pairs, peers = len(mesh.source), np.bincount(mesh.source)
    (healthy, begun, filled), seconds = zip(*(mesh.verdicts(options.binary, rounds) for rounds in (0, 1, ROUNDS)))
    assert healthy == [] and set(begun) <= set(EXPECTED) and filled == EXPECTED, (healthy, begun, filled)
    needed = INTERVAL if begun == EXPECTED else WINDOW
    words = lambda verdicts: ", ".join(f"`{verdict}` {subject}" for verdict, subject in verdicts) or "none"
    publish("simulation", ["quantity", "result"], [
        ("nodes, zones, racks", f"{options.nodes:,}, {options.zones}, {options.zones * RACKS}"),
        ("directed pairs", f"{pairs:,}"),
        ("peers of a node: min, mean, max", f"{peers.min()}, {peers.mean():.0f}, {peers.max()}"),
        ("UDP probes per node and second", f"{peers.mean() * TRAIN / INTERVAL:.0f}"),
        ("rows per day and kind of probe", f"{pairs * 86_400 / INTERVAL:.2e}"),
        ("verdicts without a fault", words(healthy)),
        (f"verdicts with the faults in the last {INTERVAL} s of the window", words(begun)),
        ("verdicts with the faults in the whole window", words(filled)),
        ("hence from a fault's onset until its window closes", f"{needed + GRACE} to {needed + WINDOW + GRACE} s"),
        (f"query of one window ({pairs * ROUNDS:,} rows) with `memory = \"{QUERY_MEMORY}\"`", f"{min(seconds):.0f} to {max(seconds):.0f} s"),
        ("false alarms per day, calculated upper bound", f"{mesh.false_alarms():.1g}"),
    ], options.write)


if __name__ == "__main__":
    main()
