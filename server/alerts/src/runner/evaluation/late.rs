//! Reads again the past windows into which late rows have arrived, and finds the breaches that nobody has heard of.
//!
//! The [tallies](crate::state::Tallies) say for which times rows have arrived. The windows around those times overlap
//! by at least half, like those with which a rule catches up. A breach in one of them is *news* as follows:
//!
//! | the window | its breach is news |
//! |---|---|
//! | overlaps one for which the rule has fired | if the new rows of a count or sum breach the threshold by themselves |
//! | ends before the rule began | in that case, or if the rows that had arrived by then were no breach |
//! | any other | always |
//!
//! So with `> 0`, each job that fails after hours raises an alert. With `> 10`, a straggler does not repeat one.
use super::examine::Examination;
use super::reach::Reach;
use crate::rule::Rule;
use crate::rule::instances::{Evaluation, INSTANCES_MAX, Labels};
use crate::state::{Discovery, Finding, LATENESS_MAX, LateBreach, LateRows};
use metlog_engine::{AsOf, Error, ErrorKind};
use metlog_model::table::Table;
use metlog_model::time::{DAY, SECOND};
use metlog_model::trace_summary;
use metlog_reports::range::Micros;
use metlog_reports::{exceptions, incidents, parameter};
use regex::Regex;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

/// For how long after the start of a round its rules read late rows. After that each reads one window, and the next
/// round goes on, so that a backlog does not delay the alerts of the present.
const TIME_MAX: Duration = Duration::from_secs(10);

/// Captures the name of a table that SQL reads.
static TABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"\b(?:from|join)\s+"?(\w+)"#).expect("a constant pattern is valid"));

/// For the end of each window that was read, the value of each breach that is news.
type News = BTreeMap<Micros, BTreeMap<Labels, f64>>;

/// Returns the tables whose late rows the rule examines.
///
/// PromQL waits for its senders instead, exceptions and incidents have their own ways, and no row is late for a rule
/// that goes by the time of arrival.
pub(super) fn watched_tables(rule: &Rule) -> BTreeSet<&'static str> {
    let sql = rule.statement.text.to_lowercase();
    let names = parameter::names(&rule.statement.text);
    let is_exempt = match Reach::from_rule(rule) {
        Reach::Window => {
            rule.is_promql() || [exceptions::PARAMETER, incidents::PARAMETER].iter().any(|it| names.contains(it))
        }
        Reach::Since(_) => sql.contains("received_at"),
        Reach::Timeless => true,
    };
    if is_exempt {
        return BTreeSet::new();
    }

    let table = |name: &str| if name == trace_summary::NAME { Some(Table::Spans) } else { Table::from_name(name) };
    let mut tables = Vec::from_iter(TABLE.captures_iter(&sql).filter_map(|found| table(&found[1])));
    // A report that is read as a table does not show what it reads.
    if tables.is_empty() || sql.contains("reports.") {
        tables.extend([Table::Messages, Table::Spans, Table::Metrics]);
    }
    tables.into_iter().map(Table::name).collect()
}

