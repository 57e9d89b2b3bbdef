"""Loses known numbers of messages in real clients, on the network, in the kernel and during restarts. The ledger,
`status` and the overview must give each loss once, with its cause.

The test is the network: clients send to its socket, and it passes on the datagrams that it chooses.
"""

import collections
import contextlib
import html
import json
import os
import random
import re
import signal
import socket
import struct
import subprocess
import sys
from pathlib import Path

import pytest
from metlog_process import all_stored, until
from reloading import command

CLIENT = Path(__file__).parents[2] / "clients/python/src"
APPLICATION = """
import collections, json, sys, metlog
options = dict(destinations=sys.argv[1], statsd_destination=sys.argv[2], queue_messages=40)
clients = collections.defaultdict(lambda: metlog.Client(**options))
for line in sys.stdin:
    name, action, count = json.loads(line)
    client = clients[name]
    if action == "queue_full":
        with client._pipe._draining:  # the sender thread is held up
            outcomes = [client.send(("a",), "x" * 1000) for _ in range(40 + count)]
        assert outcomes.count(metlog.Outcome.DROPPED) == count
    for _ in range(count):
        if action == "send":
            client.send(("a",), "x" * 1000)  # two do not fit into one datagram
        elif action == "too_large":
            client.send(("a",), "x" * 70_000)
        elif action == "invalid":
            client.timing("job", None)
    assert client.flush(60)
    stats = client.stats()
    print(json.dumps([client._pipe.datagrams.sender, stats.datagrams, stats.dropped]), flush=True)
"""
#: A socket with this buffer overflows after a dozen datagrams.
SMALL_BUFFER = 'workers = 1\nreceive_buffer = "16KiB"\n'
CAUSES = {"queue_full": "for a full queue", "too_large": "too large for a datagram", "invalid": "invalid"}


class Application:
    """Runs named clients, and returns what they send."""

    def __init__(self, stack):
        self.network, statsd = (stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(2))
        for each in self.network, statsd:
            each.bind(("127.0.0.1", 0))
        self.network.settimeout(60)
        addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in (self.network, statsd)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        environment = os.environ | {"PYTHONPATH": str(CLIENT)}
        program = subprocess.Popen([sys.executable, "-c", APPLICATION, *addresses], env=environment, **pipes)
        self.process = stack.enter_context(program)

    def do(self, name, action, count):
        """Returns the client's numbered datagrams, and the heartbeat that follows them."""
        # Idle heartbeats must not fill the socket.
        self.network.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while self.network.recv(65_536):
                pass
        self.network.settimeout(60)

        print(json.dumps([name, action, count]), file=self.process.stdin, flush=True)
        expected = tuple(json.loads(self.process.stdout.readline()))
        numbered = []
        while True:
            datagram = self.network.recv(65_536)
            if any(datagram[7:15]):
                numbered.append(datagram)
            elif struct.unpack("<3Q", datagram[-64:-40]) == expected:
                return numbered, datagram


def has_message(datagram):
    return len(datagram) > 1_000


def socket_row(port):
    """The bytes that wait at a UDP socket, and its drops, by the kernel's own account."""
    rows = (line.split() for line in Path("/proc/net/udp").read_text().splitlines())
    row = next((row for row in rows if row[1] == f"0100007F:{port:04X}"), None)
    return row and (int(row[4].split(":")[1], 16), int(row[-1]))


def deliver(metlog, datagrams):
    """Sends a few at a time, so that the small buffer loses none."""
    for start in range(0, len(datagrams), 4):
        metlog.send(metlog.metlog, datagrams[start : start + 4])
        until("the socket is empty", lambda: (row := socket_row(metlog.metlog)) and row[0] == 0)


def kernel_drops(metlog):
    return until("the socket is listed", lambda: socket_row(metlog.metlog))[1]


def status(metlog):
    return command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}")


def text_of(metlog, path):
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", metlog.get(path).decode())).split())


class World:
    """One listener and its clients, with the counts that its ledger must have."""

    def __init__(self, seed, metlog, application):
        self.random, self.metlog, self.application = random.Random(seed), metlog, application
        self.counts, self.causes = collections.Counter(), collections.Counter()
        self.heartbeats = {}

    def sent(self, action="send", count=None):
        """What a client sends, which may be its first."""
        name = self.random.randrange(len(self.heartbeats) + 1)
        datagrams, self.heartbeats[name] = self.application.do(name, action, count or self.random.randint(1, 30))
        return datagrams

    def arrive(self, datagrams):
        deliver(self.metlog, datagrams)
        self.counts["received"] += sum(map(has_message, datagrams))

    def client_drops(self, cause):
        count = self.random.randint(2, 9)
        self.arrive(self.sent(cause, count))
        self.causes[cause] += count
        self.counts["dropped_by_clients"] += count

    def network_loses(self):
        datagrams = self.sent(count=self.random.randint(5, 30))
        # The others arrive in any order.
        arriving = self.random.sample(datagrams, self.random.randint(0, len(datagrams) - 2))
        self.arrive(arriving)
        self.counts["lost"] += len(datagrams) - len(arriving)

    def kernel_overflows(self):
        datagrams = self.sent(count=30) + self.sent(count=30)
        process, before = self.metlog.process, kernel_drops(self.metlog)
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        self.metlog.send(self.metlog.metlog, datagrams)
        dropped = kernel_drops(self.metlog) - before
        # A dropped heartbeat leaves no gap, and must not hide a later loss on the network.
        self.metlog.send(self.metlog.metlog, list(self.heartbeats.values()))
        self.counts["dropped_by_kernel"] += kernel_drops(self.metlog) - before
        process.send_signal(signal.SIGCONT)
        assert dropped > 0
        self.counts["received"] += len(datagrams) - dropped
        until("the socket is empty", lambda: (row := socket_row(self.metlog.metlog)) and row[0] == 0)

    def restart(self, end):
        end()
        self.counts["lost"] += len(self.sent())
        self.metlog.start()

    def check(self, step):
        deliver(self.metlog, list(self.heartbeats.values()))
        keys = ["received", "lost", "dropped_by_clients", "dropped_by_kernel", "unknown", "rejected"]
        expected = [self.counts[key] for key in keys], self.causes

        def found():
            ledger = self.metlog.ledger()
            return [ledger[key] for key in keys], ledger.get("dropped_by_clients_by_reason", {})

        with contextlib.suppress(AssertionError):
            until("the ledger has the counts", lambda: found() == expected)
        assert found() == expected, f"{keys} after {step}"


