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
//! Here `c` reports nothing, and the others cannot reach `c`. So `c` is down.
use super::matrix::{Cell, Grade, Matrix, Measure};

/// The fraction of the probed cells that must agree for a row, a column or the whole map to count as bad, good or
/// silent.
const MOST: f64 = 0.8;

/// A map with fewer groups (zones, racks or nodes) is too small to show a pattern.
const GROUPS_MIN: usize = 3;

/// Describes a map's faults, with one sentence each. `level` says what the groups are, unless `is_node` knows better:
/// a node without a rack is a group of its own.
pub(super) fn patterns(matrix: &Matrix, measure: Measure, level: &str, is_node: impl Fn(&str) -> bool) -> Vec<String> {
    let is_bad = |cell: Cell| cell.grade(measure) == Some(Grade::Bad);
    let is_good = |cell: Cell| cell.grade(measure) == Some(Grade::Good);
    // Only loss is described by direction, because a round-trip time covers both directions.
    let [symptom, outbound, inbound] = match measure {
        Measure::Loss => ["Packet loss", "Outbound packet loss", "Inbound packet loss"],
        Measure::Median | Measure::P99 => ["High latency"; 3],
    };

    // The probes that a dead group loses say nothing about their senders, so only reporting groups are compared.
    let (silent, reporting): (Vec<usize>, Vec<usize>) =
        (0..matrix.names.len()).partition(|at| matrix.cells[*at].iter().all(|cell| *cell == Cell::NoData));
    let others = |at: usize| reporting.iter().copied().filter(move |other| *other != at);
    let row_of = |at: usize| Vec::from_iter(others(at).map(|other| matrix.cells[at][other]));
    let column_of = |at: usize| Vec::from_iter(others(at).map(|other| matrix.cells[other][at]));

    // Silent nodes are named above the map already.
    let down = silent.into_iter().filter(|at| !is_node(&matrix.names[*at]) && share(&column_of(*at), is_bad) >= MOST);
    let mut found = Vec::from_iter(down.map(|at| format!("All of {level} {} is down.", matrix.names[at])));
    if reporting.len() < GROUPS_MIN {
        return found;
    }

    let between = Vec::from_iter(reporting.iter().copied().flat_map(row_of));
    if share(&between, is_bad) >= MOST {
        // Every group has a red row and column then, but a single sentence is clearer than one per group.
        let own = Vec::from_iter(reporting.iter().map(|at| matrix.cells[*at][*at]));
        found.push(match share(&own, is_good) >= MOST {
            true => format!("{symptom} between {level}s but not within them. Check the spine."),
            false => format!("{symptom} everywhere."),
        });
        return found;
    }

    for &at in &reporting {
        let name = &matrix.names[at];
        let level = if is_node(name) { "node" } else { level };
        found.extend(match (share(&row_of(at), is_bad) >= MOST, share(&column_of(at), is_bad) >= MOST) {
            (true, true) => Some(format!("{symptom} in both directions at {level} {name}. Check its links.")),
            (true, false) => Some(format!("{outbound} from {level} {name}.")),
            (false, true) => Some(format!("{inbound} to {level} {name}.")),
            (false, false) => None,
        });
    }
    found
}

/// Returns the fraction of probed cells that match, or zero if no cell is probed.
fn share(cells: &[Cell], is_so: impl Fn(Cell) -> bool) -> f64 {
    let probed = Vec::from_iter(cells.iter().copied().filter(|cell| cell.is_probed()));
    probed.iter().filter(|cell| is_so(**cell)).count() as f64 / probed.len().max(1) as f64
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
        patterns(&matrix(cell), Measure::Loss, "rack", |name| name == "r4")
    }

    #[test]
    fn each_pattern_is_named_and_no_other() {
        let lossy = |is_lossy: fn(usize, usize) -> bool| {
            named(|row, column| if row != column && is_lossy(row, column) { 20.0 } else { 0.0 })
        };
        assert!(lossy(|_, _| false).is_empty());
        assert!(lossy(|row, column| (row, column) == (1, 2)).is_empty(), "one bad pair is no pattern");
        assert_eq!(
            lossy(|row, column| row == 2 || column == 2),
            ["Packet loss in both directions at rack r2. Check its links."]
        );
        assert_eq!(lossy(|row, _| row == 2), ["Outbound packet loss from rack r2."]);
        assert_eq!(lossy(|_, column| column == 4), ["Inbound packet loss to node r4."]);
        assert_eq!(lossy(|_, _| true), ["Packet loss between racks but not within them. Check the spine."]);
        assert_eq!(named(|_, _| 2.0), ["Packet loss everywhere."]);
    }

    #[test]
    fn the_living_are_not_blamed_for_the_dead() {
        let found = named(|row, column| match (row, column) {
            (0, 0) => 0.0,
            (0, _) => 100.0,
            _ => f64::NAN,
        });
        assert_eq!(found, ["r1", "r2", "r3"].map(|rack| format!("All of rack {rack} is down.")));
    }
}
