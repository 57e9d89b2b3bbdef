//! Builds the filters that select a service's rows, and links to the views that show these rows.
//! [`metlog_read::service`] defines which rows belong to a service.
use crate::part::measure::{self, Periods};
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_incidents::version::{environment_of, in_environment};
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_read::filter::{Filter, Operator, environment, term};
use metlog_reports::range::Range;
use metlog_reports::window;

pub(super) use metlog_incidents::Source;
pub(super) use metlog_incidents::requests::{ACCESSES, ERRORS, FAILED_ACCESSES, REQUESTS};

/// Parses a filter. Queries and links share their terms, so that a number matches the rows behind its link.
pub(super) fn filter(table: Table, text: &str) -> Result<Filter, ViewError> {
    Filter::parse(table, text).map_err(|error| ViewError::new(format!("invalid name: {error}")))
}

/// Returns true if a series with this name belongs to the service, whatever the series' tags.
pub(super) fn is_under(name: &str, service: &str) -> bool {
    metlog_read::service::rules().of_series(name, []).any(|owner| owner == service)
}

/// A service as one page shows it. `periods` has the page's time range, and the previous period that it is compared
/// with.
#[derive(Clone)]
pub(in crate::view) struct Service {
    pub(super) request: RequestContext,
    pub(super) name: String,
    /// The environment to which the page is narrowed.
    pub(super) environment: Option<String>,
    pub(super) periods: Periods<Range>,
}

impl Service {
    pub(super) fn new(request: &RequestContext, name: &str) -> Service {
        Service {
            request: request.clone(),
            name: name.to_owned(),
            environment: request.scope.environment.clone(),
            periods: measure::periods(request),
        }
    }

    /// Returns the filter for the service's rows in a table that also match `more`.
    pub(super) fn rows(&self, table: Table, more: &str) -> String {
        let rows = format!("{} {more}", term("service", Operator::Equal, &self.name));
        format!("{} {}", rows.trim_end(), self.in_environment(table)).trim_end().to_owned()
    }

    /// Like [`Service::rows`], as people would write it: for links, and for what they save. Only `rows` can be answered
    /// from precomputed counts.
    pub(super) fn search(&self, table: Table, more: &str) -> String {
        let service = term("service", Operator::Equal, &self.name);
        let there = self.environment.as_ref().map(|name| format!(" {}", environment::search(table, name)));
        format!("{service}{} {more}", there.unwrap_or_default()).trim_end().to_owned()
    }

    /// Returns the SQL for the distinct values of `value` in the service's rows of the range, as the column `name`.
    pub(super) fn distinct(&self, table: Table, value: &str, name: &str) -> Result<String, ViewError> {
        let time = self.request.range.condition("timestamp");
        let rows = filter(table, &self.rows(table, ""))?.to_sql();
        Ok(format!("select {value} as {name} from {} where {time} and ({rows}) group by 1", table.name()))
    }

    /// Returns the filter for the rows of any service in the chosen environment, which is empty without a choice.
    pub(super) fn in_environment(&self, table: Table) -> String {
        self.environment.as_ref().map(|name| in_environment(table, name)).unwrap_or_default()
    }

    /// Returns false if the page is narrowed to another environment than `name`. An empty name may be any.
    pub(super) fn may_be_in(&self, name: &str) -> bool {
        name.is_empty() || self.environment.as_ref().is_none_or(|own| own == name)
    }

    /// Like [`Service::in_environment`], as the end of an SQL condition.
    pub(super) fn and_in_environment(&self, table: Table) -> String {
        let condition = |name: &str| format!(" and {} = {}", environment_of(table), string(name));
        self.environment.as_deref().map(condition).unwrap_or_default()
    }

    /// Returns the filter for the service's series of one kind and name.
    pub(super) fn metric(&self, kind: &str, name: &str) -> String {
        self.rows(
            Table::Metrics,
            &format!("{} {}", term("kind", Operator::Equal, kind), term("name", Operator::Equal, name)),
        )
    }

    /// Returns the filter for the service's counters with these names.
    pub(super) fn counters(&self, names: &[String]) -> String {
        let names = Vec::from_iter(names.iter().map(|name| term("name", Operator::Equal, name)));
        self.rows(Table::Metrics, &format!("kind=counter ({})", names.join(" or ")))
    }

    /// Returns the URL of the view at `path`, with the parameters `more`, for each of the two periods.
    pub(super) fn links(&self, path: &str, more: &[(&str, &str)]) -> Periods<String> {
        self.periods.each_ref().map(|range| measure::link(&self.request, range, path, more))
    }

    pub(super) fn message_links(&self, more: &str) -> Periods<String> {
        self.links("/messages", &[("filter", &self.search(Table::Messages, more))])
    }

    pub(super) fn span_links(&self, more: &str, sort: &str) -> Periods<String> {
        self.links("/traces", &[("filter", &self.search(Table::Spans, more)), ("results", "spans"), ("sort", sort)])
    }

    /// Returns, for each period, the URL of the rows in which the service's requests are counted.
    ///
    /// `source` says which rows these are. Spans and access log lines must match the filter `more`, and with
    /// `are_failed` must have failed. `sort` is the order of spans.
    pub(super) fn request_links(&self, source: &Source, more: &str, are_failed: bool, sort: &str) -> Periods<String> {
        let only = |failed: &'static str| if are_failed { failed } else { "" };
        match source {
            Source::Spans => self.span_links(&format!("{REQUESTS} {more} {}", only("status=error")), sort),
            Source::AccessLog => self.message_links(&format!("{} {more} {}", ACCESSES, only(FAILED_ACCESSES))),
            Source::Timer(name) => self.metric_links("timer", name),
        }
    }

    pub(super) fn metric_links(&self, kind: &str, name: &str) -> Periods<String> {
        let (more, rows) = match kind {
            "timer" => (
                ", samples, sketch_quantile(sketch, 0.95) * ms as p95_ms, max * ms as max_ms",
                "(select *, unit_ms(tags['unit']) as ms from metrics)",
            ),
            _ => ("", "metrics"),
        };
        let [kind, name, service] = [kind, name, self.name.as_str()].map(string);
        let there = self.and_in_environment(Table::Metrics);
        let wanted =
            format!("kind = {kind} and name = {name} and array_has(services_of(name, tags), {service}){there}");
        [0, 1].map(|period| {
            let sql = format!(
                "select timestamp, hostname, tags, count{more}\nfrom {rows}\nwhere {}\n  and {wanted}\norder by timestamp desc",
                window::of_parameters(period)
            );
            std::mem::take(&mut self.links("/explore", &[("sql", &sql)])[period])
        })
    }

    /// Returns the URL of the Metrics page with all of the service's series listed, and `name` charted.
    pub(super) fn chart_link(&self, name: &str) -> String {
        self.request.link("/series", &[("find", &self.search(Table::Metrics, "")), ("name", name)])
    }
}
