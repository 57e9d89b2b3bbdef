//! A query as a user wrote it, in SQL or PromQL, and what a worker is sent for it.
use crate::calendar::Calendar;
use crate::exceptions::{self, Run};
use crate::parameter::{self, Filled, Value, of_range};
use crate::range::{Micros, Range};
use crate::saved::Library;
use metlog_engine::{AsOf, Error, Permissions, Query, Round};
use metlog_promql::Timing;
use metlog_runtime::boxed;
use std::sync::Arc;

/// The language of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// Its parameters are written `:name`.
    Sql,
    /// Its parameters are written `$name`.
    Promql,
}

impl Language {
    /// The key of such a query in a file or URL.
    pub const fn key(self) -> &'static str {
        match self {
            Language::Sql => "sql",
            Language::Promql => "promql",
        }
    }

    /// Its name for readers.
    pub const fn title(self) -> &'static str {
        match self {
            Language::Sql => "SQL",
            Language::Promql => "PromQL",
        }
    }

    /// What precedes a parameter's name.
    pub const fn sigil(self) -> char {
        match self {
            Language::Sql => ':',
            Language::Promql => '$',
        }
    }

    /// The names of the parameters in a query, each once, in order.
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
    /// Its language.
    pub language: Language,
    /// Its text.
    pub text: String,
}

impl Statement {
    /// As a parameter of a URL.
    pub fn pair(&self) -> (&'static str, &str) {
        (self.language.key(), &self.text)
    }

    /// The same query, with those parameters filled in that have a value.
    pub fn with(&self, values: &[(String, Value)]) -> Statement {
        Statement { language: self.language, text: self.fill(values).sql }
    }

    /// This query, with those parameters filled in that have a list of values.
    pub fn with_lists(&self, lists: &[(String, Vec<Value>)]) -> Statement {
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

    /// For a time range. PromQL is evaluated once for each bucket, counted back from the end so that the latest samples
    /// show.
    pub fn over(&self, range: &Range) -> Prepared {
        let end = range.end / 1_000;
        let step = parameter::bucket_seconds(range) * 1_000;
        self.prepare(range, Timing::range(end - (end - range.start / 1_000) / step * step, end, step))
    }

    /// The query for a time range, with PromQL evaluated only at the end of the range.
    pub fn at_end_of(&self, range: &Range) -> Prepared {
        self.prepare(range, Timing::instant(range.end / 1_000))
    }

    fn prepare(&self, range: &Range, timing: Result<Timing, Error>) -> Prepared {
        let timing = (self.language == Language::Promql).then_some(timing);
        Prepared { filled: self.fill(&of_range(range)), timing, range: range.clone(), round: None, as_of: None }
    }
}

/// A query for one time range.
#[derive(Debug, Clone)]
pub struct Prepared {
    /// Its text, in either language.
    pub filled: Filled,
    /// `None` for SQL.
    pub(crate) timing: Option<Result<Timing, Error>>,
    pub(crate) range: Range,
    /// For an alert rule, the queries of the rules that were due with it.
    pub(crate) round: Option<Arc<Round>>,
    pub(crate) as_of: Option<AsOf>,
}

impl Prepared {
    /// The query with `:time_zone` filled in too.
    pub fn in_zone(&self, calendar: Calendar) -> Prepared {
        let language = if self.timing.is_some() { Language::Promql } else { Language::Sql };
        let mut values = of_range(&self.range);
        values.push(parameter::time_zone(calendar));
        Prepared { filled: Statement { language, text: self.filled.written.clone() }.fill(&values), ..self.clone() }
    }

    /// The query with its table of new exceptions, if it names that. `run` has the permissions that it will run with.
    /// For an alert, the exceptions of rows that have arrived late since `backlogs_since` are new too.
    ///
    /// # Errors
    /// If they cannot be read.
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

    /// A query without parameters: PromQL if it has a `timing`, and otherwise SQL.
    pub(crate) fn from_text(text: &str, timing: Option<Result<Timing, Error>>) -> Prepared {
        let range = Range { from: String::new(), to: String::new(), start: 0, end: 0 };
        let filled = if timing.is_some() { parameter::fill_promql(text, &[]) } else { parameter::fill(text, &[]) };
        Prepared { filled, timing, range, round: None, as_of: None }
    }

    /// Other SQL, which has no parameters.
    pub(crate) fn with_sql(&self, sql: &str) -> Prepared {
        Prepared { filled: parameter::fill(sql, &[]), timing: None, ..self.clone() }
    }

    /// `make` is [`Query::batches`] or [`Query::streamed`].
    ///
    /// # Errors
    /// If PromQL cannot be evaluated for the time range.
    pub fn query(&self, make: fn(String, &Permissions) -> Query, permissions: &Permissions) -> Result<Query, Error> {
        Ok(match self.timing.clone().transpose()? {
            Some(timing) => make(metlog_promql::rows_request(&self.filled.sql, timing), permissions).for_evaluator(),
            None => make(self.filled.sql.clone(), permissions).with_moment(self.as_of),
        })
    }
}
