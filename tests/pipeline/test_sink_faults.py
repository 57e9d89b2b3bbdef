"""Random faults before the Graphite, HTTP and Parquet sinks, with stops, kills and reloads.

`METLOG_FAULT_SEEDS=50` runs more seeds.
"""

import contextlib
import json
import os
import random
import signal
import subprocess
import time
import urllib.parse
from collections import Counter

import pytest
from carbon_cache import in_doubt, windows
from faulty_proxy import FAULTS, FaultyProxy
from metlog_process import Carbon, Receiver, all_stored, until
from reloading import command, reload
from stub_store import RemoteMetlog, StubStore

SEEDS = range(int(os.environ.get("METLOG_FAULT_SEEDS", "2")))
CONFIRM_AFTER = 'confirm_after = "500ms"\n'


def counts(carbon):
    return {at: value for (path, at), value in carbon.last().items() if path == "stats.counters.hits.count" and value}


def status(metlog):
    return command(metlog, "status", "--server", f"127.0.0.1:{metlog.http}")


def is_clean(metlog):
    done = status(metlog)
    return done.returncode == 0 and not in_doubt(done.stdout)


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
        until(f"status names the windows {missing}", lambda: missing <= in_doubt(status(metlog).stdout), 60)
        assert status(metlog).returncode == 1

        metlog.kill()
        to_carbon.set(None)
        metlog.start()
        assert sorted(row["payload"] for row in metlog.sql("select payload from messages")) == sorted(payloads)
        until("status is clean", lambda: is_clean(metlog), 60)
        metlog.stop(120)

    assert counts(carbon) == expected
    assert all(len(set(bodies)) == 1 for bodies in receiver.documents.values())
    received = [message["payload"] for bodies in receiver.documents.values() for message in json.loads(bodies[0])]
    assert sorted(received) == sorted(payloads)


def hits_received(carbons, prefix):
    """For each time, the values other than zero that the carbons got for a listener's counter."""
    found = {}
    for path, value, at in (line.split() for carbon in carbons for line in list(carbon.lines)):
        if path == f"{prefix}.stats.counters.hits.count" and float(value):
            found.setdefault(int(at), []).append(float(value))
    return found


@pytest.mark.parametrize("receiver_sums", [False, True])
@pytest.mark.parametrize("seed", SEEDS)
def test_two_listeners_behind_a_balancer(start_metlog, seed, receiver_sums):
    """Carbon-cache ends with every window. A receiver that sums gets none twice, and `status` names the missing."""
    chance = random.Random(seed)
    carbons = [Carbon() for _ in range(3)]
    totals = Counter()

    def send_some():
        for name, metlog in listeners.items():
            count = chance.randint(1, 1000)
            totals[name] += count
            send(metlog, metlog.statsd, [f"hits:{count}|c"])

    with contextlib.ExitStack() as stack:
        for carbon in carbons:
            stack.callback(carbon.close)
        backends = [stack.enter_context(FaultyProxy(carbon.port)) for carbon in carbons]
        balancer = stack.enter_context(FaultyProxy(*(backend.port for backend in backends)))
        sink = f'[sink.graphite]\naddress = "127.0.0.1:{balancer.port}"\nprefix = "{{hostname}}"\n{CONFIRM_AFTER}'
        sink += f"running_totals = {json.dumps(not receiver_sums)}\n"
        listeners = {
            name: start_metlog(name=name, listener=f'hostname = "{name}"\n', extra=sink, roll="3s")
            for name in ["web1", "web2"]
        }

        faults = chance.sample([*FAULTS, "silent", None] * 2, 14)
        disturbances = chance.sample(["stop", "kill", "kill", None, None, None, None] * 2, len(faults))
        for step, (fault, disturbance) in enumerate(zip(faults, disturbances, strict=True)):
            # The fault hits one carbon, or the balancer itself.
            faulty = chance.choice([*backends, balancer])
            for proxy in [*backends, balancer]:
                set_carbon_fault(proxy, fault if proxy is faulty else None, chance)
            send_some()
            time.sleep(chance.uniform(0.8, 2.2))
            disturb(chance.choice(list(listeners.values())), disturbance, step)

        for proxy in [*backends, balancer]:
            proxy.set(None)
        send_some()
        for name, metlog in listeners.items():
            expected = windows(metlog, "hits", totals[name])
            last = max(expected)
            until(f"{name} has caught up", lambda name=name, last=last: last in hits_received(carbons, name), 120)
            until("nothing fails", lambda metlog=metlog: not metlog.health()["problems"], 60)
            if receiver_sums:
                doubted = in_doubt(status(metlog).stdout)
                received = hits_received(carbons, name)
                assert received == {at: [count] for at, count in expected.items() if at in received}
                assert expected.keys() - received.keys() <= doubted
            else:
                metlog.stop(120)
                received = {at: set(values) for at, values in hits_received(carbons, name).items()}
                assert received == {at: {count} for at, count in expected.items()}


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
