//! The interface between input formats and privacy rules. Privacy rules mask or remove sensitive data before the input
//! is written to the journal. A format passes its messages and tags to a `Redactor`, and encodes what remains.
use crate::wire::Message;

/// The refusal reason for a message that a rule drops.
pub const DROPPED: &str = "privacy";
/// The refusal reason for a message that the rules cannot fully inspect, and that may therefore hide sensitive data.
pub const UNREADABLE: &str = "privacy_unreadable";
/// The minimum length at which a redacted value is also searched for in other text. A shorter value may occur there by
/// chance, so a match would not prove that the text has a copy.
pub const DISTINCT_BYTES_MIN: usize = 6;

/// Rules that strip from a message whatever must not reach disk.
pub trait Redactor {
    /// Rewrites a message.
    ///
    /// # Errors
    /// Why the whole message must be refused: [`DROPPED`] or [`UNREADABLE`].
    fn message(&self, message: &mut Message) -> Result<(), &'static str>;

    /// Rewrites a message that only stands in for a span or an OTLP log record. `stored_type` is the type that the row
    /// will have. The message's own type may differ from it: that of an OTLP span is its name.
    ///
    /// # Errors
    /// Same as [`Redactor::message`].
    fn stand_in(&self, message: &mut Message, _stored_type: &str) -> Result<(), &'static str> {
        self.message(message)
    }

    /// Rewrites the tags of a value that is not a message.
    fn tags(&self, tags: &mut Vec<(String, String)>);

    /// True if a rule names a tag with this very key. A format that must refuse a value in order to hide a tag does so
    /// only for these keys, although [`Redactor::tags`] may rewrite more.
    fn covers_tag(&self, key: &str) -> bool;

    /// Is told of a series' label that stays as it is, because [`Redactor::covers_tag`] is false for its key.
    fn note_label(&self, _key: &str, _value: &str) {}

    /// True if the rules treat each field independently. That holds if [`Redactor::message`] selects messages only by
    /// type and logger, changes only tokens, payload and fields, and leaves a message unchanged whenever it would leave
    /// each part unchanged. Fields that many messages share then need to be checked only once.
    fn is_by_field(&self) -> bool {
        false
    }

    /// True if these shared fields are an exception to [`Redactor::is_by_field`], because they can make a rule apply to
    /// the rest of a message.
    fn selects_by(&self, _fields: &[(String, String)]) -> bool {
        false
    }
}

/// A datagram after redaction.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Redacted {
    /// The datagram to journal, if anything remains.
    pub datagram: Option<Vec<u8>>,
    /// Datagrams that redaction converted to another format, each with that format's journal record code.
    pub moved: Vec<(u8, Vec<u8>)>,
    /// Each refusal reason, with the number of messages refused for that reason.
    pub rejected: Vec<(&'static str, u64)>,
}

impl Redacted {
    /// The result for a datagram that is refused as a whole.
    pub fn refused(reason: &'static str) -> Redacted {
        Redacted { rejected: vec![(reason, 1)], ..Redacted::default() }
    }
}
