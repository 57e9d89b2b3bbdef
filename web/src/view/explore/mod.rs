//! Ad hoc SQL: an editor, a schema browser, and streamed results.
//!
//! `result` streams a result as HTML, within the page or standalone for the script; `schema` lists tables and
//! functions; `export` writes files; `suggest` charts suitable results. Without scripts the editor is a text area, and
//! a query runs by loading the page.
mod export;
mod result;
mod schema;

use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::{Markup, html};

/// The default query if the URL has none.
const EXAMPLE: &str = "select time_bucket(:bucket, timestamp) as time, type, count(*) as messages
from messages
where timestamp >= :from and timestamp < :to
group by 1, 2
order by 1";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/explore", show),
        Route::get("/explore/result", result::alone),
        Route::get("/explore/schema", schema::as_json),
        Route::get("/explore/export", export::download),
    ]
}

async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Explore");
    page.script("explore.js");
    let sql = request.get("sql").map(str::to_owned);
    page.begin("explore");
    page.now(editor(&request, sql.as_deref().unwrap_or(EXAMPLE)));
    page.begin("side");
    page.now(schema::tables(&request));
    let asking = request.clone();
    page.later("Functions", async move { schema::functions(&asking).await });
    page.now(html! { section.card #history hidden { div.card-head { h2 { "History" } button type="button" data-clear { "Clear" } } ol {} } });
    page.end();
    match sql {
        Some(sql) => page.stream("result", result::stream(request, sql)),
        None => page.now(html! { section #result { p.empty { "Run a query to see its rows here." } } }),
    }
    page.end();
    page
}

fn editor(request: &RequestContext, sql: &str) -> Markup {
    html! {
        form.query method="get" action="/explore" {
            @for (key, value) in &request.parameters {
                @if matches!(key.as_str(), "from" | "to" | "zone") { input type="hidden" name=(key) value=(value); }
            }
            textarea name="sql" rows="9" spellcheck="false" autocapitalize="off" autocomplete="off" aria-label="SQL" { (sql) }
            div.actions {
                button.primary type="submit" title="Run all, or the selection (Ctrl+Enter)" { "Run" }
                button type="button" data-cancel hidden { "Cancel" }
                span.note.elapsed role="status" {}
                span.note.hint { ":from, :to and :bucket are the time range above." }
            }
        }
    }
}
