//! Draws a funnel: a bar for each step with the number of users who dropped out, and a table by group.
//!
//! A funnel follows users through a sequence of searches, its *steps*. If 100 users visit, 40 of them then fill a cart
//! and 10 of those pay, the steps have 100, 40 and 10 users. The 60 and the 30 who *left* each link to a list of these
//! users.
use super::ONLY_STORED;
use super::drawing::period_note;
use super::groups::value_label;
use crate::cell::Cell;
use crate::part::bars::{link_to, track};
use crate::part::block;
use crate::part::measure::percent;
use crate::part::save::described;
use crate::part::scroll::ScrollTable;
use crate::part::table::Table;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::text::visible;
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use maud::{Html, html};
use metlog_model::time::SECOND;
use metlog_reports::chart::{Description, Funnel, Source, all_of, in_words};
use metlog_reports::number::{grouped, length};
use metlog_reports::period::Shift;
use std::sync::Arc;

/// The most groups that are shown by name. The others share one row.
const GROUPS_MAX: usize = 10;

/// The number of users of one group at each step.
struct Steps {
    /// The group's value of the field that the funnel is split by.
    value: Option<String>,
    users: Vec<u64>,
}

pub(super) struct Drawing<'d> {
    pub(super) request: &'d RequestContext,
    pub(super) chart: &'d Description,
    pub(super) funnel: &'d Funnel,
    /// Maps the time range to the previous period.
    pub(super) shift: Shift,
}

