//! Computes the cells of the heat map from measurements, without any I/O. A cell belongs to a pair of a source and a
//! target, each of which is a zone, a rack or a node.
//!
//! The source sends probes (test packets) to the target, and reports the results at a fixed interval. A cell without a
//! value gives the reason: the source has stopped reporting, the source does not probe this target, or the target is
//! leaving the mesh.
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
    /// The target is no longer probed, because it told the other nodes that it is leaving, or they have all lost
    /// contact with it.
    Leaving,
}

/// The measurement between a source group and a target group.
#[derive(Debug, Clone, Default)]
pub(super) struct Measured {
    pub(super) source: String,
    pub(super) target: String,
    pub(super) value: Option<f64>,
    /// When the pair was last probed, in µs since 1970 UTC.
    pub(super) last: i64,
    /// The interval at which the pair's measurements are reported, in µs.
    pub(super) interval: i64,
}

/// A zone, rack or node counts as silent once its last report is this many intervals older than the newest report in
/// the map.
const SILENT_INTERVALS: i64 = 4;

/// The heat map's cells, with the same groups as rows and as columns.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Matrix {
    pub(super) names: Vec<String>,
    /// A row for each source, a cell for each target.
    pub(super) cells: Vec<Vec<Cell>>,
}

impl Matrix {
    /// Builds the cells from measurements up to `end`, which is in µs since 1970 UTC.
    pub(super) fn new(measured: &[Measured], end: i64) -> Matrix {
        let names: BTreeSet<&str> =
            measured.iter().flat_map(|pair| [pair.source.as_str(), pair.target.as_str()]).collect();
        let interval = measured.iter().map(|pair| pair.interval).max().unwrap_or_default();
        let newest = measured.iter().map(|pair| pair.last).max().unwrap_or_default().min(end);
        let is_recent = |last: i64| newest - last < SILENT_INTERVALS * interval.max(1);
        // Finds the time of the last probe for each source, or for each target. Probes within a zone or rack count only
        // if that group probes no other.
        let is_within = |pair: &Measured| pair.source == pair.target;
        let outgoing = BTreeSet::from_iter(measured.iter().filter(|pair| !is_within(pair)).map(|pair| &pair.source));
        let last_of = |of: fn(&Measured) -> &str| {
            let mut last: BTreeMap<&str, i64> = BTreeMap::new();
            for pair in measured.iter().filter(|pair| !is_within(pair) || !outgoing.contains(&pair.source)) {
                let known = last.entry(of(pair)).or_insert(i64::MIN);
                *known = pair.last.max(*known);
            }
            last
        };
        let reported = last_of(|pair| &pair.source);
        let probed = last_of(|pair| &pair.target);
        let by_pair: BTreeMap<(&str, &str), &Measured> =
            measured.iter().map(|pair| ((pair.source.as_str(), pair.target.as_str()), pair)).collect();
        let cell = |source: &str, target: &str| {
            let is_silent = reported.get(source).is_none_or(|last| !is_recent(*last));
            let is_left = probed.get(target).is_some_and(|last| !is_recent(*last));
            match by_pair.get(&(source, target)) {
                _ if is_left && source != target => Cell::Leaving,
                _ if is_silent => Cell::NoData,
                Some(pair) => pair.value.map_or(Cell::NoData, Cell::Value),
                None => Cell::NotProbed,
            }
        };
        let cells = names.iter().map(|source| names.iter().map(|target| cell(source, target)).collect()).collect();
        Matrix { names: names.iter().map(|name| (*name).to_owned()).collect(), cells }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn measured(source: &str, target: &str, value: f64, last: i64) -> Measured {
        Measured { source: source.into(), target: target.into(), value: Some(value), last, interval: 10 }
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
            measured("e", "c", 1.0, 1_000),
            measured("c", "e", 1.0, 1_000 - 39),
        ];
        let matrix = Matrix::new(&pairs, 2_000);
        assert_eq!(matrix.names, ["a", "b", "c", "d", "e"]);
        let n = Cell::NotProbed;
        let v = Cell::Value;
        let l = Cell::Leaving;
        assert_eq!(matrix.cells[0], [n, v(0.5), v(100.0), l, n]);
        assert_eq!(matrix.cells[3], [Cell::NoData, Cell::NoData, Cell::NoData, Cell::NoData, Cell::NoData]);
        assert_eq!(matrix.cells[4][2], v(1.0));
        assert_eq!(Matrix::new(&[], 0), Matrix::default());
    }

    #[test]
    fn zones_that_probe_only_within_themselves_show_their_values() {
        let matrix = Matrix::new(&[measured("a", "a", 0.5, 1_000), measured("b", "b", 2.0, 995)], 2_000);
        assert_eq!(matrix.cells, [[Cell::Value(0.5), Cell::NotProbed], [Cell::NotProbed, Cell::Value(2.0)]]);
    }

    #[test]
    fn grades_are_those_of_the_measure() {
        assert_eq!([0.0, 0.1, 1.0].map(|loss| Measure::Loss.grade(loss)), [Grade::Good, Grade::Warn, Grade::Bad]);
        assert_eq!([3.9, 4.5, 5.0].map(|ms| Measure::P99.grade(ms)), [Grade::Good, Grade::Warn, Grade::Bad]);
        assert_eq!((Measure::from_name("p50"), Measure::from_name("rubbish")), (Measure::Median, Measure::Loss));
    }
}
