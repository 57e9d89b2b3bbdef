//! The *scope* of a page: the service, the environment and the search to which it is narrowed. Links take it along, in
//! the form in which the page that they lead to reads it.
//!
//! ```text
//! /services?service=cart&environment=production   ->   /messages?filter=service=cart field.env=production
//! ```
//!
//! Pages about the whole system, such as the overview, have no scope, so that none is ever in force unseen.
use metlog_model::table::Table;
use metlog_read::filter::{Filter, Operator, environment, quoted, term};
use metlog_reports::chart::{Keys, all_of, is_search};
use regex::regex;

const SERVICE: &str = "service";
const ENVIRONMENT: &str = "environment";
/// The parameter with the rows among which a comparison is made.
const BASE: &str = "base";

/// How a page's URL holds its scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// As the parameters [`SERVICE`] and [`ENVIRONMENT`].
    Names,
    /// As a search of a table, in the parameter of this name.
    Search(Table, &'static str),
    /// With the service and the environment in [`BASE`], and the other terms as the `filter` that is compared.
    Comparison(Table),
}

impl Form {
    fn from_path(path: &str) -> Option<Form> {
        let mut segments = path.split('/').skip(1);
        Some(match (segments.next()?, segments.last().unwrap_or_default()) {
            ("services" | "exceptions" | "incidents", _) => Form::Names,
            ("messages", "compare") => Form::Comparison(Table::Messages),
            ("messages" | "live", _) => Form::Search(Table::Messages, "filter"),
            ("traces", "export") => return None,
            ("traces", "compare") => Form::Comparison(Table::Spans),
            ("traces", _) => Form::Search(Table::Spans, "filter"),
            ("series", "") => Form::Search(Table::Metrics, "find"),
            ("series", "chart") => Form::Search(Table::Metrics, "filter"),
            _ => return None,
        })
    }

    /// Returns the table that the page searches, and the parameter that has the service and the environment.
    fn search(self) -> Option<(Table, &'static str)> {
        match self {
            Form::Names => None,
            Form::Search(table, key) => Some((table, key)),
            Form::Comparison(table) => Some((table, BASE)),
        }
    }
}

