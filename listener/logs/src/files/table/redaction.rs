//! The interface through which a scan applies privacy rules.
use crate::record::Record;
use metlog_model::wire::Message;

/// Which of the parts that privacy rules may change a scan returns.
#[derive(Debug, Clone, Default)]
pub struct WantedParts {
    /// Whether the scan returns the payload.
    pub payload: bool,
    /// The keys of the fields that the scan returns, or `None` for all fields.
    pub keys: Option<Vec<String>>,
}

/// Applies the rules to one record after another. The result is the rewritten message, or `None` if the rules leave the
/// tokens and the wanted parts as they are. An error is the reason why the message is refused.
pub type Redact<'r> = Box<dyn FnMut(&Record) -> Result<Option<Message>, &'static str> + 'r>;

/// Privacy rules.
pub trait Redaction: Send + Sync {
    /// Returns the function that one thread of a scan calls for each record.
    fn start<'r>(&'r self, wanted: &'r WantedParts) -> Redact<'r>;
}
