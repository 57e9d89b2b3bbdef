//! Reads the details of an incident's description: the error of failing calls, a host or a tenant that stands out, and
//! a new exception.
//!
//! The details are read for one [`Finding`]. Each detail takes a query over the finding's first minutes. After these
//! minutes, only late or erased rows can change the result, so it is cached by [`Kept`]. The query runs again when the
//! service's row counts change, and also after 1, 2, 4, 8 and so on minutes, to catch late rows that those counts do
//! not include.
use super::kept::Kept;
use super::traces;
use super::warehouse::{Error, NewException, Trouble, TroubledRows, Warehouse, condition, select, some_traces, within};
use crate::judge::figures::Micros;
use crate::judge::findings::{Finding, Measure, NEARLY_ALL};
use crate::judge::rules::Symptom;
use crate::judge::system::{Peer, Source, System};
use crate::judge::tally::Bad;
use crate::requests::{ACCESS_MS, ACCESSES, ERRORS, FAILED_ACCESSES, REQUESTS};
use crate::version::{ENVIRONMENT_OF_SPAN, environment_of};
use futures::try_join;
use metlog_filter::{Operator, term};
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_model::time::MINUTE;

/// Maximum length of an error's text.
const ERROR_CHARS_MAX: usize = 80;
/// The keys under which a span or a message names its host, with the most specific first.
pub(crate) const HOST_KEYS: [&str; 4] = ["k8s.pod.name", "host.name", "service.instance.id", "hostname"];
/// An attribute whose key contains one of these words is never named in a description. Such attributes only tell how a
/// request ended, or repeat the route or the deploy.
const UNINFORMATIVE: &str = "status|error|exception|response|state|result|outcome|route|method|version|process|thread";
/// A value stands out if it has nearly all bad requests, but at most this share of all requests.
const ALL_SHARE_MAX: f64 = 0.6;
/// The fewest requests from which a conclusion is drawn. Fewer requests often share a value by chance.
const COUNT_MIN: f64 = 10.0;
/// Above this number of requests, only a sample is compared.
const REQUESTS_MAX: f64 = 20_000.0;
/// The most operations of a [`Finding`] whose requests are compared.
const OPERATIONS_MAX: usize = 20;
/// The most attribute values that are compared.
const VALUES_MAX: usize = 300;

#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// The most common error text of the failed calls.
    pub(crate) error: Option<String>,
    pub(crate) attribute: Option<Attribute>,
    pub(crate) exception: Option<NewException>,
}

/// The counts of good and bad requests that have one attribute value. An empty key stands for all requests.
#[derive(Debug, Clone)]
pub(crate) struct Attribute {
    pub(crate) key: String,
    pub(crate) value: String,
    good: f64,
    bad: f64,
}

/// Reads the evidence for a finding. An exception counts as new if it did not occur between `finding.read_from`, the
/// start of the history that was read, and the finding's beginning.
pub(crate) async fn read(
    warehouse: &dyn Warehouse,
    system: &System,
    finding: &Finding,
    now: Micros,
) -> Result<Evidence, Error> {
    let has_errors = matches!(finding.episode.symptom, Symptom::Failing | Symptom::MoreErrors);
    if let Measure::Calls(peer) = finding.measure {
        let error = if has_errors { error(warehouse, &system.peers[peer], finding).await? } else { None };
        return Ok(Evidence { error, ..Evidence::default() });
    }
    // Start earlier, since an exception's first occurrences may have been too few to count as a fault.
    let mut time = finding.first_minutes();
    time.start -= 2 * MINUTE;
    let kept = count_rows(system, finding, time.end).map(|count| Kept::new(warehouse, digest(count, now - time.end)));
    let warehouse: &dyn Warehouse = match &kept {
        Some(kept) => kept,
        None => warehouse,
    };
    let exception = async {
        if has_errors && time.start > finding.read_from {
            warehouse.new_exception(trouble(system, finding)?, time, finding.read_from).await
        } else {
            Ok(None)
        }
    };
    let (attributes, exception) = try_join!(attributes(warehouse, system, finding), exception)?;
    Ok(Evidence { error: None, attribute: outstanding(&attributes).cloned(), exception })
}

