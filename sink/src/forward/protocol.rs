//! The protocol between hosts and gateways, apart from the encoding of a segment. Fields may be added; any other change
//! needs a new version in the path.
//!
//! A request goes to `<PATH>/<name>/<id>/<action>`, with the host's configured name and its data directory's ID. The
//! response to each is a [`Done`], or `{"error": {"kind": …, "message": …}}`.
use crate::parquet::Stored;
use metlog_store::flush::FlushRequest;
use serde::{Deserialize, Serialize};

/// The start of every path.
pub const PATH: &str = "/api/forward/v1";

/// The body of `claim`, with which a host's data directory asks for the sole use of a name in the warehouse.
#[derive(Debug, Serialize, Deserialize)]
pub struct Claim {
    /// What the host has stored under its name so far.
    pub stored: Stored,
}

/// The body of `withdraw`, with which a host has the announcement of its former name deleted.
#[derive(Debug, Serialize, Deserialize)]
pub struct Withdraw {
    /// A name that the host no longer has.
    pub listener: String,
}

/// The body of `checkpoint`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    /// How far the host had read its logs at the end of the segment that was just stored.
    pub checkpoint: String,
}

impl Checkpoint {
    /// The size limit of this request's body.
    pub const BYTES_MAX: usize = crate::parquet::checkpoint::BYTES_MAX + 64;
}

/// The response to a successful request. `stored` is required, so that a 200 from a server that is not a gateway
/// acknowledges nothing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Done {
    /// The number of messages that this request put into the store.
    pub stored: u64,
    /// In the response to a check: the IDs of the gateway's warehouse. Two gateways have the same warehouse if they
    /// share an ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warehouse: Vec<String>,
    /// In the response to `checkpoints`: the latest checkpoints of the hosts with this name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<String>,
    /// In the response to `report`: the warehouse's request for a flush.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush: Option<FlushRequest>,
}

/// Why a gateway refuses a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The token is missing, expired, or not for this name.
    Token,
    /// The host's data directory does not hold the claim to the name.
    Name,
    /// The segment's name and number are used for other rows.
    Reused,
    /// The request is malformed or cut off.
    Damaged,
    /// The request is too large ever to fit into the gateway's memory.
    TooLarge,
    /// The request does not fit into the gateway's memory at the moment.
    Busy,
    /// The gateway's counts for the segment differ from the host's.
    Undecodable,
    /// The store is unavailable.
    Store,
    /// The gateway lacks the store's permission to claim the name.
    Denied,
    /// The store permanently refuses these rows.
    Unstorable,
    /// No gateway responded, or a gateway of a later release sent an unknown kind.
    #[serde(other)]
    Other,
}
