//! Reads what the services sent at the same time of day on earlier days. That shows what is usual for the recent
//! minutes.
//!
//! Each query covers whole hours, in coarse buckets. The results are cached by [`Kept`], so most searches for incidents
//! run none of these queries. The first search of an hour reads one more hour of each day.
use super::figures::{self, Counted};
use super::kept::Kept;
use super::operations::{Chosen, SPANS_MIN};
use super::system::only_if;
use super::warehouse::{Error, Warehouse, condition, rows, within};
use super::{messages, queues, timers};
use crate::judge::days::{self, DAYS};
use crate::judge::figures::Micros;
use crate::judge::system::{Source, System};
use crate::requests::REQUESTS;
use futures::try_join;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, MINUTE};
use std::ops::Range;

/// The length of a bucket. `days::SLACK`, by which the earlier times are widened, must be a multiple of this
/// length.
pub(super) const BUCKET: Micros = 10 * MINUTE;
/// One bucket is also read at each of these distances before the recent minutes. In a service without earlier days, the
/// buckets reveal a slowdown that took hours to build up.
const EARLIER_HOURS: [Micros; 4] = [HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR];
/// Limits the result for an earlier day whose span names contained IDs. The rows with the most spans are enough.
const ROWS_PER_HOUR_MAX: Micros = 3_000;

/// Returns the times that must be read to know what is usual for `system`: some hours of each earlier day, and a bucket
/// at each of a few hours before the recent minutes.
pub fn earlier_times(system: &System) -> Vec<Range<Micros>> {
    let hours = EARLIER_HOURS.map(|ago| system.read_from - ago..system.read_from - ago + BUCKET);
    days::times(system).into_iter().chain(hours).collect()
}

/// Gives each service its earlier days, and adds the services that sent only then. `jobs` is the number of recent
/// producers' and consumers' spans.
pub(super) async fn add(kept: &Kept<'_>, system: &mut System, chosen: &Chosen, jobs: f64) -> Result<(), Error> {
    let times = earlier_times(system);
    let has_accesses = system.services.values().any(|sent| sent.source == Source::AccessLog);
    let has_only_messages = system.services.values().any(|sent| sent.requests.is_empty() && !sent.messages.is_empty());
    let (spans, timed, accesses, logged) = try_join!(
        only_if(kept.may_have_rows(Table::Spans, &times), requests(kept, &times, chosen)),
        timers::read(kept, &times, BUCKET),
        only_if(has_accesses, messages::accesses(kept, &times, BUCKET)),
        only_if(has_only_messages, messages::counts(kept, &times, BUCKET)),
    )?;
    add_spans(system, spans);
    for (service, other) in timers::requests(kept, &system.services, &timed, Micros::MAX) {
        let sent = system.services.entry(service).or_default();
        if sent.requests.is_empty() && sent.earlier.requests.is_empty() {
            sent.source = other.source.clone();
            sent.lacks_statuses = other.lacks_statuses;
        }
        if sent.source == other.source {
            sent.earlier.requests = other.requests;
        }
    }
    for row in accesses {
        if let Some(sent) = system.services.get_mut(&row.service).filter(|sent| sent.source == Source::AccessLog) {
            row.add_to(&mut sent.earlier.requests);
        }
    }
    for row in logged {
        if let Some(sent) = system.services.get_mut(&row.service) {
            sent.earlier.messages.entry(row.at).or_default().add(&row.figures);
        }
    }
    queues::add_earlier_waits(kept, system, &times[..DAYS.len()], jobs, BUCKET).await
}

/// Reads the request spans in `times`. Like the query for the recent minutes, this one is answered from tallies.
async fn requests(kept: &Kept<'_>, times: &[Range<Micros>], chosen: &Chosen) -> Result<Vec<Counted>, Error> {
    let is_request = condition(Table::Spans, REQUESTS)?;
    let columns = figures::of_span("true", chosen);
    let sql = |time: &Range<Micros>| {
        let spans = format!("select {columns} from spans where {} and {is_request}", within(time));
        let limit = ROWS_PER_HOUR_MAX * (time.end - time.start).max(HOUR) / HOUR;
        format!("select * from ({}) order by stored desc limit {limit}", figures::sql(&spans, &[], chosen, BUCKET))
    };
    rows(&kept.query_buckets(Table::Spans, times, &sql).await?, |row| Counted::from_row(row, &Chosen::default()))
}

/// Adds earlier request spans to the services. A span name gets its own operation if the name has one now, or was
/// frequent then. All other names are pooled, as in the recent minutes.
fn add_spans(system: &mut System, mut rows: Vec<Counted>) {
    rows.sort_unstable_by(|one, two| (&one.service, &one.rare_name).cmp(&(&two.service, &two.rare_name)));
    for alike in rows.chunk_by_mut(|one, two| one.service == two.service && one.rare_name == two.rare_name) {
        let sent = system.services.entry(alike[0].service.clone()).or_default();
        if sent.source != Source::Spans {
            continue;
        }
        sent.is_traced = true;
        let is_current = sent.requests.keys().any(|operation| operation.name == alike[0].rare_name);
        let spans: f64 = alike.iter().map(|row| row.figures.stored).sum();
        for row in alike {
            if is_current || spans >= (DAYS.len() as u64 * SPANS_MIN) as f64 {
                row.operation.name = std::mem::take(&mut row.rare_name);
            }
            row.add_to(&mut sent.earlier.requests);
        }
    }
}
