//! Arbitrary bytes as an exporter's page, in both formats. Either the page is refused as a whole, or both its request
//! and the request that ends all its series must pass remote write's validation.
#![no_main]
use libfuzzer_sys::fuzz_target;
use metlog_formats::prometheus::scrape::{self, Error, Page, Report, Syntax, Target};
use metlog_formats::prometheus::{self, Prepared, Receiver, Version};

/// The times of the scrape and of the target's removal, in ms.
const SCRAPED_AT: i64 = 1;
const ENDED_AT: i64 = 2;

/// A receiver without any limits.
struct AdmitAll;

impl Receiver for AdmitAll {
    fn admit(&mut self, _: &[(&str, &str)], _: bool) -> Result<(), &'static str> {
        Ok(())
    }

    fn wants_metadata(&mut self, _: [&str; 4]) -> bool {
        true
    }
}

/// Checks that remote write would accept the request, and journal the same bytes.
fn check(prepared: &Prepared) {
    let again = prometheus::prepare(Version::First, &prepared.samples, &mut AdmitAll).expect("valid samples");
    assert!(again.samples == prepared.samples && again.counts.rejected.is_empty());
    prometheus::prepare(Version::First, &prepared.metadata, &mut AdmitAll).expect("valid metadata");
}

fuzz_target!(|bytes: &[u8]| {
    let mut target = Target::default();
    target.labels.insert("job".to_owned(), "j".to_owned());
    // The input's length chooses the setting, so that the fuzzer tries both.
    target.honors_labels = bytes.len().is_multiple_of(2);
    for syntax in [Syntax::Text, Syntax::OpenMetrics] {
        // The closures keep every metric, and grant any amount of memory.
        let Ok(page) = Page::read::<Error>(bytes, syntax, &target, |_| true, |_| Ok(())) else { continue };
        let report = Report { is_up: true, seconds: 0.0 };
        let (prepared, kept) = scrape::prepare(&target, page, report, SCRAPED_AT, &Page::default(), &mut AdmitAll);
        check(&prepared);
        check(&scrape::prepare_end(ENDED_AT, &kept, &mut AdmitAll));
    }
});
