//! Tests of the SQL statements that declare the warehouse's tables to other query engines, such as Hive and DuckDB. The
//! statements must name every column with the right type, and no warehouse URL may break out of its string literal.
use super::*;
use crate::table::{list_type, map_type, timestamp_type};
use arrow::datatypes::Fields;
use std::sync::Arc;

#[test]
fn each_engine_is_found_by_its_exact_name() {
    for &engine in Engine::ALL {
        assert_eq!(Engine::from_name(engine.name()), Some(engine));
    }
    assert_eq!(Engine::from_name("Hive"), None);
}

#[test]
fn every_column_is_named_in_every_dialect() {
    for engine in Engine::ALL {
        let sql = engine.statements("file:///warehouse/", &[]).unwrap();
        for table in Table::ALL {
            // Blank lines separate the statements of different tables.
            let part = sql.split("\n\n").find(|part| part.contains(&format!("/warehouse/{}", table.name()))).unwrap();
            let schema = table.schema();
            let own = schema.fields().iter().map(|field| field.name().as_str());
            for column in own.chain(PARTITION_COLUMNS.iter().map(|(name, _)| *name)) {
                let quoted = part.contains(&format!("`{column}`")) || part.contains(&format!("\"{column}\""));
                assert!(quoted, "{engine:?} lacks {}.{column}:\n{part}", table.name());
            }
        }
        assert!(!sql.contains("warehouse//"), "{sql}");
        assert!(sql.starts_with("-- ") && sql.ends_with(";\n"), "{sql}");
        // A tool that splits the script at semicolons must not find one in a comment.
        assert!(!sql.lines().any(|line| line.starts_with("--") && line.contains(';')), "{sql}");
    }
}

/// A list of structs, each with a timestamp, a list and a map.
fn nested() -> DataType {
    let mark = Fields::from(vec![
        Field::new("at", timestamp_type(), false),
        Field::new("notes", list_type(), true),
        Field::new("sizes", map_type(), true),
    ]);
    DataType::List(Arc::new(Field::new("element", DataType::Struct(mark), true)))
}

#[test]
fn nested_types_keep_their_shape_and_names() {
    for (engine, expected) in [
        (Engine::Hive, "ARRAY<STRUCT<`at`: BIGINT, `notes`: ARRAY<STRING>, `sizes`: MAP<STRING, STRING>>>"),
        (Engine::Hive4, "ARRAY<STRUCT<`at`: TIMESTAMP, `notes`: ARRAY<STRING>, `sizes`: MAP<STRING, STRING>>>"),
        (Engine::Spark, "ARRAY<STRUCT<`at`: TIMESTAMP, `notes`: ARRAY<STRING>, `sizes`: MAP<STRING, STRING>>>"),
        (
            Engine::Duckdb,
            "STRUCT(\"at\" TIMESTAMP WITH TIME ZONE, \"notes\" VARCHAR[], \"sizes\" MAP(VARCHAR, VARCHAR))[]",
        ),
    ] {
        assert_eq!(type_name(engine, &nested(), "c").as_deref(), Ok(expected), "{engine:?}");
    }
}

