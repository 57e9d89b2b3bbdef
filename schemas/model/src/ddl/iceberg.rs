//! The location of the Iceberg export, and the statements that declare the export to other engines.
use super::{Engine, decoded, hadoop_location, hadoop_url, local_or_url};
use crate::sql;
use crate::table::Table;

/// The directory of the exported tables, relative to the warehouse.
pub const ICEBERG_DIRECTORY: &str = "iceberg";
/// A copy of a table's newest metadata, for catalogs that store a file name. Trino accepts only names with a version.
pub const ICEBERG_CURRENT_METADATA: &str = "v0.metadata.json";

/// Why there are no statements for the Iceberg export.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IcebergError {
    /// The engine has no SQL for an existing Iceberg table.
    #[error("{} cannot declare an existing Iceberg table; use hive4, spark, trino or duckdb", .0.name())]
    Unsupported(Engine),
    /// The warehouse's URL contains this character, which Spark's `SET` statement cannot quote or escape.
    #[error("Spark's SET cannot quote the character {0:?} in the URL")]
    Unquotable(char),
}

impl Engine {
    /// Like [`Engine::statements`], for the Iceberg export.
    ///
    /// # Errors
    /// If the engine cannot declare an existing Iceberg table, or cannot quote this URL.
    pub fn iceberg_statements(self, warehouse_url: &str) -> Result<String, IcebergError> {
        let url = warehouse_url.trim_end_matches('/');
        let each_table = |statement: fn(&str, &str) -> String| {
            Table::ALL
                .map(|table| statement(table.name(), &format!("{url}/{ICEBERG_DIRECTORY}/{}", table.name())))
                .concat()
        };
        let (comment, statements) = match self {
            Engine::Hive4 => ("-- Hive 4: `beeline -f FILE`. These statements are untested.\n", each_table(hive)),
            Engine::Spark => {
                ("-- Spark with iceberg-spark-runtime: `spark-sql -i FILE`, in each session.\n", spark(url)?)
            }
            Engine::Trino => (
                "-- Trino: `trino --catalog CATALOG --schema SCHEMA -f FILE`, once.\n\
                 -- The catalog needs connector.name=iceberg and iceberg.register-table-procedure.enabled=true,\n\
                 -- and iceberg.metadata-cache.enabled=false in versions that have that cache.\n",
                each_table(trino),
            ),
            Engine::Duckdb => (
                "-- DuckDB with the iceberg extension: `duckdb -init THIS`, or `.read THIS`, in each session.\n\
                 -- Its file cache would miss that objects are rewritten when rows are erased.\n",
                format!("SET enable_external_file_cache = false;\n{}", each_table(duckdb)),
            ),
            Engine::Hive | Engine::Athena | Engine::Datafusion => return Err(IcebergError::Unsupported(self)),
        };
        Ok(format!(
            "{comment}-- The tables are read-only, and show the warehouse as of the last merge pass.\n\n{statements}"
        ))
    }
}

fn hive(table: &str, location: &str) -> String {
    format!(
        "CREATE EXTERNAL TABLE IF NOT EXISTS `{table}` STORED BY ICEBERG\nLOCATION {}\n\
         TBLPROPERTIES ('iceberg.catalog' = 'location_based_table');\n",
        hadoop_location(location)
    )
}

/// Declares the warehouse as a Hadoop catalog, whose namespaces are directories. The catalog's cache is turned off,
/// because Spark would otherwise keep reading an old snapshot for as long as a table is in use.
fn spark(warehouse_url: &str) -> Result<String, IcebergError> {
    let url = hadoop_url(warehouse_url);
    if let Some(character) = url.chars().find(|character| character.is_control() || "`;$\\'\"".contains(*character)) {
        return Err(IcebergError::Unquotable(character));
    }
    Ok(format!(
        "SET spark.sql.catalog.metlog = org.apache.iceberg.spark.SparkCatalog;\n\
         SET spark.sql.catalog.metlog.type = hadoop;\n\
         SET spark.sql.catalog.metlog.warehouse = `{url}`;\n\
         SET `spark.sql.catalog.metlog.cache-enabled` = false;\n\
         USE metlog.{ICEBERG_DIRECTORY};\n"
    ))
}

fn trino(table: &str, location: &str) -> String {
    format!(
        "CALL system.register_table(schema_name => CURRENT_SCHEMA, table_name => '{table}',\n  \
         table_location => {}, metadata_file_name => '{ICEBERG_CURRENT_METADATA}');\n",
        sql::string(&decoded(location))
    )
}

fn duckdb(table: &str, location: &str) -> String {
    let location = sql::string(&local_or_url(location));
    format!("CREATE OR REPLACE VIEW \"{table}\" AS SELECT * FROM iceberg_scan({location});\n")
}
