"""The Mesh page and the overview name dead probers, and the headline tells the state at the end of the range."""

import contextlib
import selectors
import signal
import socket
import struct
import subprocess
import threading
import urllib.request

import clock as test_clock
import pytest
import wire
from metlog_process import free_port, until
from web_pages import card, rows, text

MINUTE = 60
GOOD = 'class="state good'


class Probers:
    """Real probers on one host. They share a file, and differ in their flags."""

    def __init__(self, metlog, stack):
        self.metlog, self.stack = metlog, stack
        self.processes, self.seeds = {}, []

    def command(self, name, listen, gossip, settings=""):
        config = self.metlog.folder / f"{name}.toml"
        config.write_text(f'[mesh]\ninterval = "1s"\ntimeout = "500ms"\nkinds = ["udp"]\n{settings}')
        addresses = {"--listen": listen, "--gossip": gossip, "--to": self.metlog.metlog}
        flags = [f"{flag}=127.0.0.1:{port}" for flag, port in addresses.items()]
        flags += [f"--peer=127.0.0.1:{port}" for port in self.seeds]
        return [self.metlog.binary, "mesh", "--config", config, "--name", name, *flags]

    def start(self, name, listen=0, settings=""):
        gossip = free_port(socket.SOCK_DGRAM)
        process = self.stack.enter_context(subprocess.Popen(self.command(name, listen, gossip, settings)))
        self.stack.callback(process.kill)
        self.processes[name] = process
        self.seeds.append(gossip)

    def wait_for_all_pairs(self):
        pairs = len(self.processes) * (len(self.processes) - 1)
        measured = "select count(*) from (select distinct source, target from pings)"
        until("all pairs are measured", lambda: self.metlog.one(measured) == pairs, 60)


class LossyLink:
    """Forwards datagrams to a port and the replies back. While it is lossy, every fourth on the way there is lost."""

    def __init__(self, stack, target):
        self.target, self.is_lossy, self.is_open = ("127.0.0.1", target), True, True
        self.selector = stack.enter_context(selectors.DefaultSelector())
        self.sockets = stack.enter_context(contextlib.ExitStack())
        self.front = self.open(None)
        self.port = self.front.getsockname()[1]
        thread = threading.Thread(target=self.forward)
        thread.start()
        stack.callback(thread.join)
        stack.callback(setattr, self, "is_open", False)

    def open(self, client):
        opened = self.sockets.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        opened.bind(("127.0.0.1", 0))
        self.selector.register(opened, selectors.EVENT_READ, client)
        return opened

    def forward(self):
        onward, count = {}, 0
        while self.is_open:
            for key, _ in self.selector.select(0.1):
                datagram, sender = key.fileobj.recvfrom(65_535)
                if key.data:
                    self.front.sendto(datagram, key.data)
                    continue

                count += 1
                if sender not in onward:
                    onward[sender] = self.open(sender)
                if not (self.is_lossy and count % 4 == 0):
                    onward[sender].sendto(datagram, self.target)


@pytest.fixture
def probers(start_metlog):
    metlog = start_metlog()
    with contextlib.ExitStack() as stack:
        yield Probers(metlog, stack)


def top(metlog, path, next_card):
    """A page up to a card. The rest takes most of the time, and is not waited for."""
    page, end = b"", f'class="card" id="{next_card}"'.encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{metlog.http}{path}", timeout=300) as response:
        while end not in page and (more := response.read1()):
            page += more
    return page[: page.index(end)].decode()


def heat_map(metlog, query=""):
    return top(metlog, f"/mesh?{query}", "verdicts").split('id="heat-map"')[1]


def overview(metlog):
    return top(metlog, "/", "services")


def wait_for_heat_map(metlog, words):
    return until(words, lambda: words in (shown := heat_map(metlog)) and shown, 120)


def silent(page):
    """Each node that a page names as silent, with the first word on its state."""
    notice = page.partition('id="silent-probers"')[2].split("</div>")[0]
    return {words[0]: words[2].rstrip(":") for words in map(str.split, text(notice).split("Node ")[1:])}


def assert_named(metlog, expected):
    """Waits until Mesh and the overview name just these nodes, and returns the heat map. Neither may be green."""

    def wait_for(read):
        return until(f"{read.__name__} names {expected}", lambda: silent(it := read(metlog)) == expected and it, 120)

    shown = wait_for(heat_map)
    assert "green" not in shown.lower() and GOOD not in wait_for(overview)
    return shown


