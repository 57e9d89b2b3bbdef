//! The selection on the Metrics page (names, statistics, grouping and bucket length): parses the selection from the
//! URL, and renders the forms that change it.
use super::PATH;
use super::names::Name;
use crate::part::chart_kinds::controls;
use crate::part::save::described::borrowed;
use crate::part::search::{bar, typed};
use crate::request::{RequestContext, address};
use crate::text::{visible, visible_plain};
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::{Filter, FilterError};
use metlog_reports::chart::{Keys, Statistic};
use metlog_reports::number::length;
use std::collections::BTreeSet;

/// The most metrics that can be selected at once.
pub(super) const NAMES_MAX: usize = 10;
/// The most statistics that can be selected at once.
const STATISTICS_MAX: usize = 6;
/// The URL parameters that are copied unchanged into the settings of every chart on the page.
const KEYS: [&str; 7] = ["find", "by", "gaps", "per", "milliseconds", "show", "previous"];

/// The metrics that the user has selected, and how to draw them.
#[derive(Debug, Clone)]
pub(super) struct Choice {
    /// The text of the search box.
    pub(super) text: String,
    /// The parsed search, which limits both the list of names and the drawn series.
    pub(super) filter: Filter,
    pub(super) error: Option<FilterError>,
    pub(super) names: Vec<String>,
    /// The settings that all charts of the page share, such as the statistics and the grouping.
    pub(super) keys: Keys,
    /// The page lists the metrics as a tree of dotted names. This is the branch that is open, such as `api.`.
    pub(super) under: String,
}

impl Choice {
    pub(super) fn from_request(request: &RequestContext) -> Choice {
        let text = request.get("find").unwrap_or_default().to_owned();
        let (filter, error) = match Filter::parse(Table::Metrics, &text) {
            Ok(filter) => (filter, None),
            Err(error) => (Filter::all(Table::Metrics), Some(error)),
        };
        let typed = request.get("percentile").map(|digits| format!("p{}", digits.trim().trim_start_matches('p')));
        let given = Keys::from_fields(&request.parameters, "");
        let mut statistics = Vec::from_iter(given.all("stat").iter().chain(&typed));
        statistics.retain(|names| names.split(',').all(|name| Statistic::read(name).is_some()));
        statistics.dedup();
        let statistics = statistics.into_iter().take(STATISTICS_MAX).map(|names| ("stat", names.as_str()));
        let chosen_length = given.every().unwrap_or_default().map(length).unwrap_or_default();
        let keys = Keys::new(given.only(&KEYS).pairs().chain(statistics)).with("every", &chosen_length);
        Choice {
            text,
            filter,
            error,
            names: request.all("name").take(NAMES_MAX).map(str::to_owned).collect(),
            keys,
            under: request.get("under").unwrap_or_default().to_owned(),
        }
    }

    /// Returns the current URL with a name added or removed.
    pub(super) fn toggled(&self, request: &RequestContext, name: &str) -> String {
        let mut names: Vec<&str> = self.names.iter().map(String::as_str).collect();
        match names.iter().position(|other| *other == name) {
            Some(at) => drop(names.remove(at)),
            None => names.push(name),
        }
        let others = borrowed(&request.parameters).into_iter().filter(|(key, _)| !matches!(*key, "name" | "per"));
        address(PATH, others.chain(names.into_iter().map(|name| ("name", name))))
    }

    pub(super) fn search(&self, request: &RequestContext) -> Html {
        html! {
            form.search method="get" action=(PATH) role="search" {
                @let example = r#"part of a name, tags.host=web-1, kind=timer, name~"^api\.""#;
                (bar::show("find", &typed::shown(request, Table::Metrics, &self.text), example, self.error.as_ref().map(|_| "find-error")))
                (request.hidden(|key| key != "find" && key != "under"))
                (typed::marker(Table::Metrics))
            }
            (typed::hint(request, Table::Metrics, "find"))
            @if let Some(error) = &self.error {
                div.fault #find-error role="alert" {
                    p { strong { "Invalid search. " } (visible(&error.to_string())) "." }
                }
            }
        }
    }

    /// Renders the form for changing what is drawn. `tags` are the tag keys that the series can be grouped by.
    pub(super) fn form(&self, request: &RequestContext, drawn: &[Name], tags: &BTreeSet<String>) -> Html {
        let types = Vec::from_iter(BTreeSet::from_iter(drawn.iter().map(|name| name.kind.as_str())));
        let tags = Vec::from_iter(tags.iter().map(|tag| (format!("tag:{tag}"), format!("tag {}", visible_plain(tag)))));
        let standard = ["host", "service", "version", "environment"].map(|name| (name, name));
        let groups = [&[("", "nothing")], &standard[..], &borrowed(&tags)[..]].concat();
        html! { form.drawing method="get" action=(PATH) data-redraws {
            (request.frame(&["find", "under", "name", "per"]))
            (controls::of_metrics(&self.keys, &types, &groups))
            button.without-script type="submit" { "Draw" }
        } }
    }
}
