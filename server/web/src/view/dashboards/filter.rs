//! A dashboard's search box, which narrows all panels at once.
//!
//! After a search for `country:DE`, a panel with the filter `severity<=error` shows only the errors from that country.
//! This works for charts that were built with form controls and have a filter setting. Any other panel, such as one of
//! hand-written SQL, stays as it is and gets a "not filtered" badge.
use super::variables::Filled;
use crate::part::search::names;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::reports::fields::ReportQuery;
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_read::{fields, labels};

/// The URL parameter of the search. The reports' parameters are in the same URL, but their names cannot have a hyphen.
const NAME: &str = "panel-filter";
/// The URL parameter that says that words are also searched in fields. The form adds it. An address without it keeps
/// its meaning, and searches the text.
const WORDS: &str = "panel-words";

/// Renders the search box. Submitting it keeps all other URL parameters.
pub(super) fn form(request: &RequestContext) -> Markup {
    html! { form.search.panel-filter method="get" action=(request.path) role="search" {
        @for (key, value) in request.parameters.iter().filter(|(key, _)| key != NAME && key != WORDS) {
            input type="hidden" name=(key) value=(value);
        }
        input type="hidden" name=(WORDS) value="anywhere";
        // `search.js` reads this input to learn which table's fields to suggest. If the input were submitted, the
        // server would translate the form's searches for that one table. It is disabled because panels read different
        // tables, so `apply` translates the search for each.
        input type="hidden" name="typed" value=(Table::Messages.name()) disabled;
        input name=(NAME) type="search" value=[request.get(NAME)] data-search aria-label="Filter all panels"
            placeholder="Filter all panels, such as country:DE" autocomplete="off" spellcheck="false" maxlength="4096";
    } }
}

/// Adds the dashboard's search, if any, to a panel's query in `filled`. If the search does not suit the panel, leaves
/// the query as it is, and returns the text for the "not filtered" badge.
pub(super) async fn apply(request: &RequestContext, filled: &mut Filled) -> Result<Option<String>, ViewError> {
    let Some(typed) = request.get(NAME).filter(|typed| !typed.trim().is_empty()) else { return Ok(None) };
    let Some(chart) = filled.query.chart.as_ref().filter(|chart| chart.search_key().is_some()) else {
        return Ok(Some("not filtered".to_owned()));
    };
    // Translate the typed text into a filter with full field names. This fails if the panel's rows lack a field.
    let written = match names::write_out_for(request, chart, typed).await {
        Ok(written) => written,
        Err(missing) => return Ok(Some(format!("not filtered: {}", missing.in_short()))),
    };
    let more =
        Filter::parse(chart.keys.table(), &written).map_err(|error| ViewError::new(format!("filter: {error}")))?;
    let more = fields::in_text_only(&more).filter(|_| request.get(WORDS).is_none()).unwrap_or(more);
    // Metrics have no message text, so a plain word such as `timeout` is matched against their names. The panel has
    // already chosen its metrics by name, so such a term would keep or drop whole metrics instead of narrowing them.
    if more.table() == Table::Metrics && more.parts().iter().flat_map(Filter::parts).any(|it| labels::is_of_names(&it))
    {
        return Ok(Some("not filtered: metrics have no text".to_owned()));
    }
    let Some(chart) = chart.narrowed(more) else {
        return Ok(Some("not filtered: this chart takes no such condition".to_owned()));
    };
    filled.query = ReportQuery { statement: chart.outline(), chart: Some(chart) };
    filled.differs_from_report = true;
    Ok(None)
}
