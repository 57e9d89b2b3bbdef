"""Servers that die, lag or do not belong fail no query, and no query leaves work behind.

The store holds reads back, so that a fault strikes in mid-query.
"""

import contextlib
import csv
import hashlib
import io
import json
import os
import shutil
import socket
import subprocess
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait

import pyarrow.parquet
import pytest
import random_sql
from metlog_process import free_port, until
from query_cluster import FLEET_TOKEN, HASTY, PATIENT, QUERY_TOKEN, UNCACHED, Cluster, Result, over_hours, result_of
from reloading import command, edit

MESSAGES = over_hours(random_sql.messages(1, 600, payload_bytes=16), 60)
COUNT = "select count(*), sum(pid) from messages where payload <> ''"
EXACT_COUNT = Result([(len(MESSAGES), sum(message["pid"] for message in MESSAGES))])
# These searches return rows before they have read all objects. Only the first 4 MiB of a result are held back.
SEARCH = f"select pid, payload, unnest({list(range(100))}) as copy from messages where payload <> ''"
LONG_SEARCH = SEARCH.replace("pid, payload", "pid, repeat(payload, 40)")
FOUND = sorted((message["pid"], message["payload"], copy) for message in MESSAGES for copy in range(100))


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


def test_rows_that_were_held_back_are_not_repeated_after_a_server_has_lagged(cluster):
    readers = {
        "json": json.loads,
        "csv": lambda body: csv.DictReader(io.StringIO(body.decode())),
        "parquet": lambda body: pyarrow.parquet.read_table(io.BytesIO(body)).to_pylist(),
    }
    a, _, _ = join(cluster, query=HASTY + UNCACHED)
    with cluster.warehouse.hold("b"):
        for form, connection in [(form, a.begin(SEARCH, form=form)) for form in readers]:
            with contextlib.closing(connection):
                rows = readers[form](connection.getresponse().read())
            assert sorted((int(row["pid"]), row["payload"], int(row["copy"])) for row in rows) == FOUND, form
    assert "lags far behind" in a.whole_log()


@pytest.mark.full
def test_a_result_that_has_begun_waits_for_a_server_that_lags(cluster):
    a, _, _ = join(cluster, query=HASTY + UNCACHED)
    with ThreadPoolExecutor() as pool, cluster.warehouse.hold("b"):
        connection = a.begin(LONG_SEARCH)
        assert connection.sock.recv(1, socket.MSG_PEEK)
        running = pool.submit(result_of, connection)
        # Each of these queries lasts until it gives up on b.
        assert [a.ask(COUNT) for _ in range(3)] == [EXACT_COUNT] * 3
    assert len(running.result().rows) == len(FOUND)


@pytest.mark.full
@pytest.mark.parametrize("version", ["--http1.0", "--http1.1"], ids=["whole", "streamed"])
def test_a_query_that_times_out_on_another_server_gets_its_time_again(cluster, version):
    a, _, _ = join(cluster, query=f'{UNCACHED}time_max = "20s"\nstore_wait = "5m"\n')
    curl = ["curl", "--silent", "--noproxy", "*", version, "--header", "authorization: Bearer root"]
    curl += ["--get", "--data-urlencode", f"query={COUNT}", f"http://127.0.0.1:{a.http}/api/sql?format=json"]
    # The second run lasts beyond the first run's deadline.
    cluster.warehouse.delays = {"a": 1, "b": 60}
    with ThreadPoolExecutor() as pool, cluster.warehouse.hold("a") as hold:
        running = pool.submit(subprocess.check_output, curl)
        until("a reads", lambda: hold.waiting)
        # The coordinator's share takes over a third of the time, so b does not lag before the deadline.
        time.sleep(7)
    assert [tuple(row.values()) for row in json.loads(running.result())] == EXACT_COUNT.rows


