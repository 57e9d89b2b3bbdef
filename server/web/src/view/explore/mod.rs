//! The Explore page, for ad hoc SQL and PromQL: an editor, a schema browser, and streamed results.
//!
//! `result` streams a result as HTML, `schema` lists the tables and functions, `panels` renders these lists, and
//! `export` writes files. Without scripts the editor is a text area, and submitting the form loads a page with the
//! result.
pub(super) mod export;
mod local_times;
mod panels;
mod result;
mod schema;

use crate::query::examples;
use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::{Html, html};
use metlog_reports::statement::{Language, Statement};

/// The PromQL query that the editor shows if the URL has none.
const PROMQL_EXAMPLE: &str = "count by (job) (up)";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/explore", show),
        Route::get("/explore/result", result::alone),
        Route::get("/explore/schema", schema::as_json),
        Route::get("/explore/completions", crate::part::search::complete::offer),
        Route::get("/explore/export", export::download),
    ]
}

/// Returns the query in the URL. The text is empty if the URL has no query.
fn statement(request: &RequestContext) -> Statement {
    let promql = Language::Promql.key();
    let is_promql = request.get(promql).is_some() || request.get("language") == Some(promql);
    let language = if is_promql { Language::Promql } else { Language::Sql };
    Statement { language, text: request.get(language.key()).unwrap_or_default().to_owned() }
}

async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Explore");
    page.script("explore.js");
    let statement = statement(&request);
    page.now(html! { nav.tabs aria-label="Language" {
        @for (language, value) in [(Language::Sql, ""), (Language::Promql, Language::Promql.key())] {
            a href=(request.link("/explore", &[("language", value)])) aria-current=[(language == statement.language).then_some("page")] { (language.title()) }
        }
    } });
    page.begin("explore");
    page.now(editor(&request, &statement));
    page.begin("side");
    if statement.language == Language::Sql {
        page.now(panels::tables(&request));
        page.later("Functions", panels::functions(request.clone()));
    } else {
        page.now(panels::promql_functions());
    }
    page.now(html! { section.card #history hidden { div.card-head { h2 { "History" } button type="button" data-clear { "Clear" } } ol {} } });
    page.end();
    match statement.text.is_empty() {
        false => page.stream("result", result::stream(request, statement)),
        true => page.now(html! { section #result { p.empty { "Run a query to see its rows here." } } }),
    }
    page.end();
    page
}

fn editor(request: &RequestContext, Statement { language, text }: &Statement) -> Html {
    let (example, hint) = match language {
        Language::Sql => (examples::CHART, ":from, :to and :bucket are the time range above."),
        Language::Promql => {
            (PROMQL_EXAMPLE, "It is evaluated across the time range above. Ctrl+Space lists metrics and labels.")
        }
    };
    let [start, end] = [request.range.start, request.range.end].map(|micros| micros / 1_000_000);
    html! {
        form.query method="get" action="/explore" data-start=(start) data-end=(end + 1) {
            (request.frame(&[]))
            textarea name=(language.key()) rows="9" spellcheck="false" autocapitalize="off" autocomplete="off" aria-label=(language.title()) { (if text.is_empty() { example } else { text }) }
            div.actions {
                button.primary type="submit" title="Run all, or the selection (Ctrl+Enter)" { "Run" }
                button type="button" data-cancel hidden { "Cancel" }
                span.note.elapsed role="status" {}
                span.note.hint { (hint) }
            }
        }
    }
}
