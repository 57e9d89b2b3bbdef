//! Translates a table's Arrow schema to an Iceberg schema.
//!
//! Iceberg identifies columns by field IDs, but metlog's objects have none. So the export includes a name mapping, by
//! which engines match the columns of a file. Each column gets a block of 100 IDs:
//!
//! | field | ID |
//! |---|---|
//! | the partition columns `dt` and `hour` | 1 and 2 |
//! | the first column | 100 |
//! | the second column | 200 |
//! | the key and the value of the second column, if it is a map | 201 and 202 |
use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use arrow::error::ArrowError;
use metlog_model::table::PARTITION_COLUMNS;
use serde_json::{Value, json};

/// Each column has this many IDs for itself and its nested fields, so that appending a column changes no other ID.
const IDS_PER_COLUMN: usize = 100;
/// The ID of the first partition field, as in `manifest_entry.avsc`.
const FIRST_PARTITION_ID: usize = 1000;
pub(super) const LAST_PARTITION_ID: usize = FIRST_PARTITION_ID + PARTITION_COLUMNS.len() - 1;
/// The first ID of the tenth column: 1050 instead of 1000, because the partition fields have the IDs from 1000 on.
///
/// Iceberg's Java readers put partition fields and columns into one struct, for example for `select _partition,
/// fields`. Older versions of these readers then fail if a partition field and a column have the same ID.
const FIRST_ID_AFTER_PARTITIONS: usize = FIRST_PARTITION_ID + IDS_PER_COLUMN / 2;

/// The column with the time at which a row was received. Its bounds are exported, so that a batch job can find late
/// rows. Not every table has this column.
pub(crate) const RECEIVED_AT: &str = "received_at";

#[derive(Debug)]
pub(super) struct TableSchema {
    pub(super) json: Value,
    pub(super) name_mapping: Value,
    pub(super) last_id: usize,
    /// The ID of the column that partitions the table.
    pub(super) time_id: usize,
    /// The ID of [`RECEIVED_AT`], if the table has that column.
    pub(super) received_id: Option<usize>,
}

impl TableSchema {
    pub(super) fn new(schema: &Schema, time: &str) -> Result<TableSchema, ArrowError> {
        let column_id = |index: usize| match (index + 1) * IDS_PER_COLUMN {
            FIRST_PARTITION_ID => FIRST_ID_AFTER_PARTITIONS,
            id => id,
        };
        let mut fields = Vec::new();
        let mut last_id = 0;
        for (index, field) in schema.fields().iter().enumerate() {
            last_id = column_id(index) - 1;
            fields.push(Node::new(field, &mut last_id)?);
        }
        let mut partition_id = 0;
        for (name, data_type) in PARTITION_COLUMNS {
            fields.push(Node::new(&Field::new(name, data_type, true), &mut partition_id)?);
        }
        let columns: Vec<_> = fields.iter().map(Node::field).collect();
        Ok(TableSchema {
            // The schema ID is derived from `last_id`, so that it changes when a column is appended. Earlier releases
            // used `last_id` itself, for a schema in which the tenth column had the ID 1000. Adding 1 keeps the two
            // schemas apart.
            json: json!({"type": "struct", "schema-id": last_id + 1, "fields": columns}),
            name_mapping: fields.iter().map(Node::mapping).collect(),
            last_id,
            time_id: column_id(schema.index_of(time)?),
            received_id: schema.index_of(RECEIVED_AT).ok().map(column_id),
        })
    }
}

/// Returns the fields of the export's only partition spec.
pub(super) fn partition_fields() -> Value {
    let field = |(index, (name, _)): (usize, (&str, DataType))| json!({"name": name, "transform": "identity", "source-id": index + 1, "field-id": FIRST_PARTITION_ID + index});
    PARTITION_COLUMNS.into_iter().enumerate().map(field).collect()
}

