//! The responder, which answers the probes of other nodes over UDP and TCP, on one port number.
pub mod grpc;
pub mod tcp;
pub mod udp;
