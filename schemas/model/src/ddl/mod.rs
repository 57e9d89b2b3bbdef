//! DDL statements that declare a warehouse's tables to other query engines.
//!
//! The statements are generated from [`Table::schema`] and [`PARTITION_COLUMNS`], so that they match the files. No
//! statement modifies a file: tables are external, and existing definitions are left alone, except for views.
//!
//! A warehouse has a folder for each table, whose objects are partitioned by date and hour, as in
//! `messages/dt=2025-03-01/hour=14/`. The partition columns `dt` and `hour` exist only in those paths. An object with
//! rows from many hours lies in the unknown partition, where both columns are null.
//!
//! The table `kept.NAME`, which has the results of a scheduled report, is declared as `kept_NAME`. Its only partition
//! column is `dt`.
//!
//! `TableDdl` has a method for each engine, which takes the URL of the table's folder and returns the statements.
mod engine;
mod iceberg;

pub use engine::Engine;
pub use iceberg::{ICEBERG_CURRENT_METADATA, ICEBERG_DIRECTORY, IcebergError};

use crate::object_path::UNKNOWN_PARTITION;
use crate::sql;
use crate::table::{PARTITION_COLUMNS, Table};
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::fmt::Write;

/// A column whose type has no name in a dialect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{column} is {}, which has no type in {dialect}", self.r#type)]
pub struct UnknownType {
    /// The column as `table.column`, followed by the path to the nested field if that field has the unknown type.
    pub column: String,
    /// The Arrow type name.
    pub r#type: String,
    /// The dialect's name.
    pub dialect: &'static str,
}

impl Engine {
    /// The statements that declare all tables, with SQL comments on how to run them. `warehouse_url` is the tables'
    /// parent folder, as configured for the Parquet sink. The URL is always quoted, so it cannot inject SQL.
    /// `kept` has the name and the columns of each kept table. These names must be plain words.
    ///
    /// # Errors
    /// [`UnknownType`] if the engine cannot express a column; nothing is guessed.
    pub fn statements(self, warehouse_url: &str, kept: &[(String, SchemaRef)]) -> Result<String, UnknownType> {
        let mut sql = [self.comment(), self.settings()].concat();
        for table in Table::ALL {
            sql.push('\n');
            sql.push_str(&self.table_statements(warehouse_url, table.name(), &table.schema())?);
        }
        for (name, schema) in kept {
            let table = format!("kept_{name}");
            let ddl = TableDdl { engine: self, table: &table, schema, partitions: &PARTITION_COLUMNS[..1] };
            sql.push('\n');
            sql.push_str(&ddl.statements(&format!("{}/kept/{name}", warehouse_url.trim_end_matches('/')))?);
        }
        sql.push_str(self.ending());
        Ok(sql)
    }

    /// The statements for one table, given its name (also its folder name) and columns.
    ///
    /// # Errors
    /// Same as [`Engine::statements`].
    pub fn table_statements(self, warehouse_url: &str, table: &str, schema: &Schema) -> Result<String, UnknownType> {
        let folder = format!("{}/{table}", warehouse_url.trim_end_matches('/'));
        TableDdl { engine: self, table, schema, partitions: &PARTITION_COLUMNS }.statements(&folder)
    }
}

/// Generates one table's statements for one engine.
#[derive(Clone, Copy)]
struct TableDdl<'a> {
    engine: Engine,
    table: &'a str,
    schema: &'a Schema,
    /// The names and types of the partition columns.
    partitions: &'a [(&'static str, DataType)],
}

