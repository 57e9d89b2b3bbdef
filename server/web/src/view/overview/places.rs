//! The Pipeline page's cards for the sinks (the destinations of stored data), the journal (which keeps data on disk
//! until the sinks have it), and the senders.
use crate::cell::to_the_second;
use crate::live::Snapshot;
use crate::part::bars::track;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::part::spark::spark;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::status::SenderRow;
use metlog_reports::number::{bytes, counted, grouped, rate, span, with_unit};

/// The most senders that are listed.
const SENDERS_MAX: usize = 50;

/// A sink that is further behind than this is reported as late.
const LATE_SECONDS: f64 = 300.0;

/// Renders the card with each sink's state and lag.
pub(super) fn sinks(status: &Snapshot) -> Html {
    let body = html! {
        @let table = ScrollTable::new("Sinks", "bars").texts(["sink", "state"]);
        (table.numbers(["lag", "waiting", "written", "failures"]).show(html! { @for sink in &status.sinks { tr {
            th scope="row" { (sink.sink) }
            td {
                @match &sink.failing {
                    Some(why) => { span.badge.bad { "failing" } " " span.note { (visible(why)) } }
                    None if sink.lag_seconds > LATE_SECONDS => { span.badge.warn { "late" } }
                    None => { span.badge.good { "good" } }
                }
            }
            td.n { (if sink.segments_waiting == 0 { "none".to_owned() } else { span(sink.lag_seconds) }) }
            td.n { (grouped(sink.segments_waiting)) }
            td.n { (grouped(sink.written)) }
            td.n { (grouped(sink.failures)) }
        } } }))
        p.note { "Lag is how long the oldest journal segment has waited for the sink. While a sink is unavailable, the journal keeps its undelivered data." }
    };
    block::card("sinks", "Sinks", "where batches go", body)
}

/// Renders the card with the journal's size and the rate of intake over the last hour.
pub(super) fn journal(request: &RequestContext, status: &Snapshot) -> Html {
    let journal = &status.journal;
    let share = if journal.budget_bytes > 0 { journal.bytes as f64 / journal.budget_bytes as f64 } else { 0.0 };
    let rates = request.site.watch.rates(|sample| sample.received);
    let fill: Vec<f64> = request.site.watch.samples().iter().map(|sample| sample.journal_bytes as f64).collect();
    let body = html! {
        div.tiles {
            div { span.note { "current rate" } strong { (rate(rates.last().copied().unwrap_or_default())) " /s" } (spark(&rates, "received per second")) }
            div { span.note { "journal" } strong { (with_unit(journal.bytes as f64, "bytes")) } (spark(&fill, "journal size")) }
            div { span.note { "metric series" } strong { (grouped(status.series)) } }
        }
        p.note { (format!("{:.1} %", share * 100.0)) " of its budget of " (bytes(journal.budget_bytes)) ", in " (counted(journal.segments, "file")) }
        (track(share))
    };
    block::card("journal", "Journal and intake", "up to the last hour", body)
}

/// Renders the card of the senders that the user may see, with the largest losses first.
pub(super) fn senders(request: &RequestContext, mut senders: Vec<SenderRow>) -> Html {
    senders.retain(|sender| request.rights.sees_logger(&sender.logger));
    senders.sort_by_key(|sender| std::cmp::Reverse((sender.lost + sender.dropped, sender.last_seen)));
    let total = senders.len();
    let losing = senders.iter().filter(|sender| sender.lost + sender.dropped > 0).count();
    senders.truncate(SENDERS_MAX);
    let body = html! {
        @if senders.is_empty() {
            (block::empty("No senders with sequence numbers yet.", "The client libraries and `metlog send` number their datagrams. statsd and JSON have no sequence numbers, so their losses cannot be counted per sender."))
        } @else {
            @let table = ScrollTable::new("Senders", "data").texts(["logger", "host"])
                .numbers(["pid", "lost", "dropped", "out of order", "duplicates", "datagrams"]).texts(["last seen"]);
            (table.show(html! { @for sender in &senders { tr {
                td { (visible(&sender.logger)) }
                td { (visible(&sender.hostname)) }
                td.n { (sender.pid) }
                (count(sender.lost, true)) (count(sender.dropped, true)) (count(sender.late, false)) (count(sender.duplicates, false))
                td.n { (grouped(sender.datagrams)) }
                td.t { (to_the_second(sender.last_seen)) }
            } } }))
            @if total > SENDERS_MAX { (block::truncated(SENDERS_MAX, Some(total as u64))) }
        }
    };
    block::card("senders", "Senders", &format!("{} known, {losing} with losses", grouped(total as u64)), body)
}

fn count(count: u64, is_loss: bool) -> Html {
    html! { td class=(if count > 0 && is_loss { "n loss some" } else { "n" }) { (grouped(count)) } }
}
