"""Three servers give the results of one, over merged, stored and hot rows.

A query that fails on another server is run again alone, so each test also checks who has read the objects.
`METLOG_SQL_SEED` and `METLOG_SQL_QUERIES` choose other queries, and more of them; `-s` shows how many were spread.
"""

import csv
import io
import json
import os
import re
import urllib.parse
from collections import Counter

import pyarrow.flight
import pytest
import random_sql
import web_pages
from http_stub import Stub
from metlog_process import ROOM_TO_SPILL, free_port, until
from query_cluster import PATIENT, UNCACHED, Cluster, comparable, over_hours
from random_chains import Chains
from random_forms import Forms
from wire import text as length_and_text

SEED = int(os.environ.get("METLOG_SQL_SEED", "1"))
MESSAGES = random_sql.messages(SEED, 300, payload_bytes=16)
RANGE = {"from": "2026-03-28", "to": "2026-03-30"}
BY_LOGGER = "select logger, count(*) as n from messages where payload like '%a%' group by 1 order by 1"
COUNTS = sorted(Counter(message["logger"] for message in MESSAGES if "a" in message["payload"]).items())
FLIGHT_PORT = free_port()
FULL = pytest.mark.full


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    """For their own queries, `forced` reads no object, `sharing` has a share, and `usual` has the default size."""
    with Cluster(binary, tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.store(MESSAGES[:100])
        cluster.store(MESSAGES[100:180])
        cluster.merge()
        cluster.store(MESSAGES[180:240])
        cluster.send(MESSAGES[240:])
        cluster.add_server("forced", 0, f'{PATIENT}{UNCACHED}flight = "127.0.0.1:{FLIGHT_PORT}"\n')
        cluster.add_server("sharing", 1)
        cluster.add_server("usual", None)
        cluster.wait_until_joined()
        yield cluster


def assert_remote(work):
    assert work.coordinated["forced"] and set(work.reads) == {"sharing", "usual"}, work


def generated(kind, count):
    if kind == "queries":
        queries = random_sql.Queries(SEED)
        return [queries.query(is_large=False) for _ in range(count)]
    if kind == "chains":
        chains = Chains(SEED, is_large=False)
        return [chains.query() for _ in range(count)]
    forms = Forms(SEED)
    kinds = [forms.tables, forms.joins, forms.extremes]
    return [forms.source.choice(kinds[at % len(kinds)]()) for at in range(count)]


@pytest.mark.parametrize("count", [6, pytest.param(200, marks=FULL)], ids=["few", "many"])
@pytest.mark.parametrize("kind", ["queries", "chains", "forms"])
def test_generated_queries_give_the_results_of_one_server(cluster, kind, count):
    forced = cluster.servers["forced"]
    statements = generated(kind, int(os.environ.get("METLOG_SQL_QUERIES", count)))
    faults = []
    tally = Counter()
    for sql in statements:
        alone = cluster.listener.ask(sql)
        with cluster.watch(forced) as work:
            results = [forced.ask(sql)]
        results.append(cluster.servers["sharing"].ask(sql))
        if any(comparable(sql, result) != comparable(sql, alone) for result in results):
            faults.append(f"{sql}\nalone: {alone!r:.500}\nforced: {results[0]!r:.500}\nsharing: {results[1]!r:.500}")
        if alone.error:
            tally["fail on one server too"] += 1
            continue
        placement = re.sub(r"\d+ objects?", "objects", forced.placement(sql)).splitlines()
        local_parts = {line for line in placement if line.startswith("on this server")}
        tally.update(local_parts)
        is_spread = len(local_parts) < len(set(placement))
        tally["are spread"] += is_spread
        is_remote = work.coordinated == {"forced": 1} and "forced" not in work.reads
        tally["read all objects remotely, in one attempt"] += is_remote
        if is_spread and not is_remote and not any("scan" in line or "recursive" in line for line in local_parts):
            faults.append(f"{sql}\nwas to run remotely in one attempt: {work}")
    print(f"\nof {len(statements)} {kind}:", *(f"{n:5} {what}" for what, n in tally.most_common()), sep="\n")
    assert not faults, "\n\n".join(faults)
    assert tally["read all objects remotely, in one attempt"] >= 0.75 * len(statements)


def test_every_row_is_there_once(cluster):
    forced = cluster.servers["forced"]
    with cluster.watch(forced) as work:
        assert forced.rows("select pid from messages order by pid") == [(pid,) for pid in range(len(MESSAGES))]
    assert_remote(work)
    assert work.assisted == {"sharing": 1, "usual": 1}


def test_a_filter_above_computed_hot_rows_can_be_planned(cluster):
    sql = (
        "select (timestamp at time zone 'UTC')::date, count(distinct (timestamp at time zone 'UTC')::time) "
        "from messages where severity <= 3 and (severity <= 6 or fields['n']::int > 5) group by 1 having count(*) > 1"
    )
    expected = sorted(cluster.listener.rows(sql))
    with cluster.watch(cluster.servers["forced"]) as work:
        assert sorted(cluster.servers["forced"].rows(sql)) == expected
    assert_remote(work)


@pytest.mark.parametrize("first, second", [("few", "web"), ("web", "few")])
def test_a_union_keeps_the_constant_of_each_of_its_parts(cluster, first, second):
    part = "select {} as k, payload from messages where logger = '{}'"
    union = f"{part.format(1, first)} union all {part.format(2, second)}"
    sql = f"select first_value(payload order by k), last_value(payload order by k) from ({union})"
    loggers = {message["payload"]: message["logger"] for message in MESSAGES}
    with cluster.watch(cluster.servers["forced"]) as work:
        [payloads] = cluster.servers["forced"].rows(sql)
    assert [loggers[payload] for payload in payloads] == [first, second]
    assert_remote(work)


def test_a_count_without_groups_is_computed_where_its_rows_are(cluster):
    sql = "select count(*) from messages where payload like '%a%'"
    assert "on 3 servers: a partial aggregate" in cluster.servers["forced"].placement(sql)


def test_a_filter_that_cannot_be_encoded_runs_on_the_coordinator(cluster):
    forced = cluster.servers["forced"]
    sql = "select count(*) from messages where pid > (select avg(pid) from messages)"
    assert "cannot be encoded" in forced.placement(sql)
    assert forced.rows(sql) == cluster.listener.rows(sql)


def test_an_error_on_another_server_is_the_usual_error(cluster):
    forced = cluster.servers["forced"]
    # Only one row fails, and that row is stored.
    sql = "select sum(100 / (pid - 200)) from messages"
    with cluster.watch(forced) as work:
        result = forced.ask(sql)
    assert result == cluster.listener.ask(sql) and "zero" in result.error
    assert work.coordinated == {"forced": 1}
    assert not any(row["problem"] for row in forced.servers().values()), "no server is to blame"


def test_a_small_query_makes_no_remote_call(cluster):
    usual = cluster.servers["usual"]
    with cluster.watch(usual) as work:
        assert usual.rows(BY_LOGGER) == COUNTS
    assert not work.coordinated and not work.assisted and set(work.reads) == {"usual"}
    assert "below `query.distribute_from`" in usual.placement(BY_LOGGER)


@pytest.mark.parametrize(
    ("sql", "is_plain"),
    [
        ("select pid, upper(payload) from messages", True),
        ("select pid from messages m where dt = '2026-03-28' and m.timestamp > '2026-03-28T20:30:00Z'", True),
        ("select pid from messages where dt = '2026-03-28' and payload like '%a%'", False),
        ("select pid from messages where logger = 'web' and severity <= 6", True),
        ("select distinct pid from messages", False),
    ],
)
def test_only_a_plain_export_stays_on_its_coordinator(cluster, sql, is_plain):
    forced = cluster.servers["forced"]
    expected = sorted(cluster.listener.rows(sql))
    with cluster.watch(forced) as work:
        assert sorted(forced.rows(sql)) == expected and expected
    assert bool(work.assisted) != is_plain and ("forced" in work.reads) == is_plain
    assert ("a plain export" in forced.placement(sql)) == is_plain


def test_a_restricted_readers_query_stays_local(cluster):
    forced = cluster.servers["forced"]
    with cluster.watch(forced) as work:
        assert forced.rows(BY_LOGGER, token="web") == [("web", dict(COUNTS)["web"])]
    assert not work.coordinated and not work.assisted and set(work.reads) == {"forced"}


def page(server, path, keys):
    markup = server.get(f"{path}?{urllib.parse.urlencode(keys | RANGE, doseq=True)}").decode()
    assert 'class="fault"' not in markup, web_pages.text(markup.split('class="fault"')[1])
    return markup


def test_the_search_page_has_the_newest_matching_rows(cluster):
    forced = cluster.servers["forced"]
    with cluster.watch(forced) as work:
        shown = web_pages.text(page(forced, "/messages", {"filter": "fields.user=ann"}))
    assert_remote(work)
    matching = [message for message in MESSAGES if message["fields"].get("user") == "ann"]
    newest_first = [message["payload"] for message in sorted(matching, key=lambda it: it["timestamp"], reverse=True)]
    assert f"{len(matching)} messages" in shown
    found = [word for word in shown.split() if word in {message["payload"] for message in MESSAGES}]
    assert list(dict.fromkeys(found)) == newest_first


CHARTS = {
    "count": {"by": "logger", "every": "1h"},
    "distinct": {"measure": "distinct", "field": "user", "by": "n", "show": "top"},
    "percentile": {"measure": "p95", "field": "took", "by": "user", "show": "top"},
    "histogram": {"kind": "histogram", "field": "took"},
    "funnel": {"kind": "funnel", "user": "next", "step": ["logger=web", "logger=db"]},
}


@pytest.mark.parametrize("name", CHARTS)
def test_a_chart_has_the_numbers_of_one_server(cluster, name):
    def table(server):
        address = dict(web_pages.links(page(server, "/messages/chart", CHARTS[name])))["CSV"]
        return sorted(csv.reader(io.StringIO(server.get(address).decode("utf-8-sig"))))

    forced = cluster.servers["forced"]
    expected = table(cluster.listener)
    with cluster.watch(forced) as work:
        assert table(forced) == expected and len(expected) > 1
    assert_remote(work)


def flight_call():
    """A client of the server `forced`, the command for `BY_LOGGER`, and the options of a call."""
    # A protobuf `Any` that holds a statement.
    statement = b"\x0a" + length_and_text(BY_LOGGER)
    kind = length_and_text("type.googleapis.com/arrow.flight.protocol.sql.CommandStatementQuery")
    command = pyarrow.flight.FlightDescriptor.for_command(b"\x0a" + kind + bytes([0x12, len(statement)]) + statement)
    options = pyarrow.flight.FlightCallOptions(headers=[(b"authorization", b"Bearer root")])
    return pyarrow.flight.connect(f"grpc://127.0.0.1:{FLIGHT_PORT}"), command, options


def test_a_query_that_ends_with_calls_under_way_blames_no_server(cluster):
    forced = cluster.servers["forced"]
    client, command, options = flight_call()
    with client:
        for _ in range(40):
            # Flight plans the query for its schema, and then drops it.
            client.get_flight_info(command, options)
            assert len(forced.rows("select payload from messages where payload like '%a%' limit 1")) == 1
    assert {name: row["problem"] for name, row in forced.servers().items() if row["problem"]} == {}


def test_flight_runs_its_queries_on_all_servers(cluster):
    client, command, options = flight_call()
    with client, cluster.watch(cluster.servers["forced"]) as work:
        ticket = client.get_flight_info(command, options).endpoints[0].ticket
        assert [tuple(row.values()) for row in client.do_get(ticket, options).read_all().to_pylist()] == COUNTS
    assert_remote(work)


def test_flight_and_pages_do_without_a_server_that_fails(cluster):
    forced = cluster.servers["forced"]
    client, command, options = flight_call()
    cluster.warehouse.denied = {"sharing", "usual"}
    try:
        with client:
            ticket = client.get_flight_info(command, options).endpoints[0].ticket
            assert [tuple(row.values()) for row in client.do_get(ticket, options).read_all().to_pylist()] == COUNTS
        shown = web_pages.text(page(forced, "/messages", {"filter": "fields.user=ann"}))
    finally:
        cluster.warehouse.denied = set()
    assert f"{sum(message['fields'].get('user') == 'ann' for message in MESSAGES)} messages" in shown


def test_an_alert_is_evaluated_on_all_servers(binary, tmp_path):
    reports = tmp_path / "reports"
    reports.mkdir()
    with Stub() as webhook, Cluster(binary, tmp_path) as cluster:
        cluster.store(MESSAGES)
        alerting = f'[web]\nreports = "{reports}"\n[alert]\nwebhook = "http://{webhook.address}"\n'
        forced = cluster.add_server("forced", 0, sections=alerting)
        cluster.add_server("sharing")
        cluster.add_server("usual")
        cluster.wait_until_joined()
        logger, most = max(COUNTS, key=lambda count: count[1])
        rule = f'title = "Busy"\nsql = "{BY_LOGGER}"\n[alert]\nthreshold = "> {most - 1}"\nevery = "1s"\n'
        with cluster.watch(forced) as work:
            (tmp_path / "busy.toml").write_text(rule)
            (tmp_path / "busy.toml").rename(reports / "busy.toml")
            until("the alert fires", lambda: webhook.requests, 120)
        [alert] = json.loads(webhook.requests[0].body)["alerts"]
        assert alert["labels"].get("logger") == logger and str(most) in alert["annotations"]["summary"], alert
        assert_remote(work)


def test_a_damaged_object_marks_the_result_as_on_one_server(binary, tmp_path):
    with Cluster(binary, tmp_path) as cluster:
        cluster.store(MESSAGES)
        key = cluster.warehouse.keys("warehouse/messages/dt=2026-03-28/hour=20/")[0]
        cluster.warehouse.put(key, bytes(len(cluster.warehouse.objects[key].content)))
        forced = cluster.add_server("forced", 0)
        cluster.add_server("sharing")
        cluster.wait_until_joined()
        for sql in [BY_LOGGER, "select pid from messages order by pid"]:
            alone = cluster.listener.ask(sql)
            assert "hour=20" in (alone.partial or alone.error)
            with cluster.watch(forced) as work:
                assert forced.ask(sql) == alone
            assert work.coordinated == {"forced": 1} and work.reads["sharing"]
            assert cluster.servers["sharing"].ask(sql) == alone


@pytest.mark.parametrize("cache", ["cache = false\n", "object_cache = 0\n"], ids=["objects", "aggregates"])
def test_a_repeated_query_reads_no_object_again(binary, tmp_path, cache):
    with Cluster(binary, tmp_path) as cluster:
        # A server keeps no aggregates of fewer than eight small objects.
        cluster.store(over_hours(MESSAGES[:150], 50))
        cluster.store(over_hours(MESSAGES[150:], 50))
        servers = [cluster.add_server(name, query=PATIENT + cache) for name in "abc"]
        cluster.wait_until_joined()
        with cluster.watch(servers[0]) as work:
            assert servers[0].rows(BY_LOGGER) == COUNTS
        assert len(work.reads) == 3
        for server in servers:
            with cluster.watch(server) as work:
                assert server.rows(BY_LOGGER) == COUNTS
            assert work.coordinated == {server.name: 1} and not work.reads


def test_a_large_group_and_a_large_join_are_shuffled_and_spill(binary, tmp_path):
    # Each server gets over 21 MB of keys, which cannot fit into 16 MiB. The keys are short, because a batch of long
    # keys would fill that memory by itself, and the query would then run on the coordinator alone.
    messages = random_sql.messages(SEED, 50_000, payload_bytes=32)
    groups = "select repeat(payload, 48) as long, max(pid) as pid from messages group by 1"
    pairs = "messages a join messages b on repeat(a.payload, 20) = repeat(b.payload, 20)"
    expected = [(len(messages), sum(message["pid"] for message in messages))]
    statements = [f"select count(long), sum(pid) from ({groups})", f"select count(*), sum(b.pid) from {pairs}"]
    with Cluster(binary, tmp_path) as cluster:
        cluster.store(messages[100:])
        cluster.send(messages[:100])
        small = f'{PATIENT}{UNCACHED}memory = "16MiB"\n'
        forced = cluster.add_server("forced", 0, small, sections=ROOM_TO_SPILL)
        others = [cluster.add_server(name, query=small, sections=ROOM_TO_SPILL) for name in ("sharing", "usual")]
        cluster.wait_until_joined()
        assert "after a shuffle" in forced.placement(statements[0])
        for sql in statements:
            with cluster.watch(forced) as work:
                assert forced.rows(sql) == expected
            assert_remote(work)

        # The other servers have spilled, since the coordinator is left alone once those servers may not.
        for server in others:
            server.stop()
            server.config.write_text(server.config.read_text().replace(small, f"{small}spill_max = 0\n"))
            server.start()
        cluster.wait_until_joined()
        for sql in statements:
            with cluster.watch(forced) as work:
                assert forced.rows(sql) == expected
            assert work.reads["forced"], sql
