//! Chooses the operations, or span names, that are judged for incidents by themselves. A service's other operations are
//! pooled and judged together, which keeps the figures few even if every span has a different name.
use super::spans::Digests;
use super::warehouse::{Error, Row, Warehouse, condition, one_of, rows, within};
use crate::judge::figures::Micros;
use crate::judge::memory::Memory;
use crate::requests::{CALLS, REQUESTS};
use metlog_model::table::Table;
use metlog_model::time::{HOUR, MINUTE, minute_of};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

/// An operation with fewer spans than this has too little history to be judged alone.
pub(super) const SPANS_MIN: u64 = 40;
/// If there are too many operations, the busiest are chosen until they could produce this many rows of figures.
const ROWS_MAX: u64 = 40_000;
/// If there are too many operations, the chosen names take at most this many bytes of a query's text.
const TEXT_BYTES_MAX: usize = 24_000;
/// A service with more span names than this is assumed to have IDs in the names.
const NAMES_MAX: usize = 1_000;
/// A longer name would take too much room, since the name is repeated in the row of each minute.
const NAME_BYTES_MAX: usize = 500;
/// The most rows that the [`Census`] reads. Each row counts one operation in one hour.
pub(super) const COUNTED_MAX: usize = 20_000;

/// The count of one service's requests or calls with one span name.
#[derive(Default, Hash)]
struct Counted {
    service: String,
    name: String,
    is_request: bool,
    is_call: bool,
    spans: u64,
    jobs: u64,
    first: Micros,
    last: Micros,
}

impl Counted {
    fn from_row(row: &Row<'_>) -> Result<Counted, Error> {
        Ok(Counted {
            service: row.text("service")?,
            name: row.text("span_name")?,
            is_request: row.flag("is_request")?,
            is_call: row.flag("is_call")?,
            spans: row.number("spans")? as u64,
            jobs: row.number("jobs")? as u64,
            first: row.time("earliest")?,
            last: row.time("latest")?,
        })
    }

    fn key(&self) -> (&str, &str, bool, bool) {
        (&self.service, &self.name, self.is_request, self.is_call)
    }

    fn add(&mut self, other: &Counted) {
        self.spans += other.spans;
        self.jobs += other.jobs;
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
    }

    /// Returns the most rows of figures that the operation can produce: one for each minute with a span.
    fn rows(&self) -> u64 {
        let minutes = (self.last - minute_of(self.first)) / MINUTE + 1;
        self.spans.min(minutes.unsigned_abs())
    }
}

/// Counts the spans of each operation and hour. The rarest may be missing if there are [`COUNTED_MAX`] counts.
async fn count(warehouse: &dyn Warehouse, time: &Range<Micros>) -> Result<Vec<Counted>, Error> {
    let is_request = condition(Table::Spans, REQUESTS)?;
    let sql = |time: &Range<Micros>| {
        format!(
            "select service, case when is_request or is_call then name else '' end as span_name, is_request, is_call, \
               time_bucket(interval '3600 seconds', timestamp) as at, \
               count(*) as spans, count(*) filter (where kind in ('producer', 'consumer')) as jobs, \
               min(timestamp) as earliest, max(timestamp) as latest \
             from (select service, name, kind, timestamp, {is_request} as is_request, {CALLS} as is_call \
               from spans where {}) \
             group by 1, 2, 3, 4, 5",
            within(time)
        )
    };
    let busiest = format!("{} order by spans desc, 1, 2 limit {COUNTED_MAX}", sql(time));
    let batches = warehouse.query_or_buckets(busiest, Table::Spans, std::slice::from_ref(time), &sql).await?;
    rows(&batches, Counted::from_row)
}

fn digests(hourly: &[Counted]) -> Digests {
    let mut digests = Digests::new();
    for counted in hourly {
        let digest = digests.entry(counted.first.div_euclid(HOUR) * HOUR).or_default();
        *digest = digest.wrapping_add(BuildHasherDefault::<DefaultHasher>::default().hash_one(counted));
    }
    digests
}

/// Adds up the hours of each operation, and returns the busiest first.
fn totals(mut hourly: Vec<Counted>) -> Vec<Counted> {
    hourly.sort_unstable_by(|one, two| one.key().cmp(&two.key()));
    let mut totals: Vec<Counted> = Vec::new();
    for counted in hourly {
        match totals.last_mut() {
            Some(total) if total.key() == counted.key() => total.add(&counted),
            _ => totals.push(counted),
        }
    }
    totals.sort_by_key(|total| std::cmp::Reverse(total.spans));
    totals
}

/// The result of a first query, which counts the spans in a time range: which kinds of spans occur, and which
/// operations are chosen. If there are no spans or no calls, the later queries for them are skipped.
pub(super) struct Census {
    /// The services that have spans.
    pub(super) services: BTreeSet<String>,
    pub(super) has_calls: bool,
    pub(super) requests: Chosen,
    pub(super) calls: Chosen,
    /// A hash of each hour's counts. A cached result about an hour is valid while that hour's hash is unchanged. `None`
    /// if there are too many names to count them all.
    pub(super) digests: Option<Digests>,
}

