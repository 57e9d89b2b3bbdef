//! Reads the requests of services that send only metrics: timers and counters in the statsd protocol, and
//! OpenTelemetry's histograms. Both are in the table `metrics`, where a histogram has the kind `timer` too.
use super::warehouse::{Error, Row, Warehouse, one_of, rows, within};
use crate::conventions::{self, HAS_FAILED};
use crate::judge::figures::{Bin, Figures, Micros};
use crate::judge::system::{Operation, Operations, Sent, Source};
use crate::version;
use metlog_filter::service::{OWNER_TAGS, prefixes, rules};
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The most names that a query lists. With more names, the query selects the series by a general condition.
const NAMES_MAX: usize = 100;
/// The quantiles that approximate a timer's distribution in a minute, as `(rank, share of the samples)`. For example,
/// 75 % of the samples are treated as if they took as long as the median.
const QUANTILES: [(f64, f64); 4] = [(0.5, 0.75), (0.85, 0.15), (0.95, 0.07), (0.99, 0.03)];

/// The counts and durations in one time bucket, for the series that share a name, an owner and an environment. The
/// owner is the service to which a series belongs.
pub(super) struct Summary {
    name: String,
    /// The values of the [`OWNER_TAGS`].
    tags: Vec<String>,
    environment: String,
    is_timer: bool,
    has_statuses: bool,
    /// True if metlog itself timestamped the samples on arrival, as with statsd. Such rows cannot be late.
    is_timed_on_arrival: bool,
    at: Micros,
    figures: Figures,
}

impl Summary {
    fn from_row(row: &Row<'_>) -> Result<Summary, Error> {
        let count = row.number("n")?;
        let has_failed = row.optional_flag("has_failed")?;
        let failing = f64::from(u8::from(has_failed == Some(true)));
        let mut bins = Vec::new();
        for (at, (_, share)) in QUANTILES.into_iter().enumerate() {
            let bin = |ms| Bin { ms, count: share * count, failed: failing * share * count };
            bins.extend(row.optional_number(&format!("q{at}"))?.map(bin));
        }
        // Counters, and rows in the oldest format, do not say how many samples they had.
        let stored = row.optional_number("samples")?.map_or(count, |samples| samples.clamp(count.min(1.0), count));
        let first = row.time("earliest")?;
        let last = row.time("latest")?;
        Ok(Summary {
            name: row.text("name")?,
            tags: (0..OWNER_TAGS.len()).map(|at| row.text(&format!("tag{at}"))).collect::<Result<_, _>>()?,
            environment: row.text("environment")?,
            is_timer: row.text("kind")? == "timer",
            has_statuses: has_failed.is_some(),
            is_timed_on_arrival: row.number("own_windows")? > 0.0,
            at: row.time("at")?,
            figures: Figures {
                count,
                errors: failing * count,
                stored,
                stored_errors: failing * stored,
                first,
                last,
                bins,
            },
        })
    }
}

/// Returns the SQL condition for the rows that may be about requests.
pub(super) fn of_requests() -> String {
    format!("kind in ('timer', 'counter') and {}", conventions::of_requests_sql())
}

/// Reads the series that can stand in for request spans.
///
/// A cheap first query reads the names, so that the second query can skip all other series. Most of the work would
/// otherwise go into merging those series' sketches.
pub(super) async fn read(
    warehouse: &dyn Warehouse,
    times: &[Range<Micros>],
    bucket: Micros,
) -> Result<Vec<Summary>, Error> {
    if !warehouse.may_have_rows(Table::Metrics, times) {
        return Ok(Vec::new());
    }
    let of_requests = of_requests();
    let sql = |time: &Range<Micros>| {
        format!(
            "select name, time_bucket(interval '3600 seconds', timestamp) as at from metrics \
             where {} and {of_requests} group by 1, 2",
            within(time)
        )
    };
    let mut names = BTreeSet::from_iter(rows(&warehouse.query_buckets(Table::Metrics, times, &sql).await?, |row| {
        row.text("name")
    })?);
    names.retain(|name| conventions::is_of_requests(name));
    let wanted = match names.len() {
        0 => return Ok(Vec::new()),
        1..=NAMES_MAX => format!("kind in ('timer', 'counter') and {}", one_of("name", &names)),
        _ => of_requests,
    };
    let tags: String = OWNER_TAGS.iter().enumerate().map(|(at, tag)| format!("tags['{tag}'] as tag{at}, ")).collect();
    let keys: String = (0..OWNER_TAGS.len()).map(|at| format!("tag{at}, ")).collect();
    let environment = version::environment_of(Table::Metrics);
    let quantile = |(at, (rank, _))| format!(", sketch_quantile(sketch, {rank}) * unit_ms(unit) as q{at}");
    let quantiles: String = QUANTILES.into_iter().enumerate().map(quantile).collect();
    // A row of `metrics` sums up an interval, and its timestamp is the interval's end. Subtract a microsecond, so that
    // an interval that ends on the minute belongs to the minute before.
    let moment = "timestamp - interval '1 microsecond'";
    // `own_windows` counts the rows that metlog itself aggregated from statsd samples as they arrived. Only those rows
    // have a `sum_squares`.
    let sql = |time: &Range<Micros>| {
        let time = within(time);
        format!(
            "select name, kind, {keys}environment, at, n, samples, own_windows, has_failed, earliest, latest{quantiles} from ( \
               select name, kind, {tags}{environment} as environment, tags['unit'] as unit, {HAS_FAILED} as has_failed, \
                 time_bucket(interval '{} seconds', {moment}) as at, sum(count) as n, sum(samples) as samples, \
                 count(sum_squares) as own_windows, min({moment}) as earliest, max(timestamp) as latest, \
                 sketch_merge(sketch) as sketch \
               from metrics where {time} and {wanted} and count > 0 \
               group by name, kind, {keys}environment, unit, has_failed, at) \
             where kind = 'timer' or has_failed is not null",
            bucket / SECOND
        )
    };
    let mut summaries = rows(&warehouse.query_buckets(Table::Metrics, times, &sql).await?, Summary::from_row)?;
    summaries.retain(|summary| names.contains(&summary.name));
    Ok(summaries)
}

