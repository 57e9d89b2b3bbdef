//! Finds all services from their messages, spans and metrics, and reads the totals of each.
//!
//! A message or a span names its service. A metric belongs to a service through a tag, a configured rule, or the start
//! of its name: `shop.orders` belongs to `shop`. The start of a name need not be a service. If only metric names
//! mention `shop`, it is listed separately, as a *prefix*.
use crate::part::durations;
use crate::part::measure::periods;
use crate::query::periods::over;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::view::services::service::{REQUESTS, Source, filter};
use crate::view::services::summary::{Requests, Summary};
use crate::view::services::totals::{ByName, Group, Rows, of_sketches};
use crate::view::services::trends;
use futures::try_join;
use metlog_incidents::conventions::HAS_FAILED;
use metlog_incidents::version::in_environment;
use metlog_model::table::Table;
use metlog_model::window::LOSS_COUNTERS;
use metlog_read::service::{OF_MESSAGE, OWNER_TAGS, prefixes, rules};
use metlog_reports::range::Range;
use metlog_reports::window;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The prefixes of the metric names that the clients' HTTP and gRPC middlewares use. These names are the same in every
/// service, so the prefixes are not services.
const SHARED_PREFIXES: [&str; 3] = ["http.request", "http.response", "http.grpc"];

/// A result row: the series of one name and kind that belong to the service `owner`.
#[derive(Deserialize)]
struct Owned {
    name: String,
    kind: String,
    owner: String,
    /// True if a tag names the owner.
    is_tagged: bool,
    /// True if some of the series have no tag that names a service.
    has_untagged: bool,
}

/// For each service with request spans, the error rate, p95 and request rate in each bucket of the time range.
pub(super) type Courses = BTreeMap<String, [Vec<f64>; 3]>;

/// A service's request spans in one bucket.
#[derive(Deserialize)]
struct Point {
    service_name: String,
    at: i64,
    n: f64,
    errors: Option<f64>,
    p95: Option<f64>,
}

/// Returns the filter for the rows that match `more`, in the page's environment if it has one.
fn there(request: &RequestContext, table: Table, more: &str) -> String {
    let there = request.scope.environment.as_ref().map(|name| in_environment(table, name));
    format!("{more} {}", there.unwrap_or_default()).trim().to_owned()
}

async fn courses(request: &RequestContext) -> Result<Courses, ViewError> {
    let range = &request.range;
    let requests = filter(Table::Spans, &there(request, Table::Spans, REQUESTS))?.to_sql();
    let condition = format!("{} and ({requests})", range.condition("timestamp"));
    let bucket = trends::bucket(request, "timestamp");
    let totals = durations::of_spans(&[("service", "service_name"), (&bucket, "at")], &condition);
    // Selecting only p95 lets the engine skip the other percentiles.
    let sql = format!("select service_name, at, n, errors, p95 from ({totals})");
    let points: Vec<Point> = request.query(&sql).await?.parse()?;
    let seconds = trends::bucket_seconds(request);
    let calendar = request.calendar();
    let mut starts = request.bucket_starts(seconds);
    // Drop incomplete buckets, which would look like a fall in the rate.
    starts.retain(|start| *start >= range.start && calendar.end(seconds, *start) <= range.end.min(request.now));
    let blank = || [f64::NAN, f64::NAN, 0.0].map(|missing| vec![missing; starts.len()]);
    let mut courses = Courses::new();
    for Point { service_name, at, n, errors, p95 } in points {
        let Ok(bucket) = starts.binary_search(&at) else { continue };
        let values = [100.0 * errors.unwrap_or_default() / n, p95.unwrap_or(f64::NAN), n / seconds as f64];
        for (course, value) in courses.entry(service_name).or_insert_with(blank).iter_mut().zip(values) {
            course[bucket] = value;
        }
    }
    Ok(courses)
}

