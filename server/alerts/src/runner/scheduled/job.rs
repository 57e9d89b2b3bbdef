//! Finds the scheduled reports among the files and the saved reports, and the permissions that each runs with.
use super::failure::{Failure, Remedy};
use crate::runner::Alerts;
use metlog_document::Document;
use metlog_engine::Permissions;
use metlog_kept::{Period, Readers, Terms, table_name};
use metlog_reports::range::Micros;
use metlog_reports::report::schedule::{self, Schedule, Sources};
use metlog_reports::report::{Problem, Report};
use metlog_reports::saved::Origin;
use metlog_reports::tables::reads_reports;
use std::collections::BTreeMap;

/// A valid report with a schedule.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Job {
    pub report: Report,
    pub schedule: Schedule,
    pub permissions: Permissions,
    /// `None` if the results are not kept.
    pub terms: Option<Terms>,
    /// The other scheduled reports whose kept tables this one reads, and so waits for.
    pub awaited: Vec<String>,
}

/// A report that has a `[schedule]`.
pub(super) struct Listed {
    /// Whose the report is, or `None` for a file.
    pub origin: Option<Origin>,
    pub job: Result<Job, Failure>,
}

impl Job {
    /// Parses a report. `owner` has the permissions of a saved one. A file reads all rows.
    pub(super) fn read(name: &str, text: &str, owner: Option<Permissions>) -> Result<Job, Failure> {
        let mistake = |why: &str| Failure::new(Remedy::Person, why);
        let report = Report::read(name, text)
            .map_err(|problems| mistake(&Vec::from_iter(problems.iter().map(Problem::to_string)).join("; ")))?;
        let schedule = report.schedule.clone().ok_or_else(|| mistake("there is no [schedule]"))?;

        let readers = match &owner {
            None => Readers::Granted(schedule.loggers.clone()),
            Some(owner) if schedule.loggers.is_empty() => Readers::OfLoggers(owner.loggers().cloned()),
            Some(_) => return Err(mistake("schedule.logger: only a file can give its result to other readers")),
        };
        let terms = schedule.keep.map(|keep| Terms { keep, zone: schedule.calendar.name(), readers });
        let permissions = owner.unwrap_or_else(Permissions::everything);
        Ok(Job { report, schedule, permissions, terms, awaited: Vec::new() })
    }

    /// Returns the period that contains `at`.
    pub(super) fn period(&self, at: Micros) -> Period {
        let start = self.schedule.start(at);
        Period { start, end: self.schedule.end(start) }
    }

    /// True if a period's result belongs in the kept table at this time.
    pub(super) fn keeps(&self, period_end: Micros, now: Micros) -> bool {
        self.schedule.keep.is_some_and(|keep| period_end + keep > now)
    }
}

fn has_schedule(text: &str) -> bool {
    Document::parse(text).is_ok_and(|document| document.root().has(schedule::KEY))
}

impl Alerts {
    /// Returns the scheduled reports by name, as of the last reading of the rules. A file overrides a saved report.
    pub(super) fn scheduled(&self) -> BTreeMap<String, Listed> {
        let files = self.files.texts_with(schedule::KEY);
        let mut all = BTreeMap::new();
        for (name, text) in &files {
            if let Some(text) = text.as_deref().filter(|text| has_schedule(text)) {
                all.insert(name.clone(), Listed { origin: None, job: Job::read(name, text, None) });
            }
        }

        for item in self.saved_rules.items_with(schedule::KEY).into_iter().flatten() {
            if let Some(text) =
                item.text.as_ref().ok().filter(|text| !files.contains_key(&item.name) && has_schedule(text))
            {
                let owner =
                    self.library().permissions_of_rule(&item.origin).map_err(|why| Failure::new(Remedy::Person, why));
                let job = owner.and_then(|owner| Job::read(&item.name, text, Some(owner)));
                all.insert(item.name.clone(), Listed { origin: Some(item.origin.clone()), job });
            }
        }

        let is_indirect = |listed: &Listed| listed.job.as_ref().is_ok_and(|job| reads_reports(&job.report.query.text));
        let between = if all.values().any(is_indirect) { self.reports_over_tables() } else { Vec::new() };
        link_sources(&mut all, &between);
        all
    }

    /// Returns the reports through which another may read a kept table.
    fn reports_over_tables(&self) -> Vec<Report> {
        let files = self.files.texts_with("").into_iter().filter_map(|(name, text)| Some((name, text?)));
        let saved = self.saved_rules.items_with("").into_iter().flatten();
        let texts = files.chain(saved.filter_map(|item| Some((item.name, item.text.ok()?))));
        let may_lead_on = |text: &str| text.to_lowercase().contains("kept") || reads_reports(text);
        texts.filter(|(_, text)| may_lead_on(text)).filter_map(|(name, text)| Report::read(&name, &text).ok()).collect()
    }
}

/// Makes a report that sums up kept tables, such as a month's of a day's, run after the reports that fill them.
fn link_sources(all: &mut BTreeMap<String, Listed>, between: &[Report]) {
    let jobs = all.values().filter_map(|listed| listed.job.as_ref().ok()).filter(|job| job.terms.is_some());
    let tables = BTreeMap::from_iter(
        jobs.map(|job| (table_name(&job.report.name), (job.report.name.clone(), job.schedule.clone()))),
    );

    for job in all.values_mut().filter_map(|listed| listed.job.as_mut().ok()) {
        for (name, source) in Sources::new(&job.report, between).kept.iter().filter_map(|table| tables.get(table)) {
            if *name != job.report.name && source.every <= job.schedule.every {
                job.awaited.push(name.clone());
                job.schedule.query_offset = job.schedule.query_offset.max(source.query_offset);
            }
        }
    }
}
