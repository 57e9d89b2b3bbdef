//! Answers Flight SQL's catalogue listings: schemas, tables with columns, and keys (of which there are none).
use super::{Flight, status};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow_flight::sql::{CommandGetDbSchemas, CommandGetTables};
use metlog_engine::Query;
use metlog_engine::output::MaybePartial;
use metlog_engine::{CATALOG, SCHEMA};
use metlog_read::permissions::Permissions;
use std::sync::Arc;
use tonic::Status;

/// The table types, under the names that JDBC and ODBC clients expect.
pub(super) const TABLE_TYPES: [&str; 2] = ["TABLE", "VIEW"];

const INFORMATION_SCHEMA: &str = "information_schema";

/// Reports are left out: to give the columns of one, it would have to be planned, which may need a time range.
const TABLES: &str = "select table_schema, table_name, table_type from information_schema.tables \
     where table_schema in ('information_schema', 'public') order by 1, 2";

/// Lists the schemas that match the client's filter.
pub(super) fn schemas(query: CommandGetDbSchemas) -> Result<RecordBatch, Status> {
    let mut builder = query.into_builder();
    for schema in [INFORMATION_SCHEMA, SCHEMA] {
        builder.append(CATALOG, schema);
    }
    builder.build().map_err(Status::from)
}

impl Flight {
    /// Lists the tables that match the client's filter. The list comes from a query of `information_schema`, so it has
    /// only the tables that `permissions` allow.
    pub(super) async fn tables(
        &self,
        query: CommandGetTables,
        permissions: &Permissions,
    ) -> Result<RecordBatch, Status> {
        let found = self
            .pool
            .query(Query::batches(TABLES, permissions))
            .await
            .and_then(MaybePartial::complete)
            .map_err(|error| status(&error))?;
        let mut builder = query.into_builder();
        for batch in &found.batches {
            let column = |at: usize| batch.column(at).as_string_opt::<i32>();
            let (Some(schemas), Some(names), Some(kinds)) = (column(0), column(1), column(2)) else { continue };
            for row in 0..batch.num_rows() {
                let schema = schemas.value(row);
                let name = names.value(row);
                let kind = if kinds.value(row) == "VIEW" { "VIEW" } else { "TABLE" };
                let columns = match builder.include_schema() {
                    true => self.schema(&format!("select * from \"{schema}\".\"{name}\""), permissions).await?,
                    false => Arc::new(Schema::empty()),
                };
                builder.append(CATALOG, schema, name, kind, &columns).map_err(Status::from)?;
            }
        }
        builder.build().map_err(Status::from)
    }
}

fn text(name: &str, is_nullable: bool) -> Field {
    Field::new(name, DataType::Utf8, is_nullable)
}

/// Columns of the primary key listing.
pub(super) fn primary_keys() -> SchemaRef {
    Arc::new(Schema::new(vec![
        text("catalog_name", true),
        text("db_schema_name", true),
        text("table_name", false),
        text("column_name", false),
        Field::new("key_sequence", DataType::Int32, false),
        text("key_name", true),
    ]))
}

/// Columns of the foreign key listings.
pub(super) fn foreign_keys() -> SchemaRef {
    Arc::new(Schema::new(vec![
        text("pk_catalog_name", true),
        text("pk_db_schema_name", true),
        text("pk_table_name", false),
        text("pk_column_name", false),
        text("fk_catalog_name", true),
        text("fk_db_schema_name", true),
        text("fk_table_name", false),
        text("fk_column_name", false),
        Field::new("key_sequence", DataType::Int32, false),
        text("fk_key_name", true),
        text("pk_key_name", true),
        Field::new("update_rule", DataType::UInt8, false),
        Field::new("delete_rule", DataType::UInt8, false),
    ]))
}
