//! The form controls that edit a chart's description, on the chart's own page and in a report's form.
//!
//! A description is a set of *keys* with values, such as `measure=sum` and `by=service`. Each control edits one key.
//!
//! The controls show the keys as typed, so a mistake loses no input. `charts.css` hides any control that the other
//! choices make irrelevant.
use crate::part::save::described::{PREFIX, borrowed};
use crate::part::search::typed;
use crate::text::visible_plain;
use maud::{Html, html};
use metlog_reports::chart::{COMPARISONS, Keys, MEASURE_KEYS, MEASURES, STEPS_MAX, Source, Statistic};

/// The options of a menu, each with its value and its label.
type Choices<'c> = [(&'c str, &'c str)];

const SHOWS: [(&str, &str); 3] = [("time", "over time"), ("top", "table"), ("number", "one number")];
const SCALINGS: [(&str, &str); 3] = [("", "only shares"), ("true", "always"), ("false", "never")];
const HEAT_MAP: (&str, &str) = ("heat", "heat map");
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
pub(crate) const KINDS: [(&str, &str); 4] =
    [("measure", "Measure"), ("histogram", "Histogram"), ("funnel", "Funnel"), ("retention", "Retention")];

/// The form that the controls are part of.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Place {
    /// The chart's own page, which has a query bar for the filter.
    Page,
    Report,
    /// A new alert's form, which has no controls for how the chart is shown.
    Alert,
}

/// Renders the controls for the kind of chart in `keys`.
pub(crate) fn show(keys: &Keys, place: Place) -> Html {
    let controls = Controls::new(keys, place);
    html! { div.chart-controls {
        input type="hidden" name=(controls.name("kind", 0)) value=(keys.kind());
        (typed::marker(keys.table()))
        @match keys.kind() {
            "ratio" => (controls.ratio()),
            "histogram" => (controls.histogram()),
            "funnel" => (controls.funnel()),
            "retention" => (controls.retention()),
            "list" => (controls.list()),
            "metric" | "scraped" => (controls.metric()),
            "exceptions" => { div.line { (controls.input("Service", "service", Takes::Text, "all")) } }
            "incidents" => div.line {
                (controls.input("Incidents caused by", "cause", Takes::Text, "anything"))
                (controls.input("in the environment", "environment", Takes::Text, "any"))
            },
            _ => { (controls.filter()) (controls.measures()) (controls.grouped(html! {})) }
        }
    } }
}

/// Renders the controls of the Metrics page, for metrics of these `types`. `groups` are the choices of "By".
pub(crate) fn of_metrics(keys: &Keys, types: &[&str], groups: &Choices<'_>) -> Html {
    let controls = Controls::new(keys, Place::Page);
    html! { div.chart-controls { (controls.statistics(types, controls.select("By", "by", groups))) } }
}

struct Controls<'c> {
    keys: &'c Keys,
    place: Place,
    /// Whether the chart is of logs, spans, counters or a report.
    source: Source,
}

/// The kind of input that a text box takes, which selects the completions.
#[derive(Clone, Copy, PartialEq)]
enum Takes {
    Text,
    Field,
    Search,
    Report,
}

