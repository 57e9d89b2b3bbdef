//! Turns a query that a user wrote, in SQL or PromQL, into a request for a query worker.
//!
//! A [`Statement`] is the text with its parameters. Filling in a time range gives a [`Prepared`] query.
use crate::calendar::Calendar;
use crate::exceptions::{self, Run};
use crate::parameter::{self, Filled, Value, of_range};
use crate::range::{Micros, Range};
use crate::saved::Library;
use metlog_engine::{AsOf, Error, Permissions, Query, Round, TimeFrame};
use metlog_promql::Timing;
use metlog_runtime::boxed;
use std::sync::Arc;

/// The language of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// SQL, in which parameters are written `:name`.
    Sql,
    /// PromQL, in which parameters are written `$name`.
    Promql,
}

impl Language {
    /// Returns the key under which a file or URL holds a query in this language.
    pub const fn key(self) -> &'static str {
        match self {
            Language::Sql => "sql",
            Language::Promql => "promql",
        }
    }

    /// Returns the language's name for display.
    pub const fn title(self) -> &'static str {
        match self {
            Language::Sql => "SQL",
            Language::Promql => "PromQL",
        }
    }

    /// Returns the character that precedes a parameter's name.
    pub const fn sigil(self) -> char {
        match self {
            Language::Sql => ':',
            Language::Promql => '$',
        }
    }

    /// Returns the names of the parameters in a query, in order and without duplicates.
    pub fn names(self, text: &str) -> Vec<&str> {
        match self {
            Language::Sql => parameter::names(text),
            Language::Promql => parameter::promql_names(text),
        }
    }
}

/// A query that may still have parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// Whether the text is SQL or PromQL.
    pub language: Language,
    /// The query's text, which may contain parameters.
    pub text: String,
}

impl Statement {
    /// Returns the key and value that represent the query in a URL.
    pub fn pair(&self) -> (&'static str, &str) {
        (self.language.key(), &self.text)
    }

    /// Returns the query with `values` filled in. Other parameters stay as they are.
    pub fn with(&self, values: &[(String, Value)]) -> Statement {
        Statement { language: self.language, text: self.fill(values).sql }
    }

    /// Returns the query with `lists` filled in. Other parameters stay as they are.
    pub(crate) fn with_lists(&self, lists: &[(String, Vec<Value>)]) -> Statement {
        if self.language == Language::Promql {
            return self
                .with(&Vec::from_iter(lists.iter().map(|(name, all)| (name.clone(), parameter::promql_list(all)))));
        }
        let list = |name: &str| lists.iter().find(|(known, _)| known == name).map(|(_, all)| parameter::sql_list(all));
        Statement { language: self.language, text: parameter::fill_with(&self.text, list).sql }
    }

    fn fill(&self, values: &[(String, Value)]) -> Filled {
        match self.language {
            Language::Sql => parameter::fill(&self.text, values),
            Language::Promql => parameter::fill_promql(&self.text, values),
        }
    }

    /// Prepares the query for a time range. PromQL is evaluated once for each point of a chart. These times are counted
    /// back from the end of the range, so that the last point has the latest samples.
    pub fn over(&self, range: &Range) -> Prepared {
        let end = range.end / 1_000;
        let step = parameter::bucket_seconds(range) * 1_000;
        self.prepare(range, Timing::range(end - (end - range.start / 1_000) / step * step, end, step))
    }

    /// Prepares the query for a time range, with PromQL evaluated only at the end of the range.
    pub fn at_end_of(&self, range: &Range) -> Prepared {
        self.prepare(range, Timing::instant(range.end / 1_000))
    }

    /// Prepares PromQL for evaluation every `step` ms, from the start of `ends` up to and including its end.
    pub(crate) fn in_steps(&self, ends: &Range, step: i64) -> Prepared {
        self.prepare(ends, Timing::range(ends.start / 1_000, ends.end / 1_000, step))
    }

