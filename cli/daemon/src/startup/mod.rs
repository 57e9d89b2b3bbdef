//! Sets up the process, and builds a listener's components from the configuration.
pub mod allocator;
pub(crate) mod carbon;
mod disk;
pub mod fleet;
pub mod footprint;
pub mod heaps;
pub mod merging;
pub mod mesh;
mod mesh_kafka;
pub mod path_tags;
pub mod port_owner;
pub mod ports;
pub mod private;
pub mod ready;
pub mod reload;
pub mod signals;
pub mod sinks;
mod warehouse;
