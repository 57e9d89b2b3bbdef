"""A warehouse with rows in every table, and the checks that each other engine must pass on it."""

import datetime
import json
import random
import re
import subprocess
from pathlib import Path

import pyarrow.parquet
import pytest
from metlog_process import Metlog, free_port, until
from remote_write import message, series, write
from wire import wire_datagram

REPOSITORY = Path(__file__).parents[2]
SKETCH_JAR = REPOSITORY / "clients/java/target/metlog-hive.jar"
TABLES = ("messages", "metrics", "spans", "pings", "probes", "samples", "sample_metadata")
UNKNOWN = "dt=__HIVE_DEFAULT_PARTITION__/hour=__HIVE_DEFAULT_PARTITION__"
TODAY = datetime.datetime.now(datetime.UTC).date()  # noqa: TID251, its tests are marked `real_clock`
NEW_DAY, RECENT_DAY, OLD_DAY = (TODAY - datetime.timedelta(days) for days in (2, 3, 40))
# An object with this many messages or spans has an index between its row groups and its footer.
INDEXED_ROWS = 2048
# Identifiers are in backticks, and `{0}` is the index of a list's first element. No result is 0.
QUERIES = [
    *(f"select count(*) from {table}" for table in TABLES),
    "select count(distinct payload) from messages",
    f"select count(*) from messages where dt = '{RECENT_DAY}' and `hour` = 3",
    f"select count(*) from messages where `timestamp` > timestamp '{RECENT_DAY} 03:00:00.000100'",
    f"select count(*) from messages where `timestamp` <= timestamp '{RECENT_DAY} 03:00:00.000000' and type = 'page'",
    "select count(*) from messages where `timestamp` < timestamp '2000-01-01 00:00:00'",
    "select count(*) from messages where fields['user'] = 'u7' and tokens[{0}] = 'a'",
    "select cast(sum(`count`) as bigint) from metrics where name = 'hits' and tags['env'] = 'prod'",
    "select count(*) from metrics where name = 'hits' and window_start is null",
    "select count(*) from metrics where percentiles['upper_90'] > 1 and sketch is not null",
    "select cast(sum(duration_nanos) as bigint) from spans where attributes['n'] = '7'",
    "select count(*) from spans where events[{0}].name = 'retry' and events[{0}].attributes['n'] = '7'",
    "select cast(sum(sent) as bigint) from pings",
    "select count(*) from probes where rtt is null and not host_late",
    "select cast(sum(`value`) as bigint) from samples where instance = 'a' and labels like '%é%'",
    "select count(*) from samples where `value` is null",
]
QUANTILES = ", ".join(
    f"sketch_quantile(sketch_merge(sketch), {q}) as q{n}" for n, q in enumerate((0, 0.01, 0.5, 0.99, 1))
)


def page_views(day, count):
    def view(n):
        fields = {"user": f"u{n % (5 + day.day)}" if n % 10 else "u7"}
        time = f"{day}T0{3 + n % 2}:00:00.{n:06}Z"
        return {"type": "page", "payload": f"{day} é{n}", "fields": fields, "tokens": ["a", "b"], "timestamp": time}

    return [json.dumps(view(n)) for n in range(count)]


def timer_lines(seed):
    numbers = random.Random(seed)
    for _ in range(40):
        yield f"request:{numbers.lognormvariate(3, 1):.3f}|ms|#host:h{numbers.randrange(3)}"
        yield f"sampled:{numbers.uniform(1, 99):.3f}|ms|@0.1"
        yield f"signed:{numbers.randrange(-20, 20)}|ms"
        yield f"wide:{10 ** numbers.uniform(-8, 15):.12f}|ms"
        yield "constant:250|ms"
        yield "hits:1|c|#env:prod"


def has_index(path):
    return any(json.loads(pyarrow.parquet.read_metadata(path).metadata.get(b"metlog.index", "[]")))


def split_statements(script):
    lines = (line for line in script.splitlines() if not line.startswith("--"))
    return "\n".join(lines).strip().rstrip(";").split(";\n")


