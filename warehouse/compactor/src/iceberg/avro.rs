//! Avro container files with Iceberg's metadata in their header.
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use arrow_avro::compression::CompressionCodec;
use arrow_avro::errors::AvroError;
use arrow_avro::schema::SCHEMA_METADATA_KEY;
use arrow_avro::writer::WriterBuilder;
use arrow_avro::writer::format::AvroFormat;
use bytes::Bytes;
use metlog_model::wire::varint;
use metlog_store::checksum::{add_to_avro, check_avro};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::HashMap;
use std::io::Write;
use std::sync::Arc;

/// The header entry with what a file was made from, for the next export. Iceberg has no fields for some of it.
const SOURCE_KEY: &str = "metlog.source";
/// Records are encoded this many at a time, since each takes kilobytes until then.
const BLOCK_RECORDS: usize = 1_000;

/// Encodes `records`, in which bytes are hexadecimal strings.
pub(super) fn encode(
    schema: &str,
    header: &[(&str, String)],
    source: &impl Serialize,
    mut records: impl Iterator<Item = Value>,
) -> Result<Bytes, ArrowError> {
    let source = serde_json::to_string(source).map_err(|error| ArrowError::JsonError(error.to_string()))?;
    let own = [(SCHEMA_METADATA_KEY, schema.to_owned()), ("avro.codec", "null".to_owned()), (SOURCE_KEY, source)];
    let header: HashMap<_, _> = header.iter().cloned().chain(own).map(|(key, text)| (key.to_owned(), text)).collect();
    // Only the reader translates an Avro schema to Arrow.
    let empty = Container::default().header(&header);
    let schema = arrow_avro::reader::ReaderBuilder::new().build(empty.as_slice())?.schema();
    let schema = Schema::new_with_metadata(schema.fields().clone(), header);
    let mut decoder = arrow::json::ReaderBuilder::new(Arc::new(schema.clone())).build_decoder()?;
    let mut writer = WriterBuilder::new(schema).build::<_, Container>(Vec::new())?;
    loop {
        let block: Vec<Value> = records.by_ref().take(BLOCK_RECORDS).collect();
        decoder.serialize(&block)?;
        let Some(batch) = decoder.flush()? else { break };
        writer.write(&batch)?;
    }
    add_to_avro(&writer.into_inner()).map_err(|damage| ArrowError::ExternalError(damage.into()))
}

/// The `source` that a file was encoded with; `None` if it is damaged or another program wrote it.
pub(super) fn source<T: DeserializeOwned>(file: &[u8]) -> Option<T> {
    check_avro(file).ok()?;
    let reader = arrow_avro::reader::ReaderBuilder::new().build(file).ok()?;
    serde_json::from_slice(reader.avro_header().get(SOURCE_KEY)?).ok()
}

/// The `records` that a file was encoded with.
pub(super) fn records<T: DeserializeOwned>(file: &[u8]) -> Option<Vec<T>> {
    let mut records = Vec::new();
    for batch in arrow_avro::reader::ReaderBuilder::new().build(file).ok()? {
        let mut writer = arrow::json::ArrayWriter::new(Vec::new());
        writer.write(&batch.ok()?).ok()?;
        writer.finish().ok()?;
        records.extend(serde_json::from_slice::<Vec<T>>(&writer.into_inner()).ok()?);
    }
    Some(records)
}

/// Like the library's container format, but its header is the schema's whole metadata.
#[derive(Debug)]
struct Container {
    sync_marker: [u8; 16],
}

impl Default for Container {
    fn default() -> Container {
        Container { sync_marker: rand::random() }
    }
}

impl Container {
    fn header(&self, entries: &HashMap<String, String>) -> Vec<u8> {
        let mut header = b"Obj\x01".to_vec();
        push_length(&mut header, entries.len());
        for text in entries.iter().flat_map(|(key, value)| [key, value]) {
            push_length(&mut header, text.len());
            header.extend(text.as_bytes());
        }
        push_length(&mut header, 0);
        header.extend(self.sync_marker);
        header
    }
}

impl AvroFormat for Container {
    const NEEDS_PREFIX: bool = false;

    fn start_stream<W: Write>(
        &mut self,
        writer: &mut W,
        schema: &Schema,
        _: Option<CompressionCodec>,
    ) -> Result<(), AvroError> {
        Ok(writer.write_all(&self.header(schema.metadata()))?)
    }

    fn sync_marker(&self) -> Option<&[u8; 16]> {
        Some(&self.sync_marker)
    }
}

/// Appends a zigzag varint.
fn push_length(bytes: &mut Vec<u8>, length: usize) {
    varint::put((length as u64) << 1, bytes);
}
