//! The one search box of a dashboard, which narrows all of its panels.
use super::variables::Filled;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::reports::fields::ReportQuery;
use maud::{Markup, html};
use metlog_model::table::Table;

/// The URL parameter. No report's parameter can have such a name.
const NAME: &str = "panel-filter";

pub(super) fn form(request: &RequestContext) -> Markup {
    html! { form.search.panel-filter method="get" action=(request.path) role="search" {
        @for (key, value) in request.parameters.iter().filter(|(key, _)| key != NAME) {
            input type="hidden" name=(key) value=(value);
        }
        // This is only for completion, since each panel writes out the search for its own table.
        input type="hidden" name="typed" value=(Table::Messages.name()) disabled;
        input name=(NAME) type="search" value=[request.get(NAME)] data-search aria-label="Filter all panels"
            placeholder="Filter all panels, such as country:DE" autocomplete="off" spellcheck="false" maxlength="4096";
        button type="submit" { "Filter" }
    } }
}

/// Narrows a panel's query by the search, if there is one. Returns false if the search cannot apply to it.
pub(super) fn apply(request: &RequestContext, filled: &mut Filled) -> Result<bool, ViewError> {
    let Some(typed) = request.get(NAME).filter(|typed| !typed.trim().is_empty()) else { return Ok(true) };
    let Some(chart) = &filled.query.chart else { return Ok(false) };
    let Some(chart) = chart.narrowed(typed)? else { return Ok(false) };
    filled.query = ReportQuery { statement: chart.outline(), chart: Some(chart) };
    filled.differs_from_report = true;
    Ok(true)
}
