//! The interface between input formats and privacy rules. Privacy rules mask or remove sensitive data before the input
//! is written to the journal. A format passes its messages and tags to a `Redactor`, and encodes what remains.
//!
//! Rules change few rows, and rewriting a row is expensive. So a format first shows the borrowed parts of a row to the
//! methods `may_…`, and copies the row if all of them return false.
use crate::wire::Message;

/// The refusal reason for a message that a rule drops.
pub const DROPPED: &str = "privacy";
/// The refusal reason for a message that the rules cannot fully inspect, and that may therefore hide sensitive data.
pub const UNREADABLE: &str = "privacy_unreadable";
/// The key under which rules see a text that has no key, such as a span's name. No field rule covers this key.
pub const TEXT_KEY: &str = "\0";

/// What rules need to know about a series, besides its tags.
#[derive(Debug, Clone, Copy, Default)]
pub struct SeriesInfo<'s> {
    /// The metric's name.
    pub name: &'s str,
    /// The service that the format names outside of the tags, such as that of an OTLP resource.
    pub service: Option<&'s str>,
    /// True if the values of two series may be added up, as those of statsd's counters may. Other series must stay
    /// apart when rules make their tags equal, and get a further tag for that.
    pub is_additive: bool,
}

/// A value that a rule has found in a row, and whose copies the rule covers too.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Found {
    /// The rule's index in its [`Redactor`].
    pub rule: usize,
    /// The value as it was sent.
    pub value: String,
}

/// Rules that strip from a message whatever must not reach disk.
pub trait Redactor {
    /// Rewrites a message.
    ///
    /// # Errors
    /// Why the whole message must be refused: [`DROPPED`] or [`UNREADABLE`].
    fn message(&self, message: &mut Message) -> Result<(), &'static str>;

    /// Rewrites a message that only stands in for a span or an OTLP log record. `stored_type` is the type that the row
    /// will have. The message's own type may differ from it: that of an OTLP span is its name.
    /// Returns the values to pass to [`Redactor::copies`].
    ///
    /// # Errors
    /// Same as [`Redactor::message`].
    fn stand_in(&self, message: &mut Message, _stored_type: &str) -> Result<Vec<Found>, &'static str> {
        self.message(message).map(|()| Vec::new())
    }

    /// Rewrites the copies of values in fields that several rows share, such as the attributes of a resource. The rules
    /// must have been applied to these fields already. No field is added or removed.
    ///
    /// # Errors
    /// [`UNREADABLE`].
    fn copies(&self, _found: &[Found], _shared: &mut Vec<(String, String)>) -> Result<(), &'static str> {
        Ok(())
    }

    /// Rewrites the tags of a series. The remaining tags keep their order, and a new tag comes last.
    fn tags(&self, series: SeriesInfo<'_>, tags: &mut Vec<(String, String)>);

    /// False if no rule drops a message because of this type and logger.
    fn may_drop(&self, _type: &str, _logger: &str) -> bool {
        true
    }

    /// False if this field or tag gives no rule a reason to change or drop its row. A payload has the key [`TEXT_KEY`].
    fn may_change_field(&self, _key: &str, _value: &str) -> bool {
        true
    }

    /// False if this token gives no rule a reason to change its message.
    fn may_change_token(&self, _token: &str) -> bool {
        true
    }

    /// Returns the result of `check`, which says whether rules may change the tags that the format with this `code` has
    /// encoded in these bytes. A series repeats its tags with each value, so the result may come from a cache.
    fn may_change_series(&self, _code: u8, _encoded: &[u8], check: &mut dyn FnMut() -> bool) -> bool {
        check()
    }
}

/// False if the rules leave the message with these parts as it is.
#[inline]
pub fn may_change_message<'t, 'f>(
    rules: &dyn Redactor,
    [r#type, logger, payload]: [&str; 3],
    mut tokens: impl Iterator<Item = &'t str>,
    mut fields: impl Iterator<Item = (&'f str, &'f str)>,
) -> bool {
    rules.may_drop(r#type, logger)
        || fields.any(|(key, value)| rules.may_change_field(key, value))
        || rules.may_change_field(TEXT_KEY, payload)
        || tokens.any(|token| rules.may_change_token(token))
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