impl TableDdl<'_> {
    fn statements(self, folder: &str) -> Result<String, UnknownType> {
        match self.engine {
            Engine::Hive => self.hive_raw(folder),
            Engine::Hive4 => self.hive_table(self.table, folder),
            Engine::Spark => self.spark(folder),
            Engine::Trino => self.trino(folder),
            Engine::Athena => self.athena(folder),
            Engine::Duckdb => self.duckdb(folder),
            Engine::Datafusion => self.datafusion(folder),
        }
    }

    /// Hive's `CREATE TABLE` statement, without the `LOCATION` clause.
    fn external_table(self, name: &str) -> Result<String, UnknownType> {
        let partitions = self.typed_partitions()?.into_iter().map(|(name, r#type)| format!("`{name}` {type}"));
        let partitions = Vec::from_iter(partitions).join(", ");
        Ok(format!(
            "CREATE EXTERNAL TABLE IF NOT EXISTS `{name}` (\n{}\n)\nPARTITIONED BY ({partitions})\nSTORED AS PARQUET",
            self.columns()?,
        ))
    }

    /// The statements that declare a Hive table called `name`, and then register the partitions that exist in `folder`.
    fn hive_table(self, name: &str, folder: &str) -> Result<String, UnknownType> {
        let table = self.external_table(name)?;
        let location = hadoop_location(folder);
        Ok(format!("{table}\nLOCATION {location};\nMSCK REPAIR TABLE `{name}`;\n"))
    }

    /// Athena's statement. Partition projection computes the directories, so no partitions need to be added.
    fn athena(self, folder: &str) -> Result<String, UnknownType> {
        let hours = ",\n  'projection.hour.type' = 'integer',\n  'projection.hour.range' = '0,23',\n  \
                     'projection.hour.digits' = '2'";
        let hours = if self.partitions.len() > 1 { hours } else { "" };
        Ok(format!(
            "{}\nLOCATION {}\nTBLPROPERTIES (\n  'projection.enabled' = 'true',\n  \
             'projection.dt.type' = 'date',\n  'projection.dt.format' = 'yyyy-MM-dd',\n  \
             'projection.dt.range' = '2020-01-01,NOW+1DAYS'{hours}\n);\n",
            self.external_table(self.table)?,
            hive_string(&format!("{}/", decoded(folder).replacen("s3a://", "s3://", 1))),
        ))
    }

    /// Trino's statements: a table that lists the partition columns last, and a call that registers its partitions.
    fn trino(self, folder: &str) -> Result<String, UnknownType> {
        let name = self.table;
        let table_columns =
            self.schema.fields().iter().map(|field| Ok((field.name().as_str(), self.column_type(field)?)));
        let mut columns = table_columns.collect::<Result<Vec<_>, _>>()?;
        columns.extend(self.typed_partitions()?);
        let columns: Vec<_> = columns.iter().map(|(name, r#type)| format!("  \"{name}\" {type}")).collect();
        Ok(format!(
            "CREATE TABLE IF NOT EXISTS \"{name}\" (\n{}\n)\n\
             WITH (format = 'PARQUET', partitioned_by = ARRAY[{}], external_location = {});\n\
             CALL system.sync_partition_metadata(CURRENT_SCHEMA, '{name}', 'FULL');\n",
            columns.join(",\n"),
            self.partition_names(sql::string),
            sql::string(&decoded(folder)),
        ))
    }

    /// The statements for Hive before version 4: a table with timestamps as numbers, and a view that converts the
    /// numbers.
    fn hive_raw(self, folder: &str) -> Result<String, UnknownType> {
        let name = self.table;
        let raw = format!("{}_raw", self.table);
        let mut sql = self.hive_table(&raw, folder)?;
        let table_columns = self.schema.fields().iter().map(|field| match field.data_type() {
            // Cast through decimal seconds, which are exact. Hive would read a plain integer as milliseconds.
            DataType::Timestamp(..) => {
                format!("  CAST(CAST(`{0}` AS DECIMAL(20, 0)) / 1000000 AS TIMESTAMP) AS `{0}`", field.name())
            }
            _ => format!("  `{}`", field.name()),
        });
        let partitions = self.partitions.iter().map(|(name, _)| format!("  `{name}`"));
        let columns: Vec<_> = table_columns.chain(partitions).collect();
        let _ = writeln!(sql, "CREATE VIEW IF NOT EXISTS `{name}` AS SELECT\n{}\nFROM `{raw}`;", columns.join(",\n"));
        Ok(sql)
    }

    /// Spark's statements: a table that lists the partition columns last, and a command that registers its partitions.
    fn spark(self, folder: &str) -> Result<String, UnknownType> {
        let name = self.table;
        let mut columns = self.columns()?;
        for (name, r#type) in self.typed_partitions()? {
            let _ = write!(columns, ",\n  `{name}` {type}");
        }
        Ok(format!(
            "CREATE TABLE IF NOT EXISTS `{name}` (\n{columns}\n)\nUSING PARQUET\nPARTITIONED BY ({})\n\
             LOCATION {};\nALTER TABLE `{name}` RECOVER PARTITIONS;\n",
            self.partition_names(|name| format!("`{name}`")),
            hadoop_location(folder),
        ))
    }

    /// DuckDB's statement. The view declares the columns, so that a query opens only the objects of its hours, and a
    /// column that an older object lacks is null.
    ///
    /// Before version 2, DuckDB refuses `hive_partitioning` beside declared columns. So the partition columns are cut
    /// from the path, by which DuckDB skips objects just as well. Those of the unknown partition fail their casts.
    fn duckdb(self, folder: &str) -> Result<String, UnknownType> {
        let declaration = |field: &FieldRef| {
            let name = sql::string(field.name());
            let r#type = sql::string(&self.column_type(field)?);
            Ok(format!("  {name}: {{name: {name}, type: {type}, default_value: NULL}}"))
        };
        let columns = self.schema.fields().iter().map(declaration).collect::<Result<Vec<_>, _>>()?;
        let select = self.select_list(|at, _, r#type| {
            let from_end = self.partitions.len() + 1 - at;
            // DuckDB does not compare a text with a date.
            let r#type = if *r#type == DataType::Utf8 { "DATE" } else { "INTEGER" };
            format!("TRY_CAST(split_part(parse_path(filename)[-{from_end}], '=', 2) AS {type})")
        });

        let objects =
            format!("{}/{}*.parquet", duckdb_escaped(&local_or_url(folder)), "*/".repeat(self.partitions.len()));
        Ok(format!(
            "CREATE OR REPLACE VIEW \"{}\" AS SELECT\n{select}\n\
             FROM read_parquet({}, hive_partitioning = false, filename = true, schema = MAP {{\n{}\n}});\n",
            self.table,
            sql::string(&objects),
            columns.join(",\n"),
        ))
    }

    /// DataFusion's statements: an external table `NAME_objects` over the files, and a view `NAME` that gives the
    /// partition columns their types and nulls.
    ///
    /// The table has the partition columns as text. With an integer, DataFusion would look for `hour=3`, and find
    /// nothing in `hour=03`.
    fn datafusion(self, folder: &str) -> Result<String, UnknownType> {
        let name = self.table;
        let declaration =
            |field: &FieldRef| Ok(format!("  {} {}", sql::identifier(field.name()), self.column_type(field)?));
        let mut columns = self.schema.fields().iter().map(declaration).collect::<Result<Vec<_>, _>>()?;
        columns.extend(self.partitions.iter().map(|(name, _)| format!("  \"{name}\" VARCHAR")));
        let select = self.select_list(|_, name, r#type| match r#type {
            DataType::Utf8 => format!("NULLIF(\"{name}\", '{UNKNOWN_PARTITION}')"),
            _ => format!("TRY_CAST(\"{name}\" AS INTEGER)"),
        });

        Ok(format!(
            "CREATE EXTERNAL TABLE IF NOT EXISTS \"{name}_objects\" (\n{}\n)\nSTORED AS PARQUET\nPARTITIONED BY ({})\n\
             LOCATION {};\nCREATE OR REPLACE VIEW \"{name}\" AS SELECT\n{select}\nFROM \"{name}_objects\";\n",
            columns.join(",\n"),
            // Unquoted: DataFusion would treat quotes as part of the name.
            self.partition_names(str::to_owned),
            sql::string(&format!("{folder}/")),
        ))
    }

    /// The column list for a `SELECT`, with standard quoting. `partition` returns the expression for a partition column
    /// from its index, name and type.
    fn select_list(self, partition: impl Fn(usize, &str, &DataType) -> String) -> String {
        let mut columns =
            Vec::from_iter(self.schema.fields().iter().map(|it| format!("  {}", sql::identifier(it.name()))));
        for (at, (name, r#type)) in self.partitions.iter().enumerate() {
            columns.push(format!("  {} AS \"{name}\"", partition(at, name, r#type)));
        }
        columns.join(",\n")
    }

    /// The column list for a Hive or Spark `CREATE TABLE`.
    fn columns(self) -> Result<String, UnknownType> {
        let column = |field: &FieldRef| Ok(format!("  `{}` {}", field.name(), self.column_type(field)?));
        Ok(self.schema.fields().iter().map(column).collect::<Result<Vec<_>, _>>()?.join(",\n"))
    }

    fn column_type(self, field: &Field) -> Result<String, UnknownType> {
        let path = format!("{}.{}", self.table, field.name());
        type_name(self.engine, field.data_type(), &path)
    }

    /// The names and SQL types of the partition columns.
    fn typed_partitions(self) -> Result<Vec<(&'static str, String)>, UnknownType> {
        self.partitions.iter().map(|(name, r#type)| Ok((*name, type_name(self.engine, r#type, name)?))).collect()
    }

    /// The list of the partition columns, each as `quote` writes it.
    fn partition_names(self, quote: fn(&str) -> String) -> String {
        Vec::from_iter(self.partitions.iter().map(|(name, _)| quote(name))).join(", ")
    }
}

/// A type's name in a dialect; `path` identifies the column in errors.
fn type_name(engine: Engine, r#type: &DataType, path: &str) -> Result<String, UnknownType> {
    let unknown = || UnknownType { column: path.to_owned(), r#type: r#type.to_string(), dialect: engine.name() };
    let inner = |field: &Field| type_name(engine, field.data_type(), &format!("{path}.{}", field.name()));
    let is_standard = has_standard_types(engine);
    // Chooses between a type's name in the engines that follow Hive, and its name in standard SQL.
    let either = |hive: &str, standard: &str| Ok(if is_standard { standard } else { hive }.to_owned());
    match r#type {
        DataType::Boolean => either("BOOLEAN", "BOOLEAN"),
        DataType::Int32 => either("INT", "INTEGER"),
        DataType::Int64 => either("BIGINT", "BIGINT"),
        DataType::Float64 => either("DOUBLE", "DOUBLE"),
        DataType::Decimal128(precision, scale) => Ok(format!("DECIMAL({precision}, {scale})")),
        DataType::Utf8 => either("STRING", "VARCHAR"),
        DataType::Binary => match engine {
            Engine::Trino => Ok("VARBINARY".to_owned()),
            Engine::Duckdb => Ok("BLOB".to_owned()),
            _ => either("BINARY", "BYTEA"),
        },
        DataType::Date32 => either("DATE", "DATE"),
        DataType::Timestamp(TimeUnit::Microsecond, Some(_)) => match engine {
            // Before version 4, Hive reads our timestamps only as numbers.
            Engine::Hive => Ok("BIGINT".to_owned()),
            // Trino's Hive connector cannot create columns with a time zone.
            Engine::Trino => Ok("TIMESTAMP(6)".to_owned()),
            // The default of nanoseconds ends in the year 2262.
            Engine::Datafusion => Ok("TIMESTAMP(6) WITH TIME ZONE".to_owned()),
            _ => either("TIMESTAMP", "TIMESTAMP WITH TIME ZONE"),
        },
        DataType::List(item) if engine == Engine::Trino => Ok(format!("ARRAY({})", inner(item)?)),
        DataType::List(item) if is_standard => Ok(format!("{}[]", inner(item)?)),
        DataType::List(item) => Ok(format!("ARRAY<{}>", inner(item)?)),
        DataType::Map(entries, _) => {
            let DataType::Struct(parts) = entries.data_type() else { return Err(unknown()) };
            let [key, value] = parts.as_ref() else { return Err(unknown()) };
            let key = inner(key)?;
            let value = inner(value)?;
            Ok(if is_standard { format!("MAP({key}, {value})") } else { format!("MAP<{key}, {value}>") })
        }
        DataType::Struct(parts) => struct_type_name(engine, parts, path),
        _ => Err(unknown()),
    }
}

/// The name of a struct type with the fields `parts`, such as `ROW("a" BIGINT)` in Trino. `path` identifies the column
/// in errors.
fn struct_type_name(engine: Engine, parts: &Fields, path: &str) -> Result<String, UnknownType> {
    let is_standard = has_standard_types(engine);
    let mut declarations = Vec::new();
    for part in parts.iter() {
        let part_type = type_name(engine, part.data_type(), &format!("{path}.{}", part.name()))?;
        declarations.push(if is_standard {
            format!("{} {part_type}", sql::identifier(part.name()))
        } else {
            format!("`{}`: {part_type}", part.name())
        });
    }
    let parts = declarations.join(", ");
    Ok(match engine {
        Engine::Trino => format!("ROW({parts})"),
        Engine::Duckdb => format!("STRUCT({parts})"),
        _ => format!("STRUCT<{parts}>"),
    })
}

/// True if the engine writes types as standard SQL does, and false if it follows Hive.
fn has_standard_types(engine: Engine) -> bool {
    matches!(engine, Engine::Trino | Engine::Duckdb | Engine::Datafusion)
}

/// A URL as Hadoop expects it: without percent-encoding, and with the scheme `s3a` for S3.
fn hadoop_url(folder: &str) -> String {
    let url = decoded(folder);
    match url.strip_prefix("s3://") {
        Some(rest) => format!("s3a://{rest}"),
        None => url,
    }
}

/// A location as a Hive or Spark literal.
fn hadoop_location(folder: &str) -> String {
    hive_string(&hadoop_url(folder))
}

/// Quotes text as a Hive string literal. Hive interprets variables (and, in its old shell, statement terminators) even
/// inside quotes, so those characters are escaped too.
fn hive_string(text: &str) -> String {
    let mut literal = String::from("'");
    for c in text.chars() {
        match c {
            c if c.is_control() || matches!(c, '\'' | '\\' | ';' | '$' | '"' | '`') => {
                let _ = write!(literal, "\\u{:04x}", u32::from(c));
            }
            c => literal.push(c),
        }
    }
    literal.push('\'');
    literal
}

/// A location as DuckDB expects it: a plain path for a local folder, and otherwise the URL.
fn local_or_url(folder: &str) -> String {
    let folder = decoded(folder);
    match folder.strip_prefix("file://") {
        Some(path) if path.starts_with('/') => path.to_owned(),
        _ => folder,
    }
}

/// A path with its wildcards escaped.
fn duckdb_escaped(path: &str) -> String {
    // The bracket comes first, because the other replacements add brackets.
    path.replace('[', "[[]").replace('*', "[*]").replace('?', "[?]")
}

/// Decodes `%20` to a space, and so on; returns the input unchanged if the result is not UTF-8.
fn decoded(url: &str) -> String {
    percent_decode_str(url).decode_utf8().map_or_else(|_| url.to_owned(), Cow::into_owned)
}

#[cfg(test)]
mod tests;
