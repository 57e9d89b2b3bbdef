//! Takes a scan apart so that a *share*, the same scan over only some of the objects, can be sent to another server,
//! and rebuilds the scan on that server.
//!
//! The receiver does not list the store, but reads exactly the object versions that the sender has listed. So all
//! servers of a query agree on the rows, even while small objects are being merged into larger ones.
use super::join_keys::is_dynamic;
use super::{OPEN_BYTES, Object, ObjectScan, Reading, TimeBounds, count_pieces};
use crate::scan::predicate::terms::Clause;
use crate::scan::store::QueryStore;
use chrono::DateTime;
use datafusion::common::config::ConfigOptions;
use datafusion::common::{internal_datafusion_err, not_impl_err};
use datafusion::datasource::physical_plan::{FileSource, ParquetSource};
use datafusion::datasource::source::DataSourceExec;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::{DataFusionError, Result};
use datafusion::physical_expr::projection::{ProjectionExpr, ProjectionExprs};
use datafusion::physical_expr::{PhysicalExpr, conjunction_opt, split_conjunction};
use datafusion::physical_expr_common::physical_expr::snapshot_physical_expr;
use datafusion::physical_plan::ExecutionPlan;
use metlog_catalog::Side;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;

/// A node of a plan that reads stored objects.
#[derive(Clone, Copy)]
pub struct StoredScan<'p>(&'p ObjectScan);

/// Everything that is needed to rebuild a scan on another server.
pub struct ScanParts {
    /// The parts that are neither schemas nor expressions.
    pub outline: ScanOutline,
    /// The table's columns, to which all expressions refer.
    pub table: TableSchema,
    /// The expressions that the scan outputs, each with a name.
    pub columns: Vec<ProjectionExpr>,
    /// The conditions that are given to DataFusion's reader.
    pub filters: Vec<Expression>,
    /// Further conditions for DataFusion's reader, made from the keys that a join has found. Hints only save work, so
    /// dropping a hint changes no result.
    pub hints: Vec<Expression>,
    /// The conditions that the scan applies itself.
    pub conditions: Vec<Expression>,
}

/// A scan's objects, and how they are read. The fields from `limit` on are those of [`Reading`]. Only a process of the
/// same build understands the serialised form.
#[derive(Serialize, Deserialize)]
pub struct ScanOutline {
    objects: Vec<SentObject>,
    partitions: usize,
    limit: Option<usize>,
    filters_first: bool,
    is_selective: bool,
    required: Vec<Clause>,
    times: Option<(String, i64, i64)>,
    newest_first_by: Option<String>,
    newest_rows: usize,
}

/// An object in serialisable form. The first four fields are its [`ObjectPath`].
#[derive(Serialize, Deserialize)]
struct SentObject {
    table: String,
    hour: Option<i64>,
    listener: String,
    segment: u64,
    version: Version,
    /// The objects that are stored beside this one, such as its summary, each with the name of its kind.
    sides: Vec<(String, Version)>,
    is_summary: bool,
    latest_time: Option<i64>,
}

/// One version of a stored object.
#[derive(Serialize, Deserialize)]
struct Version {
    /// The path relative to the warehouse. It is relative because servers may have mounted a shared directory in
    /// different places.
    key: String,
    /// Seconds since 1970, and nanoseconds.
    modified: (i64, u32),
    size: u64,
    e_tag: Option<String>,
    id: Option<String>,
}

impl<'p> StoredScan<'p> {
    /// Returns the scan that `plan` runs, or `None` if `plan` does not read stored objects.
    pub fn from_plan(plan: &'p Plan) -> Option<StoredScan<'p>> {
        ObjectScan::from_plan(plan).map(StoredScan)
    }

    /// Returns the metadata of the objects that the scan reads.
    pub fn objects(self) -> impl ExactSizeIterator<Item = &'p ObjectMeta> {
        self.0.objects().iter().map(|object| &object.meta)
    }

