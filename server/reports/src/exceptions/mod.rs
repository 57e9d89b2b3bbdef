//! The exceptions of all services: how often and since when each exception occurs, and whether a user has resolved or
//! ignored it. Such a decision needs the role of an editor.
//!
//! `rows` selects the messages and spans that report exceptions, `found` groups and counts these rows, `environments`
//! chooses those that decide the status, and `marks` stores the decisions.
//!
//! The web UI and alerts both use this module, so they agree on what is new, and on what has
//! *regressed*, that is, occurred again after it was resolved.
mod environments;
mod found;
mod marks;
mod rows;

pub use found::{Exception, MESSAGE_TEXT, Run, add_history, add_oldest, find};
pub use marks::{Decision, Mark, MarkError, add_marks, may_decide, set_mark};
pub use rows::{Source, TRACE_KEYS};

use crate::range::{Micros, Range, within};
use crate::saved::Library;
use metlog_engine::{Error, ErrorKind};
use metlog_incidents::{Trouble, TroubledRows};
use metlog_model::sql::string;
use metlog_model::time::DAY;
use metlog_runtime::boxed;

/// The parameter that stands for a table of the new and regressed exceptions in the time range.
pub const PARAMETER: &str = "new_exceptions";

/// The path of an exception's page, which takes `service` and `id`.
pub const PAGE: &str = "/exceptions/one";

/// How far before a time range all services are searched for earlier occurrences. Most exceptions that are not new
/// have one there, so [`add_oldest`] is needed only for a few.
const HISTORY: Micros = 7 * DAY;
/// Rows that arrive up to this late are a *backlog*, and an alert can still report their exceptions as new. Rows that
/// arrive even later are taken to be an import of old data, and raise no alert.
const BACKLOG_MAX: Micros = DAY;

/// The state of an exception, which tells whether the exception needs attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The exception has occurred again after an editor resolved it.
    Regressed,
    /// The exception first occurred in the time range.
    New,
    /// The exception also occurred before the time range.
    Ongoing,
    /// An editor resolved the exception, and there has been no occurrence since.
    Resolved,
    /// An editor chose to ignore the exception.
    Ignored,
}

impl Status {
    /// Returns the name that SQL and pages use for the status.
    pub const fn name(self) -> &'static str {
        match self {
            Status::Regressed => "regressed",
            Status::New => "new",
            Status::Ongoing => "ongoing",
            Status::Resolved => "resolved",
            Status::Ignored => "ignored",
        }
    }

    /// Returns true for the statuses that raise an alert: new and regressed.
    pub const fn is_news(self) -> bool {
        matches!(self, Status::Regressed | Status::New)
    }
}

impl Exception {
    /// Returns the status in the range in which the exception was found. Call [`add_history`] and [`add_marks`] first.
    pub fn status(&self, range: &Range) -> Status {
        match &self.mark {
            Some(Mark { decision: Decision::Ignored, .. }) => Status::Ignored,
            Some(mark) if self.environments.deciding().last > mark.at => Status::Regressed,
            Some(_) => Status::Resolved,
            None if self.environments.deciding().first >= range.start => Status::New,
            None => Status::Ongoing,
        }
    }

    /// Returns the status for an alert, which must also notice rows that arrive late.
    ///
    /// For example, a host is cut off from 10:00 to 11:00, and has a new exception at 10:05. By its timestamp, the
    /// exception is not new in the range from 10:55 to 11:05. It still counts as new, because its first row arrived in
    /// that range. Likewise, a regression from before `range` counts only if its last rows arrived in `range`.
    ///
    /// Arrivals before `backlogs_since` do not count. With `None`, only timestamps decide.
    fn status_on_arrival(&self, range: &Range, backlogs_since: Option<Micros>) -> Status {
        let Some(since) = backlogs_since else { return self.status(range) };
        let is_in_range = |at: Micros| (range.start.max(since)..range.end).contains(&at);
        let times = self.environments.deciding();
        match self.status(range) {
            Status::Ongoing if is_in_range(times.first_arrival) && times.first >= range.start - BACKLOG_MAX => {
                Status::New
            }
            Status::Regressed if times.last < range.start && !is_in_range(times.last_arrival) => Status::Ongoing,
            status => status,
        }
    }

    /// Returns true if `text` is the exception's ID, one of its names, or an ID that an earlier release gave it.
    pub fn is_called(&self, text: &str) -> bool {
        self.id == text || self.names.contains(text) || self.former_ids.contains_key(text)
    }
}

