//! Reads the attribute by which the spans of a trace are grouped.
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_engine::trace::SpanId;
use metlog_traces::find::Outline;
use std::collections::HashMap;

/// Returns each span's value of an attribute, taken from the span or else from the span's resource.
pub(super) async fn attribute(
    request: &RequestContext,
    outline: &Outline,
    key: &str,
) -> Result<HashMap<SpanId, String>, ViewError> {
    let key = metlog_model::sql::string(key);
    let value = format!("coalesce(attributes[{key}], resource_attributes[{key}])");
    let id = outline.trace.id;
    let sql = format!("select span_id, {value} as value from spans where trace_id = '{id}' and {value} is not null");
    let rows = request.query(&sql).await?;
    Ok(rows.rows().filter_map(|row| Some((SpanId::parse(&row["span_id"].text())?, row["value"].text()))).collect())
}
