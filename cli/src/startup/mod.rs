//! Sets up the process, and builds its components from the configuration.
pub mod allocator;
pub mod compactor;
pub mod fleet;
pub mod footprint;
pub mod heaps;
pub mod mesh;
mod mesh_kafka;
pub mod port_owner;
pub mod server;
pub mod signals;
pub mod sinks;
