//! A rule: a report (`title`, `sql` or `promql`, parameters with their defaults) with an `[alert]` table.
use super::defaults::{self, length};
use super::details::Details;
use super::instances::label_name;
use crate::chart::Template;
use crate::number::rounded;
use crate::parameter::{INTERVAL, RATE_INTERVAL, Value as Literal, bucket_seconds};
use crate::range::{Micros, Range, usual_length};
use crate::statement::{Language, Prepared, Statement};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use toml::{Table, Value};

/// Maximum number of rules.
pub const RULES_MAX: usize = 200;
/// Maximum size of a rule file.
const FILE_BYTES_MAX: u64 = 256 * 1024;
/// The `severity` label of a rule that sets none.
pub const DEFAULT_SEVERITY: &str = "warning";
/// The default evaluation interval.
const EVERY: Duration = Duration::from_secs(60);
/// The minimum evaluation interval.
const EVERY_MIN: Duration = Duration::from_secs(1);
/// The longest duration that a rule may specify.
const TIME_MAX: Duration = Duration::from_secs(366 * 86_400);
/// The default span from `:from` to `:to`.
const WINDOW: Duration = Duration::from_secs(3_600);

/// The parameter for the length of a chart's buckets.
const BUCKET: &str = "bucket";

/// Precedes PromQL in [`Rule::sql`]. Programs build a rule with a literal, so it cannot get a field for its language.
const PROMQL_MARK: &str = "# PromQL\n";

/// The comparison under which a value breaches the threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// `>`
    Above,
    /// `>=`
    AtLeast,
    /// `<`
    Below,
    /// `<=`
    AtMost,
    /// `==`
    Equal,
    /// `!=`
    Other,
    /// `any`: every value does.
    Any,
}

impl Comparison {
    pub(super) const SYMBOLS: [(&str, Comparison); 7] = [
        (">=", Comparison::AtLeast),
        ("<=", Comparison::AtMost),
        ("==", Comparison::Equal),
        ("!=", Comparison::Other),
        (">", Comparison::Above),
        ("<", Comparison::Below),
        ("=", Comparison::Equal),
    ];

    /// True if the value breaches the threshold.
    pub fn holds(self, value: f64, threshold: f64) -> bool {
        match self {
            Comparison::Above => value > threshold,
            Comparison::AtLeast => value >= threshold,
            Comparison::Below => value < threshold,
            Comparison::AtMost => value <= threshold,
            Comparison::Equal => value == threshold,
            Comparison::Other => value != threshold,
            Comparison::Any => true,
        }
    }

    /// The operator, as written in a rule.
    pub fn symbol(self) -> &'static str {
        Comparison::SYMBOLS.iter().find(|(_, comparison)| *comparison == self).map_or("any", |(symbol, _)| symbol)
    }

    /// True if the smaller of two values is the worse one.
    pub fn is_downward(self) -> bool {
        matches!(self, Comparison::Below | Comparison::AtMost)
    }
}

/// A rule that can be evaluated.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    /// Name of its file, without `.toml`.
    pub name: String,
    /// The report's title.
    pub title: String,
    /// What it runs, with parameters such as `:from`. See [`Rule::statement`] for PromQL.
    pub sql: String,
    /// Values of the report's parameters.
    pub parameters: Vec<(String, Literal)>,
    /// See [`Comparison`].
    pub comparison: Comparison,
    /// The threshold that values are compared with.
    pub threshold: f64,
    /// The column to compare; defaults to the last numeric one.
    pub column: Option<String>,
    /// How long a breach must last before a notification is sent, in µs.
    pub hold: Micros,
    /// Time between two evaluations, in µs.
    pub every: Micros,
    /// The span from `:from` to `:to`, in µs.
    pub window: Micros,
    /// The `severity` label.
    pub severity: String,
}

/// Why a file is not a valid rule: the file, the line if known, and the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleError {
    /// Name of its file, without `.toml`.
    pub name: String,
    /// The message for the owner.
    pub message: String,
}

/// Keys of `[alert]`.
const KEYS: [&str; 9] = ["threshold", "column", "for", "every", "window", "severity", "receiver", "labels", "runbook"];

