//! Defines the tables `reports.NAME` for the query engine: finds the report or CSV file that a name means, and fills in
//! the report's parameters. The files are read again for every query.
//!
//! A report needs no check of permissions beyond being visible, because its query runs with those of its reader.
use crate::calendar::Calendar;
use crate::catalog::{Broken, ReportCatalog};
use crate::range::{InvalidRange, Micros, Range, Zone, moment_in};
use crate::report::{CsvFile, InvalidValues, Problem, Report, name_of};
use crate::saved::Library;
use crate::statement::Language;
use crate::{exceptions, incidents};
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_engine::{Error, ErrorKind, Permissions, ReportCall, ReportRows, ReportSource, ReportTable, TimeFrame};
use metlog_read::error::nearest::nearest;
use regex::Regex;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The arguments that every report takes, for another time range or zone than its caller's.
const OF_FRAME: [&str; 3] = ["from", "to", "zone"];
/// The most names that an error lists.
const LISTED_MAX: usize = 20;

static TABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?i)(?:\bfrom|\bjoin|[,(])\s*"?reports"?\."#).expect("a constant pattern is valid"));
static OWN_TIME: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?i):from\b|:to\b|\bnow\s*\(|\bcurrent_(?:date|timestamp)\b").expect("a constant pattern is valid")
});

/// Returns true if SQL seems to read a report or a CSV file.
pub fn reads_reports(sql: &str) -> bool {
    TABLE.is_match(sql)
}

/// Returns true if SQL names no time of its own, and seems to read a report. It then counts as using `:from` and `:to`,
/// which it passes on to that report.
pub fn passes_range_on(sql: &str) -> bool {
    reads_reports(sql) && !OWN_TIME.is_match(sql)
}

/// Returns how SQL names a report, without quotes if that is possible.
pub fn table_name(report: &str) -> String {
    let plain = simplified(report);
    let is_plain = plain.starts_with(|c: char| c.is_ascii_alphabetic())
        && plain.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain { format!("reports.{plain}") } else { format!("reports.\"{}\"", report.replace('"', "\"\"")) }
}

/// The reports and CSV files of a folder, the built-in reports, and the saved ones.
#[derive(Debug)]
pub struct ReportTables {
    folder: Option<PathBuf>,
    library: Library,
}

impl ReportTables {
    /// Creates the tables of the folder `web.reports`, and of a warehouse's library.
    pub fn new(folder: Option<PathBuf>, library: Library) -> ReportTables {
        ReportTables { folder, library }
    }

    async fn table(&self, call: ReportCall, now: Micros, reader: &Permissions) -> Result<ReportTable, Error> {
        let folder = self.folder.clone();
        let wanted = simplified(&call.name);
        let (mut catalog, files) = blocking(move || files_named(folder.as_deref(), &wanted)).await?;

        let library = self.library.for_reader(reader);
        if candidates(&catalog, &files, &call.name).is_empty() {
            catalog.add_saved(&library, |name| simplified(name) == simplified(&call.name)).await;
        }
        if let Some(error) = &catalog.error {
            return Err(Error::new(ErrorKind::Storage, format!("the report `{}` was not found. {error}", call.name)));
        }

        match candidates(&catalog, &files, &call.name)[..] {
            [] => Err(self.not_found(&call.name, &library, reader).await),
            [found @ Candidate::Report(report)] => {
                let origin = found.origin();
                let rows = rows_of(report, &call, now).map_err(|error| within(&origin, error))?;
                Ok(ReportTable { origin, rows })
            }
            [found @ Candidate::Csv(file)] => {
                let origin = found.origin();
                let rows =
                    content_of(file.clone(), &call, reader.clone()).await.map_err(|error| within(&origin, error))?;
                Ok(ReportTable { origin, rows })
            }
            [found @ Candidate::Broken(broken)] => Err(within(&found.origin(), invalid(listed(&broken.problems)))),
            [first, second, ..] => {
                Err(invalid(format!("`{}` could be {} or {}: rename one", call.name, first.origin(), second.origin())))
            }
        }
    }

    async fn not_found(&self, name: &str, library: &Library, reader: &Permissions) -> Error {
        let Some(folder) = self.folder.clone() else {
            let catalog = ReportCatalog::all(None, library).await;
            return no_report(
                name,
                &catalog,
                Vec::new(),
                "; for reports and CSV files in a directory, set `web.reports`",
            );
        };
        let catalog = ReportCatalog::all(Some(&folder), library).await;
        let of_folder = catalog.broken.iter().find(|broken| Path::new(&broken.file) == folder);
        let note = of_folder.map(|broken| format!("; web.reports: {}", listed(&broken.problems))).unwrap_or_default();

        no_report(name, &catalog, self.csv_names(reader).await.unwrap_or_default(), &note)
    }

