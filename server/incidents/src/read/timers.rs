//! The requests of services that send only metrics: statsd's timers and counters, and OpenTelemetry's histograms.
use super::warehouse::{Error, Row, Warehouse, one_of, select};
use crate::judge::figures::{Bin, Figures, Micros, Minutes};
use crate::judge::system::{Operation, Operations, Sent, Source};
use metlog_filter::service::{OWNER_TAGS, prefixes, rules};
use std::collections::{BTreeMap, BTreeSet};

/// The series that can stand in for request spans. Merging the sketches of all others would be most of the work.
const OF_REQUESTS: &str = "kind in ('timer', 'counter') and (name ilike '%request%' or name ilike '%response%' \
     or name = 'http.server.duration') and name not like 'http.client.%'";
/// A series' HTTP status: a tag, or the end of its name, as in `response.503` and `response.5xx`.
const STATUS: &str = "coalesce(tags['http.response.status_code'], tags['http.status_code'], tags['status_code'], \
     tags['status'], tags['code'], split_part(name, '.', -1))";
/// A name with one of these parts is about what a service calls.
const OF_CALLEES: [&str; 7] = ["client", "db", "sql", "cache", "redis", "upstream", "outgoing"];
/// More of them are not named one by one.
const NAMES_MAX: usize = 100;
/// The quantiles that stand for a timer's samples in a minute, each with the share of them that it stands for.
const QUANTILES: [(f64, f64); 4] = [(0.5, 0.75), (0.85, 0.15), (0.95, 0.07), (0.99, 0.03)];

/// One minute of the series with one name and owner.
pub(super) struct Window {
    name: String,
    /// The values of the [`OWNER_TAGS`].
    tags: Vec<String>,
    is_timer: bool,
    has_statuses: bool,
    at: Micros,
    figures: Figures,
}

impl Window {
    fn from_row(row: &Row<'_>) -> Result<Window, Error> {
        let count = row.number("n")?;
        let errors = row.number("errors")?;
        let mut bins = Vec::new();
        for (at, (_, share)) in QUANTILES.into_iter().enumerate() {
            bins.extend(row.optional_number(&format!("q{at}"))?.map(|ms| Bin { ms, count: share * count }));
        }
        let first = row.time("earliest")?;
        let last = row.time("latest")?;
        Ok(Window {
            name: row.text("name")?,
            tags: (0..OWNER_TAGS.len()).map(|at| row.text(&format!("tag{at}"))).collect::<Result<_, _>>()?,
            is_timer: row.text("kind")? == "timer",
            has_statuses: row.number("with_status")? > 0.0,
            at: row.time("at")?,
            figures: Figures { count, errors, stored: count, stored_errors: errors, first, last, bins },
        })
    }
}

/// The names are read first: that is cheap, and lets the second query skip the other series.
pub(super) async fn read(warehouse: &dyn Warehouse, time: &str) -> Result<Vec<Window>, Error> {
    let sql = format!("select name from metrics where {time} and {OF_REQUESTS} group by 1 order by 1");
    let names = select(warehouse, sql, |row| row.text("name")).await?;
    let wanted = match names.len() {
        0 => return Ok(Vec::new()),
        1..=NAMES_MAX => format!("kind in ('timer', 'counter') and {}", one_of("name", &names)),
        _ => OF_REQUESTS.to_owned(),
    };
    let tags: String = OWNER_TAGS.iter().enumerate().map(|(at, tag)| format!("tags['{tag}'] as tag{at}, ")).collect();
    let keys: String = (0..OWNER_TAGS.len()).map(|at| format!("tag{at}, ")).collect();
    let quantile = |(at, (rank, _))| format!(", sketch_quantile(sketch, {rank}) * unit_ms(unit) as q{at}");
    let quantiles: String = QUANTILES.into_iter().enumerate().map(quantile).collect();
    // A window's time is its end, so one that ends on the minute belongs to the minute before.
    let within = "timestamp - interval '1 microsecond'";
    let sql = format!(
        "select name, kind, {keys}at, n, errors, with_status, earliest, latest{quantiles} from ( \
           select name, kind, {tags}tags['unit'] as unit, \
             time_bucket(interval '60 seconds', {within}) as at, sum(count) as n, \
             sum(count) filter (where {STATUS} ~ '^5[0-9x][0-9x]$') as errors, \
             count(*) filter (where {STATUS} ~ '^[1-5][0-9x][0-9x]$') as with_status, \
             min({within}) as earliest, max(timestamp) as latest, sketch_merge(sketch) as sketch \
           from metrics where {time} and {wanted} and count > 0 group by name, kind, {keys}unit, at) \
         where kind = 'timer' or with_status > 0"
    );
    select(warehouse, sql, Window::from_row).await
}

