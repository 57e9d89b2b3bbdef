//! Plans a scan in which daily objects replace the objects of many hours.
//!
//! A `Substitute` is a daily object that a scan reads in place of many small objects. A daily object that replaces only
//! some of a day's hours is filtered to these hours, so that no row is read twice.
use crate::scan::objects::{Object, Reading, TimeBounds};
use crate::scan::time_range::Times;
use crate::scan::unpartitioned;
use datafusion::catalog::Session;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::union::UnionExec;
use metlog_catalog::Substitute;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Plans a plain scan of the given objects, without substitutes.
type Scan<'s> = &'s dyn Fn(TableSchema, Vec<Object>, Reading) -> Result<Plan>;

/// Returns the plan that reads `objects` and `substitutes`.
///
/// # Errors
/// If the projection names a column that the schema lacks.
pub(super) fn plan(
    state: &dyn Session,
    schema: &TableSchema,
    mut objects: Vec<Object>,
    substitutes: Vec<Substitute>,
    reading: Reading,
    scan: Scan<'_>,
) -> Result<Plan> {
    let Some(time) = substitutes.first().map(|it| it.object.path.table.definition().time) else {
        return scan(schema.clone(), objects, reading);
    };
    // The columns `dt` and `hour` normally come from an object's path. A daily object has rows of many hours, so if the
    // query reads `hour`, these columns are computed from each row's time.
    let hour = schema.table_schema().index_of("hour").ok();
    let needs_hour = hour.is_some_and(|hour| reading.projection.as_ref().is_none_or(|columns| columns.contains(&hour)));
    let scan_daily = |daily: Vec<Object>, reading: Reading| match needs_hour {
        true => unpartitioned::scan(schema, time, reading.projection.as_deref(), |schema, columns| {
            scan(schema, daily, Reading { projection: Some(columns), ..reading.clone() })
        }),
        false => scan(schema.clone(), daily, reading),
    };
    // A daily object that replaces only some hours gets a scan of its own, with a filter on the time. The others are
    // collected in `whole`, and are read together.
    let mut plans = Vec::new();
    let mut whole = Vec::new();
    for Substitute { object, hours, .. } in substitutes {
        let Some(hours) = hours else {
            whole.push(Arc::new(object));
            continue;
        };
        let times = Times::between(time, (hours.start.start(), hours.end.start() - 1));
        let projection = times.columns(schema.table_schema(), time, reading.projection.as_ref())?;
        let bounds = times.range().map(|(first, last)| TimeBounds { column: time, first, last });
        let part = Reading { projection, limit: None, times: bounds, ..reading.clone() };
        let rows = scan_daily(vec![Arc::new(object)], part)?;
        plans.push(times.apply(state, rows, reading.projection.as_ref().map(Vec::len))?);
    }
    if !needs_hour {
        objects.append(&mut whole);
        objects.sort_by(|a, b| a.path.cmp(&b.path));
    }
    if !whole.is_empty() {
        plans.push(scan_daily(whole, reading.clone())?);
    }
    if !objects.is_empty() {
        plans.push(scan(schema.clone(), objects, reading)?);
    }
    UnionExec::try_new(plans)
}
