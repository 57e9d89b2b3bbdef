//! An alert rule: a report's title, query and parameter defaults, with the settings from its `[alert]` table.
mod definition;
pub(crate) mod details;
pub(crate) mod instances;
pub(crate) mod template;
pub(crate) mod units;
pub(crate) mod window;

use details::Details;
use metlog_reports::incidents::RULE_SQL;
use metlog_reports::number::rounded;
use metlog_reports::parameter::Value as Literal;
use metlog_reports::range::Micros;
use metlog_reports::report::Problem;
use metlog_reports::statement::{Language, Prepared, Statement};

/// The `severity` label of a rule that sets none.
pub(crate) const DEFAULT_SEVERITY: &str = "warning";

/// The parameter for the length of a chart's buckets.
pub(crate) const BUCKET: &str = "bucket";

/// The comparison under which a value breaches the threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// `>`: a value above the threshold is a breach.
    Above,
    /// `>=`: a value at or above the threshold is a breach.
    AtLeast,
    /// `<`: a value below the threshold is a breach.
    Below,
    /// `<=`: a value at or below the threshold is a breach.
    AtMost,
    /// `==`: a value equal to the threshold is a breach.
    Equal,
    /// `!=`: any value other than the threshold is a breach.
    Other,
    /// `any`: every value is a breach.
    Any,
}

impl Comparison {
    pub(crate) const SYMBOLS: [(&str, Comparison); 7] = [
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
    /// The name of the rule's file, without `.toml`.
    pub name: String,
    /// The report's title.
    pub title: String,
    /// The query as it was written, with parameters such as `:from`.
    pub statement: Statement,
    /// Values of the report's parameters.
    pub parameters: Vec<(String, Literal)>,
    /// How values are compared with `threshold`.
    pub comparison: Comparison,
    /// The threshold that values are compared with.
    pub threshold: f64,
    /// The column to compare; defaults to the last numeric one.
    pub column: Option<String>,
    /// How long the threshold must stay breached before a notification is sent, in µs. The file calls this `for`.
    pub hold: Micros,
    /// Time between two evaluations, in µs.
    pub every: Micros,
    /// The length of the time from `:from` to `:to`, in µs.
    pub window: Micros,
    /// The `severity` label.
    pub severity: String,
    /// What a notification says besides the value.
    pub details: Details,
    /// The names of the receivers to notify, from `alert.receiver`.
    pub receivers: Vec<String>,
}

/// Why a file is not a valid rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleError {
    /// The name of the rule's file, without `.toml`.
    pub name: String,
    /// A description of the problem, for the rule's author.
    pub message: String,
}

impl RuleError {
    pub(crate) fn from_problems(name: &str, problems: &[Problem]) -> RuleError {
        RuleError { name: name.to_owned(), message: Vec::from_iter(problems.iter().map(Problem::to_string)).join("; ") }
    }
}

impl Rule {
    /// Returns the value of `:bucket`, in seconds, if the query uses that parameter.
    pub fn bucket_seconds(&self) -> Option<i64> {
        self.parameters.iter().find_map(|(name, value)| match value {
            Literal::Seconds(seconds) if name == BUCKET => Some(*seconds),
            _ => None,
        })
    }

    /// Returns a copy of the rule with another PromQL expression as the query.
    pub fn with_promql(&self, promql: &str) -> Rule {
        Rule { statement: Statement { language: Language::Promql, text: promql.to_owned() }, ..self.clone() }
    }

    /// Returns the SQL for the window that ends at `now`, with all parameters filled in.
    pub fn sql_at(&self, now: Micros) -> String {
        self.prepare(now).filled.sql
    }

    /// Returns true if the value is beyond the threshold.
    pub(crate) fn is_breach(&self, value: f64) -> bool {
        self.comparison.holds(value, self.threshold)
    }

    /// Returns true if the query is in PromQL.
    pub fn is_promql(&self) -> bool {
        self.statement.language == Language::Promql
    }

    /// Returns true if the rule alerts only on the incidents that justify calling someone, and not on every row.
    /// Without the setting `paging`, a rule does so if its query begins like that of the built-in rule.
    pub fn pages(&self) -> bool {
        let mut words = self.statement.text.split_whitespace();
        self.details.paging.unwrap_or_else(|| RULE_SQL.split_whitespace().all(|word| words.next() == Some(word)))
    }

    /// Returns true if the rules differ at most in their details and receivers. A result of one then holds for the
    /// other too.
    pub(crate) fn is_same_check(&self, other: &Rule) -> bool {
        let Rule {
            name,
            title,
            statement,
            parameters,
            comparison,
            threshold,
            column,
            hold,
            every,
            window,
            severity,
            details: _,
            receivers: _,
        } = self;

        (name, title, severity) == (&other.name, &other.title, &other.severity)
            && (statement, parameters) == (&other.statement, &other.parameters)
            && (comparison, threshold, column) == (&other.comparison, &other.threshold, &other.column)
            && (hold, every, window) == (&other.hold, &other.every, &other.window)
    }

    /// Returns the query for the window that ends at `now`, ready to run.
    pub fn prepare(&self, now: Micros) -> Prepared {
        self.prepare_between(now - self.window, now)
    }

    /// Formats a value with few digits, but enough to show on which side of the threshold the value lies.
    pub(crate) fn format_value(&self, value: f64) -> String {
        let side = |number: f64| number.partial_cmp(&self.threshold);
        let mut texts = std::iter::once(rounded(value)).chain((1..16).map(|places| format!("{value:.places$}")));
        let is_close = |shown: f64| (shown - value).abs() <= 0.005 * value.abs();
        let found = texts.find(|text| text.parse().is_ok_and(|shown| side(shown) == side(value) && is_close(shown)));
        found.unwrap_or_else(|| value.to_string())
    }

    /// Returns the threshold as a rule file spells it: `> 5` or `any`.
    pub fn condition(&self) -> String {
        match self.comparison {
            Comparison::Any => self.comparison.symbol().to_owned(),
            comparison => format!("{} {}", comparison.symbol(), self.threshold),
        }
    }
}
