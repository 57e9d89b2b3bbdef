"""PyIceberg and DuckDB read the Iceberg export, directly and through the REST catalog."""

import importlib.resources
import json
import re

import clock
import duckdb
import pyarrow
import pytest
import requests
from pyiceberg import exceptions
from pyiceberg.catalog import load_catalog
from pyiceberg.table import StaticTable
from reloading import token
from s3_server import CREDENTIALS, create_bucket
from sample_warehouse import (
    INDEXED_ROWS,
    NEW_DAY,
    OLD_DAY,
    RECENT_DAY,
    REPOSITORY,
    TABLES,
    UNKNOWN,
    has_index,
    page_views,
)
from stub_store import RemoteMetlog

pytestmark = pytest.mark.real_clock(reason="the sample warehouse has real dates, because Spark reads it from SeaweedFS")


def line_of_manual(engine, url):
    """What the manual says to attach the catalog with."""
    manual = (REPOSITORY / "docs/reference/scaling.md").read_text()
    (line,) = re.findall(rf"^\| {engine} \| `([^`]*)`", manual, re.MULTILINE)
    return line.replace("'URL'", f"'{url}'").replace("'TOKEN'", "'analyst'")


def attach_pyiceberg(url):
    return eval(line_of_manual("PyIceberg", url), {"load_catalog": load_catalog, "URL": url, "TOKEN": "analyst"})


def load(warehouse, table):
    return StaticTable.from_metadata(f"{warehouse.url}/iceberg/{table}")


def as_set(rows):
    return sorted(map(repr, rows.to_pylist()))


def connect(warehouse, statements=None):
    connection = duckdb.connect(config={"autoinstall_known_extensions": False})
    for name in ("avro", "httpfs", "iceberg"):
        directory = importlib.resources.files(f"duckdb_extension_{name}") / f"extensions/v{duckdb.__version__}"
        connection.load_extension(str(directory / f"{name}.duckdb_extension"))
    for statement in statements or warehouse.statements("duckdb", "--iceberg"):
        connection.execute(statement)

    def execute(sql):
        rows = connection.execute(sql.replace("`", '"')).to_arrow_table()
        return [tuple(row.values()) for row in rows.to_pylist()]

    return execute


def test_pyiceberg_reads_every_value_from_merged_objects(exported):
    for table in TABLES:
        expected = exported.originals(table)
        rows = load(exported, table).scan().to_arrow().drop_columns(["dt", "hour"])
        assert rows.schema.names == expected.schema.names
        assert as_set(rows.cast(pyarrow.schema(it.with_nullable(True) for it in expected.schema))) == as_set(expected)
    messages = load(exported, "messages")
    for condition in (
        f"dt = '{RECENT_DAY}' and hour = 3",
        f"timestamp >= '{RECENT_DAY}T03:00:00+00:00' and timestamp < '{RECENT_DAY}T04:00:00+00:00'",
    ):
        (task,) = messages.scan(condition).plan_files()
        assert f"/merged/messages/dt={RECENT_DAY}/hour=03/" in task.file.file_path and task.file.record_count == 150
    entries = messages.inspect.entries()["data_file"].to_pylist()
    assert sum(it["record_count"] for it in entries) == exported.originals("messages").num_rows
    unknown = messages.scan("dt is null and hour is null").to_arrow()
    assert unknown.num_rows == exported.originals("messages", UNKNOWN).num_rows > 0


def test_pyiceberg_reads_objects_with_an_index(warehouse):
    # Half of the views are in each of two hours.
    warehouse.store(page_views(NEW_DAY, 2 * INDEXED_ROWS))
    warehouse.run("compact")
    for table, day, count in (("messages", NEW_DAY, 2 * INDEXED_ROWS), ("spans", RECENT_DAY, INDEXED_ROWS)):
        scan = load(warehouse, table).scan(f"dt = '{day}'")
        assert {has_index(task.file.file_path.removeprefix("file://")) for task in scan.plan_files()} == {True}
        assert scan.to_arrow().num_rows == count
    rows = load(warehouse, "messages").scan(f"dt = '{NEW_DAY}'").to_arrow().to_pylist()
    views = map(json.loads, page_views(NEW_DAY, 2 * INDEXED_ROWS))
    assert {it["payload"]: dict(it["fields"]) for it in rows} == {it["payload"]: it["fields"] for it in views}


