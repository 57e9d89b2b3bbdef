//! The selection on the Metrics page (names, statistics, grouping and bucket length): parses the selection from the
//! URL, and renders the forms that change it.
use super::PATH;
use crate::part::search::{bar, typed};
use crate::request::{RequestContext, address};
use crate::text::{visible, visible_plain};
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_read::filter::{Filter, FilterError};
use metlog_reports::calendar::{MONTH_SECONDS, WEEK_SECONDS};
use metlog_reports::chart::{Keys, Metric, Statistic};
use metlog_reports::number::length;
use std::collections::BTreeSet;

/// The most metrics that can be selected at once.
pub(super) const NAMES_MAX: usize = 10;
/// The most statistics that can be selected at once.
const STATISTICS_MAX: usize = 6;
/// The bucket lengths that the menu offers, in seconds, each with a label.
const EVERY: [(i64, &str); 9] = [
    (10, "10 s"),
    (60, "1 min"),
    (300, "5 min"),
    (900, "15 min"),
    (3_600, "1 h"),
    (21_600, "6 h"),
    (86_400, "1 d"),
    (WEEK_SECONDS, "week"),
    (MONTH_SECONDS, "month"),
];

/// The metrics that the user has selected, and how to draw them.
#[derive(Debug, Clone)]
pub(super) struct Choice {
    pub(super) text: String,
    /// The parsed search, which limits both the list of names and the drawn series.
    pub(super) filter: Filter,
    pub(super) error: Option<FilterError>,
    pub(super) names: Vec<String>,
    /// The statistics to draw. If empty, each kind's defaults are used.
    pub(super) statistics: Vec<Statistic>,
    pub(super) every: i64,
    /// True if a bucket without a value is drawn as 0.
    pub(super) is_filled: bool,
    /// The prefix of the names that the tree currently shows, such as `api.`.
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
        let named = request.all("stat").map(str::to_owned).chain(typed);
        let mut statistics: Vec<Statistic> = named.filter_map(|name| Statistic::read(&name)).collect();
        statistics.dedup();
        statistics.truncate(STATISTICS_MAX);
        let every = Keys::from_fields(&request.parameters, "").every().unwrap_or_default();
        Choice {
            text,
            filter,
            error,
            names: request.all("name").take(NAMES_MAX).map(str::to_owned).collect(),
            statistics,
            every: Metric::bucket_seconds(&request.range, every),
            is_filled: request.get("gaps") == Some("zero"),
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
        let others = request
            .parameters
            .iter()
            .filter(|(key, _)| key != "name" && key != "per")
            .map(|(key, value)| (key.as_str(), value.as_str()));
        address(PATH, others.chain(names.into_iter().map(|name| ("name", name))))
    }

    pub(super) fn search(&self, request: &RequestContext) -> Markup {
        let kept = |key: &str| key != "find" && key != "under";
        html! {
            form.search method="get" action=(PATH) role="search" {
                @let example = r#"part of a name, tags.host=web-1, kind=timer, name~"^api\.""#;
                (bar::show("find", &self.text, example, self.error.as_ref().map(|_| "find-error")))
                @for (key, value) in request.parameters.iter().filter(|(key, value)| kept(key) && !value.is_empty()) { input type="hidden" name=(key) value=(value); }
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
    pub(super) fn form(&self, request: &RequestContext, tags: &BTreeSet<String>) -> Markup {
        let chosen = request.get("by").unwrap_or_default();
        let by = |value: &str| value == chosen || (chosen != "host" && value.strip_prefix("tag:") == Some(chosen));
        let is_every_offered = EVERY.iter().any(|(seconds, _)| *seconds == self.every);
        let names: Vec<String> = self.statistics.iter().map(Statistic::name).collect();
        let is_offered = |name: &String| Statistic::OFFERED.iter().any(|(offered, _)| offered == name);
        let typed =
            names.iter().find(|name| !is_offered(name)).map(|name| name.trim_start_matches('p')).unwrap_or_default();
        html! {
            form.drawing method="get" action=(PATH) data-redraws {
                @for (key, value) in &request.parameters {
                    @if matches!(key.as_str(), "from" | "to" | "zone" | "find" | "under" | "name" | "per" | "milliseconds") && !value.is_empty() { input type="hidden" name=(key) value=(value); }
                }
                fieldset { legend { "Statistics" }
                    @for (name, meaning) in Statistic::OFFERED {
                        label.check title=(meaning) { input type="checkbox" name="stat" value=(name) checked[names.iter().any(|other| other == name)]; (name) }
                    }
                    label.check title="any percentile, such as 99.9" { "p" input.short name="percentile" value=(typed) inputmode="decimal" size="4" aria-label="Custom percentile"; }
                }
                label { "By"
                    select name="by" {
                        option value="" selected[by("")] { "name" }
                        option value="host" selected[by("host")] { "name and host" }
                        @for tag in tags { option value=(format!("tag:{tag}")) selected[by(&format!("tag:{tag}"))] { "name and tag " (visible_plain(tag)) } }
                    }
                }
                label { "Show"
                    select name="show" {
                        option value="" { "over time" }
                        option value="number" selected[request.get("show") == Some("number")] { "one number" }
                    }
                }
                label { "Per"
                    select name="every" {
                        option value="" selected[request.get("every").is_none()] { "automatic" }
                        @for (seconds, words) in EVERY { option value=(seconds) selected[request.get("every").is_some() && self.every == seconds] { (words) } }
                        @if request.get("every").is_some() && !is_every_offered {
                            option value=(self.every) selected { (length(self.every)) }
                        }
                    }
                }
                label { "Missing values"
                    select name="gaps" {
                        option value="" selected[!self.is_filled] { "gap" }
                        option value="zero" selected[self.is_filled] { "0" }
                    }
                }
                label.check {
                    input type="checkbox" name="previous" value="true" checked[request.get("previous") == Some("true")];
                    "Previous period"
                }
                button.without-script type="submit" { "Draw" }
            }
        }
    }
}