/// Returns the requests of each service that has a timer, up to `end`. `services` has the services known so far.
pub(super) fn requests(
    warehouse: &dyn Warehouse,
    services: &BTreeMap<String, Sent>,
    summaries: &[Summary],
    end: Micros,
) -> Vec<(String, Sent)> {
    let mut by_owner: BTreeMap<&str, Vec<&Summary>> = BTreeMap::new();
    let stems = BTreeSet::from_iter(summaries.iter().filter_map(|summary| stem(warehouse, &summary.name)));
    for summary in summaries.iter().filter(|summary| summary.at < end) {
        let tags = OWNER_TAGS.into_iter().zip(summary.tags.iter().map(String::as_str));
        let named = rules().named_for_series(&summary.name, tags.filter(|(_, value)| !value.is_empty()));
        let known = prefixes(&summary.name).filter(|owner| services.contains_key(*owner));
        let mut owners = BTreeSet::from_iter(named.chain(known));
        if owners.is_empty() && stem(warehouse, &summary.name).is_some() {
            // Take the shortest prefix that is the `stem` of any name. This gives `shop.api.request_time` and
            // `shop.response.500` the same owner, `shop`.
            owners.extend(prefixes(&summary.name).find(|prefix| stems.contains(prefix)));
        }
        // A series that the user may read can be tagged with a service that the user may not, so check the owners too.
        for owner in owners.into_iter().filter(|owner| warehouse.may_see(owner)) {
            by_owner.entry(owner).or_default().push(summary);
        }
    }
    let of_owner = |(owner, summaries): (&str, Vec<&Summary>)| {
        Some((owner.to_owned(), from_summaries(&summaries, services.get(owner).map(|sent| &sent.source))?))
    };
    by_owner.into_iter().filter_map(of_owner).collect()
}

/// Builds one service's requests from its series. Returns `None` if no series is a timer.
fn from_summaries(summaries: &[&Summary], current: Option<&Source>) -> Option<Sent> {
    let name = busiest_timer(summaries, current)?;
    let mut own = summaries.iter().filter(|it| it.is_timer && it.name == *name);
    let has_own_statuses = own.clone().any(|it| it.has_statuses);
    let counters = Vec::from_iter(summaries.iter().filter(|it| !it.is_timer && !has_own_statuses));
    // Requests and their failures can be told apart by environment only if both name one.
    let is_unnamed = |summary: &&Summary| summary.environment.is_empty();
    let is_pooled = own.clone().all(is_unnamed) || (!counters.is_empty() && counters.iter().copied().all(is_unnamed));
    let operation = |summary: &Summary| {
        let environment = if is_pooled { String::new() } else { summary.environment.clone() };
        Operation { environment, name: String::new() }
    };
    let mut requests = Operations::new();
    for summary in own.clone() {
        requests.entry(operation(summary)).or_default().entry(summary.at).or_default().add(&summary.figures);
    }
    for counter in &counters {
        if let Some(figures) = requests.get_mut(&operation(counter)).and_then(|minutes| minutes.get_mut(&counter.at)) {
            figures.errors = figures.count.min(figures.errors + counter.figures.errors);
            // Assume that the counter is sampled at the same rate as the timer.
            figures.stored_errors = figures.errors * figures.stored / figures.count;
            figures.spread_failures();
        }
    }
    Some(Sent {
        requests,
        source: Source::Timer(name.clone()),
        lacks_statuses: !has_own_statuses && counters.is_empty(),
        reported_until: if own.all(|it| it.is_timed_on_arrival) { Micros::MAX } else { 0 },
        ..Sent::default()
    })
}

/// Returns the service that a name alone suggests, such as `shop` for `shop.http.request`.
fn stem<'n>(warehouse: &dyn Warehouse, name: &'n str) -> Option<&'n str> {
    let is_own_name = |prefix: &&str| {
        let segment = prefix.rsplit('.').next().unwrap_or(prefix).to_ascii_lowercase();
        segment != "http" && !segment.contains("request") && !segment.contains("response")
    };
    let stem = prefixes(name).take_while(is_own_name).filter(|prefix| warehouse.may_see(prefix)).last();
    stem.filter(|_| !conventions::is_standard(name) && !conventions::may_be_callee(name))
}

/// Chooses the timer that stands for a service's requests. `current` is what the service's recent requests were counted
/// from. If that is one of the timers, it wins, so that earlier days are read from the same timer and can be compared.
/// Next, a timer that measures durations beats one that measures sizes, and then the busiest wins.
fn busiest_timer<'w>(summaries: &[&'w Summary], current: Option<&Source>) -> Option<&'w String> {
    let mut timers: BTreeMap<&String, Figures> = BTreeMap::new();
    for summary in summaries.iter().filter(|summary| summary.is_timer) {
        timers.entry(&summary.name).or_default().add(&summary.figures);
    }
    let busiest = timers.into_iter().rev().max_by_key(|(name, all)| {
        (matches!(current, Some(Source::Timer(own)) if own == *name), !all.bins.is_empty(), all.count as u64)
    });
    busiest.map(|(name, _)| name)
}
