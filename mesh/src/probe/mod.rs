//! The kinds of probes that one node sends to another, their outcomes, and the sockets that time them.
pub mod grpc;
pub mod http;
pub mod icmp;
pub mod outcome;
pub(crate) mod packet;
pub mod socket;
pub mod tcp;
pub(crate) mod tcp_info;
pub mod train;
pub mod udp;
