"""The wire: a process that carries every packet between the nodes and their switches, impairs some, and logs each probe's fate.

A packet passes twice, when it leaves its source and when it reaches its destination. So the log also shows what nftables dropped
in between. The wire parses the packets itself and shares no code with the agent.
"""
import collections, contextlib, dataclasses, gc, heapq, multiprocessing, os, random, select, socket, time

from . import network
from .hosts import TIMEOUT

PROBE, REPLY, QUERY, REPORT = 1, 2, 3, 4
TCP, UDP, SYN, ACK = 6, 17, 0x02, 0x10
PLAIN_IPV4 = 0x45
# After its first packet, a prober certainly waits this long for replies, and for a report.
REPLY_SECONDS, REPORT_SECONDS = TIMEOUT - 0.1, TIMEOUT + 0.9


@dataclasses.dataclass(frozen=True)
class Impairment:
    """Chances from 0 to 1, times in seconds. A reordered packet is held back for up to `hold`, so that later ones overtake it."""
    loss: float = 0
    duplicate: float = 0
    reorder: float = 0
    delay: float = 0
    hold: float = 0.003


@dataclasses.dataclass(slots=True)
class Exchange:
    """A UDP train, with one bit per probe in the four stages, or a TCP handshake, with counts of SYNs and SYN-ACKs."""
    kind: str
    source: str
    target: str
    port: int
    at: float
    sent: int = 0
    arrived: int = 0
    replied: int = 0
    returned: int = 0
    overdue: int = 0  # of those returned, the ones that came after the timeout
    replied_at: float = 0  # when the first SYN-ACK left
    returned_at: float = 0  # when the first SYN-ACK arrived
    queries: int = 0
    has_report: bool = False  # one that was asked for after the timeout reached the prober in time


class Log(dict):
    """The exchanges, by train or by the handshake's initial sequence number."""

    def note(self, packet, is_delivery):
        if packet[9] == UDP and packet[28:32] == b"MLP1":
            self.datagram(packet, is_delivery)
        elif packet[9] == TCP and packet[33] & SYN:
            self.handshake(packet, is_delivery)

    def begin(self, key, kind, packet):
        self[key] = Exchange(kind, socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20]), int.from_bytes(packet[20:22]), time.time())
        return self[key]

    def datagram(self, packet, is_delivery):
        key, kind, bit = packet[36:52], packet[32], 1 << packet[34]
        train = self.get(key) or self.begin(key, "udp", packet)
        if kind == PROBE and is_delivery:
            train.arrived |= bit
        elif kind == PROBE:
            train.sent |= bit
        elif kind == REPLY and is_delivery:
            train.returned |= bit
            train.overdue |= bit * (time.time() - train.at > REPLY_SECONDS)
        elif kind == REPLY:
            train.replied |= bit
        elif kind == QUERY and not is_delivery:
            train.queries += 1
        elif kind == REPORT and is_delivery and train.queries > 1:
            train.has_report |= time.time() - train.at < REPORT_SECONDS

    def handshake(self, packet, is_delivery):
        if not packet[33] & ACK:
            key = (packet[12:16], packet[20:22], int.from_bytes(packet[24:28]))
            exchange = self.get(key) or self.begin(key, "tcp", packet)
            exchange.sent += not is_delivery
            exchange.arrived += is_delivery
            return
        exchange = self.get((packet[16:20], packet[22:24], (int.from_bytes(packet[28:32]) - 1) % 2**32))
        # SYN-ACKs after the first that arrived are repeated for a lost final ACK, and are no part of the measurement.
        if exchange and not exchange.returned:
            exchange.replied += not is_delivery
            exchange.replied_at = exchange.replied_at or time.time()
            if is_delivery:
                exchange.returned, exchange.returned_at = 1, time.time()
                exchange.overdue = int(exchange.returned_at - exchange.at > REPLY_SECONDS)


class Carrier:
    """The wire's own process."""

    def __init__(self, cables, control):
        self.control, self.log, self.rules, self.held, self.done = control, Log(), {}, [], collections.Counter()
        self.to_switch, self.to_node = dict(cables), {switch: node for node, switch in cables}

    def run(self):
        network.prioritise()
        gc.disable()  # a collection over the log would delay packets
        poll = select.epoll()
        for fd in (*self.to_switch, *self.to_node, self.control.fileno()):
            poll.register(fd, select.EPOLLIN)
        while True:
            for fd, _ in poll.poll(max(0, self.held[0][0] - time.monotonic()) if self.held else None):
                if fd != self.control.fileno():
                    self.carry(fd)
                elif (rules := self.control.recv()) is None:
                    return self.control.send(list(self.log.values()))
                else:
                    self.control.send(self.done)
                    self.rules, self.done = rules, collections.Counter()
            while self.held and self.held[0][0] <= time.monotonic():
                os.write(*heapq.heappop(self.held)[1:])

    def carry(self, fd):
        is_delivery = fd in self.to_node
        onward = self.to_node[fd] if is_delivery else self.to_switch[fd]
        with contextlib.suppress(BlockingIOError):
            while packet := os.read(fd, 2048):
                if packet[0] != PLAIN_IPV4:
                    continue
                self.log.note(packet, is_delivery)
                if not is_delivery and (rule := self.rules.get(packet[12:20])):
                    self.impair(onward, packet, *rule)
                else:
                    os.write(onward, packet)

    def impair(self, onward, packet, how, dice):
        if dice.random() < how.loss:
            return
        copies = 1 + (dice.random() < how.duplicate)
        hold = dice.uniform(0, how.hold) if dice.random() < how.reorder else 0
        self.done.update(duplicated=copies - 1, reordered=hold > 0, delayed=how.delay > 0)
        for _ in range(copies):
            heapq.heappush(self.held, (time.monotonic() + how.delay + hold, onward, packet))


class Wire:
    """Starts and controls the wire. Each direction of each pair has its own random sequence, derived from `seed`."""

    def __init__(self, cables, seed):
        self.seed, (self.control, theirs) = seed, multiprocessing.Pipe()
        multiprocessing.get_context("fork").Process(target=Carrier(cables, theirs).run, daemon=True).start()
        theirs.close()

    def request(self, message):
        self.control.send(message)
        return self.control.recv()

    @contextlib.contextmanager
    def impairing(self, applies, how):
        """Impairs the packets from `source` to `target` wherever `applies(source, target)`."""
        self.request({
            socket.inet_aton(s.address) + socket.inet_aton(t.address): (how, random.Random(f"{self.seed} {s.name} {t.name} {how}"))
            for s in network.NODES for t in network.NODES if applies(s, t)})
        yield
        done = self.request({})
        for wanted, name in ((how.duplicate, "duplicated"), (how.reorder, "reordered"), (how.delay, "delayed")):
            assert done[name] or not wanted, f"the wire has {name} no packet"

    def stop(self):
        """Ends the wire. Returns all exchanges, oldest first."""
        return self.request(None)
