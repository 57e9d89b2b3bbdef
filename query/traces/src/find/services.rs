//! Lists services, their operations, and the calls between services, all computed from spans on demand.
use super::{Columns, Traces, sql, text};
use crate::error::Error;
use crate::trace::{Dependency, SpanSet};
use metlog_runtime::boxed;
use std::collections::{BTreeMap, BTreeSet};

/// The number of spans whose calls are counted in one pass, which is a query over some of the traces. A pass of this
/// size takes about 150 MiB at ten spans per trace.
const SPANS_A_PASS: usize = 12_000_000;

/// The service name that is shown for spans without a service. Jaeger uses the same name.
pub(super) const NO_SERVICE: &str = "OTLPResourceNoServiceName";

/// Returns the name that is shown for a value of the `service` column, which may be empty.
pub fn shown_service(service: &str) -> &str {
    if service.is_empty() { NO_SERVICE } else { service }
}

/// A span name and kind that a service has reported.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Operation {
    /// The span name, such as `GET /cart`.
    pub name: String,
    /// The span kind, as in the `kind` column.
    pub kind: String,
}

impl Traces {
    /// Returns the sorted names of all services. Spans without a service are ignored.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn services(&self) -> Result<Vec<String>, Error> {
        let mut names = self.distinct_services().await?;
        names.retain(|name| !name.is_empty());
        Ok(names)
    }

    /// Returns the sorted names of all services, including [`NO_SERVICE`] if some span has no service.
    #[boxed]
    pub(crate) async fn shown_services(&self) -> Result<Vec<String>, Error> {
        let names = self.distinct_services().await?;
        Ok(Vec::from_iter(names.iter().map(|name| shown_service(name).to_owned()).collect::<BTreeSet<_>>()))
    }

    async fn distinct_services(&self) -> Result<Vec<String>, Error> {
        let found = self.sql("select distinct service from spans order by service".into()).await?;
        let mut names = Vec::with_capacity(found.rows());
        for batch in &found.batches {
            let texts = Columns(batch).texts("service")?;
            names.extend((0..batch.num_rows()).map(|row| text(&texts, row).to_owned()));
        }
        Ok(names)
    }

    /// Returns the sorted operations, optionally only for one service or span kind.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn operations(&self, service: Option<&str>, kind: Option<&str>) -> Result<Vec<Operation>, Error> {
        let mut conditions: Vec<String> = Vec::new();
        conditions.extend(service.map(|service| sql::of_services(&[service])));
        conditions.extend(kind.map(|kind| format!("kind = {}", sql::literal(kind))));
        let conditions = sql::all(&conditions);
        let query = format!("select distinct name, kind from spans where {conditions} order by name, kind");
        let found = self.sql(query).await?;
        let mut operations = Vec::with_capacity(found.rows());
        for batch in &found.batches {
            let names = Columns(batch).texts("name")?;
            let kinds = Columns(batch).texts("kind")?;
            let operation = |row| Operation { name: text(&names, row).to_owned(), kind: text(&kinds, row).to_owned() };
            operations.extend((0..batch.num_rows()).map(operation));
        }
        Ok(operations)
    }

    /// Counts the calls between services among the spans that start from `from` to `until`, inclusive, in nanoseconds.
    /// Returns the sorted dependencies, and the reason if the result is partial.
    ///
    /// A server span that has the same id as a client span counts as called by that client.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn dependencies(&self, from: u64, until: u64) -> Result<(Vec<Dependency>, Option<String>), Error> {
        let within = sql::near(from, until);
        // Counting calls is costly. So first run a cheap query for a fingerprint of the spans (their number and times),
        // and reuse an earlier result if the fingerprint is unchanged.
        let times = "min(timestamp) as first, max(timestamp) as last, bit_xor(start_unix_nanos) as mixed";
        let found = self.sql(format!("select count(*) as n, {times} from spans where {within}")).await?;
        let number = |name: &str| match found.batches.iter().find(|batch| batch.num_rows() > 0) {
            Some(batch) => Columns(batch).numbers(name).map(|numbers| numbers[0]),
            None => Ok(0),
        };
        let spans = SpanSet {
            permissions: self.permissions.clone(),
            count: number("n")?,
            first: number("first")?,
            last: number("last")?,
            mixed_starts: number("mixed")?,
        };
        if spans.count == 0 {
            return Ok((Vec::new(), found.partial));
        }
        let known = self.rows.known_calls().filter(|_| found.partial.is_none());
        if let Some(calls) = known.and_then(|known| known.get(&spans)) {
            return Ok((calls, None));
        }
        let (calls, partial) = self.count_calls(&spans).await?;
        if let Some(known) = known.filter(|_| partial.is_none()) {
            known.put(spans, &calls);
        }
        Ok((calls, partial.or(found.partial)))
    }

    /// Counts the calls among the spans that `spans` describes.
    ///
    /// The caller caches the result under the fingerprint `spans`, although another span may have arrived since the
    /// fingerprint was computed. That is harmless. A span outside the fingerprint's first and last time is not read
    /// here, so the result still fits the fingerprint. A span between these times is counted, so the result does not
    /// fit. But that span also changes the fingerprint of every later query that covers these times, so the unfitting
    /// result is never found in the cache.
    async fn count_calls(&self, spans: &SpanSet) -> Result<(Vec<Dependency>, Option<String>), Error> {
        let [from, until] = [spans.first, spans.last].map(|micros| micros.unsigned_abs().saturating_mul(1_000));
        let within = sql::near(from, until);
        let query = |of_pass: &str| {
            format!(
                "select c['parent'] as parent, c['child'] as child, c['calls'] as calls, c['errors'] as errors from \
                 (select unnest(summary_calls(trace_id, shape, span_ids)) as c from trace_summaries \
                 where {within} and {of_pass})"
            )
        };
        let found = self.in_passes(usize::try_from(spans.count).unwrap_or(0).div_ceil(SPANS_A_PASS), query).await?;
        let mut calls: BTreeMap<(String, String), (u64, u64)> = BTreeMap::new();
        for batch in &found.batches {
            let columns = Columns(batch);
            let parents = columns.texts("parent")?;
            let children = columns.texts("child")?;
            let counts = columns.numbers("calls")?;
            let errors = columns.numbers("errors")?;
            for row in 0..batch.num_rows() {
                let pair = (text(&parents, row).to_owned(), text(&children, row).to_owned());
                let sum = calls.entry(pair).or_default();
                *sum = (sum.0 + counts[row].unsigned_abs(), sum.1 + errors[row].unsigned_abs());
            }
        }
        let dependency = |((parent, child), (calls, errors))| Dependency { parent, child, calls, errors };
        Ok((calls.into_iter().map(dependency).collect(), found.partial))
    }
}
