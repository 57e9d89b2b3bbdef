//! Tests table definitions, both metlog's own and generated ones. A definition must follow the rules that
//! `broken_rule` lists, and the `CREATE` statements for each SQL *engine* (Hive, Spark, DuckDB and so on) must declare
//! the definition's columns.
//!
//! `Column::lays` has one encoding per leaf.
use crate::random_table;

use arrow::datatypes::{DataType, Field, TimeUnit};
use metlog_model::ddl::Engine;
use metlog_model::table::{Column, ColumnEncoding, Definition, PARTITION_COLUMNS, Table, list_type, timestamp_type};
use proptest::prelude::*;
use random_table::{Cell, Random, cell, definition, encodings_for, leaf_types, nested_type, plain_type, rows};

/// The first rule that a definition breaks; `None` if the definition is valid.
fn broken_rule(definition: &Definition) -> Option<&'static str> {
    let columns = &definition.columns;
    let named = |name: &str| columns.iter().filter(|column| column.field.name() == name).collect::<Vec<_>>();
    let is_plain_column = |name: &&str| matches!(named(name)[..], [column] if !column.field.data_type().is_nested());
    let order = definition.order;
    let fields = columns.iter().map(|column| &column.field);
    // Each rule, and whether the definition follows the rule.
    let rules = [
        ("the schema lists the columns", definition.schema().fields().iter().map(AsRef::as_ref).eq(fields)),
        ("names are in snake case", columns.iter().all(|column| is_snake_case(column.field.name()))),
        ("names are unique", columns.iter().all(|column| named(column.field.name()).len() == 1)),
        ("partition names are reserved", PARTITION_COLUMNS.iter().all(|(name, _)| named(name).is_empty())),
        ("each leaf has one encoding", columns.iter().all(has_one_encoding_per_leaf)),
        ("encodings suit their types", columns.iter().all(has_suitable_encodings)),
        ("there is a sort key", !order.is_empty()),
        ("sort keys are primitive columns", order.iter().all(is_plain_column)),
        ("sort keys are unique", (0..order.len()).all(|at| !order[..at].contains(&order[at]))),
        ("the time is a non-null timestamp", matches!(named(definition.time)[..], [column] if is_time(column))),
        ("descriptions fit a Markdown table", columns.iter().all(has_one_line_description)),
        ("the row is described in one line", !definition.row.is_empty() && !definition.row.contains('\n')),
    ];
    rules.into_iter().find(|(_, holds)| !holds).map(|(rule, _)| rule)
}

fn is_snake_case(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

fn has_one_encoding_per_leaf(column: &Column) -> bool {
    leaf_types(column.field.data_type()).len() == column.lays.len()
}

fn has_suitable_encodings(column: &Column) -> bool {
    let leaves = leaf_types(column.field.data_type());
    leaves.iter().zip(column.lays).all(|(leaf, encoding)| encodings_for(leaf).contains(encoding))
}

/// Whether a column can be the time by which a table is partitioned.
fn is_time(column: &Column) -> bool {
    column.field.data_type() == &timestamp_type() && !column.field.is_nullable()
}

fn has_one_line_description(column: &Column) -> bool {
    !column.meaning.is_empty() && !column.meaning.contains(['\n', '|'])
}

#[test]
fn every_table_follows_the_rules() {
    for table in Table::ALL {
        assert_eq!(broken_rule(table.definition()), None, "{}", table.name());
    }
}

/// A definition with one more column.
fn with_column(definition: &Definition, column: Column) -> Definition {
    let columns = definition.columns.iter().cloned().chain([column]).collect();
    Definition::new(definition.row, definition.order, columns).with_time(definition.time)
}

/// A definition with one more sort key.
fn with_key(definition: &Definition, name: &'static str) -> Definition {
    let order = definition.order.iter().copied().chain([name]).collect::<Vec<_>>().leak();
    Definition::new(definition.row, order, definition.columns.clone()).with_time(definition.time)
}

/// If the text starts with this type in Hive or Spark syntax, returns the rest.
fn strip_type<'t>(data_type: &DataType, text: &'t str, engine: Engine) -> Option<&'t str> {
    let word = match data_type {
        DataType::List(item) => {
            return strip_type(item.data_type(), text.strip_prefix("ARRAY<")?, engine)?.strip_prefix('>');
        }
        DataType::Map(entries, _) => {
            let DataType::Struct(parts) = entries.data_type() else { return None };
            let after_key = strip_type(parts[0].data_type(), text.strip_prefix("MAP<")?, engine)?;
            let after_value = strip_type(parts[1].data_type(), after_key.strip_prefix(", ")?, engine)?;
            return after_value.strip_prefix('>');
        }
        DataType::Struct(parts) => {
            let mut rest = text.strip_prefix("STRUCT<")?;
            for (nth, part) in parts.iter().enumerate() {
                if nth > 0 {
                    rest = rest.strip_prefix(", ")?;
                }
                let after_name = rest.strip_prefix('`')?.strip_prefix(part.name().as_str())?.strip_prefix("`: ")?;
                rest = strip_type(part.data_type(), after_name, engine)?;
            }
            return rest.strip_prefix('>');
        }
        DataType::Boolean => "BOOLEAN",
        DataType::Int32 => "INT",
        DataType::Int64 => "BIGINT",
        DataType::Float64 => "DOUBLE",
        DataType::Utf8 => "STRING",
        DataType::Binary => "BINARY",
        DataType::Date32 => "DATE",
        DataType::Timestamp(..) if engine == Engine::Hive => "BIGINT",
        DataType::Timestamp(..) => "TIMESTAMP",
        _ => return None,
    };
    text.strip_prefix(word).filter(|rest| !rest.starts_with(|c: char| c.is_alphanumeric()))
}

