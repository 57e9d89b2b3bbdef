//! Finds the address of an HTTP request's client.
use crate::pipeline::Source;
use axum::extract::{ConnectInfo, Request};
use std::net::SocketAddr;

/// The address that the server noted when it accepted the request's connection.
pub(super) fn peer_of(request: &Request) -> Source {
    request.extensions().get::<ConnectInfo<SocketAddr>>().map(|ConnectInfo(address)| *address)
}
