//! Runs one rule's query for all the windows that the rule has not seen yet.
//!
//! Rows may still be on their way from the hosts that forward them. A window whose result may lack rows is *partial*,
//! and the reason is called its *gap*. There are four kinds of window:
//!
//! | kind | ends | purpose |
//! |---|---|---|
//! | late | before the last evaluation | finds breaches in [rows that arrived since](super::late) |
//! | missed | between the last evaluation and the present window | finds breaches that are already over |
//! | present | at the time up to which the rule's data has arrived | decides which alerts fire and resolve |
//! | early | after the present window | fires sooner, although some rows are still on their way |
use super::arrival::{Arrivals, is_heartbeat};
use super::late::watched_tables;
use super::reach::{Reach, longest_range};
use crate::rule::instances::{EvaluationError, Labels, all_values, compared_column, instances, is_silence_a_breach};
use crate::rule::{Comparison, Rule};
use crate::runner::Alerts;
use crate::state::{Certainty, Examined, Finding, Groups, LateBreach, LateRows, Phase, RuleState, Tallies};
use arrow::array::RecordBatch;
use futures::FutureExt;
use metlog_engine::output::MaybePartial;
use metlog_engine::{AsOf, Bound, Error, ErrorKind, Permissions, Round};
use metlog_incidents::Incident;
use metlog_model::time::{HOUR, SECOND};
use metlog_reports::exceptions::{self, Exception};
use metlog_reports::incidents::{self, Reader};
use metlog_reports::parameter;
use metlog_reports::range::{Micros, Range};
use metlog_reports::statement::{Language, Prepared};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// A rule *catches up*, that is, evaluates missed windows, at most this far back, plus its own interval. Alerts about
/// older windows would only confuse the recipients.
const CATCH_UP_MAX: Micros = HOUR;
/// The most time that one evaluation may spend on catching up.
const CATCH_UP_TIME: Duration = Duration::from_secs(30);
/// Missed evaluations of PromQL are spaced out so that there are at most about this many.
const PROMQL_STEPS_MAX: i64 = 60;
/// The most early windows in one evaluation.
const EARLY_WINDOWS_MAX: i64 = 4;
/// Decides when the rows after a past window are hidden from the query.
///
/// A query such as `t > now() - interval '5 minutes'` has no upper time bound, so for a past window it also sees later
/// rows. Hiding these rows makes the query slower. So they are hidden only if the time since the window's end exceeds
/// the window's length divided by this number: 3 seconds for 5 minutes.
const OVERSHOOT_FRACTION: i64 = 100;

/// What is shared by all rules that are due at the same time: that time, and a [`Round`].
pub(super) struct Occasion {
    pub now: Micros,
    /// The same moment as `now`, by the monotonic clock.
    pub began: Instant,
    pub arrivals: Arrivals,
    pub tallies: Tallies,
    pub round: Arc<Round>,
}

/// What the previous evaluations of a rule have left in its state.
#[derive(Default)]
pub(super) struct Memory {
    examined: Option<Examined>,
    pub groups: Groups,
    late_rows: Option<LateRows>,
    /// When the open alerts began.
    open_since: Vec<Micros>,
}

impl Memory {
    pub(super) fn from_state(state: &RuleState) -> Memory {
        let open = state.alerts.values().filter(|tracked| tracked.alert.phase != Phase::Resolved);
        Memory {
            examined: state.examined,
            groups: state.groups.clone(),
            late_rows: state.late_rows.clone(),
            open_since: open.map(|tracked| tracked.alert.since).collect(),
        }
    }
}

/// One evaluation of one rule.
pub(super) struct Examination<'e> {
    pub alerts: &'e Alerts,
    pub rule: &'e Rule,
    /// The rule's expression and those of the recording rules that it reads, or the empty string for SQL.
    promql: String,
    /// Which time range the rule's query reads, and so whether past windows can be evaluated.
    pub reach: Reach,
    pub user: &'e Permissions,
    pub occasion: &'e Occasion,
    /// The present, less the rule's `query_offset`.
    pub latest: Micros,
    /// How far the rule's own data has arrived.
    arrivals: Arrivals,
    /// How far the results that the rule reads have been recorded.
    recorded_until: Micros,
}

