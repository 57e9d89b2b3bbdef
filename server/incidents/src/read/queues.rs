//! Reads how long jobs waited in queues. A wait lasts from the start of the producer's span to the start of the
//! consumer's span, which is either a child of the producer's span or has a link to that span.
use super::warehouse::{Error, Warehouse, rows, some_traces, union, within};
use crate::judge::figures::{Figures, Micros};
use crate::judge::series::WAIT_MIN;
use crate::judge::system::{Operation, Operations, Sent, System};
use crate::version::ENVIRONMENT_OF_SPAN;
use metlog_model::table::Table;
use std::collections::HashMap;
use std::ops::Range;

/// Above this number of producer and consumer spans, only a sample is read.
const SPANS_MAX: f64 = 20_000.0;
/// The SQL for the trace ID of a job's producer. Together with [`PRODUCER_SPAN`], this identifies a job on both sides
/// of the queue. If a consumer's span links to a whole batch of jobs, only the first job counts.
const PRODUCER_TRACE: &str =
    "case when kind = 'producer' then trace_id else coalesce(links[1]['trace_id'], trace_id) end";
/// The SQL for the span ID of a job's producer.
const PRODUCER_SPAN: &str =
    "case when kind = 'producer' then span_id else coalesce(links[1]['span_id'], parent_span_id) end";

/// The moment at which a job entered or left a queue.
struct Passage {
    job: String,
    is_consumer: bool,
    service: String,
    operation: Operation,
    at: Micros,
}

/// Adds the waits on earlier days, which show whether a long recent wait is usual. The query is expensive, since no
/// stored aggregate can answer it, so it runs only if a recent wait was long.
pub(super) async fn add_earlier_waits(
    warehouse: &dyn Warehouse,
    system: &mut System,
    days: &[Range<Micros>],
    spans: f64,
    bucket: Micros,
) -> Result<(), Error> {
    let is_long = |figures: &Figures| figures.slower_than(WAIT_MIN) > 0.0;
    if !system.services.values().flat_map(|sent| sent.waits.values()).any(|minutes| minutes.values().any(is_long)) {
        return Ok(());
    }
    add_waits(warehouse, system, days, days.len() as f64 * spans, bucket, |sent| &mut sent.earlier.waits).await
}

/// Reads the waits in `times`, which have `spans` producer and consumer spans. `waits` picks the field of a service's
/// figures ([`Sent`]) that they are added to.
pub(super) async fn add_waits(
    warehouse: &dyn Warehouse,
    system: &mut System,
    times: &[Range<Micros>],
    spans: f64,
    bucket: Micros,
    waits: fn(&mut Sent) -> &mut Operations,
) -> Result<(), Error> {
    // A job that is delivered again has waited only until its first delivery.
    let sql = |time: &Range<Micros>| {
        let time = within(time);
        format!(
            "select concat({PRODUCER_TRACE}, {PRODUCER_SPAN}) as job, kind = 'consumer' as is_consumer, service, \
               {ENVIRONMENT_OF_SPAN} as environment, name, min(timestamp) as at \
             from spans where {time} and kind in ('producer', 'consumer') and {} group by 1, 2, 3, 4, 5",
            some_traces(PRODUCER_TRACE, SPANS_MAX, spans)
        )
    };
    let batches = warehouse.query_or_buckets(union(times, &sql), Table::Spans, times, &sql).await?;
    let passages = rows(&batches, |row| {
        let operation = Operation { environment: row.text("environment")?, name: row.text("name")? };
        Ok(Passage {
            job: row.text("job")?,
            is_consumer: row.flag("is_consumer")?,
            service: row.text("service")?,
            operation,
            at: row.time("at")?,
        })
    });
    let (taken, sent): (Vec<_>, Vec<_>) = passages?.into_iter().partition(|passage| passage.is_consumer);
    let sent: HashMap<String, Micros> = sent.into_iter().map(|passage| (passage.job, passage.at)).collect();
    for Passage { job, service, mut operation, at, .. } in taken.into_iter().filter(|it| it.at < system.observed.end) {
        let Some((sent_at, service)) = sent.get(&job).zip(system.services.get_mut(&service)) else { continue };
        if !service.requests.contains_key(&operation) {
            operation.name.clear();
        }
        let wait = Figures::from_row(at, (at - sent_at).max(0) as f64 / 1e3, false);
        waits(service).entry(operation).or_default().entry(at - at.rem_euclid(bucket)).or_default().add(&wait);
    }
    Ok(())
}
