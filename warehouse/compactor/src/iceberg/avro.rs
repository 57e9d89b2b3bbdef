//! Writes and reads the Avro container files that Iceberg uses for manifests and manifest lists.
//!
//! Iceberg requires its own entries in the file's header, so this module writes the header itself. The header also
//! holds the file's *source*: metlog's own description of the records, as JSON.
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

/// The header entry with the source. To update a file, the next export starts from this entry rather than from the
/// records, because Iceberg has no fields for some of the data, such as an object's ETag.
const SOURCE_KEY: &str = "metlog.source";
/// Records are encoded this many at a time, since each record takes kilobytes of memory as a JSON value.
const BLOCK_RECORDS: usize = 1_000;

/// Encodes `records` as an Avro file with the given schema and header. In the records, values of the type `bytes` are
/// hexadecimal strings.
pub(super) fn encode(
    schema: &str,
    header: &[(&str, String)],
    source: &impl Serialize,
    mut records: impl Iterator<Item = Value>,
) -> Result<Bytes, ArrowError> {
    let source = serde_json::to_string(source).map_err(|error| ArrowError::JsonError(error.to_string()))?;
    let own = [(SCHEMA_METADATA_KEY, schema.to_owned()), ("avro.codec", "null".to_owned()), (SOURCE_KEY, source)];
    let header: HashMap<_, _> = header.iter().cloned().chain(own).map(|(key, text)| (key.to_owned(), text)).collect();
    // The writer needs an Arrow schema, but in `arrow_avro` only the reader can translate an Avro schema to Arrow. So
    // let the reader open a file that has only the header.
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

/// Returns the `source` that a file was encoded with, or `None` if the file is damaged or another program wrote it.
pub(super) fn source<T: DeserializeOwned>(file: &[u8]) -> Option<T> {
    check_avro(file).ok()?;
    let reader = arrow_avro::reader::ReaderBuilder::new().build(file).ok()?;
    serde_json::from_slice(reader.avro_header().get(SOURCE_KEY)?).ok()
}

/// Decodes the records of a file. Returns `None` if they cannot be decoded as `T`.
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

/// Like the container format of `arrow_avro`, except that the header gets every metadata entry of the Arrow schema.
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

/// Appends a length in Avro's encoding, a zigzag varint.
fn push_length(bytes: &mut Vec<u8>, length: usize) {
    varint::put((length as u64) << 1, bytes);
}
