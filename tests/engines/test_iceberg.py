"""PyIceberg and DuckDB read the Iceberg export."""

import importlib.resources
import json
import re

import duckdb
import pyarrow
import pytest
from pyiceberg.table import StaticTable
from sample_warehouse import INDEXED_ROWS, NEW_DAY, RECENT_DAY, TABLES, UNKNOWN, has_index, page_views


def load(warehouse, table):
    return StaticTable.from_metadata(f"{warehouse.url}/iceberg/{table}")


def as_set(rows):
    return sorted(map(repr, rows.to_pylist()))


def connect(warehouse):
    connection = duckdb.connect(config={"autoinstall_known_extensions": False})
    for name in ("avro", "iceberg"):
        directory = importlib.resources.files(f"duckdb_extension_{name}") / f"extensions/v{duckdb.__version__}"
        connection.load_extension(str(directory / f"{name}.duckdb_extension"))
    for statement in warehouse.statements("duckdb", "--iceberg"):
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


def test_pyiceberg_follows_snapshots(exported):
    def execute(sql):
        messages = load(exported, "messages")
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
