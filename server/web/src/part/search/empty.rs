//! Helps with a search that found nothing, by linking to similar searches that find rows: with other capitalization, in
//! another field, on another page (logs or traces), or outside the time range.
use super::count::count;
use super::{complete, names, reach};
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_read::filter::typed::{self, Difference};
use metlog_read::places;
use metlog_reports::number::iso;
use metlog_reports::range::{Micros, timestamp};
use std::time::Duration;

/// The time limit for trying all the similar searches. One of them reads all stored data, which can be far more than
/// the time range has.
const TIME_MAX: Duration = Duration::from_secs(10);
const SECOND: Micros = 1_000_000;
/// This much time on both sides of the range is searched first, in case searching everything times out.
const NEAR: Micros = 86_400 * SECOND;
/// The views in which an ID may be found.
const WITH_IDS: [(Table, &str); 2] = [(Table::Messages, "/messages"), (Table::Spans, "/traces")];

/// A search whose empty result needs an explanation.
pub(crate) struct Searched {
    request: RequestContext,
    table: Table,
    /// The name of the URL parameter that holds the filter.
    name: &'static str,
    /// The SQL condition for the search's other criteria, without the time range.
    others: String,
}

fn list(items: Vec<Html>) -> Html {
    html! { @if !items.is_empty() { ul.elsewhere { @for item in items { li { (item) } } } } }
}

/// If the URL parameter `name` holds an ID, such as a trace's, renders links to the logs and spans that contain it.
/// This is for pages that search something else, such as the list of services.
pub(crate) async fn with_pasted_id(request: RequestContext, name: &'static str) -> Html {
    let mut items = Vec::new();
    // `in_other_views` skips the table that was searched. Name one that is not in `WITH_IDS`, so that none is skipped.
    Searched::new(&request, Table::Metrics, name).in_other_views(&mut items).await;
    list(items)
}

impl Searched {
    pub(crate) fn new(request: &RequestContext, table: Table, name: &'static str) -> Searched {
        Searched { request: request.clone(), table, name, others: "true".to_owned() }
    }

    /// Adds an SQL condition that applies besides the filter and the time range.
    pub(crate) fn and(self, others: String) -> Searched {
        Searched { others, ..self }
    }

    /// Renders a list of the similar searches that find rows. A search that fails is left out.
    pub(crate) async fn explain(self) -> Html {
        let mut items = Vec::new();
        let is_later_page = ["skip", "offset"].iter().any(|name| self.request.get(name).is_some_and(|it| it != "0"));
        if !is_later_page {
            let all = async {
                self.with_other_filters(&mut items).await;
                self.in_other_views(&mut items).await;
                self.outside_the_range(&mut items).await;
                if items.is_empty() {
                    self.with_other_fields(&mut items).await;
                }
            };
            // After a timeout, show the suggestions found so far.
            let _ = tokio::time::timeout(TIME_MAX, all).await;
        }
        list(items)
    }

    fn text(&self) -> &str {
        self.request.get(self.name).unwrap_or_default()
    }

    /// Suggests variants of the filter that find rows, such as one that ignores capitalization.
    async fn with_other_filters(&self, items: &mut Vec<Html>) {
        let within = format!("{} and {}", self.request.range.condition("timestamp"), self.others);
        let mut in_other_case = 0;
        for other in typed::alternatives(self.table, self.text()) {
            let Some(found) = count(&self.request, self.table, &other.filter, &within).await else { continue };
            let how = match other.difference {
                Difference::Case => {
                    in_other_case = found.count;
                    "in another case"
                }
                Difference::Typed if found.count == in_other_case => continue,
                Difference::Typed => "if this is typed into the box",
                Difference::InText => "with this in the text",
                Difference::InField => "with this in a field",
            };
            let link = self.request.here_with(&[(self.name, &other.filter)]);
            items.push(
                html! { a href=(link) { (found.words(self.table)) " " (how) } ": " code { (visible(&other.filter)) } },
            );
        }
    }

    /// Suggests longer field names that the user might have meant, and lists the fields that no row has.
    async fn with_other_fields(&self, items: &mut Vec<Html>) {
        if typed::missing_names(self.table, self.text(), &[]).is_empty() {
            return;
        }
        let Ok(known) = complete::fields(&self.request, self.table, None).await else { return };
        let known = [known, metlog_read::extract::fields_in(self.text())].concat();
        let longer = typed::with_longer_names(self.table, self.text(), &known);
        let missing = typed::missing_names(self.table, self.text(), &known).into_iter();
        let mut missing = Vec::from_iter(missing.map(|name| places::key_of(self.table, &name).unwrap_or(name)));
        missing.retain(|key| !places::has_short_name(self.table, key, &known));
        let within = format!("{} and {}", self.request.range.condition("timestamp"), self.others);
        if let Some(filter) = longer
            && let Some(found) = count(&self.request, self.table, &filter, &within).await
        {
            let link = self.request.here_with(&[(self.name, &filter)]);
            items.push(html! { a href=(link) { (found.words(self.table)) " with a longer name" } ": " code { (visible(&filter)) } });
        }
        for name in missing.iter().filter(|_| known.len() < complete::FIELDS_MAX) {
            items.push(html! {
                "Nothing in this time range has the field " code { (visible(name)) } "."
                (names::did_you_mean(places::suggestion(self.table, name, &known).as_deref()))
            });
        }
    }

    /// If the search is for an ID, links to the other views that have rows with that ID.
    async fn in_other_views(&self, items: &mut Vec<Html>) {
        let Some(id) = typed::pasted_id(self.table, self.text()) else { return };
        for (table, path) in WITH_IDS {
            if table == self.table {
                continue;
            }
            let filter = typed::write_out(table, &id);
            if let Some(found) = count(&self.request, table, &filter, &self.request.range.condition("timestamp")).await
            {
                let link = self.request.link(path, &[("filter", &filter)]);
                items.push(html! { a href=(link) { (found.words(table)) " with this ID" } });
            }
        }
    }

    /// Suggests a time range in which the same search finds rows. Searches the neighbouring days first, and then all
    /// time. The second suggestion replaces the first, if it arrives before the timeout.
    async fn outside_the_range(&self, items: &mut Vec<Html>) {
        let range = &self.request.range;
        let others = &self.others;
        let [from, to] = [range.start.saturating_sub(NEAR), range.end.saturating_add(NEAR)].map(timestamp);
        let near = format!("timestamp >= {from} and timestamp < {to} and {others}");
        let before = items.len();
        // The range itself has no matches, so these conditions need not exclude it.
        for (condition, how) in [(&near, "within a day of this range"), (others, "outside this range")] {
            let Ok(filter) = Filter::parse(self.table, self.text()) else { return };
            let narrowed = reach::narrowed(&self.request, &filter, condition).await;
            let text = narrowed.unwrap_or(filter).to_string();
            let Some(found) = count(&self.request, self.table, &text, condition).await else { continue };
            // If all matches are inside the range, they arrived after the original search, and no other range is
            // needed.
            if range.start <= found.earliest && found.latest < range.end {
                return;
            }
            let [from, to] = [found.earliest - SECOND, found.latest + SECOND].map(|at| iso(at - at.rem_euclid(SECOND)));
            let link = self.request.here_with(&[("from", &from), ("to", &to)]);
            items.truncate(before);
            items.push(html! { a href=(link) { (found.words(self.table)) " " (how) } });
        }
    }
}
