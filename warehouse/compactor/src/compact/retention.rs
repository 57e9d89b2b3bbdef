//! How long a table's rows are kept: a list of rules, of which the first that selects a row decides, and then the
//! table's own time. With the rules `type=request` for 14 days and `logger=shop` for a year, the shop's requests are kept
//! for 14 days.
use metlog_filter::{Filter, FilterError, Operator, exact_logger_term, term};
use metlog_model::table::Table;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How long a table's rows are kept, by their event time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Retention {
    /// The time for the rows that no rule selects. `None` keeps these rows for ever.
    pub default: Option<Duration>,
    /// The first rule that selects a row decides.
    pub rules: Vec<RetentionRule>,
}

/// Which rows a rule is for, as the configuration says it. Each becomes a filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// The rows that this filter finds.
    Filter(String),
    /// The messages of this logger.
    Logger(String),
    /// The rows of this service.
    Service(String),
    /// The rows of this service, except those from before an upgrade (see `covered_since`). A later rule or the table
    /// must keep the same rows longer.
    ServiceSinceUpgrade(String),
}

/// How long some of a table's rows are kept.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "WrittenRule", into = "WrittenRule")]
pub struct RetentionRule {
    selection: Selection,
    filter: Arc<Filter>,
    /// `None` keeps the rows for ever.
    pub keep: Option<Duration>,
}

/// The form in which a rule reaches the compactor's process.
#[derive(Serialize, Deserialize)]
struct WrittenRule {
    table: String,
    selection: Selection,
    keep: Option<Duration>,
}

impl RetentionRule {
    /// Creates a rule for a table.
    ///
    /// # Errors
    /// If the filter is invalid, or is unlikely to select what its author meant.
    pub fn new(table: Table, selection: Selection, keep: Option<Duration>) -> Result<RetentionRule, FilterError> {
        let filter = match &selection {
            Selection::Filter(text) => Filter::parse_strictly(table, text)?,
            Selection::Logger(name) => Filter::parse(table, &exact_logger_term(name))?,
            Selection::Service(name) | Selection::ServiceSinceUpgrade(name) => {
                Filter::parse(table, &term("service", Operator::Equal, name))?
            }
        };
        Ok(RetentionRule { selection, filter: Arc::new(filter), keep })
    }

    /// Returns the rule's rows as the configuration says them.
    pub fn selection(&self) -> &Selection {
        &self.selection
    }

    /// Returns the filter that finds the rule's rows.
    pub fn filter(&self) -> &Filter {
        &self.filter
    }

    pub(super) fn spares_older_rows(&self) -> bool {
        matches!(self.selection, Selection::ServiceSinceUpgrade(_))
    }

    /// A rule for the messages of a logger.
    #[cfg(test)]
    pub(crate) fn of_logger(name: &str, keep: Duration) -> RetentionRule {
        RetentionRule::new(Table::Messages, Selection::Logger(name.to_owned()), Some(keep)).unwrap()
    }
}

impl PartialEq for RetentionRule {
    fn eq(&self, other: &RetentionRule) -> bool {
        (self.filter.table(), &self.selection, self.keep) == (other.filter.table(), &other.selection, other.keep)
    }
}

impl From<RetentionRule> for WrittenRule {
    fn from(RetentionRule { selection, filter, keep }: RetentionRule) -> WrittenRule {
        WrittenRule { table: filter.table().name().to_owned(), selection, keep }
    }
}

impl TryFrom<WrittenRule> for RetentionRule {
    type Error = Box<dyn std::error::Error>;

    fn try_from(WrittenRule { table, selection, keep }: WrittenRule) -> Result<RetentionRule, Self::Error> {
        Ok(RetentionRule::new(Table::from_name(&table).ok_or("no such table")?, selection, keep)?)
    }
}