def test_loss_between_probers_and_their_deaths(probers, clock):
    metlog = probers.metlog
    port = free_port(socket.SOCK_DGRAM)
    link = LossyLink(probers.stack, port)
    probers.start("web-1")
    probers.start("web-2")
    probers.start("web-3", port, f'advertise = "127.0.0.1:{link.port}"\n')
    probers.wait_for_all_pairs()
    assert "between nodes" in wait_for_heat_map(metlog, "Inbound packet loss to node web-3.")

    link.is_lossy = False
    clock.set(clock.now() + 4 * MINUTE)
    # The jump of the clock makes all results overdue, and the probers report again one after the other.
    until("all six pairs have a value again", lambda: heat_map(metlog).count('<td class="n ') == 6, 120)
    shown = wait_for_heat_map(metlog, "Green at the end")
    assert "packet loss to node" not in shown and 'class="n bad"' in shown
    while_alive = int(clock.now()) + 1

    probers.processes["web-3"].kill()
    clock.set(clock.now() + 7 * MINUTE)
    assert "Outbound" not in assert_named(metlog, {"web-3": "down"})

    for process in probers.processes.values():
        process.kill()
        process.wait()
    for later in [7 * MINUTE, 180 * MINUTE]:
        clock.set(clock.now() + later)
        assert 'class="n good"' not in assert_named(metlog, dict.fromkeys(probers.processes, "silent"))

    assert silent(heat_map(metlog, f"from={while_alive - 3_600}&to={while_alive}")) == {}


def test_a_stopped_prober_is_named_and_its_only_peer_is_not(probers, clock):
    metlog = probers.metlog
    probers.start("web-1")
    clash = probers.command("web-2", 0, probers.seeds[0])
    probers.start("web-2")
    probers.wait_for_all_pairs()

    refused = subprocess.run(clash, capture_output=True, text=True, timeout=60, check=False)
    assert refused.returncode == 1 and "mesh.gossip: cannot listen" in refused.stderr and "--gossip" in refused.stderr

    probers.processes["web-2"].send_signal(signal.SIGINT)
    assert probers.processes["web-2"].wait(60) == 0
    until("it has left", lambda: metlog.one("select count(*) from messages where fields['state'] = 'leaving'"))
    clock.set(clock.now() + 7 * MINUTE)
    assert 'class="n good"' not in assert_named(metlog, {"web-2": "left"})


def ping(age, source, target, lost=0, late=0):
    """A frame with the result of ten probes, `age` seconds before its datagram."""
    names = b"".join(map(wire.name, [source, "", "", target, "", "", "udp"]))
    counts = [10**7, 64, 0, 0, 10, 10 - lost, 0, 0, lost, lost, 0, 0, late, 0, 0, 0, 0, 0]
    frame = b"\x80" + wire.signed(-age * 10**6) + names + b"".join(map(wire.varint, counts))
    return struct.pack("<H", len(frame)) + frame


def send_rounds(metlog, nodes, ages, state_of):
    """Sends each pair's results of some ages. `state_of` says whether a node is `dead` or `busy` at an age."""
    datagrams = []
    for age in ages:
        frames = [
            ping(age, source, target, 10 * ("dead" in states), 5 * ("busy" in states and "dead" not in states))
            for source in nodes
            for target in nodes
            if source != target and (states := [state_of(source, age), state_of(target, age)])[0] != "dead"
        ]
        header = wire.wire_datagram(1, len(datagrams), test_clock.now_ns() // 1_000, 1, "probers", "mesh", [])
        datagrams.append(header + b"".join(frames))
    metlog.send(metlog.metlog, datagrams)
    until("the results", lambda: metlog.one("select count(distinct timestamp) from pings") == len(ages))


def test_a_node_that_was_dead_and_then_busy_has_two_verdicts_and_no_headline(start_metlog):
    metlog = start_metlog()

    def state_of(node, age):
        if node == "web-3" and 4 * MINUTE <= age < 14 * MINUTE:
            return "dead" if age >= 9 * MINUTE else "busy"
        return "well"

    send_rounds(metlog, [f"web-{number}" for number in range(6)], range(20 * MINUTE, -1, -10), state_of)
    verdicts = [row.partition(" node ") for row in rows(card(metlog, "/mesh", "verdicts"))]
    assert [(verdict, rest.split()[0]) for verdict, _, rest in verdicts] == [
        ("host overloaded", "web-3"),
        ("host down", "web-3"),
    ]
    headline = heat_map(metlog).partition("<table")[0]
    assert "web-3" not in headline and "Green at the end" in headline
    assert GOOD in overview(metlog)

    assert silent(heat_map(metlog, "to=-10m")) == {"web-3": "down"}
    assert "All green." in heat_map(metlog, "to=-15m")