/// Returns a finding's own rows: its failed requests, or the errors that it has counted.
fn trouble(system: &System, finding: &Finding) -> Result<Trouble, Error> {
    let there = |environment: &str| match finding.named_environment() {
        Some(name) => format!("{environment} = {}", string(name)),
        None => "true".to_owned(),
    };
    let messages = |filter: &str| {
        let there = there(&environment_of(Table::Messages));
        condition(Table::Messages, filter).map(|rows| TroubledRows::Messages(format!("({rows}) and {there}")))
    };

    let rows = if finding.measure == Measure::Messages {
        messages(ERRORS)?
    } else if system.services.get(&finding.service).is_some_and(|sent| sent.source == Source::AccessLog) {
        messages(FAILED_ACCESSES)?
    } else {
        let service = term("service", Operator::Equal, &finding.service);
        let failed = condition(Table::Spans, &format!("{service} status=error {REQUESTS}"))?;
        TroubledRows::TracesOf(format!("({failed}) and {}", there(ENVIRONMENT_OF_SPAN)))
    };
    Ok(Trouble { service: finding.service.clone(), rows })
}

/// Returns the version of the cached evidence, which is read again whenever this number changes.
///
/// The number changes with the `count` of messages and requests, and when their `age` reaches 1, 2, 4, 8 and so on
/// minutes. The age is needed because a late span that is not a request changes no count. A span that is 5 minutes late
/// is thus seen at the age of 8 minutes.
fn digest(count: u64, age: Micros) -> u64 {
    let doublings = (age / MINUTE).max(0).cast_unsigned().checked_ilog2().map_or(0, |log| log + 1);
    (count << 8) | u64::from(doublings)
}

/// Counts the messages and requests that a finding's service sent before `end`. Returns `None` if `end` is still to
/// come, or if the service's spans were not counted because its requests come from a metric.
fn count_rows(system: &System, finding: &Finding, end: Micros) -> Option<u64> {
    let sent = system.services.get(&finding.service)?;
    if end >= system.observed.end || (sent.is_traced && sent.source != Source::Spans) {
        return None;
    }
    let minutes = sent.requests.values().chain([&sent.messages]).flat_map(|minutes| minutes.range(..end));
    Some(minutes.map(|(_, figures)| figures.stored as u64).sum())
}

async fn error(warehouse: &dyn Warehouse, peer: &Peer, finding: &Finding) -> Result<Option<String>, Error> {
    let failed =
        format!("{} and service = {} and status = 'error'", within(&finding.first_minutes()), string(&finding.service));
    let sql = format!(
        "select left(coalesce(nullif(attribute_values(events, 'exception.message')[1], ''), \
           nullif(status_message, ''), \
           'HTTP ' || coalesce(attributes['http.response.status_code'], attributes['http.status_code']), \
           attributes['error.type'], attribute_values(events, 'exception.type')[1], ''), {ERROR_CHARS_MAX}) as said, \
           count(*) as n \
         from ({}) group by 1 order by n desc, said limit 2",
        peer.spans(&failed)
    );
    let texts = select(warehouse, sql, |row| row.text("said")).await?;
    Ok(texts.iter().find_map(|text| text.lines().next().map(str::to_owned)))
}

