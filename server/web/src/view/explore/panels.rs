//! The panels beside the editor, which list tables and functions.
use super::schema::{FUNCTIONS, listed, plain};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};

/// Renders the panel that lists the tables and their columns.
pub(super) fn tables(request: &RequestContext) -> Html {
    html! {
        section.card.schema #tables {
            div.card-head { h2 { "Tables" } }
            @for table in listed(request) {
                details {
                    summary { code { (table.name) } }
                    p.note { (plain(table.row)) " " a href=(request.link("/explore", &[("sql", &table.sample)])) { "Sample" } }
                    dl { @for (name, kind, meaning) in &table.columns {
                        dt { button type="button" data-insert=(name) title=(format!("Insert {name}")) { (name) } " " span.note { (kind) } }
                        dd { (meaning) }
                    } }
                }
            }
        }
    }
}

/// Renders the panel that lists the SQL functions.
pub(super) async fn functions(request: RequestContext) -> Result<Html, ViewError> {
    let rows = request.query(FUNCTIONS).await?;
    Ok(html! {
        p { input.find type="search" placeholder="Find a function" aria-label="Find a function"; }
        dl.functions { @for row in rows.rows() {
            @let [name, description, example] = ["name", "description", "example"].map(|column| row[column].text());
            div {
                dt { button type="button" data-insert=(format!("{name}(")) title=(example) { (visible(&name)) } }
                dd { (visible(&description)) }
            }
        } }
    })
}

/// Renders the panel that lists the PromQL functions. The editor also takes completions from this panel.
pub(super) fn promql_functions() -> Html {
    html! {
        section.card {
            div.card-head { h2 { "Functions" } }
            p { input.find type="search" placeholder="Find a function" aria-label="Find a function"; }
            dl.functions { @for (names, meaning) in metlog_promql::FUNCTIONS {
                div {
                    @for name in names.split(' ') { dt { button type="button" data-insert=(format!("{name}(")) { (name) } } }
                    dd { (meaning) }
                }
            } }
        }
    }
}