    /// Returns the names of the reports and CSV files that `reader` may read, in order.
    async fn all_names(&self, reader: &Permissions) -> Result<Vec<String>, Error> {
        let library = self.library.for_reader(reader);
        let catalog = ReportCatalog::all(self.folder.as_deref(), &library).await;
        if let Some(error) = &catalog.error {
            return Err(Error::new(ErrorKind::Storage, format!("the reports cannot be listed. {error}")));
        }

        let mut names = self.csv_names(reader).await?;
        names.extend(catalog.reports.into_iter().map(|report| report.name));
        names.sort();
        names.dedup();
        Ok(names)
    }

    async fn csv_names(&self, reader: &Permissions) -> Result<Vec<String>, Error> {
        let Some(folder) = self.folder.clone() else { return Ok(Vec::new()) };
        let reader = reader.clone();
        let readable = move || {
            let files = CsvFile::all_in(&folder).into_iter().filter(|file| file.is_for(&reader) == Ok(true));
            Vec::from_iter(files.map(|file| file.name()))
        };
        blocking(readable).await
    }
}

impl ReportSource for ReportTables {
    fn define<'a>(
        &'a self,
        call: ReportCall,
        now: Micros,
        reader: &'a Permissions,
    ) -> BoxFuture<'a, Result<ReportTable, Error>> {
        self.table(call, now, reader).boxed()
    }

    fn names<'a>(&'a self, reader: &'a Permissions) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        self.all_names(reader).boxed()
    }
}

