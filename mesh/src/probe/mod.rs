//! The kinds of probes that one node sends to another, their outcomes, and the sockets that time them.
pub mod grpc;
pub mod http;
pub mod icmp;
pub mod outcome;
pub mod packet;
pub mod socket;
pub mod tcp;
pub mod tcp_info;
pub mod train;
pub mod udp;
