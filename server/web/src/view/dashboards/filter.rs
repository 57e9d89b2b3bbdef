//! A dashboard's search box, which filters the panels at once. The search applies only to charts that are defined
//! without SQL.
use super::variables::Filled;
use crate::part::search::names;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::reports::fields::ReportQuery;
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_read::labels;

/// The URL parameter of the search. A report's parameter cannot have such a name.
const NAME: &str = "panel-filter";

pub(super) fn form(request: &RequestContext) -> Markup {
    html! { form.search.panel-filter method="get" action=(request.path) role="search" {
        @for (key, value) in request.parameters.iter().filter(|(key, _)| key != NAME) {
            input type="hidden" name=(key) value=(value);
        }
        // This disabled input only selects the completions. Each panel translates the search for the panel's own table.
        input type="hidden" name="typed" value=(Table::Messages.name()) disabled;
        input name=(NAME) type="search" value=[request.get(NAME)] data-search aria-label="Filter all panels"
            placeholder="Filter all panels, such as country:DE" autocomplete="off" spellcheck="false" maxlength="4096";
    } }
}

/// Adds the dashboard's search, if any, to a panel's query. If the search cannot apply, leaves the query as it is, and
/// returns the words that say so.
pub(super) async fn apply(request: &RequestContext, filled: &mut Filled) -> Result<Option<String>, ViewError> {
    let Some(typed) = request.get(NAME).filter(|typed| !typed.trim().is_empty()) else { return Ok(None) };
    let Some(chart) = filled.query.chart.as_ref().filter(|chart| chart.search_key().is_some()) else {
        return Ok(Some("not filtered".to_owned()));
    };
    let written = match names::write_out_for(request, chart, typed).await {
        Ok(written) => written,
        Err(missing) => return Ok(Some(format!("not filtered: {}", missing.in_short()))),
    };
    let more =
        Filter::parse(chart.keys.table(), &written).map_err(|error| ViewError::new(format!("filter: {error}")))?;
    // Words would be searched in the names of the metrics, which the panel has already chosen.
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
