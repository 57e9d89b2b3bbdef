//! A query as a user wrote it, in SQL or PromQL, and what a worker is sent for it.
use crate::parameter::{self, Filled, Value, of_range};
use crate::range::Range;
use metlog_engine::{Error, Permissions, Query};
use metlog_promql::Timing;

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

    /// The same, but PromQL is evaluated only at the end.
    pub fn at_end_of(&self, range: &Range) -> Prepared {
        self.prepare(range, Timing::instant(range.end / 1_000))
    }

    fn prepare(&self, range: &Range, timing: Result<Timing, Error>) -> Prepared {
        Prepared { filled: self.fill(&of_range(range)), timing: (self.language == Language::Promql).then_some(timing) }
    }
}

/// A query for one time range.
#[derive(Debug, Clone)]
pub struct Prepared {
    /// Its text, in either language.
    pub filled: Filled,
    /// `None` for SQL.
    timing: Option<Result<Timing, Error>>,
}

impl Prepared {
    /// `make` is [`Query::batches`] or [`Query::streamed`].
    ///
    /// # Errors
    /// If PromQL cannot be evaluated for the time range.
    pub fn query(&self, make: fn(String, &Permissions) -> Query, permissions: &Permissions) -> Result<Query, Error> {
        Ok(match self.timing.clone().transpose()? {
            Some(timing) => make(metlog_promql::rows_request(&self.filled.sql, timing), permissions).for_evaluator(),
            None => make(self.filled.sql.clone(), permissions),
        })
    }
}