/// What an [`Examination`] found.
pub(super) struct Outcome {
    /// The result of each window, with the oldest window first.
    pub findings: Vec<Finding>,
    /// The breaches in late rows, which come before the findings.
    pub late: Vec<LateBreach>,
    pub late_rows: Option<LateRows>,
    pub groups: Groups,
    /// The reason why the present window lacks rows, if it does.
    pub gap: Option<String>,
    /// How far the rule has now read, which is where the next evaluation continues.
    pub examined: Examined,
    /// The length of time that could not be examined, and never will be.
    pub skipped: Micros,
    /// The new exceptions that the rule's alerts may refer to.
    pub exceptions: Vec<Exception>,
}

impl<'e> Examination<'e> {
    pub(super) fn new(
        alerts: &'e Alerts,
        rule: &'e Rule,
        user: &'e Permissions,
        occasion: &'e Occasion,
        latest: Micros,
    ) -> Examination<'e> {
        let promql = if rule.is_promql() { rule.sql_at(latest) } else { String::new() };
        let (promql, recorded_until) = alerts.with_recording_rules(&promql, occasion.now);
        let mut arrivals = occasion.arrivals.for_query(&promql, user, latest);
        arrivals.doubt_results(&alerts.left_behind_by_results(&promql));
        let reach = Reach::from_rule(rule);
        Examination { alerts, rule, promql, reach, user, occasion, latest, arrivals, recorded_until }
    }

    /// Evaluates all kinds of window.
    ///
    /// # Errors
    /// If the present window cannot be evaluated.
    pub(super) async fn run(&self, memory: Memory) -> Result<Outcome, Error> {
        let now = self.occasion.now;
        let rule = self.rule;
        let window = self.window();
        let can_look_back = self.can_look_back();
        let Memory { examined: before, mut groups, late_rows, open_since } = memory;

        let is_new = before.is_none();
        // If the clock was set back, the rule forgets its progress and starts again from the present.
        let before = before.filter(|before| before.partly <= now && can_look_back);

        let late_rows = late_rows.filter(|_| before.is_some());

        // The present window ends where the data ends, but never before `before.partly`, the end of the last window
        // that was read.
        let until = if self.reports_absence() { self.arrivals.until_without_silent() } else { self.arrivals.until() };
        let end = if can_look_back { until.min(self.recorded_until) } else { now };
        let end = before.map_or(end, |before| end.max(before.partly));

        let mut present = self.read(end, true).await?;
        // Whoever watches for a heartbeat must learn that the rules see nothing any more. While that cannot be told,
        // the heartbeat stays as it is.
        let is_heartbeat = is_heartbeat(&self.promql);
        if is_heartbeat && self.arrivals.stands_still() {
            present = Finding { end: now, ..Finding::default() };
        } else if is_heartbeat && self.arrivals.may_stand_still() && !is_new {
            present = Finding { end: now, certainty: Certainty::Nothing, ..Finding::default() };
        }

        let gap = present.gap.clone();
        let before = before.unwrap_or(Examined { wholly: end, partly: end });
        let examined = Examined { wholly: if gap.is_none() { end } else { before.wholly }, partly: end };
        let (mut findings, mut skipped) = match present.certainty {
            Certainty::Complete => self.catch_up(before.wholly, end).await,
            // The result's breaches count, but rows are missing. So catch up only on the windows after
            // `before.partly`, which were never read. `examined.wholly`, the end of the last complete window, stays
            // behind, so the partial windows are read again once the rows are there.
            Certainty::Breaches => (self.catch_up(before.partly, end).await.0, 0),
            Certainty::Nothing => (Vec::new(), 0),
        };

        // A rule with `for` (here `hold`) fires only after an unbroken series of breaches. An early window may show no
        // breach merely because its rows have not arrived, which would break the series. Such a rule skips the early
        // windows. So does one on a ratio or a percentile, which the first few rows would decide.
        let looks_ahead = rule.hold == 0 && present.proves_breaches && !incidents::is_read_by(&rule.statement.text);
        // Late rows cannot cause a breach that missing rows explain.
        let watches = self.alerts.can_rewind && present.withstands_gaps && !watched_tables(rule).is_empty();
        let present_at = findings.len();
        findings.push(present);
        let early = (0..EARLY_WINDOWS_MAX).rev().map(|back| self.latest.saturating_sub(window.saturating_mul(back)));
        let early: Vec<Micros> = early.filter(|early| looks_ahead && *early > end).collect();
        for end in early {
            // An error is ignored here. It will recur when this window becomes the present one, and be reported then.
            findings.extend(self.read(end, false).await.ok());
        }

        self.add_silent_groups(&mut findings, &mut groups, &open_since).await;

        // After a hole, the present cannot tell whether an absence has returned. So a missed window must not end its alert.
        let (missed, rest) = findings.split_at_mut(present_at);
        if !rest[0].withstands_gaps && rest[0].lacking.contains(&Labels::new()) {
            for finding in missed.iter_mut().filter(|finding| finding.certainty == Certainty::Complete) {
                finding.certainty = Certainty::Breaches;
            }
        }

        let mut late_rows =
            watches.then(|| late_rows.unwrap_or_else(|| LateRows::new(now, self.occasion.tallies.serial)));
        let mut late = Vec::new();
        if let Some(late_rows) = &mut late_rows {
            late_rows.note_findings(&findings, before.partly);
            let (breaches, unexamined) = self.late_breaches(late_rows, before.partly, &findings[present_at]).await;
            late = breaches;
            skipped += unexamined;
        }

        let first_breach = findings.iter().find(|it| !it.evaluation.breaches.is_empty()).map(|it| it.end);
        let exceptions = match first_breach {
            Some(end) if reads_exceptions(rule) => self.new_exceptions(end - window).await,
            _ => Vec::new(),
        };
        let gap = gap.or_else(|| self.arrivals.silence());
        Ok(Outcome { findings, late, late_rows, groups, gap, examined, skipped, exceptions })
    }

    /// Returns true if past windows can be evaluated.
    pub(super) fn can_look_back(&self) -> bool {
        match self.reach {
            Reach::Window => true,
            Reach::Since(_) => self.alerts.can_rewind,
            Reach::Timeless => false,
        }
    }

    /// Evaluates the missed windows that end between `after` and `before`. Also returns how much of that time could not
    /// be examined.
    async fn catch_up(&self, after: Micros, before: Micros) -> (Vec<Finding>, Micros) {
        let rule = self.rule;
        let window = self.window();
        let first = after.max(before - rule.every - CATCH_UP_MAX);
        let (step, last) = match rule.statement.language {
            // Windows overlap by half, so that a short burst lies wholly within one window. If the rule's interval is
            // longer than half a window, they overlap less.
            Language::Sql => (rule.every.clamp(window / 2, window).max(SECOND), before - 1),
            // A PromQL expression chooses its own ranges, as in `[5m]`, so there are no windows to overlap. Only make
            // up for the regular evaluations that did not take place.
            Language::Promql => (rule.every.max((before - first) / PROMQL_STEPS_MAX), before - rule.every),
        };
        let deadline = Instant::now() + CATCH_UP_TIME;
        let mut findings = Vec::new();
        let mut skipped = (first + step - window - after).clamp(0, first - after);
        for end in (first + step..=last).step_by(step as usize) {
            let found = if Instant::now() < deadline { self.read(end, true).await.ok() } else { None };
            if found.as_ref().is_none_or(|found| found.gap.is_some()) {
                skipped += step;
            }
            findings.extend(found.map(|found| Finding { was_missed: true, ..found }));
        }
        (findings, skipped)
    }

    /// Evaluates the window that ends at `end`. If `is_settled` is false, rows may be missing even though the result is
    /// not marked as partial.
    async fn read(&self, end: Micros, is_settled: bool) -> Result<Finding, Error> {
        self.read_at(end, is_settled, self.moment(end)).await
    }

    /// Like [`Examination::read`], but as of a given moment.
    pub(super) async fn read_at(&self, end: Micros, is_settled: bool, as_of: Option<AsOf>) -> Result<Finding, Error> {
        let rule = self.rule;
        let gap = Arc::default();
        let incidents = Mutex::default();
        let range = if self.promql.is_empty() { self.window() } else { longest_range(&self.promql) };
        let lacking =
            if is_heartbeat(&self.promql) { Vec::new() } else { self.arrivals.lacking(end, range, rule.every) };
        let is_whole = is_settled && lacking.is_empty();

        let run = |query| self.rows_with_tables(Prepared { as_of, ..query }, &gap, is_whole, &incidents);
        let rows = rule.rows(end, run).await?;
        let incidents = std::mem::take(&mut *incidents.lock());
        let gap: Option<String> = gap.get().cloned();

        // A rule about new exceptions must know which exceptions have occurred before. A gap of "unstored rows"
        // concerns only recent rows. Any other gap may hide older rows, so that an old exception can seem new, and the
        // result cannot prove a breach.
        let lacks_history = reads_exceptions(rule) && gap.as_ref().is_some_and(|why| !why.starts_with("unstored rows"));
        let bound = if lacks_history { Bound::Doubtful } else { bound_of_breaches(rule, &rows) };
        let withstands_gaps = !bound.rests_on_absence();
        let certainty = match (is_settled && gap.is_none(), withstands_gaps) {
            (true, _) => Certainty::Complete,
            (false, true) => Certainty::Breaches,
            (false, false) => Certainty::Nothing,
        };

        let evaluation = instances(rule, if certainty == Certainty::Nothing { &[] } else { &rows });
        let evaluation = evaluation.map_err(invalid_result)?;
        let groups = is_silence_a_breach(rule, &rows).then(|| all_values(rule, &rows));
        let groups = groups.transpose().map_err(invalid_result)?;
        let measure = rule.measure(&rows);
        let name = |batch: &RecordBatch| {
            Some(batch.schema_ref().field(compared_column(rule, batch.schema_ref()).ok()?).name().clone())
        };
        let column = rows.last().and_then(name).unwrap_or_default();
        let notes = rows.last().into_iter().flat_map(|batch| metlog_engine::notes(batch.schema_ref()));
        let notes = notes.map(str::to_owned).collect();
        let withstands_gaps = withstands_gaps || (self.reports_absence() && self.arrivals.are_silent(&lacking));

        Ok(Finding {
            end,
            evaluation,
            certainty,
            lacking,
            withstands_gaps,
            proves_breaches: bound.cannot_fall(),
            groups,
            gap,
            measure,
            column,
            notes,
            incidents,
            ..Finding::default()
        })
    }

    /// Returns the value of each group in the window that ends at `end`.
    pub(super) async fn values(&self, end: Micros, as_of: Option<AsOf>) -> Result<BTreeMap<Labels, f64>, Error> {
        let rows = self.rule.rows(end, |query| self.rows(Prepared { as_of, ..query }, Arc::default())).await?;
        all_values(self.rule, &rows).map_err(invalid_result)
    }

    fn reports_absence(&self) -> bool {
        self.rule.statement.text.contains("absent(") || self.rule.statement.text.contains("absent_over_time(")
    }

    /// Returns the length of the time that one query reads.
    pub(super) fn window(&self) -> Micros {
        if let Reach::Since(length) = self.reach { length } else { self.rule.window }
    }

    /// Returns the time at which the query for a window appears to run. That time is never after `Occasion::now`, since
    /// the shared listing of the warehouse may lack files that were stored later.
    pub(super) fn moment(&self, end: Micros) -> Option<AsOf> {
        let Occasion { now, began, .. } = *self.occasion;
        let lateness = now - end + began.elapsed().as_micros() as Micros;
        match self.reach {
            Reach::Window => Some(AsOf { now, hides_later_rows: false, arrived_before: None }),
            Reach::Since(length) => {
                Some(AsOf { now: end, hides_later_rows: lateness > length / OVERSHOOT_FRACTION, arrived_before: None })
            }
            Reach::Timeless => None,
        }
    }

    pub(super) fn rows(
        &self,
        query: Prepared,
        gap: Arc<OnceLock<String>>,
    ) -> impl Future<Output = Result<Vec<RecordBatch>, Error>> + Send + use<> {
        let round = Some(Arc::clone(&self.occasion.round));
        self.alerts.rows(Prepared { round, ..query }, self.user, gap)
    }

    fn backlogs_since(&self) -> Option<Micros> {
        self.alerts.state.lock().backlogs_since
    }

    /// Reads the exceptions that are new since `start`. After an error, the alerts are sent without the exceptions'
    /// texts.
    async fn new_exceptions(&self, start: Micros) -> Vec<Exception> {
        let query = self.rule.prepare(self.occasion.now);
        let range = Range::from_instants(start, self.occasion.now);
        let run = |sql: String| self.rows(query.with_sql(&sql), Arc::default()).boxed();
        exceptions::news(&run, self.alerts.library(), &range, self.backlogs_since()).await.unwrap_or_default()
    }

    /// Runs a query. A query may use the parameters `:new_exceptions` and `:incidents` as tables, whose rows are
    /// computed first, with further queries. The incidents are also stored in `incidents`.
    async fn rows_with_tables(
        &self,
        query: Prepared,
        gap: &Arc<OnceLock<String>>,
        is_settled: bool,
        incidents: &Mutex<Vec<Incident>>,
    ) -> Result<Vec<RecordBatch>, Error> {
        let run = |sql: String| self.rows(query.with_sql(&sql), Arc::clone(gap)).boxed();
        let whole = query.with_exceptions(&run, self.alerts.library(), self.backlogs_since()).await?;
        let reader = Reader {
            run: Box::new(|query| self.rows(query, Arc::clone(gap)).boxed()),
            baselines: Some(self.alerts.baselines()),
            user: self.user,
            is_partial: &|| !is_settled || gap.get().is_some(),
        };
        let (whole, found) = whole.with_incidents(&reader).await?;
        *incidents.lock() = found;
        self.rows(whole, Arc::clone(gap)).await
    }
}

