//! Encodes and decodes one server's share of a scan of stored objects.
use super::{Codec, Expression, Plan, decode_message, decode_schema, encode_schema};
use crate::packet::{pack, unpack};
use arrow::datatypes::Schema;
use bytes::Bytes;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::physical_expr::projection::ProjectionExpr;
use datafusion_proto::physical_plan::PhysicalProtoConverterExtension;
use metlog_engine::distribution::{ScanParts, StoredScan};
use prost::Message;
use std::sync::Arc;

/// The schemas and expressions of [`ScanParts`] as protobuf. The remaining field, `outline`, lists the objects and how
/// to read them, and is sent as JSON in front of this body.
#[derive(Message)]
struct ScanBody {
    #[prost(bytes = "vec", tag = "1")]
    file_columns: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    partition_columns: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    columns: Vec<Vec<u8>>,
    #[prost(string, repeated, tag = "4")]
    aliases: Vec<String>,
    #[prost(bytes = "vec", repeated, tag = "5")]
    filters: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "6")]
    hints: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "7")]
    conditions: Vec<Vec<u8>>,
}

impl Codec {
    pub(super) fn encode_scan(&self, scan: StoredScan<'_>) -> Result<Bytes> {
        let ScanParts { outline, table, columns, filters, hints, conditions } = scan.parts()?;
        let encode = |expression: &Expression| self.encode_expression(expression, table.table_schema());
        let body = ScanBody {
            file_columns: encode_schema(table.file_schema())?,
            partition_columns: encode_schema(&Schema::new(table.table_partition_cols().clone()))?,
            columns: columns.iter().map(|column| encode(&column.expr)).collect::<Result<_>>()?,
            aliases: columns.iter().map(|column| column.alias.clone()).collect(),
            filters: filters.iter().map(encode).collect::<Result<_>>()?,
            // Hints are filters that only save work and never change the result. So drop any that cannot be encoded,
            // such as a lookup in a join's hash table.
            hints: hints.iter().filter_map(|hint| encode(hint).ok()).collect(),
            conditions: conditions.iter().map(encode).collect::<Result<_>>()?,
        };
        Ok(pack(&outline, &body.encode_to_vec())?)
    }

    pub(super) fn decode_scan(&self, bytes: &Bytes, converter: &dyn PhysicalProtoConverterExtension) -> Result<Plan> {
        let (outline, body) = unpack(bytes)?;
        let body: ScanBody = decode_message(&body)?;
        let table = TableSchema::builder(Arc::new(decode_schema(&body.file_columns)?))
            .with_table_partition_cols(decode_schema(&body.partition_columns)?.fields().clone())
            .build();
        let decode = |all: &[Vec<u8>]| -> Result<Vec<Expression>> {
            all.iter().map(|bytes| self.decode_expression(bytes, table.table_schema(), converter)).collect()
        };
        let columns = decode(&body.columns)?.into_iter().zip(&body.aliases);
        let columns = columns.map(|(expression, alias)| ProjectionExpr::new(expression, alias)).collect();
        let filters = decode(&body.filters)?;
        let hints = decode(&body.hints)?;
        let conditions = decode(&body.conditions)?;
        self.attempt.scan(ScanParts { outline, table, columns, filters, hints, conditions })
    }
}
