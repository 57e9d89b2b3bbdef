//! Builds Iceberg's table metadata, the JSON file `v<N>.metadata.json`, in format version 2. Each file has a single
//! snapshot, whose ID is the version number N.
use super::manifest::ManifestFile;
use super::schema::{LAST_PARTITION_ID, TableSchema, partition_fields};
use serde_json::{Value, json};

pub(super) struct Metadata<'m> {
    pub(super) uuid: &'m str,
    pub(super) location: &'m str,
    pub(super) schema: &'m TableSchema,
    pub(super) version: u64,
    /// When the version was made, in µs.
    pub(super) time: i64,
    pub(super) list_url: &'m str,
    pub(super) manifests: &'m [ManifestFile],
}

impl Metadata<'_> {
    pub(super) fn to_json(&self) -> Value {
        let version = self.version;
        let millis = self.time / 1_000;
        let schema_id = &self.schema.json["schema-id"];
        let manifests = || self.manifests.iter();
        json!({
            "format-version": 2,
            "table-uuid": self.uuid,
            "location": self.location,
            "last-sequence-number": version,
            "last-updated-ms": millis,
            "last-column-id": self.schema.last_id,
            "current-schema-id": schema_id,
            "schemas": [self.schema.json],
            "default-spec-id": 0,
            "partition-specs": [{"spec-id": 0, "fields": partition_fields()}],
            "last-partition-id": LAST_PARTITION_ID,
            "default-sort-order-id": 0,
            "sort-orders": [{"order-id": 0, "fields": []}],
            "properties": {
                "schema.name-mapping.default": self.schema.name_mapping.to_string(),
                // Dropping the table, or maintaining it with another engine, must not delete our objects.
                "gc.enabled": "false",
            },
            "current-snapshot-id": version,
            "refs": {"main": {"snapshot-id": version, "type": "branch"}},
            "snapshots": [{
                "snapshot-id": version,
                "sequence-number": version,
                "timestamp-ms": millis,
                "schema-id": schema_id,
                "manifest-list": self.list_url,
                "summary": {
                    "operation": "overwrite",
                    "total-records": manifests().map(|it| it.rows).sum::<i64>().to_string(),
                    "total-data-files": manifests().map(|it| it.files).sum::<usize>().to_string(),
                    "total-files-size": manifests().map(|it| it.bytes).sum::<u64>().to_string(),
                },
            }],
            "snapshot-log": [{"snapshot-id": version, "timestamp-ms": millis}],
        })
    }
}

/// Returns the file name of the current snapshot's manifest list.
pub(super) fn list_name(metadata: &Value) -> Option<&str> {
    let is_current = |snapshot: &&Value| snapshot["snapshot-id"] == metadata["current-snapshot-id"];
    metadata["snapshots"].as_array()?.iter().find(is_current)?["manifest-list"].as_str()?.rsplit('/').next()
}
