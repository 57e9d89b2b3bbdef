//! Middleware for axum, hyper, tonic and other `tower` HTTP services (cargo feature `tower`).
//!
//! [`Layer`] times, counts and traces a server's requests. [`ClientLayer`] traces outgoing requests and propagates
//! their context. For clients that take no layers, use [`inject`].
//!
//! A server sends these statsd metrics:
//!
//! - `http.request` times each request until the response's body has ended.
//! - `http.response.get.200` and similar names count responses by method and status. A method that HTTP does not define
//!   is `other`. A response that was not sent to its end counts as 499, and a service that failed or panicked before
//!   responding as 500.
//! - `http.grpc.0` and similar names count gRPC calls by their status.
//! - `<logger>.http.…` are copies of these metrics for the one service. They are not sent if the layer or the client
//!   has a prefix of its own.
//!
//! A server's span is filled in as follows:
//!
//! - The name is `GET /users/{id}` if the route's template is known, and otherwise `GET`. A gRPC call is named
//!   `pkg.Service/Method`.
//! - The attributes are `http.request.method`, `http.route`, `url.path`, `http.response.status_code` and
//!   `user_agent.original`. A gRPC call also has `rpc.system`, `rpc.service`, `rpc.method` and `rpc.grpc.status_code`.
//! - The span is an error if the status is 500 or more, if the service or the body fails or panics, or if the gRPC
//!   status is the server's fault. A response can describe its error with an [`Exception`].
//!
//! A request ends with its response body, trailers included, or when the client disconnects. The service and the body
//! run inside the span, so messages carry the span's IDs and new spans are its children. For a request that is not
//! sampled, no name or attributes are built. They also run in a scope that starts empty, so a field that
//! [`bind`](crate::bind) adds stays with its request.
//!
//! ```
//! use axum::{Router, extract::MatchedPath, routing::get};
//!
//! let layer = metlog::tower::Layer::new()
//!     .route(|request| request.extensions.get::<MatchedPath>().map(|path| path.as_str().into()));
//! let app: Router = Router::new().route("/users/{id}", get(|| async { "ann" })).layer(layer);
//! ```
mod body;
mod client;
mod exception;
mod exchange;
mod headers;
mod server;
mod service;

pub use body::Body;
pub use client::{ClientLayer, ClientService};
pub use exception::Exception;
pub use exchange::ResponseFuture;
pub use headers::{inject, inject_formats};
pub use server::{Head, Layer, Service};

#[cfg(test)]
mod tests;