impl<'c> Controls<'c> {
    fn new(keys: &'c Keys, place: Place) -> Controls<'c> {
        Controls { keys, place, source: Source::from_keys(keys) }
    }

    /// Renders the search box, and the box for the report whose rows are charted instead of the logs. The page of a chart
    /// of logs has neither, and the short form of a new alert on logs only the first.
    fn filter(&self) -> Html {
        let is_page = self.place == Place::Page;
        let has_source = self.source == Source::Report || (self.source == Source::Logs && self.place == Place::Report);
        html! { @if has_source || !is_page { div.line {
            @if !is_page { (self.input("Filter", "filter", Takes::Search, &format!("all {}", self.source.name()))) }
            @if has_source { (self.input("Source", "of", Takes::Report, "logs, or a report")) }
        } } }
    }

    /// Renders the search box in a report's form. A chart's own page uses the query bar instead.
    fn search_line(&self, key: &str, rows: &str) -> Html {
        html! { @if self.place != Place::Page {
            div.line { (self.input("Filter", key, Takes::Search, &format!("all {rows}"))) }
        } }
    }

    /// Renders the controls of measure number `at`: a menu of the `offered` functions, such as count or sum, and a box
    /// for the field that the function reads.
    ///
    /// A chart of counters supports only a count, so the controls are left out if `offered` has other functions too.
    fn measure(&self, at: usize, offered: &Choices<'_>) -> Html {
        let [key, field, _] = MEASURE_KEYS[at];
        let label = if at == 0 { "Measure".to_owned() } else { format!("Measure {}", at + 1) };
        let none = [("", "none")];
        html! { @if self.source != Source::Counters || offered.len() == 1 {
            (self.select(&label, key, &[&none[..usize::from(at > 0)], offered].concat()))
            (self.input("Of field", field, Takes::Field, self.example(["user, ms, …", "duration, …", ""])))
        } }
    }

    /// Renders a line for each measure, and a menu for dividing one measure by another.
    fn measures(&self) -> Html {
        let offered = if self.source == Source::Counters { &MEASURES[..1] } else { &MEASURES[..] };
        // Only a measure that is chosen, and has a single value, can be divided.
        let is_single =
            |number: &usize| self.keys.get(MEASURE_KEYS[number - 1][0]).map_or(*number == 1, |it| !it.contains(','));
        let numbers = Vec::from_iter((1..=MEASURE_KEYS.len()).filter(is_single));
        let pairs = numbers
            .iter()
            .flat_map(|above| numbers.iter().filter(move |it| *it != above).map(move |below| (above, below)));
        let quotients = pairs.map(|(above, below)| (format!("{above}/{below}"), format!("measure {above} by {below}")));
        let quotients = Vec::from_iter([(String::new(), "nothing".to_owned())].into_iter().chain(quotients));
        html! {
            div.measures {
                @for (at, [.., only]) in MEASURE_KEYS.iter().enumerate() { div.line {
                    (self.measure(at, offered))
                    (self.input("Only of", only, Takes::Search, "all of these rows"))
                } }
                div data-follows="quotients" { (self.select("Divide", "divide", &borrowed(&quotients))) }
            }
        }
    }

    /// Renders the controls for grouping and display, after the controls in `first`.
    fn grouped(&self, first: Html) -> Html {
        html! { div.line {
            (first)
            (self.input("By", "by", Takes::Field, self.example(["a field, or token", "name, service, …", "a tag"])))
            (self.nth_input("And by", "by", 1, Takes::Field, ""))
            (self.display(&SHOWS))
            @if self.place != Place::Alert { (self.input("Top", "top", Takes::Text, "auto")) }
            (self.input("Unit", "unit", Takes::Text, "auto"))
            @if self.source == Source::Spans { (self.select("Scale by sampling", "scaled", &SCALINGS)) }
        } }
    }

    fn display(&self, shows: &Choices<'_>) -> Html {
        html! { @if self.place != Place::Alert {
            div data-follows="shows" { (self.select("Show", "show", shows)) }
            (self.select("Per", "every", &INTERVALS))
            (self.select("Compare with", "previous", &COMPARISONS))
        } }
    }

    /// Renders the controls of a ratio, which shows the rows of one search as a share of those of another.
    ///
    /// [`KINDS`] does not offer a ratio, since dividing two measures does the same. The controls are for links and
    /// saved reports that describe one.
    fn ratio(&self) -> Html {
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

    fn histogram(&self) -> Html {
        html! {
            (self.filter())
            div.line {
                (self.input("Of field", "field", Takes::Field, self.example(["amount, ms, …", "duration, …", ""])))
                (self.select("Show", "show", &[("", "columns"), HEAT_MAP]))
                (self.select("Per", "every", &INTERVALS))
                (self.input("Width of a bin", "width", Takes::Text, "auto"))
                (self.input("Unit", "unit", Takes::Text, "auto"))
                @if self.source == Source::Spans { (self.select("Scale by sampling", "scaled", &SCALINGS)) }
            }
        }
    }

    fn funnel(&self) -> Html {
        let example = self.example(["token:visit", "name:checkout", ""]);
        let example = if self.source == Source::Report { "type:visit" } else { example };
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
                // A dashboard's picker sets this key, and the user can clear it.
                @if self.keys.get("among").is_some() { (self.input("Starting with", "among", Takes::Search, "anything")) }
                @if self.place != Place::Alert { (self.select("Compare with", "previous", &COMPARISONS)) }
            }
        }
    }

