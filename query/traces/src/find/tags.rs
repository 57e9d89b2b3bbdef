//! Extends a search for tags to spans that were reported as two halves.
//!
//! Jaeger's API joins the halves, and shows the two as one span. A search must then look for a tag on both.
use super::load::IN_HALVES;
use super::sql::{self, literal};
use super::tag_condition::condition;
use super::{Search, SpanScan, Traces};
use crate::error::Error;
use crate::halves::CLIENT;

/// How far apart the halves of a span may start, in nanoseconds.
const HALVES_NANOS: u64 = 3_600 * 1_000_000_000;

/// Returns a condition for the halves in a search's time range. Their column `source`, the format in which a span was
/// received, is [`IN_HALVES`].
pub(super) fn halves(search: &Search) -> String {
    format!("{} and source = '{IN_HALVES}'", sql::near(search.from, search.until))
}

impl Traces {
    /// Returns true if a search's time range contains half spans.
    pub(super) async fn has_halves(&self, search: &Search) -> Result<bool, Error> {
        let probe = SpanScan { columns: Some(vec!["source".to_owned()]), conditions: vec![halves(search)], limit: 1 };
        Ok(self.scan(probe).await?.rows() > 0)
    }
}

/// Extends a search so that a tag also matches on the other half of a span. This costs a second scan, so use it only
/// for ranges that have halves.
pub(super) fn across_halves(search: Search) -> Search {
    let is_half = format!("source = '{IN_HALVES}'");
    let around = sql::near(search.from.saturating_sub(HALVES_NANOS), search.until.saturating_add(HALVES_NANOS));
    let on_either_half = |(key, value): &(String, String)| {
        let own = condition(key, value);
        // A joined span has an error if either half has one. So `error=false` must not match a failed half just because
        // the other half succeeded.
        if key == "error" && value == "false" {
            return own;
        }
        // The tag `CLIENT` is added when the halves are joined. Its value is the service of the client's half.
        let client = format!("(kind = 'client' and service = {})", literal(value));
        let other = if key == CLIENT { format!("({client} or {own})") } else { own.clone() };
        format!(
            "({own} or ({is_half} and concat(trace_id, span_id) in \
             (select concat(trace_id, span_id) from spans where {around} and {is_half} and {other})))"
        )
    };
    let more = search.tags.iter().map(on_either_half).chain(search.more.iter().cloned()).collect();
    Search { tags: Vec::new(), more, ..search }
}
