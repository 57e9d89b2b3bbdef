//! Translates a filter on `metrics` into conditions on the labels of Prometheus's series.
//!
//! Metrics that arrive by the protocols statsd and OTLP have tags, which a filter can test. Series from Prometheus have
//! labels instead. With this translation, one search selects both. For example, the filter on the left becomes the
//! condition on the right:
//!
//! ```text
//! tags.mode!=idle service=shop    mode!=idle and (service=shop or (service="" and service_name=shop) or job=shop)
//! ```
use crate::Operator;
use crate::expression::{Expression, Literal, Test};
use crate::{Filter, places};
use metlog_model::table::Table;

/// The labels that can name a series' service, with the preferred one first.
const OF_SERVICE: [&str; 3] = ["service", "service_name", "job"];
/// The labels that can name a series' host. `scraped_by` names the listener that fetched the series. For a series from
/// `localhost`, `instance` does not name the host, but the listener's name does.
const OF_HOST: [&str; 4] = ["instance", "hostname", "host_name", "scraped_by"];

/// A condition on the labels of a series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// One label passes a test. A missing label has the empty value.
    Is(Matcher),
    /// All of these hold. None of them is an `All`.
    All(Vec<Condition>),
    /// At least one of these holds. None of them is an `Any`.
    Any(Vec<Condition>),
}

/// A test of one label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Matcher {
    /// The label's name.
    pub label: String,
    /// `=`, `!=`, `~` or `!~`.
    pub operator: Operator,
    /// The whole value, or a regular expression for any part of the value.
    pub value: String,
}

impl Matcher {
    /// Returns a regular expression for the accepted values, or `None` if the matcher is negated.
    fn pattern(&self) -> Option<String> {
        match self.operator {
            Operator::Equal => Some(format!("^{}$", regex::escape(&self.value))),
            // `merged` joins patterns with `|`. The parentheses keep a flag such as `(?i)` from affecting the next
            // pattern.
            Operator::Matches if self.value.contains("(?") => Some(format!("({})", self.value)),
            Operator::Matches => Some(self.value.clone()),
            _ => None,
        }
    }
}

/// Returns the labels that can hold the value of a name such as `host` or `tags.mode`, with the preferred one first.
pub fn named(name: &str) -> Vec<String> {
    let label = |place: &String| places::key_of(Table::Metrics, place);
    match (name, places::key_of(Table::Metrics, name)) {
        (_, Some(key)) => vec![key],
        ("service", _) => OF_SERVICE.map(str::to_owned).into(),
        ("host" | "host.name", _) => OF_HOST.into_iter().chain(["host"]).map(str::to_owned).collect(),
        ("hostname", _) => [name, "instance", "host_name"].map(str::to_owned).into(),
        _ => places::of(Table::Metrics, name, &[]).iter().filter_map(label).collect(),
    }
}

/// Returns true if a filter tests only the names and kinds of metrics, and so does not choose among their series.
pub fn is_of_names(filter: &Filter) -> bool {
    fn tests_names(expression: &Expression) -> bool {
        match expression {
            Expression::And(parts) | Expression::Or(parts) => parts.iter().all(tests_names),
            Expression::Not(inner) | Expression::Shorthand { meaning: inner, .. } => tests_names(inner),
            Expression::Extract(_) | Expression::Named { .. } => false,
            Expression::Is(column, _) => ["name", "kind"].contains(&column.name.as_str()),
            Expression::Anywhere(search) => search.pattern("name").is_some(),
        }
    }
    filter.predicate.as_ref().is_some_and(tests_names)
}

impl Condition {
    /// Translates a filter. Returns `None` if the filter tests anything but the text of a tag, the host or the service.
    pub fn from_filter(filter: &Filter) -> Option<Condition> {
        filter.predicate.as_ref().map_or(Some(Condition::All(Vec::new())), stated)
    }

    fn negated(self) -> Condition {
        match self {
            Condition::Is(matcher) => Condition::Is(Matcher { operator: matcher.operator.negated(), ..matcher }),
            Condition::All(parts) => Condition::Any(parts.into_iter().map(Condition::negated).collect()),
            Condition::Any(parts) => Condition::All(parts.into_iter().map(Condition::negated).collect()),
        }
    }
}

