//! Names a trace in addresses, and reads it from where it is: the table `spans`, or an upload. Every page of a trace
//! reads through [`Source`], so none of them knows the difference.
use super::traces;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::site::uploads::{KEPT_HOURS, Upload};
use metlog_engine::ResultMemory;
use metlog_engine::trace::{Span, SpanId, TraceId};
use metlog_traces::adjust::{Adjustments, SKEW_MAX};
use metlog_traces::find::{Found, Outline};
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// What the name of an uploaded trace begins with.
const UPLOADED: &str = "upload.";

/// A trace as addresses name it: `ID` if it is stored, and `upload.KEY.ID` if it is in an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TraceName {
    pub(super) upload: Option<String>,
    pub(super) id: TraceId,
}

impl TraceName {
    pub(super) fn parse(text: &str) -> Result<TraceName, ViewError> {
        let uploaded = text.strip_prefix(UPLOADED).and_then(|rest| rest.split_once('.'));
        let uploaded = uploaded.filter(|(key, _)| key.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let invalid =
            || ViewError::new(format!("{text} is not a valid trace ID: expected up to 32 hexadecimal digits"));
        let id = TraceId::parse(uploaded.map_or(text, |(_, id)| id)).ok_or_else(invalid)?;
        Ok(TraceName { upload: uploaded.map(|(key, _)| key.to_owned()), id })
    }

    /// Returns the path of the trace's page.
    pub(super) fn path(&self) -> String {
        format!("/traces/{self}")
    }
}

impl fmt::Display for TraceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(key) = &self.upload {
            write!(f, "{UPLOADED}{key}.")?;
        }
        f.write_str(&self.id.short())
    }
}

/// Returns one of the user's uploads. The error does not tell whether somebody else has an upload with this key.
pub(super) fn uploaded(request: &RequestContext, key: &str) -> Result<Arc<Upload>, ViewError> {
    request.site.uploads.view(&request.rights, key, request.now).ok_or_else(|| {
        ViewError::new(format!(
            "The uploaded file has expired, or somebody else uploaded it. A file is kept for {KEPT_HOURS} hours after \
             it was last viewed, unless the server restarts or needs the room for newer files. Open the file again, \
             and your links to it work again."
        ))
    })
}

/// Returns an empty reservation in the server's memory for results.
pub(super) fn memory(request: &RequestContext) -> ResultMemory {
    request.site.pool.as_ref().map(|pool| pool.results().result()).unwrap_or_default()
}

/// Where traces are.
pub(super) enum Source {
    Stored,
    Uploaded(Arc<Upload>),
}

impl Source {
    /// Finds where a trace is.
    ///
    /// # Errors
    /// If its upload is gone.
    pub(super) fn from_name(request: &RequestContext, name: &TraceName) -> Result<Source, ViewError> {
        name.upload.as_deref().map_or(Ok(Source::Stored), |key| uploaded(request, key).map(Source::Uploaded))
    }

    /// Names a trace. One that an upload lacks, such as the target of a span's link, may be stored.
    pub(super) fn name(&self, id: TraceId) -> TraceName {
        match self {
            Source::Uploaded(upload) if upload.traces.has(id) => TraceName { upload: Some(upload.key.clone()), id },
            _ => TraceName { upload: None, id },
        }
    }

    /// Reads a trace's outline, and repairs it for display as the URL asks: separates spans that share an ID, drops
    /// duplicates, and finds clock skew. Returns `None` if the trace is not found.
    pub(super) async fn outline(&self, request: &RequestContext, id: TraceId) -> Result<Option<Outline>, ViewError> {
        let outline = match self {
            Source::Stored => traces(request)?.outline(id).await?,
            Source::Uploaded(upload) => upload.traces.outline(id),
        };
        let Some(mut outline) = outline else { return Ok(None) };

        // How far a span may be moved to correct the skew. With zero, the skew is only reported.
        let delta_max = if request.get("skew") == Some("on") { SKEW_MAX } else { Duration::ZERO };
        let adjustments =
            Adjustments { shared_ids: true, duplicates: true, clock_skew: Some(delta_max), ..Adjustments::NONE };
        outline.adjust(if request.get("raw") == Some("on") { Adjustments::NONE } else { adjustments });
        Ok(Some(outline))
    }

    /// Reads in full the spans that have these places in the outline, and returns them by place.
    pub(super) async fn details(
        &self,
        request: &RequestContext,
        outline: &Outline,
        places: &[usize],
    ) -> Result<HashMap<usize, Span>, ViewError> {
        let ids: Vec<SpanId> = places.iter().map(|place| outline.ids[*place]).collect();
        let spans = match self {
            Source::Stored => outline.details(&traces(request)?, &ids).await?,
            Source::Uploaded(upload) => upload.traces.details(outline, &ids),
        };

        // A client and a server can report one call under the same span ID, so the key has the service and the kind.
        let key = |id: SpanId, span: &Span| (id, span.service.clone(), span.kind.word());
        let full: HashMap<_, Span> = spans.into_iter().map(|span| (key(span.span_id, &span), span)).collect();
        let at = |place: &usize| full.get(&key(outline.ids[*place], &outline.trace.spans[*place])).cloned();
        Ok(places.iter().filter_map(|place| Some((*place, at(place)?))).collect())
    }

    /// Returns each span's value of an attribute, taken from the span or else from the span's resource.
    pub(super) async fn attribute(
        &self,
        request: &RequestContext,
        id: TraceId,
        key: &str,
    ) -> Result<HashMap<SpanId, String>, ViewError> {
        if let Source::Uploaded(upload) = self {
            return Ok(upload.traces.attribute(id, key));
        }

        let key = metlog_model::sql::string(key);
        let value = format!("coalesce(attributes[{key}], resource_attributes[{key}])");
        let sql =
            format!("select span_id, {value} as value from spans where trace_id = '{id}' and {value} is not null");
        let rows = request.query(&sql).await?;
        Ok(rows.rows().filter_map(|row| Some((SpanId::parse(&row["span_id"].text())?, row["value"].text()))).collect())
    }

    /// Loads whole traces.
    pub(super) async fn load(&self, request: &RequestContext, ids: &[TraceId]) -> Result<Found, ViewError> {
        Ok(match self {
            Source::Stored => traces(request)?.load(ids).await?,
            Source::Uploaded(upload) => upload.traces.load(ids, memory(request)).await?,
        })
    }

    /// Reads the rows of whole traces.
    pub(super) async fn rows(&self, request: &RequestContext, ids: &[TraceId]) -> Result<ResultSet, ViewError> {
        if let Source::Uploaded(upload) = self {
            let rows = upload.traces.rows(ids)?;
            return Ok(ResultSet { schema: rows.schema(), batches: vec![rows], partial: None });
        }

        let ids: Vec<String> = ids.iter().map(|id| format!("'{id}'")).collect();
        let condition = if ids.is_empty() { "false".to_owned() } else { format!("trace_id in ({})", ids.join(", ")) };
        request.query(&format!("select * from spans where {condition} order by trace_id, start_unix_nanos")).await
    }
}
