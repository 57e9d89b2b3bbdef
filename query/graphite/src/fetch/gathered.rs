//! Reads the rows of series into memory, where a long range has them combined into bins.
use super::columns::Column;
use super::selection::{Found, OnHost, Selection};
use super::slot_of;
use crate::rows::{OfEngine, column};
use arrow::array::{Float64Array, RecordBatch, TimestampMicrosecondArray};
use metlog_engine::{Detail, Resolution, SeriesScan};
use metlog_model::time::SECOND;
use metlog_read::error::Error;
use std::collections::HashMap;

/// A stored row, or a bin.
#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    /// The row's timestamp, or the bin's start, in µs.
    pub time: i64,
    /// The longest window.
    pub seconds: f64,
    /// An index into [`Gathered::hosts`].
    pub host: usize,
}

/// The rows of one series, sorted by time and then by the name of the host.
#[derive(Debug, Clone, Default)]
pub(super) struct Gathered {
    pub rows: Vec<Row>,
    pub hosts: Vec<String>,
    /// The values of [`Layout::columns`], row by row. NaN stands for null.
    pub numbers: Vec<f64>,
}

impl Gathered {
    /// Adds the rows of another host or series. [`Layout::sort`] must follow.
    pub(super) fn append(&mut self, other: &Gathered) {
        let first_host = self.hosts.len();
        self.rows.extend(other.rows.iter().map(|row| Row { host: first_host + row.host, ..*row }));
        self.hosts.extend_from_slice(&other.hosts);
        self.numbers.extend_from_slice(&other.numbers);
    }
}

/// What a [`Gathered`] has of each stored row.
pub(super) struct Layout {
    pub columns: Vec<Column>,
    combiners: Vec<fn(f64, f64) -> f64>,
    /// For a long range, the width of the bins in seconds.
    pub bin: Option<i64>,
}

impl Layout {
    pub(super) fn new(mut columns: Vec<Column>, bin: Option<i64>) -> Layout {
        columns.sort_unstable();
        columns.dedup();
        Layout { combiners: columns.iter().map(Column::combiner).collect(), columns, bin }
    }

    /// Returns the rows of the selected series, by the series' key. `times` are in µs, and inclusive.
    pub(super) async fn read<'l>(
        &self,
        engine: &OfEngine,
        selection: &Selection<'l>,
        times: (i64, i64),
    ) -> Result<HashMap<&'l str, Gathered>, Error> {
        let sources = Vec::from_iter(self.columns.iter().flat_map(Column::sources).chain(["window_seconds"]));
        let scan = SeriesScan { detail: self.detail(), ..selection.scan(&sources, times) };
        let found = engine.gather(&[scan], Found::default, |found, rows| self.add(found, selection, rows)).await?;

        let mut all: HashMap<&str, Gathered> = HashMap::new();
        for OnHost { key, host, mut value } in found.list {
            value.hosts = vec![host];
            all.entry(key).and_modify(|gathered| gathered.append(&value)).or_insert(value);
        }
        all.values_mut().for_each(|gathered| self.sort(gathered));
        Ok(all)
    }

    /// Returns the coarsest rollup that has the columns, and whose intervals each lie in one bin.
    fn detail(&self) -> Detail {
        let bin = self.bin.filter(|_| self.columns.iter().all(Column::is_in_rollups));
        let fits = |resolution: &Resolution| bin.is_some_and(|bin| bin * SECOND % resolution.micros() == 0);
        [Resolution::Hour, Resolution::Minute].into_iter().find(fits).map_or(Detail::Rows, Detail::Rollup)
    }

    fn add<'l>(
        &self,
        found: &mut Found<'l, Gathered>,
        selection: &Selection<'l>,
        rows: &RecordBatch,
    ) -> Result<(), Error> {
        let times = column::<TimestampMicrosecondArray>(rows, "timestamp")?.values();
        let windows = column::<Float64Array>(rows, "window_seconds")?.values();
        let columns = self.columns.iter().map(|column| column.read(rows)).collect::<Result<Vec<_>, _>>()?;
        found.add(selection, rows, |gathered, run| {
            for at in run {
                let time = self.bin.map_or(times[at], |bin| slot_of(times[at], bin) * SECOND);
                self.push(gathered, Row { time, seconds: windows[at], host: 0 }, columns.iter().map(|it| it[at]));
            }
        })
    }

    /// Appends a row, or combines it with the last one if they are of the same bin.
    fn push(&self, gathered: &mut Gathered, row: Row, numbers: impl Iterator<Item = f64>) {
        match gathered.rows.last_mut() {
            Some(last) if self.bin.is_some() && (last.time, last.host) == (row.time, row.host) => {
                last.seconds = last.seconds.max(row.seconds);
                let start = gathered.numbers.len() - self.columns.len();
                for ((so_far, number), combine) in
                    gathered.numbers[start..].iter_mut().zip(numbers).zip(&self.combiners)
                {
                    *so_far = combine(*so_far, number);
                }
            }
            _ => {
                gathered.rows.push(row);
                gathered.numbers.extend(numbers);
            }
        }
    }

    /// Sorts the rows, and combines the parts of a bin that have arrived apart.
    pub(super) fn sort(&self, gathered: &mut Gathered) {
        let Gathered { rows, hosts, numbers } = &*gathered;
        if rows.is_sorted_by(|one, two| one.time < two.time) {
            return;
        }

        let mut order = Vec::from_iter(0..rows.len());
        order.sort_by(|one, two| {
            let [one, two] = [rows[*one], rows[*two]];
            one.time.cmp(&two.time).then_with(|| hosts[one.host].cmp(&hosts[two.host]))
        });

        let width = self.columns.len();
        let mut sorted = Gathered {
            rows: Vec::with_capacity(rows.len()),
            hosts: hosts.clone(),
            numbers: Vec::with_capacity(numbers.len()),
        };
        for at in order {
            self.push(&mut sorted, rows[at], numbers[at * width..][..width].iter().copied());
        }
        *gathered = sorted;
    }
}
