//! Says which input was rejected, and who sent it: in a line of the banner, in a card of the Pipeline page, and on a
//! page with a sample.
use crate::cell::{time, to_the_second};
use crate::live::Rejection;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Html, html};
use metlog_model::fleet::FleetStatus;
use metlog_reports::number::{counted, grouped};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most senders or listeners that a line of the banner names.
const NAMED_MAX: usize = 3;
/// The most reasons that a line of the banner gives for one sender.
const REASONS_MAX: usize = 3;

/// One sender's rejected input.
#[derive(Default)]
struct Sender<'r> {
    address: String,
    messages: u64,
    last_at: i64,
    /// The most frequent first.
    rejections: Vec<&'r Rejection>,
}

/// Groups rejections by their senders, and puts the sender with the most first.
fn senders(rejections: &[Rejection]) -> Vec<Sender<'_>> {
    let mut by_count = Vec::from_iter(rejections);
    by_count.sort_by_key(|rejection| Reverse(rejection.run.count));

    let mut senders = BTreeMap::new();
    for rejection in by_count {
        let sender = senders.entry(rejection.address).or_insert_with(|| Sender {
            address: rejection.address.map_or_else(|| "an unknown address".to_owned(), |it| it.to_string()),
            ..Sender::default()
        });
        sender.messages = sender.messages.saturating_add(rejection.run.count);
        sender.last_at = sender.last_at.max(rejection.run.last_at);
        sender.rejections.push(rejection);
    }

    let mut senders = Vec::from_iter(senders.into_values());
    senders.sort_by_key(|sender| Reverse(sender.messages));
    senders
}

/// Joins the first `most` items, and counts the others.
fn listed(items: impl Iterator<Item = String>, most: usize) -> String {
    let mut items = Vec::from_iter(items);
    if items.len() > most {
        let more = items.split_off(most).len();
        items.push(format!("and {more} more"));
    }
    items.join(", ")
}

/// Sums up a listener's recent rejections, and returns the time of the last. `None` if there are none.
pub(super) fn summary(rejections: &[Rejection]) -> Option<(String, i64)> {
    let senders = senders(rejections);
    let last_at = senders.iter().map(|sender| sender.last_at).max()?;
    let total = senders.iter().map(|sender| sender.messages).fold(0, u64::saturating_add);

    let describe = |sender: &Sender<'_>| {
        let reasons = listed(sender.rejections.iter().map(|rejection| rejection.reason.clone()), REASONS_MAX);
        format!("{} from {} ({reasons})", grouped(sender.messages), sender.address)
    };
    let named = listed(senders.iter().map(describe), NAMED_MAX);
    Some((format!("{} rejected: {named}", counted(total, "message")), last_at))
}

/// Sums up what all listeners have ever rejected. Their reports tell neither when that was, nor who sent it.
pub(super) fn summary_of_fleet(fleet: &FleetStatus) -> String {
    let mut listeners = Vec::from_iter(fleet.listeners.iter().filter(|row| row.report.ledger.rejected > 0));
    listeners.sort_by_key(|row| Reverse(row.report.ledger.rejected));

    let counts = listeners.iter().map(|row| format!("{} at {}", grouped(row.report.ledger.rejected), row.name));
    let total = counted(fleet.total.rejected, "message");
    format!("across all listeners, {total} rejected so far: {}", listed(counts, NAMED_MAX))
}

/// Renders the card with each sender's count, or nothing if no input was rejected recently.
pub(super) fn card(rejections: &[Rejection]) -> Html {
    if rejections.is_empty() {
        return html! {};
    }

    let table = ScrollTable::new("Rejected input by sender", "data")
        .texts(["from"])
        .numbers(["messages"])
        .texts(["reasons", "last"]);
    let body = table.show(html! { @for sender in senders(rejections) { tr {
        td { (sender.address) }
        td.n { (grouped(sender.messages)) }
        td { @for (at, rejection) in sender.rejections.iter().enumerate() {
            @if at > 0 { ", " }
            (grouped(rejection.run.count)) " " code { (visible(&rejection.reason)) }
        } }
        td.t { (to_the_second(sender.last_at)) }
    } } });
    block::card("rejected", "Rejected input by sender", "until a day passes without more", body)
}

/// Builds the page with a sample of rejected input, for tracking down a sender's mistake.
pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Rejected input");
    let Some(live) = request.site.live.as_ref().filter(|_| !request.rights.is_restricted()) else {
        page.now(block::empty(
            "Nothing to show here.",
            "Rejected input is only available on a server that receives messages, and requires access to all loggers.",
        ));
        return page;
    };
    let status = live.snapshot();
    let reasons =
        Vec::from_iter(status.ledger.rejected_by_reason.iter().map(|(reason, count)| (reason.as_str(), *count)));
    let sample = live.rejected();
    page.now(html! {
        p.note { "Invalid input is rejected and counted by reason. The most recent inputs are sampled here, up to 256 bytes each." }
        (card(&status.rejections))
        section.card {
            div.card-head { h2 { "By reason, all time" } }
            @if reasons.is_empty() { (block::empty("Nothing was rejected.", "")) } @else {
                table.data { thead { tr { th scope="col" { "reason" } th.n scope="col" { "messages" } } }
                    tbody { @for (reason, count) in &reasons { tr { td { code { (visible(reason)) } } td.n { (grouped(*count)) } } } } }
            }
        }
        section.card {
            div.card-head { h2 { "Sample, newest first" } }
            // Raw input may contain anything, so only admins see the sample, as at /api/rejected.
            @if !request.rights.is_admin() { (block::empty("Only admins can see the sample.", "")) }
            @else if sample.is_empty() { (block::empty("No samples yet.", "The sample is cleared when the server restarts.")) } @else {
                @let table = ScrollTable::new("Sample of rejected input", "data");
                (table.texts(["received", "reason", "from", "first bytes"]).show(html! { @for row in &sample { tr {
                    td.t { (time(row.received_at)) }
                    td { code { (visible(&row.reason)) } }
                    td { (visible(&row.source)) }
                    td.mono { (visible(&row.text)) }
                } } }))
            }
        }
    });
    page
}