/// Reads the most frequent attribute values of the bad requests. Only operations that have bad requests are compared.
async fn attributes(warehouse: &dyn Warehouse, system: &System, finding: &Finding) -> Result<Vec<Attribute>, Error> {
    let mut operations = finding.worst_operations();
    operations.truncate(if finding.main_operation().is_some() { 1 } else { OPERATIONS_MAX });
    let sent = system.services.get(&finding.service).filter(|_| finding.measure == Measure::Requests);
    let Some((sent, (_, worst))) = sent.zip(operations.first()) else { return Ok(Vec::new()) };
    let time = within(&finding.first_minutes());
    let own = |table: Table, requests: &str| {
        condition(table, &format!("{} {requests}", term("service", Operator::Equal, &finding.service)))
    };
    // `spans` decides how sparsely the query samples. If the service's requests are counted from a metric, its spans
    // are already only a sample, so leave the number at 0, which reads them all.
    let spans = operations.iter().filter(|_| sent.source == Source::Spans).map(|(_, outcome)| outcome.stored).sum();
    let pairs = match sent.source {
        Source::Timer(_) if !sent.is_traced => return Ok(Vec::new()),
        Source::AccessLog => format!(
            "select {} as is_bad, unnest(['', 'hostname']) as key, unnest(['', hostname]) as value \
             from messages where {time} and {} and {} = {}",
            match worst.criterion {
                Bad::Failed => format!("coalesce({}, false)", condition(Table::Messages, FAILED_ACCESSES)?),
                Bad::SlowerThan(limit) => format!("{ACCESS_MS} > {limit}"),
            },
            own(Table::Messages, ACCESSES)?,
            environment_of(Table::Messages),
            string(finding.environment.as_deref().unwrap_or_default())
        ),
        Source::Spans | Source::Timer(_) => format!(
            "select case {}end as is_bad, \
               unnest(array_concat([''], map_keys(attributes), map_keys(resource_attributes))) as key, \
               unnest(array_concat([''], map_values(attributes), map_values(resource_attributes))) as value \
             from spans where {time} and {} and {} and {}",
            String::from_iter(operations.iter().map(|(name, outcome)| {
                format!("when {} then {} ", traces::has_name(finding, name), traces::is_bad(outcome.criterion))
            })),
            own(Table::Spans, REQUESTS)?,
            match finding.named_environment() {
                Some(environment) => format!("{ENVIRONMENT_OF_SPAN} = {}", string(environment)),
                None => "true".to_owned(),
            },
            some_traces("trace_id", REQUESTS_MAX, spans)
        ),
    };
    let sql = format!(
        "select key, value, count(*) filter (where not is_bad) as good, count(*) filter (where is_bad) as bad \
         from ({pairs}) group by 1, 2 order by bad desc, key, value limit {VALUES_MAX}"
    );
    select(warehouse, sql, |row| {
        Ok(Attribute {
            key: row.text("key")?,
            value: row.text("value")?,
            good: row.number("good")?,
            bad: row.number("bad")?,
        })
    })
    .await
}

/// Returns the value that sets the bad requests apart. A host is preferred, since many other values follow from the
/// host.
fn outstanding(attributes: &[Attribute]) -> Option<&Attribute> {
    let all = attributes.iter().find(|it| it.key.is_empty() && it.good >= COUNT_MIN)?;
    let stands_out = |it: &&Attribute| {
        let is_informative = !it.value.is_empty() && !UNINFORMATIVE.split('|').any(|word| it.key.contains(word));
        // A value that nearly all requests have now, such as the only pod after a restart, sets nothing apart.
        let is_minority = it.good + it.bad <= ALL_SHARE_MAX * (all.good + all.bad);
        is_informative && is_minority && it.bad >= COUNT_MIN.max(NEARLY_ALL * all.bad)
    };
    let rank =
        |it: &&Attribute| (HOST_KEYS.iter().position(|key| *key == it.key).unwrap_or(HOST_KEYS.len()), it.good as u64);
    attributes.iter().filter(stands_out).min_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_is_read_again_when_its_count_changes_or_its_age_doubles() {
        let changes = |minutes: &Micros| digest(7, minutes * MINUTE) != digest(7, minutes * MINUTE - 1);
        assert_eq!(Vec::from_iter((0..60).filter(changes)), [1, 2, 4, 8, 16, 32]);
        assert_ne!(digest(7, MINUTE), digest(8, MINUTE));
    }

    #[test]
    fn a_value_is_named_only_if_others_do_well() {
        let named = |key: &str, values: &[(&str, f64, f64)]| {
            let attribute = |key: &str, (value, good, bad): (&str, f64, f64)| Attribute {
                key: key.into(),
                value: value.into(),
                good,
                bad,
            };
            let mut all =
                vec![attribute("", ("", values.iter().map(|it| it.1).sum(), values.iter().map(|it| it.2).sum()))];
            all.extend(values.iter().map(|value| attribute(key, *value)));
            outstanding(&all).map(|it| it.value.clone())
        };
        assert_eq!(named("host.name", &[("a", 299.0, 1.0), ("b", 150.0, 150.0), ("c", 298.0, 2.0)]).unwrap(), "b");
        assert_eq!(named("host.name", &[("a", 210.0, 90.0), ("b", 150.0, 150.0)]), None);
        assert_eq!(named("host.name", &[("a", 150.0, 150.0)]), None, "it is the only host");
        assert_eq!(named("host.name", &[("a", 296.0, 4.0), ("b", 300.0, 0.0)]), None, "it may be chance");
        assert_eq!(
            named("http.status_code", &[("200", 300.0, 0.0), ("500", 0.0, 50.0)]),
            None,
            "it is the failure itself"
        );
    }
}