/// Translates one node of a filter, or returns `None` if the node has no equivalent in labels.
fn stated(expression: &Expression) -> Option<Condition> {
    let each = |parts: &[Expression]| parts.iter().map(stated).collect::<Option<Vec<_>>>();
    Some(match expression {
        Expression::Not(inner) => stated(inner)?.negated(),
        // `a and b` is `not (not a or not b)`, which lets `any_of` merge the parts for one label.
        Expression::And(parts) => any_of(each(parts)?.into_iter().map(Condition::negated)).negated(),
        Expression::Or(parts) => any_of(each(parts)?.into_iter()),
        Expression::Is(column, test) => {
            let labels = match (&column.key, column.name.as_str()) {
                (Some(key), "tags") => vec![key.as_str()],
                (None, "service") => OF_SERVICE.into(),
                (None, "hostname") => OF_HOST.into(),
                _ => return None,
            };
            of_labels(&column.name, labels, test)?
        }
        // A selector must name its label, and the names of labels have no dots to end after.
        Expression::Named { map, test } => {
            let of_values = test.in_unit(None)?;
            of_labels(map, vec![&test.name], &of_values)?
        }
        Expression::Shorthand { meaning, .. } => stated(meaning)?,
        Expression::Anywhere(_) | Expression::Extract(_) => return None,
    })
}

/// Translates a test of `column`, whose value is in any of the `labels`.
fn of_labels(column: &str, labels: Vec<&str>, test: &Test) -> Option<Condition> {
    let (operator, value) = match test {
        // Allow a port after the host, because an `instance` usually has one. Also accept the host with `_` for
        // its punctuation, which is how a listener's name is written in `scraped_by`.
        Test::Equal(Literal::Text(host)) if column == "hostname" => {
            let listener = host.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            (Operator::Matches, format!("^({}|{listener})(:[0-9]+)?$", regex::escape(host)))
        }
        Test::Equal(Literal::Text(value)) => (Operator::Equal, value.clone()),
        // An empty pattern, as in `tags.mode~""`, asks for the series that have the label.
        Test::Matches(pattern) if pattern.as_str().is_empty() => (Operator::NotEqual, String::new()),
        Test::Matches(pattern) => (Operator::Matches, pattern.to_string()),
        _ => return None,
    };
    let is = |label: &str, operator, value: &str| {
        Condition::Is(Matcher { label: label.to_owned(), operator, value: value.to_owned() })
    };
    Some(any_of(labels.into_iter().map(|label| match (column, label) {
        // `service_name` counts only for a series without a `service` label, as when a chart is grouped by
        // service. `job` always counts, because saved filters rely on that.
        ("service", "service_name") => {
            Condition::All(vec![is("service", Operator::Equal, ""), is(label, operator, &value)])
        }
        _ => is(label, operator, &value),
    })))
}

/// Merges two alternatives that differ only in the value of their last label: `a=1 and b=x` or `a=1 and b=y` becomes
/// `a=1 and b~^x$|^y$`. Returns `None` for any other pair.
fn merged(old: &Condition, new: &Condition) -> Option<Condition> {
    match (old, new) {
        (Condition::Is(old), Condition::Is(new)) if old.label == new.label => {
            let value = format!("{}|{}", old.pattern()?, new.pattern()?);
            Some(Condition::Is(Matcher { label: old.label.clone(), operator: Operator::Matches, value }))
        }
        (Condition::All(old), Condition::All(new)) => {
            let (old_last, shared) = old.split_last()?;
            let [new_last] = new.strip_prefix(shared)? else { return None };
            Some(Condition::All([shared, &[merged(old_last, new_last)?]].concat()))
        }
        _ => None,
    }
}

/// Joins alternatives with "or". Alternatives for one label are merged: `job=a or job=b` becomes `job~^a$|^b$`. That
/// saves reads, because each remaining alternative needs a PromQL selector of its own.
fn any_of(alternatives: impl Iterator<Item = Condition>) -> Condition {
    let mut all: Vec<Condition> = Vec::new();
    for new in alternatives.flat_map(|it| if let Condition::Any(inner) = it { inner } else { vec![it] }) {
        match all.iter().enumerate().find_map(|(at, old)| Some((at, merged(old, &new)?))) {
            Some((at, both)) => all[at] = both,
            None => all.push(new),
        }
    }
    if all.len() == 1 { all.remove(0) } else { Condition::Any(all) }
}
