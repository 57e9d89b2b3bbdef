//! Runs the queries for a chart of measures or of a ratio, and collects the numbers in a [`ChartTable`].
//!
//! A *group* is the rows with the same values of the grouping fields, such as one service, and has one line in the
//! table. A download gets every group. A page gets only the top groups, in two steps: one query ranks the groups, and
//! another reads their values, with all remaining rows combined in a line "(other)".
use super::table::{CURRENT, ChartTable, Line, PREVIOUS};
use crate::cell::Cell;
use crate::part::colour::severity_label;
use crate::part::save::described;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_reports::chart::{Group, Grouped, ROWS_MAX, all_of};
use metlog_reports::period::Shift;
use metlog_reports::range::{Micros, Range};
use serde::Deserialize;
use std::collections::HashMap;

/// The label of the remaining groups. The brackets distinguish the label from a real value `other`.
const OTHER: &str = "(other)";

/// The group and bucket that a row of [`Grouped::folded_sql`] belongs to.
#[derive(Deserialize)]
struct Position {
    /// The group's index among those given to the query. The remaining rows have the index after the last group.
    place: usize,
    time: Option<Micros>,
}

/// Reads the table of one chart. `request` must come from [`described::with_its_range`], which adjusts the time range
/// for the chart.
pub(super) struct Reader<'r> {
    pub(super) request: &'r RequestContext,
    pub(super) chart: &'r Grouped,
    /// Maps the time range to the previous period.
    pub(super) shift: Shift,
}

