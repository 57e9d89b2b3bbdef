//! A dashboard's search box, which filters the panels at once. The search applies only to charts that are defined
//! without SQL.
use super::variables::Filled;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::reports::fields::ReportQuery;
use maud::{Markup, html};
use metlog_model::table::Table;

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
        button type="submit" { "Filter" }
    } }
}

/// Adds the dashboard's search, if any, to a panel's query. Returns false if the search cannot apply to that query.
pub(super) fn apply(request: &RequestContext, filled: &mut Filled) -> Result<bool, ViewError> {
    let Some(typed) = request.get(NAME).filter(|typed| !typed.trim().is_empty()) else { return Ok(true) };
    let Some(chart) = &filled.query.chart else { return Ok(false) };
    let Some(chart) = chart.narrowed(typed)? else { return Ok(false) };
    filled.query = ReportQuery { statement: chart.outline(), chart: Some(chart) };
    filled.differs_from_report = true;
    Ok(true)
}