def test_pyiceberg_follows_the_catalog(exported, catalog):
    messages = attach_pyiceberg(catalog).load_table("warehouse.messages")

    def execute(sql):
        messages.refresh()
        assert messages.metadata == load(exported, "messages").metadata
        assert messages.metadata == StaticTable.from_metadata(messages.metadata_location).metadata
        if "count(*)" in sql:
            return [(messages.scan().count(),)]
        column = "env_version" if "env_version" in sql else "payload"
        values = messages.scan(selected_fields=(column,)).to_arrow()[column].to_pylist()
        return [(values.count("1"),)] if column == "env_version" else [(value,) for value in values]

    exported.check_added_column(execute)
    exported.check_snapshots(execute)


def test_duckdb_reads_all_tables_and_follows_snapshots(exported):
    execute = connect(exported)
    exported.check_tables(execute, first_index=1)
    exported.check_snapshots(execute)


def test_duckdb_attaches_the_catalog(exported, catalog):
    execute = connect(exported, [line_of_manual("DuckDB", catalog), "USE metlog.warehouse"])
    assert {name for (name,) in execute("show tables")} == set(TABLES)
    exported.check_tables(execute, first_index=1)
    exported.check_snapshots(execute)


def test_attached_engines_lose_erased_rows_in_a_bucket(binary, seaweedfs, tmp_path, monkeypatch):
    """Each engine has its own credentials. PyIceberg learns from the catalog where the store is."""
    create_bucket(seaweedfs, "logs")
    key, secret = CREDENTIALS.values()
    options = {"endpoint": seaweedfs, "region": "local", "access_key_id": key, "secret_access_key": secret}
    for name, value in CREDENTIALS.items():
        monkeypatch.setenv(name, value)
    extra = token("access", "analyst") + '[warehouse]\ncompactor = "none"\n'
    (directory := tmp_path / "metlog").mkdir()
    with RemoteMetlog(binary, directory, "s3://logs/metlog", options, extra=extra, token="analyst") as metlog:
        for payload, age in [("erased", 3), ("kept", 3), ("new", 0)]:
            metlog.store(payload, age)
        assert metlog.run("compact")[0] == 0
        # An engine without this endpoint would turn to Amazon's.
        assert json.loads(metlog.get("/iceberg/v1/config"))["defaults"] == {
            "s3.endpoint": seaweedfs,
            "s3.region": "local",
            "client.region": "local",
            "s3.path-style-access": "true",
        }
        assert secret.encode() not in metlog.get("/iceberg/v1/config")
        # DuckDB would make a secret without keys of a table's settings, and prefer that to the user's.
        table = metlog.get("/iceberg/v1/namespaces/warehouse/tables/messages")
        assert secret.encode() not in table and not json.loads(table).get("config")
        url = f"http://127.0.0.1:{metlog.http}/iceberg"
        values = {"KEY": key, "SECRET": secret, "REGION": "local", "HOST:PORT": seaweedfs.removeprefix("http://")}
        template = line_of_manual("DuckDB's secret, first", url)
        credentials = re.sub("'([A-Z:]+)'", lambda it: f"'{values[it[1]]}'", template)
        assert values["HOST:PORT"] in credentials
        execute = connect(None, [credentials, line_of_manual("DuckDB", url)])
        client = attach_pyiceberg(url)

        def check(expected):
            assert [it for (it,) in execute("select payload from metlog.warehouse.messages order by 1")] == expected
            assert sorted(client.load_table("warehouse.messages").scan().to_arrow()["payload"].to_pylist()) == expected

        check(["erased", "kept", "new"])
        assert metlog.run("delete", "--table", "messages", "--where", "payload = 'erased'", "--yes")[0] == 0
        check(["kept", "new"])


