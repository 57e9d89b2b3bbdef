//! Tests of scraping: how a page becomes the samples that are journaled.
//!
//! Expected samples are written as `name label=value… value@time`, with the time in ms. The value `stale` is a
//! staleness marker.
use super::*;
use crate::prometheus::messages::SERIES;
use proptest::prelude::*;

/// The time of each scrape, in ms.
const NOW: i64 = 1_000;
/// How many series the scraper adds to each page: `up`, and four whose names begin with `scrape_`.
const SCRAPER_SERIES: usize = 5;

/// Refuses the metrics `over` and `up`, as a listener at its limit of series would.
struct Limit;

impl Receiver for Limit {
    fn admit(&mut self, labels: &[(&str, &str)], _: bool) -> Result<(), &'static str> {
        if labels.contains(&(NAME, "over")) || labels.contains(&(NAME, "up")) { Err(TOO_MANY_SERIES) } else { Ok(()) }
    }

    fn wants_metadata(&mut self, _: [&str; 4]) -> bool {
        true
    }
}

fn target() -> Target {
    Target { labels: [("job".into(), "j".into())].into(), honors_labels: false }
}

/// Parses a page, and leaves out the metric `dropped`.
fn read(text: &[u8], syntax: Syntax, target: &Target) -> Result<Page, Error> {
    Page::read(text, syntax, target, |name| name != "dropped", |_| Ok(()))
}

/// Scrapes a valid page. Returns the request to journal, and the `previous` page for the next scrape.
fn scrape(text: &str, syntax: Syntax, target: &Target, previous: &Page) -> (Prepared, Page) {
    let page = read(text.as_bytes(), syntax, target).unwrap();
    prepare(target, page, Report { is_up: true, seconds: 0.5 }, NOW, previous, &mut Limit)
}

/// The samples of a request, each as `name label=value… value@time`.
fn samples(prepared: &Prepared) -> Vec<String> {
    let mut found = Vec::new();
    let read = crate::otlp::each(&prepared.samples, SERIES, |message| {
        let series = series_of(message);
        assert!(series.labels.is_sorted_by(|(name, _), (next_name, _)| name < next_name));
        let labels = series.labels.iter().filter(|(name, _)| *name != NAME);
        let labels: String = labels.map(|(name, value)| format!(" {name}={value}")).collect();
        series.each_sample(|sample| {
            let value = sample.value().map_or("stale".to_owned(), |value| value.to_string());
            found.push(format!("{}{labels} {value}@{}", series.label(NAME), sample.milliseconds));
        })
    });
    read.unwrap();
    found
}

/// The samples that come from the page, without the scraper's own.
fn exposed(prepared: &Prepared) -> Vec<String> {
    samples(prepared)
        .into_iter()
        .filter(|sample| !sample.starts_with("up ") && !sample.starts_with("scrape_"))
        .collect()
}

/// The page's samples in the first scrape of a target.
fn first_scrape(text: &str, syntax: Syntax) -> Vec<String> {
    let (prepared, _) = scrape(text, syntax, &target(), &Page::default());
    exposed(&prepared)
}

