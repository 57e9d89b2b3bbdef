//! The exceptions of all services: how often and since when each occurs, and what editors have decided about it.
//!
//! `found` reads them from the messages and spans that `rows` selects, and `marks` keeps the decisions. The web UI and
//! alerts both use this, so they agree on what is new or regressed.
mod found;
mod marks;
mod rows;

pub use found::{Exception, MESSAGE_TEXT, OF_SPAN, Run, add_history, find};
pub use marks::{Decision, Mark, MarkError, add_marks, may_decide, set_mark};
pub use rows::{Source, TRACE_KEYS, has_id, occurrences};

use crate::range::{Micros, Range};
use crate::saved::Library;
use metlog_engine::{Error, ErrorKind};
use metlog_model::sql::string;
use metlog_model::time::DAY;

/// The parameter that stands for a table of the new and regressed exceptions in the time range.
pub const PARAMETER: &str = "new_exceptions";

/// The path of an exception's page, which takes `service` and `id`.
pub const PAGE: &str = "/exceptions/one";

const HISTORY: Micros = 7 * DAY;
/// Rows that arrive up to this late are a backlog, whose exceptions nobody has heard of. Older ones are an import.
const BACKLOG_MAX: Micros = DAY;

/// What an exception needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// It has occurred since it was resolved.
    Regressed,
    /// It first occurred in the time range.
    New,
    /// It also occurred before.
    Ongoing,
    /// It has not occurred since an editor resolved it.
    Resolved,
    /// An editor does not want to hear of it.
    Ignored,
}

impl Status {
    /// Its name in SQL and on pages.
    pub const fn name(self) -> &'static str {
        match self {
            Status::Regressed => "regressed",
            Status::New => "new",
            Status::Ongoing => "ongoing",
            Status::Resolved => "resolved",
            Status::Ignored => "ignored",
        }
    }

    /// True if nobody has had the chance to know of it.
    pub const fn is_news(self) -> bool {
        matches!(self, Status::Regressed | Status::New)
    }
}

impl Exception {
    /// Its status in the range that it was found in, once it has its history and its mark.
    pub fn status(&self, range: &Range) -> Status {
        match &self.mark {
            Some(Mark { decision: Decision::Ignored, .. }) => Status::Ignored,
            Some(mark) if self.last > mark.at => Status::Regressed,
            Some(_) => Status::Resolved,
            None if self.first >= range.start => Status::New,
            None => Status::Ongoing,
        }
    }

    /// Its status for an alert, which also goes by the rows that have arrived late since a time.
    fn status_on_arrival(&self, range: &Range, backlogs_since: Option<Micros>) -> Status {
        let Some(since) = backlogs_since else { return self.status(range) };
        let is_in_range = |at: Micros| (range.start.max(since)..range.end).contains(&at);
        match self.status(range) {
            Status::Ongoing if is_in_range(self.first_arrival) && self.first >= range.start - BACKLOG_MAX => {
                Status::New
            }
            Status::Regressed if self.last < range.start && !is_in_range(self.last_arrival) => Status::Ongoing,
            status => status,
        }
    }

    /// True if this is its ID, or one of its names or former IDs.
    pub fn is_called(&self, text: &str) -> bool {
        self.id == text || self.names.contains(text) || self.former_ids.contains_key(text)
    }
}

/// How far back first occurrences are searched. It is a midnight, so that cached aggregates serve a range that moves.
pub fn history_start(range: &Range) -> Micros {
    (range.start - HISTORY).div_euclid(DAY) * DAY
}

/// The new and regressed exceptions of a range, and of a backlog that arrived in it and after `backlogs_since`.
///
/// # Errors
/// If rows or marks cannot be read: without them, any exception might be new.
pub(crate) async fn news(
    run: Run<'_>,
    library: &Library,
    range: &Range,
    backlogs_since: Option<Micros>,
) -> Result<Vec<Exception>, Error> {
    let start = match backlogs_since {
        Some(_) => found::backlog_start(run, range.start - BACKLOG_MAX..range.start).await?,
        None => range.start,
    };
    let mut all = find(run, &Range { start, ..range.clone() }, None).await?;
    add_history(run, &mut all, history_start(range)..start).await?;
    add_marks(library, &mut all).await.map_err(|error| Error::new(ErrorKind::Storage, error.to_string()))?;
    all.retain(|exception| exception.status_on_arrival(range, backlogs_since).is_news());
    Ok(all)
}

/// The SQL that [`PARAMETER`] stands for. Its texts label alerts, so they must not change while one fires.
///
/// # Errors
/// Those of [`news`].
pub(crate) async fn table(
    run: Run<'_>,
    library: &Library,
    range: &Range,
    backlogs_since: Option<Micros>,
) -> Result<String, Error> {
    let row = |exception: &Exception| {
        let status = exception.status_on_arrival(range, backlogs_since).name();
        let texts = [&*exception.service, &exception.first_name, status, &exception.version].map(string);
        format!(", ({}, {}, {})", texts.join(", "), exception.count, string(&exception.id))
    };
    // A list of values cannot be empty.
    Ok(format!(
        "(select * from (values ('', '', '', '', 0, ''){}) \
         as found (service, exception, status, version, occurrences, id) where occurrences > 0)",
        news(run, library, range, backlogs_since).await?.iter().map(row).collect::<String>()
    ))
}
