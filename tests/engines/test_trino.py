"""Trino reads the tables and their Iceberg export with the statements of `metlog ddl`, and the REST catalog."""

import contextlib
import os
import re
import subprocess

import pytest
import trino
from metlog_process import free_port, until
from sample_warehouse import TABLES

pytestmark = pytest.mark.real_clock(reason="the sample warehouse has real dates, because Spark reads it from SeaweedFS")


def write_properties(path, *lines):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(lines))


@pytest.fixture(scope="module")
def port(conda_program, tmp_path_factory):
    directory = tmp_path_factory.mktemp("trino")
    catalogs = {
        "hive": "hive.timestamp-precision=MICROSECONDS\nhive.metastore=file",
        "iceberg": "iceberg.register-table-procedure.enabled=true\niceberg.catalog.type=TESTING_FILE_METASTORE",
    }
    for name in catalogs:
        catalogs[name] += f"\nhive.metastore.catalog.dir=file://{directory}/{name}"
    with run_trino(conda_program("trino", "java"), directory, catalogs) as port:
        yield port


@contextlib.contextmanager
def run_trino(java, directory, catalogs):
    """Yields its port. `catalogs` has the settings of each connector."""
    port = free_port()
    home = java.parents[1] / "opt/trino-server"
    (directory / "plugin").mkdir()
    for name, settings in catalogs.items():
        (directory / "plugin" / name).symlink_to(home / "plugin" / name)
        write_properties(directory / f"etc/catalog/{name}.properties", f"connector.name={name}", settings)
    write_properties(
        directory / "etc/config.properties",
        "node.environment=test",
        "node.bind-ip=127.0.0.1",
        "node.internal-address=127.0.0.1",
        f"http-server.http.port={port}",
        f"discovery.uri=http://127.0.0.1:{port}",
        "web-ui.enabled=false",
    )
    command = [java, "-Xmx1g", "-Djdk.attach.allowAttachSelf=true", "-Dconfig=etc/config.properties"]
    command += ["-cp", f"{home}/lib/*", "io.trino.server.TrinoServer"]
    log = directory / "trino.log"
    with open(log, "wb") as output, subprocess.Popen(command, cwd=directory, stdout=output, stderr=output) as server:
        try:
            until("Trino starts", lambda: server.poll() is not None or "SERVER STARTED" in log.read_text(), 600)
            assert server.poll() is None, log.read_text()[-3000:]
            yield port
        finally:
            server.kill()


def declare(port, catalog, statements):
    """Runs the statements in a new schema, and returns a function that runs queries there."""
    schema = f"s{os.urandom(4).hex()}"
    return connect(port, catalog, schema, [f"CREATE SCHEMA {schema}", *statements])


def connect(port, catalog, schema, statements=()):
    cursor = trino.dbapi.connect(
        "127.0.0.1", port, user="test", catalog=catalog, schema=schema, timezone="UTC"
    ).cursor()

    def execute(sql):
        # In Trino, a subscript fails on a missing key or element.
        sql = re.sub(r"\w+\[\S+", r"try(\g<0>)", sql.replace("`", '"'))
        return cursor.execute(sql).fetchall()

    for statement in statements:
        cursor.execute(statement).fetchall()
    return execute


def test_reads_all_tables_and_new_hours(port, warehouse):
    execute = declare(port, "hive", warehouse.statements("trino"))
    warehouse.check_tables(execute, first_index=1)
    warehouse.store_new_day()
    execute("CALL system.sync_partition_metadata(CURRENT_SCHEMA, 'messages', 'FULL')")
    assert execute("select count(payload) from messages") == [[622]]


def test_follows_the_export_without_registering_again(port, exported):
    execute = declare(port, "iceberg", exported.statements("trino", "--iceberg"))
    exported.check_tables(execute, first_index=1)
    exported.check_added_column(execute)
    exported.check_snapshots(execute)


def test_follows_the_catalog(exported, catalog, conda_program, tmp_path_factory):
    settings = [
        "iceberg.catalog.type=rest",
        f"iceberg.rest-catalog.uri={catalog}",
        "iceberg.rest-catalog.security=OAUTH2",
        "iceberg.rest-catalog.oauth2.token=analyst",
    ]
    directory = tmp_path_factory.mktemp("trino")
    with run_trino(conda_program("trino", "java"), directory, {"iceberg": "\n".join(settings)}) as port:
        execute = connect(port, "iceberg", "warehouse")
        assert {name for (name,) in execute("show tables")} == set(TABLES)
        exported.check_tables(execute, first_index=1)
        exported.check_snapshots(execute)


def test_dropping_an_exported_table_keeps_the_objects(port, exported):
    # The dropped table's export goes, and with it the export's own links to some objects.
    export = exported.root / "iceberg/messages"
    objects = sorted(path for path in exported.root.glob("**/*.parquet") if not path.is_relative_to(export))
    declare(port, "iceberg", exported.statements("trino", "--iceberg"))("DROP TABLE messages")
    assert sorted(exported.root.glob("**/*.parquet")) == objects
