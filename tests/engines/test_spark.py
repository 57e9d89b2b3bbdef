"""Spark reads the Iceberg export, merges sketches with `clients/java`, and runs the example on executors and S3."""

import datetime
import json
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pyspark
import pytest
from s3_server import CREDENTIALS, create_bucket, upload
from sample_warehouse import OLD_DAY, REPOSITORY, SKETCH_JAR, TABLES, TODAY
from stub_store import RemoteMetlog

pytestmark = pytest.mark.real_clock(
    reason="all tests share a JVM, and SeaweedFS checks its signatures by the real clock"
)

END = TODAY + datetime.timedelta(2)
HOME = Path(pyspark.__file__).parent
CLUSTER = "local-cluster[2,1,512]"
SMALL = {"spark.ui.enabled": "false", "spark.sql.shuffle.partitions": "2", "spark.log.level": "ERROR"}


@pytest.fixture
def class_path(jars, tmp_path, monkeypatch):
    """All sessions share the JVM that the first one starts, so each needs the same environment and class path."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SPARK_HOME", str(HOME))
    monkeypatch.setenv("SPARK_SCALA_VERSION", "2.13")
    monkeypatch.setenv("PYSPARK_PYTHON", sys.executable)
    return {f"spark.{role}.extraClassPath": f"{jars('spark')}/*:{SKETCH_JAR}" for role in ("driver", "executor")}


def test_reads_the_export_and_merges_sketches(exported, class_path):
    settings = class_path | {
        "spark.sql.session.timeZone": "UTC",
        # Otherwise a subscript fails on an empty list.
        "spark.sql.ansi.enabled": "false",
    }
    builder = pyspark.sql.SparkSession.builder.master("local[1]").enableHiveSupport().config(map=SMALL | settings)
    with builder.getOrCreate() as spark:

        def execute(sql):
            return spark.sql(sql).collect()

        for statement in exported.statements("spark", "--iceberg"):
            execute(statement)
        exported.check_tables(execute, first_index=0)
        exported.check_sketches(execute)
        # Spark answers this from the bounds in the manifests.
        extremes = "select min(timestamp) as first, max(timestamp) as last from messages"
        assert list(execute(extremes)[0]) == [parse_time(it) for it in exported.query(extremes)[0]]
        # This puts the IDs of partition fields and of columns into one struct.
        rows = execute("select _partition, fields from messages where type = 'page'")
        expected = exported.query("select dt, hour, fields['user'] from messages where type = 'page'")
        assert sorted((*partition, fields["user"]) for partition, fields in rows) == sorted(expected)
        exported.check_added_column(execute)
        exported.check_snapshots(execute)


def test_two_executors_follow_the_catalog(exported, catalog, class_path):
    events = exported.directory / "events"
    settings = class_path | two_executors(events) | attach("metlog", catalog, {"token": "analyst"})
    with pyspark.sql.SparkSession.builder.master(CLUSTER).config(map=settings).getOrCreate() as spark:
        spark.sql("USE metlog.warehouse")
        assert {row.tableName for row in spark.sql("SHOW TABLES").collect()} == set(TABLES)
        # At this cost each object is a task of its own, so that both executors read some.
        assert len(spark.read.option("file-open-cost", 2**30).table("messages").select("payload").collect()) == 552
        exported.check_snapshots(lambda sql: spark.sql(sql).collect())
    assert len(executors_with_tasks(events)) == 2


def test_attaches_the_catalog_of_a_bucket(warehouse, class_path, seaweedfs, tmp_path_factory):
    settings = SMALL | class_path | move_to_bucket(warehouse, seaweedfs)
    store = warehouse.url, tomllib.loads(warehouse.store_options)["options"]
    with RemoteMetlog(warehouse.binary, tmp_path_factory.mktemp("server"), *store, command="serve") as server:
        settings |= attach("bucket", f"http://127.0.0.1:{server.http}/iceberg", {})
        with pyspark.sql.SparkSession.builder.master("local[1]").config(map=settings).getOrCreate() as spark:
            rows = spark.sql("select payload from bucket.warehouse.messages").collect()
    assert sorted(map(tuple, rows)) == sorted(warehouse.query("select payload from messages"))


def attach(name, uri, more):
    """The manual's settings for a catalog."""
    keys = {"type": "rest", "uri": uri, "cache-enabled": "false", "io-impl": "org.apache.iceberg.hadoop.HadoopFileIO"}
    settings = {f"spark.sql.catalog.{name}.{key}": value for key, value in (keys | more).items()}
    return settings | {f"spark.sql.catalog.{name}": "org.apache.iceberg.spark.SparkCatalog"}