    /// Returns the total size of the scan's objects, plus a fixed number of bytes per object for the cost of opening
    /// it.
    pub fn cost_in_bytes(self) -> u64 {
        self.objects().map(|object| object.size + OPEN_BYTES).sum()
    }

    /// Returns true if the scan has a filter, whether applied by DataFusion's reader or by the scan itself.
    pub fn is_filtered(self) -> bool {
        self.0.config.file_source.filter().is_some() || !self.0.conditions.is_empty()
    }

    /// True if an index has already chosen the rows to read.
    pub fn has_chosen_rows(self) -> bool {
        !self.0.reading.rows.is_empty()
    }

    /// Returns the same scan, restricted to the objects at the indices `places` in [`StoredScan::objects`]. The number
    /// of partitions is unchanged.
    pub fn share(self, places: &[usize]) -> Plan {
        let objects: Vec<Object> = places.iter().map(|at| Arc::clone(&self.0.objects()[*at])).collect();
        DataSourceExec::from_data_source(ObjectScan {
            share: 0..objects.len(),
            pieces: 0..objects.iter().map(count_pieces).sum(),
            listed: objects.into(),
            metrics: Arc::default(),
            ..self.0.clone()
        })
    }

    /// Takes the scan apart. The parts include the join keys that are known so far.
    ///
    /// # Errors
    /// If the scan reads only some pieces, rows or time series of its objects, or returns counts instead of rows. The
    /// parts cannot describe such a scan.
    pub fn parts(self) -> Result<ScanParts> {
        let scan = self.0.clone().with_join_keys()?;
        let Reading {
            // DataFusion may have changed these two while optimising, so they are taken from `scan.config` instead.
            projection: _,
            limit: _,
            filters_first,
            is_selective,
            required,
            times,
            rows,
            newest_first_by,
            newest_rows,
            latest_times,
            has_join,
            totals,
            series,
        } = &scan.reading;
        let is_whole = scan.pieces == (0..scan.objects().iter().map(count_pieces).sum());
        if !is_whole || !rows.is_empty() || totals.is_some() || series.is_some() {
            return not_impl_err!("only a scan of whole objects can be sent");
        }
        let prefix = &scan.store.shared.prefix;
        let mut objects = Vec::new();
        for object in scan.objects() {
            objects.push(SentObject::new(object, latest_times.get(&object.path).copied(), prefix)?);
        }
        let outline = ScanOutline {
            objects,
            partitions: scan.partitions,
            limit: scan.config.limit,
            filters_first: *filters_first,
            is_selective: *is_selective,
            required: required.to_vec(),
            times: times.map(|bounds| (bounds.column.to_owned(), bounds.first, bounds.last)),
            newest_first_by: newest_first_by.map(str::to_owned),
            newest_rows: *newest_rows,
        };
        let source = &scan.config.file_source;
        let mut filters = Vec::new();
        let mut hints = Vec::new();
        for filter in source.filter().iter().flat_map(split_conjunction) {
            if *has_join && is_dynamic(filter) {
                hints.extend(split_conjunction(&snapshot_physical_expr(Arc::clone(filter))?).into_iter().cloned());
            } else {
                filters.push(Arc::clone(filter));
            }
        }
        let columns = source.projection().ok_or_else(|| unknown("projection"))?.iter().cloned().collect();
        let table = source.table_schema().clone();
        Ok(ScanParts { outline, table, columns, filters, hints, conditions: scan.conditions.clone() })
    }
}

