//! How many random cases a test tries. The dependencies of this crate are explained in `Cargo.toml`.
//!
//! `cargo test` tries the first few cases. With `METLOG_CASES_FACTOR=1` a test makes its long run, and a larger factor
//! multiplies the long run's cases.
use std::ops::Mul;

/// The stage `simulations` selects the tests that have a long run by these words.
const WORDS: [&str; 2] = ["random", "simulation"];

/// The number of cases that the calling test tries: `few`, or a multiple of `many` in a long run.
///
/// # Panics
/// If the test has a long run that the stage `simulations` would miss, because neither its name nor its module has one
/// of the words `random` and `simulation`.
pub fn random_cases<N: From<u16> + Mul<Output = N> + PartialEq>(few: N, many: N) -> N {
    // The test harness names each thread after its test.
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    let is_selected = WORDS.iter().any(|word| test.contains(word));
    assert!(is_selected || few == many, "`{test}` has a long run, so its name needs one of the words {WORDS:?}");
    match number::<u16>("METLOG_CASES_FACTOR") {
        Some(factor) => many * N::from(factor),
        None => few,
    }
}

/// The number of seeds that a simulation runs: `METLOG_SIMULATION_SEEDS`, or else [`random_cases`].
pub fn simulation_seeds(few: u64, many: u64) -> u64 {
    number("METLOG_SIMULATION_SEEDS").unwrap_or(random_cases(few, many))
}

fn number<N: std::str::FromStr>(variable: &str) -> Option<N> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a whole number, but is `{text}`")))
}
