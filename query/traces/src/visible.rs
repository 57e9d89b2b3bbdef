//! Gives a request handler the traces that its caller is allowed to see.
use crate::find::Traces;
use crate::permissions::Permissions;
use crate::trace::SpanSource;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::Response;
use std::sync::Arc;

/// The state of the routers.
pub(crate) type Source = Arc<dyn SpanSource>;

/// The traces that the caller is allowed to see. A request that is not authenticated is refused.
pub(crate) struct Visible(pub(crate) Traces);

impl FromRequestParts<Source> for Visible {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, source: &Source) -> Result<Visible, Response> {
        let permissions = Permissions::from_request_parts(parts, &()).await?;
        Ok(Visible(Traces::complete(Arc::clone(source), permissions)))
    }
}
