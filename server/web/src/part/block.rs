//! The card around a result, and the notices that replace or accompany a result: loading, empty, failed, truncated, and
//! how much was read.
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::text::{is_blank, visible};
use maud::{Html, html};
use metlog_engine::Scanned;
use metlog_reports::calendar::unit_name;
use metlog_reports::number::{bytes, counted, grouped};
use metlog_reports::range::Micros;

/// Renders the placeholder for a part that has not arrived. The style sheet shows it only after a short delay, so that
/// it does not flash, and hides it once the part has arrived.
pub fn loading() -> Html {
    html! { p.loading role="status" { "Loading…" } }
}

/// Renders a card whose body is already known. `note` stands beside the title, unless it is empty.
pub(crate) fn card(id: &str, title: &str, note: &str, body: Html) -> Html {
    html! { section.card id=(id) {
        div.card-head { h2 { (title) } @if !note.is_empty() { span.note { (note) } } }
        (body)
    } }
}

/// Renders a notice that nothing was found, with optional advice.
pub fn empty(what: &str, advice: &str) -> Html {
    html! { div.empty { p { strong { (what) } } @if !advice.is_empty() { p.note { (advice) } } } }
}

/// Returns whether a chart's first and last time buckets are incomplete. For example, with hourly counts from 10:20 to
/// 12:40, the buckets that start at 10:00 and at 12:00 both are.
///
/// `times` are the sorted starts of the buckets, `seconds` is their length, and the query counts rows since `from`.
pub(crate) fn cut_ends(request: &RequestContext, from: Micros, times: &[Micros], seconds: i64) -> [bool; 2] {
    let (Some(&first), Some(&last)) = (times.first(), times.last()) else { return [false; 2] };
    let calendar = request.calendar();
    let follows_calendar = calendar.start(seconds, last) == last;
    let end = if follows_calendar { calendar.end(seconds, last) } else { last.saturating_add(seconds * 1_000_000) };
    [first < from, end > request.range.end.min(request.now)]
}

/// Renders a note about the incomplete buckets that [`cut_ends`] finds, if buckets are an hour or longer. A bucket is
/// incomplete if the time range or the present cuts it short.
pub(crate) fn incomplete(request: &RequestContext, from: Micros, times: &[Micros], seconds: i64) -> Html {
    let noun = unit_name(seconds).unwrap_or("interval");
    html! { @if seconds >= 3_600 { @match cut_ends(request, from, times, seconds) {
        [true, true] => { p.note.incomplete { "The first and the last " (noun) " are incomplete." } }
        [true, false] => { p.note.incomplete { "The first " (noun) " is incomplete." } }
        [false, true] => { p.note.incomplete { "The last " (noun) " is incomplete." } }
        [false, false] => {}
    } } }
}

/// Wraps notes on how a chart's numbers are counted. They are hidden until the user opens the [`extras`] toggle.
pub(crate) fn footnotes(notes: Html) -> Html {
    html! { @if !is_blank(&notes) { div.footnotes { (notes) } } }
}

/// Renders the "⋯" toggle for the heading of a chart's box. While the toggle is closed, the style sheet hides the
/// chart's [`footnotes`], and on a dashboard also its data table and links.
pub(crate) fn extras(title: &str) -> Html {
    html! { details.extras { summary title="Data and notes" { "⋯" span.sr { " Data and notes of " (title) } } } }
}

/// Returns true if the HTML of a part contains an [`empty`] notice.
pub(crate) fn is_empty(part: &str) -> bool {
    part.contains("<div class=\"empty\">")
}

/// Renders an error in place of a result, with the position in the query and advice where known.
pub fn error(error: &ViewError) -> Html {
    html! {
        div.fault role="alert" {
            p { strong { "This could not be loaded. " } (visible(&error.message)) }
            @if let Some((line, column)) = error.position { p.note { "Line " (line) ", column " (column) } }
            @if error.is_temporary { p.note { "Choose a shorter time range, or reload the page." } }
        }
    }
}

/// The classes that identify a [`partial`] banner.
const PARTIAL: &str = "banner warn partial";