impl Rule {
    /// The rule in a report's text; `None` if the report has no `[alert]`.
    ///
    /// # Errors
    /// [`RuleError`].
    pub fn read(name: &str, text: &str) -> Result<Option<Rule>, RuleError> {
        let wrong = |message: String| RuleError { name: name.to_owned(), message };
        let invalid = |error: InvalidKey| wrong(error.to_string());
        let report: Table = text.parse().map_err(|error: toml::de::Error| {
            // The error gives the line and column, then an excerpt.
            wrong(error.to_string().trim().lines().next().unwrap_or_default().to_owned())
        })?;
        let Some(alert) = report.get("alert") else { return Ok(None) };
        let alert = alert.as_table().ok_or_else(|| wrong("alert: must be a table `[alert]`".to_owned()))?;
        if let Some(key) = alert.keys().find(|key| !KEYS.contains(&key.as_str())) {
            return Err(wrong(format!("alert.{key}: unknown key; available: {}", KEYS.join(", "))));
        }
        text_of(alert, "alert.", "runbook").map_err(invalid)?;
        receiver_names(alert).map_err(invalid)?;
        check_labels(alert).map_err(invalid)?;
        let sql = text_of(&report, "", "sql").map_err(invalid)?.filter(|sql| !sql.trim().is_empty());
        let promql = text_of(&report, "", "promql").map_err(invalid)?.filter(|promql| !promql.trim().is_empty());
        if sql.is_some() && promql.is_some() {
            return Err(wrong("promql: a report has either `sql` or `promql`".to_owned()));
        }
        let (comparison, threshold) = match alert.get("threshold") {
            // As in Prometheus, the expression is the condition.
            None if promql.is_some() => (Comparison::Any, 0.0),
            _ => threshold(alert).map_err(invalid)?,
        };
        let lists = defaults::lists(&report).map_err(|error| wrong(error.to_string()))?;
        let filled = |language, text| crate::lists::fill(&Statement { language, text }, &lists).text;
        let promql = promql.map(|promql| format!("{PROMQL_MARK}{}", filled(Language::Promql, promql)));
        let sql = sql.map(|sql| filled(Language::Sql, sql)).or(promql);
        let parameters = defaults::values(&report);
        let chart = Template::from_report(&report).map_err(|error| wrong(error.to_string()))?;
        let is_zero_a_breach = comparison != Comparison::Any && comparison.holds(0.0, threshold);
        let sql = match chart.map(|chart| chart.fill(&parameters, &lists)?.alert_statement(is_zero_a_breach)) {
            Some(Ok(Statement { language: Language::Sql, text })) => Some(text),
            Some(Ok(Statement { language: Language::Promql, text })) => Some(format!("{PROMQL_MARK}{text}")),
            Some(Err(error)) => return Err(wrong(error.to_string())),
            None => sql,
        };
        let time = |key: &str, default: Duration| duration(alert, key, default).map_err(invalid);
        // The window defaults to the report's time range.
        let shown = report.get("from").and_then(Value::as_str).and_then(usual_length);
        let shown = shown.map_or(WINDOW, |at| Duration::from_micros(at.unsigned_abs()));
        let every = time("every", EVERY)?;
        let hold = time("for", Duration::ZERO)?;
        let window = time("window", shown)?;
        if every < EVERY_MIN {
            return Err(wrong("alert.every: must be at least 1s".to_owned()));
        }
        let micros = |time: Duration| time.as_micros() as Micros;
        let mut rule = Rule {
            name: name.to_owned(),
            title: text_of(&report, "", "title").map_err(invalid)?.unwrap_or_else(|| name.to_owned()),
            sql: sql.ok_or_else(|| wrong("sql: is required".to_owned()))?,
            parameters,
            comparison,
            threshold,
            column: text_of(alert, "alert.", "column").map_err(invalid)?,
            hold: micros(hold),
            every: micros(every),
            window: micros(window),
            severity: text_of(alert, "alert.", "severity")
                .map_err(invalid)?
                .unwrap_or_else(|| DEFAULT_SEVERITY.to_owned()),
        };
        // A threshold is chosen for the buckets that the report opens with.
        let statement = rule.statement();
        if statement.language.names(&statement.text).iter().any(|name| [BUCKET, INTERVAL, RATE_INTERVAL].contains(name))
        {
            let range = Range { from: String::new(), to: String::new(), start: 0, end: micros(shown) };
            rule.parameters.push((BUCKET.to_owned(), Literal::Seconds(bucket_seconds(&range))));
        }
        Ok(Some(rule))
    }

