//! A dashboard's search box and pickers, which narrow all panels at once.
//!
//! After a search for `country:DE`, a panel with the filter `severity<=error` shows only the errors from that country.
//! This works for charts that were built with form controls and have a filter setting. Any other panel, such as one of
//! hand-written SQL, stays as it is and gets a "not filtered" badge.
use super::variables::Filled;
use crate::part::search::names;
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_read::{fields, labels};
use metlog_reports::chart::Description;
use metlog_reports::dashboard::Picked;
use metlog_reports::report::Report;

/// The URL parameter of the search. The reports' parameters are in the same URL, but their names cannot have a hyphen.
const NAME: &str = "panel-filter";
/// The URL parameter that says that words are also searched in fields. The form adds it. An address without it keeps
/// its meaning, and searches the text.
const WORDS: &str = "panel-words";

/// Renders the search box. Submitting it keeps all other URL parameters.
pub(super) fn form(request: &RequestContext) -> Html {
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

/// Adds the dashboard's search and pickers to a panel's query. Returns the text of a "not filtered" badge for each that
/// does not suit the panel.
pub(super) async fn apply(
    request: &RequestContext,
    picked: &[Picked],
    report: &Report,
    filled: &mut Filled,
) -> Result<Vec<String>, ViewError> {
    let mut badges = Vec::new();
    if let Some(typed) = request.get(NAME).filter(|typed| !typed.trim().is_empty()) {
        badges.extend(
            narrow(request, typed, Description::search_key, filled).await?.map(|why| format!("not filtered{why}")),
        );
    }
    for Picked { parameter, search } in picked {
        let why = match search {
            _ if report.parameters.iter().any(|own| own.name == parameter.name) => None,
            Some(search) => narrow(request, search, Description::picker_key, filled).await?,
            None => Some(String::new()),
        };
        badges.extend(why.map(|why| format!("not filtered by {}{why}", parameter.title)));
    }
    Ok(badges)
}

/// Adds a search to the key of a panel's chart that `key_of` names. If it does not suit the panel, returns the end of the
/// badge, which may say why.
async fn narrow(
    request: &RequestContext,
    typed: &str,
    key_of: fn(&Description) -> Option<&'static str>,
    filled: &mut Filled,
) -> Result<Option<String>, ViewError> {
    let Some((chart, key)) = filled.query.chart.as_ref().and_then(|chart| Some((chart, key_of(chart)?))) else {
        return Ok(Some(String::new()));
    };
    // Translate the typed text into a filter with full field names. This fails if the panel's rows lack a field.
    let written = match names::write_out_for(request, chart, typed).await {
        Ok(written) => written,
        Err(missing) => return Ok(Some(format!(": {}", missing.in_short()))),
    };
    let more = match chart.keys.parse_alone(&written) {
        // A search that suits the other panels may have words, which a report's rows cannot be searched for.
        Err(error) if chart.keys.report().is_some() => return Ok(Some(format!(": {}", error.message))),
        more => more.map_err(|error| ViewError::new(format!("filter: {error}")))?,
    };
    let more = fields::in_text_only(&more).filter(|_| request.get(WORDS).is_none()).unwrap_or(more);
    // Metrics have no message text, so a plain word such as `timeout` is matched against their names. The panel has
    // already chosen its metrics by name, so such a term would keep or drop whole metrics instead of narrowing them.
    if more.table() == Table::Metrics && more.parts().iter().flat_map(Filter::parts).any(|it| labels::is_of_names(&it))
    {
        return Ok(Some(": metrics have no text".to_owned()));
    }
    let Some(chart) = chart.narrowed(key, more) else {
        return Ok(Some(": this chart takes no such condition".to_owned()));
    };
    filled.query.statement = chart.outline();
    filled.query.chart = Some(chart);
    filled.differs_from_report = true;
    Ok(None)
}