/// The lines of a statement's column list: the indented lines after the first line that ends in `(` or `SELECT`.
fn column_lines(statement: &str) -> Vec<&str> {
    let lines = statement.lines().skip_while(|line| !line.ends_with(" (") && !line.ends_with(" SELECT")).skip(1);
    lines.take_while(|line| line.starts_with("  ")).map(|line| line.trim().trim_end_matches(',')).collect()
}

/// The last quoted name, which is the output column of a `SELECT` line.
fn output_name(line: &str) -> &str {
    line.rsplit(['`', '"']).nth(1).unwrap()
}

fn partition_names<'n>() -> impl Iterator<Item = &'n str> {
    PARTITION_COLUMNS.into_iter().map(|(name, _)| name)
}

/// Trino quotes names in its own way, and lists the partition columns last.
fn check_trino_columns<'n>(sql: &str, columns: impl Iterator<Item = &'n str>) -> Result<(), TestCaseError> {
    let names: Vec<&str> = column_lines(sql).iter().map(|line| line.split('"').nth(1).unwrap()).collect();
    let mut expected: Vec<&str> = columns.collect();
    for name in partition_names() {
        expected.push(name);
    }
    prop_assert_eq!(names, expected, "{}", sql);
    Ok(())
}

/// Checks that an engine's statements list the definition's columns and the partition columns, in order.
fn check_statements(definition: &Definition, engine: Engine) -> Result<(), TestCaseError> {
    let sql = engine.table_statements("file:///w", "anything", definition.schema()).unwrap();
    let column_names = || definition.columns.iter().map(|column| column.field.name().as_str());
    // An engine lists the columns in a table's declaration, in a view's `SELECT`, or in both.
    let (table, view) = match engine {
        Engine::Hive => {
            let view_start = sql.find("CREATE VIEW").unwrap();
            (Some(&sql[..view_start]), Some(&sql[view_start..]))
        }
        Engine::Hive4 | Engine::Spark | Engine::Athena => (Some(sql.as_str()), None),
        Engine::Trino => return check_trino_columns(&sql, column_names()),
        Engine::Duckdb | Engine::Datafusion => (None, Some(&sql[sql.find("CREATE OR REPLACE VIEW").unwrap()..])),
    };
    if let Some(table) = table {
        // Each line is a name in backticks, and a type.
        let lines = column_lines(table);
        let names: Vec<&str> = lines.iter().map(|line| line.split('`').nth(1).unwrap()).collect();
        // Hive lists partition columns separately; Spark also appends them to this list.
        let appended = partition_names().filter(|_| engine == Engine::Spark);
        prop_assert_eq!(names, column_names().chain(appended).collect::<Vec<_>>(), "{}", sql);
        let (_, after_keyword) = table.split_once("PARTITIONED BY (").unwrap();
        let (partition_list, _) = after_keyword.split_once(')').unwrap();
        let quoted_names: Vec<&str> = partition_list.split('`').skip(1).step_by(2).collect();
        prop_assert_eq!(quoted_names, partition_names().collect::<Vec<_>>());
        for (line, column) in lines.iter().zip(&definition.columns) {
            let r#type = line.strip_prefix(&format!("`{}` ", column.field.name())).unwrap();
            prop_assert_eq!(strip_type(column.field.data_type(), r#type, engine), Some(""), "{}", line);
        }
    }
    if let Some(view) = view {
        let names: Vec<&str> = column_lines(view).into_iter().map(output_name).collect();
        prop_assert_eq!(names, column_names().chain(partition_names()).collect::<Vec<_>>(), "{}", sql);
    }
    Ok(())
}

/// Types that no table may have.
fn unsupported_type() -> impl Strategy<Value = DataType> {
    prop::sample::select(vec![
        DataType::Int8,
        DataType::Int16,
        DataType::UInt32,
        DataType::UInt64,
        DataType::Float32,
        DataType::LargeUtf8,
        DataType::Utf8View,
        DataType::Date64,
        DataType::Decimal256(10, 2),
        DataType::FixedSizeBinary(16),
        DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into())),
        DataType::Timestamp(TimeUnit::Microsecond, None),
    ])
}

