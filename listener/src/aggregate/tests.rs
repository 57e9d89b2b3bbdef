//! Tests the aggregation of statsd lines: the rows that Etsy's statsd would give, the limits on series and memory, and
//! a comparison with a naive model.
use super::*;
use crate::journal::state_file::{self, StateAt};
use metlog_formats::statsd::{Annotation, Lines, canonical, parse};
use metlog_model::window::{Metric, MetricData};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

const SECOND: i64 = 1_000_000;

fn config() -> WindowConfig {
    WindowConfig {
        flush_interval: Duration::from_secs(10),
        percentiles: vec![90.0],
        idle_after: Duration::from_secs(60),
        series_max: 100,
        tags_max: 4,
        memory_bytes: Some(1 << 30),
    }
}

fn new_windows(state: State, now: i64) -> Windows {
    Windows::new(config(), "host".into(), state, now)
}

/// Passes parsed lines to an aggregator. Refusals are ignored, because some tests exceed the limits on purpose.
struct Intake<'a>(&'a mut Aggregator);

impl Lines for Intake<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        let _ = self.0.add(&sample);
    }
    fn message(&mut self, _: &Annotation<'_>) {}
    fn bad(&mut self, _: &[u8], _: Reason) {
        self.0.bad_line();
    }
}

/// Adds statsd lines to the open window.
fn add(windows: &mut Windows, lines: &str) {
    parse(lines.as_bytes(), &mut Intake(&mut windows.aggregator));
}

/// The data of the window's row with this name.
fn find<'a>(window: &'a Window, name: &str) -> &'a MetricData {
    &window.rows.iter().find(|row| &*row.name == name).unwrap().data
}

#[test]
fn counters_gauges_and_sets_are_aggregated_as_by_etsys_statsd() {
    let mut windows = new_windows(State::default(), 25 * SECOND);
    assert_eq!(windows.aggregator.window_end(), 30 * SECOND);
    add(&mut windows, "hits:3|c\nhits:1|c|@0.1\ndepth:7|g\ndepth:+3|g\ndepth:-4|g\nwho:a|s\nwho:b|s\nwho:a|s\nbad");
    let window = windows.close(30 * SECOND).unwrap();
    assert_eq!((window.end, window.values, window.bad_lines), (30 * SECOND, 8, 1));
    assert_eq!(find(&window, "hits"), &MetricData::Counter { count: 13.0 });
    assert_eq!(find(&window, "depth"), &MetricData::Gauge { value: 6.0 });
    assert_eq!(find(&window, "who"), &MetricData::Set { count: 2 });
    let idle = windows.close(40 * SECOND).unwrap();
    assert!(idle.rows.iter().all(|row| !row.fresh));
    assert_eq!(find(&idle, "hits"), &MetricData::Counter { count: 0.0 });
    assert_eq!(find(&idle, "depth"), &MetricData::Gauge { value: 6.0 });
}

#[test]
fn idle_series_are_forgotten() {
    let mut windows = new_windows(State::default(), 0);
    add(&mut windows, "hits:3|c");
    let mut windows_with_rows = 0;
    for window in 1..20 {
        if windows.close(window * 10 * SECOND).is_some() {
            windows_with_rows += 1;
        }
    }
    assert_eq!(windows_with_rows, 6, "`idle_after` is six windows");
    assert_eq!(windows.aggregator.series(), 0);
}

#[test]
fn a_window_has_the_same_rows_if_it_is_restored_after_each_line() {
    let mut uninterrupted = new_windows(State::default(), 0);
    let lines = ["a:1|c|@0.3", "t:5.5|ms", "g:+4|g", "s:x|s", "t:-2|h", "a:2|c"];
    let mut restored = new_windows(State::default(), 0);
    for line in lines {
        add(&mut uninterrupted, line);
        add(&mut restored, line);
        let bytes = postcard::to_vec(&restored.state()).unwrap();
        restored = new_windows(postcard::from_bytes(&bytes).unwrap(), 3 * SECOND);
    }
    assert_eq!(restored.close(10 * SECOND), uninterrupted.close(10 * SECOND));
}

#[test]
fn values_beyond_the_limits_on_series_and_tags_are_counted_by_name() {
    // `config` allows 100 series and 4 tags. The names are no family, so none gives way.
    let mut windows = new_windows(State::default(), 0);
    for n in 0..105 {
        add(&mut windows, &format!("{n}:1|c"));
    }
    add(&mut windows, "104:1|c\n1:1|c\nx:1|c|#a:1,b:2,c:3,d:4,e:5");
    assert_eq!(windows.aggregator.series(), 100);
    assert_eq!(windows.aggregator.overflow().get("104"), Some(&2));
    assert_eq!(windows.aggregator.overflow().get("x"), Some(&1));
    assert_eq!(windows.aggregator.open_values(), 101);
}

