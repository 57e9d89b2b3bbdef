//! The part of `metlog check` that checks the reports, rules and CSV files in the folder `web.reports`.
use crate::config::Config;
use crate::failure::Failure;
use arrow::datatypes::SchemaRef;
use metlog_alerts::{Rule, RuleError, Rules, check_receivers, compared_column, read_folder};
use metlog_daemon::client::runtime;
use metlog_engine::{Engine, ErrorKind};
use metlog_model::time::HOUR;
use metlog_read::escape;
use metlog_reports::calendar::Calendar;
use metlog_reports::catalog::ReportCatalog;
use metlog_reports::incidents;
use metlog_reports::range::Range;
use metlog_reports::report::{CsvFile, Problem, Report, ReportFile, files_in, is_other_yaml, is_rule_file, name_of};
use metlog_reports::saved::Library;
use metlog_reports::statement::Prepared;
use metlog_reports::tables::ReportTables;
use regex::regex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::runtime::Runtime;

/// Returns lines with the numbers of rules.
///
/// # Errors
/// Exit code 2 if a report or a rule cannot run, or a rule would miss its receivers.
pub(super) fn run(config: &Config) -> Result<String, Failure> {
    let receivers = Vec::from_iter(config.alert.receivers.iter().map(|receiver| receiver.name.clone()));
    let (folder, rules) = listed(config).unzip();
    let rules = rules.unwrap_or_default();

    // A rule is also a report, so a mistake can be found twice. The first finding counts.
    let mut refused = BTreeMap::new();
    let mut refuse = |name: &str, checked: Result<(), String>| {
        if let Err(why) = checked {
            refused.entry(name.to_owned()).or_insert(why);
        }
    };
    for RuleError { name, message } in &rules.errors {
        refuse(name, Err(message.clone()));
    }
    if config.alert.incidents && rules.names().all(|name| name != incidents::RULE) {
        refuse("alert.incidents", check_receivers(&[], &receivers).map_err(|error| error.to_string()));
    }

    let mut summary = String::new();
    if let Some(folder) = folder {
        warn_of_ignored(folder);
        let planner = Planner::new(folder)?;
        for rule in &rules.valid {
            refuse(&rule.name, planner.check_rule(rule));
            refuse(&rule.name, check_receivers(&rule.receivers, &receivers).map_err(|error| error.to_string()));
            for note in rule.details.template_notes() {
                tracing::warn!("web.reports: {}: {}", escape(&rule.name), escape(&note));
            }
        }
        let recordings = Vec::from_iter(rules.groups.iter().flat_map(|group| &group.recordings));
        for rule in &recordings {
            refuse(&rule.name, metlog_promql::check(&rule.expression).map_err(|error| error.message));
        }
        for path in files_in(folder).unwrap_or_default().iter().filter(|path| !is_rule_file(path)) {
            refuse(&name_of(path), read_report(path).and_then(|report| planner.check_report(&report)));
        }
        for file in CsvFile::all_in(folder) {
            refuse(&file.path.file_name().unwrap_or_default().to_string_lossy(), check_csv(&file));
        }

        let reports = ReportCatalog::from_folder(Some(folder)).reports;
        for report in &reports {
            refuse(&report.name, super::check_schedule::problem(config, report, &reports).map_or(Ok(()), Err));
        }

        summary = format!("  alert rules      {}\n", rules.valid.len());
        let schedules = reports.iter().filter(|report| report.schedule.is_some()).count();
        if schedules > 0 {
            summary.push_str(&format!("  schedules        {schedules}\n"));
        }
        if !recordings.is_empty() {
            summary.push_str(&format!("  recording rules  {}\n", recordings.len()));
        }
    }

    if !refused.is_empty() {
        let lines = Vec::from_iter(refused.iter().map(|(name, why)| format!("{}: {}", escape(name), escape(why))));
        return Err(Failure::usage(lines.join("\n")));
    }
    if receivers.is_empty() && !rules.valid.is_empty() {
        tracing::warn!("web.reports: the rules notify nobody, because there are no [[alert.receivers]]");
    }
    Ok(summary)
}

