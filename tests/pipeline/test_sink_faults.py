"""Random faults before the Graphite, HTTP and Parquet sinks, with stops, kills and reloads.

`METLOG_FAULT_SEEDS=50` runs more seeds.
"""

import contextlib
import functools
import json
import os
import random
import signal
import subprocess
import time
import urllib.parse
from collections import Counter

import pytest
from carbon_cache import has_left_queue, in_doubt, run_printed_commands, status_of, windows
from faulty_proxy import FAULTS, FaultyProxy
from graphite_models import ModelGraphite
from metlog_process import Carbon, Receiver, all_stored, until
from reloading import reload
from stub_store import RemoteMetlog, StubStore

SEEDS = range(int(os.environ.get("METLOG_FAULT_SEEDS", "2")))
CONFIRM_AFTER = 'confirm_after = "500ms"\n'


def counts(carbon):
    return {at: value for (path, at), value in carbon.last().items() if path == "stats.counters.hits.count" and value}


def send(metlog, port, datagrams):
    before = metlog.ledger()["received"]
    metlog.send(port, datagrams)
    until("they are in the journal", lambda: metlog.ledger()["received"] == before + len(datagrams))


def set_carbon_fault(proxy, fault, chance):
    # A proxy that gives up quickly must do so within `confirm_after`, as the manual asks.
    amount = chance.random() / (10 if fault == "close" else 1)
    proxy.set(fault, amount, restarts=chance.random() < 0.5)


def refuse_truncated(request):
    return (400, {}, b"IncompleteBody") if len(request.body) < int(request.headers["Content-Length"] or 0) else None


def disturb(metlog, how, step):
    if how == "reload":
        reload(metlog, new=f'[[privacy.rules]]\naction = "hash"\nfields = "unused{step}"\nkey = "dummy-key-of-rule"\n')
    elif how == "kill":
        metlog.kill()
        metlog.start()
    elif how == "stop":
        metlog.process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            metlog.process.wait(2)
        # It is waiting for a sink, if it has not ended.
        metlog.process.send_signal(signal.SIGINT)
        metlog.process.wait(120)
        metlog.start()


@pytest.mark.parametrize("seed", SEEDS)
def test_receivers_end_with_what_was_sent(binary, tmp_path, seed):
    chance = random.Random(seed)
    carbon = Carbon()
    receiver = Receiver()
    payloads = []
    hits = []

    def send_some():
        new = [str(len(payloads) + nth) for nth in range(chance.randint(1, 30))]
        payloads.extend(new)
        send(metlog, metlog.metlog, [json.dumps({"type": "t", "logger": "shop", "payload": text}) for text in new])
        hits.append(chance.randint(1, 1000))
        others = [f"route{nth}:5|ms" for nth in range(chance.randrange(10))]
        send(metlog, metlog.statsd, [f"hits:{hits[-1]}|c", *others])

    with contextlib.ExitStack() as stack:
        stack.callback(carbon.close)
        store = stack.enter_context(StubStore("s3", refuse_truncated))
        ports = [carbon.port, urllib.parse.urlsplit(receiver.url).port, store.server_port]
        proxies = [stack.enter_context(FaultyProxy(port)) for port in ports]
        to_carbon, to_receiver, to_store = proxies
        extra = (
            f'[sink.graphite]\naddress = "127.0.0.1:{to_carbon.port}"\n{CONFIRM_AFTER}'
            f'[sink.http]\nurl = "http://127.0.0.1:{to_receiver.port}/{{uuid}}"\n'
            '[warehouse]\ncompactor = "none"\n[fleet]\nenabled = false\n'
        )
        options = store.options() | {"endpoint": f"http://127.0.0.1:{to_store.port}"}
        metlog = stack.enter_context(RemoteMetlog(binary, tmp_path, store.url, options, extra=extra, roll="300ms"))

        # Each sink meets each fault twice, in an order of its own.
        faults = [*FAULTS, None] * 2
        schedules = [chance.sample(faults, len(faults)) for _ in proxies]
        disturbances = chance.sample(["stop", "kill", "reload", None, None, None] * 2, len(faults))
        for step, disturbance in enumerate(disturbances):
            set_carbon_fault(to_carbon, schedules[0][step], chance)
            for proxy, schedule in zip(proxies[1:], schedules[1:], strict=True):
                proxy.set(schedule[step], chance.random(), restarts=chance.random() < 0.5)
            send_some()
            time.sleep(chance.uniform(0.3, 1.7))
            disturb(metlog, disturbance, step)

        to_receiver.set(None)
        to_store.set(None)
        set_carbon_fault(to_carbon, "close", chance)
        send_some()
        all_stored(metlog)
        expected = windows(metlog, "hits", sum(hits))
        missing = expected.keys() - counts(carbon).keys()
        assert missing
        until(f"status names the windows {missing}", lambda: missing <= in_doubt(status_of(metlog).stdout), 60)
        assert status_of(metlog).returncode == 1

        metlog.kill()
        to_carbon.set(None)
        metlog.start()
        assert sorted(row["payload"] for row in metlog.sql("select payload from messages")) == sorted(payloads)
        until("the queue has caught up", lambda: has_left_queue(metlog, max(expected)), 120)
        until("nothing fails", lambda: status_of(metlog).returncode == 0, 60)
        status = status_of(metlog).stdout
        metlog.stop(120)
        # Only a batch that was closed late, or a frozen carbon's, is left to the operator.
        assert expected.keys() - counts(carbon).keys() <= in_doubt(status)
        if counts(carbon) != expected:
            run_printed_commands(metlog, status)

    assert counts(carbon) == expected
    assert all(len(set(bodies)) == 1 for bodies in receiver.documents.values())
    received = [message["payload"] for bodies in receiver.documents.values() for message in json.loads(bodies[0])]
    assert sorted(received) == sorted(payloads)


