//! Turns a part of a message's text that a user has selected, or a mask in a pattern, into a field of the search.
use super::columns;
use super::live::SINCE;
use crate::part::messages::{self, PATH};
use crate::part::search::{KEPT, LIVE, Search};
use crate::query::ViewError;
use crate::request::RequestContext;
use axum::Json;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::as_typed;
use metlog_read::extract::{EXTRACT, Extraction};
use metlog_read::filter::{Filter, Operator, term};
use regex::Regex;
use std::ops::Range;
use std::sync::LazyLock;

pub(super) const ADDRESS: &str = "/messages/extract";

/// Matches a number with a unit, of which the number is selected. A duration or a size gets its unit back.
static MEASUREMENT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^(-?[0-9]+(?:,[0-9]{3})*(?:\.[0-9]+)?) ?[\p{L}%]{1,12}$").expect("a constant pattern is valid")
});

/// Renders the form that a script shows beside a selection.
pub(super) fn form(request: &RequestContext, search: &Search) -> Html {
    html! { form.extract action=(ADDRESS) hidden {
        (request.frame(&[&KEPT[..], &["filter", as_typed::KEY]].concat()))
        @if search.path == LIVE { (request.hidden(|name| name == SINCE)) }
        label { "Make " code {} " a field named" input name="name" required autocomplete="off" autocapitalize="off" spellcheck="false"; }
        button.primary type="submit" { "Add" }
        p.note role="alert" {}
    } }
}

/// Serves the URL of the list that has the field `name` in its search and its columns.
///
/// The selection is given as the texts `before`, `part` and `after`, or as a `pattern` and the index of a `mask` in it.
pub(super) async fn address(request: RequestContext) -> Result<Json<String>, ViewError> {
    let text = |name: &str| request.get(name).unwrap_or_default();
    let (line, part) = match request.get("pattern") {
        Some(pattern) => example(&request, pattern, text("mask").parse().unwrap_or_default()).await?,
        None => {
            let start = text("before").len() + text("part").len() - text("part").trim_start().len();
            (["before", "part", "after"].map(text).concat(), start..start + text("part").trim().len())
        }
    };
    let length = MEASUREMENT.captures(&line[part.clone()]).map_or(part.len(), |number| number[1].len());
    let part = part.start..part.start + length;
    let extraction = Extraction::from_example(text("name").trim(), &line, part).map_err(ViewError::new)?;
    let search = Search::new(&request, PATH);
    let parse = |filter: &str| Filter::parse(Table::Messages, filter).map_err(|error| ViewError::new(error.message));
    // Parsing the whole again checks the limits of a filter.
    let filter =
        parse(&search.filter.clone().and(parse(&term(EXTRACT, Operator::Equal, &extraction.template))?).to_string())?
            .to_string();
    let column = format!("fields.{}", extraction.name);
    let columns = columns::with(messages::columns(&request), &column).join(",");
    let path = if request.get(SINCE).is_some() { LIVE } else { PATH };
    Ok(Json(search.link(&request, path, &[("filter", &filter), ("columns", &columns), (SINCE, text(SINCE))])))
}

/// Returns the newest payload that has the pattern, and the place of one of its masks.
async fn example(request: &RequestContext, pattern: &str, mask: usize) -> Result<(String, Range<usize>), ViewError> {
    let unfit = || ViewError::new("select this part in a line of the list instead");
    let own = Filter::equal(Table::Messages, "pattern", pattern).map_err(|_| unfit())?;
    let condition = format!("{} and {}", Search::new(request, PATH).condition(request), own.to_sql());
    let line = messages::lookup::newest_payload(request, &condition).await?.ok_or_else(unfit)?;
    let fixed = Vec::from_iter(pattern.split("<*>").map(|text| regex::escape(text).replace(' ', r"\s+")));
    let whole = Regex::new(&format!(r"(?s)^\s*{}\s*$", fixed.join("(.+?)"))).map_err(|_| unfit())?;
    let masked = whole.captures(&line).and_then(|masks| masks.get(mask.saturating_add(1))).ok_or_else(unfit)?;
    let part = masked.range();
    Ok((line, part))
}
