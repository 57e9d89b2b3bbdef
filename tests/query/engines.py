"""DuckDB, Spark with Hive support and metlog itself read the same warehouse by the statements of `metlog ddl`.

    python3 engines.py BINARY       (with the packages duckdb and pyspark)

No Hive runs here. Hive's own SerDe before version 4 is run by Spark, which is told to leave its own Parquet reader
alone. For Hive 4, Spark stands in with that dialect's statements and its own reader: that shows that they are good
Hive DDL and that the declared types fit the files, not that Hive 4's reader takes them. Sessions of plain DataFusion,
DuckDB and Spark also stay open while a warehouse grows and is merged.
"""
import json, os, pathlib, re, shutil, subprocess, sys, tempfile, types, urllib.request
from open_session import check_open_session
from metlog_process import balanced, free_port, running, until
from wire import wire_datagram

MESSAGES = 500
# Messages of so many hours that most of them share one object: see `schemas/tables.md`, "Partitions".
STRAYS = 200
# Enough for an object that is sorted by shape, has an index inside, and has too many times for their dictionary.
SORTED = 7000
SPANS = 100
QUESTIONS = {
    "messages": "select count(*) from messages",
    "rows of many hours": "select count(*) from messages where timestamp < timestamp '2000-01-01 00:00:00'",
    "payloads": "select count(distinct payload) from messages",
    "hour of the event": "select count(*) from messages where dt = '2026-01-02' and hour = 3",
    "a field": "select count(*) from messages where fields['n'] = '7'",
    "sorted rows of a pod": "select count(*) from messages where fields['pod'] = 'pod-3' and payload like '%ms'",
    "sorted rows of a time": "select cast(sum(pid) as bigint) from messages where hour = 5 and timestamp >= timestamp '2026-01-02 05:00:00.006998'",
    "increments": "select cast(sum(count) as bigint) from metrics where name = 'hits'",
    "spans": "select count(*) from spans",
    "spans of an attribute": "select count(*) from spans where attributes['http.route'] = '/cart/7'",
    "a number as text": "select count(*) from spans where attributes['n'] = '7' and attribute_types = 'si'",
    "spans of a resource": "select count(*) from spans where resource_attributes['service.name'] = service and kind = 'server'",
    "durations": "select cast(sum(duration_nanos) as bigint) from spans",
    "a trace": f"select count(*) from spans where trace_id = '{7:032x}'",
}
# Lists count from 0 in some engines, and from 1 in others.
EVENTS = "select count(*) from spans where {} = 'retry' and {} = '7'"
IN_EVENTS = {
    "datafusion": ("events[1]['name']", "events[1]['attributes']['n']"),
    "duckdb": ("events[1].name", "events[1].attributes['n']"),
    "spark": ("events[0].name", "events[0].attributes['n']"),
}
EXPECTED = {"messages": MESSAGES + STRAYS + SORTED, "rows of many hours": STRAYS, "payloads": MESSAGES + STRAYS + SORTED,
            "sorted rows of a pod": SORTED // 14, "sorted rows of a time": 6998 + 6999,
            "hour of the event": MESSAGES // 2, "a field": 1, "increments": MESSAGES,
            "spans": SPANS, "spans of an attribute": 1, "a number as text": 1, "spans of a resource": SPANS,
            "durations": SPANS * 1000, "a trace": 1}
# What an export can hold that Spark has no type for, and how Spark shows it.
EXPORTED = {
    "time_bucket(interval '1 hour', at)": "2026-01-02 03:00:00",
    "at at time zone 'Europe/Berlin'": "2026-01-02 03:00:00.000002",
    "timestamp '2026-01-02 03:04:05.123456789'": "2026-01-02 03:04:05.123456",
    "arrow_cast(at, 'Timestamp(Second, None)')": "2026-01-02 03:00:00",
    "arrow_cast(cast(at as date), 'Date64')": "2026-01-02",
    "time '03:04:05.5'": "03:04:05.500",
    "interval '1 month 2 days'": "1 mons 2 days",
    "arrow_cast(1.5, 'Float16')": "1.5",
    "cast('1.5' as decimal(50, 2))": "1.50",
    "[time_bucket(interval '1 day', at)]": "[2026-01-02 00:00:00]",
    "map(['k'], [time_bucket(interval '1 day', at)])": "{k -> 2026-01-02 00:00:00}",
    "named_struct('a', time_bucket(interval '1 day', at), 'A', 2)": "{2026-01-02 00:00:00, 2}",
}
TIME = "select cast(min({}) as varchar({})) from messages"


def statements(metlog, dialect, warehouse=None):
    url = f"file://{warehouse or f'{metlog.folder}/warehouse'}"
    text = subprocess.run([metlog.binary, "ddl", "--dialect", dialect, "--warehouse", url], check=True, capture_output=True, text=True).stdout
    lines = [line for line in text.splitlines() if not line.lstrip().startswith("--")]
    return [statement.strip() for statement in "\n".join(lines).split(";") if statement.strip()]


