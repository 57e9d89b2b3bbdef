//! What hosts and gateways agree on, apart from the bytes of a segment. Fields may be added; any other change needs a
//! new version in the path.
//!
//! A request goes to `<PATH>/<name>/<id>/<action>`, with the host's configured name and its data directory's ID. The
//! response to each is a [`Done`], or `{"error": {"kind": …, "message": …}}`.
use crate::parquet::Stored;
use serde::{Deserialize, Serialize};

/// The start of every path.
pub const PATH: &str = "/api/forward/v1";

/// The body of `claim`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Claim {
    /// What the host has stored under its name so far.
    pub stored: Stored,
}

/// The body of `withdraw`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Withdraw {
    /// A name that the host no longer has.
    pub listener: String,
}

/// The body of `checkpoint`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    /// How far the host had read its logs in the segment that it has just had stored.
    pub checkpoint: String,
}

impl Checkpoint {
    /// The most that a body can have.
    pub const BYTES_MAX: usize = crate::parquet::checkpoint::BYTES_MAX + 64;
}

/// The response to a request that has succeeded. `stored` is required, so that a 200 from anything but a gateway
/// acknowledges nothing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Done {
    /// The messages that this request put into the store.
    pub stored: u64,
    /// In the response to a check, the IDs of the gateway's warehouse. Two gateways have the same one if they share an ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warehouse: Vec<String>,
    /// In the response to `checkpoints`, those that hosts with this name have stored last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<String>,
}

/// Why a gateway refuses a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The token is missing, expired, or not for this name.
    Token,
    /// The host's data directory does not have the claim to the name.
    Name,
    /// The segment's name and number are used for other rows.
    Reused,
    /// The request is malformed or cut off.
    Damaged,
    /// It would not fit into the gateway's memory at any time.
    TooLarge,
    /// The request does not fit into the gateway's memory at the moment.
    Busy,
    /// The gateway finds other counts in the segment than the host did.
    Undecodable,
    /// The store is unavailable.
    Store,
    /// The store will never take these rows.
    Unstorable,
    /// No gateway responded, or one of a later release.
    #[serde(other)]
    Other,
}
