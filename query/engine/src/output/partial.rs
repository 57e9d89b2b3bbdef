//! Wraps a result that may be *partial*: it may lack rows, because some of the stored data was unreadable. A caller
//! cannot get the value without deciding what to do in that case.
use super::escape;
use crate::error::{Error, ErrorKind};
use arrow::array::RecordBatch;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use std::cell::OnceCell;

/// The key under which a schema's metadata holds the reason why a result is partial.
const REASON: &str = "metlog.partial";

tokio::task_local! {
    /// Exists only within [`MaybePartial::allowing`], where it records the first reason why a result was partial.
    static ALLOWED: OnceCell<String>;
}

/// Returns true if the current task runs within [`MaybePartial::allowing`].
pub fn is_partial_allowed() -> bool {
    ALLOWED.try_with(|_| ()).is_ok()
}

/// A result and, if it is partial, the reason.
///
/// To get the value, either reject a partial result ([`MaybePartial::complete`]) or pass the reason on to the user
/// ([`MaybePartial::report`]). Only complete results may be cached.
#[derive(Debug)]
#[must_use]
pub struct MaybePartial<T> {
    value: T,
    reason: Option<String>,
}

impl<T> MaybePartial<T> {
    /// Wraps a value. `reason` says why the value is partial, and is `None` if it is complete.
    pub fn new(value: T, reason: Option<String>) -> MaybePartial<T> {
        MaybePartial { value, reason }
    }

    /// Returns the value if it is complete.
    ///
    /// # Errors
    /// [`ErrorKind::Storage`] with the reason, if the value is partial.
    pub fn complete(self) -> Result<T, Error> {
        self.reason.map_or(Ok(self.value), |reason| Err(Error::new(ErrorKind::Storage, reason)))
    }

    /// Runs `work` for a user who accepts partial results.
    ///
    /// The outcome is partial if `work` took any partial result with [`MaybePartial::complete_unless_allowed`]. In
    /// tasks that `work` spawns, a partial result is still an error.
    pub async fn allowing(work: impl Future<Output = T>) -> MaybePartial<T> {
        let noted = async {
            let value = work.await;
            MaybePartial { value, reason: ALLOWED.with(|first| first.get().cloned()) }
        };
        ALLOWED.scope(OnceCell::new(), noted).await
    }

    /// Like [`MaybePartial::complete`], but within [`MaybePartial::allowing`], records the reason and returns the
    /// value.
    ///
    /// # Errors
    /// [`ErrorKind::Storage`] with the reason, if the value is partial and that is not allowed.
    pub fn complete_unless_allowed(self) -> Result<T, Error> {
        if !is_partial_allowed() {
            return self.complete();
        }
        Ok(self.report(|reason| ALLOWED.with(|first| _ = first.set(reason.to_owned()))))
    }

    /// Returns the reason why the value is partial, or `None` if it is complete.
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// Returns the value. If the value is partial, `tell_reader` is first called with the reason.
    pub fn report(self, tell_reader: impl FnOnce(&str)) -> T {
        if let Some(reason) = &self.reason {
            tell_reader(reason);
        }
        self.value
    }

    /// Converts the value and keeps the reason. `convert` also gets the reason.
    pub fn map<U>(self, convert: impl FnOnce(T, Option<&str>) -> U) -> MaybePartial<U> {
        MaybePartial { value: convert(self.value, self.reason.as_deref()), reason: self.reason }
    }
}

impl MaybePartial<RecordBatch> {
    /// Returns the rows with the reason in their schema's metadata. This is for code that can return only a batch, such
    /// as an [`crate::Evaluator`].
    pub fn into_marked(mut self) -> RecordBatch {
        if let Some(reason) = self.reason {
            self.value.schema_metadata_mut().insert(REASON.to_owned(), reason);
        }
        self.value
    }

    /// The reverse of [`MaybePartial::into_marked`].
    pub fn from_marked(mut rows: RecordBatch) -> MaybePartial<RecordBatch> {
        let reason = rows.schema_metadata_mut().remove(REASON);
        MaybePartial { value: rows, reason }
    }
}

/// The header with a human-readable reason why a result is partial.
pub const PARTIAL: HeaderName = HeaderName::from_static("metlog-partial");

/// Adds the header that says why the response is partial, and forbids caching the response.
pub fn mark_partial(headers: &mut HeaderMap, reason: &str) {
    let reason = HeaderValue::from_str(&escape(reason).replace(|c: char| !c.is_ascii(), "?"));
    headers.insert(PARTIAL, reason.unwrap_or(HeaderValue::from_static("the store could not be read")));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
}

impl<T: IntoResponse> IntoResponse for MaybePartial<T> {
    fn into_response(self) -> Response {
        let mut headers = HeaderMap::new();
        let body = self.report(|reason| mark_partial(&mut headers, reason));
        (headers, body).into_response()
    }
}