    /// The seconds of its `:bucket`, if its query has that.
    pub fn bucket_seconds(&self) -> Option<i64> {
        self.parameters.iter().find_map(|(name, value)| match value {
            Literal::Seconds(seconds) if name == BUCKET => Some(*seconds),
            _ => None,
        })
    }

    /// The same rule for another expression.
    pub fn with_promql(&self, promql: &str) -> Rule {
        Rule { sql: format!("{PROMQL_MARK}{promql}"), ..self.clone() }
    }

    /// Its SQL for the window that ends at `now`, with all parameters filled in.
    pub fn sql_at(&self, now: Micros) -> String {
        self.prepare(now).filled.sql
    }

    /// Its query as it was written.
    pub fn statement(&self) -> Statement {
        let promql = self.sql.strip_prefix(PROMQL_MARK);
        let (language, text) = promql.map_or((Language::Sql, &*self.sql), |promql| (Language::Promql, promql));
        Statement { language, text: text.to_owned() }
    }

    /// Its query for the window that ends at `now`.
    pub fn prepare(&self, now: Micros) -> Prepared {
        self.prepare_between(now - self.window, now)
    }

    /// A value with as few digits as still show on which side of the threshold it is.
    pub fn format_value(&self, value: f64) -> String {
        let side = |number: f64| number.partial_cmp(&self.threshold);
        let mut texts = std::iter::once(rounded(value)).chain((1..16).map(|places| format!("{value:.places$}")));
        let is_close = |shown: f64| (shown - value).abs() <= 0.005 * value.abs();
        let found = texts.find(|text| text.parse().is_ok_and(|shown| side(shown) == side(value) && is_close(shown)));
        found.unwrap_or_else(|| value.to_string())
    }

    /// Its threshold, as a file has it: `> 5` or `any`.
    pub fn condition(&self) -> String {
        match self.comparison {
            Comparison::Any => self.comparison.symbol().to_owned(),
            comparison => format!("{} {}", comparison.symbol(), self.threshold),
        }
    }
}

/// The receivers that a report's rule names. They are no field of [`Rule`], because programs build that with a literal.
pub fn receivers_of(text: &str) -> Vec<String> {
    // Few rules name one, and all are read every second.
    let report: Option<Table> = text.contains("receiver").then(|| text.parse().ok()).flatten();
    report.and_then(|report| receiver_names(report.get("alert")?.as_table()?).ok()).unwrap_or_default()
}

fn receiver_names(alert: &Table) -> Result<Vec<String>, InvalidKey> {
    let Some(value) = alert.get("receiver") else { return Ok(Vec::new()) };
    let names = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let wrong = |name: &Value| InvalidKey::NotText { path: "alert.receiver".to_owned(), value: name.clone() };
    names.iter().map(|name| name.as_str().map(str::to_owned).ok_or_else(|| wrong(name))).collect()
}

/// The rules of one round.
#[derive(Debug, Default)]
pub struct Rules {
    /// Those that can be evaluated.
    pub valid: Vec<Rule>,
    /// The others.
    pub errors: Vec<RuleError>,
    /// The receivers that rules name, by rule.
    pub receivers: BTreeMap<String, Vec<String>>,
    /// By rule.
    pub details: BTreeMap<String, Details>,
}

impl Rules {
    /// Adds a rule that was read from this text.
    pub fn add(&mut self, rule: Rule, text: &str) {
        self.receivers.insert(rule.name.clone(), receivers_of(text));
        self.details.insert(rule.name.clone(), Details::of(text));
        self.valid.push(rule);
    }

    /// The names of all, valid or not.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.valid.iter().map(|rule| rule.name.as_str()).chain(self.errors.iter().map(|error| error.name.as_str()))
    }
}

