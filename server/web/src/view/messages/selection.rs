//! Lists the messages behind a report's chart, which are selected by an SQL condition instead of a filter.
use super::{PATH, rows};
use crate::part::search::Search;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::html;
use metlog_reports::parameter::{fill, of_range, time_zone};

pub(super) fn show(request: &RequestContext, condition: &str) -> Page {
    let mut page = request.page("Logs");
    page.script("messages.js");
    page.now(html! {
        div.chips { span.chip {
            code { "where " (visible(condition)) }
            a href=(request.link(PATH, &[])) title="Remove this condition" { "×" span.sr { " Remove this condition" } }
        } }
    });
    // The condition is arbitrary SQL from the URL. As in Explore, the query runs with the user's own permissions.
    let mut values = of_range(&request.range);
    values.push(time_zone(request.calendar()));
    let condition = fill(condition, &values).sql;
    let condition = format!("{} and ({condition})", request.range.condition("timestamp"));
    page.later("Rows", rows::matching(request.clone(), Search::new(request, PATH), condition));
    page
}