/// Returns the start of the [`HISTORY`] of a range.
///
/// The time is rounded down to midnight, so that it stays the same while a range such as "the last hour" moves. The
/// engine can then reuse its cached results of the search.
pub fn history_start(range: &Range) -> Micros {
    (range.start - HISTORY).div_euclid(DAY) * DAY
}

/// Returns the new and regressed exceptions of a range. With `backlogs_since`, also covers late rows that arrived in
/// the range and after that time.
///
/// # Errors
/// If rows or marks cannot be read. Without the history and the marks, any exception might look new.
pub async fn news(
    run: Run<'_>,
    library: &Library,
    range: &Range,
    backlogs_since: Option<Micros>,
) -> Result<Vec<Exception>, Error> {
    let start = match backlogs_since {
        Some(_) => found::backlog_start(run, range.start - BACKLOG_MAX..range.start).await?,
        None => range.start,
    };
    let mut all = find(run, &Range { start, ..range.clone() }, None, None).await?;
    add_history(run, &mut all, history_start(range)..start).await?;
    let unreadable = |error: MarkError| Error::new(ErrorKind::Storage, error.to_string());
    add_marks(library, &mut all).await.map_err(unreadable)?;
    let is_news = |exception: &Exception| exception.status_on_arrival(range, backlogs_since).is_news();
    if add_oldest(run, &mut all, history_start(range), &is_news).await? {
        add_marks(library, &mut all).await.map_err(unreadable)?;
    }
    all.retain(is_news);
    Ok(all)
}

/// Reads a service's exceptions in a range with their history, but without marks, to tell which are new. Earlier
/// occurrences are looked for from `start` on first, and only then in all that is stored.
///
/// # Errors
/// Any error that `run` returns.
#[boxed]
pub async fn of_service<'r>(
    run: Run<'r>,
    service: &'r str,
    environment: Option<&'r str>,
    range: &'r Range,
    start: Micros,
) -> Result<Vec<Exception>, Error> {
    let mut all = find(run, range, environment, None).await?;
    all.retain(|exception| exception.service == service);
    add_history(run, &mut all, start..range.start).await?;
    add_oldest(run, &mut all, start, &|exception| exception.status(range) == Status::New).await?;
    Ok(all)
}

/// Returns the new exception that is most frequent among the rows of an incident's `trouble`.
pub(crate) async fn new_in(
    run: Run<'_>,
    trouble: &Trouble,
    time: std::ops::Range<Micros>,
    start: Micros,
) -> Result<Option<Exception>, Error> {
    let range = Range::from_instants(time.start, time.end);
    let mut new = of_service(run, &trouble.service, None, &range, start).await?;
    new.retain(|exception| exception.status(&range) == Status::New);
    if new.is_empty() {
        return Ok(None);
    }

    let condition = |source: Source| {
        let own = match &trouble.rows {
            TroubledRows::TracesOf(requests) => rows::in_traces_of(source, requests, &time),
            TroubledRows::Messages(messages) if source == Source::Messages => messages.clone(),
            TroubledRows::Messages(_) => "false".to_owned(),
        };
        format!("{} and {} and {own}", within(&time), rows::of_service(source, &trouble.service))
    };
    let own = found::find_where(run, &condition).await?;
    // A span's exception may be listed under the ID of the message that reports it more fully.
    let listed = |own: &Exception| {
        let fuller = || new.iter().find(|it| !own.is_logged && it.is_logged && it.covers(own));
        new.iter().find(|it| it.id == own.id).or_else(fuller).cloned()
    };
    Ok(own.iter().find_map(listed))
}

/// Returns the SQL that [`PARAMETER`] stands for. The text columns become the labels of alerts, so their values must
/// not change while an alert fires.
///
/// # Errors
/// Same as [`news`].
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
    Ok(table_with(&news(run, library, range, backlogs_since).await?.iter().map(row).collect::<String>()))
}

/// Returns the SQL for [`PARAMETER`] with these rows, each of which begins with a comma.
pub(crate) fn table_with(rows: &str) -> String {
    // A `values` list cannot be empty, so a dummy row is added and filtered out again.
    format!(
        "(select * from (values ('', '', '', '', 0, ''){rows}) \
         as found (service, exception, status, version, occurrences, id) where occurrences > 0)"
    )
}
