//! A result that may lack stored rows, in a form that cannot be used without deciding what that means.
use crate::error::{Error, ErrorKind};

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
