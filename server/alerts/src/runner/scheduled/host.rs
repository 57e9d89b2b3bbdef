//! Runs a scheduled report's query in the server's workers, and sends the result to the server's receivers.
use super::Scheduler;
use super::failure::{Failure, Remedy};
use super::job::Job;
use super::pass::{Host, Sending};
use crate::receiver::result::{Attachment, Notice};
use crate::receiver::{DEFAULT_RECEIVER, Outcome, Receiver, ReceiverError, ReceiverKind};
use crate::runner::Alerts;
use futures::future::BoxFuture;
use metlog_engine::{Batches, Query};
use metlog_kept::{Expired, Period, table_name};
use metlog_model::table::Table;
use metlog_reports::catalog::ReportCatalog;
use metlog_reports::distinct::distinct;
use metlog_reports::number::iso;
use metlog_reports::range::{Micros, Range, timestamp};
use metlog_reports::report::schedule::Sources;
use metlog_reports::{spreadsheet, tables};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// A mail has a link in place of a larger file.
const ATTACHMENT_BYTES_MAX: usize = 10 << 20;
/// A mail server that refuses a mail with a larger file may only object to its size, so it is offered the link.
const ATTACHMENT_BYTES_SAFE: usize = 1 << 20;
/// The tables that PromQL reads.
const PROMQL_TABLES: [&str; 2] = ["metrics", "samples"];
/// The characters that are percent-encoded in a link.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');

/// A running server.
#[derive(Clone, Copy)]
pub(super) struct Server<'s> {
    pub alerts: &'s Alerts,
    pub scheduler: &'s Scheduler,
}

impl Host for Server<'_> {
    fn now(&self) -> Micros {
        crate::runner::now()
    }

    fn receivers(&self, job: &Job) -> Vec<String> {
        // Unlike an alert, a result does not go to the default in place of an unknown receiver: it may be confidential.
        let default = self.alerts.route(&[]);
        let meant = |name: &String| match name.as_str() {
            DEFAULT_RECEIVER => default.names().map(str::to_owned).collect(),
            _ => vec![name.clone()],
        };
        distinct(job.schedule.receivers.iter().flat_map(meant))
    }

    fn has_receiver(&self, name: &str) -> bool {
        self.alerts.receiver(name).is_some()
    }

    fn rows<'a>(&'a self, job: &'a Job, period: Period) -> BoxFuture<'a, Result<Batches, Failure>> {
        Box::pin(self.query(job, period))
    }

    fn send<'a>(&'a self, receiver: &'a str, result: Sending<'a>) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.deliver(receiver, result))
    }
}