def test_a_coordinator_with_an_empty_or_cached_share_waits_for_a_server_with_more_to_read(cluster):
    coordinators = [
        cluster.add_server("empty", distribute_from=0, query=HASTY + UNCACHED),
        cluster.add_server("cached", query=f"{HASTY}cache = false\n"),
    ]
    cluster.add_server("cold", query=f"{PATIENT}{UNCACHED}concurrency = 4\n")
    cluster.wait_until_joined()

    def only_others_read(coordinator):
        with cluster.watch(coordinator) as work:
            assert coordinator.ask(COUNT) == EXACT_COUNT
        return work.reads["cold"] and not work.reads[coordinator.name]

    until("the cache is warm", lambda: all(map(only_others_read, coordinators)), 120)
    with ThreadPoolExecutor() as pool, cluster.warehouse.hold(["cold"]):
        running = [pool.submit(coordinator.ask, COUNT) for coordinator in coordinators]
        # This is twice the time by which a server may lag.
        assert not wait(running, timeout=6).done
    assert [query.result() for query in running] == [EXACT_COUNT] * 2


def test_graphite_gets_its_time_again_after_waiting_for_another_server(cluster):
    def get(path):
        request = urllib.request.Request(f"http://127.0.0.1:{a.http}{path}", headers=a.headers)
        with urllib.request.urlopen(request, timeout=120) as response:
            return json.load(response)

    # Of Graphite's queries, only those for events are distributed.
    cluster.store([{"type": "release", "logger": "shop", "payload": "version 7"}])
    # Without a share of its own, the coordinator waits for b until its time is up.
    a = cluster.add_server("a", distribute_from=0, query=f'{UNCACHED}time_max = "15s"\nstore_wait = "5m"\n')
    cluster.add_server("b")
    cluster.wait_until_joined()
    cluster.warehouse.delays = {"a": 0.6}
    with cluster.warehouse.hold("b") as hold, ThreadPoolExecutor() as pool:
        times = "from=-10min&until=now%2B1min"
        events = pool.submit(get, f"/events/get_data?tags=release&{times}")
        [series] = get(f"/render?target=events('release')&{times}&format=json")
    assert hold.waiting and [event["data"] for event in events.result()] == ["version 7"]
    assert sum(value or 0 for value, _ in series["datapoints"]) == 1


def test_a_satisfied_limit_waits_for_nobody(cluster):
    a, _, _ = join(cluster)
    with cluster.warehouse.hold("bc"):
        # The hot rows are too few for the larger limit.
        for rest, rows in [("and pid >= 50 limit 1", 1), ("limit 60 offset 5", 60)]:
            with cluster.watch(a) as work:
                assert len(set(a.rows(f"select pid from messages where payload <> '' {rest}"))) == rows
            assert work.coordinated == {"a": 1}
    assert "lags" not in a.whole_log()


def test_a_server_that_is_lost_after_the_first_rows_fails_the_query(cluster):
    a, b, _ = join(cluster)
    with cluster.warehouse.hold("b") as hold:
        connection = a.begin(LONG_SEARCH)
        assert connection.sock.recv(1, socket.MSG_PEEK)
        until("b reads", lambda: hold.waiting)
        b.kill()
        error = result_of(connection).error
    assert "breaks off" in error and "after the result had begun, the server b failed" in error
    a.wait_for("ac")
    with cluster.watch(a) as work:
        assert a.ask(COUNT) == EXACT_COUNT
    assert work.assisted == {"c": 1}


def test_a_server_that_is_stopped_after_the_first_rows_finishes_its_share(cluster):
    a, b, _ = join(cluster)
    with cluster.warehouse.hold("b") as hold:
        connection = a.begin(LONG_SEARCH)
        assert connection.sock.recv(1, socket.MSG_PEEK)
        until("b reads", lambda: hold.waiting)
        b.process.terminate()
        until("b is stopping", lambda: a.servers()["b"]["problem"] == "it is stopping")
        assert a.ask(COUNT) == EXACT_COUNT
    assert len(result_of(connection).rows) == len(FOUND)
    assert b.process.wait(60) == 0 and set(a.servers()) == {"a", "c"}


