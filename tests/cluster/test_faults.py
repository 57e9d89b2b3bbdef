"""Servers that die, freeze or do not belong give no wrong result, and no query leaves work behind.

The store holds reads back, so that a fault strikes in mid-query. `METLOG_CLUSTER_SEED` chooses other faults.
"""

import contextlib
import hashlib
import http.client
import os
import random
import shutil
import signal
import socket
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
import random_sql
from attack import family
from metlog_process import free_port, until
from query_cluster import FLEET_TOKEN, PATIENT, UNCACHED, Cluster, Result, over_hours, result_of

SEED = int(os.environ.get("METLOG_CLUSTER_SEED", "1"))
MESSAGES = over_hours(random_sql.messages(SEED, 600, payload_bytes=16), 60)
COUNT = "select count(*), sum(pid) from messages where payload <> ''"
NEWEST_FIRST = sorted(MESSAGES, key=lambda message: (message["timestamp"], message["pid"]), reverse=True)
# Only the last query can return rows before it has read all objects.
EXPORT = f"select pid, payload, unnest({list(range(100))}) as copy from messages"
EXPECTED = {
    COUNT: [(len(MESSAGES), sum(message["pid"] for message in MESSAGES))],
    "select logger, count(payload) from messages group by 1": Counter(it["logger"] for it in MESSAGES).items(),
    "select pid from messages order by timestamp desc, pid desc limit 500": [(it["pid"],) for it in NEWEST_FIRST[:500]],
    EXPORT: [(message["pid"], message["payload"], copy) for message in MESSAGES for copy in range(100)],
}
EXACT_COUNT = Result(EXPECTED[COUNT])


@pytest.fixture
def cluster(binary, tmp_path):
    """Stored and hot rows, and no server yet."""
    with Cluster(binary, tmp_path) as cluster:
        cluster.store(MESSAGES[50:])
        cluster.send(MESSAGES[:50])
        yield cluster


def join(cluster, **options):
    servers = [cluster.add_server(name, **options) for name in "abc"]
    cluster.wait_until_joined()
    return servers


def send_signal(processes, number):
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


@contextlib.contextmanager
def struck(server, part, number):
    """Kills or freezes a server's process, its workers, or all of them. Afterwards, none of them is left."""
    process, *workers = family(server.process.pid)
    targets = {"server": [process], "workers": workers, "host": [process, *workers]}[part]
    send_signal(targets, number)
    try:
        yield
    finally:
        if number == signal.SIGSTOP:
            send_signal(targets, signal.SIGKILL)
        server.kill()


@pytest.mark.parametrize("rounds", [1, pytest.param(8, marks=pytest.mark.full)], ids=["few", "many"])
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_a_server_that_is_lost_in_mid_query_gives_no_wrong_result(cluster, number, rounds):
    chance = random.Random(f"{SEED} {number.name}")
    servers = join(cluster, distribute_from=0, timeout="3s")
    for part in ["server", "workers", "host"] * rounds:
        coordinator, victim, survivor = chance.sample(servers, 3)
        sql = chance.choice(list(EXPECTED))
        after = chance.randrange(6)
        case = f"{number.name} for the {part} of {victim.name} after {after} reads, in: {sql}"
        with ThreadPoolExecutor() as pool, cluster.warehouse.hold([victim.name], after) as hold:
            running = pool.submit(coordinator.ask, sql)
            until(f"the reads before {case}", lambda: hold.waiting, 60)
            with struck(victim, part, number):
                hold.release()
                result = running.result()
                if sql != EXPORT or not result.error:
                    assert (result.error, result.partial) == (None, None), case
                    assert sorted(result.rows) == sorted(EXPECTED[sql]), case

                # The next query does not wait for the lost server, because the plan has no place for that server.
                assert "on 2 servers" in coordinator.placement(COUNT), case
                with cluster.watch(survivor) as work:
                    assert coordinator.ask(COUNT) == EXACT_COUNT, case
                assert work.coordinated == {coordinator.name: 1} and work.assisted == {survivor.name: 1}, case
                assert set(work.reads) == {survivor.name}, case
        victim.start()
        cluster.wait_until_joined()


def test_a_server_that_is_lost_after_the_first_rows_fails_the_query(cluster):
    a, b, _ = join(cluster)
    # A result of up to 4 MiB is complete before its first byte is sent.
    sql = EXPORT.replace("payload", "repeat(payload, 20)")
    with cluster.warehouse.hold(["b"]) as hold, contextlib.closing(a.begin(sql)) as connection:
        response = connection.getresponse()
        assert response.read(1000).startswith(b"[")
        until("b reads", lambda: hold.waiting)
        b.kill()
        with pytest.raises(http.client.IncompleteRead):
            response.read()
    assert a.ask(COUNT) == EXACT_COUNT


