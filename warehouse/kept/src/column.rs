//! The names and types under which a result's columns are kept.
//!
//! There are few types, which Hive, Spark and DuckDB all read. Each is the widest of its family, so that a query may
//! change from `int` to `bigint`, or sum a decimal, without changing the table.
use crate::error::{Error, Result};
use crate::plain_name;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL128_MAX_SCALE, DataType, Field, Fields, Schema, TimeUnit};
use metlog_model::table::timestamp_type;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The first column of each table: the start of the row's period.
pub const PERIOD: &str = "period";
/// The partition column: the date on which the row's period starts, in the schedule's zone.
pub const DAY: &str = "dt";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    #[serde(rename = "type")]
    pub(crate) kind: Kind,
    /// The zone in which a timestamp is shown, which is no part of its type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Boolean,
    Bigint,
    Double,
    Decimal { scale: i8 },
    Text,
    Binary,
    Date,
    Timestamp,
    List(Box<Kind>),
    Map { key: Box<Kind>, value: Box<Kind> },
    Struct(Vec<Column>),
}

impl Column {
    pub(crate) fn period(zone: &str) -> Column {
        Column { name: PERIOD.to_owned(), kind: Kind::Timestamp, zone: Some(zone.to_owned()) }
    }

    /// Returns the columns under which a result's are kept, in the same order.
    pub(crate) fn from_result(schema: &Schema) -> Result<Vec<Column>> {
        let columns = Column::from_fields(schema.fields())?;
        match columns.iter().find(|column| [PERIOD, DAY].contains(&column.name.as_str())) {
            Some(column) => Err(refusal(&column.name, "every kept table has that column; rename yours with AS")),
            None => Ok(columns),
        }
    }

    /// Returns a column for each field. Names become plain, as `sum(p.amount)` becomes `sum_p_amount`, because Hive
    /// refuses punctuation and ignores case.
    pub(crate) fn from_fields(fields: &Fields) -> Result<Vec<Column>> {
        let mut columns: Vec<Column> = Vec::new();
        for field in fields {
            let name = plain_name(field.name(), char::is_alphanumeric);
            if columns.iter().any(|column| column.name == name) {
                return Err(refusal(field.name(), &format!("another is also kept as `{name}`; rename one with AS")));
            }

            let zone = match field.data_type() {
                DataType::Timestamp(_, zone) => zone.as_deref().map(str::to_owned),
                _ => None,
            };
            columns.push(Column { kind: Kind::from_type(field.data_type(), field.name())?, name, zone });
        }
        Ok(columns)
    }

    pub(crate) fn field(&self) -> Field {
        let data_type = match &self.zone {
            Some(zone) => DataType::Timestamp(TimeUnit::Microsecond, Some(zone.as_str().into())),
            None => self.kind.data_type(),
        };
        Field::new(&self.name, data_type, true)
    }
}

fn refusal(column: &str, reason: &str) -> Error {
    Error::Column { column: column.to_owned(), reason: reason.to_owned() }
}

impl Kind {
    fn from_type(data_type: &DataType, column: &str) -> Result<Kind> {
        use DataType::*;
        let inner = |field: &Field| Kind::from_type(field.data_type(), column).map(Box::new);
        let unknown = || refusal(column, &format!("other engines have no type for {data_type}; cast it to text"));
        Ok(match data_type {
            Boolean => Kind::Boolean,
            _ if data_type.is_integer() => Kind::Bigint,
            _ if data_type.is_floating() => Kind::Double,
            Decimal32(_, scale) | Decimal64(_, scale) | Decimal128(_, scale) | Decimal256(_, scale) => {
                Kind::Decimal { scale: (*scale).clamp(0, DECIMAL128_MAX_SCALE) }
            }
            Utf8 | LargeUtf8 | Utf8View | Null | Time32(_) | Time64(_) | Duration(_) | Interval(_) => Kind::Text,
            Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => Kind::Binary,
            Date32 | Date64 => Kind::Date,
            Timestamp(..) => Kind::Timestamp,
            Dictionary(_, values) => Kind::from_type(values, column)?,
            List(item) | LargeList(item) | FixedSizeList(item, _) => Kind::List(inner(item)?),
            Map(entries, _) => match entries.data_type() {
                Struct(parts) if parts.len() == 2 => Kind::Map { key: inner(&parts[0])?, value: inner(&parts[1])? },
                _ => return Err(unknown()),
            },
            Struct(parts) if !parts.is_empty() => {
                let parts = Column::from_fields(parts)?;
                Kind::Struct(parts.into_iter().map(|part| Column { zone: None, ..part }).collect())
            }
            _ => return Err(unknown()),
        })
    }

    /// The inner fields have the names that Parquet's specification gives them.
    fn data_type(&self) -> DataType {
        match self {
            Kind::Boolean => DataType::Boolean,
            Kind::Bigint => DataType::Int64,
            Kind::Double => DataType::Float64,
            Kind::Decimal { scale } => DataType::Decimal128(DECIMAL128_MAX_PRECISION, *scale),
            Kind::Text => DataType::Utf8,
            Kind::Binary => DataType::Binary,
            Kind::Date => DataType::Date32,
            Kind::Timestamp => timestamp_type(),
            Kind::List(item) => DataType::List(Arc::new(Field::new("element", item.data_type(), true))),
            Kind::Map { key, value } => {
                let parts =
                    vec![Field::new("key", key.data_type(), false), Field::new("value", value.data_type(), true)];
                DataType::Map(Arc::new(Field::new_struct("key_value", parts, false)), false)
            }
            Kind::Struct(parts) => DataType::Struct(parts.iter().map(Column::field).collect()),
        }
    }
}

/// Writes the type as a cast names it.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Boolean => f.write_str("boolean"),
            Kind::Bigint => f.write_str("bigint"),
            Kind::Double => f.write_str("double"),
            Kind::Decimal { scale } => write!(f, "decimal({DECIMAL128_MAX_PRECISION}, {scale})"),
            Kind::Text => f.write_str("text"),
            Kind::Binary => f.write_str("bytea"),
            Kind::Date => f.write_str("date"),
            Kind::Timestamp => f.write_str("timestamp"),
            Kind::List(item) => write!(f, "{item}[]"),
            Kind::Map { key, value } => write!(f, "map({key}, {value})"),
            Kind::Struct(parts) => {
                let parts = Vec::from_iter(parts.iter().map(|part| format!("{} {}", part.name, part.kind)));
                write!(f, "struct({})", parts.join(", "))
            }
        }
    }
}
