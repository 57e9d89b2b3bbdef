"""A busy fleet of the previous release is upgraded one process at a time, in the manual's order, and loses nothing.

`METLOG_TEST_PREVIOUS_RELEASE` is a directory with that release's `metlog` and `metlog-agent`.
"""

import contextlib
import fcntl
import http.client
import json
import os
import socket
import subprocess
import sys
import threading
from collections import Counter
from datetime import timedelta
from pathlib import Path

import clock
import pytest
from gateway_proxy import request
from metlog_process import Metlog, all_stored, command_line, free_port, until
from release_archives import FLEET, GATEWAY, KEY, run
from reloading import sending

VARIABLE = "METLOG_TEST_PREVIOUS_RELEASE"
pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(VARIABLE not in os.environ, reason=f"needs the previous release's programs in {VARIABLE}"),
]

CLIENT = Path(__file__).parents[2] / "clients/python/src"
APPLICATION = """
import json, sys, metlog
name, messages, statsd = sys.argv[1:]
metlog.init(logger=name, destinations=messages, statsd_destination=statsd)
for line in sys.stdin:
    number, step = json.loads(line)
    metlog.message(str(number), type="datagram")
    metlog.incr("orders", number + 1, tags={"to": name, "step": step})
    assert metlog.flush(60)
    print(flush=True)
"""
SETTINGS = f'{FLEET}token = "{KEY}"\nnetworks = ["127.0.0.1"]\n[warehouse]\ninterval = "5s"\n'
# In the order of upgrading. Only `web` is behind the gateway.
PROCESSES = {
    "first": ("metlog", "up"),
    "second": ("metlog", "up"),
    "gateway": ("metlog", "listen"),
    "db": ("metlog-agent", "listen"),
    "web": ("metlog-agent", "listen"),
}
SERVERS = ("first", "second")
MESSAGES = "select logger, type, cast(payload as bigint) as number from messages"
ORDERS = (
    "select tags['to'] as name, tags['step'] as step, sum(count) as n from metrics where name = 'orders' group by 1, 2"
)


