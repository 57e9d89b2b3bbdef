//! The SQL APIs over HTTP and Flight, and the response handling that all query APIs share.
pub mod flight;
pub mod partial;
pub mod responses;
pub mod sql;