pub(super) async fn summaries(request: &RequestContext) -> Result<(BTreeMap<String, Summary>, Courses), ViewError> {
    let periods = periods(request);
    let all_messages = Rows::Messages(there(request, Table::Messages, ""));
    let of_spans = async {
        let wanted = filter(Table::Spans, &there(request, Table::Spans, ""))?.to_sql();
        let counts =
            |time: &str| format!("select service, count(*) as n from spans where {time} and ({wanted}) group by 1");
        let names = over(&periods, counts);
        let traced = request.query(&format!("select distinct service from ({names})")).await?.texts();
        if traced.is_empty() {
            return Ok((traced, ByName::new(), Courses::new()));
        }
        let requests = Rows::Spans(there(request, Table::Spans, REQUESTS));
        let (totals, courses) = try_join!(requests.totals(request, &periods, "service"), courses(request))?;
        Ok((traced, totals.by_name(), courses))
    };
    let of_series = series_sql(&periods, &filter(Table::Metrics, &there(request, Table::Metrics, ""))?.to_sql());
    let (messages, (traced, spans, courses), series) =
        try_join!(all_messages.totals(request, &periods, OF_MESSAGE), of_spans, request.query(&of_series))?;
    let mut services: BTreeMap<String, Summary> = BTreeMap::new();
    services.extend(request.rights.loggers().into_iter().flatten().map(|name| (name.clone(), Summary::default())));
    for name in traced {
        services.entry(name).or_default();
    }
    for (name, totals) in messages.by_name() {
        services.entry(name).or_default().messages = Some(totals);
    }
    for (name, totals) in spans {
        services.entry(name).or_default().requests = Some(Requests::new(Source::Spans, totals));
    }
    if services.values().any(|summary| summary.requests.is_none() && summary.messages.is_some()) {
        let access_log = Rows::AccessLog(there(request, Table::Messages, ""));
        for (name, totals) in access_log.totals(request, &periods, OF_MESSAGE).await?.by_name() {
            services.entry(name).or_default().requests.get_or_insert(Requests::new(Source::AccessLog, totals));
        }
    }
    add_series(&mut services, &series)?;
    // Hide the services that the user may not read. Their names can turn up here, because a series that the user may
    // read can carry another service's tag too.
    services.retain(|name, summary| request.rights.sees_logger(name) || summary.messages.is_some());
    Ok((services, courses))
}

/// Returns the SQL for the totals of each metric by `owner`. A series that belongs to several services counts once for
/// each.
fn series_sql(periods: &[Range], wanted: &str) -> String {
    let tags = OWNER_TAGS.map(|tag| format!("coalesce(tags['{tag}'], '')")).join(", ");
    let parts = window::over(periods, |time| {
        format!(
            "select name, kind, services_of(name, tags) as owners, [{tags}] as tagged, tags['unit'] as unit, \
             {HAS_FAILED} as has_failed, sum(count) as count, sum(samples) as samples, sketch_merge(sketch) as sketch \
             from metrics where {time} and ({wanted}) group by 1, 2, 3, 4, 5, 6"
        )
    });
    format!(
        "select period, {}, name, kind, owner, bool_or(array_has(tagged, owner)) as is_tagged, \
           bool_or(array_to_string(tagged, '') = '') as has_untagged \
         from (select *, unnest(owners) as owner from ({parts})) group by period, name, kind, owner",
        of_sketches()
    )
}

/// Adds the services and prefixes that are known only from metrics. A service that has neither request spans nor an
/// access log gets its request numbers from a timer metric, and so does a service whose spans are only a sample.
fn add_series(services: &mut BTreeMap<String, Summary>, series: &ResultSet) -> Result<(), ViewError> {
    let mut rows = Vec::from_iter(series.parse::<Owned>()?.into_iter().zip(series.parse::<Group>()?));
    // Skip the counters of lost data. metlog writes those itself when it receives data, so they do not show that a
    // service has sent anything.
    rows.retain(|(Owned { name, owner, .. }, _)| !LOSS_COUNTERS.contains(&name.as_str()) && !owner.is_empty());
    for (Owned { name, owner, is_tagged, .. }, _) in &rows {
        // Only a tag or a configured rule proves that `owner` is a service. The start of the name alone does not.
        let is_only_prefix = !is_tagged
            && prefixes(name).any(|prefix| prefix == owner)
            && rules().named_for_series(name, []).all(|named| named != owner);
        if !is_only_prefix {
            services.entry(owner.clone()).or_default();
        }
    }
    // If a series belongs to no known service, list the first part of its name as a prefix.
    let unowned = rows.iter().filter(|(Owned { name, has_untagged, .. }, _)| {
        let is_known = |owner: &str| services.contains_key(owner) || SHARED_PREFIXES.contains(&owner);
        *has_untagged && !rules().of_series(name, []).any(is_known)
    });
    let firsts: Vec<&str> = unowned.filter_map(|(owned, _)| prefixes(&owned.name).next()).collect();
    services
        .extend(firsts.into_iter().map(|first| (first.to_owned(), Summary { is_prefix: true, ..Summary::default() })));

    let mut owned: BTreeMap<(&str, &str), ByName> = BTreeMap::new();
    for (Owned { name, owner, kind, .. }, group) in &rows {
        owned.entry((owner, kind)).or_default().entry(name.clone()).or_default()[group.period] = group.totals();
    }
    let none = ByName::new();
    for (name, summary) in services {
        let [timers, counters] = ["timer", "counter"].map(|kind| owned.get(&(name.as_str(), kind)).unwrap_or(&none));
        let timed = Requests::from_timers(timers, counters);
        summary.requests = match summary.requests.take() {
            Some(requests) => Some(requests.or_more_complete(timed)),
            None => timed,
        };
    }
    Ok(())
}
