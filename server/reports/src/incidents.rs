//! Incidents for reports and alerts: a reader's way to them, the table `:incidents`, and the rule that tells of them.
use crate::exceptions::{self, Run};
use crate::range::{Micros, Range, timestamp};
use arrow::array::RecordBatch;
use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use metlog_engine::{Error, ErrorKind, Permissions};
use metlog_incidents::{Incident, NewException, Report, Warehouse};
use metlog_model::sql::string;
use metlog_model::time::MINUTE;

/// The parameter that stands for a table of the incidents in the time range.
pub const PARAMETER: &str = "incidents";
/// The name of the rule that `alert.incidents` turns on.
pub const RULE: &str = "metlog-incidents";
/// The query of that rule. Its texts label alerts, so it leaves out those that change during an incident.
pub const RULE_SQL: &str = "select cause, environment, affected\nfrom :incidents\nwhere state != 'recovered'";

/// The warehouse as one user sees it.
pub struct Reader<'r> {
    /// Runs SQL with the user's permissions.
    pub run: Run<'r>,
    /// Those permissions.
    pub user: &'r Permissions,
    /// Tells whether any result so far lacked rows.
    pub is_partial: &'r (dyn Fn() -> bool + Sync),
}

fn from_engine(error: Error) -> metlog_incidents::Error {
    let is_temporary = matches!(error.kind, ErrorKind::Timeout | ErrorKind::Storage | ErrorKind::Limit);
    metlog_incidents::Error { message: error.message, is_temporary }
}

impl Warehouse for Reader<'_> {
    fn query(&self, sql: String) -> BoxFuture<'_, Result<Vec<RecordBatch>, metlog_incidents::Error>> {
        (self.run)(sql).map_err(from_engine).boxed()
    }

    fn is_partial(&self) -> bool {
        (self.is_partial)()
    }

    fn may_see(&self, service: &str) -> bool {
        self.user.sees_logger(service)
    }

    fn new_exception(
        &self,
        service: String,
        time: std::ops::Range<Micros>,
        start: Micros,
    ) -> BoxFuture<'_, Result<Option<NewException>, metlog_incidents::Error>> {
        Box::pin(async move {
            let range = Range { from: String::new(), to: String::new(), start: time.start, end: time.end };
            let mut all = exceptions::find(self.run, &range, None).await.map_err(from_engine)?;
            all.retain(|exception| exception.service == service);
            exceptions::add_history(self.run, &mut all, start..time.start).await.map_err(from_engine)?;
            let new = all.into_iter().find(|exception| exception.first >= time.start);
            Ok(new.map(|exception| NewException { id: exception.id, name: exception.name }))
        })
    }
}

impl Reader<'_> {
    /// The incidents that last at the end of a range, or ended in it.
    ///
    /// # Errors
    /// If figures or traces cannot be read: without traces, one fault would be told as several.
    pub async fn incidents(&self, range: &Range) -> Result<Vec<Incident>, Error> {
        let now = chrono::Utc::now().timestamp_micros();
        // A range that ended a moment ago means the present, whose queries are cached.
        let now = if (now - MINUTE..now).contains(&range.end) { range.end } else { now };
        let report = Report::read(self, range.start..range.end, now).await;
        let incidents = report.and_then(|report| report.trace_error.map_or(Ok(report.incidents), Err));
        incidents.map_err(|error| {
            Error::new(if error.is_temporary { ErrorKind::Storage } else { ErrorKind::Request }, error.message)
        })
    }
}

/// The SQL that [`PARAMETER`] stands for.
pub(crate) fn table(incidents: &[Incident]) -> String {
    let row = |incident: &Incident| {
        let texts = [&*incident.cause, &incident.environment, incident.state(), &incident.text()].map(string);
        let until = incident.until.map_or_else(|| "null".to_owned(), timestamp);
        format!(", ({}, {}, {until}, {})", texts.join(", "), timestamp(incident.since), incident.members.len())
    };
    // A list of values cannot be empty.
    let never = timestamp(0);
    format!(
        "(select * from (values ('', '', '', '', {never}, {never}, 0){}) \
         as found (cause, environment, state, sentence, since, until, affected) where affected > 0)",
        incidents.iter().map(row).collect::<String>()
    )
}