/// What is wrong with one key of a report's rule.
#[derive(Debug, thiserror::Error)]
enum InvalidKey {
    #[error("{path}: must be a string, not {value}")]
    NotText { path: String, value: Value },
    #[error("alert.labels: must be a table `[alert.labels]`")]
    LabelsNotTable,
    #[error("alert.labels.{0}: must be letters, digits and `_`, and not `alertname` or `rule`")]
    LabelName(String),
    #[error("alert.threshold: is required")]
    MissingThreshold,
    #[error("alert.threshold: must be a number, or a comparison such as \"> 5\" or \"<= 0.1\", not {0}")]
    NotThreshold(Value),
    #[error("alert.{key}: must be a duration such as \"5m\", not {value}")]
    NotDuration { key: String, value: Value },
}

/// The string under a key, if there is one. `prefix` says in an error where the table is: `alert.`.
fn text_of(table: &Table, prefix: &str, key: &str) -> Result<Option<String>, InvalidKey> {
    match table.get(key) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        Some(other) => Err(InvalidKey::NotText { path: format!("{prefix}{key}"), value: other.clone() }),
    }
}

fn check_labels(alert: &Table) -> Result<(), InvalidKey> {
    let Some(labels) = alert.get("labels") else { return Ok(()) };
    let labels = labels.as_table().ok_or(InvalidKey::LabelsNotTable)?;
    for name in labels.keys() {
        text_of(labels, "alert.labels.", name)?;
        if label_name(name, false) != *name {
            return Err(InvalidKey::LabelName(name.clone()));
        }
    }
    Ok(())
}

/// `"> 5"`, `"any"`, or a number that must not be exceeded.
fn threshold(alert: &Table) -> Result<(Comparison, f64), InvalidKey> {
    let wrong = |value: &Value| InvalidKey::NotThreshold(value.clone());
    match alert.get("threshold") {
        None => Err(InvalidKey::MissingThreshold),
        Some(Value::Integer(number)) => Ok((Comparison::Above, *number as f64)),
        Some(Value::Float(number)) if number.is_finite() => Ok((Comparison::Above, *number)),
        Some(Value::String(text)) if text.trim() == Comparison::Any.symbol() => Ok((Comparison::Any, 0.0)),
        Some(value @ Value::String(text)) => {
            let text = text.trim();
            let found = Comparison::SYMBOLS.iter().find_map(|(symbol, it)| Some((*it, text.strip_prefix(symbol)?)));
            let (comparison, rest) = found.unwrap_or((Comparison::Above, text));
            let number = rest.trim().parse::<f64>().ok().filter(|number| number.is_finite());
            number.map(|number| (comparison, number)).ok_or_else(|| wrong(value))
        }
        Some(other) => Err(wrong(other)),
    }
}

/// `"90s"`, `"5m"`, `"1h30m"`, `"2d"`.
fn duration(alert: &Table, key: &str, default: Duration) -> Result<Duration, InvalidKey> {
    let wrong = |value: &Value| InvalidKey::NotDuration { key: key.to_owned(), value: value.clone() };
    match alert.get(key) {
        None => Ok(default),
        Some(value @ Value::String(text)) => length(text).filter(|time| *time <= TIME_MAX).ok_or_else(|| wrong(value)),
        Some(other) => Err(wrong(other)),
    }
}

