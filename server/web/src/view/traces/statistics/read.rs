//! Reads the attribute by which the spans of a trace are grouped.
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_engine::trace::SpanId;
use metlog_engine::trace::find::Outline;
use std::collections::HashMap;

/// Returns each span's value of an attribute, taken from the span or else from the span's resource.
pub(super) async fn attribute(
    request: &RequestContext,
    outline: &Outline,
    key: &str,
) -> Result<HashMap<SpanId, String>, ViewError> {
    let key = metlog_model::sql::string(key);
    let rows = request
        .query(&format!(
            "select span_id, coalesce(attributes[{key}], resource_attributes[{key}]) as value from spans \
             where trace_id = '{}' and coalesce(attributes[{key}], resource_attributes[{key}]) is not null",
            outline.trace.id
        ))
        .await?;
    let mut values = HashMap::new();
    for row in rows.rows() {
        if let Some(id) = SpanId::parse(&row["span_id"].text()) {
            values.insert(id, row["value"].text());
        }
    }
    Ok(values)
}