impl Server<'_> {
    async fn query(&self, job: &Job, period: Period) -> Result<Batches, Failure> {
        let Server { alerts, scheduler } = *self;
        let mistake = |why: &dyn std::fmt::Display| Failure::new(Remedy::Person, why);
        self.check_sources(job, period).await?;
        if let Some(peers) = scheduler.pool.peers()
            && peers.stored_until().await.is_some_and(|until| until < period.end)
        {
            return Err(Failure::new(Remedy::Time, "a listener has yet to store rows of this time"));
        }

        let range = Range::from_instants(period.start, period.end);
        let prepared = job.report.with_values(&[]).map_err(|error| mistake(&error))?;
        let prepared = prepared.prepare(&range, job.schedule.calendar, self.now());
        let query = prepared.query(Query::batches, &job.permissions)?;
        let is_sql = prepared.timing.is_none();
        let query = if is_sql { query.of_period(period.start..period.end) } else { query };
        let rows = alerts.schedule.out_of_turn(scheduler.pool.query(query)).await?.complete()?;

        if !is_sql {
            let expired = Expired::read(&scheduler.warehouse.kept).await?;
            let mut tables = PROMQL_TABLES.into_iter().filter_map(Table::from_name);
            if let Some(table) = tables.find(|table| expired.before(*table, |_| None) > period.start) {
                return Err(Failure::new(
                    Remedy::Nothing,
                    format!("rows of {} from this time have expired", table.name()),
                ));
            }
        }
        Ok(rows)
    }

    /// Checks the reports and kept tables that a report reads.
    async fn check_sources(&self, job: &Job, period: Period) -> Result<(), Failure> {
        let alerts = self.alerts;
        let mut others = Vec::new();
        if tables::reads_reports(&job.report.query.text) {
            let folder = Some(alerts.config.rules.as_path()).filter(|folder| !folder.as_os_str().is_empty());
            others = ReportCatalog::all(folder, &alerts.library().for_reader(&job.permissions)).await.reports;
        }
        let sources = Sources::new(&job.report, &others);
        sources.check_period().map_err(|error| Failure::new(Remedy::Person, error))?;

        // Its editor could make it read all loggers, and then look at the result.
        if let Some(saved) = sources.saved.as_ref().filter(|_| !job.schedule.loggers.is_empty()) {
            let why =
                format!("schedule.logger: the result has other readers, so move the saved report `{saved}` to a file");
            return Err(Failure::new(Remedy::Person, why));
        }

        for source in alerts.scheduled().into_values().filter_map(|listed| listed.job.ok()) {
            let table = table_name(&source.report.name);
            let is_read =
                source.terms.is_some() && source.report.name != job.report.name && sources.kept.contains(&table);
            if is_read && !source.keeps(source.period(period.start).end, self.now()) {
                return Err(Failure::new(
                    Remedy::Nothing,
                    format!("results of kept.{table} from this time have expired"),
                ));
            }
        }
        Ok(())
    }

    async fn deliver(&self, name: &str, result: Sending<'_>) -> Result<(), Failure> {
        let unknown = || Failure::new(Remedy::Person, format!("the receiver `{name}` is not configured"));
        let receiver = self.alerts.receiver(name).ok_or_else(unknown)?;
        let mut notice = self.notice(result);
        if receiver.status().kind == ReceiverKind::Email {
            notice.attachment = attachment(result).await?;
        }

        let mut outcome = receiver.post_result(&notice).await;
        if outcome.as_ref().is_err_and(|error| is_refusal(&receiver, error))
            && notice.attachment.take_if(|file| file.csv.len() > ATTACHMENT_BYTES_SAFE).is_some()
        {
            outcome = receiver.post_result(&notice).await;
        }
        if let Some(pause) = receiver.rate().pause {
            tokio::time::sleep(pause).await;
        }

        let Err(error) = outcome else {
            tracing::info!(report = notice.report, period = notice.period, receiver = name, "sent");
            return Ok(());
        };
        let mut failure = match receiver.outcome(&error) {
            Outcome::Delivered => Failure::new(Remedy::Nothing, format!("a recipient of `{name}` was missed")),
            _ if is_refusal(&receiver, &error) => Failure::new(Remedy::Nothing, format!("`{name}` refused the result")),
            Outcome::Never => Failure::new(Remedy::Person, format!("the result cannot be sent to `{name}`")),
            Outcome::Later => Failure::new(Remedy::Time, format!("the result has not reached `{name}`")),
        };
        failure.wait = error.retry_after();
        Err(failure.because(error))
    }

    fn notice(&self, Sending { job, period, rows, requested }: Sending<'_>) -> Notice {
        let name = &job.report.name;
        let url = &self.alerts.config.url;
        let escaped = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
        let range = format!(
            "from={}&to={}&zone={}",
            iso(period.start),
            iso(period.end),
            escaped(&job.schedule.calendar.name())
        );
        // A kept result outlives the rows, and has readers who may not read these.
        let link = if job.keeps(period.end, self.now()) {
            let sql = format!("select * from kept.\"{}\" where period = {}", table_name(name), timestamp(period.start));
            format!("{url}/explore?{range}&sql={}", escaped(&sql))
        } else {
            format!("{url}/reports/{}?{range}", escaped(name))
        };

        Notice {
            report: name.clone(),
            title: job.report.title.clone(),
            description: job.report.answers.clone(),
            period: job.schedule.label(period.start),
            from: period.start,
            to: period.end,
            zone: job.schedule.calendar.name(),
            rows: rows.rows() as u64,
            link,
            requested,
            attachment: None,
        }
    }
}

/// True if the receiver will never take this result. A wrong password, in contrast, can be corrected.
fn is_refusal(receiver: &Receiver, error: &ReceiverError) -> bool {
    receiver.outcome(error) == Outcome::Never && !error.concerns_all()
}

/// Returns the result as a file for spreadsheets, unless that is too large for a mail.
async fn attachment(Sending { job, period, rows, .. }: Sending<'_>) -> Result<Option<Attachment>, Failure> {
    let unwritable =
        |why: &dyn std::fmt::Display| Failure::new(Remedy::Person, format!("the CSV cannot be written: {why}"));
    let rows = rows.clone();
    let calendar = job.schedule.calendar;
    let csv = tokio::task::spawn_blocking(move || spreadsheet::file(&rows.schema, &rows.batches, calendar)).await;
    let csv = csv.map_err(|error| unwritable(&error))?.map_err(|error| unwritable(&error))?;

    let stem = format!("{}-{}", job.report.name, job.schedule.label(period.start));
    let name = format!("{}.csv", stem.replace(|letter: char| !letter.is_alphanumeric() && !"_+".contains(letter), "-"));
    Ok((csv.len() <= ATTACHMENT_BYTES_MAX).then_some(Attachment { name, csv }))
}