#[test]
fn an_unsupported_type_is_an_error_with_the_path_of_its_column() {
    for r#type in [DataType::UInt64, DataType::FixedSizeBinary(16), DataType::Timestamp(TimeUnit::Nanosecond, None)] {
        let item = Field::new("element", DataType::Struct(vec![Field::new("id", r#type.clone(), false)].into()), true);
        let list = DataType::List(Arc::new(item));
        for &engine in Engine::ALL {
            let error = type_name(engine, &list, "t.c").unwrap_err();
            assert_eq!((error.column.as_str(), &error.r#type), ("t.c.element.id", &r#type.to_string()));
        }
    }
}

#[cfg(feature = "toy")]
#[test]
fn the_toy_table_is_declared_like_any_other() {
    for (engine, expected) in [
        (Engine::Spark, "`marks` ARRAY<STRUCT<`at`: TIMESTAMP, `note`: STRING>>,\n  `sizes` MAP<STRING, BIGINT>"),
        (Engine::Hive, "`marks` ARRAY<STRUCT<`at`: BIGINT, `note`: STRING>>,\n  `sizes` MAP<STRING, BIGINT>"),
        (Engine::Duckdb, "CREATE OR REPLACE VIEW \"toy\""),
        (Engine::Datafusion, "CREATE OR REPLACE VIEW \"toy\""),
    ] {
        let sql = engine.statements("file:///w", &[]).unwrap();
        assert!(sql.contains(expected), "{sql}");
    }
}

#[test]
fn hive_before_4_never_declares_a_timestamp() {
    let sql = Engine::Hive.statements("file:///w", &[]).unwrap();
    assert!(sql.contains("`timestamp` BIGINT") && sql.contains("`received_at` BIGINT"), "{sql}");
    assert!(!sql.contains("` TIMESTAMP"), "{sql}");
    assert!(Engine::Hive4.statements("file:///w", &[]).unwrap().contains("`timestamp` TIMESTAMP"));
}

#[test]
fn hive_4_gets_the_settings_for_empty_maps_and_times() {
    let sql = Engine::Hive4.statements("file:///w", &[]).unwrap();
    assert_eq!(sql.lines().find(|line| !line.starts_with("--")), Some("SET hive.vectorized.execution.enabled=false;"));
    assert!(sql.contains(" -Duser.timezone=UTC"), "{sql}");
}

#[test]
fn a_url_cannot_break_out_of_its_string_literal() {
    let evil = "s3://b/x'; DROP TABLE messages; --\\'\n${system:x}%27\"`%0a%";
    for &engine in Engine::ALL {
        let sql = engine.statements(evil, &[]).unwrap();
        match engine {
            Engine::Hive | Engine::Hive4 | Engine::Spark => {
                let literal = "'s3a://b/x\\u0027\\u003b DROP TABLE messages\\u003b --\\u005c\\u0027\\u000a\
                    \\u0024{system:x}\\u0027\\u0022\\u0060\\u000a%/messages'";
                assert!(sql.contains(literal), "{sql}");
            }
            Engine::Athena => {
                let literal = "'s3://b/x\\u0027\\u003b DROP TABLE messages\\u003b --\\u005c\\u0027\\u000a\
                    \\u0024{system:x}\\u0027\\u0022\\u0060\\u000a%/messages/'";
                assert!(sql.contains(literal), "{sql}");
            }
            Engine::Trino => {
                let literal = "'s3://b/x''; DROP TABLE messages; --\\''\n${system:x}''\"`\n%/messages'";
                assert!(sql.contains(literal), "{sql}");
            }
            Engine::Duckdb => {
                let literal = "'s3://b/x''; DROP TABLE messages; --\\''\n${system:x}''\"`\n%/messages/*/*/*.parquet'";
                assert!(sql.contains(literal), "{sql}");
            }
            Engine::Datafusion => {
                let literal = "'s3://b/x''; DROP TABLE messages; --\\''\n${system:x}%27\"`%0a%/messages/'";
                assert!(sql.contains(literal), "{sql}");
            }
        }
    }
}

#[test]
fn file_urls_are_percent_decoded_and_duckdb_gets_a_path_with_escaped_wildcards() {
    let sql = Engine::Duckdb.statements("file:///a%20b/[c]*", &[]).unwrap();
    assert!(sql.contains("read_parquet('/a b/[[]c][*]/messages/*/*/*.parquet',"), "{sql}");
    assert!(Engine::Spark.statements("file:///a%20b", &[]).unwrap().contains("LOCATION 'file:///a b/messages';"));
    assert_eq!(decoded("%ff%zz%4"), "%ff%zz%4", "invalid escapes stay as they are");
}

#[test]
fn athena_projects_partitions_with_two_digit_hours() {
    let sql = Engine::Athena.statements("s3a://b/it's", &[]).unwrap();
    assert!(sql.contains("LOCATION 's3://b/it\\u0027s/messages/'\nTBLPROPERTIES (\n  'projection.enabled' = 'true',"));
    assert!(sql.contains("'projection.hour.digits' = '2'") && sql.contains("untested") && !sql.contains("MSCK"));
}

#[test]
fn trino_and_iceberg_statements_quote_or_reject_any_url() {
    let url = "s3://b/x'%3b%20--";
    assert!(Engine::Trino.statements(url, &[]).unwrap().contains("external_location = 's3://b/x''; --/messages')"));
    for (engine, literal) in [
        (Engine::Trino, "'s3://b/x''; --/iceberg/spans'"),
        (Engine::Duckdb, "'s3://b/x''; --/iceberg/spans'"),
        (Engine::Hive4, "'s3a://b/x\\u0027\\u003b --/iceberg/spans'"),
    ] {
        assert!(engine.iceberg_statements(url).unwrap().contains(literal), "{engine:?}");
    }
    assert_eq!(Engine::Spark.iceberg_statements("s3://b/%60"), Err(IcebergError::Unquotable('`')));
    assert_eq!(Engine::Athena.iceberg_statements(url), Err(IcebergError::Unsupported(Engine::Athena)));
}
