"""Whatever happens to the other servers, a query gets the answer that one server gives.

A seeded schedule strikes one or both of the other servers, before a generated query or in the middle of it.
`METLOG_CLUSTER_SEED` chooses another schedule.
"""

import contextlib
import os
import random
import signal
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
import random_sql
from attack import family
from metlog_process import until
from query_cluster import HASTY, UNCACHED, Cluster, comparable, over_hours, send_signal

SEED = int(os.environ.get("METLOG_CLUSTER_SEED", "1"))
MESSAGES = over_hours(random_sql.messages(SEED, 300, payload_bytes=16), 40)
COUNT = "select count(*), sum(pid) from messages where payload <> ''"
# Both queries return rows before they have read all objects, but only the stream is too long to be held back.
SEARCH = f"select pid, payload, unnest({list(range(100))}) as copy from messages where payload <> ''"
STREAM = SEARCH.replace("pid, payload", "pid, repeat(payload, 60)")
FIXED = [COUNT, SEARCH, STREAM, "select pid from messages order by timestamp desc, pid desc limit 250"]


def processes(server, part):
    process, *workers = family(server.process.pid)
    return {"server": [process], "workers": workers, "host": [process, *workers]}[part]


@contextlib.contextmanager
def stopped(_, server):
    server.process.terminate()
    yield
    assert server.process.wait(120) == 0, server.log()
    server.start()


@contextlib.contextmanager
def killed(part, _, server):
    send_signal(processes(server, part), signal.SIGKILL)
    yield
    if part != "workers":
        server.process.wait()
        server.start()


@contextlib.contextmanager
def paused(part, _, server):
    targets = processes(server, part)
    send_signal(targets, signal.SIGSTOP)
    try:
        yield
    finally:
        send_signal(targets, signal.SIGCONT)


@contextlib.contextmanager
def slowed(warehouse, server):
    warehouse.delays[server.name] = 8
    yield
    del warehouse.delays[server.name]


@contextlib.contextmanager
def refused(how, warehouse, server):
    getattr(warehouse, how).add(server.name)
    yield
    getattr(warehouse, how).remove(server.name)


@contextlib.contextmanager
def overloaded(_, server):
    """Clients ask the server for streams, which borrow workers from all others, and never read them."""
    with contextlib.ExitStack() as clients:
        for _ in range(3):
            clients.enter_context(contextlib.closing(server.begin(STREAM)))
        yield


# The faults after which a stream that has begun may break off.
LOSSES = {
    "killed": partial(killed, "server"),
    "without its workers": partial(killed, "workers"),
    "paused": partial(paused, "host"),
    "with paused workers": partial(paused, "workers"),
    "denied": partial(refused, "denied"),
    "cut off": partial(refused, "cut_off"),
}
FAULTS = LOSSES | {"stopped": stopped, "slowed": slowed, "overloaded": overloaded}


def ask_during(warehouse, coordinator, sql, faults, reads):
    """Strikes before the query if `reads` is None, or else once the victims have made that many reads."""
    names = [victim.name for victim in faults]
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as struck:
        with warehouse.hold(names, reads or 0) as hold:
            running = None if reads is None else pool.submit(coordinator.ask, sql)
            until("a victim reads", lambda: not running or hold.waiting or running.done(), 120)
            for victim, fault in faults.items():
                struck.enter_context(FAULTS[fault](warehouse, victim))
        return running.result() if running else coordinator.ask(sql)


def strike_until_noticed(cluster, coordinator, victim, fault, sql):
    def failures():
        lines = coordinator.whole_log().splitlines()
        return sum("cannot use the other servers" in it and f"the server {victim.name} failed" in it for it in lines)

    def has_struck():
        cluster.wait_until_joined()
        assert comparable(sql, ask_during(cluster.warehouse, coordinator, sql, {victim: fault}, 0)) == expected
        return failures() > earlier

    earlier = failures()
    expected = comparable(sql, cluster.listener.ask(sql))
    until(f"a distributed query meets a server that is {fault}", has_struck, 120)


@pytest.mark.parametrize("rounds", [1, pytest.param(8, marks=pytest.mark.full)], ids=["few", "many"])
def test_random_faults_of_other_servers_change_no_answer(binary, tmp_path, rounds):
    chance = random.Random(SEED)
    queries = random_sql.Queries(SEED)
    schedule = list(FAULTS) * rounds
    chance.shuffle(schedule)
    with Cluster(binary, tmp_path) as cluster:
        cluster.store(MESSAGES[30:])
        cluster.send(MESSAGES[:30])
        # Each server has room for two queries.
        options = {"query": HASTY + UNCACHED, "timeout": "10s", "sections": '[limits]\nmemory = "1280MiB"\n'}
        servers = [cluster.add_server(name, **options) for name in "abc"]
        for fault in schedule:
            cluster.wait_until_joined()
            coordinator, victim, third = chance.sample(servers, 3)
            faults = {victim: fault} | ({third: chance.choice(list(FAULTS))} if chance.random() < 0.3 else {})
            sql = chance.choice(FIXED) if chance.random() < 0.4 else queries.query(is_large=False)
            reads = chance.choice([None, 0, 1, 4])
            case = f"{ {server.name: how for server, how in faults.items()} } after {reads} reads, in: {sql}"

            result = ask_during(cluster.warehouse, coordinator, sql, faults, reads)
            # A server that is dead or paused before the query lends no worker, and so can break nothing.
            losses = LOSSES.keys() - ({"killed", "paused"} if reads is None else set())
            if sql == STREAM and result.error and losses & set(faults.values()):
                assert "breaks off" in result.error and "run the query again" in result.error, case
            else:
                assert comparable(sql, result) == comparable(sql, cluster.listener.ask(sql)), case

        # A fault above can miss, since a query may not need the victim. These are repeated until they have struck.
        for fault, sql in [("without its workers", SEARCH), ("denied", COUNT)] * rounds:
            strike_until_noticed(cluster, *chance.sample(servers, 2), fault, sql)
        cluster.wait_until_joined()

        def all_lend(coordinator):
            with cluster.watch(coordinator) as work:
                coordinator.rows(COUNT)
            return len(work.assisted) == 2

        for server in servers:
            until("no loan is left behind", partial(all_lend, server), 120)