impl Census {
    pub(super) async fn read(
        warehouse: &dyn Warehouse,
        time: &Range<Micros>,
        memory: &Memory,
    ) -> Result<Census, Error> {
        let is_read = warehouse.may_have_rows(Table::Spans, std::slice::from_ref(time));
        let hourly = if is_read { count(warehouse, time).await? } else { Vec::new() };
        let is_cut = hourly.len() >= COUNTED_MAX;
        let digests = (!is_cut).then(|| digests(&hourly));
        let counted = totals(hourly);
        let remembered = memory.operations();
        let choose = |is_wanted: fn(&&Counted) -> bool| {
            Chosen::new(Vec::from_iter(counted.iter().filter(is_wanted)), is_cut, &remembered)
        };
        Ok(Census {
            services: counted.iter().map(|it| it.service.clone()).collect(),
            has_calls: is_cut || counted.iter().any(|it| it.is_call),
            requests: choose(|it| it.is_request),
            calls: choose(|it| it.is_call),
            digests,
        })
    }
}

/// The span names that are judged as separate operations. The default value chooses none.
#[derive(Debug, Default)]
pub(super) struct Chosen {
    /// The chosen span names, by service.
    operations: BTreeMap<String, BTreeSet<String>>,
    /// The services with so many span names that the names must contain IDs. All their spans are pooled.
    services_with_ids: Vec<String>,
    /// True if the query needs span names at all, that is, if some service outside `services_with_ids` has spans to
    /// choose from. All names of such a service are read, including those that were not chosen.
    has_names: bool,
    /// True if a result with all names would be too large. The names that were not chosen are then pooled in SQL, and
    /// not after the rows have been read.
    is_crowded: bool,
    /// The number of producers' and consumers' spans.
    pub(super) jobs: f64,
}

impl Chosen {
    /// Chooses among `counted`, which must have the busiest operation first. `is_cut` means that the rarest operations
    /// are missing from the list. The `remembered` operations are part of an open incident, and are chosen first.
    fn new(mut counted: Vec<&Counted>, is_cut: bool, remembered: &BTreeSet<(&String, &String)>) -> Chosen {
        let jobs = counted.iter().map(|it| it.jobs as f64).sum();
        let mut names: BTreeMap<&String, usize> = BTreeMap::new();
        for it in counted.iter().copied() {
            *names.entry(&it.service).or_default() += 1;
        }
        names.retain(|_, count| *count > NAMES_MAX);
        counted.retain(|it| !names.contains_key(&it.service));
        let has_names = !counted.is_empty();
        let is_crowded = is_cut
            || counted.iter().any(|it| it.name.len() > NAME_BYTES_MAX)
            || counted.iter().map(|it| it.rows()).sum::<u64>() > ROWS_MAX;
        let is_remembered = |it: &Counted| remembered.contains(&(&it.service, &it.name));
        counted.retain(|it| it.spans >= SPANS_MIN || is_remembered(it));
        counted.sort_by_key(|it| !is_remembered(it));
        let mut operations: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let mut rows = 0;
        let mut bytes = 0;
        for it in counted {
            let length = it.service.len() + it.name.len() + 1;
            if !is_crowded || (rows < ROWS_MAX && bytes + length <= TEXT_BYTES_MAX) {
                rows += it.rows();
                bytes += length;
                operations.entry(it.service.clone()).or_default().insert(it.name.clone());
            }
        }
        Chosen { operations, services_with_ids: names.into_keys().cloned().collect(), has_names, is_crowded, jobs }
    }

    pub(super) fn contains(&self, service: &str, name: &str) -> bool {
        self.operations.get(service).is_some_and(|names| names.contains(name))
    }

    /// Returns the SQL for the name by which spans are first grouped.
    ///
    /// The query in `figures::sql` groups twice: an inner aggregate by this name, and an outer one by operation. The
    /// engine caches the inner aggregate by its text. So this expression does not list the chosen names, which change
    /// often.
    pub(super) fn span_name(&self) -> String {
        if !self.has_names {
            return "''".to_owned();
        }
        format!("case when {} then '' else name end", one_of("service", &self.services_with_ids))
    }

    /// Returns the SQL that maps the inner aggregate's `service` and `span_name` to an operation. Returns `None` if
    /// that aggregate has few enough rows to be returned as it is.
    pub(super) fn operation(&self) -> Option<String> {
        let pairs = self
            .operations
            .iter()
            .flat_map(|(service, names)| names.iter().map(move |name| format!("{service} {name}")));
        let is_chosen = self.is_crowded.then(|| one_of("concat(service, ' ', span_name)", pairs))?;
        Some(format!("case when {is_chosen} then span_name else '' end"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_names_and_names_with_ids_are_not_judged_alone() {
        let counted = |service: &str, name: String, spans| Counted {
            service: service.to_owned(),
            name,
            spans,
            last: 3 * HOUR,
            ..Counted::default()
        };
        let mut all = Vec::from_iter((0..2_000).map(|id| counted("users", format!("GET /{id}"), 900)));
        all.extend([
            counted("web", "x".repeat(70_000), 600),
            counted("web", "GET /".into(), 500),
            counted("web", "GET /rare".into(), 3),
        ]);
        let chosen = Chosen::new(all.iter().collect(), false, &BTreeSet::new());
        assert_eq!(chosen.operations, BTreeMap::from([("web".to_owned(), BTreeSet::from(["GET /".to_owned()]))]));
        assert_eq!(chosen.services_with_ids, ["users"]);
    }
}