impl Drawing<'_> {
    /// Renders the funnel, or, if the chart's setting `left` has the number of a step, the users who left after that
    /// step.
    pub(super) async fn draw(&self) -> Result<Html, ViewError> {
        let Drawing { request, funnel, shift, .. } = *self;
        if funnel.left.is_some() {
            return self.those_who_left().await;
        }
        let groups = self.steps_of(&self.rows().await?);
        let users = self.sum(&groups);
        let before = shift.period(&request.range);
        let mut previous = None;
        if funnel.previous.is_some() {
            previous = Some(self.sum(&self.steps_of(&self.previous_rows().await?)));
        }
        if users[0] == 0 && previous.as_ref().is_none_or(|users| users[0] == 0) {
            let advice = "Check its search and the user field, or choose a longer range.";
            return Ok(block::empty("Nobody took the first step in this time range.", advice));
        }
        Ok(html! { div.grouped {
            (self.steps(&users, previous.as_deref()))
            @if let Some(by) = &funnel.by { (self.groups(&by.name, &groups)) }
            (block::footnotes(html! {
                p.note {
                    "Distinct values of " code { (visible(&funnel.user.name)) } " that took the first step in the time "
                    "range, and the others in order within " (length(funnel.within)) " of it."
                }
                p.note { "A step leads to all matches of its search, and a loss to the users." }
                @if previous.is_some() { (period_note(&before)) }
                (self.caveats())
            }))
        } })
    }

    async fn rows(&self) -> Result<ResultSet, ViewError> {
        self.request.run(&described::prepared(self.request, self.chart)).await
    }

    async fn previous_rows(&self) -> Result<ResultSet, ViewError> {
        let Drawing { request, funnel, shift, .. } = *self;
        request.query_over(funnel.previous_sql(&request.range, request.now), &shift.period(&request.range)).await
    }

    /// Returns the rows of both periods for a download, with an extra column `period` to tell the periods apart.
    pub(super) async fn compared(&self) -> Result<ResultSet, ViewError> {
        let current = self.rows().await?;
        let previous = self.previous_rows().await?;
        let fields = current.schema.fields().iter().map(|field| Field::clone(field).with_nullable(true));
        let schema = Arc::new(Schema::new(Vec::from_iter(fields.chain([Field::new("period", DataType::Utf8, false)]))));
        let mut batches = Vec::new();
        for (period, rows) in [("current", current), ("previous", previous)] {
            for batch in rows.batches {
                let names: ArrayRef = Arc::new(StringArray::from(vec![period; batch.num_rows()]));
                let labelled = RecordBatch::try_new(Arc::clone(&schema), [batch.columns(), &[names]].concat());
                batches.push(labelled.map_err(|error| ViewError::new(error.to_string()))?);
            }
        }
        Ok(ResultSet { schema, batches, partial: None })
    }

    /// Reads the groups from a result, largest first. A funnel that is not split by a field has one group.
    fn steps_of(&self, rows: &ResultSet) -> Vec<Steps> {
        let steps = |row: Vec<Cell>| {
            let (key, counts) = row.split_at(usize::from(self.funnel.by.is_some()));
            let value = key.first().filter(|key| **key != Cell::Null).map(Cell::text);
            Steps { value, users: counts.iter().take(self.funnel.steps.len()).map(Cell::count).collect() }
        };
        rows.iter().map(steps).collect()
    }

    /// Returns the number of users at each step. Groups can be added up, because a user is in only one.
    fn sum(&self, groups: &[Steps]) -> Vec<u64> {
        (0..self.funnel.steps.len()).map(|step| groups.iter().map(|group| group.users[step]).sum()).collect()
    }

    /// Returns the URL that lists the users who left after a step. Steps count from 1, and an empty `group` means all
    /// groups.
    fn left_link(&self, step: usize, group: &str) -> String {
        described::address(self.request, &self.chart.keys.clone().with("left", &step.to_string()).with("group", group))
    }

    /// Renders the table of steps. `users` has the count at each step, and `previous` has those of the previous period.
    fn steps(&self, users: &[u64], previous: Option<&[u64]>) -> Html {
        let events = &self.funnel.events;
        let headings = ["users", "of the first", "of the one before", "left"].into_iter().chain(self.funnel.previous);
        let table = ScrollTable::new("Funnel", "bars ranked funnel").texts(["step"]).numbers(headings);
        table.cells(html! { th aria-hidden="true" {} }).show(
            html! { @for (at, step) in self.funnel.steps.iter().enumerate() { tr {
                @let among = if at == 0 { self.funnel.among.to_string() } else { String::new() };
                @let search = all_of([events.filter.to_string(), step.to_string(), among]);
                @let link = described::rows(self.request, events, &search);
                th scope="row" { (link_to(link.clone(), visible(&in_words(step)))) }
                td.n { (grouped(users[at])) }
                td.n { (percent(users[at], users[0])) }
                td.n { @if at > 0 { (percent(users[at], users[at - 1])) } }
                td.n { @if at > 0 && users[at] < users[at - 1] {
                    a.left href=(self.left_link(at, "")) { "−" (grouped(users[at - 1] - users[at])) }
                } }
                @if let Some(users) = previous {
                    td.n { (grouped(users[at])) " (" (percent(users[at], users[0])) ")" }
                }
                @let share = |step: usize| users[step] as f64 / users[0].max(1) as f64;
                td.track aria-hidden="true" {
                    a href=[link] tabindex="-1" { (track(share(at.saturating_sub(1)))) (track(share(at))) }
                }
            } } },
        )
    }

    /// Renders a table with the counts at each step for each value of `field`.
    fn groups(&self, field: &str, groups: &[Steps]) -> Html {
        let (named, others) = groups.split_at(groups.len().min(GROUPS_MAX));
        let row = |label: &str, users: &[u64], value: Option<&str>| {
            // A blank parameter in a chart's URL counts as absent, so no link can select a group whose value is blank.
            let value = value.filter(|value| !value.trim().is_empty());
            html! { tr {
                th scope="row" { (visible(label)) }
                @for (at, count) in users.iter().enumerate() { td.n {
                    (grouped(*count))
                    @if at > 0 {
                        " (" (percent(*count, users[0])) ")"
                        @if let Some(value) = value.filter(|_| *count < users[at - 1]) {
                            " " a.left href=(self.left_link(at, value)) { "−" (grouped(users[at - 1] - count)) }
                        }
                    }
                } }
            } }
        };
        let steps = self.funnel.steps.iter().map(|step| visible(&in_words(step)));
        let table = ScrollTable::new("Funnel by group", "data funnel-groups").texts([visible(field)]).numbers(steps);
        table.show(html! {
            @for Steps { value, users } in named { (row(value_label(value.as_deref()), users, value.as_deref())) }
            @if !others.is_empty() { (row("(other)", &self.sum(others), None)) }
        })
    }

    /// Lists the users who left after one step, each with a link to all of the user's rows.
    async fn those_who_left(&self) -> Result<Html, ViewError> {
        let Drawing { request, chart, funnel, .. } = *self;
        let rows = self.rows().await?;
        let history = |column: &str, row: &[Cell]| {
            let user = row.first().filter(|_| column == "user")?.text();
            described::rows(request, &funnel.events, &funnel.user.search(Some(&user)))
        };
        let back = described::address(request, &chart.keys.clone().with("left", "").with("group", ""));
        Ok(html! {
            p.note { a href=(back) { "← The whole funnel" } }
            (Table::new(&rows, funnel.title()).link(history).show())
            (block::footnotes(self.caveats()))
        })
    }

    /// Renders the reasons why the funnel's numbers may be too low.
    fn caveats(&self) -> Html {
        let Drawing { request, funnel, .. } = *self;
        html! {
            @if request.range.end + funnel.within * SECOND > request.now {
                p.note.incomplete { "Those who started in the last " (length(funnel.within)) " may still go on." }
            }
            @if funnel.events.source == Source::Spans { p.note { (ONLY_STORED) } }
        }
    }
}
