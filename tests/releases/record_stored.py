"""Has a release store everything that it can: rows of all tables, merged, and what users save."""

import json
import time

import remote_write
import requests
from metlog_process import Receiver, until
from release_archives import MIDNIGHT, NO_COMPACTOR, listener, run
from saved_reports import NEW, dashboard, save

HOUR = 3600
# A row group needs 2,048 rows for an index, and a day needs six objects for a daily object.
BUSY_ROWS = 2_100
HOURS = 8
# A segment with so many hours leaves some of its rows in the unknown partition.
IMPORTED_HOURS = 70
# One order has this ID inside a field's value.
INNER_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
# All columns of each table; of the large tables, only some rows.
QUERIES = [
    "select * from messages where type <> 'order' or payload like '%00 %'",
    f"select * from messages where any_field_matches(fields, '{INNER_ID}')",
    "select * from spans where trace_id like '%00'",
    "select * from trace_summaries where trace_id like '%00'",
    "select * from metrics where name like 'shop.%'",
    *(f"select * from {table}" for table in ["pings", "probes", "samples", "sample_metadata"]),
]


def message(kind, second, payload, **more):
    timestamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(MIDNIGHT + second))
    return {"type": kind, "logger": "shop", "timestamp": timestamp, "payload": payload} | more


def order(number):
    """Every third order is from `mail`, and every tenth is an error. There are 20 users, and 600 orders a minute."""
    logger = "shop" if number % 3 else "mail"
    severity = 6 if number % 10 else 3
    fields = {"user": f"u{number % 20}"} | ({"path": f"/carts/{INNER_ID}/pay"} if number == 777 else {})
    return message("order", number // 10, f"order r{number:05} paid", logger=logger, severity=severity, fields=fields)


def span(number, second):
    """Each trace has two spans, and every tenth span has failed."""
    is_child = number % 2 == 1
    return {
        "traceId": f"{number // 2 + 1:032x}",
        "id": f"{number + 1:016x}",
        "parentId": f"{number:016x}" if is_child else None,
        "localEndpoint": {"serviceName": "stock" if is_child else "shop"},
        "name": "get",
        "kind": "SERVER",
        "timestamp": (MIDNIGHT + second) * 10**6,
        "duration": 5_000,
        "tags": {} if number % 10 else {"error": "failed"},
    }


def post(metlog, messages, spans=()):
    for port, path, body in [(metlog.intake, "messages", messages), (metlog.zipkin, "v2/spans", spans)]:
        if body:
            requests.post(f"http://127.0.0.1:{port}/api/{path}", json=body, timeout=120).raise_for_status()


def store_segment(metlog):
    metlog.stop()
    metlog.start()


def send_hours(checkout, metlog, half):
    """Half of the busy first hour, and a little of everything in each of the day's first hours."""
    numbers = range(half * BUSY_ROWS // 2, (half + 1) * BUSY_ROWS // 2)
    post(metlog, [order(n) for n in numbers], [span(n, n // 10) for n in numbers])
    seconds = [hour * HOUR + 600 + half * 60 for hour in range(HOURS)]
    spans = [span(10_002 + second, second) for second in seconds]
    thrown = {"severity": 2, "tokens": ["cart"], "fields": {"exception.type": "KeyError"}}
    post(metlog, [message("crash", second, "no such key", **thrown) for second in seconds], spans)

    samples = [(MIDNIGHT + second, hour) for hour, second in enumerate(seconds)]
    metadata = remote_write.message(3, b"\x08\x02", remote_write.message(2, b"heat"), remote_write.message(4, b"Help."))
    remote_write.write(metlog.intake, remote_write.series("heat", samples, job="oven") + metadata)

    counters = [f"shop.orders:2|c|#zone:a|T{MIDNIGHT + second + later}" for second in seconds for later in range(20)]
    metlog.send(metlog.statsd, [*counters, "shop.query:10|ms\nshop.query:30|ms\nshop.queue:7|g\nshop.users:ann|s"])
    # Pings and probes, and two messages of the type `login`. The second call's datagram is a duplicate.
    metlog.send(metlog.metlog, [bytes.fromhex((checkout / "schemas/examples/wire.v1.pings.pass.hex").read_text())])
    until("the pings", lambda: metlog.sql("select 1 from pings"))
    until("the metrics", lambda: metlog.one("select count(*) from metrics where name = 'shop.users'") > half)


def fill_warehouse(checkout, metlog):
    # An hour is merged only if it has two objects.
    for half in [0, 1]:
        send_hours(checkout, metlog, half)
        store_segment(metlog)
    ages = range(1, IMPORTED_HOURS + 1)
    post(metlog, [message("imported", -age * HOUR, f"line {age}") for age in ages])
    store_segment(metlog)
    # The originals of a listener's newest segment are never replaced.
    post(metlog, [message("late", 30 * HOUR, "still an original")])
    metlog.stop()
    unknown = "warehouse/messages/dt=__HIVE*/*/*.parquet"
    assert list(metlog.folder.glob(unknown))
    erase = ["delete", "--table", "messages", "--where", "payload = 'line 1'", "--yes"]
    for arguments in [["compact"], erase, ["compact"]]:
        run(metlog.binary, *arguments, "--config", metlog.config)
    assert not list(metlog.folder.glob(unknown))
    metlog.start()


def save_work(metlog, receiver):
    sql = "select logger, count(*) as n from messages where severity = 3 group by 1"
    report = save(metlog, NEW, {"title": "Errors", "sql": sql, "alert.threshold": "0", "alert.every": "1s"})
    name = report.split("/")[-1]
    until("the notification", lambda: receiver.documents)
    save(metlog, f"/alerts/silence?rule={name}&label.logger=mail", {"until": "2d", "reason": "Moving", "author": "ann"})
    second_version = {"version": "1", "title": "Whole shop", "from": "-1h", "panels.0.report": name}
    save(metlog, f"{dashboard(metlog, report)}/edit", second_version)
    exception = f"/exceptions?of=shop&exception=KeyError&from={MIDNIGHT}&to={MIDNIGHT + 24 * HOUR}"
    save(metlog, exception, {"action": "resolve"})


def site(checkout, binary, directory):
    """Leaves a warehouse and the data directory of a killed server. Returns what that server's APIs said last."""
    receiver = Receiver()
    extra = f'{NO_COMPACTOR}[alert]\nwebhook = "{receiver.url.split("submit")[0]}"\n'
    with listener(binary, directory, name="web", roll="1h", extra=extra) as metlog:
        fill_warehouse(checkout, metlog)
        save_work(metlog, receiver)
        post(metlog, [message("unstored", 1_200, "only in the journal")])
        rows = {query: metlog.sql(query) for query in QUERIES}
        assert all(rows.values())
        return {"rows": rows, "alerts": json.loads(metlog.get("/api/alerts")), "ledger": metlog.ledger()}


def opened(binary, directory):
    """`query --from-files` keeps its rows as `open` does, but then exits."""
    directory.mkdir()
    (directory / "app.log").write_text("2025-03-04T05:06:07Z INFO one\n2025-03-04T05:06:08Z ERROR two\n")
    run(binary, "query", "--from-files", "app.log", "--data", "kept", "select count(*) from messages", cwd=directory)
    [source] = json.loads((directory / "kept/sources.json").read_text())["files"]["files"]
    assert source.endswith("app.log")