def filled(binary):
    port = free_port()
    metlog = running(binary, listener=f'http = "127.0.0.1:{port}"\n')
    process = metlog.__enter__()
    message = lambda n: json.dumps({"type": "t", "payload": f"p{n}", "fields": {"n": n}, "tokens": ["a", "b"],
                                    "timestamp": f"2026-01-02T0{3 + n % 2}:00:00.{n:06}Z"})
    stray = lambda n: json.dumps({"type": "stray", "payload": f"s{n}",
                                  "timestamp": f"1999-{1 + n % 12:02}-{1 + n % 28:02}T{n % 24:02}:30:00Z"})
    process.send(process.metlog, map(message, range(MESSAGES)))
    process.send(process.metlog, map(stray, range(STRAYS)))
    of_pod = lambda n: json.dumps({"type": "sorted", "pid": n, "payload": [f"took {n} ms", f"request {n} has failed"][n % 2],
                                   "fields": {key: f"{key}-{n % 7}" for key in ("pod", "node", "image")},
                                   "timestamp": f"2026-01-02T05:00:00.{n:06}Z"})
    body = "\n".join(map(of_pod, range(SORTED))).encode()
    urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/api/messages", body, {"Content-Type": "application/x-ndjson"}))
    process.send(process.statsd, ["hits:1|c|#env:prod\nt:3.5|ms"] * MESSAGES)
    start = 1_767_323_000_000_000_000
    span = lambda n: (n.to_bytes(16, "big"), n.to_bytes(8, "big"), bytes(8), "GET /cart", start + n, 1000,
                      {"http.route": f"/cart/{n}", "n": n}, [(5, "retry", {"n": n})])
    process.send(process.metlog, [wire_datagram(77, nth, start // 1000, 1, "h", "shop", [], [span(10 * nth + k + 1) for k in range(10)])
                                  for nth in range(SPANS // 10)])
    until("all is received", lambda: process.ledger()["received"] == 3 * MESSAGES + STRAYS + SORTED + SPANS)
    balanced(process.ledger())
    process.stop()
    assert any(b"metlog.index" in path.read_bytes() for path in process.folder.glob("warehouse/messages/*/hour=05/*.parquet"))
    return metlog, process


def check(ask, engine):
    assert (found := ask(EVENTS.format(*IN_EVENTS[engine]))) == 1, f"{found} spans have the event"
    wrong = {name: answer for name, query in QUESTIONS.items() if (answer := ask(query)) != EXPECTED[name]}
    assert not wrong, f"{wrong}, expected {EXPECTED}"
    return f"{len(EXPECTED)} answers agree"


def check_pruning(metlog, dialect, execute):
    """Neither the statements nor a query of some hours open another hour. `execute` returns a statement's rows."""
    with tempfile.TemporaryDirectory() as folder:
        warehouse = shutil.copytree(f"{metlog.folder}/warehouse", pathlib.Path(folder, "warehouse"))
        for hour in ["dt=1970-01-01/hour=00", "dt=2026-01-02/hour=11", "dt=2026-01-03/hour=03"]:
            (warehouse / "messages" / hour).mkdir(parents=True)
            (warehouse / "messages" / hour / "damaged.parquet").write_text("no Parquet")
        for statement in statements(metlog, dialect, warehouse):
            execute(statement)
        for condition, expected in [
            ("dt = '2026-01-02' and hour = 3", MESSAGES // 2),
            ("dt between date '2026-01-03' - 7 and date '2026-01-02' and hour < 5", MESSAGES),
            ("dt = date '2026-01-02' and hour in (4, 5)", MESSAGES // 2 + SORTED),
        ]:
            assert (found := execute(f"select count(payload) from messages where {condition}")[0][0]) == expected, (condition, found)


def check_documented_partitions(metlog):
    """DataFusion finds the hours of one digit with the types that the manual lists."""
    import pyarrow
    from datafusion import SessionContext
    section = (pathlib.Path(__file__).parents[2] / "schemas/tables.md").read_text().split("\n## Partitions\n")[1]
    listed = re.findall(r"^\| `(dt|hour)` \| (\w+) ", section, re.MULTILINE)[:2]
    columns = [(name, {"string": pyarrow.string(), "int": pyarrow.int32()}[kind]) for name, kind in listed]
    context = SessionContext()
    context.register_parquet("messages", f"{metlog.folder}/warehouse/messages", table_partition_cols=columns)
    for hours, expected in [("hour = 3", MESSAGES // 2), ("hour = '03'", MESSAGES // 2), ("hour < 10", MESSAGES + SORTED)]:
        found = context.sql(f"select count(*) as n from messages where dt = '2026-01-02' and {hours}").to_pylist()
        assert found == [{"n": expected}], (hours, found)


def check_export(metlog, session):
    # The last two names are the same to Spark.
    columns = ", ".join(f"{expression} as c{at}" for at, expression in enumerate(EXPORTED)) + ', 1 as n, 2 as "N"'
    query = f"select {columns} from (select timestamp as at from messages where payload = 'p2')"
    path = pathlib.Path(metlog.folder, "export.parquet")
    path.write_bytes(subprocess.check_output([metlog.binary, "query", "--warehouse", f"{metlog.folder}/warehouse", "--format", "parquet", query]))
    frame = session.read.parquet(str(path))
    [found] = frame.selectExpr(*(f"cast({name} as string)" for name in frame.columns)).collect()
    assert list(found) == [*EXPORTED.values(), "1", "2"], found


def datafusion(metlog):
    url = f"file://{metlog.folder}/warehouse"
    ask = lambda query: next(iter(json.loads(subprocess.run(
        [metlog.binary, "query", "--warehouse", url, "--format", "json", query], check=True, capture_output=True).stdout)[0].values()))
    return check(ask, "datafusion")


def plain_datafusion(metlog):
    from datafusion import SessionContext

    def session():
        context = SessionContext()
        return lambda sql: [list(row.values()) for row in context.sql(sql).to_pylist()]

    check_open_session(metlog.binary, "datafusion", session())
    check_pruning(metlog, "datafusion", session())
    check_documented_partitions(metlog)
    execute = session()
    for statement in statements(metlog, "datafusion"):
        execute(statement)
    return check(lambda query: execute(query)[0][0], "datafusion")


def duckdb(metlog):
    import duckdb
    with duckdb.connect() as connection:
        check_open_session(metlog.binary, "duckdb", lambda sql: connection.execute(sql).fetchall())
        check_pruning(metlog, "duckdb", lambda sql: connection.execute(sql).fetchall())
        for statement in statements(metlog, "duckdb"):
            connection.execute(statement)
        ask = lambda query: connection.execute(query).fetchall()[0][0]
        first = ask("select min(timestamp)::varchar from messages where type = 't'")
        assert first.startswith("2026-01-02 03:00:00"), first
        return check(ask, "duckdb")


def spark_session(metlog, name, **options):
    from pyspark.sql import SparkSession
    os.environ["SPARK_SUBMIT_OPTS"] = f"-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dderby.stream.error.file={metlog.folder}/derby.log"
    builder = SparkSession.builder.master("local[1]").appName(name).enableHiveSupport()
    settings = {"spark.ui.enabled": "false", "spark.sql.shuffle.partitions": "1", "spark.sql.session.timeZone": "UTC",
                "spark.sql.warehouse.dir": f"{metlog.folder}/{name}-warehouse",
                "spark.hadoop.javax.jdo.option.ConnectionURL": f"jdbc:derby:;databaseName={metlog.folder}/{name}-metastore;create=true",
                "spark.log.level": "ERROR", **options}
    for key, value in settings.items():
        builder = builder.config(key, value)
    return builder.getOrCreate()


def in_spark(metlog, dialect, **options):
    session = spark_session(metlog, dialect, **options)
    try:
        if dialect == "spark":
            session.sql("create database changing")
            session.sql("use changing")
            check_open_session(metlog.binary, "spark", lambda sql: session.sql(sql).collect())
            session.sql("use default")
            check_export(metlog, session)
        for statement in statements(metlog, dialect):
            session.sql(statement)
        first = session.sql("select cast(min(timestamp) as string) from messages where type = 't'").collect()[0][0]
        assert first.startswith("2026-01-02 03:00:00"), first
        return check(lambda query: session.sql(query).collect()[0][0], "spark")
    finally:
        session.stop()


def spark(metlog):
    return in_spark(metlog, "spark")


def hive(metlog):
    """Hive's own SerDe, as Spark runs it when it may not use its own reader."""
    return in_spark(metlog, "hive", **{"spark.sql.hive.convertMetastoreParquet": "false"})


def hive4(metlog):
    """The statements for Hive 4, with Spark's reader in the place of Hive's."""
    return in_spark(metlog, "hive4")


def main(binary):
    # Each engine asks the same folder, so it is filled once.
    if len(sys.argv) > 3:
        context, metlog = None, types.SimpleNamespace(binary=binary, folder=sys.argv[3])
    else:
        context, metlog = filled(binary)
    engine = sys.argv[2] if len(sys.argv) > 2 else None
    passed = failed = 0
    for function in (datafusion, plain_datafusion, duckdb, spark, hive, hive4):
        if engine not in (None, function.__name__):
            continue
        if function in (spark, hive, hive4) and engine is None:
            # A session keeps its catalogue for the life of the process: each gets its own.
            done = subprocess.run([sys.executable, __file__, binary, function.__name__, metlog.folder], capture_output=True, text=True)
            said = [line for line in done.stdout.splitlines() if line[:4] in ("pass", "FAIL")]
            print(*said or [f"FAIL  {function.__name__}: {done.stderr[-1500:]}"], sep="\n", flush=True)
            passed, failed = passed + (done.returncode == 0), failed + (done.returncode != 0)
            continue
        try:
            print(f"pass  {function.__name__}: {function(metlog)}", flush=True)
            passed += 1
        except Exception as error:  # what cannot run has failed
            print(f"FAIL  {function.__name__}: {type(error).__name__}: {str(error)[:1500]}", flush=True)
            failed += 1
    if context:
        context.__exit__(None, None, None)
    print(f"{passed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main(sys.argv[1])