/// A column or a nested field, with its Iceberg ID and type.
struct Node {
    id: usize,
    name: String,
    r#type: Value,
    parts: Vec<Node>,
}

impl Node {
    /// Translates a field and its nested fields, which get the IDs after `last_id`.
    fn new(field: &Field, last_id: &mut usize) -> Result<Node, ArrowError> {
        *last_id += 1;
        let id = *last_id;
        let parts: &[FieldRef] = match field.data_type() {
            DataType::List(element) => std::slice::from_ref(element),
            DataType::Map(entries, _) => match entries.data_type() {
                DataType::Struct(parts) => parts,
                _ => &[],
            },
            DataType::Struct(parts) => parts,
            _ => &[],
        };
        let parts = parts.iter().map(|part| Node::new(part, last_id)).collect::<Result<Vec<_>, _>>()?;
        let r#type = match (field.data_type(), parts.as_slice()) {
            (DataType::Boolean, _) => json!("boolean"),
            (DataType::Int32, _) => json!("int"),
            (DataType::Int64, _) => json!("long"),
            (DataType::Float64, _) => json!("double"),
            (DataType::Utf8, _) => json!("string"),
            (DataType::Binary, _) => json!("binary"),
            (DataType::Date32, _) => json!("date"),
            (DataType::Timestamp(TimeUnit::Microsecond, Some(_)), _) => json!("timestamptz"),
            (DataType::List(_), [element]) => {
                json!({"type": "list", "element-id": element.id, "element": element.r#type, "element-required": false})
            }
            (DataType::Map(..), [key, value]) => json!({
                "type": "map", "key-id": key.id, "key": key.r#type,
                "value-id": value.id, "value": value.r#type, "value-required": false,
            }),
            (DataType::Struct(_), parts) => {
                json!({"type": "struct", "fields": parts.iter().map(Node::field).collect::<Value>()})
            }
            (other, _) => {
                return Err(ArrowError::SchemaError(format!("{} is {other}, which Iceberg lacks", field.name())));
            }
        };
        Ok(Node { id, name: field.name().clone(), r#type, parts })
    }

    fn field(&self) -> Value {
        json!({"id": self.id, "name": self.name, "required": false, "type": self.r#type})
    }

    fn mapping(&self) -> Value {
        let mut mapping = json!({"field-id": self.id, "names": [self.name]});
        if !self.parts.is_empty() {
            mapping["fields"] = self.parts.iter().map(Node::mapping).collect();
        }
        mapping
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::table::Table;
    use std::collections::BTreeSet;

    fn ids(mapping: &Value) -> Vec<u64> {
        let of_field = |field: &Value| [vec![field["field-id"].as_u64().unwrap()], ids(&field["fields"])].concat();
        mapping.as_array().into_iter().flatten().flat_map(of_field).collect()
    }

    #[test]
    fn appending_a_column_keeps_ids_unique_and_unchanged() {
        for table in Table::ALL {
            let schema = table.schema();
            let time = table.definition().time;
            let older = schema.project(&(0..schema.fields().len() - 1).collect::<Vec<_>>()).unwrap();
            let old = TableSchema::new(&older, time).unwrap();
            let new = TableSchema::new(&schema, time).unwrap();
            let fields = new.json["fields"].as_array().unwrap();
            assert!(old.json["fields"].as_array().unwrap().iter().all(|field| fields.contains(field)));
            assert_ne!(old.json["schema-id"], new.json["schema-id"]);
            let ids = ids(&new.name_mapping);
            assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len());
            assert!(!ids.iter().any(|id| (FIRST_PARTITION_ID..=LAST_PARTITION_ID).contains(&(*id as usize))));
            // Stored manifests name this column, so its ID must never move.
            assert_eq!(new.time_id, (schema.index_of(time).unwrap() + 1) * IDS_PER_COLUMN);
            assert_eq!(ids.into_iter().max(), Some(new.last_id as u64));
        }
    }
}