def test_catalog_lists_what_exists_and_refuses_the_rest(exported, catalog):
    client = load_catalog(uri=catalog, token="analyst")
    assert (client.list_namespaces(), client.list_namespaces("warehouse")) == ([("warehouse",)], [])
    assert set(client.list_tables("warehouse")) == {("warehouse", table) for table in TABLES}
    assert client.namespace_exists("warehouse") and not client.namespace_exists("other")
    assert client.table_exists("warehouse.spans") and not client.table_exists("other.spans")
    with pytest.raises(exceptions.NoSuchNamespaceError, match="the tables are in"):
        client.list_tables("other")
    with pytest.raises(exceptions.ForbiddenError, match="^ForbiddenException: .* all loggers"):
        load_catalog(uri=catalog, token="shop")
    with pytest.raises(exceptions.UnauthorizedError, match="^NotAuthorizedException: invalid"):
        load_catalog(uri=catalog, token="wrong")
    for method, path in [("DELETE", "namespaces/warehouse/tables/spans"), ("POST", "tables/rename")]:
        headers = {"Authorization": "Bearer analyst"}
        error = requests.request(method, f"{catalog}/v1/{path}", headers=headers, timeout=60).json()["error"]
        assert error == {"code": 403, "type": "ForbiddenException", "message": "the catalog is read-only"}
    current = exported.root / "iceberg/spans/metadata/v0.metadata.json"
    current.write_text(current.read_text().replace("overwrite", "overwrote"))
    with pytest.raises(exceptions.ServiceUnavailableError, match="damaged"):
        client.load_table("warehouse.spans")
    current.unlink()
    with pytest.raises(exceptions.NoSuchTableError, match="not exported yet"):
        client.load_table("warehouse.spans")


def test_late_rows_are_found_without_opening_other_objects(exported):
    since = clock.utc().isoformat()
    exported.store([json.dumps({"type": "page", "payload": "late", "timestamp": f"{OLD_DAY}T03:30:00Z"})])
    exported.run("compact")
    scan = load(exported, "messages").scan(f"received_at >= '{since}'")
    (task,) = scan.plan_files()
    assert f"dt={OLD_DAY}/hour=03" in task.file.file_path
    assert scan.to_arrow()["payload"].to_pylist() == ["late"]
    assert not list(load(exported, "spans").scan(f"received_at >= '{since}'").plan_files())


def test_duckdb_sees_an_added_column(exported):
    exported.check_added_column(lambda sql: connect(exported)(sql))


def test_readers_follow_an_export_whose_columns_had_the_ids_of_partition_fields(exported):
    directory = exported.root / "iceberg/messages/metadata"
    metadata = json.loads(re.sub(r'(id\\?":)105(\d)\b', r"\g<1>100\2", (directory / "v1.metadata.json").read_text()))
    old_id = metadata["last-column-id"]
    metadata["schemas"][0]["schema-id"] = metadata["current-schema-id"] = metadata["snapshots"][0]["schema-id"] = old_id
    for version in (0, 1):
        (directory / f"v{version}.metadata.json").write_text(json.dumps(metadata))
    execute, sql = connect(exported), "select count(*) from messages where fields['user'] = 'u7'"
    (expected,) = exported.query(sql)
    for field_id in (1000, 1050):
        messages = load(exported, "messages")
        assert messages.schema().find_field("fields").field_id == field_id
        assert str(messages.metadata.table_uuid) == metadata["table-uuid"]
        fields = messages.scan().to_arrow()["fields"].to_pylist()
        assert (sum(("user", "u7") in it for it in fields),) == execute(sql)[0] == expected > (0,)
        exported.run("compact")


def test_damaged_object_fails_queries_instead_of_vanishing(warehouse):
    (warehouse.root / "messages" / UNKNOWN / "bad-000000000001.parquet").write_text("not Parquet")
    with pytest.raises(AssertionError, match="bad-000000000001.parquet is damaged"):
        warehouse.run("compact")
    with pytest.raises(duckdb.Error, match="bad-0"):
        connect(warehouse)("select count(payload) from messages")
    with pytest.raises(pyarrow.ArrowInvalid):
        load(warehouse, "messages").scan().to_arrow()


def test_tables_with_side_objects_can_be_erased_whole(exported):
    # The stopped listener still has the names of its statsd series, so it would fail the erasure unless it is retired.
    (exported.root / "listeners/test.json").unlink()
    tables = ("metrics", "spans", "samples")
    for table in tables:
        exported.run("delete", "--yes", "--table", table, "--where", "true")
    exported.run("compact")
    for table in tables:
        assert exported.query(f"select count(*) from {table}") == [(0,)]
        assert load(exported, table).scan().to_arrow().num_rows == 0
    exported.run("verify")