@pytest.mark.parametrize("fault", ["cut_off", "denied"])
def test_the_others_read_for_a_server_that_cannot_read_the_store(cluster, fault):
    a, _, _ = join(cluster, query=f'{UNCACHED}time_max = "10m"\n')
    with cluster.watch(a) as work:
        getattr(cluster.warehouse, fault).add("c")
        assert a.ask(COUNT) == EXACT_COUNT
    assert work.assisted["c"] == 1
    assert "warehouse" in a.servers()["c"]["problem"]
    with cluster.watch(a) as work:
        assert a.ask(COUNT) == EXACT_COUNT
    assert work.coordinated == {"a": 1} and work.assisted == {"b": 1}


def test_servers_of_another_build_or_token_get_no_work(cluster, binary, tmp_path):
    other_build = tmp_path / "metlog"
    cluster.callback(other_build.unlink)
    with open(shutil.copy(binary, other_build), "ab") as program:
        program.write(b"\0")
    a = cluster.add_server("a")
    cluster.add_server("b")
    strangers = [cluster.add_server("newer", binary=other_build), cluster.add_server("foreign", token=FLEET_TOKEN * 2)]
    a.wait_for("ab")
    assert "another build" in a.servers()["newer"]["problem"]
    assert "not signed with this server's fleet.token" in a.servers()["foreign"]["problem"]
    with cluster.watch(a) as work:
        assert a.ask(COUNT) == EXACT_COUNT
    assert work.assisted == {"b": 1} and set(work.reads) == {"a", "b"}
    for stranger in strangers:
        stranger.wait_for([stranger.name])
    assert "no other server is available" in strangers[0].placement(COUNT)


def test_a_call_without_a_valid_signature_is_refused(binary, tmp_path):
    with Cluster(binary, tmp_path) as cluster:
        server = cluster.add_server("a")
        address = server.servers()["a"]["address"]
        assert address.startswith("127.0.0.1:")
        digest = f"metlog-digest: {hashlib.sha256().hexdigest()}"
        for path in ["status", "borrow/1", "call/1"]:
            for authorization in ["", "wrong", f"Bearer {FLEET_TOKEN}"]:
                curl = ["curl", "--silent", "--http2-prior-knowledge", "--noproxy", "*", "--data", ""]
                curl += ["--header", digest, "--header", f"authorization: {authorization}"]
                curl += ["--write-out", " %{http_code}", f"http://{address}/servers/{path}"]
                response = subprocess.run(curl, capture_output=True, text=True, check=True).stdout
                assert "not signed" in response and response.endswith(" 401"), (path, authorization)
        assert server.servers()["a"]["assisted"] == 0


@pytest.mark.parametrize("cause", ["its client leaves", "its coordinator is killed"])
def test_remote_work_ends_with_its_query(cluster, cause):
    a, b, c = join(cluster, distribute_from=0, query=f"{PATIENT}{UNCACHED}concurrency = 1\n")
    with cluster.warehouse.hold("bc") as hold, contextlib.closing(a.begin(COUNT)) as connection:
        until("the other servers read", lambda: hold.waiting == {"b", "c"})
        # The reads that wait still do so, and later reads pass.
        cluster.warehouse.current_hold = None

        def c_has_a_worker_to_lend():
            with cluster.watch(b) as work:
                assert b.ask(COUNT) == EXACT_COUNT
            return work.assisted["c"]

        assert not c_has_a_worker_to_lend()
        if cause == "its client leaves":
            connection.close()
        else:
            a.kill()
        until("c has ended its work", c_has_a_worker_to_lend)


def test_coordinators_with_one_worker_each_do_not_deadlock(cluster):
    servers = join(cluster, query=f"{PATIENT}{UNCACHED}concurrency = 1\n")
    a, b, _ = servers
    with cluster.warehouse.hold("abc") as hold:
        first = a.begin(COUNT)
        until("all servers work for a", lambda: len(hold.waiting) == 3)
        second = b.begin(COUNT)
        until("a works for b too", lambda: a.servers()["a"]["assisted"])
    assert [result_of(first), result_of(second)] == [EXACT_COUNT] * 2
    with ThreadPoolExecutor(6) as pool:
        assert list(pool.map(lambda server: server.ask(COUNT), servers * 4)) == [EXACT_COUNT] * 12


def test_distribution_needs_a_token(binary, tmp_path):
    config = tmp_path / "metlog.toml"
    config.write_text(
        f'data = "{tmp_path}/data"\n[sink.parquet]\nurl = "file://{tmp_path}/warehouse"\n'
        f'[query]\nlisten = "127.0.0.1:{free_port()}"\ndistributed = true\n'
    )
    ended = subprocess.run([binary, "serve", "--config", config], capture_output=True, text=True, timeout=60)
    assert ended.returncode != 0 and "query.distributed" in ended.stderr and "fleet.token" in ended.stderr


def test_distribution_is_off_by_default(cluster):
    port = free_port()
    server = cluster.start("alone", PATIENT, command="serve")
    server.stop()
    # The fleet's section is the last.
    server.config.write_text(f'{server.config.read_text()}listen = "127.0.0.1:{port}"\n')
    server.start()
    assert server.ask(COUNT) == EXACT_COUNT and not server.placement(COUNT)
    assert not [request for request in cluster.warehouse.requests if "servers" in request.target]
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))
