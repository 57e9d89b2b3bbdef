//! The *mesh*: an agent on each node that measures the network to the other nodes.
//!
//! [`discovery`] finds the [`node`]s, and [`plan`] decides who probes whom. The [`agent`] then sends a [`probe`] of
//! each kind to each peer in every interval, reports the results to a listener, and answers its peers with [`respond`].
//!
//! The main probe is a *train*, a burst of UDP datagrams that the target replies to one by one. The *older system* is a
//! heartbeat service whose agents register in ZooKeeper and answer only gRPC. Both kinds of agents can share a mesh.
pub mod agent;
pub mod discovery;
pub mod node;
pub mod plan;
pub mod probe;
pub mod respond;