#[test]
fn reads_the_text_format() {
    for (line, expected) in [
        ("a:b 1", "a:b job=j 1@1000"),
        ("# a comment\n\n#\n  a\t{ z = \"}\" , b=\"\", }\t-1.5e3  7 \n", "a job=j z=} -1500@7"),
        (r#"a{b="\"\\\n\t"}+Inf"#, "a b=\"\\\n\\t job=j inf@1000"),
        (r#"{"é.b"="1","a.b"} NaN"#, "a.b job=j é.b=1 NaN@1000"),
        ("dropped 1\n# EOF\na 2", "a job=j 2@1000"),
    ] {
        assert_eq!(first_scrape(line, Syntax::Text), [expected], "{line}");
    }
}

#[test]
fn reads_openmetrics() {
    let page = "# TYPE a counter\na_total 1 # {id=\"x y\"} 1 2\na_total{b=\"c\"} 2 1.5 # {} 1\na_created 3\n# EOF\n";
    let expected = ["a_total job=j 1@1000", "a_total b=c job=j 2@1500", "a_created job=j 3@1000"];
    assert_eq!(first_scrape(page, Syntax::OpenMetrics), expected);
}

#[test]
fn an_invalid_line_fails_the_page_and_is_named() {
    let long = format!("a{{b=\"{}\"}} 1", "x".repeat(300_000));
    for (syntax, line, expected) in [
        (Syntax::Text, &b"<html>"[..], "a metric's name"),
        (Syntax::Text, b"{a=\"b\"} 1", "a metric's name"),
        (Syntax::Text, b"a", "a number"),
        (Syntax::Text, b"a 1e999", "a number"),
        (Syntax::Text, b"a 1 1.5", "a timestamp"),
        (Syntax::Text, b"a 1 2 3", "the end"),
        (Syntax::Text, b"a{b=1} 1", "a label's value"),
        (Syntax::Text, b"a{b=\"\\\"} 1", "a closing quote"),
        (Syntax::Text, b"a{\"b\"} 1", "`=`"),
        (Syntax::Text, b"a{b=\"1\",b=\"2\"} 1", "each label only once"),
        (Syntax::Text, b"a{__name__=\"b\"} 1", "each label only once"),
        (Syntax::Text, b"a{b=\"\xff\"} 1", "UTF-8"),
        (Syntax::Text, b"# TYPE a meter", "a metric's type"),
        (Syntax::Text, long.as_bytes(), "a line of at most"),
        (Syntax::OpenMetrics, b"# a comment", "HELP"),
        (Syntax::OpenMetrics, b"a{b=\"1\"c=\"2\"} 1", "`,`"),
        (Syntax::OpenMetrics, b"a 1 NaN", "a timestamp"),
    ] {
        let error = read(&[b"ok 1\n", line].concat(), syntax, &target()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("line 2 of the page is invalid: expected {expected}")), "{error}");
    }
    assert_eq!(read(b"a 1\n", Syntax::OpenMetrics, &target()).unwrap_err(), Error::Truncated);
    assert!(read(b"# EOF\na 1\n", Syntax::OpenMetrics, &target()).is_err());
}

#[test]
fn the_le_label_is_normalised_only_for_histograms() {
    for (written, expected) in [
        ("1", "1.0"),
        ("-0", "0.0"),
        (".50", "0.5"),
        ("1e5", "100000.0"),
        ("1048576", "1.048576e+06"),
        ("0.0001", "0.0001"),
        ("0.00001", "1e-05"),
        ("inf", "+Inf"),
        ("many", "many"),
    ] {
        let page = format!("# TYPE a histogram\na{{le=\"{written}\"}} 1\n# TYPE b gauge\nb{{le=\"{written}\"}} 1");
        let expected = [format!("a job=j le={expected} 1@1000"), format!("b job=j le={written} 1@1000")];
        assert_eq!(first_scrape(&page, Syntax::Text), expected);
    }
}

#[test]
fn the_targets_labels_win_unless_those_of_the_page_are_honored() {
    let page = "a{job=\"x\",exported_job=\"y\"} 1\nb{job=\"\"} 1";
    assert_eq!(
        first_scrape(page, Syntax::Text),
        ["a exported_exported_job=x exported_job=y job=j 1@1000", "b job=j 1@1000"]
    );
    let honoring = Target { honors_labels: true, ..target() };
    let (prepared, _) = scrape(page, Syntax::Text, &honoring, &Page::default());
    assert_eq!(exposed(&prepared), ["a exported_job=y job=x 1@1000", "b 1@1000"]);
}

#[test]
fn only_stored_series_without_their_own_times_get_staleness_markers() {
    let page = "a 1\na 2\nb 1\ntimed 1 5\nover 1\ndropped 1";
    let (prepared, kept) = scrape(page, Syntax::Text, &target(), &Page::default());
    let stored = ["a job=j 1@1000", "b job=j 1@1000", "timed job=j 1@5", "up job=j 1@1000"];
    assert_eq!(samples(&prepared)[..4], stored);
    assert!(samples(&prepared).contains(&"scrape_samples_scraped job=j 6@1000".to_owned()));
    assert_eq!(prepared.examples, [(REPEATED_SERIES, "a".to_owned()), (TOO_MANY_SERIES, "over".to_owned())]);
    // In the second scrape, `a` has disappeared, and the sample of `timed` is already stored.
    let (prepared, kept) = scrape("b 2\ntimed 1 5", Syntax::Text, &target(), &kept);
    assert_eq!(exposed(&prepared), ["a job=j stale@1000", "b job=j 2@1000"]);
    // Removing the target ends `b` and the scraper's own series, but not `timed`.
    let ended = samples(&prepare_end(2_000, &kept, &mut Limit));
    assert_eq!(ended.len(), 1 + SCRAPER_SERIES);
    assert_eq!(ended[..2], ["b job=j stale@2000", "up job=j stale@2000"]);
}

#[test]
fn metadata_is_stored_only_for_metrics_that_are_kept() {
    let page =
        "# HELP dropped No.\ndropped 1\n# HELP a_s Two\\nlines.\n# TYPE a_s counter\n# UNIT a_s s\na_s_total 1\n# EOF";
    let (prepared, _) = scrape(page, Syntax::OpenMetrics, &target(), &Page::default());
    let mut expected = Vec::new();
    Metadata::new("a_s", Some("counter"), "Two\nlines.", "s").write(&mut expected);
    assert_eq!(prepared.metadata, expected);
}

/// A regular expression for a page: either up to three lines that are valid or nearly so, or any short text.
const NEARLY_VALID_PAGE: &str = concat!(
    "((# (HELP|TYPE|UNIT) )?[ab{]",                  // a line's keyword and metric name
    "\\{?(([bé]|job|le)=?\"[1\\\\é]?\",?){0,2}\\}?", // its labels
    " [1#é]( 2)?\n){0,3}",                           // its value and time
    "(# EOF)?|\\PC{0,20}",
);

proptest! {
    #[test]
    fn any_names_labels_and_values_survive_quoting_and_parsing(
        name in "[a-z\"\\\\\n{} é]{1,6}",
        label in "\\PC{1,9}|[\"\\\\\nn]{1,5}",
        value: f64,
    ) {
        let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let page = format!("{{\"m{}\",l=\"{}\"}} {value:e}\n# EOF\n", quoted(&name), quoted(&label));
        for syntax in [Syntax::Text, Syntax::OpenMetrics] {
            prop_assert_eq!(first_scrape(&page, syntax), [format!("m{name} job=j l={label} {value}@1000")]);
        }
    }

    #[test]
    fn the_text_format_allows_any_blanks_between_tokens(
        name in "[a-c_:][a-c0-9_:]{0,12}",
        labels in prop::collection::btree_map("[a-c_][a-c0-9_]{0,12}", "[a-z ,=}é]{1,12}", 0..4),
        value: i32,
        time in 0..4_000_000_000_000i64,
        blanks in prop::collection::vec("[ \t]{0,2}", 1..8),
    ) {
        let mut tokens = vec![name.clone(), "{".to_owned()];
        for (label, text) in &labels {
            tokens.extend([label.clone(), "=".to_owned(), format!("\"{text}\""), ",".to_owned()]);
        }
        tokens.extend(["}".to_owned(), format!("{value} "), time.to_string()]);
        let line: String = blanks.iter().cycle().zip(&tokens).flat_map(|(blank, token)| [&**blank, token]).collect();
        let labels: String = labels.iter().map(|(label, text)| format!(" {label}={text}")).collect();
        prop_assert_eq!(first_scrape(&line, Syntax::Text), [format!("{name}{labels} job=j {value}@{time}")]);
    }

    #[test]
    fn any_page_fails_or_has_each_sample_stored_or_counted(page in NEARLY_VALID_PAGE) {
        for syntax in [Syntax::Text, Syntax::OpenMetrics] {
            let Ok(read) = read(page.as_bytes(), syntax, &target()) else { continue };
            let (prepared, _) = scrape(&page, syntax, &target(), &Page::default());
            let rejected: u64 = prepared.counts.rejected.iter().map(|(_, count)| count).sum();
            prop_assert_eq!(samples(&prepared).len() + rejected as usize, read.samples().len() + SCRAPER_SERIES);
        }
    }
}
