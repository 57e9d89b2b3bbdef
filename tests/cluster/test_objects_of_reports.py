"""A query through reports reads the objects of the query written out, on one server and on several."""

import json
from collections import Counter

import pyarrow.flight
import pytest
from metlog_process import free_port
from query_cluster import PATIENT, UNCACHED, Cluster
from wire import text as length_and_text

MESSAGES = [
    {
        "type": "purchase",
        "logger": "web",
        "timestamp": f"2026-03-{day:02}T{hour:02}:30:00Z",
        "fields": {"account": f"{(day + hour + cents) % 5:03}", "cents": cents},
    }
    for day in (1, 2, 3, 4)
    for hour in (6, 12, 18)
    for cents in range(1, 8)
]
PLANS = {f"{number:03}": ["free", "team"][number % 2] for number in range(5)}
ALL = """select timestamp, fields['account'] as account, fields['cents']::int as cents
from messages where type = 'purchase' """
DAY = "timestamp >= '2026-03-02' and timestamp < '2026-03-03'"
VALUES = f"(values {', '.join(map(repr, PLANS.items()))}) as accounts (account, plan)"
BY_PLAN = "select plan, sum(cents) as cents from {} join {} using (account) {} group by 1 order by 1"
WRITTEN_OUT = BY_PLAN.format(f"({ALL}) as purchases", VALUES, f"where {DAY}")
THROUGH_REPORTS = [
    BY_PLAN.format("reports.purchases", "reports.accounts", f"where {DAY}"),
    BY_PLAN.format("reports.in_range(from => '2026-03-02', to => '2026-03-03')", "reports.accounts", ""),
]
FLIGHT_PORT = free_port()


def expected():
    totals = Counter()
    for message in MESSAGES:
        if message["timestamp"].startswith("2026-03-02"):
            totals[PLANS[message["fields"]["account"]]] += message["fields"]["cents"]
    return sorted(totals.items())


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    """Only `asked` has the files, and it reads no object for its own queries unless they stay on it."""
    folder = tmp_path_factory.mktemp("reports")
    in_range = "select * from reports.purchases where timestamp >= :from and timestamp < :to"
    for name, sql in [("purchases", ALL), ("in-range", in_range)]:
        (folder / f"{name}.toml").write_text(f'title = "{name}"\nsql = {json.dumps(sql)}\n')
    (folder / "accounts.csv").write_text("account,plan\n" + "".join(f"{name},{plan}\n" for name, plan in PLANS.items()))
    (folder / "accounts.toml").write_text('loggers = ["web"]')

    with Cluster(binary, tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.store(MESSAGES)
        query = f'{PATIENT}{UNCACHED}flight = "127.0.0.1:{FLIGHT_PORT}"\n'
        cluster.add_server("asked", 0, query, sections=f'[web]\nreports = "{folder}"\n')
        cluster.add_server("other")
        cluster.wait_until_joined()
        yield cluster


def objects_read(cluster, sql, token):
    """The rows, the objects that any server has asked for, and the servers that have."""
    paths = set()
    cluster.warehouse.fault = lambda request: paths.add(request.path)
    with cluster.watch(cluster.servers["asked"]) as work:
        rows = cluster.servers["asked"].rows(sql, token)
    return rows, {path for path in paths if "/messages/" in path and path.endswith(".parquet")}, set(work.reads)


@pytest.mark.parametrize(("token", "server"), [("root", "other"), ("web", "asked")], ids=["spread", "restricted"])
def test_reports_read_the_objects_of_the_query_written_out(cluster, token, server):
    stored = [key for key in cluster.warehouse.keys("warehouse/messages/") if key.endswith(".parquet")]
    rows, objects, servers = objects_read(cluster, WRITTEN_OUT, token)
    assert (rows, len(objects), len(stored), servers) == (expected(), 3, 12, {server})
    for sql in THROUGH_REPORTS:
        assert objects_read(cluster, sql, token) == (rows, objects, servers), sql


def test_flight_reads_reports(cluster):
    # A protobuf `Any` that holds a statement.
    statement = b"\x0a" + length_and_text(THROUGH_REPORTS[1])
    kind = length_and_text("type.googleapis.com/arrow.flight.protocol.sql.CommandStatementQuery")
    length = bytes([len(statement) & 0x7F | 0x80, len(statement) >> 7])
    command = pyarrow.flight.FlightDescriptor.for_command(b"\x0a" + kind + b"\x12" + length + statement)
    options = pyarrow.flight.FlightCallOptions(headers=[(b"authorization", b"Bearer root")])
    with pyarrow.flight.connect(f"grpc://127.0.0.1:{FLIGHT_PORT}") as client:
        table = client.do_get(client.get_flight_info(command, options).endpoints[0].ticket, options).read_all()
    assert [tuple(row.values()) for row in table.to_pylist()] == expected()
