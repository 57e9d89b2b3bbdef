//! Numbers the rows of a row group in the order in which they lie in memory.
//!
//! The writer reads rows in the order of these numbers, which suits the CPU's cache, and keeps the order in which the
//! rows are written as a separate list of numbers. For example:
//!
//! ```text
//! number    0                 1                 2
//! place     batch 0, row 0    batch 0, row 1    batch 1, row 0
//! order     2, 0, 1           the row of batch 1 is written first
//! ```
use crate::order::Run;

/// The rows of one row group: where each lies in memory, and the order in which they are written.
pub(crate) struct Rows {
    /// For each row number, the batch and the index in that batch.
    places: Vec<(u32, u32)>,
    /// The numbers, in the order that the rows are written in.
    pub order: Vec<u32>,
}

/// Stably sorts numbers by their ranks, with a counting sort.
fn sort_by_rank(numbers: &mut Vec<u32>, ranks: &[u32]) {
    let Some(highest) = ranks.iter().max().filter(|highest| **highest > 0) else { return };
    let mut places = vec![0_u32; *highest as usize + 1];
    ranks.iter().for_each(|rank| places[*rank as usize] += 1);
    places.iter_mut().fold(0, |start, place| start + std::mem::replace(place, start));
    let mut sorted = vec![0; numbers.len()];
    for &number in numbers.iter() {
        let place = &mut places[ranks[number as usize] as usize];
        sorted[*place as usize] = number;
        *place += 1;
    }
    *numbers = sorted;
}

impl Rows {
    /// Numbers the rows of `runs`. The order of writing starts as the order of `runs`.
    pub(crate) fn new(runs: &[Run]) -> Rows {
        let places = runs.iter().flat_map(|run| run.rows.clone().map(|row| (run.batch as u32, row as u32)));
        let (batches, rows): (Vec<u32>, Vec<u32>) = places.unzip();
        let mut in_memory = (0..rows.len() as u32).collect();
        sort_by_rank(&mut in_memory, &rows);
        sort_by_rank(&mut in_memory, &batches);
        let mut order = vec![0; rows.len()];
        (0..).zip(&in_memory).for_each(|(number, at)| order[*at as usize] = number);
        Rows { places: in_memory.iter().map(|at| (batches[*at as usize], rows[*at as usize])).collect(), order }
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    /// The batch of a row, and the row's index in that batch.
    #[inline]
    pub(crate) fn place(&self, number: u32) -> (usize, usize) {
        let (batch, row) = self.places[number as usize];
        (batch as usize, row as usize)
    }

    /// Each batch with the indexes of its rows, in the order of the row numbers.
    pub(crate) fn by_batch(&self) -> impl Iterator<Item = (usize, impl Iterator<Item = usize>)> {
        let batches = self.places.chunk_by(|a, b| a.0 == b.0);
        batches.map(|places| (places[0].0 as usize, places.iter().map(|(_, row)| *row as usize)))
    }

    /// Stably sorts the order of writing. `ranks` has a rank for each row number.
    pub(crate) fn sort(&mut self, ranks: &[u32]) {
        sort_by_rank(&mut self.order, ranks);
    }

    /// Rearranges `values`, which has one value for each row number, into the order of writing.
    pub(crate) fn ordered(&self, values: &[u32]) -> Vec<u32> {
        self.order.iter().map(|number| values[*number as usize]).collect()
    }

    /// The order in which the rows are written, as runs.
    pub(crate) fn runs(&self) -> Vec<Run> {
        let run = |(batch, row)| Run { batch, rows: row..row + 1 };
        self.order.iter().map(|number| run(self.place(*number))).collect()
    }
}