    fn retention(&self) -> Html {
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

    fn list(&self) -> Html {
        html! {
            (self.search_line("filter", "logs"))
            label { "Columns" input name=(self.name("columns", 0)) value=(self.keys.all("columns").join(","))
                placeholder="severity,fields.user,payload" spellcheck="false"; }
            label { "Sort by" input name=(self.name("sort", 0)) value=[self.keys.get("sort")]
                placeholder="-fields.ms for the largest first" spellcheck="false"; }
        }
    }

    /// Renders the controls for a metric that is pushed to metlog (kind `metric`), or for Prometheus samples
    /// (`scraped`).
    fn metric(&self) -> Html {
        let is_scraped = self.keys.kind() == "scraped";
        let types: &[&str] =
            if is_scraped { &["gauge", "counter", "histogram"] } else { &["counter", "gauge", "timer", "set"] };
        let by = self.input("By", "by", Takes::Text, "host, or a tag");
        html! {
            div.line {
                @for at in 0..self.count("name") {
                    (self.nth_input(if at == 0 { "Metric" } else { "And metric" }, "name", at, Takes::Text, ""))
                }
                (self.select("Type", "type", &Vec::from_iter(types.iter().map(|name| (*name, *name)))))
                @if is_scraped { (self.input("In % of", "per", Takes::Text, "another metric")) }
            }
            (self.search_line("find", "series"))
            (self.statistics(&[self.keys.get("type").unwrap_or(types[0])], by))
        }
    }

    /// Renders menus of the statistics that suit every one of the metric `types`, such as `counter` and `timer`. The
    /// grouping control `by` and the display controls follow.
    fn statistics(&self, types: &[&str], by: Html) -> Html {
        let mut suited = Statistic::suited(types.first().unwrap_or(&"gauge"));
        suited.retain(|(name, _)| types.iter().all(|kind| Statistic::suited(kind).iter().any(|it| it.0 == *name)));
        let further = [&[("", "none")], &suited[..]].concat();
        // The default statistic has an empty value in the menu, so submitting the form does not put it in the URL. If
        // the user then selects a metric of another type, that metric gets its own default.
        if types.len() != 1 {
            suited.insert(0, ("", "usual"));
        } else if self.keys.get("stat").is_none() {
            suited[0].0 = "";
        }
        let mut shows = vec![SHOWS[0], SHOWS[2]];
        shows.extend(types.iter().all(|kind| matches!(*kind, "timer" | "histogram")).then_some(HEAT_MAP));
        html! { div.line {
            div data-follows="measures" {
                (self.select("Measure", "stat", &suited))
                @for at in 1..self.count("stat") { (self.nth_select(&format!("Measure {}", at + 1), "stat", at, &further)) }
            }
            (by)
            (self.display(&shows))
            // These two controls appear only if a link or a saved report has set their keys, so that the user can clear
            // them.
            @if self.value("gaps", 0) == "zero" { (self.select("Missing values", "gaps", &[("", "gap"), ("zero", "0")])) }
            @if self.value("milliseconds", 0) == "true" { (self.check("Convert to ms", "milliseconds")) }
        } }
    }

    /// Returns how many controls a metric's key gets: one for each value, and a spare one. A scraped metric takes only
    /// one value.
    fn count(&self, key: &str) -> usize {
        if self.keys.kind() == "scraped" { 1 } else { self.keys.all(key).len() + 1 }
    }

    /// Returns the form field's name for value number `at` of a key. A report's form has other fields too, so there the
    /// name gets a prefix.
    fn name(&self, key: &str, at: usize) -> String {
        Keys::field_name(if self.place == Place::Page { "" } else { PREFIX }, key, at)
    }

    /// Picks the placeholder text for the chart's source.
    fn example(&self, [logs, spans, counters]: [&'static str; 3]) -> &'static str {
        match self.source {
            Source::Logs => logs,
            Source::Spans => spans,
            Source::Counters => counters,
            Source::Report => "",
        }
    }

    fn value(&self, key: &str, at: usize) -> &str {
        self.keys.all(key).get(at).map_or("", String::as_str)
    }

    fn input(&self, label: &str, key: &str, takes: Takes, example: &str) -> Html {
        self.nth_input(label, key, 0, takes, example)
    }

    fn nth_input(&self, label: &str, key: &str, at: usize, takes: Takes, example: &str) -> Html {
        let value = self.value(key, at);
        let value = if takes == Takes::Search { self.keys.as_typed(value) } else { value.to_owned() };
        html! { label data-key=(key) {
            (label)
            input name=(self.name(key, at)) value=(value) placeholder=(example)
                data-field[takes == Takes::Field] data-search[takes == Takes::Search] data-source[takes == Takes::Report]
                autocomplete="off" autocapitalize="off" spellcheck="false";
        } }
    }

    fn select(&self, label: &str, key: &str, choices: &Choices<'_>) -> Html {
        self.nth_select(label, key, 0, choices)
    }

    fn nth_select(&self, label: &str, key: &str, at: usize, choices: &Choices<'_>) -> Html {
        let chosen = self.value(key, at);
        html! { label data-key=(key) { (label) select name=(self.name(key, at)) {
            @for (value, words) in choices { option value=(value) selected[*value == chosen] { (words) } }
            // A URL or a report's file can have a value that the menu does not offer.
            @if !chosen.is_empty() && choices.iter().all(|(value, _)| *value != chosen) {
                option value=(chosen) selected { (visible_plain(chosen)) }
            }
        } } }
    }

    fn check(&self, label: &str, key: &str) -> Html {
        html! { label.check {
            input type="checkbox" name=(self.name(key, 0)) value="true" checked[self.value(key, 0) == "true"];
            (label)
        } }
    }
}
