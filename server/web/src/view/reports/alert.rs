//! What a report's page gains as the page of an alert: its state, silences and history, and a query for its chart.
use crate::cell::to_the_second;
use crate::part::alert::{self, badge, labels};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use arrow::array::RecordBatch;
use maud::{Html, html};
use metlog_alerts::{Details, Labels, Phase, Rule};
use metlog_reports::calendar::Calendar;
use metlog_reports::chart::POINTS_MAX;
use metlog_reports::parameter::{Value, time_zone};
use metlog_reports::range::{Micros, Range};
use metlog_reports::report::Report;
use metlog_reports::statement::{Language, Prepared, Statement};

/// Returns the rule that is evaluated for a report. A built-in report's rule is never evaluated, and only serves as a
/// template for copies.
pub(super) fn rule_of(report: &Report) -> Option<Rule> {
    Rule::read(&report.name, &report.text).ok().flatten().filter(|_| !report.is_built_in)
}

/// Returns true if the report has a rule, even an invalid one.
pub(in crate::view) fn is_rule(report: &Report) -> bool {
    !report.is_built_in && Rule::read(&report.name, &report.text) != Ok(None)
}

/// Renders a link to the rule's runbook (instructions for responding), if all alerts of the rule share one. For a
/// report without a description, the rule's summary comes first.
pub(super) fn runbook(report: &Report) -> Html {
    let rule = Rule::read(&report.name, &report.text).ok().flatten();
    let details = rule.map(|it| it.details).unwrap_or_default();
    html! {
        @if let Some(summary) = details.summary().filter(|_| report.answers.is_empty()) {
            (visible(&Details::in_general(summary)))
        }
        (alert::runbook(details.runbook()))
    }
}

/// Returns true if a chart of the range can use the rule's bucket length without having too many points.
fn fits(rule: &Rule, range: &Range) -> bool {
    rule.bucket_seconds().is_none_or(|seconds| (range.end - range.start) / 1_000_000 / seconds <= POINTS_MAX as i64)
}

/// Returns a report's query with the bucket length that the alert uses, unless the range would then have too many
/// buckets.
pub(super) fn with_its_buckets(report: &Report, query: &Statement, range: &Range) -> Statement {
    let Some(rule) = rule_of(report).filter(|rule| report.description.is_none() && fits(rule, range)) else {
        return query.clone();
    };
    let bucket = rule.bucket_seconds().map(|seconds| ("bucket".to_owned(), Value::Seconds(seconds)));
    query.with(bucket.as_slice()).with(&[time_zone(Calendar::default())])
}

/// Returns the query for a chart of the values that a report's alert compares, and the rule to mark on that chart.
pub(super) fn charted(report: &Report, query: &Statement, range: &Range) -> Option<(Statement, Rule)> {
    // Skip a chart that is defined by settings (its `description`) instead of a query. Its alert runs a different query
    // from the one that is drawn.
    let rule = rule_of(report).filter(|rule| report.description.is_none() && fits(rule, range))?;
    let window = [("__range".to_owned(), Value::Seconds((rule.window / 1_000_000).max(1)))];
    let query = with_its_buckets(report, query, range).with(&window);
    // In PromQL the threshold can be part of the query: `a > 100` is charted as `a`, with a line at 100. Take the
    // threshold from the filled-in query and not from the saved rule, since the user might have changed the parameters.
    let split = (query.language == Language::Promql).then(|| rule.with_promql(&query.text).with_own_threshold());
    Some(split.flatten().map_or((query, rule), |rule| (rule.statement.clone(), rule)))
}

/// Renders the value, notes, current alerts and silences of the rule `name`. `description` is the text at the top of the
/// page. An alert that the URL names by its labels is shown even if it has ended.
pub(super) async fn status(request: RequestContext, name: String, description: String) -> Html {
    let mut silences = alert::read_silences(&request).await;
    silences.retain(|saved| saved.silence.rule == name);
    let rows = Vec::from_iter(row(&request, &name));
    let [(_, state, rule)] = &rows[..] else {
        return html! { p.note { "No state is shown: the rule has not run yet, or may read other loggers than yours." } };
    };
    let last = state.history.iter().find(|it| alert::is_named(&request, &it.labels) && it.at >= request.range.start);
    html! {
        section.card #alert-state {
            div.card-head {
                h2 { (alert::state_badge(state, true)) " Value: " (alert::value(state, rule.as_ref())) }
                (alert::silence_link(&request, &name, &Labels::new()))
            }
            @for remark in state.error.iter().chain(&state.gap).chain(&state.notes) { p.banner.warn { (visible(remark)) } }
            @if let Some(change) = last.filter(|change| change.phase == Phase::Resolved) { p {
                (badge(change.phase)) " " (visible(&change.summary)) " " (labels(&change.labels)) "at " (to_the_second(change.at))
            } }
            (alert::current(&request, &rows, Some(&description)))
        }
        (alert::silences(&request, &rows, &silences, None))
    }
}

/// Returns the state of a rule, if the user may see it.
pub(super) fn row(request: &RequestContext, name: &str) -> Option<alert::Row> {
    request.site.alerts.as_ref()?.snapshot_for(&request.rights).into_iter().find(|(rule, ..)| rule == name)
}

/// Reads the rows that a rule would compare at the time `at`, with the user's permissions.
pub(super) async fn rows(request: &RequestContext, rule: &Rule, at: Micros) -> Result<Vec<RecordBatch>, ViewError> {
    let run = |query: Prepared| async move {
        let mut found = request.run(&query).await?;
        // Add an empty batch, so that the caller can check the columns even if there are no rows.
        found.batches.push(RecordBatch::new_empty(found.schema));
        Ok(found.batches)
    };
    rule.rows(at, run).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::part::measure::pinned;

    #[test]
    fn the_range_in_a_chart_of_promql_is_the_window_of_its_rule() {
        let text = "title = 'E'\npromql = 'increase(errors_total[$__range]) > 100'\n[alert]\nwindow = '5m'";
        let report = Report::read("e", text).unwrap();
        let (query, rule) = charted(&report, &report.query, &pinned(0, 86_400_000_000)).unwrap();
        assert_eq!((query.text.as_str(), rule.threshold), ("increase(errors_total[300s])", 100.0));
    }
}