def move_to_bucket(warehouse, endpoint):
    """Copies the warehouse to S3 and exports it there. Returns the settings with which Spark reads it."""
    files, warehouse.store_options = create_bucket(endpoint, "logs")
    upload(warehouse.root, files, "logs/metlog")
    warehouse.url = "s3://logs/metlog"
    warehouse.run("compact")
    return {
        "spark.hadoop.fs.s3.impl": "org.apache.hadoop.fs.s3a.S3AFileSystem",
        "spark.hadoop.fs.s3a.endpoint": endpoint,
        "spark.hadoop.fs.s3a.endpoint.region": "local",
        "spark.hadoop.fs.s3a.path.style.access": "true",
        "spark.hadoop.fs.s3a.aws.credentials.provider": "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
        "spark.hadoop.fs.s3a.access.key": CREDENTIALS["AWS_ACCESS_KEY_ID"],
        "spark.hadoop.fs.s3a.secret.key": CREDENTIALS["AWS_SECRET_ACCESS_KEY"],
    }


def two_executors(events):
    """Settings that wait for both executors, give each some of these few rows, and log that in a new directory."""
    events.mkdir()
    return SMALL | {
        "spark.executor.memory": "512m",
        "spark.cores.max": "2",
        "spark.scheduler.minRegisteredResourcesRatio": "1",
        "spark.scheduler.maxRegisteredResourcesWaitingTime": "600s",
        "spark.sql.adaptive.enabled": "false",
        "spark.eventLog.enabled": "true",
        "spark.eventLog.dir": str(events),
        "spark.eventLog.compress": "false",
        "spark.eventLog.rolling.enabled": "false",
    }


def executors_with_tasks(events):
    logged = map(json.loads, next(events.glob("app-*")).read_text().splitlines())
    return {it["Task Info"]["Executor ID"] for it in logged if it["Event"] == "SparkListenerTaskEnd"}


def parse_time(text):
    return datetime.datetime.fromisoformat(text).replace(tzinfo=None)


def built_in_report(warehouse, name, /, **given):
    report = tomllib.loads((REPOSITORY / f"server/reports/built_in/{name}.toml").read_text())
    values = {it["name"]: f"'{it['default']}'" for it in report["parameters"]} | given
    values |= {"from": f"timestamp '{OLD_DAY}'", "to": f"timestamp '{END}'", "time_zone": "'UTC'"}
    return warehouse.query(re.sub(r":(\w+)", lambda match: values[match[1]], report["sql"]))


def test_example_on_several_executors_and_s3_equals_the_built_in_reports(warehouse, class_path, seaweedfs):
    expected = {
        "unique-users": built_in_report(warehouse, "unique-users"),
        "request-time": built_in_report(warehouse, "request-time", name="'request'", step="interval '1 hour'"),
    }
    # The example does not repeat the timer's name.
    expected["request-time"] = [(time, *numbers) for time, _, *numbers in expected["request-time"]]
    assert len(expected["unique-users"]) == 2 and sum(row[-1] for row in expected["request-time"]) == 80

    events = warehouse.directory / "events"
    settings = class_path | two_executors(events) | move_to_bucket(warehouse, seaweedfs)
    command = [HOME / "bin/spark-submit", "--master", CLUSTER]
    command += [f"--conf={key}={value}" for key, value in settings.items()]
    command += [REPOSITORY / "docs/examples/spark_reports.py", "s3a://logs/metlog", str(OLD_DAY), str(END)]
    done = subprocess.run([*command, "--timer", "request"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr[-5000:]

    for name, rows in json.loads(done.stdout).items():
        found = {parse_time(time): numbers for time, *numbers in map(dict.values, rows)}
        assert found == {parse_time(time): pytest.approx(numbers, rel=1e-12) for time, *numbers in expected.pop(name)}
    assert not expected
    assert len(executors_with_tasks(events)) == 2
