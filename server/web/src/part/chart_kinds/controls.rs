//! The form controls that edit a chart's description, on the chart's own page and in a report's form.
//!
//! A description is a set of *keys* with values, such as `kind=ratio` and `by=service`. Each control edits one key.
//!
//! The controls show the keys as typed, so a mistake loses no input. `charts.css` hides any control that the other
//! choices make irrelevant.
use crate::part::save::described::borrowed;
use crate::part::search::typed;
use crate::request::RequestContext;
use crate::text::visible_plain;
use maud::{Markup, html};
use metlog_reports::chart::{Keys, MEASURE_KEYS, MEASURES, STEPS_MAX, Source, Statistic};

type Choices<'c> = [(&'c str, &'c str)];

const SHOWS: [(&str, &str); 3] = [("time", "over time"), ("top", "table"), ("number", "one number")];
const INTERVALS: [(&str, &str); 8] = [
    ("", "automatic"),
    ("1m", "minute"),
    ("5m", "5 minutes"),
    ("1h", "hour"),
    ("6h", "6 hours"),
    ("1d", "day"),
    ("7d", "week"),
    ("1mo", "month"),
];

/// The kinds of charts that the Logs and Traces pages offer, each with a title.
pub(crate) const KINDS: [(&str, &str); 5] = [
    ("measure", "Measure"),
    ("ratio", "Ratio"),
    ("histogram", "Histogram"),
    ("funnel", "Funnel"),
    ("retention", "Retention"),
];

/// Renders hidden inputs that keep the time range and zone when a form is submitted.
pub(crate) fn frame(request: &RequestContext) -> Markup {
    html! { @for key in ["from", "to", "zone"] {
        @if let Some(value) = request.get(key) { input type="hidden" name=(key) value=(value); }
    } }
}

/// Renders the controls for the kind of chart in `keys`. Every input's name begins with `prefix`.
pub(crate) fn show(keys: &Keys, prefix: &str) -> Markup {
    let controls = Controls { keys, prefix, source: Source::from_keys(keys).unwrap_or(Source::Logs) };
    html! { div.chart-controls {
        input type="hidden" name={ (prefix) "kind" } value=(keys.kind());
        // On a chart's own page, the URL's path determines the source.
        @if !prefix.is_empty() { input type="hidden" name={ (prefix) "of" } value=(controls.source.name()); }
        (typed::marker(keys.table()))
        @match keys.kind() {
            "ratio" => (controls.ratio()),
            "histogram" => (controls.histogram()),
            "funnel" => (controls.funnel()),
            "retention" => (controls.retention()),
            "list" => (controls.list()),
            "metric" => (controls.metric()),
            "scraped" => (controls.scraped()),
            "exceptions" => { div.line { (controls.input("Service", "service", Takes::Text, "all")) } }
            "incidents" => { div.line { (controls.input("Incidents caused by", "cause", Takes::Text, "anything")) } }
            _ => { (controls.filter()) (controls.measures()) (controls.grouped(html! {})) }
        }
    } }
}

struct Controls<'c> {
    keys: &'c Keys,
    prefix: &'c str,
    source: Source,
}

/// The kind of input that a text box takes, which selects the completions.
#[derive(Clone, Copy, PartialEq)]
enum Takes {
    Text,
    Field,
    Search,
}

