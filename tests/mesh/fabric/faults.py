"""The faults and the verdicts that each must get. A fault is a function of the wire and the hosts that returns a context manager."""
import contextlib, dataclasses, signal, typing

from .network import FIRST_SOURCE_PORT, NODES, dropping
from .wire import Impairment

X, Y, NEWCOMER = NODES[6], NODES[12], NODES[11]
RACK, PAIR, SPINE = f"dc/rack{X.rack}", f"{X.name} - {Y.name}", "spine of dc"
HOUR = 3600


@dataclasses.dataclass
class Case:
    title: str
    fault: typing.Callable
    verdicts: list
    window: int = 6  # in intervals: six is the ratio of the defaults
    shows: typing.Callable = lambda rows: True  # what the rows of `pings` must show where no verdict proves that the fault happened


def by_wire(applies, **how):
    return lambda wire, hosts: wire.impairing(applies, Impairment(**how))


def by_nftables(router, *matches):
    return lambda wire, hosts: dropping(router, *matches)


def from_x(source, target):
    return source == X


def to_x(source, target):
    return target == X


def from_rack(source, target):
    return source.rack == X.rack != target.rack


def to_rack(source, target):
    return from_rack(target, source)


@contextlib.contextmanager
def killed(wire, hosts):
    hosts.stop(X)
    yield
    hosts.start(X)


@contextlib.contextmanager
def wrong_clocks(wire, hosts):
    hosts.set_clock(X, HOUR)
    hosts.set_clock(Y, -HOUR)
    yield
    hosts.set_clock(X, 0)
    hosts.set_clock(Y, 0)


def both(first, second):
    @contextlib.contextmanager
    def fault(wire, hosts):
        with first(wire, hosts), second(wire, hosts):
            yield
    return fault


def clocks_differ_and_round_trips_do_not(rows):
    measured = [row for row in rows if row["kind"] == "udp" and row["rtt_max"]]
    return {row["skew"] for row in measured} == {-HOUR, 0, HOUR} and max(row["rtt_max"] for row in measured) < 1e6


def newcomer_probes_and_is_probed(rows):
    pairs = {(row["source"], row["target"]) for row in rows if row["received"]}
    return sum(NEWCOMER.name in pair for pair in pairs) == 2 * (len(NODES) - 1)


Y_TO_X = f"ip saddr {Y.address} ip daddr {X.address}"
CASES = {
    "join": Case("a node joins", lambda wire, hosts: contextlib.nullcontext(hosts.start(NEWCOMER)), [], shows=newcomer_probes_and_is_probed),
    "healthy": Case("none", lambda wire, hosts: contextlib.nullcontext(), []),
    "node-up": Case("20 % loss from a node", by_wire(from_x, loss=0.2), [("up_side", X.name)]),
    "node-down": Case("5 % loss to a node", by_wire(to_x, loss=0.05), [("down_side", X.name)]),
    "rack-up": Case("1 % loss from a rack", by_wire(from_rack, loss=0.01), [("up_side", RACK)]),
    "rack-faint": Case("0.1 % loss from a rack", by_wire(from_rack, loss=0.001), [("up_side", RACK)], window=30),
    "rack-down": Case("10 % loss to a rack, 20 % reordered, 10 % duplicated", by_wire(to_rack, loss=0.1, reorder=0.2, duplicate=0.1), [("down_side", RACK)]),
    "disorder": Case("30 % reordered and 30 % duplicated from a node", by_wire(from_x, reorder=0.3, duplicate=0.3), []),
    "delay": Case("30 ms of delay from one rack to another", by_wire(lambda s, t: (s.rack, t.rack) == (X.rack, Y.rack), delay=0.03),
                  [("latency_shift", f"{RACK} - dc/rack{Y.rack}")]),
    "pair": Case("a black-holed pair", by_nftables("tor1", Y_TO_X), [("black_hole", PAIR)]),
    "tuple": Case("a black-holed 5-tuple", by_nftables("tor1", f"{Y_TO_X} udp sport {FIRST_SOURCE_PORT + 3}"), [("black_hole_tuple", PAIR)], window=15),
    "lossy-spine": Case("a spine loses 2 %", by_nftables("spine0", "numgen random mod 100 < 2"), [("spine", SPINE)]),
    "dead-spine": Case("a dead spine", by_nftables("spine0", ""), [("spine", SPINE)]),
    "rack-cut": Case("a rack is cut off", by_nftables("tor1", 'iifname "up*"', 'oifname "up*"'), [("cut_off", RACK)]),
    "link": Case("a node's link is down", by_wire(lambda s, t: X in (s, t), loss=1), [("link_down", X.name)]),
    "killed": Case("a node is killed", killed, [("host", X.name)]),
    "two": Case("a node is killed, and 5 % loss from another", both(killed, by_wire(lambda s, t: s == Y, loss=0.05)), [("host", X.name), ("up_side", Y.name)]),
    "clocks": Case("one clock an hour ahead, one an hour behind", wrong_clocks, [], shows=clocks_differ_and_round_trips_do_not),
    "clocks-loss": Case("the same, and 10 % loss from the first", both(wrong_clocks, by_wire(from_x, loss=0.1)), [("up_side", X.name)]),
    "starved": Case("a host's CPU is taken", lambda wire, hosts: hosts.starving(X), [("host", X.name)]),
    "leave": Case("a node leaves", lambda wire, hosts: contextlib.nullcontext(hosts.stop(NEWCOMER, signal.SIGTERM)), []),
}
SHORT = ["rack-down", "pair", "killed"]
