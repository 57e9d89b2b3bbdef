//! The columns that a filter can name, derived from the table's definition.
use crate::extraction::Extraction;
use crate::nearest;
use arrow::datatypes::{DataType, Field};
use metlog_model::table::Table;

/// A computed column: the pattern of a message's payload, which is the payload with its variable parts masked.
pub(super) const PATTERN: &str = "pattern";

/// A computed column of messages and metrics: the service that a row belongs to. See [`crate::service`].
pub(super) const SERVICE: &str = "service";
/// A computed column of messages: the exception that a message reports, such as `KeyError at cart.py:17`. See
/// [`crate::exception`].
pub(super) const EXCEPTION: &str = "exception";
/// What `exception=` compares instead of the name if the value is the ID of a [group](crate::exception::Group). A filter
/// cannot name this column.
pub(super) const EXCEPTION_ID: &str = "exception_id";

/// Where a value is found in a row.
#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) name: String,
    /// The key to look up, if the column is a map.
    pub(super) key: Option<String>,
    pub(super) kind: ColumnType,
    /// True if a row may have no value.
    pub(super) is_nullable: bool,
    /// True for [`EXCEPTION`] and [`SERVICE`] in the tables that compute them from other columns. Both are text for a
    /// message, while a metric series has a list of services.
    pub(super) is_derived: bool,
    /// Where a field is looked for in the payload, before the stored field is used.
    pub(super) extractions: Vec<Extraction>,
}

impl Column {
    pub(super) fn new(name: &str, kind: ColumnType) -> Column {
        let name = name.to_owned();
        Column { name, key: None, kind, is_nullable: false, is_derived: false, extractions: Vec::new() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnType {
    Text,
    Whole,
    Number,
    Time,
    Truth,
    /// A list of strings.
    List,
    /// A map from strings to strings.
    Map,
}

impl ColumnType {
    /// Returns the type's name for use in an error message.
    pub(super) fn noun(self) -> &'static str {
        match self {
            ColumnType::Text | ColumnType::Map => "text",
            ColumnType::Whole => "an integer",
            ColumnType::Number => "a number",
            ColumnType::Time => "a time",
            ColumnType::Truth => "true or false",
            ColumnType::List => "a list of strings",
        }
    }

    fn from_data_type(r#type: &DataType) -> Option<ColumnType> {
        let is_text = |field: &Field| *field.data_type() == DataType::Utf8;
        match r#type {
            DataType::Utf8 => Some(ColumnType::Text),
            DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::Int64 => Some(ColumnType::Whole),
            DataType::Float32 | DataType::Float64 => Some(ColumnType::Number),
            DataType::Timestamp(..) => Some(ColumnType::Time),
            DataType::Boolean => Some(ColumnType::Truth),
            DataType::List(item) if is_text(item) => Some(ColumnType::List),
            DataType::Map(entries, _) => match entries.data_type() {
                DataType::Struct(parts) if parts.iter().all(|part| is_text(part)) => Some(ColumnType::Map),
                _ => None,
            },
            _ => None,
        }
    }
}

/// Finds a column by name. A list is also found by its singular (`token` for `tokens`). A map is returned without a
/// key.
pub(super) fn find(table: Table, name: &str) -> Option<Column> {
    if name == PATTERN {
        return find(table, "payload").map(|payload| Column { name: PATTERN.to_owned(), ..payload });
    }
    if matches!((table, name), (Table::Messages, SERVICE | EXCEPTION) | (Table::Metrics, SERVICE)) {
        let kind = if table == Table::Messages { ColumnType::Text } else { ColumnType::List };
        return Some(Column { is_derived: true, ..Column::new(name, kind) });
    }
    let schema = table.schema();
    let plural = format!("{name}s");
    let field = schema.field_with_name(name).ok().or_else(|| {
        let list = schema.field_with_name(&plural).ok()?;
        (ColumnType::from_data_type(list.data_type()) == Some(ColumnType::List)).then_some(list)
    })?;
    let kind = ColumnType::from_data_type(field.data_type())?;
    let is_nullable = field.is_nullable() || kind == ColumnType::Map;
    Some(Column { is_nullable, ..Column::new(field.name(), kind) })
}

/// Returns the names of the table's columns that map strings to strings.
pub(super) fn maps(table: Table) -> Vec<String> {
    let schema = table.schema();
    let maps =
        schema.fields().iter().filter(|field| ColumnType::from_data_type(field.data_type()) == Some(ColumnType::Map));
    maps.map(|field| field.name().clone()).collect()
}

/// Returns the column that a term without a column name searches: `payload`, or else `name`.
pub(super) fn searched(table: Table) -> Option<Column> {
    ["payload", "name"].into_iter().filter_map(|name| find(table, name)).find(|column| column.kind == ColumnType::Text)
}

/// Returns the name of every column as written in a filter: `type`, `token`, `fields.<key>`.
pub(super) fn names(table: Table) -> Vec<String> {
    let schema = table.schema();
    let name = |field: &Field| match ColumnType::from_data_type(field.data_type())? {
        ColumnType::Map => Some(format!("{}.<key>", field.name())),
        ColumnType::List => Some(field.name().strip_suffix('s').unwrap_or(field.name()).to_owned()),
        _ => Some(field.name().clone()),
    };
    let pattern = find(table, PATTERN).map(|column| column.name);
    let derived = [SERVICE, EXCEPTION].into_iter().filter_map(|name| find(table, name));
    let derived = derived.filter(|column| column.is_derived).map(|column| column.name);
    schema.fields().iter().filter_map(|field| name(field)).chain(pattern).chain(derived).collect()
}

/// Returns the column that an unknown name probably means. A map is returned without `.<key>`.
pub(super) fn nearest(table: Table, name: &str) -> Option<String> {
    let names = names(table);
    let names: Vec<&str> = names.iter().map(|name| name.trim_end_matches(".<key>")).collect();
    let elsewhere = nearest::called_elsewhere(name).filter(|ours| names.contains(ours));
    elsewhere.or_else(|| nearest::nearest(name, names.into_iter())).map(str::to_owned)
}
