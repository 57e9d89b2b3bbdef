//! The error that made a request fail, as its span records it.
use std::any::{Any, type_name};
use std::fmt::Display;

/// The error behind a response. A layer sees only the response that a handler's error became, so put an `Exception`
/// into the response's extensions. If the status is 500 or more, the span gets the error's type and text.
///
/// ```
/// use axum::{Extension, http::StatusCode, response::IntoResponse};
///
/// fn failed(error: std::io::Error) -> impl IntoResponse {
///     (StatusCode::INTERNAL_SERVER_ERROR, Extension(metlog::tower::Exception::new(&error)))
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Exception {
    pub(super) r#type: &'static str,
    pub(super) message: String,
}

impl Exception {
    /// Keeps the error's text, and the name of its type.
    pub fn new<E: Display + ?Sized>(error: &E) -> Exception {
        Exception { r#type: type_name::<E>(), message: error.to_string() }
    }

    pub(super) fn from_panic(payload: &(dyn Any + Send)) -> Exception {
        let text = payload.downcast_ref::<&str>().copied();
        let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        Exception {
            r#type: "panic",
            message: text.map_or_else(|| "panicked".to_owned(), |text| format!("panicked: {text}")),
        }
    }
}
