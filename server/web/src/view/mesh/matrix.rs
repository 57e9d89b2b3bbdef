//! Computes the cells of the heat map from measurements, without any I/O. A cell belongs to a pair of a source and a
//! target, each of which is a zone, a rack or a node.
//!
//! The source sends probes (test packets) to the target, and reports the results at a fixed interval. A cell without a
//! value gives the reason: the source has stopped reporting, or it does not probe this target, or it no longer does.
use super::probers::patience;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The quantity that the heat map shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure {
    /// The percentage of probes lost, in either or an unknown direction.
    Loss,
    /// The median round-trip time, in ms.
    Median,
    /// The 99th percentile of the round-trip time, in ms.
    P99,
}

impl Measure {
    /// Each measure, with its name in URLs, its title and its unit.
    pub(super) const ALL: [(Measure, &'static str, &'static str, &'static str); 3] = [
        (Measure::Loss, "loss", "packet loss", "%"),
        (Measure::Median, "p50", "median RTT", "ms"),
        (Measure::P99, "p99", "p99 RTT", "ms"),
    ];

    pub(super) fn from_name(name: &str) -> Measure {
        Measure::ALL.into_iter().find(|(_, key, _, _)| *key == name).map_or(Measure::Loss, |(measure, ..)| measure)
    }

    pub(super) fn named(self) -> (&'static str, &'static str, &'static str) {
        let found = Measure::ALL.into_iter().find(|(measure, ..)| *measure == self);
        found.map_or(("loss", "packet loss", "%"), |(_, key, title, unit)| (key, title, unit))
    }

    /// Returns the thresholds for suspicious and for bad values. Those for round trips come from Microsoft's paper on
    /// Pingmesh, its network monitor. Those for loss are above what any healthy network loses.
    pub(super) fn thresholds(self) -> (f64, f64) {
        match self {
            Measure::Loss => (0.1, 1.0),
            Measure::Median => (2.0, 4.0),
            Measure::P99 => (4.0, 5.0),
        }
    }

    pub(super) fn grade(self, value: f64) -> Grade {
        match self.thresholds() {
            (_, bad) if value >= bad => Grade::Bad,
            (warn, _) if value >= warn => Grade::Warn,
            _ => Grade::Good,
        }
    }
}

/// The colour class of a value, by the measure's thresholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Grade {
    Good,
    Warn,
    Bad,
}

/// The state of one pair of source and target.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Cell {
    /// The measured value.
    Value(f64),
    /// Unknown, because the source is not reporting or its measurements give no value.
    NoData,
    /// The source is reporting, but does not probe this target.
    NotProbed,
    /// The source is reporting, but no longer probes this target, which has probably left the mesh.
    NoLongerProbed,
}

impl Cell {
    /// Returns true if the cell has a value, or should have one.
    pub(super) fn is_probed(self) -> bool {
        matches!(self, Cell::Value(_) | Cell::NoData)
    }

    pub(super) fn grade(self, measure: Measure) -> Option<Grade> {
        match self {
            Cell::Value(value) => Some(measure.grade(value)),
            _ => None,
        }
    }
}

/// The measurement between a source group and a target group.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Measured {
    pub(super) source: String,
    pub(super) target: String,
    pub(super) value: Option<f64>,
    /// When the source last probed the target, in µs since 1970 UTC. `None` if only its replies were measured.
    pub(super) last: Option<i64>,
    /// The interval at which the pair's measurements are reported, in seconds.
    pub(super) interval: Option<f64>,
}

impl Measured {
    /// Returns the µs after which the pair's next measurement is overdue.
    pub(super) fn patience(&self) -> i64 {
        patience(self.interval.unwrap_or_default())
    }
}

/// The heat map's cells, with the same groups as rows and as columns.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Matrix {
    pub(super) names: Vec<String>,
    /// A row for each source, a cell for each target.
    pub(super) cells: Vec<Vec<Cell>>,
}

