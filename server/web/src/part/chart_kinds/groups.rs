//! Reads the numbers of a measure or a ratio: which groups lead, and their values and those of all others.
use crate::cell::Cell;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_reports::chart::{Group, Grouped};
use metlog_reports::range::{Micros, Range};
use serde::Deserialize;
use std::collections::HashMap;

/// Values by a group's rank, and by the start of their bucket if they have one. The other rows rank last.
#[derive(Default)]
pub(super) struct Values {
    found: HashMap<(usize, Option<Micros>), Vec<Option<f64>>>,
    /// The value where there are no rows.
    otherwise: Option<f64>,
}

impl Values {
    /// `column` is the position among the chart's [names](Grouped::names).
    pub(super) fn get(&self, rank: usize, bucket: Option<Micros>, column: usize) -> Option<f64> {
        self.found.get(&(rank, bucket)).and_then(|values| values[column]).or(self.otherwise)
    }

    pub(super) fn has(&self, rank: usize) -> bool {
        self.found.iter().any(|((at, _), values)| *at == rank && values.iter().any(|it| *it != self.otherwise))
    }
}

/// What a row of [`Grouped::folded_sql`] has besides its values.
#[derive(Deserialize)]
struct Position {
    place: usize,
    time: Option<Micros>,
}

/// The groups that are shown by name. A chart without fields has none, so all its rows are the others.
#[derive(Default)]
pub(super) struct Leading {
    pub(super) groups: Vec<Group>,
    pub(super) has_others: bool,
    /// Their values in the time range, and those of the others.
    pub(super) values: Values,
}

impl Leading {
    /// Up to `top` groups. Their values are by buckets if the seconds of one are given.
    pub(super) async fn read(
        request: &RequestContext,
        chart: &Grouped,
        top: usize,
        bucket: Option<i64>,
    ) -> Result<Leading, ViewError> {
        let mut leading = Leading::rank(request, chart, top, false).await?;
        if leading.has_others || bucket.is_some() {
            leading.values = leading.measure(request, chart, &request.range, bucket).await?;
        }
        // A frequent group that lacks the measured field must not take the place of one that has it.
        let wastes_place = leading.has_others && (0..leading.groups.len()).any(|rank| !leading.values.has(rank));
        if wastes_place && chart.ranks_by_rows() {
            leading = Leading::rank(request, chart, top, true).await?;
            leading.values = leading.measure(request, chart, &request.range, bucket).await?;
        }
        Ok(leading)
    }

    /// The groups, with only the values that they are ranked by.
    async fn rank(
        request: &RequestContext,
        chart: &Grouped,
        top: usize,
        needs_field: bool,
    ) -> Result<Leading, ViewError> {
        if chart.by.is_empty() {
            return Ok(Leading { has_others: true, ..Leading::default() });
        }
        let rows = request.query_over(chart.ranking_sql(top + 1, needs_field), &request.range).await?;
        let mut leading = Leading { has_others: rows.len() > top, ..Leading::default() };
        for (rank, row) in rows.iter().take(top).enumerate() {
            let (keys, values) = row.split_at(chart.by.len());
            leading.groups.push(keys.iter().map(|key| (*key != Cell::Null).then(|| key.text())).collect());
            leading.values.found.insert((rank, None), values.iter().map(Cell::number).collect());
        }
        Ok(leading)
    }

    /// The values of these groups and of the others in any range, by buckets if their seconds are given.
    pub(super) async fn measure(
        &self,
        request: &RequestContext,
        chart: &Grouped,
        range: &Range,
        bucket: Option<i64>,
    ) -> Result<Values, ViewError> {
        // By name, so that the query stays the same, and cached, while groups overtake each other.
        let mut sorted = self.groups.clone();
        sorted.sort();
        let rank_of = |place: usize| self.groups.iter().position(|group| Some(group) == sorted.get(place));
        let rows = request.query_over(chart.folded_sql(&sorted, bucket), range).await?;
        let positions = rows.parse::<Position>()?.into_iter();
        let keys = positions.map(|Position { place, time }| (rank_of(place).unwrap_or(sorted.len()), time));
        let found = keys.zip(rows.numbers(&chart.names()));
        Ok(Values { found: found.collect(), otherwise: chart.is_total().then_some(0.0) })
    }
}