impl Reader<'_> {
    /// Reads the table with every group.
    pub(super) async fn all(&self) -> Result<ChartTable, ViewError> {
        let mut table = self.empty_table();
        let seconds = table.buckets.as_ref().map(|buckets| buckets.seconds);
        let ranges = [Some(self.request.range.clone()), table.previous.clone()];
        let mut ranks: HashMap<Group, usize> = HashMap::new();
        for (period, range) in ranges.iter().flatten().enumerate() {
            let sql = format!("{} limit {}", self.chart.sql(range, seconds), ROWS_MAX + 1);
            let rows = self.request.query_over(sql, range).await?;
            if rows.len() > ROWS_MAX {
                let advice = "Leave out the previous period, or choose longer buckets.";
                return Err(ViewError::new(format!("The chart has more than {ROWS_MAX} rows. {advice}")));
            }
            for row in rows.iter() {
                let (time, rest) = row.split_at(usize::from(table.buckets.is_some()));
                let (keys, values) = rest.split_at(table.keys.len());
                let line = |group: &Group| Line { group: group.clone(), ..Line::default() };
                let rank = table.line_of(&mut ranks, group_of(keys), line);
                let start = time.first().and_then(Cell::time);
                table.insert(rank, period, start, values.iter().map(Cell::number).collect());
            }
        }
        Ok(table)
    }

    /// Reads the table with up to `top` named groups, and a last line for all other groups if there are any.
    pub(super) async fn leading(&self, top: usize) -> Result<ChartTable, ViewError> {
        let (mut table, mut has_others) = self.ranked(top, false).await?;
        // When groups are ranked by their number of rows, a top group may have no row with the measured field. It would
        // draw nothing and displace a group that has values, so rank again, counting only the rows with the field.
        let named = &table.lines[..table.lines.len() - 1];
        if has_others && self.chart.ranks_by_rows() && named.iter().any(|line| !table.has_data(line)) {
            (table, has_others) = self.ranked(top, true).await?;
        }
        if let Some(previous) = table.previous.clone() {
            self.measure(&mut table, PREVIOUS, &previous).await?;
        }
        // Keep the line for other groups if only the previous period has such groups.
        if !has_others && !table.lines.last().is_some_and(|others| table.has_data(others)) {
            table.lines.pop();
        }
        self.add_links(&mut table);
        Ok(table)
    }

    fn empty_table(&self) -> ChartTable {
        let Reader { request, chart, shift } = *self;
        let empty = ChartTable::new(request, chart.buckets(&request.range), chart.previous, shift);
        ChartTable { title: chart.title(), keys: chart.key_names(), columns: chart.columns(), ..empty }
    }

    /// Reads the current values of the top groups and of the line "(other)". Also returns whether any rows are left for
    /// that line, which holds all rows if the chart has no grouping fields.
    ///
    /// With `needs_field`, a chart of one measure ranks the groups only by the rows that have the measured field.
    async fn ranked(&self, top: usize, needs_field: bool) -> Result<(ChartTable, bool), ViewError> {
        let Reader { request, chart, .. } = *self;
        let mut table = self.empty_table();
        let mut has_others = true;
        if !chart.by.is_empty() {
            let rows = request.query_over(chart.ranking_sql(top + 1, needs_field), &request.range).await?;
            has_others = rows.len() > top;
            table.left_out = self.left_out(&rows);
            for (rank, row) in rows.iter().take(top).enumerate() {
                let (keys, values) = row.split_at(chart.by.len());
                let group = group_of(keys);
                table.lines.push(Line { label: self.label(&group), group, ..Line::default() });
                if table.buckets.is_none() {
                    let values = &values[..table.columns.len()];
                    table.insert(rank, CURRENT, None, values.iter().map(Cell::number).collect());
                }
            }
        }
        table.lines.push(Line { label: OTHER.to_owned(), ..Line::default() });
        if has_others || table.buckets.is_some() {
            self.measure(&mut table, CURRENT, &request.range).await?;
        }
        Ok((table, has_others))
    }

    /// Adds the values of one period to the lines of [`Reader::ranked`].
    async fn measure(&self, table: &mut ChartTable, period: usize, range: &Range) -> Result<(), ViewError> {
        let named = table.lines.len() - 1;
        // Sort the groups by name, so that the SQL stays the same when they only swap places, and a cached result can
        // be used.
        let mut ranks = Vec::from_iter(0..named);
        ranks.sort_by_key(|rank| &table.lines[*rank].group);
        let groups = Vec::from_iter(ranks.iter().map(|rank| table.lines[*rank].group.clone()));
        let sql = self.chart.folded_sql(&groups, table.buckets.as_ref().map(|buckets| buckets.seconds));
        let rows = self.request.query_over(sql, range).await?;
        if period == CURRENT {
            table.left_out = self.left_out(&rows);
        }
        for (Position { place, time }, values) in rows.parse()?.into_iter().zip(rows.numbers(&self.chart.names())) {
            table.insert(ranks.get(place).copied().unwrap_or(named), period, time, values);
        }
        Ok(())
    }

    /// Adds up, over all groups and buckets, the rows that each measure has left out.
    fn left_out(&self, rows: &ResultSet) -> Vec<u64> {
        let sum = |name: String| rows.numbers(&[name]).into_iter().flatten().flatten().sum::<f64>() as u64;
        self.chart.left_out().map(|(_, name)| sum(name)).collect()
    }

    fn label(&self, group: &Group) -> String {
        let words = self.chart.by.iter().zip(group).map(|(field, value)| match value.as_deref() {
            Some(number) if field.name == "severity" => severity_label(number),
            other => value_label(other).to_owned(),
        });
        Vec::from_iter(words).join(" · ")
    }

    /// Gives the table, and each column of each line, the URL of a search for the rows behind its values.
    fn add_links(&self, table: &mut ChartTable) {
        let Reader { request, chart, .. } = *self;
        let link = |narrowing: &[&str]| {
            let searches = [chart.search()].into_iter().chain(narrowing.iter().map(|&search| search.to_owned()));
            described::rows(request, &chart.events, &all_of(searches))
        };
        let named = table.lines.iter().filter(|line| !line.group.is_empty());
        let of_others = all_of(named.map(|line| format!("not ({})", chart.group_search(&line.group))));
        // A list field, such as a message's tokens, puts one row in several groups. Excluding the top groups would then
        // also exclude rows that count for "(other)", so that line gets no link.
        let is_by_list = chart.by.iter().any(|field| field.is_list());
        for line in table.lines.iter_mut().filter(|line| !line.group.is_empty() || !is_by_list) {
            let of_group = if line.group.is_empty() { of_others.clone() } else { chart.group_search(&line.group) };
            line.links = table.columns.iter().map(|column| link(&[&column.search, &of_group])).collect();
        }
        table.link = link(&[]).unwrap_or_default();
    }
}

fn group_of(keys: &[Cell]) -> Group {
    keys.iter().map(|key| (*key != Cell::Null).then(|| key.text())).collect()
}

/// Returns the label for a field's value, with special labels for a missing and an empty value.
pub(super) fn value_label(value: Option<&str>) -> &str {
    match value {
        None => "(none)",
        Some("") => "(empty)",
        Some(text) => text,
    }
}
