//! What the listener's rules decide about a span, for the formats whose spans can be edited.
use metlog_model::span::proto::TracesData;

/// What becomes of a span.
#[derive(Debug, Default)]
pub enum Fate {
    /// The span stays unchanged.
    #[default]
    Keep,
    /// The span is removed.
    Drop,
    /// The span is replaced. The data holds exactly one span, with its resource and scope.
    Replace(TracesData),
}

/// A callback that decides the fate of a datagram's next span, given the span's ID.
pub type Judge<'j> = &'j mut dyn FnMut(&[u8]) -> Fate;