/// Returns the folder and its rules. The folder may exist only on the hosts that the configuration is for.
fn listed(config: &Config) -> Option<(&Path, Rules)> {
    let folder = config.web.reports.as_deref()?;
    let rules = read_folder(folder).ok().filter(|_| folder.exists());
    if rules.is_none() {
        tracing::warn!("web.reports: {} cannot be listed, so its rules are not checked", folder.display());
    }
    Some((folder, rules?))
}

fn read_report(path: &Path) -> Result<Report, String> {
    let mut file = ReportFile::read(path).map_err(|problem| problem.to_string())?;
    let (name, text) = file.reports.pop().ok_or("has no report")?;
    let report = Report::read(&name, &text.map_err(|problem| problem.to_string())?);
    report.map_err(|problems| joined(&problems))
}

fn check_csv(file: &CsvFile) -> Result<(), String> {
    file.loggers().map_err(|problems| format!("{}.toml: {}", file.name(), joined(&problems)))?;
    let content = file.content().map_err(|problem| problem.to_string())?;
    metlog_engine::read_csv(&content).map(drop).map_err(|error| error.to_string())
}

fn joined(problems: &[Problem]) -> String {
    Vec::from_iter(problems.iter().map(Problem::to_string)).join("; ")
}

/// Plans queries for an empty warehouse, which finds all mistakes that do not depend on the rows.
struct Planner {
    engine: Engine,
    runtime: Runtime,
    now: i64,
}

impl Planner {
    fn new(folder: &Path) -> Result<Planner, Failure> {
        let store = metlog_sink::forward::empty_store();
        let engine = Engine::new(metlog_engine::Config::default(), store.objects, store.prefix, None);
        let now = chrono::Utc::now().timestamp_micros();
        let reports = Arc::new(ReportTables::new(Some(folder.to_owned()), Library::default()));
        let engine = engine.map_err(Failure::failed)?.with_reports(reports, Some(metlog_promql::evaluate));
        Ok(Planner { engine, runtime: runtime()?, now })
    }

    fn check_rule(&self, rule: &Rule) -> Result<(), String> {
        match self.plan(&rule.prepare(self.now))? {
            Some(schema) => compared_column(rule, &schema).map(drop).map_err(|error| error.to_string()),
            None => Ok(()),
        }
    }

    fn check_report(&self, report: &Report) -> Result<(), String> {
        // Only the rows can supply a default that comes from a parameter's query.
        let Ok(query) = report.with_values(&[]) else { return Ok(()) };
        let range = Range::from_instants(self.now - HOUR, self.now);
        self.plan(&query.prepare(&range, Calendar::default(), self.now)).map(drop)
    }

    /// Returns the columns of the result, or `None` if only a server can know them.
    fn plan(&self, query: &Prepared) -> Result<Option<SchemaRef>, String> {
        if query.timing.is_some() {
            return metlog_promql::check(&query.filled.sql).map(|()| None).map_err(|error| error.message);
        }
        let sql = query.sql_with_empty_tables();
        let engine = self.engine.clone().with_frame(query.frame());
        // Only a server has the status tables, the kept tables, and the saved reports, whose names end with a random
        // number. And a call of a report may fit the reader's time range, although it does not fit this one.
        let needs_server =
            regex!(r"only available from a running|no table `kept\.|CSV file `[^`]*[-_][0-9a-f]{8}`|is not before to");
        match self.runtime.block_on(async { engine.query(&sql).await.map(|rows| rows.schema()) }) {
            Err(error) if needs_server.is_match(&error.message) => Ok(None),
            Ok(schema) => Ok(Some(schema)),
            Err(error) if matches!(error.kind, ErrorKind::Sql | ErrorKind::ReadOnly) => Err(error.message),
            Err(_) => Ok(None),
        }
    }
}

/// Names the files and directories that a user may take for loaded rules. Kubernetes keeps the files of a `ConfigMap`
/// in hidden directories, which are therefore left out.
fn warn_of_ignored(folder: &Path) {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    for path in entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')).map(|entry| entry.path())
    {
        if is_other_yaml(&path) {
            tracing::warn!("web.reports: {} has no rules, and is ignored", path.display());
        } else if files_in(&path).is_ok_and(|files| files.iter().any(|file| is_rule_file(file))) {
            tracing::warn!("web.reports: the files in the subdirectory {} are not read", path.display());
        }
    }
}
