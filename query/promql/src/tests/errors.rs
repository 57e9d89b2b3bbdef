//! Tests the errors for invalid expressions, and the limits of an evaluation.
use super::memory::{Memory, far_deadline};
use crate::eval::Limits;
use crate::labels::{Labels, NAME};
use crate::timing::Timing;
use metlog_engine::ErrorKind;
use proptest::prelude::*;
use std::time::Instant;

fn now() -> Timing {
    Timing::instant(0).unwrap()
}

#[test]
fn mistakes_are_named_with_their_position() {
    for (expression, position, expected) in [
        ("", (1, 1), "expected an expression, but the expression ends"),
        ("sum(\n  rate(up))", (2, 8), "`rate` needs a range vector such as `up[5m]` here, not an instant vector"),
        ("up{é=\"\"}", (1, 4), "expected a label, found 'é'"),
        ("up{a=\"é\" b}", (1, 10), "expected `,` or `}`, found `b`"),
        ("up{a=~\"(\"}", (1, 7), "invalid regular expression"),
        ("up{a=~\"\\d\"}", (1, 7), "write `\\\\` for a backslash"),
        ("{a=~\".*\"}", (1, 1), "a selector needs a name"),
        ("up{__name__=\"x\"}", (1, 1), "given twice"),
        ("up[1.5h]", (1, 4), "neither a number nor a duration"),
        ("up[1s1m]", (1, 4), "neither a number nor a duration"),
        ("up[1m - 1m]", (1, 4), "greater than 0"),
        ("up[1e30]", (1, 4), "out of range"),
        ("up @ NaN", (1, 6), "out of range"),
        ("up offset 1m [5m]", (1, 14), "must come before"),
        ("(up) offset 1m", (1, 6), "must follow a selector"),
        ("sum(up)[5m]", (1, 8), "add a colon"),
        ("1 < 2", (1, 3), "needs `bool`"),
        ("up and 1", (1, 4), "instant vector on both sides"),
        ("up * on (a) group_left (a) up", (1, 4), "both in `on`"),
        ("abs(up, 1)", (1, 9), "too many arguments"),
        ("holt_winters(up[1m], 1, 1)", (1, 1), "unknown function `holt_winters`"),
        ("limitk(1, up)", (1, 1), "`limitk` is experimental"),
        ("up + fill(0) up", (1, 6), "`fill` is experimental"),
        ("rate(up[1m] anchored)", (1, 13), "`anchored` is experimental"),
        ("up </ 1", (1, 4), "native histograms"),
    ] {
        let error = Memory::default().evaluate(expression, now()).unwrap_err();
        assert!(error.message.contains(expected), "{expression}: {error}");
        assert_eq!((error.kind, error.position), (ErrorKind::Request, Some(position)), "{expression}");
    }
}

#[test]
fn deep_and_long_expressions_are_refused() {
    for (expression, expected) in [
        ("(".repeat(60_000), "levels deep"),
        ("-".repeat(60_000), "levels deep"),
        ("abs(".repeat(15_000), "levels deep"),
        ("2^".repeat(30_000), "levels deep"),
        (format!("a[{}", "(".repeat(60_000)), "levels deep"),
        ("a+".repeat(30_000), "operators"),
        (" ".repeat(70_000), "longer than"),
    ] {
        let error = Memory::default().evaluate(&expression, now()).unwrap_err();
        assert!(error.message.contains(expected), "{}: {error}", &expression[..8]);
    }
}

#[test]
fn aggregation_holds_only_its_groups() {
    let mut memory = Memory::default();
    for host in 0..200 {
        let labels = Labels::new([(NAME, "sent"), ("host", host.to_string().as_str())]);
        memory.floats.insert(labels, [(0, 0.0), (1, 1.0)].into());
    }
    // All series together take 1.6 MB, far more than the limit.
    let timing = Timing::range(1, 1_000, 1).unwrap();
    let limits = Limits::new(far_deadline(), 200_000);
    for expression in ["abs(sent)", "sum(topk(1, sent))", "sum(sent + sent)", "sum_over_time(sent[1y:1ms])"] {
        assert_eq!(
            memory.evaluate_within(expression, timing, &limits).unwrap_err().kind,
            ErrorKind::Limit,
            "{expression}"
        );
    }
    let sum = memory.evaluate_within("sum(abs(2 * idelta(sent[1m])) > 0)", timing, &limits).unwrap();
    assert_eq!(sum.series[0].values, [400.0; 1_000]);
}

#[test]
fn evaluation_stops_at_its_deadline() {
    let limits = Limits::new(Instant::now(), 64 << 20);
    let error = Memory::default().evaluate_within("sum_over_time(vector(1)[1d:1s])", now(), &limits).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Timeout);
}

const WORDS: &str = "a a{b='c'} ( ) ) [ ] : [1m] [1m:] 1 0 NaN 1e308 292y - + ^ / > bool or on() group_left , @ offset \
    rate( sum( topk( quantile( histogram_quantile( year( by(b) step() \" ` \\ é # { }";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]

    #[test]
    fn no_expression_panics(words in prop::collection::vec(prop::sample::select(WORDS.split(' ').collect::<Vec<_>>()), 1..8)) {
        let mut memory = Memory::default();
        memory.floats.insert(Labels::new([(NAME, "a"), ("b", "c")]), [(-1, f64::NAN), (0, 1.0)].into());
        if let Err(error) = memory.evaluate(&words.join(" "), now()) {
            prop_assert_ne!(error.kind, ErrorKind::Internal);
        }
    }
}