class SampleWarehouse:
    def __init__(self, binary, directory):
        self.binary, self.directory, self.root = binary, directory, directory / "warehouse"
        self.url, self.store_options = f"file://{self.root}", ""
        strays = [
            json.dumps(
                {"payload": f"s{n}", "type": "stray", "timestamp": f"1999-01-{1 + n // 24:02}T{n % 24:02}:30:00Z"}
            )
            for n in range(200)
        ]
        start = int(datetime.datetime.fromisoformat(f"{RECENT_DAY}T03:00Z").timestamp()) * 10**9
        spans = [
            (n.to_bytes(16), n.to_bytes(8), bytes(8), "GET /cart", start + n, 1000, {"n": n}, [(5, "retry", {"n": n})])
            for n in range(1, INDEXED_ROWS + 1)
        ]
        pings = bytes.fromhex((REPOSITORY / "schemas/examples/wire.v1.pings.pass.hex").read_text())
        views = page_views(RECENT_DAY, 300)
        # Each call stores objects of its own, so there is something to merge.
        self.store(views[:150] + page_views(OLD_DAY, 50) + strays, list(timer_lines(1)))
        spans = [
            wire_datagram(77, n // 128, start // 1000, 1, "h", "shop", [], spans[n : n + 128])
            for n in range(0, INDEXED_ROWS, 128)
        ]
        samples = series("load", [(start / 1e9, 7), (start / 1e9 + 15, None)], instance="a", path="/é")
        samples += message(3, message(2, b"load"))
        datagrams = [*views[150:], *spans, pings]
        self.store(datagrams, list(timer_lines(2)), samples=samples, more_rows=INDEXED_ROWS - len(spans))
        (of_spans,) = self.root.glob(f"spans/dt={RECENT_DAY}/*/*.parquet")
        assert has_index(of_spans)
        self.add_object_of_older_release()

    def store(self, datagrams, statsd_lines=(), parquet="", samples=b"", more_rows=0):
        """`more_rows` counts those after the first of each datagram."""
        port = free_port()
        options = {"roll": "1h", "parquet": parquet, "listener": f'http = "127.0.0.1:{port}"\n'}
        # So that engines are tested on copies beside their originals, and then on replacements.
        extra = '[warehouse]\ncompactor = "none"\nreplace_after = "never"\n'
        metlog = Metlog(self.binary, self.directory, extra, **options)
        try:
            if samples:
                write(port, samples)
            expected = metlog.ledger()["received"] + len(datagrams) + more_rows + len(statsd_lines)
            metlog.send(metlog.metlog, datagrams)
            metlog.send(metlog.statsd, statsd_lines)
            until("all is received", lambda: metlog.ledger()["received"] >= expected)
            metlog.stop()
        finally:
            metlog.kill()

    def store_new_day(self):
        """Adds 70 messages, compressed with Snappy."""
        self.store(page_views(NEW_DAY, 70), parquet='compression = "snappy"\n')
        stored = next(self.root.glob(f"messages/dt={NEW_DAY}/*/*.parquet"))
        assert pyarrow.parquet.read_metadata(stored).row_group(0).column(0).compression == "SNAPPY"

    def add_object_of_older_release(self):
        """It lacks the columns that were added since. Moving its rows to their hours would fill those in, so they are
        dated in the future, which keeps them in the unknown partition."""
        rows = self.originals("metrics")
        rows = rows.select(range(rows.schema.get_field_index("samples")))
        time = rows.schema.field("timestamp")
        future = pyarrow.array([datetime.datetime(2099, 1, 1, tzinfo=datetime.UTC)] * rows.num_rows, time.type)
        rows = rows.set_column(rows.schema.get_field_index("timestamp"), time, future)
        (self.root / "metrics" / UNKNOWN).mkdir(parents=True)
        pyarrow.parquet.write_table(rows, self.root / "metrics" / UNKNOWN / "old-000000000001.parquet")

    def originals(self, table, partitions="*/*"):
        files = sorted(self.root.glob(f"{table}/{partitions}/*.parquet"))
        return pyarrow.concat_tables(
            (pyarrow.parquet.ParquetFile(it).read() for it in files), promote_options="default"
        )

    def run(self, *arguments, settings=""):
        config = self.directory / "command.toml"
        config.write_text(f'[sink.parquet]\nurl = "{self.url}"\n{self.store_options}\n[warehouse]\n{settings}\n')
        return self.output(*arguments, "--config", config)

    def output(self, *arguments):
        done = subprocess.run([self.binary, *arguments], capture_output=True, text=True, cwd=self.directory)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def query(self, sql):
        """metlog's own result."""
        rows = self.output("query", "--format", "json", "--warehouse", self.root, sql)
        return [tuple(row.values()) for row in json.loads(rows)]

    def statements(self, dialect, *options):
        return split_statements(self.run("ddl", "--dialect", dialect, *options))

    def check_tables(self, execute, first_index, unknown_dt=None):
        """`execute` returns the rows of a query in the other engine."""
        scalars = ", ".join(f"({sql}) as q{n}" for n, sql in enumerate(QUERIES))
        (expected,) = self.query(re.sub(r"\]\.(\w+)", r"]['\1']", f"select {scalars}".format(1)))
        assert all(expected)
        assert "window_start" not in self.originals("metrics", UNKNOWN).column_names
        found = [int(execute(sql.format(first_index))[0][0]) for sql in QUERIES]
        assert dict(zip(QUERIES, found, strict=True)) == dict(zip(QUERIES, expected, strict=True))
        for table, count in zip(TABLES, expected, strict=False):
            rows = execute(f"select * from {table}")
            assert (len(rows), len(rows[0])) == (count, self.originals(table).num_columns + 2)
        unknown = [dt for dt, _ in execute("select dt, payload from messages where `hour` is null")]
        assert unknown and unknown == [unknown_dt] * self.originals("messages", UNKNOWN).num_rows

    def check_snapshots(self, execute):
        """Changes the warehouse in every way. The engine must follow without being told."""

        def check(count):
            # The first may be answered from metadata alone.
            assert execute("select count(*) from messages")[0][0] == count
            assert sorted(map(tuple, execute("select payload from messages"))) == sorted(
                self.query("select payload from messages")
            )

        self.store_new_day()
        assert execute("select count(*) from messages")[0][0] == 552
        self.run("compact")
        check(622)
        self.run("compact", settings='replace_after = "0s"')
        assert list(self.root.glob(f"messages/dt={RECENT_DAY}/*/metlog.merged-*"))
        check(622)
        self.run("delete", "--yes", "--table", "messages", "--where", "payload like '%é7' or payload = 's199'")
        check(618)
        self.run("compact", settings='retention = { messages = "30d" }')
        check(368)
        self.run("compact", settings='retention = { messages = "1h" }')
        check(0)

    def check_added_column(self, execute):
        """Rewrites the newest metadata of `messages` as a release without its last column would have written it."""
        directory = self.root / "iceberg/messages/metadata"
        version = (directory / "version-hint.text").read_text()
        metadata = json.loads((directory / f"v{version}.metadata.json").read_text())
        (schema,) = metadata["schemas"]
        assert schema["fields"].pop(-3)["name"] == "env_version"
        schema["schema-id"] = metadata["current-schema-id"] = metadata["snapshots"][0]["schema-id"] = 1
        for name in (version, 0):
            (directory / f"v{name}.metadata.json").write_text(json.dumps(metadata))
        sql = "select count(env_version) from messages where env_version = '1'"
        with pytest.raises(Exception, match="env_version"):
            execute(sql)
        self.run("compact")
        assert execute(sql)[0][0] == 2

    def check_sketches(self, execute):
        execute("CREATE TEMPORARY FUNCTION sketch_merge AS 'metlog.hive.SketchMerge'")
        execute("CREATE TEMPORARY FUNCTION sketch_quantile AS 'metlog.hive.SketchQuantile'")
        sql = f"select name, {QUANTILES} from metrics where kind = 'timer' group by name"
        expected = {name: pytest.approx(values, rel=1e-12) for name, *values in self.query(sql)}
        assert len(expected) == 5
        assert {name: [float(it) for it in values] for name, *values in execute(sql)} == expected
        assert tuple(execute(f"select {QUANTILES} from metrics where kind = 'counter'")[0]) == (None,) * 5
        with pytest.raises(Exception):  # noqa: B017, each engine has its own types
            execute("select sketch_quantile(sketch, 99) from metrics")
