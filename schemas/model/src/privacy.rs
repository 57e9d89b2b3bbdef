//! The interface between formats and privacy rules: a format passes in its messages and tags, and writes out what
//! remains.
use crate::wire::Message;

/// The refusal reason for a message that a rule drops.
pub const DROPPED: &str = "privacy";
/// The refusal reason for a message that may hide data covered by a rule where no rule can inspect it.
pub const UNREADABLE: &str = "privacy_unreadable";
/// A covered value with fewer bytes may be in another text by chance, so finding it there does not prove a copy.
pub const DISTINCT_BYTES_MIN: usize = 6;

/// Rules that strip from a message whatever must not reach disk.
pub trait Redactor {
    /// Rewrites a message.
    ///
    /// # Errors
    /// Why the whole message must be refused: [`DROPPED`] or [`UNREADABLE`].
    fn message(&self, message: &mut Message) -> Result<(), &'static str>;

    /// Rewrites the tags of a value that is not a message.
    fn tags(&self, tags: &mut Vec<(String, String)>);

    /// True if [`Redactor::tags`] would rewrite a tag with this key.
    fn covers_tag(&self, key: &str) -> bool;

    /// True if [`Redactor::message`] goes by type and logger, changes only tokens, payload and fields, and leaves a message
    /// alone if it does so with each of its parts. Fields that messages share can then be judged once.
    fn is_by_field(&self) -> bool {
        false
    }
}

/// A datagram after redaction.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Redacted {
    /// The datagram to journal, if anything remains.
    pub datagram: Option<Vec<u8>>,
    /// Data to journal in a different format than it arrived in, with that format's code.
    pub moved: Vec<(u8, Vec<u8>)>,
    /// What was refused: reason and number of messages.
    pub rejected: Vec<(&'static str, u64)>,
}

impl Redacted {
    /// Nothing is left, for this reason.
    #[doc(hidden)]
    pub fn refused(reason: &'static str) -> Redacted {
        Redacted { rejected: vec![(reason, 1)], ..Redacted::default() }
    }
}