/// Returns true if a URL parameter comes from a search box.
pub(crate) fn is_box(name: &str) -> bool {
    is_search(name) || name == BASE
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Scope {
    pub(crate) service: Option<String>,
    pub(crate) environment: Option<String>,
    searched: Option<Searched>,
}

/// What only pages of the same table can take from a search.
#[derive(Debug, Clone)]
struct Searched {
    table: Table,
    /// The term for the environment, which may name one field.
    environment: Option<String>,
    /// The terms that name neither the service nor the environment.
    rest: Vec<String>,
}

impl Scope {
    pub(crate) fn from_address(path: &str, parameters: &[(String, String)]) -> Scope {
        let get = |name: &str| parameters.iter().find(|(key, value)| key == name && !value.is_empty());
        let get = |name: &str| get(name).map(|(_, value)| value.clone());

        // A chart of a report's rows searches columns of its own.
        let form = Form::from_path(path).filter(|_| Keys::from_fields(parameters, "").report().is_none());
        match form.map(Form::search) {
            None => Scope::default(),
            Some(None) => Scope { service: get(SERVICE), environment: get(ENVIRONMENT), searched: None },
            Some(Some((table, _))) => {
                let keys: &[&str] = if table == Table::Metrics { &["find", "filter"] } else { &[BASE, "filter"] };
                let search = all_of(keys.iter().filter_map(|key| get(key)));
                Scope::from_search(table, search, get(SERVICE).filter(|_| table == Table::Spans))
            }
        }
    }

    /// Takes a search apart. `service` is the one that the page's menu has chosen.
    fn from_search(table: Table, search: String, service: Option<String>) -> Scope {
        let mut scope = Scope { service, ..Scope::default() };
        let mut searched = Searched { table, environment: None, rest: Vec::new() };
        let parts = Filter::parse(table, &search).map(|filter| terms_of(&filter)).unwrap_or_default();

        for part in &parts {
            match part.as_comparison().filter(|it| it.operator == Operator::Equal && !it.value.is_empty()) {
                Some(it) if it.column == SERVICE && scope.service.as_ref().is_none_or(|own| *own == it.value) => {
                    scope.service = Some(it.value);
                }
                Some(it) if environment::is_column(table, &it.column) && scope.environment.is_none() => {
                    scope.environment = Some(it.value);
                    searched.environment = Some(part.to_string());
                }
                _ => searched.rest.push(part.to_string()),
            }
        }

        // A search that names neither stays as it was written.
        if searched.rest.len() == parts.len() && !search.is_empty() {
            searched.rest = vec![search];
        }
        Scope { searched: Some(searched), ..scope }
    }

    fn searched(&self, table: Table) -> Option<&Searched> {
        self.searched.as_ref().filter(|searched| searched.table == table)
    }

    /// Returns the term for a table's rows in the environment, which is empty without one.
    pub(crate) fn in_environment(&self, table: Table) -> String {
        let own = self.searched(table).and_then(|searched| searched.environment.clone());
        own.or_else(|| Some(environment::search(table, self.environment.as_ref()?))).unwrap_or_default()
    }

    /// Returns the terms of the page's search that name neither the service nor the environment.
    pub(crate) fn rest(&self, table: Table) -> Vec<String> {
        self.searched(table).map(|searched| searched.rest.clone()).unwrap_or_default()
    }

    /// Returns the parameters that give the page at `path` this scope, besides those that a link has `given`. A link
    /// that gives a search, be it an empty one, says all of its scope itself.
    pub(super) fn parameters(&self, path: &str, given: &[(&str, &str)]) -> Vec<(&'static str, String)> {
        let Some(form) = Form::from_path(path) else { return Vec::new() };
        let lacks = |name: &str| given.iter().all(|(key, _)| *key != name);
        let service = self.service.clone().filter(|_| lacks(SERVICE));

        let Some((table, key)) = form.search() else {
            let names = [(SERVICE, service), (ENVIRONMENT, self.environment.clone().filter(|_| lacks(ENVIRONMENT)))];
            return names.into_iter().filter_map(|(key, name)| Some((key, name?))).collect();
        };
        if given.iter().any(|(key, _)| is_box(key)) {
            return Vec::new();
        }

        let service = service.map(|name| term(SERVICE, Operator::Equal, &name)).unwrap_or_default();
        let names = [service, self.in_environment(table)];
        match form {
            Form::Comparison(_) => vec![(key, all_of(names)), ("filter", all_of(self.rest(table)))],
            _ => vec![(key, all_of(names.into_iter().chain(self.rest(table))))],
        }
    }

    /// Narrows the search among a link's `parameters` to the environment. It must have no `or` outside parentheses.
    pub(crate) fn narrow(&self, path: &str, parameters: &mut [(&str, String)]) {
        let Some((table, key)) = Form::from_path(path).and_then(Form::search) else { return };
        let there = self.in_environment(table);

        for (_, search) in parameters.iter_mut().filter(|(name, search)| *name == key && !search.contains(&there)) {
            search.extend([" ", &there]);
        }
    }
}

/// Returns the terms that must all match, also those in parentheses.
fn terms_of(filter: &Filter) -> Vec<Filter> {
    let parts = filter.parts();
    if parts.len() > 1 { parts.iter().flat_map(terms_of).collect() } else { parts }
}

/// Returns a search's terms for a service, an environment or a callee as people type them, such as `env:production`.
/// Search boxes show these only where they [mean the same](metlog_read::as_typed).
pub(super) fn typed_terms(search: &str) -> impl Iterator<Item = String> {
    let named = regex!(r#"(?:^|[ (])(?:(service)|(?:field|attribute|tag)\.(env|callee))=("(?:\\"|[^"])*"|[^ ()]+)"#);
    named.captures_iter(search).map(|found| {
        let (_, [name, value]) = found.extract();
        // A second colon would be read as a part of the name.
        let needs_quotes = value.contains(':') && quoted(value) == value;
        if needs_quotes { format!("{name}:\"{value}\"") } else { format!("{name}:{value}") }
    })
}