/// Gives each service without other requests those of its busiest timer.
pub(super) fn add(warehouse: &dyn Warehouse, services: &mut BTreeMap<String, Sent>, windows: &[Window], end: Micros) {
    let mut by_owner: BTreeMap<&str, Vec<&Window>> = BTreeMap::new();
    let stems = BTreeSet::from_iter(windows.iter().filter_map(|window| stem(warehouse, &window.name)));
    for window in windows.iter().filter(|window| window.at < end) {
        let tags = OWNER_TAGS.into_iter().zip(window.tags.iter().map(String::as_str));
        let named = rules().named_for_series(&window.name, tags.filter(|(_, value)| !value.is_empty()));
        let known = prefixes(&window.name).filter(|owner| services.contains_key(*owner));
        let mut owners = BTreeSet::from_iter(named.chain(known));
        if owners.is_empty() && stem(warehouse, &window.name).is_some() {
            // The shortest joins `shop.api.request_time` with `shop.response.500`.
            owners.extend(prefixes(&window.name).find(|prefix| stems.contains(prefix)));
        }
        // A visible series may also be tagged with somebody else's service.
        for owner in owners.into_iter().filter(|owner| warehouse.may_see(owner)) {
            by_owner.entry(owner).or_default().push(window);
        }
    }
    for (owner, windows) in by_owner {
        let Some((name, mut minutes)) = busiest_timer(&windows) else { continue };
        let has_own_statuses = windows.iter().any(|it| it.is_timer && it.name == *name && it.has_statuses);
        let counters = Vec::from_iter(windows.iter().filter(|it| !it.is_timer && !has_own_statuses));
        for counter in &counters {
            if let Some(figures) = minutes.get_mut(&counter.at) {
                figures.errors = figures.count.min(figures.errors + counter.figures.errors);
                figures.stored_errors = figures.errors;
            }
        }
        let sent = services.entry(owner.to_owned()).or_default();
        if sent.requests.is_empty() {
            sent.requests = Operations::from([(Operation::default(), minutes)]);
            sent.source = Source::Timer(name.clone());
            sent.lacks_statuses = !has_own_statuses && counters.is_empty();
        }
    }
}

/// The service that a name alone suggests, such as `shop` for `shop.http.request`.
fn stem<'n>(warehouse: &dyn Warehouse, name: &'n str) -> Option<&'n str> {
    let is_own_name = |prefix: &&str| {
        let part = prefix.rsplit('.').next().unwrap_or(prefix).to_ascii_lowercase();
        part != "http" && !part.contains("request") && !part.contains("response")
    };
    let stem = prefixes(name).take_while(is_own_name).filter(|prefix| warehouse.may_see(prefix)).last();
    stem.filter(|_| !name.split(['.', '_']).any(|part| OF_CALLEES.contains(&part)))
}

/// A timer of a time is preferred to one of a size.
fn busiest_timer<'w>(windows: &[&'w Window]) -> Option<(&'w String, Minutes)> {
    let mut timers: BTreeMap<&String, Minutes> = BTreeMap::new();
    for window in windows.iter().filter(|window| window.is_timer) {
        timers.entry(&window.name).or_default().entry(window.at).or_default().add(&window.figures);
    }
    timers.into_iter().rev().max_by_key(|(_, minutes)| {
        let all = Figures::sum(minutes.values());
        (!all.bins.is_empty(), all.count as u64)
    })
}
