//! The controls for a chart's description, on its own page and in a report's form. They show the keys as they were
//! typed, so a mistake loses nothing. `charts.css` hides those that the other choices make pointless.
use crate::part::search::typed;
use crate::request::RequestContext;
use crate::text::visible_plain;
use maud::{Markup, html};
use metlog_reports::chart::{Keys, MEASURES, STEPS_MAX, Source, Statistic};

type Choices<'c> = [(&'c str, &'c str)];

const SHOWS: [(&str, &str); 3] = [("time", "over time"), ("top", "top list"), ("number", "one number")];
const INTERVALS: [(&str, &str); 7] = [
    ("", "automatic"),
    ("1m", "minute"),
    ("5m", "5 minutes"),
    ("1h", "hour"),
    ("6h", "6 hours"),
    ("1d", "day"),
    ("7d", "week"),
];

/// Keeps the time range and zone when a form is sent.
pub(crate) fn frame(request: &RequestContext) -> Markup {
    html! { @for key in ["from", "to", "zone"] {
        @if let Some(value) = request.get(key) { input type="hidden" name=(key) value=(value); }
    } }
}

/// The controls of the kind that the keys name. Their names begin with `prefix`.
pub(crate) fn show(keys: &Keys, prefix: &str) -> Markup {
    let controls = Controls { keys, prefix, source: Source::from_keys(keys).unwrap_or(Source::Logs) };
    html! { div.chart-controls {
        input type="hidden" name={ (prefix) "kind" } value=(keys.kind());
        // On a chart's own page, the path says this.
        @if !prefix.is_empty() { input type="hidden" name={ (prefix) "of" } value=(controls.source.name()); }
        (typed::marker(keys.table()))
        @match keys.kind() {
            "ratio" => (controls.ratio()),
            "funnel" => (controls.funnel()),
            "retention" => (controls.retention()),
            "list" => (controls.list()),
            "metric" => (controls.metric()),
            "scraped" => (controls.scraped()),
            "exceptions" => { div.line { (controls.input("Service", "service", Takes::Text, "all")) } }
            "incidents" => { div.line { (controls.input("Incidents caused by", "cause", Takes::Text, "anything")) } }
            _ => { (controls.filter()) (controls.grouped(&MEASURES)) }
        }
    } }
}

struct Controls<'c> {
    keys: &'c Keys,
    prefix: &'c str,
    source: Source,
}

/// What a box completes.
#[derive(Clone, Copy, PartialEq)]
enum Takes {
    Text,
    Field,
    Search,
}