/// The path and the name of the first unsupported type within `data_type`, whose own path is `path`.
fn first_unsupported(data_type: &DataType, path: &str) -> Option<(String, String)> {
    let inner = |part: &Field| first_unsupported(part.data_type(), &format!("{path}.{}", part.name()));
    match data_type {
        DataType::List(item) => inner(item),
        DataType::Map(entries, _) => first_unsupported(entries.data_type(), path),
        DataType::Struct(parts) => parts.iter().find_map(|part| inner(part)),
        DataType::Boolean | DataType::Int32 | DataType::Int64 | DataType::Float64 => None,
        DataType::Utf8 | DataType::Binary | DataType::Date32 => None,
        time if time == &timestamp_type() => None,
        other => Some((path.to_owned(), other.to_string())),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    /// Guarantees: every engine names each column of any table once, in order, and writes its type.
    #[test]
    fn every_dialect_declares_any_table(definition in definition()) {
        for &engine in Engine::ALL {
            check_statements(definition, engine)?;
        }
    }

    /// Guarantees: a type is either written, or named with its path in the error; nothing is guessed or omitted.
    #[test]
    fn a_type_is_written_or_named_in_the_error(
        definition in definition(),
        data_type in nested_type(prop_oneof![3 => plain_type(), 1 => unsupported_type()]),
    ) {
        let unsupported = first_unsupported(&data_type, "anything.new");
        let definition = with_column(definition, Column::new("new", data_type, &[], "may be of any type"));
        for &engine in Engine::ALL {
            match (engine.table_statements("file:///w", "anything", definition.schema()), &unsupported) {
                (Ok(_), None) => check_statements(&definition, engine)?,
                (Err(error), Some((column, r#type))) => {
                    prop_assert_eq!((&error.column, &error.r#type, error.dialect), (column, r#type, engine.name()));
                }
                (other, expected) => prop_assert!(false, "{engine:?}: {other:?}, not {expected:?}"),
            }
        }
    }

    /// Guarantees: `broken_rule` accepts any valid definition, and names the rule that an added fault breaks.
    #[test]
    fn each_fault_breaks_its_rule(definition in definition(), pick in any::<prop::sample::Index>()) {
        prop_assert_eq!(broken_rule(definition), None);
        let adding = |name: &str, data_type: DataType, encodings| {
            with_column(definition, Column::new(name, data_type, encodings, "anything"))
        };
        let existing = pick.get(&definition.columns);
        let existing_key = definition.order[pick.index(definition.order.len())];
        let word: &[ColumnEncoding] = &[ColumnEncoding::Word];
        let two_words: &[ColumnEncoding] = &[ColumnEncoding::Word, ColumnEncoding::Word];
        let nullable_time = Column::new("new", timestamp_type(), &[ColumnEncoding::Time], "a time").or_null();
        // Each rule, with a definition that breaks the rule.
        let faults = [
            ("names are in snake case", adding("New", DataType::Utf8, word)),
            ("names are unique", adding(existing.field.name(), existing.field.data_type().clone(), existing.lays)),
            ("partition names are reserved", adding("hour", DataType::Int32, word)),
            ("each leaf has one encoding", adding("new", list_type(), &[])),
            ("each leaf has one encoding", adding("new", DataType::Utf8, two_words)),
            ("encodings suit their types", adding("new", DataType::Float64, &[ColumnEncoding::Label])),
            ("encodings suit their types", adding("new", DataType::Utf8, &[ColumnEncoding::Time])),
            ("there is a sort key", Definition::new("A row.", &[], definition.columns.clone())),
            ("sort keys are primitive columns", with_key(definition, "unknown")),
            ("sort keys are primitive columns", with_key(&adding("new", list_type(), word), "new")),
            ("sort keys are unique", with_key(definition, existing_key)),
            ("the time is a non-null timestamp", with_column(definition, nullable_time).with_time("new")),
            ("the time is a non-null timestamp", adding("new", DataType::Int64, word).with_time("new")),
        ];
        for (rule, faulty) in faults {
            prop_assert_eq!(broken_rule(&faulty), Some(rule));
        }
    }

    /// Guarantees: the random rows for the sink tests match the table, are deterministic per seed, and have no nulls in
    /// non-nullable columns.
    #[test]
    fn random_rows_match_their_table(definition in definition(), count in 0_usize..20, seed in any::<u64>()) {
        let hours = 3;
        let batch = rows(definition, count, hours, &mut Random(seed));
        prop_assert_eq!((&batch.schema(), batch.num_rows()), (definition.schema(), count));
        let again = rows(definition, count, hours, &mut Random(seed));
        for (column, again) in batch.columns().iter().zip(again.columns()) {
            let cells = |array| (0..count).map(|row| cell(array, row)).collect::<Vec<_>>();
            prop_assert_eq!(cells(column), cells(again));
        }
        let time = batch.column_by_name(definition.time).unwrap();
        prop_assert!((0..count).all(|row| cell(time, row) != Cell::Null));
    }
}
