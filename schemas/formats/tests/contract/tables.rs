//! Checks that `schemas/tables.md` matches the definition of every table.
//!
//! `METLOG_WRITE_TABLES=1 cargo test -p metlog-formats --test contract tables` regenerates the document's column lists.
use arrow::datatypes::DataType;
use metlog_model::table::{Column, PARTITION_COLUMNS, Table};

const DOCUMENT: &str = "../tables.md";

/// A type's name in the document, following Spark and Hive.
fn type_name(data_type: &DataType) -> String {
    match data_type {
        DataType::Timestamp(..) => "timestamp".to_owned(),
        DataType::Utf8 => "string".to_owned(),
        DataType::Int32 => "int".to_owned(),
        DataType::Int64 => "bigint".to_owned(),
        DataType::Float64 => "double".to_owned(),
        DataType::Binary => "binary".to_owned(),
        DataType::Boolean => "boolean".to_owned(),
        DataType::Date32 => "date".to_owned(),
        DataType::List(item) => format!("array<{}>", type_name(item.data_type())),
        DataType::Map(entries, _) => {
            let DataType::Struct(parts) = entries.data_type() else { panic!("{data_type} has no entries") };
            format!("map<{},{}>", type_name(parts[0].data_type()), type_name(parts[1].data_type()))
        }
        DataType::Struct(parts) => {
            let parts: Vec<String> =
                parts.iter().map(|part| format!("{}:{}", part.name(), type_name(part.data_type()))).collect();
            format!("struct<{}>", parts.join(","))
        }
        other => panic!("{other} has no name"),
    }
}

/// A column's row in a Markdown table.
fn row(column: &Column) -> String {
    let name = column.field.name();
    let kind = type_name(column.field.data_type());
    let kind = if kind.contains('<') { format!("`{kind}`") } else { kind };
    let null = if column.field.is_nullable() { "yes" } else { "no" };
    format!("| `{name}` | {kind} | {null} | {} |\n", column.meaning)
}

/// The generated text under a table's heading: what one row is, and a Markdown table of the columns.
fn section(table: Table) -> String {
    let definition = table.definition();
    let columns: String = definition.columns.iter().map(row).collect();
    format!("\n{}\n\n| column | type | null | meaning |\n|---|---|---|---|\n{columns}", definition.row)
}

/// The document with a table's section regenerated from its definition.
fn with_section(document: &str, table: Table) -> String {
    let heading = format!("\n## Table `{}`\n", table.name());
    let (before, after) = document.split_once(&heading).unwrap_or_else(|| panic!("no heading for {}", table.name()));
    // The generated text ends with the last line of the Markdown table, which a blank line follows.
    let columns_start = after.find("\n\n| column").unwrap();
    let columns_end = columns_start + after[columns_start..].find("|\n\n").unwrap() + "|\n".len();
    [before, &heading, &section(table), &after[columns_end..]].concat()
}

#[test]
fn the_document_matches_the_definitions() {
    let document = std::fs::read_to_string(DOCUMENT).unwrap();
    // The table `toy` exists only with the Cargo feature of that name, and has no section.
    let documented = Table::ALL.into_iter().filter(|table| table.name() != "toy");
    let expected = documented.fold(document.clone(), |document, table| with_section(&document, table));
    if std::env::var_os("METLOG_WRITE_TABLES").is_some() {
        std::fs::write(DOCUMENT, &expected).unwrap();
    } else {
        assert!(document == expected, "{DOCUMENT} is not what METLOG_WRITE_TABLES=1 would write");
    }
}

#[test]
fn the_document_names_the_partition_columns() {
    let document = std::fs::read_to_string(DOCUMENT).unwrap();
    for (name, _) in PARTITION_COLUMNS {
        // An engine that is told another type may not find the directories.
        let row = format!("| `{name}` | string | ");
        assert!(document.contains(&row), "{row}");
    }
}
