//! Reads what a request for rows asks for, from its URL, headers and body, and answers it in that form.
use super::negotiate::{Form, negotiate};
use super::{ApiError, frames};
use crate::partial::with_advice;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use axum::body::Bytes;
use axum::extract::{FromRequest, Query as Parsed, Request};
use axum::http::{HeaderValue, Method, Version, header};
use axum::response::{IntoResponse, Response};
use futures::stream;
use metlog_engine::output::{Format, Writer, is_partial_allowed, mark_partial};
use metlog_engine::{Pool, Query, Reply, TimeFrame};
use metlog_read::error::{Error, ErrorKind};
use metlog_read::permissions::Permissions;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A request for the rows of a query or a report.
#[derive(Debug)]
pub struct Call {
    /// The names and values that are not about the form of the response, such as `query`, `from` and parameters.
    pub arguments: Vec<(String, String)>,
    form: Form,
    /// Whether a partial result is an error, if the caller has said so.
    is_strict: Option<bool>,
    version: Version,
}

/// The body of a POST.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    query: Option<String>,
    from: Option<String>,
    to: Option<String>,
    zone: Option<String>,
    /// A value, or a list of values, for each parameter.
    #[serde(default)]
    values: Map<String, Value>,
    /// True if the caller takes the rows at hand when others cannot be read.
    partial: Option<bool>,
    /// The opposite of `partial`, over which it takes precedence.
    strict: Option<bool>,
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Request, message)
}

/// Removes a name from `pairs`, and returns its value.
pub(super) fn take(pairs: &mut Vec<(String, String)>, name: &str) -> Result<Option<String>, Error> {
    let mut found = Vec::from_iter(pairs.extract_if(.., |(key, _)| key == name));
    if found.len() > 1 {
        return Err(invalid(format!("`{name}` is given twice")));
    }
    Ok(found.pop().map(|(_, value)| value))
}

fn take_flag(pairs: &mut Vec<(String, String)>, name: &str) -> Result<Option<bool>, Error> {
    let flag = take(pairs, name)?.map(|text| text.parse::<bool>()).transpose();
    flag.map_err(|_| invalid(format!("`{name}` must be true or false")))
}

impl Body {
    async fn from_request(request: Request) -> Result<Body, ApiError> {
        let bytes = Bytes::from_request(request, &()).await.map_err(|rejection| {
            ApiError(rejection.status(), invalid(format!("invalid body: {}", rejection.body_text())))
        })?;
        if bytes.is_empty() {
            return Ok(Body::default());
        }
        let unreadable = |error| invalid(format!("the body is not JSON such as {{\"query\": \"…\"}}: {error}"));
        Ok(serde_json::from_slice(&bytes).map_err(unreadable)?)
    }

    fn into_arguments(self) -> Result<Vec<(String, String)>, Error> {
        let named = [("query", self.query), ("from", self.from), ("to", self.to), ("zone", self.zone)];
        let mut arguments = Vec::from_iter(named.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?))));
        for (name, value) in self.values {
            let unusable =
                || invalid(format!("values: `{name}` must be a text, a number, a boolean or a list of them"));
            let values = match value {
                Value::Array(values) if !values.is_empty() => values,
                one => vec![one],
            };
            for value in values {
                let text = match value {
                    Value::String(text) => text,
                    Value::Number(_) | Value::Bool(_) => value.to_string(),
                    Value::Null | Value::Array(_) | Value::Object(_) => return Err(unusable()),
                };
                arguments.push((name.clone(), text));
            }
        }
        Ok(arguments)
    }
}

impl<S: Send + Sync> FromRequest<S> for Call {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Call, ApiError> {
        let pairs = Parsed::<Vec<(String, String)>>::try_from_uri(request.uri());
        let mut arguments = pairs.map_err(|rejection| invalid(format!("invalid URL: {}", rejection.body_text())))?.0;
        let form = match take(&mut arguments, "format")? {
            Some(name) => Form::of_name(&name)?,
            None => negotiate(request.headers())?,
        };
        let strict = take_flag(&mut arguments, "strict")?;
        let partial = take_flag(&mut arguments, "partial")?;

        let version = request.version();
        let body = if request.method() == Method::POST { Body::from_request(request).await? } else { Body::default() };
        let is_strict = body.strict.or(strict).or(body.partial.or(partial).map(|is_allowed| !is_allowed));
        arguments.extend(body.into_arguments()?);
        Ok(Call { arguments, form, is_strict, version })
    }
}

impl Call {
    /// Returns the format of the response, or `None` for frames.
    pub fn format(&self) -> Option<Format> {
        match self.form {
            Form::Plain(format) => Some(format),
            Form::Frames => None,
        }
    }

    /// Runs SQL, and responds with its rows. `frame` is for the reports that it reads.
    ///
    /// # Errors
    /// If the query fails before the response begins.
    pub async fn answer(
        &self,
        pool: &Arc<Pool>,
        sql: String,
        frame: TimeFrame,
        permissions: Permissions,
    ) -> Result<Response, Error> {
        let is_strict = self.is_strict.unwrap_or(!is_partial_allowed());
        let needs_advice = self.is_strict.is_none() && is_strict;
        let advise = |error| if needs_advice { with_advice(error, "add `partial=true`") } else { error };

        let Form::Plain(format) = self.form else {
            let mut query = Query::streamed(sql, &permissions).with_frame(frame);
            query.is_strict = is_strict;
            return frames::respond(pool, query).await.map(uncached).map_err(advise);
        };
        // Before HTTP/1.1, a body of unknown length ends when the connection closes, so an aborted result would look
        // complete. Such a client therefore gets the result only once it is whole, and with its length.
        let is_whole = self.version < Version::HTTP_11;
        let reply = pool.submit(Query::new(sql, permissions, format, is_strict, is_whole).with_frame(frame)).await;
        Ok(uncached(response(reply.map_err(advise)?, format)))
    }

    /// Responds with a complete result that is in memory.
    ///
    /// # Errors
    /// If the format cannot hold a column.
    pub fn answer_with(&self, schema: &SchemaRef, batches: &[RecordBatch]) -> Result<Response, Error> {
        let whole = |format: Format| -> Result<Response, ArrowError> {
            let mut writer = Writer::new(format, schema, Vec::new())?;
            batches.iter().try_for_each(|batch| writer.write(batch))?;
            Ok(([(header::CONTENT_TYPE, format.media_type())], writer.finish()?).into_response())
        };
        let response = self.format().map_or_else(|| frames::whole(schema, batches), whole);
        response.map(uncached).map_err(|why| Error::new(ErrorKind::Sql, format!("the result cannot be written: {why}")))
    }
}

/// Forbids caching, since the same request can give other rows later.
fn uncached(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn response(reply: Reply, format: Format) -> Response {
    let length = reply.begin.length;
    let partial = reply.begin.partial.clone();
    let chunks = stream::unfold(Some(reply), |reply| async {
        let mut reply = reply?;
        match reply.chunks.recv().await {
            Some(chunk) => Some((Ok(Bytes::from(chunk)), Some(reply))),
            None if reply.is_complete.load(Ordering::Acquire) => None,
            None => Some((Err(reply.failure()), None)),
        }
    });
    let mut response =
        ([(header::CONTENT_TYPE, format.media_type())], crate::responses::explained(chunks)).into_response();
    let headers = response.headers_mut();
    headers.extend(length.map(|length| (header::CONTENT_LENGTH, HeaderValue::from(length))));
    if let Some(reason) = partial {
        mark_partial(headers, &reason);
    }
    response
}
