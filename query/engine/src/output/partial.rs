//! A result that may lack stored rows, in a form that cannot be used without deciding what that means.
use crate::error::{Error, ErrorKind};
use arrow::array::RecordBatch;
use std::cell::OnceCell;

/// The key in a schema's metadata for the reason.
const REASON: &str = "metlog.partial";

tokio::task_local! {
    /// Set within [`MaybePartial::allowing`], and then holds the first reason.
    static ALLOWED: OnceCell<String>;
}

/// True within [`MaybePartial::allowing`].
pub fn is_partial_allowed() -> bool {
    ALLOWED.try_with(|_| ()).is_ok()
}

/// A result, and why part of the store is missing from it, if any is.
///
/// To get the value, either reject a partial result ([`MaybePartial::complete`]) or pass the reason on to the reader
/// ([`MaybePartial::report`]). Only complete results may be cached.
#[derive(Debug)]
#[must_use]
pub struct MaybePartial<T> {
    value: T,
    reason: Option<String>,
}

impl<T> MaybePartial<T> {
    /// A value, and why it is partial.
    pub fn new(value: T, reason: Option<String>) -> MaybePartial<T> {
        MaybePartial { value, reason }
    }

    /// The value, if nothing is missing from it.
    ///
    /// # Errors
    /// [`ErrorKind::Storage`], with the reason.
    pub fn complete(self) -> Result<T, Error> {
        self.reason.map_or(Ok(self.value), |reason| Err(Error::new(ErrorKind::Storage, reason)))
    }

    /// Runs work for a reader who has asked for partial results. Its outcome is partial if any result was that it took
    /// with [`MaybePartial::complete_unless_allowed`]. Tasks that it spawns stay strict.
    pub async fn allowing(work: impl Future<Output = T>) -> MaybePartial<T> {
        let noted = async {
            let value = work.await;
            MaybePartial { value, reason: ALLOWED.with(|first| first.get().cloned()) }
        };
        ALLOWED.scope(OnceCell::new(), noted).await
    }

    /// Like [`MaybePartial::complete`], except within [`MaybePartial::allowing`].
    ///
    /// # Errors
    /// [`ErrorKind::Storage`], with the reason.
    pub fn complete_unless_allowed(self) -> Result<T, Error> {
        if !is_partial_allowed() {
            return self.complete();
        }
        Ok(self.report(|reason| ALLOWED.with(|first| _ = first.set(reason.to_owned()))))
    }

    /// Why it is partial.
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// The value. If it is partial, `tell_reader` first gets the reason.
    pub fn report(self, tell_reader: impl FnOnce(&str)) -> T {
        if let Some(reason) = &self.reason {
            tell_reader(reason);
        }
        self.value
    }

    /// Converts the value, which stays as partial as it was. `convert` also gets the reason.
    pub fn map<U>(self, convert: impl FnOnce(T, Option<&str>) -> U) -> MaybePartial<U> {
        MaybePartial { value: convert(self.value, self.reason.as_deref()), reason: self.reason }
    }
}

impl MaybePartial<RecordBatch> {
    /// The rows with the reason in their schema. That is how an [`crate::Evaluator`] returns a partial result.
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