def test_only_its_own_probe_keeps_work_from_a_server_that_cannot_read_the_store(cluster):
    a, _, _ = join(cluster)
    cluster.warehouse.denied.add("c")
    for _ in range(2):
        with cluster.watch(a) as work:
            assert a.ask(COUNT) == EXACT_COUNT
        assert work.assisted == {"b": 1, "c": 1}
    assert "the server c failed" in a.whole_log()

    cluster.warehouse.cut_off.add("c")
    a.wait_for("ab")
    assert "warehouse" in a.servers()["c"]["problem"]
    with cluster.watch(a) as work:
        assert a.ask(COUNT) == EXACT_COUNT
    assert work.coordinated == {"a": 1} and work.assisted == {"b": 1}


def test_a_server_keeps_room_for_a_query_of_its_own(cluster):
    a = cluster.add_server("a")
    # This is the budget in a container of 2 GiB, which has room for two queries.
    b = cluster.add_server("b", sections='[limits]\nmemory = "1280MiB"\n')
    cluster.wait_until_joined()
    with cluster.warehouse.hold("b") as hold:
        first = a.begin(COUNT)
        until("b reads", lambda: hold.waiting)
        with cluster.watch(a) as work:
            assert a.ask(COUNT) == EXACT_COUNT
        assert not work.assisted and b.rows("select 1") == [(1,)]
    assert result_of(first) == EXACT_COUNT


def test_servers_of_another_build_or_token_get_no_work(cluster, binary, tmp_path):
    other_build = tmp_path / "metlog"
    cluster.callback(other_build.unlink)
    with open(shutil.copy(binary, other_build), "ab") as program:
        program.write(b"\0")
    a = cluster.add_server("a")
    cluster.add_server("b")
    # Without a token of its own, a server signs with the token that every listener has.
    strangers = [cluster.add_server("newer", binary=other_build), cluster.add_server("foreign", token=None)]
    a.wait_for("ab")
    assert "another build" in a.servers()["newer"]["problem"]
    assert "not signed with this server's query.token" in a.servers()["foreign"]["problem"]
    with cluster.watch(a) as work:
        assert a.ask(COUNT) == EXACT_COUNT
    assert work.assisted == {"b": 1} and set(work.reads) == {"a", "b"}
    for stranger in strangers:
        stranger.wait_for([stranger.name])
        assert "no other server is available" in stranger.placement(COUNT)
    assert "not signed" in strangers[1].servers()["a"]["problem"]


def test_servers_without_a_token_of_their_own_work_together_and_warn(cluster):
    def warnings():
        status = [a.binary, "status", "--server", f"127.0.0.1:{a.http}"]
        calls = [[a.binary, "check", "--config", a.config], status, [*status, "--fleet"]]
        variables = os.environ | {"METLOG_TOKEN": "root"}
        ended = [subprocess.run(call, env=variables, capture_output=True, text=True, check=False) for call in calls]
        assert ended[0].returncode == 0
        return ["query.token is not set" in it.stderr for it in ended]

    a, _, _ = join(cluster, token=None)
    with cluster.watch(a) as work:
        assert a.ask(COUNT) == EXACT_COUNT
    assert work.assisted == {"b": 1, "c": 1} and all(warnings())

    a.stop()
    edit(a, "[query]\n", f'[query]\ntoken = "{QUERY_TOKEN}"\n')
    a.start()
    assert not any(warnings())

    edit(a, QUERY_TOKEN, FLEET_TOKEN)
    refused = command(a, "check", "--config", str(a.config))
    assert refused.returncode == 2 and "must differ from fleet.token" in refused.stderr
    assert FLEET_TOKEN not in refused.stderr


def test_a_call_without_a_valid_signature_is_refused(binary, tmp_path):
    with Cluster(binary, tmp_path) as cluster:
        server = cluster.add_server("a")
        address = server.servers()["a"]["address"]
        assert address.startswith("127.0.0.1:")
        digest = f"metlog-digest: {hashlib.sha256().hexdigest()}"
        for path in ["status", "borrow/1", "call/1"]:
            for authorization in ["", "wrong", f"Bearer {FLEET_TOKEN}", f"Bearer {QUERY_TOKEN}"]:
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