/// The rules in a folder, sorted by name; a missing folder has none.
///
/// # Errors
/// If the folder exists but cannot be listed, which says nothing about the rules in it.
pub fn read_folder(folder: &Path) -> std::io::Result<Rules> {
    let mut rules = Rules::default();
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(rules),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
    files.sort();
    for path in files {
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let is_large = path.metadata().is_ok_and(|meta| meta.len() > FILE_BYTES_MAX);
        let text = if is_large {
            Err(format!("larger than {FILE_BYTES_MAX} bytes"))
        } else {
            std::fs::read_to_string(&path).map_err(|error| format!("cannot be read: {error}"))
        };
        let read = text.map_err(|message| RuleError { name: name.clone(), message });
        match read.and_then(|text| Ok((Rule::read(&name, &text)?, text))) {
            Ok((Some(_), _)) if rules.valid.len() >= RULES_MAX => {
                rules.errors.push(RuleError { name, message: format!("there are more than {RULES_MAX} rules") });
            }
            Ok((Some(rule), text)) => rules.add(rule, &text),
            Ok((None, _)) => (),
            Err(error) => rules.errors.push(error),
        }
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = "title = \"Errors\"\nsql = \"select 1\"\n";

    fn read(alert: &str) -> Result<Rule, String> {
        let parameters = "[[parameters]]\nname = \"logger\"\ndefault = \"sync\"\n[[parameters]]\nname = \"step\"\ntype = \"interval\"\ndefault = \"1m\"\n";
        let text = format!("{REPORT}from = \"-24h\"\n{parameters}[alert]\n{alert}");
        Rule::read("errors", &text).map(Option::unwrap).map_err(|error| error.message)
    }

    #[test]
    fn a_rule_is_a_report_with_a_threshold() {
        assert_eq!(Rule::read("errors", REPORT), Ok(None));
        let rule = read("threshold = \"<= 0.5\"\nfor = \"1h30m\"\nevery = \"10s\"\ncolumn = \"n\"").unwrap();
        assert_eq!((rule.comparison, rule.threshold, rule.column.as_deref()), (Comparison::AtMost, 0.5, Some("n")));
        assert_eq!((rule.hold, rule.every, rule.severity.as_str()), (5_400_000_000, 10_000_000, "warning"));
        let expected = [("logger", Literal::Text("sync".to_owned())), ("step", Literal::Seconds(60))];
        assert_eq!(rule.parameters, expected.map(|(name, value)| (name.to_owned(), value)));
        assert_eq!(rule.window, 86_400_000_000, "what the report shows");
        assert_eq!(read("threshold = 5").unwrap().comparison, Comparison::Above);
    }

    #[test]
    fn a_value_is_not_rounded_past_its_threshold() {
        let rule = read("threshold = \"< 99.99\"").unwrap();
        assert_eq!([99.96, 99.98951, 12.345].map(|value| rule.format_value(value)), ["99.96", "99.9895", "12.3"]);
    }

    #[test]
    fn promql_needs_no_threshold() {
        let text = "promql = 'up{job=$job} == 0'\n[[parameters]]\nname = 'job'\ndefault = 'node'\n[alert]\n";
        let rule = Rule::read("down", text).unwrap().unwrap();
        assert_eq!((rule.statement().language, rule.condition().as_str()), (Language::Promql, "any"));
        assert_eq!(rule.prepare(0).filled.sql, "up{job=\"node\"} == 0");
        assert_eq!(Rule::read("down", &format!("{text}threshold = 1")).unwrap().unwrap().condition(), "> 1");
        assert!(Rule::read("down", &format!("sql = 'select 1'\n{text}")).unwrap_err().message.contains("either"));
    }

    #[test]
    fn mistakes_name_the_key() {
        for (alert, why) in [
            ("", "alert.threshold: is required"),
            ("threshold = \"> many\"", "alert.threshold: must be a number"),
            ("threshold = nan", "alert.threshold: must be a number"),
            ("threshold = 1\nfor = 5", "alert.for: must be a duration such as \"5m\", not 5"),
            ("threshold = 1\nfor = \"5\"", "alert.for: must be a duration"),
            ("threshold = 1\nevery = \"0s\"", "alert.every: must be at least 1s"),
            ("threshold = 1\nevry = \"1s\"", "alert.evry: unknown key; available: threshold"),
            ("threshold = 1\nlabels = { a = 1 }", "alert.labels.a: must be a string"),
            ("threshold = 1\nlabels = { rule = \"a\" }", "alert.labels.rule: must be letters"),
            ("threshold = ", "TOML parse error at line 12, column 13"),
        ] {
            let found = read(alert).unwrap_err();
            assert!(found.starts_with(why), "{found}");
        }
        let none = Rule::read("x", "title = \"t\"\n[alert]\nthreshold = 1").unwrap_err();
        assert_eq!(none.message, "sql: is required");
    }
}