#[test]
fn different_spellings_of_a_series_share_one_row() {
    let mut windows = new_windows(State::default(), 0);
    add(&mut windows, "a b:1|c|#x:1,y:2\na_b:1|c|#y:2,x:1\na_b;x=1;y=2:1|c");
    let window = windows.close(10 * SECOND).unwrap();
    assert_eq!(window.rows.len(), 1);
    assert_eq!(window.rows[0].data, MetricData::Counter { count: 3.0 });
}

/// Number of windows after which a series of [`Model`] ends.
const IDLE_WINDOWS: usize = 2;

/// A series' name, kind and tags.
type Identity = (String, &'static str, Vec<(String, String)>);

/// The naive model: keeps all values in lists and aggregates them when the window closes.
#[derive(Default)]
struct Model {
    series: BTreeMap<Identity, ModelSeries>,
    /// The values of gauges, which outlast their series.
    gauges: BTreeMap<Identity, f64>,
    /// Number of closed windows.
    closed: usize,
    values: u64,
    bad_lines: u64,
}

/// A series of the model, with its values in the open window.
#[derive(Default)]
struct ModelSeries {
    /// The number of the last window in which the series had a value.
    last_window: usize,
    gauge: f64,
    /// A counter's or timer's values, each with its sample rate.
    numbers: Vec<(f64, f64)>,
    members: BTreeSet<Vec<u8>>,
}

impl Lines for Model {
    fn sample(&mut self, sample: Sample<'_>) {
        let (name, tags) = canonical(sample.name, sample.tags).unwrap();
        let kind = sample.kind.name();
        let gauge = self.gauges.entry((name.clone(), kind, tags.clone())).or_default();
        let series = self.series.entry((name, kind, tags)).or_default();
        match sample.value {
            Value::Number(number) if kind == "gauge" => *gauge = number,
            Value::Number(number) => series.numbers.push((number, sample.rate)),
            Value::Delta(delta) => *gauge += delta,
            Value::Negative(_) => unreachable!("the parser makes none"),
            Value::Member(member) => {
                series.members.insert(member.to_vec());
            }
        }
        series.gauge = *gauge;
        series.last_window = self.closed;
        self.values += 1;
    }
    fn message(&mut self, _: &Annotation<'_>) {}
    fn bad(&mut self, _: &[u8], _: Reason) {
        self.bad_lines += 1;
    }
}

impl Model {
    /// Closes the window and compares it with the aggregator's result.
    fn check(&mut self, found: Option<Window>) -> Result<(), TestCaseError> {
        let now = self.closed;
        self.closed += 1;
        self.series.retain(|_, series| now - series.last_window < IDLE_WINDOWS);
        let values = std::mem::take(&mut self.values);
        let bad_lines = std::mem::take(&mut self.bad_lines);
        let Some(window) = found else {
            prop_assert_eq!((self.series.len(), values, bad_lines), (0, 0, 0));
            return Ok(());
        };
        prop_assert_eq!((window.values, window.bad_lines), (values, bad_lines));
        prop_assert_eq!(window.rows.len(), self.series.len());
        for (row, ((name, kind, tags), series)) in window.rows.iter().zip(&mut self.series) {
            prop_assert_eq!((&*row.name, row.data.kind(), &*row.tags), (name.as_str(), *kind, tags.as_slice()));
            prop_assert_eq!(row.fresh, series.last_window == now);
            series.check(row)?;
            series.numbers.clear();
            series.members.clear();
        }
        Ok(())
    }
}

impl ModelSeries {
    /// Compares the aggregator's row with this series' values.
    fn check(&self, row: &Metric) -> Result<(), TestCaseError> {
        let numbers = self.numbers.iter().map(|(number, _)| *number);
        match &row.data {
            MetricData::Counter { count } => {
                prop_assert!(near(*count, self.numbers.iter().map(|(number, rate)| *number / *rate).sum()), "{row:?}");
            }
            MetricData::Gauge { value } => prop_assert_eq!(*value, self.gauge),
            MetricData::Set { count } => prop_assert_eq!(*count, self.members.len() as u64),
            MetricData::Timer(None) => prop_assert_eq!(self.numbers.len(), 0),
            MetricData::Timer(Some(timer)) => {
                prop_assert!(near(timer.count, self.numbers.iter().map(|(_, rate)| 1.0 / *rate).sum()), "{row:?}");
                let weighted: f64 = self.numbers.iter().map(|(number, rate)| number / rate).sum();
                prop_assert!(near(timer.sum / timer.samples as f64, weighted / timer.count), "{row:?}");
                prop_assert_eq!(Some(timer.lower), numbers.clone().min_by(f64::total_cmp));
                prop_assert_eq!(Some(timer.upper), numbers.max_by(f64::total_cmp));
            }
        }
        Ok(())
    }
}

/// True if two sums are equal but for rounding, which depends on the order of summation.
fn near(a: f64, b: f64) -> bool {
    (a - b).abs() <= 1e-9 * a.abs().max(b.abs()).max(1.0)
}

/// What happens to the aggregator.
#[derive(Debug, Clone)]
enum Step {
    Line(String),
    Close,
    /// The aggregator's state is saved and restored.
    Restart,
    /// A segment of the journal is sealed, so later values go into a new portion of the open window.
    Cut,
}

/// A line with one or two values, occasionally invalid: a negative `ms`, or two signs.
fn line() -> impl Strategy<Value = String> {
    let name = prop::sample::select(vec!["a", "b.c", "b c"]);
    let number = (prop::sample::select(vec!["", "", "+"]), -20i32..40)
        .prop_map(|(sign, halves)| format!("{sign}{}", f64::from(halves) / 2.0));
    let numbers = prop::collection::vec(number, 1..3);
    let kind = prop::sample::select(vec!["c", "g", "ms", "h", "s"]);
    let rate = prop::sample::select(vec!["", "|@0.5", "|@0.1"]);
    let tags = prop::sample::select(vec!["", "|#x:1", "|#x:2,y"]);
    (name, numbers, kind, rate, tags)
        .prop_map(|(name, numbers, kind, rate, tags)| format!("{name}:{}|{kind}{rate}{tags}", numbers.join(":")))
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => line().prop_map(Step::Line),
        3 => Just(Step::Close),
        1 => Just(Step::Restart),
        1 => Just(Step::Cut),
    ]
}

proptest! {
    /// Everything together: lines of every kind over several windows, expiring series, and mid-window restarts.
    #[test]
    fn windows_equal_those_of_a_naive_model(steps in prop::collection::vec(step(), 1..200)) {
        let idle_after = config().flush_interval * IDLE_WINDOWS as u32;
        let begin = |state, now| Windows::new(WindowConfig { idle_after, ..config() }, "host".into(), state, now);
        let mut found = begin(State::default(), 0);
        let mut model = Model::default();
        for step in steps.into_iter().chain([Step::Close]) {
            match step {
                Step::Line(line) => {
                    add(&mut found, &line);
                    parse(line.as_bytes(), &mut model);
                }
                Step::Close => {
                    let end = found.aggregator.window_end();
                    model.check(found.close(end))?;
                }
                Step::Cut => drop(found.aggregator.cut()),
                Step::Restart => {
                    let file = state_file::encode(&StateAt { aggregate: found.state(), ..StateAt::default() }).unwrap();
                    let now = found.aggregator.window_end() - 1;
                    found = begin(state_file::decode(&file).unwrap().aggregate, now);
                }
            }
        }
    }
}

/// Guarantees: series and window stay within their memory, room returns when series expire, and a restart from the
/// state accepts exactly what the running aggregator does.
#[test]
fn memory_limits_are_the_same_after_a_restart() {
    const MEMORY: usize = 1 << 20;
    let config = WindowConfig { series_max: 100_000, memory_bytes: Some(MEMORY), ..config() };
    let mut live = Windows::new(config.clone(), "host".into(), State::default(), 0);
    let mut accepted_counters = Vec::new();
    for window in 0..9 {
        let now = live.aggregator.window_end() - 1;
        let mut restarted = Windows::new(config.clone(), "host".into(), live.state(), now);
        // Offer 1,000 new counters of no family, with names of about 500 bytes, and 1,000 set members of 1,000 bytes.
        let names = (0..1_000).map(|n| format!("{window}{n:0502}:1|c\n"));
        let members = (0..1_000).map(|n| format!("members:{n:01000}|s\n"));
        let lines = format!("members:0|s\n{}", names.chain(members).collect::<String>());
        add(&mut live, &lines);
        add(&mut restarted, &lines);
        assert!(live.aggregator.memory_bytes() < MEMORY + 2_000);
        assert_eq!(live.aggregator.open_values(), restarted.aggregator.open_values(), "window {window}");
        let fresh_rows = live.close(now + 1).unwrap().rows.iter().filter(|row| row.fresh).count();
        // One of the rows is the set's.
        accepted_counters.push(fresh_rows - 1);
    }
    // The memory for series has room for 337 of the counters.
    assert_eq!(accepted_counters, [337, 0, 0, 0, 0, 0, 0, 337, 0], "series expire after six idle windows");
}

#[test]
fn long_spellings_of_a_short_name_are_not_all_remembered() {
    let mut windows = new_windows(State::default(), 0);
    // Sanitising removes `!`, so these 10 MB of spellings all name the series `a`.
    for n in 0..200 {
        add(&mut windows, &format!("a{}:1|c", "!".repeat(50_000 + n)));
    }
    assert_eq!((windows.aggregator.series(), windows.aggregator.open_values()), (1, 200));
    assert!(windows.aggregator.index.spelling_bytes < 5 << 20);
}

#[test]
fn a_huge_set_leaves_room_for_other_kinds() {
    let mut windows =
        Windows::new(WindowConfig { memory_bytes: Some(1 << 20), ..config() }, "host".into(), State::default(), 0);
    for n in 0..1_000 {
        add(&mut windows, &format!("members:{n:01000}|s"));
    }
    let members = windows.aggregator.open_values();
    add(&mut windows, "members:more|s\nhits:1|c\ndepth:2|g\ntime:3|ms");
    assert_eq!(windows.aggregator.open_values(), members + 3, "only the set's value is refused");
}
