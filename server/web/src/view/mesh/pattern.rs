//! Recognizes the patterns of typical faults in a heat map of network measurements, as described in Microsoft's paper
//! on Pingmesh, its network monitor.
//!
//! Each row is a source of test packets (*probes*), and each column is a target. Bad values are drawn red, good values
//! green, and missing data white:
//!
//! ```text
//!     a b c d
//! a   . . X .      X  bad value
//! b   . . X .      .  good value
//! c   ? ? ? ?      ?  no data
//! d   . . X .
//! ```
//!
//! Here `c` reports nothing, and the others cannot reach `c`. The result is "White row and red column": `c` is down.
use super::matrix::{Cell, Grade, Matrix, Measure};

/// The fraction of the probed cells that must agree for a row, a column or the whole map to count as bad, good or
/// silent.
const MOST: f64 = 0.8;

/// A map with fewer groups (zones, racks or nodes) is too small to show a pattern.
const GROUPS_MIN: usize = 3;

/// Describes a map's patterns, with one sentence each. A fully healthy map gets a sentence too.
pub(super) fn patterns(matrix: &Matrix, measure: Measure, level: &str) -> Vec<String> {
    let count = matrix.names.len();
    if count < GROUPS_MIN {
        return Vec::new();
    }
    let is_bad = |cell: Cell| matches!(cell, Cell::Value(value) if measure.grade(value) == Grade::Bad);
    let is_white = |cell: Cell| cell == Cell::NoData;
    // Only loss is described by direction, because a round-trip time covers both directions.
    let [symptom, outbound, inbound] = match measure {
        Measure::Loss => ["packet loss", "outbound packet loss", "inbound packet loss"],
        Measure::Median | Measure::P99 => ["high latency"; 3],
    };
    let others = |at: usize| (0..count).filter(move |other| *other != at);
    let row_of = |at: usize| Vec::from_iter(others(at).map(|other| matrix.cells[at][other]));
    let mut found = Vec::new();
    for (at, name) in matrix.names.iter().enumerate() {
        let row = row_of(at);
        let column = Vec::from_iter(others(at).map(|other| matrix.cells[other][at]));
        if share(&row, is_white) >= MOST && share(&column, is_bad) >= MOST {
            found.push(format!("White row and red column: {level} {name} is down."));
        } else if share(&row, is_white) >= MOST && !row.is_empty() {
            found.push(format!("White row: {level} {name} is not reporting."));
        } else if share(&row, is_bad) >= MOST && share(&column, is_bad) >= MOST {
            found.push(format!(
                "Red cross: {symptom} in both directions at {level} {name}. Check its switches and uplinks."
            ));
        } else if share(&row, is_bad) >= MOST {
            found.push(format!("Red row: {outbound} from {level} {name}."));
        } else if share(&column, is_bad) >= MOST {
            found.push(format!("Red column: {inbound} to {level} {name}."));
        }
    }
    let own = Vec::from_iter((0..count).map(|at| matrix.cells[at][at]));
    let other = Vec::from_iter((0..count).flat_map(row_of));
    let is_good = |cell: Cell| matches!(cell, Cell::Value(value) if measure.grade(value) == Grade::Good);
    if share(&other, is_bad) >= MOST {
        // Every group also forms a red cross, but a single sentence is clearer than one per group.
        found = match share(&own, is_good) >= MOST {
            true => vec![format!(
                "Green diagonal, red elsewhere: {symptom} between {level}s but not within them. Check the spine."
            )],
            false => vec!["Red everywhere.".to_owned()],
        };
    }
    let mut known = matrix.cells.iter().flatten().copied().filter(|cell| matches!(cell, Cell::Value(_))).peekable();
    if found.is_empty() && known.peek().is_some() && known.all(is_good) {
        found.push("All green.".to_owned());
    }
    found
}

/// Returns the fraction of probed cells that match, or zero if no cell is probed.
fn share(cells: &[Cell], is_so: impl Fn(Cell) -> bool) -> f64 {
    let probed: Vec<&Cell> = cells.iter().filter(|cell| !matches!(cell, Cell::NotProbed | Cell::Leaving)).collect();
    probed.iter().filter(|cell| is_so(***cell)).count() as f64 / probed.len().max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matrix(cell: impl Fn(usize, usize) -> Cell) -> Matrix {
        let names = (0..5).map(|n| format!("r{n}")).collect();
        Matrix { names, cells: (0..5).map(|row| (0..5).map(|column| cell(row, column)).collect()).collect() }
    }

    fn named(cell: impl Fn(usize, usize) -> f64) -> Vec<String> {
        let cell = |row, column| match cell(row, column) {
            value if value.is_nan() => Cell::NoData,
            value => Cell::Value(value),
        };
        patterns(&matrix(cell), Measure::Loss, "rack")
    }

    #[test]
    fn each_pattern_is_named_and_no_other() {
        let one = |found: Vec<String>| {
            assert_eq!(found.len(), 1, "{found:?}");
            found[0].split(':').next().unwrap_or_default().to_owned()
        };
        assert_eq!(one(named(|_, _| 0.0)), "All green.");
        let down = |row, column| {
            if row == 2 {
                f64::NAN
            } else if column == 2 {
                100.0
            } else {
                0.0
            }
        };
        assert_eq!(one(named(down)), "White row and red column");
        assert_eq!(
            one(named(|row, column| if row != column && (row == 2 || column == 2) { 20.0 } else { 0.0 })),
            "Red cross"
        );
        assert_eq!(one(named(|row, column| if row == 2 && column != 2 { 20.0 } else { 0.0 })), "Red row");
        assert_eq!(one(named(|row, column| if column == 2 && row != 2 { 20.0 } else { 0.0 })), "Red column");
        assert_eq!(one(named(|row, column| if row == column { 0.0 } else { 2.0 })), "Green diagonal, red elsewhere");
        assert_eq!(one(named(|_, _| 2.0)), "Red everywhere.");
        assert!(
            named(|row, column| if (row, column) == (1, 2) { 20.0 } else { 0.0 }).is_empty(),
            "one bad pair is no pattern"
        );
        let unknown = matrix(|row, column| if row == column { Cell::Value(0.0) } else { Cell::NotProbed });
        assert_eq!(patterns(&unknown, Measure::Loss, "zone"), ["All green."]);
    }
}