    fn prepare(&self, range: &Range, timing: Result<Timing, Error>) -> Prepared {
        let timing = (self.language == Language::Promql).then_some(timing);
        Prepared {
            filled: self.fill(&of_range(range)),
            timing,
            range: range.clone(),
            calendar: None,
            round: None,
            as_of: None,
        }
    }
}

/// A query for one time range.
#[derive(Debug, Clone)]
pub struct Prepared {
    /// The text with the time range filled in, in either language.
    pub filled: Filled,
    /// The times at which PromQL is evaluated. `None` for SQL.
    pub timing: Option<Result<Timing, Error>>,
    /// The time range that was filled in.
    pub range: Range,
    /// The time zone that was filled in, if any.
    pub calendar: Option<Calendar>,
    /// Set for an alert rule. Rules that are due at the same time share this, so that the data files are listed only
    /// once.
    pub round: Option<Arc<Round>>,
    /// For an alert rule, the moment that SQL takes as `now()`, and whether later rows are hidden.
    pub as_of: Option<AsOf>,
}

impl Prepared {
    /// Returns the query with `:time_zone` filled in too.
    pub fn in_zone(&self, calendar: Calendar) -> Prepared {
        let language = if self.timing.is_some() { Language::Promql } else { Language::Sql };
        let mut values = of_range(&self.range);
        values.push(parameter::time_zone(calendar));
        let filled = Statement { language, text: self.filled.written.clone() }.fill(&values);
        Prepared { filled, calendar: Some(calendar), ..self.clone() }
    }

    /// Fills in the table `:new_exceptions` if the query uses it. `run` must have the same permissions as the query.
    /// With `backlogs_since`, an exception from before the time range counts as new too, if its rows were delayed and
    /// arrived within the range and after `backlogs_since`.
    ///
    /// # Errors
    /// If the exceptions cannot be read.
    #[boxed]
    pub async fn with_exceptions<'r>(
        &self,
        run: Run<'r>,
        library: &'r Library,
        backlogs_since: Option<Micros>,
    ) -> Result<Prepared, Error> {
        let sql = &self.filled.sql;
        if self.timing.is_some() || !parameter::names(sql).contains(&exceptions::PARAMETER) {
            return Ok(self.clone());
        }
        let table = exceptions::table(run, library, &self.range, backlogs_since).await?;
        let filled = parameter::fill_with(sql, |name| (name == exceptions::PARAMETER).then(|| table.clone()));
        Ok(Prepared { filled, ..self.clone() })
    }

    /// Creates a query without parameters: PromQL if it has a `timing`, and otherwise SQL.
    pub fn from_text(text: &str, timing: Option<Result<Timing, Error>>) -> Prepared {
        let range = Range::from_instants(0, 0);
        Prepared { filled: parameter::fill(text, &[]), timing, range, calendar: None, round: None, as_of: None }
    }

    /// Returns a query with the same settings and different SQL, which must have no parameters.
    pub fn with_sql(&self, sql: &str) -> Prepared {
        Prepared { filled: parameter::fill(sql, &[]), timing: None, ..self.clone() }
    }

    /// Returns the time range and the zone that the query passes on to the reports that it reads.
    pub fn frame(&self) -> TimeFrame {
        let Range { start, end, .. } = self.range;
        TimeFrame { range: (start < end).then_some((start, end)), zone: self.calendar.map(Calendar::name) }
    }

    /// Builds the request for a query worker. `make` is [`Query::batches`] or [`Query::streamed`].
    ///
    /// # Errors
    /// If PromQL cannot be evaluated for the time range.
    pub fn query(&self, make: fn(String, &Permissions) -> Query, permissions: &Permissions) -> Result<Query, Error> {
        Ok(match self.timing.clone().transpose()? {
            Some(timing) if self.round.is_some() => {
                make(metlog_promql::rule_request(&self.filled.sql, timing), permissions).for_evaluator()
            }
            Some(timing) => make(metlog_promql::rows_request(&self.filled.sql, timing), permissions).for_evaluator(),
            None => make(self.filled.sql.clone(), permissions).with_moment(self.as_of).with_frame(self.frame()),
        })
    }
}