impl Examination<'_> {
    /// Returns the breaches that are news, and how much time could not be examined. The previous evaluation read up to
    /// `examined_until`.
    pub(super) async fn late_breaches(
        &self,
        late: &mut LateRows,
        examined_until: Micros,
        present: &Finding,
    ) -> (Vec<LateBreach>, Micros) {
        let now = self.occasion.now;
        let step = self.late_step();
        self.queue_windows(late, examined_until, present);
        late.forget_before(now - LATENESS_MAX, self.window(), now);

        let mut news = News::new();
        let mut skipped = 0;
        while let Some(end) = late.unread.pop_last() {
            match self.read_around(end, late, present, &mut news).await {
                Err(error) if matches!(error.kind, ErrorKind::Storage | ErrorKind::Timeout) => {
                    late.unread.insert(end);
                    break;
                }
                Err(_) => skipped += step,
                Ok(()) => (),
            }
            if self.occasion.began.elapsed() >= TIME_MAX {
                break;
            }
        }

        let breaches = self.lasting_breaches(&news, late, present);
        late.evaluated = now;
        (breaches, skipped)
    }

    /// Returns the time between the windows that are read again. They must be close enough to show that a breach has
    /// lasted for the rule's `for`.
    fn late_step(&self) -> Micros {
        let Rule { hold, every, .. } = *self.rule;
        let half = self.window() / 2;
        (if hold == 0 { half } else { every.max(hold / 4).min(half) }).max(SECOND)
    }

    /// Adds the windows with new rows to those that are unread.
    fn queue_windows(&self, late: &mut LateRows, examined_until: Micros, present: &Finding) {
        let window = self.window();
        let step = self.late_step();
        let tallies = &self.occasion.tallies;
        // What was read during an outage is read once more after it.
        let is_whole = present.gap.is_none();
        let serial = if is_whole { late.whole_serial } else { late.serial };
        // Most rows are a little late. The present window sees those well enough.
        let cutoff = examined_until.min(present.end - (2 * step).min(window / 2));

        let grown = watched_tables(self.rule).into_iter().flat_map(|table| tallies.grown_since(table, serial));
        for times in grown.filter(|times| times.start < cutoff) {
            let first = (times.start + step - 1).div_euclid(step) * step;
            late.unread.extend((first..present.end.min(times.end + window)).step_by(step as usize));
        }

        late.serial = tallies.serial;
        if is_whole {
            late.whole_serial = tallies.serial;
        }
    }

    /// Reads a window. If it has news, also reads on in both directions, for as long as the rule's `for` needs.
    async fn read_around(&self, end: Micros, late: &LateRows, present: &Finding, news: &mut News) -> Result<(), Error> {
        let step = self.late_step();
        let steps = (self.rule.hold + step - 1) / step;
        for direction in [-step, step] {
            for count in 0..=steps {
                let end = end + count * direction;
                if end < present.end
                    && let Entry::Vacant(unread) = news.entry(end)
                {
                    unread.insert(self.news_at(end, late).await?);
                }
                if news.get(&end).is_none_or(BTreeMap::is_empty) {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the breaches of one window that are news.
    async fn news_at(&self, end: Micros, late: &LateRows) -> Result<BTreeMap<Labels, f64>, Error> {
        let rule = self.rule;
        let finding = self.read_at(end, true, Some(self.moment_with(end, None))).await?;

        let mut news = BTreeMap::new();
        // The window's values, by the time up to which their rows had arrived.
        let mut earlier = BTreeMap::new();
        for (labels, value) in finding.evaluation.breaches {
            let has_fired = late.has_fired_near(rule, &labels, end, self.window());
            if has_fired && !finding.measure.adds_up {
                continue;
            }
            if !has_fired && end >= late.began {
                news.insert(labels, value);
                continue;
            }

            let known_at = if has_fired { late.evaluated } else { late.began };
            let values = match earlier.entry(known_at) {
                Entry::Occupied(read) => read.into_mut(),
                Entry::Vacant(unread) => {
                    unread.insert(self.values(end, Some(self.moment_with(end, Some(known_at)))).await?)
                }
            };
            let known = values.get(&labels).copied();
            let added = value - known.unwrap_or(0.0);
            let is_breach_alone = finding.measure.adds_up && added > 0.0 && rule.is_breach(added);
            if is_breach_alone || !(has_fired || known.is_some_and(|known| rule.is_breach(known))) {
                news.insert(labels, value);
            }
        }
        Ok(news)
    }

    /// Returns the moment at which a past window is read with its late rows, or with only those that had arrived by
    /// a time.
    fn moment_with(&self, end: Micros, arrived_before: Option<Micros>) -> AsOf {
        let now = self.occasion.now;
        match self.reach {
            // A listener's clock may be ahead, so the present would hide rows that have been counted.
            Reach::Since(_) => {
                AsOf { now: end, hides_later_rows: true, arrived_before: arrived_before.or(Some(now + DAY)) }
            }
            _ => AsOf { now, hides_later_rows: false, arrived_before },
        }
    }

    /// Joins the news of successive windows, and notes them in `late`. Returns a breach for each label set whose news
    /// have lasted for the rule's `for`, or go on in the present.
    fn lasting_breaches(&self, news: &News, late: &mut LateRows, present: &Finding) -> Vec<LateBreach> {
        let rule = self.rule;
        let step = self.late_step();
        let mut by_labels: BTreeMap<&Labels, Vec<(Micros, f64)>> = BTreeMap::new();
        for (end, breaches) in news {
            for (labels, value) in breaches {
                by_labels.entry(labels).or_default().push((*end, *value));
            }
        }

        let discovery = Discovery { after: late.evaluated, at: self.occasion.now, window: self.window() };
        let badness = |value: f64| if rule.comparison.is_downward() { -value } else { value };
        let mut breaches = Vec::new();
        for (labels, windows) in by_labels.into_iter().take(INSTANCES_MAX) {
            let mut runs = Vec::new();
            for run in windows.chunk_by(|one, next| next.0 - one.0 == step) {
                let first = run[0].0;
                let last = run[run.len() - 1];
                let has_lasted = last.0 - first >= rule.hold;
                let goes_on = last.0 + step >= present.end && present.evaluation.breaches.contains_key(labels);
                if has_lasted || goes_on {
                    late.note(labels, first, if goes_on { present.end } else { last.0 });
                    // The alert shows the worst window in which it would have fired.
                    let firing = run.iter().copied().filter(|(end, _)| end - first >= rule.hold);
                    let worst = firing.max_by(|one, two| badness(one.1).total_cmp(&badness(two.1)));
                    runs.push((has_lasted, first, worst.unwrap_or(last)));
                }
            }

            let Some((_, since, (end, value))) = runs.into_iter().max_by_key(|(has_lasted, ..)| *has_lasted) else {
                continue;
            };
            let finding = Finding {
                end,
                evaluation: Evaluation { breaches: [(labels.clone(), value)].into(), worst: Some(value) },
                was_missed: true,
                has_late_rows: true,
                gap: present.gap.clone(),
                measure: present.measure,
                ..Finding::default()
            };
            breaches.push(LateBreach { finding, since, discovery });
        }
        breaches
    }
}