impl Controls<'_> {
    fn filter(&self) -> Markup {
        html! { div.line { (self.input("Filter", "filter", Takes::Search, &format!("all {}", self.source.name()))) } }
    }

    fn grouped(&self, measures: &Choices<'_>) -> Markup {
        html! { div.line {
            @if self.source != Source::Counters {
                (self.select("Measure", "measure", measures))
                (self.input("Of field", "field", Takes::Field, self.example(["user, ms, …", "duration, …", ""])))
            }
            (self.input("By", "by", Takes::Field, self.example(["a field, or token", "name, service, …", "a tag"])))
            (self.nth_input("And by", "by", 1, Takes::Field, ""))
            (self.select("Show", "show", &SHOWS))
            (self.select("Per", "every", &INTERVALS))
            (self.input("Top", "top", Takes::Text, "auto"))
            (self.input("Unit", "unit", Takes::Text, "auto"))
            (self.check("Previous period", "previous"))
            @if self.source == Source::Spans { (self.check("Scale by sampling", "scaled")) }
        } }
    }

    fn ratio(&self) -> Markup {
        let part = self.example(["severity<=error", "status=error", "name=orders.failed"]);
        html! {
            (self.filter())
            div.line {
                (self.input("Part", "part", Takes::Search, part))
                (self.input("Whole", "whole", Takes::Search, self.example(["all", "all", "name=orders"])))
            }
            (self.grouped(&MEASURES[..3]))
        }
    }

    fn funnel(&self) -> Markup {
        let example = self.example(["token:visit", "name:checkout", ""]);
        html! {
            (self.filter())
            div.line.steps { @for at in 0..STEPS_MAX {
                @let example = if at == 0 { example } else { "a search" };
                (self.nth_input(&format!("Step {}", at + 1), "step", at, Takes::Search, example))
            } }
            div.line {
                (self.input("User field", "user", Takes::Field, "user"))
                (self.input("Within", "within", Takes::Text, "1d"))
                (self.check("Previous period", "previous"))
            }
        }
    }

    fn retention(&self) -> Markup {
        html! {
            (self.filter())
            div.line {
                (self.input("Users who did", "first", Takes::Search, "anything"))
                (self.input("And came back to do", "again", Takes::Search, "anything"))
                (self.input("User field", "user", Takes::Field, "user"))
                (self.select("Per", "every", &[("1d", "day"), ("7d", "week")]))
            }
        }
    }

    fn list(&self) -> Markup {
        html! {
            (self.filter())
            label { "Columns" input name={ (self.prefix) "columns" } value=(self.keys.all("columns").join(","))
                placeholder="severity,fields.user,payload" spellcheck="false"; }
        }
    }

    fn metric(&self) -> Markup {
        html! {
            div.line {
                @for at in 0..=self.keys.all("name").len() {
                    (self.nth_input(if at == 0 { "Metric" } else { "And metric" }, "name", at, Takes::Text, ""))
                }
                (self.select("Type", "type", &["counter", "gauge", "timer", "set"].map(|name| (name, name))))
            }
            (self.series(self.keys.all("stat").len() + 1))
            div.line {
                (self.select("Missing values", "gaps", &[("", "gap"), ("zero", "0")]))
                @if self.keys.get("type") == Some("timer") { (self.check("Convert to ms", "milliseconds")) }
            }
        }
    }

    fn scraped(&self) -> Markup {
        html! {
            div.line {
                (self.input("Metric", "name", Takes::Text, ""))
                (self.select("Type", "type", &["gauge", "counter", "histogram"].map(|name| (name, name))))
                (self.input("In % of", "per", Takes::Text, "another metric"))
            }
            (self.series(1))
        }
    }

    /// What both kinds of metrics have, with room for a number of statistics.
    fn series(&self, statistics: usize) -> Markup {
        let offered = Statistic::OFFERED.map(|(name, _)| (name, name));
        html! {
            div.line { (self.input("Filter", "find", Takes::Search, "all series")) }
            div.line {
                @for at in 0..statistics {
                    @let none = [("", if at == 0 { "usual" } else { "none" })];
                    @let label = if at == 0 { "Statistic" } else { "And statistic" };
                    (self.nth_select(label, "stat", at, &[&none[..], &offered[..]].concat()))
                }
                (self.input("By", "by", Takes::Text, "host, or a tag"))
                (self.select("Per", "every", &INTERVALS))
            }
        }
    }

    fn example(&self, [logs, spans, counters]: [&'static str; 3]) -> &'static str {
        match self.source {
            Source::Logs => logs,
            Source::Spans => spans,
            Source::Counters => counters,
        }
    }

    fn value(&self, key: &str, at: usize) -> &str {
        self.keys.all(key).get(at).map_or("", String::as_str)
    }

    fn input(&self, label: &str, key: &str, takes: Takes, example: &str) -> Markup {
        self.nth_input(label, key, 0, takes, example)
    }

    fn nth_input(&self, label: &str, key: &str, at: usize, takes: Takes, example: &str) -> Markup {
        html! { label data-key=(key) {
            (label)
            input name=(Keys::field_name(self.prefix, key, at)) value=(self.value(key, at)) placeholder=(example)
                data-field[takes == Takes::Field] data-search[takes == Takes::Search]
                autocomplete="off" autocapitalize="off" spellcheck="false";
        } }
    }

    fn select(&self, label: &str, key: &str, choices: &Choices<'_>) -> Markup {
        self.nth_select(label, key, 0, choices)
    }

    fn nth_select(&self, label: &str, key: &str, at: usize, choices: &Choices<'_>) -> Markup {
        let chosen = self.value(key, at);
        html! { label data-key=(key) { (label) select name=(Keys::field_name(self.prefix, key, at)) {
            @for (value, words) in choices { option value=(value) selected[*value == chosen] { (words) } }
            // An address or a file can have a value that is not offered.
            @if !chosen.is_empty() && choices.iter().all(|(value, _)| *value != chosen) {
                option value=(chosen) selected { (visible_plain(chosen)) }
            }
        } } }
    }

    fn check(&self, label: &str, key: &str) -> Markup {
        html! { label.check {
            input type="checkbox" name={ (self.prefix) (key) } value="true" checked[self.value(key, 0) == "true"];
            (label)
        } }
    }
}