/// Renders a banner with the reason why a result is partial, or nothing for `None`.
pub fn partial(why: Option<&str>) -> Html {
    html! { @if let Some(why) = why { p class=(PARTIAL) { "Partial result: " (visible(why)) } } }
}

/// Renders a banner for a user who may read only some loggers, saying that the page counts only those. Renders nothing
/// for other users.
pub(crate) fn restricted(request: &RequestContext) -> Html {
    html! { @if let Some(loggers) = request.rights.loggers() {
        p.banner.restricted { "Only what you may read is counted here: " @for logger in loggers { code { (visible(logger)) } " " } }
    } }
}

/// Renders the warnings that came with a result.
pub(crate) fn notes(rows: &ResultSet) -> Html {
    html! { @for note in metlog_engine::notes(&rows.schema) { p.banner.warn { (visible(note)) } } }
}

/// Awaits a part's HTML, or renders its error. If one of the part's queries could not read all rows, puts a [`partial`]
/// banner above the part, unless the part already has one.
pub(crate) async fn build(part: impl Future<Output = Result<Html, ViewError>>) -> Html {
    let (made, reason) = crate::partial::collect(part).await;
    let part = made.unwrap_or_else(|failure| error(&failure));
    // Search for the whole tag, not just the classes: a log message in the part could contain the class names, but not
    // the tag, since its `<` is escaped.
    if reason.is_none() || part.clone().into_string().contains(&format!("<p class=\"{PARTIAL}\">")) {
        return part;
    }
    html! { (partial(reason.as_deref())) (part) }
}

/// Renders a banner saying that only the first `shown` rows are shown. `of` is the total, if known.
pub fn truncated(shown: usize, of: Option<u64>) -> Html {
    html! {
        p.banner.warn {
            "Showing the first " (grouped(shown as u64))
            @if let Some(of) = of { " of " (grouped(of)) }
            " rows."
        }
    }
}

/// Describes how much a query read and skipped.
pub(crate) fn scanned(scanned: Scanned) -> String {
    if scanned.objects == 0 {
        return "read from memory and the journal".to_owned();
    }
    let mut text = format!("{} read from {}", bytes(scanned.bytes), counted(scanned.objects, "stored object"));
    let pruned = [
        (scanned.objects_cached, "objects cached"),
        (scanned.objects_pruned, "objects skipped"),
        (scanned.row_groups_pruned, "row groups skipped"),
    ];
    for (count, what) in pruned.into_iter().filter(|(count, _)| *count > 0) {
        text.push_str(&format!(", {} {what}", grouped(count)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partial::note;

    #[test]
    fn scan_note_names_only_what_was_skipped() {
        let statistics = Scanned { objects: 3, bytes: 1_536, row_groups_pruned: 1_200, ..Scanned::default() };
        assert_eq!(scanned(statistics), "1.5 KiB read from 3 stored objects, 1,200 row groups skipped");
    }

    #[tokio::test]
    async fn partial_banner_appears_once_in_its_own_part() {
        let forgetful = |reason: Option<&'static str>| async move {
            note(reason);
            Ok(html! { p { "rows" } })
        };
        let part = build(forgetful(Some("the <store> is away"))).await.into_string();
        assert!(part.contains("Partial result: the &lt;store&gt; is away") && part.ends_with("<p>rows</p>"), "{part}");
        assert_eq!(build(forgetful(None)).await.into_string(), "<p>rows</p>");
        let careful = async {
            note(Some("away"));
            Ok(html! { (partial(Some("away"))) p { "rows" } })
        };
        assert_eq!(build(careful).await.into_string().matches("Partial result").count(), 1);
        let imitating = async {
            note(Some("away"));
            Ok(html! { p { (partial(Some("a payload")).into_string()) } })
        };
        assert!(build(imitating).await.into_string().contains("Partial result: away"));
        // Parts are built concurrently in one task, and must not see each other's reasons.
        let (one, two) = futures::join!(build(forgetful(Some("one"))), build(forgetful(None)));
        assert!(one.into_string().contains("one") && !two.into_string().contains("one"));
        note(Some("nobody asks"));
    }
}
