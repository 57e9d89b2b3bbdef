"""Hive 4 reads the tables with the statements of `metlog ddl`, and merges sketches with `clients/java`."""

import contextlib
import functools
import json
import os
import re
import subprocess
from pathlib import Path

import pytest
import recipes
from manual_reader import ROOT, Reader
from metlog_process import until
from path_guide import PAGE, open_guide
from s3_server import CREDENTIALS
from sample_warehouse import RECENT_DAY, SKETCH_JAR, SampleWarehouse, split_statements

pytestmark = pytest.mark.real_clock(reason="the sample warehouse has real dates, because Spark reads it from SeaweedFS")


@contextlib.contextmanager
def run_hive(binary, jars, directory):
    """Hive on a host in Los Angeles, with the options for its JVM that `metlog ddl` names."""
    settings = {
        "javax.jdo.option.ConnectionURL": "jdbc:derby:memory:metastore;create=true",
        "datanucleus.schema.autoCreateAll": "true",
        "hive.metastore.schema.verification": "false",
        "hive.metastore.warehouse.dir": directory / "warehouse",
        "hive.exec.scratchdir": directory / "scratch",
        "hive.exec.local.scratchdir": directory / "local",
        "hadoop.tmp.dir": directory / "hadoop",
        "hive.execution.engine": "mr",
        "mapreduce.framework.name": "local",
        "mapreduce.task.io.sort.mb": "4",
        "hive.exec.submit.local.task.via.child": "false",
        "mapreduce.client.completion.pollinterval": "20",
        "hive.exec.counters.pull.interval": "20",
    }
    packages = ("lang.reflect", "net", "util", "util.concurrent.atomic")
    opened = [f"--add-opens=java.base/java.{name}=ALL-UNNAMED" for name in packages]
    path = f"{directory}:{jars('hive')}/hive-exec-4.1.0.jar:{jars('hive')}/*:{SKETCH_JAR}"
    command = ["java", "-Xmx1g", *opened, "-cp", path, Path(__file__).with_name("Hive.java")]
    command += [f"{key}={value}" for key, value in settings.items()]
    ddl = subprocess.check_output([binary, "ddl", "--dialect=hive4", f"--warehouse=file://{directory}"], text=True)
    options = [it for it in os.environ["JAVA_TOOL_OPTIONS"].split() if not it.startswith("-D")]
    options += re.findall(r"-D[\w.]+=\w+", ddl)
    environment = {**os.environ, **CREDENTIALS, "TZ": "America/Los_Angeles", "JAVA_TOOL_OPTIONS": " ".join(options)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
    with (
        open(directory / "hive.log", "wb") as log,
        subprocess.Popen(command, stderr=log, cwd=directory, env=environment, **pipes) as driver,
    ):

        def execute(sql):
            print(json.dumps(sql), file=driver.stdin, flush=True)
            rows = json.loads(driver.stdout.readline() or '"Hive has exited"')
            assert isinstance(rows, list), f"{rows}, see {log.name}"
            return [[None if value == "NULL" else value for value in row.split("\t")] for row in rows]

        try:
            yield execute
        finally:
            driver.kill()


@pytest.fixture(scope="module")
def hive(binary, jars, tmp_path_factory):
    with run_hive(binary, jars, tmp_path_factory.mktemp("hive")) as execute:
        yield execute


@pytest.fixture(scope="module")
def warehouse(binary, hive, tmp_path_factory):
    warehouse = SampleWarehouse(binary, tmp_path_factory.mktemp("metlog"))
    for statement in warehouse.statements("hive4"):
        hive(statement)
    return warehouse


def test_reads_all_tables(hive, warehouse):
    warehouse.check_tables(hive, first_index=0, unknown_dt="__HIVE_DEFAULT_PARTITION__")


def test_empty_lists_and_maps_and_days_are_right(hive, warehouse):
    for in_hive, in_metlog in [
        ("size(tokens) = 0", "cardinality(tokens) = 0"),
        ("size(fields) > 0", "cardinality(fields) > 0"),
        (f"to_date(`timestamp`) = '{RECENT_DAY}'", f"cast(timestamp as date) = '{RECENT_DAY}'"),
    ]:
        ((expected,),) = warehouse.query(f"select count(*) from messages where {in_metlog}")
        assert expected > 0 and hive(f"select count(*) from messages where {in_hive}") == [[str(expected)]], in_hive


def test_percentiles_equal_those_of_metlog(hive, warehouse):
    warehouse.check_sketches(hive)


def test_repair_adds_new_hours_once(hive, warehouse):
    warehouse.store_new_day()
    for _ in range(2):
        hive("MSCK REPAIR TABLE messages")
    assert hive("select count(payload) from messages") == [["622"]]


def comparable(value):
    """Hive prints every value as text."""
    with contextlib.suppress(TypeError, ValueError):
        return round(float(value), 6)
    return {"true": 1, "false": 0}.get(value, value)


def test_idioms_and_recipes_give_equal_results(binary, hive, start_metlog):
    metlog = start_metlog(roll="1h")
    metlog.send(metlog.metlog, map(json.dumps, recipes.messages(600, days=3, hours_a_day=3)))
    until("all is received", lambda: metlog.ledger()["received"] == 600)
    metlog.stop()
    metlog.start()
    ddl = [binary, "ddl", "--dialect=hive4", f"--warehouse=file://{metlog.folder}/warehouse"]
    idioms = split_statements(Path(__file__).with_name("hive_idioms.sql").read_text())
    differences = []
    hive("create database idioms")
    hive("use idioms")
    try:
        for statement in split_statements(subprocess.check_output(ddl, text=True)):
            hive(statement)
        for sql in [*idioms, *recipes.RECIPES.values()]:
            try:
                expected = [list(map(comparable, row)) for row in hive(sql)]
                found = [list(map(comparable, row.values())) for row in metlog.sql(sql)]
            except AssertionError as error:
                differences.append(f"{sql}\n{error}")
                continue
            if found != expected or not expected:
                differences.append(f"{sql}\nHive:   {expected}\nmetlog: {found}")
    finally:
        hive("use default")
    assert not differences, "\n\n".join(differences)


def beeline(hive, directory, arguments):
    # Each call is a new session, with Hive's default.
    hive("set hive.vectorized.execution.enabled=true")
    *_, flag, value = arguments
    script = {"-e": lambda: value, "-f": lambda: (directory / value).read_text()}[flag]()
    rows = [row for statement in split_statements(script) for row in hive(statement)]
    return "".join("\t".join(row) + "\n" for row in rows)


def test_guide_to_graphite_and_a_bucket(binary, jars, seaweedfs, tmp_path_factory):
    page = (ROOT / "docs" / PAGE).read_text().replace("http://127.0.0.1:8333", seaweedfs)
    settings = dict(re.findall(r"\| `(fs\.s3a\.\S+)` \| `(\S+)` \|", page))
    assert settings["fs.s3a.endpoint"] == seaweedfs
    directory = tmp_path_factory.mktemp("hive")
    properties = [f"<property><name>{key}</name><value>{value}</value></property>" for key, value in settings.items()]
    (directory / "core-site.xml").write_text(f"<configuration>{''.join(properties)}</configuration>")
    with open_guide(binary, seaweedfs, tmp_path_factory) as reader, run_hive(binary, jars, directory) as hive:
        reader.stand_ins["beeline"] = functools.partial(beeline, hive, reader.directory)
        reader.follow("Query with DataFusion")
        reader.skip("Query with Hive")
        reader.follow()


def test_guide(binary, hive, tmp_path):
    hive("create database guide")
    hive("use guide")
    try:
        paths = {"/srv/metlog": tmp_path}
        stand_ins = {"beeline": functools.partial(beeline, hive, tmp_path)}
        with Reader(binary, "guides/hive.md", tmp_path, paths=paths, stand_ins=stand_ins) as reader:
            reader.follow()
    finally:
        hive("use default")
