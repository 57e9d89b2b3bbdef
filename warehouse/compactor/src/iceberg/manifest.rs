//! Encodes two kinds of files of the Iceberg export: manifests, which list data files, and the *manifest list*, which
//! names the manifests of one snapshot of the table.
//!
//! The export has one manifest for each day, and one for the unknown partition. Iceberg's manifests are unrelated to
//! the manifests in metlog's catalog.
use super::avro;
use super::data_file::DataFile;
use super::schema::{TableSchema, partition_fields};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Iceberg's status for an entry that inherits its snapshot and sequence number from the manifest list.
const ADDED: u8 = 1;
/// Iceberg's content type for files that hold rows, rather than deletions.
const DATA: u8 = 0;
/// The record count of a file whose rows are unknown. This value makes engines open the file.
const UNKNOWN_COUNT: i64 = -1;

/// One manifest, as an entry of the manifest list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ManifestFile {
    /// The first and the last hour of the manifest's files, or `None` for the unknown partition.
    pub(crate) hours: Option<(i64, i64)>,
    /// A checksum of the day's state in metlog's catalog, taken before the export looked up the day's objects. As long
    /// as the catalog gives the same checksum, the day needs no new export. `None` if the next export must look up the
    /// objects in any case, for example because the compactor had unfinished work on the day.
    pub(crate) digest: Option<u32>,
    pub(super) name: String,
    pub(super) size: usize,
    /// The snapshot that added the manifest.
    pub(super) version: u64,
    pub(super) files: usize,
    pub(super) rows: i64,
    pub(super) bytes: u64,
}

/// The lowest or highest time in a column.
#[derive(Serialize, Deserialize)]
struct Bound {
    /// The column's ID.
    key: usize,
    /// The time in µs as little-endian bytes, in hexadecimal.
    value: String,
}

/// The part of a manifest's entry that the next export reads back.
#[derive(Deserialize)]
struct Entry {
    data_file: Bounds,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Bounds {
    lower_bounds: Vec<Bound>,
    upper_bounds: Vec<Bound>,
}

/// Returns the files of a manifest, or `None` if the manifest is damaged or another program wrote it.
pub(super) fn decode_manifest(schema: &TableSchema, manifest: &[u8]) -> Option<Vec<DataFile>> {
    let received = |bounds: &[Bound]| {
        let bound = bounds.iter().find(|bound| Some(bound.key) == schema.received_id)?;
        Some(i64::from_le_bytes(hex::decode(&bound.value).ok()?.try_into().ok()?))
    };
    let mut files: Vec<DataFile> = avro::source(manifest)?;
    for (file, Entry { data_file }) in files.iter_mut().zip(avro::records::<Entry>(manifest)?) {
        file.received = received(&data_file.lower_bounds).zip(received(&data_file.upper_bounds));
    }
    Some(files)
}

/// Encodes a manifest of `files`. `url` is the URL of the warehouse.
pub(super) fn encode_manifest(url: &str, schema: &TableSchema, files: &[DataFile]) -> Result<Bytes, ArrowError> {
    let bounds = |file: &DataFile, end: fn((i64, i64)) -> i64| {
        let ranges = std::iter::once((schema.time_id, file.times?)).chain(schema.received_id.zip(file.received));
        Some(ranges.map(|(key, range)| Bound { key, value: hex::encode(end(range).to_le_bytes()) }).collect::<Vec<_>>())
    };
    let entry = |file: &DataFile| {
        let hour = file.hour.map(Hour);
        json!({"status": ADDED, "data_file": {
            "content": DATA,
            "file_path": format!("{url}/{}", file.exported_key()),
            "file_format": "PARQUET",
            "partition": {"dt": hour.map(Hour::date), "hour": hour.map(Hour::of_day)},
            "record_count": file.rows.unwrap_or(UNKNOWN_COUNT),
            "file_size_in_bytes": file.size,
            // This field is optional, but `inspect.entries()` in the Python library PyIceberg fails without it.
            "column_sizes": [],
            "lower_bounds": bounds(file, |(first, _)| first),
            "upper_bounds": bounds(file, |(_, last)| last),
        }})
    };
    let header = [
        ("format-version", "2".to_owned()),
        ("content", "data".to_owned()),
        ("schema", schema.json.to_string()),
        ("schema-id", schema.json["schema-id"].to_string()),
        ("partition-spec", partition_fields().to_string()),
        ("partition-spec-id", "0".to_owned()),
    ];
    avro::encode(include_str!("manifest_entry.avsc"), &header, &files, files.iter().map(entry))
}

/// Encodes a manifest list. `url` is the URL of the directory with the manifests.
pub(super) fn encode_list(url: &str, version: u64, manifests: &[ManifestFile]) -> Result<Bytes, ArrowError> {
    let entry = |manifest: &ManifestFile| {
        let summary = |bound: fn(Hour) -> String| {
            json!({
                "contains_null": manifest.hours.is_none(),
                "contains_nan": false,
                "lower_bound": manifest.hours.map(|(first, _)| bound(Hour(first))),
                "upper_bound": manifest.hours.map(|(_, last)| bound(Hour(last))),
            })
        };
        json!({
            "manifest_path": format!("{url}/{}", manifest.name),
            "manifest_length": manifest.size,
            "partition_spec_id": 0,
            "content": DATA,
            "sequence_number": manifest.version,
            "min_sequence_number": manifest.version,
            "added_snapshot_id": manifest.version,
            "added_files_count": manifest.files,
            "existing_files_count": 0,
            "deleted_files_count": 0,
            "added_rows_count": manifest.rows,
            "existing_rows_count": 0,
            "deleted_rows_count": 0,
            "partitions": [summary(|hour| hex::encode(hour.date())), summary(|hour| hex::encode((hour.of_day() as i32).to_le_bytes()))],
        })
    };
    let header = [
        ("format-version", "2".to_owned()),
        ("snapshot-id", version.to_string()),
        ("sequence-number", version.to_string()),
    ];
    avro::encode(include_str!("manifest_file.avsc"), &header, &manifests, manifests.iter().map(entry))
}
