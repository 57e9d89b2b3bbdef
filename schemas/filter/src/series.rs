//! Evaluates a filter of `metrics` or `samples` on a single series, before its values are aggregated or stored.
use crate::column::SERVICE;
use crate::expression::Expression;
use crate::row::Pair;
use crate::{Filter, service};
use metlog_model::table::Table;

/// The columns that are known before a row exists. `job` and `instance` are those of `samples`.
const COLUMNS: [&str; 6] = ["name", "kind", "tags", SERVICE, "job", "instance"];

/// What a filter can ask about a series.
#[derive(Debug, Clone, Copy)]
pub struct Series<'a> {
    /// The name, as it will be stored.
    pub name: &'a str,
    /// As in the column `kind`. `None` for a series of Prometheus.
    pub kind: Option<&'a str>,
    /// The tags, or Prometheus's labels.
    pub tags: &'a [Pair<'a>],
}

/// A filter for single series. One of `metrics` also selects Prometheus's series, with their labels as the tags.
#[derive(Debug, Clone)]
pub struct SeriesFilter(Filter);

impl SeriesFilter {
    /// Returns `None` if the filter is for another table, or asks for more than a [`Series`] has.
    pub fn new(filter: &Filter) -> Option<SeriesFilter> {
        let is_known = |node: &Expression| match node {
            Expression::Is(column, _) => COLUMNS.contains(&column.name.as_str()),
            Expression::Anywhere(_) => false,
            _ => true,
        };
        let is_valid = matches!(filter.table, Table::Metrics | Table::Samples)
            && filter.predicate.iter().flat_map(Expression::nodes).all(is_known);
        is_valid.then(|| SeriesFilter(filter.clone()))
    }

    /// False if the filter selects no series with this name.
    pub fn may_match(&self, name: &str) -> bool {
        let by_name = |term: &Expression| match term {
            Expression::Is(column, test) if column.name == "name" => Some(test.passes(name)),
            _ => None,
        };
        self.0.predicate.as_ref().is_none_or(|predicate| predicate.outcome(&by_name) != Some(false))
    }

    /// True if the filter selects the series.
    pub fn matches(&self, series: Series<'_>) -> bool {
        let holds = |predicate: &Expression| predicate.outcome(&|term| Some(series.passes(term))) == Some(true);
        (self.0.table == Table::Metrics || series.kind.is_none()) && self.0.predicate.as_ref().is_none_or(holds)
    }
}

impl<'a> Series<'a> {
    fn tag(self, key: &str) -> Option<&'a str> {
        self.tags.iter().find(|(known, _)| *known == key).map(|(_, value)| *value)
    }

    fn passes(self, term: &Expression) -> bool {
        let (column, test) = match term {
            Expression::Is(column, test) => (column, test),
            Expression::Named { test, .. } => return self.tags.iter().any(|(key, value)| test.passes(key, value)),
            _ => return false,
        };

        match (column.name.as_str(), &column.key) {
            (_, Some(key)) => self.tag(key).is_some_and(|value| test.passes(value)),
            ("name", _) => test.passes(self.name),
            ("kind", _) => self.kind.is_some_and(|kind| test.passes(kind)),
            (SERVICE, _) => {
                let job = self.tag("job").filter(|_| self.kind.is_none());
                service::rules().of_series(self.name, self.tags.iter().copied()).chain(job).any(|it| test.passes(it))
            }
            (label, _) => test.passes(self.tag(label).unwrap_or_default()),
        }
    }
}