@pytest.mark.parametrize("seed", range(int(os.environ.get("METLOG_SIMULATION_SEEDS", "2"))))
def test_simulation_counts_each_loss_once_with_its_cause(start_metlog, seed):
    metlog = start_metlog(listener=SMALL_BUFFER, flush="200ms", roll="300ms")
    with contextlib.ExitStack() as stack:
        world = World(seed, metlog, Application(stack))
        steps = {
            **{cause: lambda cause=cause: world.client_drops(cause) for cause in CAUSES},
            "network": world.network_loses,
            "kernel": world.kernel_overflows,
            "stop": lambda: world.restart(metlog.stop),
            "kill": lambda: world.restart(metlog.kill),
        }
        names = [*steps, *world.random.choices(["network", "kernel", *steps], k=9)]
        world.random.shuffle(names)
        for count, name in enumerate(names, 1):
            steps[name]()
            world.check(names[:count])

    lost, by_clients, by_kernel = (world.counts[key] for key in ("lost", "dropped_by_clients", "dropped_by_kernel"))
    done = status(metlog)
    places = f"{lost} lost, {by_clients} dropped_by_clients, {by_kernel} dropped_by_kernel"
    assert done.returncode == 1 and done.stderr.strip().endswith(f"lost in transit: {places}"), done.stderr
    overview, pipeline = text_of(metlog, "/"), text_of(metlog, "/overview/pipeline")
    for line in (
        f"{lost} datagrams never arrived",
        f"{by_clients} messages dropped",
        f"{by_kernel} datagrams overflowed",
    ):
        assert f" {line}" in done.stdout and f" {line}" in overview
    for line in f"{lost} lost in transit", f"{by_clients} dropped by clients", f"{by_kernel} dropped by the kernel":
        assert f" {line}" in pipeline
    for cause, count in world.causes.items():
        assert re.search(rf" {cause} +{count}\n", done.stdout) and f" {count} {CAUSES[cause]}" in overview
    all_stored(metlog)
    assert metlog.ledger()["stored"] == world.counts["received"]


def assert_claims_neither(metlog, words):
    done, overview = status(metlog), text_of(metlog, "/")
    assert done.returncode == 0 and metlog.ledger()["lost"] == 0, done.stdout
    for text in done.stdout, overview:
        assert "cannot know" in text and words in text and "nothing was lost" not in text and "Good" not in text, text


@pytest.mark.parametrize("history", ["restart", "new directory", "another listener"])
def test_the_datagrams_before_a_senders_first(start_metlog, tmp_path, history):
    if history == "another listener":
        start_metlog(name="other", command="listen", warehouse=tmp_path)
    if history != "new directory":
        metlog = start_metlog(warehouse=tmp_path)
        metlog.stop()
    with contextlib.ExitStack() as stack:
        application = Application(stack)
        assert sum(len(application.do("shop", "send", 30)[0]) for _ in range(50)) == 1_500
        if history == "new directory":
            metlog = start_metlog()
        else:
            metlog.start()
        datagrams, heartbeat = application.do("shop", "send", 10)
    metlog.send(metlog.metlog, [datagrams[0], heartbeat, *datagrams[1:]])
    until("the ten arrive", lambda: metlog.ledger()["received"] == 10)

    if history == "restart":
        assert status(metlog).stderr.strip().endswith("data was lost in transit: 1,500 lost")
        assert "1,500 datagrams never arrived" in text_of(metlog, "/")
    else:
        assert_claims_neither(metlog, "1,500 datagrams sent before")
        assert metlog.sql("select lost, unknown from senders") == [{"lost": 0, "unknown": 1_500}]


def test_a_restart_under_statsd_traffic_claims_neither_for_a_day(start_metlog, clock):
    metlog = start_metlog()
    metlog.stop()
    metlog.start()
    metlog.send(metlog.statsd, ["logins:1|c"])
    until("it arrives", lambda: metlog.ledger()["received"] == 1)
    assert "nothing was lost in transit" in status(metlog).stdout

    metlog.stop()
    metlog.start()
    assert_claims_neither(metlog, "1 restart under traffic")
    clock.set(clock.now() + 25 * 3_600)
    assert "nothing was lost in the last day" in status(metlog).stdout


def test_the_kernels_drops_of_an_earlier_release_stay(start_metlog, clock):
    metlog = start_metlog()
    metlog.stop()
    history = {"total": 9_836, "last_at": int(clock.now()) * 1_000_000, "before_run": 0}
    (metlog.folder / "data/losses.json").write_text(json.dumps({"kinds": {"dropped_by_kernel": history}}))
    for _ in range(2):
        metlog.start()
        ledger = metlog.ledger()
        assert ledger["dropped_by_kernel"] == ledger["recent_losses"]["dropped_by_kernel"]["count"] == 9_836
        metlog.stop()