impl Alerts {
    /// Runs a query. If the result is partial, stores the reason in `gap`.
    pub(super) fn rows(
        &self,
        query: Prepared,
        user: &Permissions,
        gap: Arc<OnceLock<String>>,
    ) -> impl Future<Output = Result<Vec<RecordBatch>, Error>> + Send + use<> {
        let running = (self.run_query)(query, user.clone());
        async move {
            let batches = running.await.map_err(|why| Error::new(ErrorKind::Storage, why))?;
            let unmarked = |batch| MaybePartial::from_marked(batch).report(|why| _ = gap.set(why.to_owned()));
            Ok(batches.into_iter().map(unmarked).collect())
        }
    }
}

fn reads_exceptions(rule: &Rule) -> bool {
    parameter::names(&rule.statement.text).contains(&exceptions::PARAMETER)
}

fn invalid_result(error: EvaluationError) -> Error {
    Error::new(ErrorKind::Request, error.to_string())
}

/// Returns what missing rows could do to the condition that a row breaches the threshold.
fn bound_of_breaches(rule: &Rule, rows: &[RecordBatch]) -> Bound {
    let Some(schema) = rows.last().map(RecordBatch::schema) else { return Bound::Doubtful };
    let Ok(column) = compared_column(rule, &schema) else { return Bound::Doubtful };
    // The engine marks each column with how missing rows could change its values. A count can only rise, for example.
    let bound = Bound::from_column(schema.field(column));
    match rule.comparison {
        Comparison::Any if bound.has_direction() => Bound::Exact,
        Comparison::Any | Comparison::Above | Comparison::AtLeast => bound,
        Comparison::Below | Comparison::AtMost => bound.reversed(),
        // A count that is not 0 cannot become 0 through more rows.
        Comparison::Other if rule.threshold == 0.0 => bound,
        Comparison::Equal | Comparison::Other => bound.of_equality(),
    }
}