impl Controls<'_> {
    fn filter(&self) -> Markup {
        self.search_line("filter", self.source.name())
    }

    /// Renders the search box in a report's form. A chart's own page uses the query bar instead.
    fn search_line(&self, key: &str, rows: &str) -> Markup {
        html! { @if !self.prefix.is_empty() {
            div.line { (self.input("Filter", key, Takes::Search, &format!("all {rows}"))) }
        } }
    }

    /// Renders the menu and the field of measure number `at`. For counters, which support only a count, renders nothing
    /// unless the count is the only choice in `offered`.
    fn measure(&self, at: usize, offered: &Choices<'_>) -> Markup {
        let [key, field, _] = MEASURE_KEYS[at];
        let label = if at == 0 { "Measure".to_owned() } else { format!("Measure {}", at + 1) };
        let none = [("", "none")];
        html! { @if self.source != Source::Counters || offered.len() == 1 {
            (self.select(&label, key, &[&none[..usize::from(at > 0)], offered].concat()))
            (self.input("Of field", field, Takes::Field, self.example(["user, ms, …", "duration, …", ""])))
        } }
    }

    /// Renders a line for each measure, and a menu for dividing one measure by another.
    fn measures(&self) -> Markup {
        let offered = if self.source == Source::Counters { &MEASURES[..1] } else { &MEASURES[..] };
        // List the pairs of the earlier measures first: 2/1, 1/2, 3/1, and so on.
        let pairs = (2..=MEASURE_KEYS.len()).flat_map(|high| (1..high).flat_map(move |low| [(high, low), (low, high)]));
        let quotients = pairs.map(|(above, below)| (format!("{above}/{below}"), format!("measure {above} by {below}")));
        let quotients = Vec::from_iter([(String::new(), "nothing".to_owned())].into_iter().chain(quotients));
        html! {
            div.measures {
                @for (at, [.., only]) in MEASURE_KEYS.iter().enumerate() { div.line {
                    (self.measure(at, offered))
                    (self.input("Only of", only, Takes::Search, "all of these rows"))
                } }
                (self.select("Divide", "divide", &borrowed(&quotients)))
            }
            (self.hidden(["sort", "order"]))
        }
    }

    /// Renders the controls for grouping and display, after the controls in `first`.
    fn grouped(&self, first: Markup) -> Markup {
        html! { div.line {
            (first)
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
            (self.grouped(self.measure(0, &MEASURES[..3])))
        }
    }

    fn histogram(&self) -> Markup {
        html! {
            (self.filter())
            div.line {
                (self.input("Of field", "field", Takes::Field, self.example(["amount, ms, …", "duration, …", ""])))
                (self.input("Width of a bin", "width", Takes::Text, "auto"))
                (self.input("Unit", "unit", Takes::Text, "auto"))
                @if self.source == Source::Spans { (self.check("Scale by sampling", "scaled")) }
            }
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
                (self.input("By", "by", Takes::Field, "a field of step 1"))
                (self.check("Previous period", "previous"))
            }
            // A saved report keeps showing the users who left. On the chart's own page, any change returns to the
            // funnel.
            @if !self.prefix.is_empty() { (self.hidden(["left", "group"])) }
        }
    }

    fn retention(&self) -> Markup {
        html! {
            (self.filter())
            div.line {
                (self.input("Users who did", "first", Takes::Search, "anything"))
                (self.input("And came back to do", "again", Takes::Search, "anything"))
                (self.input("User field", "user", Takes::Field, "user"))
                (self.select("Per", "every", &[("1d", "day"), ("7d", "week"), ("1mo", "month")]))
                (self.check("Only new users", "new"))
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
                (self.select("Show", "show", &[SHOWS[0], SHOWS[2]]))
                (self.check("Previous period", "previous"))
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
            div.line {
                (self.select("Show", "show", &[SHOWS[0], SHOWS[2]]))
                (self.check("Previous period", "previous"))
            }
        }
    }

    /// Renders the controls that metrics and scraped metrics share, where `statistics` is the number of menus for
    /// choosing a statistic.
    fn series(&self, statistics: usize) -> Markup {
        let offered = Statistic::OFFERED.map(|(name, _)| (name, name));
        html! {
            (self.search_line("find", "series"))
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
            // A URL or a report's file can have a value that the menu does not offer.
            @if !chosen.is_empty() && choices.iter().all(|(value, _)| *value != chosen) {
                option value=(chosen) selected { (visible_plain(chosen)) }
            }
        } } }
    }

    /// Renders hidden inputs for keys that are set by links and have no control.
    fn hidden(&self, keys: [&str; 2]) -> Markup {
        html! { @for key in keys { @if let Some(value) = self.keys.get(key) {
            input type="hidden" name={ (self.prefix) (key) } value=(value);
        } } }
    }

    fn check(&self, label: &str, key: &str) -> Markup {
        html! { label.check {
            input type="checkbox" name={ (self.prefix) (key) } value="true" checked[self.value(key, 0) == "true"];
            (label)
        } }
    }
}
