//! The probe that calls `PingNode` over gRPC. Like the agents of the [older system](crate), the probe opens a new
//! connection for each call.
use super::outcome::{Outcome, ProbeResult};
use super::socket::wall_nanos;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

/// The older system's fully qualified service name.
pub(crate) const SERVICE: &str = "message.WorkerService";
/// The path of the service's `PingNode` method.
pub const PATH: &str = "/message.WorkerService/PingNode";

/// The request of `PingNode`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PingMsg {
    /// The address that is being called. Responders ignore this field.
    #[prost(string, tag = "1")]
    pub host_addr: String,
}

/// The response of `PingNode`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PingMsgResp {
    /// True if the node is up. This crate's responder always sets it.
    #[prost(bool, tag = "1")]
    pub is_success: bool,
}

/// Calls `PingNode`, and returns the outcome. `late` is how far the agent is behind its schedule.
pub async fn ping(to: SocketAddr, timeout: Duration, late: Duration) -> ProbeResult {
    let single = ProbeResult::unanswered(wall_nanos(), late);
    let started = Instant::now();
    match tokio::time::timeout(timeout, call(to)).await {
        Ok(Ok(true)) => ProbeResult { outcome: Outcome::Received, rtt: Some(started.elapsed()), ..single },
        Ok(_) => ProbeResult { outcome: Outcome::Refused, ..single },
        Err(_) => single,
    }
}

async fn call(to: SocketAddr) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    let channel = Endpoint::from_shared(format!("http://{to}"))?.connect().await?;
    let mut client = Grpc::new(channel);
    client.ready().await?;
    let request = tonic::Request::new(PingMsg { host_addr: to.to_string() });
    let codec = ProstCodec::<PingMsg, PingMsgResp>::default();
    let response = client.unary(request, PathAndQuery::from_static(PATH), codec).await?;
    Ok(response.into_inner().is_success)
}