# The step and retention of each of whisper's archives, in seconds.
ARCHIVES = [(1, 600), (5, 3600)]
COARSE_STEP = ARCHIVES[1][0]


def rolled_up(counts_by_time):
    totals = Counter()
    for at, count in counts_by_time.items():
        totals[at - at % COARSE_STEP] += count
    return totals


@pytest.mark.parametrize("receiver", ["cache", "aggregator"])
@pytest.mark.parametrize("seed", SEEDS)
def test_graphite_has_the_totals_of_sql_after_the_commands_of_status(start_metlog, tmp_path, clock, seed, receiver):
    """Two listeners send through balancers to a carbon-cache, or to an aggregator that forgets.

    There are two rounds of faults. By the second, whisper has rolled up the first, which no command may destroy.
    """
    chance = random.Random(seed)
    graphite = ModelGraphite(ARCHIVES)
    sent = []

    def start(name, balancer):
        sink = f'[sink.graphite]\naddress = "127.0.0.1:{balancer.port}"\nfinest_retention = "10m"\n{CONFIRM_AFTER}'
        if receiver == "cache":
            sink += 'prefix = "{hostname}"\n'
        else:
            sink += f'running_totals = false\ncache_address = "127.0.0.1:{graphite.servers["cache"].port}"\n'
        options = {"extra": f'{sink}[fleet]\ntimeout = "30s"\n', "warehouse": tmp_path / "warehouse", "roll": "3s"}
        return start_metlog(name=name, listener=f'hostname = "{name}"\n', **options)

    def send_some():
        for metlog in listeners:
            sent.append(chance.randint(1, 1000))
            send(metlog, metlog.statsd, [f"hits:{sent[-1]}|c"])

    def run_faults():
        faults = chance.sample([*FAULTS, "silent", "late", None], len(FAULTS) + 3)
        disturbances = chance.sample(["stop", "kill", "kill", *[None] * 5], len(faults))
        for step, (fault, disturbance) in enumerate(zip(faults, disturbances, strict=True)):
            # The fault hits one of the ways to Graphite, or all that one listener sends.
            faulty = chance.choice([chance.choice(backends), chance.choice(balancers)])
            for proxy in [*backends, *balancers]:
                set_carbon_fault(proxy, fault if proxy is faulty else None, chance)
            send_some()
            time.sleep(chance.uniform(0.8, 2.2))
            disturb(chance.choice(listeners), disturbance, step)
        # One listener's last windows are late, for longer than the aggregator remembers.
        for proxy in [*backends, *balancers]:
            proxy.set(None)
        faulty = chance.choice(balancers)
        faulty.set(chance.choice(["refuse", "stall"]))
        send_some()
        time.sleep(8)
        faulty.set(None)

    def restore():
        expected = windows(listeners[0], "hits", sum(sent))
        for metlog in listeners:
            until("the queue has caught up", functools.partial(has_left_queue, metlog, max(expected)), 120)
        for metlog in listeners:
            run_printed_commands(metlog, status_of(metlog).stdout)
        assert graphite.totals(".hits.count", COARSE_STEP) == rolled_up(expected)

    with contextlib.ExitStack() as stack:
        stack.callback(graphite.close)
        backends = [stack.enter_context(FaultyProxy(graphite.servers[receiver].port)) for _ in range(3)]
        balancers = [stack.enter_context(FaultyProxy(*(backend.port for backend in backends))) for _ in range(2)]
        listeners = [start(name, balancer) for name, balancer in zip(["web1", "web2"], balancers, strict=True)]
        run_faults()
        restore()
        for metlog in listeners:
            metlog.stop(120)
        clock.set(int(clock.now()) + 900)
        for metlog in listeners:
            metlog.start()
        run_faults()
        restore()


def test_a_dead_carbon_keeps_no_messages_in_the_journal(start_metlog):
    carbon = Carbon()
    carbon.close()
    metlog = start_metlog(carbon=carbon, roll="100ms")
    send(metlog, metlog.statsd, ["hits:3|c"])
    expected = windows(metlog, "hits", 3)
    for _ in range(10):
        send(metlog, metlog.metlog, [json.dumps({"type": "t", "payload": "x" * 10_000})] * 5)
    all_stored(metlog)
    until("the journal is small", lambda: json.loads(metlog.get("/api/sinks"))["journal"]["bytes"] < 50_000)
    metlog.kill()
    carbon.open()
    metlog.start()
    metlog.stop()
    carbon.close()
    assert counts(carbon) == expected