impl Matrix {
    /// Builds the cells as of `end`, in µs since 1970 UTC. Only a pair that is still measured then has a value.
    pub(super) fn new(measured: &[Measured], end: i64) -> Matrix {
        let names: BTreeSet<&str> =
            measured.iter().flat_map(|pair| [pair.source.as_str(), pair.target.as_str()]).collect();
        let by_pair: BTreeMap<(&str, &str), &Measured> =
            measured.iter().map(|pair| ((pair.source.as_str(), pair.target.as_str()), pair)).collect();
        let is_current = |pair: &Measured| pair.last.is_some_and(|last| end - last < pair.patience());
        let current = measured.iter().filter(|pair| is_current(pair));
        let reporting: BTreeSet<&str> = current.map(|pair| pair.source.as_str()).collect();

        let cell = |source: &str, target: &str| {
            // The target's probes also measure this direction, by the source's replies.
            let is_replying = by_pair.get(&(target, source)).is_some_and(|back| is_current(back));
            match by_pair.get(&(source, target)) {
                _ if !reporting.contains(source) => Cell::NoData,
                Some(pair) if is_current(pair) || (pair.last.is_none() && is_replying) => {
                    pair.value.map_or(Cell::NoData, Cell::Value)
                }
                Some(_) => Cell::NoLongerProbed,
                None => Cell::NotProbed,
            }
        };
        let cells = names.iter().map(|source| names.iter().map(|target| cell(source, target)).collect()).collect();
        Matrix { names: names.iter().map(|name| (*name).to_owned()).collect(), cells }
    }

    /// Returns true if there are values, all of them are good, and none is missing.
    pub(super) fn is_green(&self, measure: Measure) -> bool {
        let cells = self.cells.iter().flatten();
        let mut probed = cells.filter(|cell| cell.is_probed()).peekable();
        probed.peek().is_some() && probed.all(|cell| cell.grade(measure) == Some(Grade::Good))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::time::SECOND;

    /// A pair with an interval of 10 s, which was last probed in this second.
    fn measured(source: &str, target: &str, value: f64, last: i64) -> Measured {
        let last = Some(last * SECOND);
        Measured { source: source.into(), target: target.into(), value: Some(value), last, interval: Some(10.0) }
    }

    #[test]
    fn what_is_not_known_has_three_reasons() {
        // `c` has stopped reporting but is still probed, `d` is no longer probed, and `a` and `b` do not probe `e`.
        let pairs = [
            measured("a", "b", 0.5, 1_000),
            measured("b", "a", 0.0, 995),
            measured("a", "c", 100.0, 1_000),
            measured("c", "a", 0.0, 900),
            measured("a", "d", 0.0, 900),
            measured("d", "a", 0.0, 900),
            measured("e", "c", 1.0, 1_000 - 39),
        ];
        let matrix = Matrix::new(&pairs, 1_010 * SECOND);
        assert_eq!(matrix.names, ["a", "b", "c", "d", "e"]);
        let n = Cell::NotProbed;
        let v = Cell::Value;
        assert_eq!(matrix.cells[0], [n, v(0.5), v(100.0), Cell::NoLongerProbed, n]);
        assert_eq!(matrix.cells[2], [Cell::NoData; 5]);
        assert_eq!(matrix.cells[3], [Cell::NoData; 5]);
        assert_eq!(matrix.cells[4][2], v(1.0));
        assert_eq!(Matrix::new(&[], 0), Matrix::default());
    }

    #[test]
    fn silence_is_measured_from_the_end() {
        let pairs = [measured("a", "b", 0.0, 1_000), measured("b", "a", 0.0, 1_000)];
        assert_eq!(Matrix::new(&pairs, 1_420 * SECOND).cells, [[Cell::NoData; 2]; 2]);
    }

    #[test]
    fn zones_that_probe_only_within_themselves_show_their_values() {
        let matrix = Matrix::new(&[measured("a", "a", 0.5, 1_000), measured("b", "b", 2.0, 995)], 1_010 * SECOND);
        assert_eq!(matrix.cells, [[Cell::Value(0.5), Cell::NotProbed], [Cell::NotProbed, Cell::Value(2.0)]]);
    }

    #[test]
    fn grades_are_those_of_the_measure() {
        assert_eq!([0.0, 0.1, 1.0].map(|loss| Measure::Loss.grade(loss)), [Grade::Good, Grade::Warn, Grade::Bad]);
        assert_eq!([3.9, 4.5, 5.0].map(|ms| Measure::P99.grade(ms)), [Grade::Good, Grade::Warn, Grade::Bad]);
        assert_eq!((Measure::from_name("p50"), Measure::from_name("rubbish")), (Measure::Median, Measure::Loss));
    }
}