impl ScanParts {
    pub(crate) fn into_plan(self, options: &ConfigOptions, store: Arc<QueryStore>) -> Result<Plan> {
        let ScanParts { outline, table, columns, filters, hints, conditions } = self;
        let mut objects = Vec::new();
        let mut latest_times = BTreeMap::new();
        for sent in outline.objects {
            let latest_time = sent.latest_time;
            let object = sent.into_object(&store.shared.prefix)?;
            latest_times.extend(latest_time.map(|time| (object.path.clone(), time)));
            objects.push(object);
        }
        let times = match outline.times {
            Some((column, first, last)) => Some(TimeBounds { column: time_column(&column)?, first, last }),
            None => None,
        };
        let reading = Reading {
            limit: outline.limit,
            filters_first: outline.filters_first,
            is_selective: outline.is_selective,
            required: outline.required.into(),
            times,
            newest_first_by: outline.newest_first_by.as_deref().map(time_column).transpose()?,
            newest_rows: outline.newest_rows,
            latest_times: Arc::new(latest_times),
            ..Reading::default()
        };
        let mut scan = ObjectScan::new(options, store, table, objects, reading)?;
        let plain = scan.config.file_source.downcast_ref::<ParquetSource>().ok_or_else(|| unknown("source"))?;
        let filtered = match conjunction_opt(filters.into_iter().chain(hints)) {
            Some(filter) => plain.with_predicate(filter),
            None => plain.clone(),
        };
        let projected = filtered.try_pushdown_projection(&ProjectionExprs::new(columns))?;
        scan.config.file_source = projected.ok_or_else(|| unknown("projection"))?;
        scan.conditions = conditions;
        scan.partitions = outline.partitions;
        Ok(DataSourceExec::from_data_source(scan))
    }
}

impl SentObject {
    fn new(object: &Object, latest_time: Option<i64>, prefix: &Path) -> Result<SentObject> {
        let mut sides = Vec::new();
        for (side, meta) in &object.sides {
            sides.push((side.name().to_owned(), Version::new(meta, prefix)?));
        }
        Ok(SentObject {
            table: object.path.table.name().to_owned(),
            hour: object.path.partition.hour().map(|hour| hour.0),
            listener: object.path.listener.clone(),
            segment: object.path.segment,
            version: Version::new(&object.meta, prefix)?,
            sides,
            is_summary: object.is_summary,
            latest_time,
        })
    }

    fn into_object(self, prefix: &Path) -> Result<Object> {
        let table = Table::from_name(&self.table).ok_or_else(|| unknown("table"))?;
        let partition = self.hour.map_or(Partition::Unknown, |hour| Partition::Hour(Hour(hour)));
        let mut sides = Vec::new();
        for (name, version) in self.sides {
            let side = Side::of(table).find(|side| side.name() == name).ok_or_else(|| unknown("side object"))?;
            sides.push((side, version.into_meta(prefix)?));
        }
        Ok(Arc::new(metlog_catalog::Object {
            path: ObjectPath { table, partition, listener: self.listener, segment: self.segment },
            meta: self.version.into_meta(prefix)?,
            sides,
            is_summary: self.is_summary,
        }))
    }
}

impl Version {
    fn new(meta: &ObjectMeta, prefix: &Path) -> Result<Version> {
        let key: Path = meta.location.prefix_match(prefix).ok_or_else(|| unknown("warehouse"))?.collect();
        Ok(Version {
            key: key.into(),
            modified: (meta.last_modified.timestamp(), meta.last_modified.timestamp_subsec_nanos()),
            size: meta.size,
            e_tag: meta.e_tag.clone(),
            id: meta.version.clone(),
        })
    }

    fn into_meta(self, prefix: &Path) -> Result<ObjectMeta> {
        let key = Path::parse(&self.key)?;
        let (seconds, nanos) = self.modified;
        Ok(ObjectMeta {
            location: prefix.parts().chain(key.parts()).collect(),
            last_modified: DateTime::from_timestamp(seconds, nanos).ok_or_else(|| unknown("time"))?,
            size: self.size,
            e_tag: self.e_tag,
            version: self.id,
        })
    }
}

fn time_column(name: &str) -> Result<&'static str> {
    let mut names = Table::ALL.into_iter().map(|table| table.definition().time);
    names.find(|known| *known == name).ok_or_else(|| unknown("time column"))
}

fn unknown(what: &str) -> DataFusionError {
    internal_datafusion_err!("a scan has an unknown {what}")
}