class Host(Metlog):
    """A listener whose UDP sockets stay open between its processes, as under systemd. Otherwise no guarantee would
    cover the datagrams that are sent while it is down."""

    def __init__(self, stack, binary, folder, **options):
        self.stack, self.held, self.intake = stack, [], free_port()
        folder.mkdir()
        super().__init__(binary, folder, listener=f'http = "127.0.0.1:{self.intake}"\n', **options)

    def hold(self, port):
        with socket.socket(type=socket.SOCK_DGRAM) as held:
            held.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
            held.bind(("127.0.0.1", port))
            # Above the numbers that the process gets it under.
            number = fcntl.fcntl(held, fcntl.F_DUPFD_CLOEXEC, 100)
        self.stack.callback(os.close, number)
        return number

    def start(self):
        self.held = self.held or [self.hold(self.metlog), self.hold(self.statsd)]
        activate = 'LISTEN_PID=$$ LISTEN_FDS=2 exec "$@" 3<&{}- 4<&{}-'.format(*self.held)
        command = ["bash", "-c", activate, "-", *command_line(self.binary, self.command, self.config)]
        with open(self.folder / "metlog.log", "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, pass_fds=self.held)
        self.stack.callback(self.kill)
        until("it responds", self.responds, 60)

    def responds(self):
        assert self.process.poll() is None, self.log()
        with contextlib.suppress(OSError):
            return self.health()

    def run(self, *arguments):
        return run(self.binary, *arguments, "--config", self.config)


class Traffic:
    """What one host is sent. Each turn has a message and a counter from metlog's client, and an HTTP request."""

    def __init__(self, stack, name, host):
        self.name, self.host, self.lock = name, host, threading.Lock()
        self.step, self.turns, self.acknowledged, self.orders = 0, 0, [], Counter()
        command = [sys.executable, "-c", APPLICATION, name, f"127.0.0.1:{host.metlog}", f"127.0.0.1:{host.statsd}"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.client = stack.enter_context(subprocess.Popen(command, env=os.environ | {"PYTHONPATH": CLIENT}, **pipes))

    def send(self, number):
        with self.lock:
            print(json.dumps([number, self.step]), file=self.client.stdin, flush=True)
            assert self.client.stdout.readline(), "the client has failed"
            self.turns += 1
            self.orders[self.name, str(self.step)] += number + 1

            # An hour that is over gets merged and has its originals replaced, by either release.
            timestamp = (clock.utc() - timedelta(hours=3)).isoformat()
            body = json.dumps(
                [{"type": "request", "logger": self.name, "payload": str(number), "timestamp": timestamp}]
            )
            with contextlib.suppress(OSError, http.client.HTTPException):
                status, response = request(self.host.intake, "/api/messages", {}, body)
                if status == 200 and json.loads(response)["accepted"] == 1:
                    self.acknowledged.append(number)

    def end_step(self):
        """Returns the messages and sums so far, once the host has received them. Later counters get another tag."""
        with self.lock:
            count = 2 * self.turns + len(self.acknowledged)
            until(f"{self.name} receives {count}", lambda: self.host.ledger()["received"] >= count)
            self.step += 1
            datagrams = {(self.name, "datagram", number) for number in range(self.turns)}
            return datagrams | {(self.name, "request", number) for number in self.acknowledged}, dict(self.orders)


def start_fleet(stack, programs, folder):
    hosts = {}
    for name, (program, command) in PROCESSES.items():
        options = {"name": name, "command": command, "roll": "3s", "warehouse": folder / "warehouse", "extra": SETTINGS}
        if name == "gateway":
            options["extra"] += GATEWAY
        if name == "web":
            forward = f'gateways = ["http://127.0.0.1:{hosts["gateway"].intake}"]\ntoken = "{KEY}"\n'
            options |= {"forward": forward, "extra": ""}
        hosts[name] = Host(stack, programs / program, folder / name, **options)
    return hosts


def messages_of(rows):
    """Fails if a message is there twice."""
    found = Counter((row["logger"], row["type"], row["number"]) for row in rows)
    assert not [message for message, count in found.items() if count > 1]
    return set(found)


def orders_of(rows):
    return {(row["name"], row["step"]): row["n"] for row in rows}


def wait_until_known(server):
    """A server may overlook a listener for some seconds after its start."""
    expected = dict.fromkeys(PROCESSES, "up") | {"web": "isolated"}
    query = "select name, state from listeners"
    until("the fleet is known", lambda: {row["name"]: row["state"] for row in server.sql(query)} == expected, 60)


def assert_queries_are_complete(hosts, traffic):
    """All that was sent so far is in each server's first result, also once that server's release has merged it."""
    turns = [each.turns for each in traffic]
    until("more is sent", lambda: all(each.turns >= before + 10 for each, before in zip(traffic, turns, strict=True)))
    messages, orders = set(), {}
    for each in traffic:
        own_messages, own_orders = each.end_step()
        messages |= own_messages
        orders |= own_orders

    # Queries see a counter once its window has closed, and a row from behind a gateway once it is stored.
    all_stored(hosts["web"])
    servers = [hosts[name] for name in SERVERS]
    for server in servers:
        wait_until_known(server)
        until("the windows close", lambda server=server: orders.items() <= orders_of(server.sql(ORDERS)).items(), 60)

    for merger in [None, *servers]:
        if merger:
            merger.run("compact")
        for server in servers:
            assert not messages - messages_of(server.sql(MESSAGES))
            assert orders.items() <= orders_of(server.sql(ORDERS)).items()


def test_a_fleet_is_upgraded_one_process_at_a_time_and_loses_nothing(binary, tmp_path):
    with contextlib.ExitStack() as stack:
        hosts = start_fleet(stack, Path(os.environ[VARIABLE]).absolute(), tmp_path)
        traffic = [Traffic(stack, name, host) for name, host in hosts.items()]

        with contextlib.ExitStack() as senders:
            for each in traffic:
                senders.enter_context(sending(each.send, 0.1))
            assert_queries_are_complete(hosts, traffic)
            for each in traffic:
                host = each.host
                host.binary = Path(binary).with_name(host.binary.name)
                host.run("check", "--online")
                host.stop()
                turns = each.turns
                until("datagrams are sent while it is down", lambda each=each, turns=turns: each.turns > turns + 2)
                host.start()
                assert_queries_are_complete(hosts, traffic)
                host.run("status")

        ends = [each.end_step() for each in traffic]
        for host in hosts.values():
            all_stored(host)
            assert host.ledger()["rejected"] == host.ledger()["lost"] == 0
            host.run("status")
        hosts["first"].run("status", "--fleet")
        for host in reversed(hosts.values()):
            host.stop()

    # Now only the warehouse has rows. A request that got no response may be among them.
    def stored(query):
        return json.loads(run(binary, "query", "--format", "json", "--warehouse", tmp_path / "warehouse", query))

    messages = set().union(*(own for own, _ in ends))
    unanswered = {(each.name, "request", number) for each in traffic for number in range(each.turns)}
    assert messages <= messages_of(stored(MESSAGES)) <= messages | unanswered
    assert orders_of(stored(ORDERS)) == {key: total for _, own in ends for key, total in own.items()}
    assert list(tmp_path.glob("warehouse/messages/*/*/metlog.merged-*.parquet"))
    hosts["first"].run("verify")