/// Something that a table's name may mean.
#[derive(Clone, Copy)]
enum Candidate<'c> {
    Report(&'c Report),
    Broken(&'c Broken),
    Csv(&'c CsvFile),
}

impl Candidate<'_> {
    fn name(self) -> String {
        match self {
            Candidate::Report(report) => report.name.clone(),
            Candidate::Broken(broken) => broken.name(),
            Candidate::Csv(file) => file.name(),
        }
    }

    /// Returns the name of the file. A rule file has several reports, which are therefore named instead.
    fn origin(self) -> String {
        let path = match self {
            Candidate::Report(report) => {
                report.file.as_deref().filter(|file| name_of(Path::new(file)) == report.name).map(Path::new)
            }
            Candidate::Broken(broken) => broken.saved.is_none().then(|| Path::new(&broken.file)),
            Candidate::Csv(file) => Some(file.path.as_path()),
        };
        path.and_then(Path::file_name)
            .map_or_else(|| format!("the report {}", self.name()), |it| it.display().to_string())
    }

    fn is_built_in(self) -> bool {
        matches!(self, Candidate::Report(report) if report.is_built_in)
    }
}

/// Returns a name as SQL can have it without quotes: `Unique-users` becomes `unique_users`.
fn simplified(name: &str) -> String {
    name.to_lowercase().replace(['-', ' '], "_")
}

/// Reads only the files that can have the table with this simplified name. This call blocks.
fn files_named(folder: Option<&Path>, wanted: &str) -> (ReportCatalog, Vec<CsvFile>) {
    // The name of a Prometheus rule begins with that of its file.
    let is_wanted =
        |name: &str| wanted.strip_prefix(&simplified(name)).is_some_and(|it| it.is_empty() || it.starts_with(':'));
    (ReportCatalog::load(folder, &is_wanted), folder.map(CsvFile::all_in).unwrap_or_default())
}

/// Returns what a name means. The exact name wins over a simplified one, and then a file over a built-in report.
fn candidates<'c>(catalog: &'c ReportCatalog, files: &'c [CsvFile], name: &str) -> Vec<Candidate<'c>> {
    let all = catalog.reports.iter().map(Candidate::Report).chain(catalog.broken.iter().map(Candidate::Broken));
    let all = all.filter(|it| !matches!(it, Candidate::Broken(broken) if Path::new(&broken.file).is_dir()));
    let all = all.chain(files.iter().map(Candidate::Csv));
    let mut found = Vec::from_iter(all.filter(|it| simplified(&it.name()) == simplified(name)));

    let rank = |it: &Candidate<'_>| (it.name() != name, it.is_built_in());
    let best = found.iter().map(rank).min();
    found.retain(|it| Some(rank(it)) == best);
    found
}

fn no_report(name: &str, catalog: &ReportCatalog, mut names: Vec<String>, note: &str) -> Error {
    names.extend(catalog.reports.iter().map(|report| report.name.clone()));
    // The name of a saved report ends with a random number, which nobody remembers.
    let longer = names.iter().find(|known| simplified(known).starts_with(&format!("{}_", simplified(name))));
    let hint = match nearest(name, names.iter().map(String::as_str)).or(longer.map(String::as_str)) {
        Some(meant) => format!("did you mean {}?", table_name(meant)),
        None if names.len() > LISTED_MAX => format!("available: {}, …", names[..LISTED_MAX].join(", ")),
        None => format!("available: {}", names.join(", ")),
    };
    invalid(format!("no report or CSV file `{name}`{note}; {hint}"))
}

async fn content_of(file: CsvFile, call: &ReportCall, reader: Permissions) -> Result<ReportRows, Error> {
    if let Some((name, _)) = call.arguments.iter().find(|(name, _)| !OF_FRAME.contains(&name.as_str())) {
        return Err(invalid(format!("a CSV file has no parameter `{name}`")));
    }
    let read = move || {
        let settings = format!("{}.toml", file.name());
        if !file.is_for(&reader).map_err(|problems| within(&settings, invalid(listed(&problems))))? {
            let message = format!("a reader of some loggers may read it only if {settings} lists one under `loggers`");
            return Err(Error::new(ErrorKind::Forbidden, message));
        }
        file.content().map(ReportRows::Csv).map_err(invalid)
    };
    blocking(read).await?
}

/// Returns a report's query with the call's values, time range and zone filled in.
fn rows_of(report: &Report, call: &ReportCall, now: Micros) -> Result<ReportRows, Error> {
    // SQL has made the names lower case.
    let declared = |name: &String| {
        let all = || report.parameters.iter().map(|parameter| &parameter.name);
        all().find(|it| *it == name).or_else(|| all().find(|it| it.eq_ignore_ascii_case(name))).unwrap_or(name).clone()
    };
    let values = call.arguments.iter().filter(|(name, _)| !OF_FRAME.contains(&name.as_str()));
    let values = Vec::from_iter(values.map(|(name, text)| (declared(name), text.clone())));
    let query = report.with_values(&values).map_err(invalid)?;

    let used = query.statement.language.names(&query.statement.text);
    if let Some(name) = [exceptions::PARAMETER, incidents::PARAMETER].iter().find(|name| used.contains(name)) {
        return Err(invalid(format!("a report that reads :{name} cannot be a table: write :{name} in the query")));
    }

    let calendar = match argument(call, "zone")?.or(call.frame.zone.as_deref()) {
        Some(zone) if zone != Zone::Utc.name() => Calendar::from_name(zone)
            .ok_or_else(|| invalid(format!("the time zone `{zone}` is unknown: write a name such as Asia/Tokyo")))?,
        _ => Calendar::default(),
    };
    let needs_start = query.chart.is_some()
        || query.statement.language == Language::Promql
        || used.iter().any(|name| ["from", "bucket"].contains(name));
    let Ends { start, end } = ends(report, call, calendar, now)?;
    let needs_start =
        needs_start || if end.is_some() { reads_reports(&query.statement.text) } else { used.contains(&"to") };
    if needs_start && start.is_none() {
        let call = format!("{}(from => '-30d')", table_name(&report.name));
        return Err(invalid(format!(
            "needs a time range: give the query one, write {call}, or set `from` in the report"
        )));
    }
    let end = end.unwrap_or(now);
    let range = start.map(|start| (start, end));
    let filled_in = start.map_or_else(|| Range::usual(end), |start| Range::from_instants(start, end));
    if filled_in.start >= filled_in.end {
        return Err(invalid(InvalidRange::Empty(filled_in.from, filled_in.to)));
    }

    let prepared = query.prepare(&filled_in, calendar, now);
    Ok(match prepared.timing.transpose()? {
        Some(timing) => ReportRows::Evaluated(metlog_promql::rows_request(&prepared.filled.sql, timing)),
        None => ReportRows::Sql(prepared.filled.sql, TimeFrame { range, zone: Some(calendar.name()) }),
    })
}

/// Returns the start and the end of a report's range, where there is one: the call's, or else the caller's, or else the
/// report's own.
fn ends(report: &Report, call: &ReportCall, calendar: Calendar, now: Micros) -> Result<Ends, Error> {
    // `-7d` must mean the same days whenever the caller's range is computed again.
    let now = call.frame.range.map_or(now, |(_, to)| to.min(now));
    let read = |typed: Option<&str>, mistake: fn(String) -> InvalidRange| {
        let moment = |typed: &str| moment_in(calendar, typed, now).ok_or_else(|| invalid(mistake(typed.to_owned())));
        typed.map(moment).transpose()
    };
    let start = read(argument(call, "from")?, InvalidRange::From)?;
    let end = read(argument(call, "to")?, InvalidRange::To)?;

    Ok(match (call.frame.range, start) {
        (Some((from, to)), _) => Ends { start: start.or(Some(from)), end: end.or(Some(to)) },
        // As on the report's page, another start ends at the present.
        (None, Some(_)) => Ends { start, end },
        (None, None) => Ends {
            start: read(report.from.as_deref(), InvalidRange::From)?,
            end: end.or(read(report.to.as_deref(), InvalidRange::To)?),
        },
    })
}

struct Ends {
    start: Option<Micros>,
    end: Option<Micros>,
}

fn argument<'c>(call: &'c ReportCall, name: &str) -> Result<Option<&'c str>, Error> {
    let mut texts = call.arguments.iter().filter(|(given, _)| given == name).map(|(_, text)| text.as_str());
    match (texts.next(), texts.next()) {
        (only, None) => Ok(only),
        _ => Err(invalid(InvalidValues::Repeated { name: name.to_owned() })),
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Sql, reason.to_string())
}

fn within(origin: &str, error: Error) -> Error {
    Error::new(error.kind, format!("{origin}: {}", error.message))
}

fn listed(problems: &[Problem]) -> String {
    Vec::from_iter(problems.iter().map(Problem::to_string)).join("; ")
}
