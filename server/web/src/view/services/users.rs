//! The card of a service's unique users on each day, in the reader's time zone, counted as in the built-in report
//! `unique-users`.
mod read;

use super::service::Service;
use crate::part::block;
use crate::part::chart::{Chart, Links, Series, Shape};
use crate::part::measure::{Measure, Unit, link, pinned};
use crate::query::ViewError;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_model::time::DAY;
use metlog_read::filter::{Operator, term};
use metlog_reports::calendar::DAY_SECONDS;
use metlog_reports::user::USER_KEYS;
use std::collections::BTreeMap;

/// The fewest days shown, however short the time range.
const DAYS_MIN: i64 = 7;
/// The most days shown, however long the time range.
const DAYS_MAX: i64 = 400;
/// If the days shown are likely to have more messages than this, users are counted only after the reader submits the
/// card's form, so that the page stays quick.
const UNASKED_MESSAGES_MAX: f64 = 1e6;

/// Renders the card, or nothing if no message names a user. `in_range` is the number of the service's messages in the
/// time range.
pub(super) async fn card(service: Service, in_range: f64) -> Result<Html, ViewError> {
    let request = &service.request;
    let is_asked_for = request.parameters.iter().any(|(key, _)| key == "user");
    if !is_asked_for && in_range == 0.0 {
        return Ok(html! {});
    }
    let calendar = request.calendar();
    let midnight = |micros: i64| calendar.start(DAY_SECONDS, micros);
    let shifted = |day: i64, count: i64| calendar.shifted(DAY_SECONDS, day, count);
    let end = request.range.end.min(request.now);
    let last_week = shifted(midnight(end - 1), 1 - DAYS_MIN);
    let days = pinned(midnight(request.range.start.max(end - DAYS_MAX * DAY)).min(last_week), end);
    // Find the field that identifies a user. If the reader has not asked for the count, first estimate the number of
    // messages in `days` from the rate in the time range, and show only the form if there are too many.
    let field = match request.get("user") {
        Some(field) => field,
        None if is_asked_for => read::user_field(&service, &days).await?.unwrap_or(USER_KEYS[0]),
        None => {
            let Some(field) = read::user_field(&service, &request.range).await? else { return Ok(html! {}) };
            let expected = in_range * (end - days.start) as f64 / (end - request.range.start).max(1) as f64;
            if expected > UNASKED_MESSAGES_MAX {
                return Ok(html! { p.note { "Counting reads at least a week of messages." } (form(&service, field)) });
            }
            field
        }
    };
    let found = read::by_day(&service, &days, field).await?;
    let counts = BTreeMap::from_iter(found.into_iter().map(|it| (it.day, [it.users, it.messages])));
    let Some(first) = counts.keys().next().copied() else {
        let advice = "Users are counted by a field of the messages. Name yours below.";
        return Ok(html! { (block::empty("No messages with a user ID.", advice)) (form(&service, field)) });
    };
    let times = calendar.starts(DAY_SECONDS, first.min(last_week)..end);
    let of_day = |day: i64| counts.get(&day).copied().unwrap_or_default();
    let series =
        vec![Series { name: "users".to_owned(), values: times.iter().map(|day| Some(of_day(*day)[0])).collect() }];
    let range = times.first().map(|first| (*first, shifted(midnight(end - 1), 1)));
    let with_user = service.search(Table::Messages, &term(&format!("fields.{field}"), Operator::Matches, "."));
    let behind =
        Links { bucket: DAY, all: link(request, &days, "/messages", &[("filter", &with_user)]), series: Vec::new() };

    // The report knows no environments.
    let in_fields = format!("fields.{field}");
    let (path, counted) = match service.environment {
        None => ("/reports/unique-users", vec![("service", service.name.as_str()), ("field", field)]),
        Some(_) => (
            "/messages/chart",
            vec![("filter", with_user.as_str()), ("measure", "distinct"), ("field", &in_fields), ("show", "number")],
        ),
    };

    let rows = html! { @for (&day, &[users, messages]) in counts.iter().rev() {
        @let ranges = [pinned(day, end.min(shifted(day, 1))), pinned(shifted(day, -1), day)];
        @let is_whole = shifted(day, 1) <= end;
        @let previous = (is_whole && day > days.start).then(|| of_day(shifted(day, -1)));
        @let links = ranges.each_ref().map(|range| link(request, range, path, &counted));
        @let rows = ranges.each_ref().map(|range| link(request, range, "/messages", &[("filter", &with_user)]));
        tr {
            th.t scope="row" { (calendar.date(day)) @if !is_whole { span.note { " so far" } } }
            (Measure { unit: Unit::Count, values: [Some(users), previous.map(|[users, _]| users)], links }.cell())
            (Measure { unit: Unit::Count, values: [Some(messages), previous.map(|[_, messages]| messages)], links: rows }.cell())
        }
    } };
    Ok(html! {
        div.grid {
            div { (Chart { caption: "Unique users per day".to_owned(), shape: Shape::Stack, times, series, range, ..Chart::default() }.show_linked(&behind)) }
            div {
                (super::table("Users by day", &[&format!("day ({})", calendar.name())], &["users", "their messages"], &[], rows))
                p.note { "Distinct values of the field " code { (visible(field)) } ". Changes are from the day before." }
                (form(&service, field))
            }
        }
    })
}

fn form(service: &Service, field: &str) -> Html {
    html! {
        form.inline method="get" action={ (super::PATH) "#unique-users-per-day" } {
            (service.request.hidden(|key| key != "user"))
            label { "User ID field" input name="user" value=(field) autocomplete="off" spellcheck="false"; }
            button type="submit" { "Count" }
        }
    }
}
