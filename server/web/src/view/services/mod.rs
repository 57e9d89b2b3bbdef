//! Services: a list of all of them, and everything about one.
//!
//! `service` says which rows belong to a service and links to them, `totals` aggregates those rows, and `summary` turns
//! totals into the numbers that `list` and `one` share. `activity` is what each version sent, and `access_log` the
//! requests in messages. `health` is the overview's judgement, and the other modules are parts of `one`.
mod access_log;
mod activity;
mod alerts;
mod dependencies;
mod deploys;
mod errors;
mod health;
mod list;
mod list_table;
mod losses;
mod mean;
mod offer;
mod one;
mod runtime;
mod service;
mod summary;
mod tables;
mod totals;
mod trends;
mod users;
mod versions;

pub(super) use health::Health;

use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::{Markup, html};
use service::Service;

const PATH: &str = "/services";
/// Where charts ask for the deploys to mark.
pub(super) const DEPLOYS: &str = "/services/deploys";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, show),
        Route::get(DEPLOYS, deploys::as_json),
        Route::get(metlog_incidents::PAGE, health::page::show),
    ]
}

/// The name is a parameter, since browsers rewrite path segments such as `..`.
async fn show(request: RequestContext) -> Page {
    match request.get("service").map(str::to_owned) {
        Some(name) => one::page(Service::new(&request, &name)),
        None => list::page(request),
    }
}

/// The service that the user lands on: their logger, if they may read only one.
pub(super) fn home(request: &RequestContext) -> Option<&str> {
    let loggers = request.rights.loggers().filter(|loggers| loggers.len() == 1 && request.site.pool.is_some())?;
    loggers.first().map(String::as_str).filter(|name| !name.is_empty())
}

/// The page of the service that the user lands on, if there is one.
pub(super) fn home_page(request: &RequestContext) -> Option<Page> {
    let name = home(request)?;
    let mut request = request.clone();
    request.path = PATH.to_owned();
    request.parameters.retain(|(key, _)| key != "service");
    request.parameters.push(("service".to_owned(), name.to_owned()));
    Some(one::page(Service::new(&request, name)))
}

/// A table. The headings of its `numbers` are aligned with them, between those of the `first` and `last` columns.
fn table(caption: &str, first: &[&str], numbers: &[&str], last: &[&str], rows: Markup) -> Markup {
    html! {
        div.scroll tabindex="0" role="group" aria-label=(caption) { table.data.measures {
            thead { tr {
                @for heading in first { th scope="col" { (heading) } }
                @for heading in numbers { th.n scope="col" { (heading) } }
                @for heading in last { th scope="col" { (heading) } }
            } }
            tbody { (rows) }
        } }
    }
}

impl Service {
    /// Its name, as a link to its page.
    fn link(&self) -> Markup {
        match self.name.as_str() {
            "" => html! { span.null { "(no name)" } },
            name => html! { a href=(self.request.link(PATH, &[("service", name)])) { (visible(name)) } },
        }
    }
}
