//! Queries that are large enough to be shared among threads.
use super::memory::Memory;
use crate::labels::{Labels, NAME};
use crate::timing::Timing;

#[test]
fn each_of_many_series_keeps_its_own_result() {
    let mut memory = Memory::default();
    // Series `n` grows by `n` a second. The lengths differ, so that no two threads get the same amount.
    for n in 1..=400_i64 {
        let labels = Labels::new([(NAME, "total"), ("n", n.to_string().as_str())]);
        memory.floats.insert(labels, (0..600 + n).map(|second| (second * 1_000, (second * n) as f64)).collect());
    }
    let timing = Timing::range(100_000, 599_000, 1_000).unwrap();
    let result = memory.evaluate("irate(total[10s])", timing).unwrap();
    assert_eq!(result.series.len(), 400);
    for series in &result.series {
        let n: f64 = series.labels.get("n").parse().unwrap();
        assert_eq!(series.values, vec![n; 500], "{n}");
    }
}
