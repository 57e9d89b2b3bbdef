//! The Services view: the `list` of all services, and the page of `one`.
//!
//! | module | purpose |
//! |---|---|
//! | `service` | the filters and links for a service's rows |
//! | `totals`, `access_log` | aggregate messages, spans, metrics and access logs |
//! | `summary` | turns totals into the numbers that `list` and `one` share |
//! | `activity`, `deploys` | what each version sent, and when versions changed |
//! | `health` | incidents, and the overview's tables |
//!
//! Most other modules are cards on the page of one service.
mod access_log;
mod activity;
mod alerts;
mod dependencies;
mod deploys;
mod environments;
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

use crate::part::scroll::ScrollTable;
use crate::request::RequestContext;
use crate::request::scope::Scope;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::{Html, html};
use service::Service;

const PATH: &str = "/services";
/// The path from which charts fetch the deploys to mark.
pub(super) const DEPLOYS: &str = "/services/deploys";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, show),
        Route::get(DEPLOYS, deploys::as_json),
        Route::get(metlog_incidents::PAGE, health::page::show),
    ]
}

/// Shows one service, or the list. The name is a query parameter because browsers rewrite path segments such as `..`.
async fn show(request: RequestContext) -> Page {
    match request.get("service").map(str::to_owned) {
        Some(name) => one::page(Service::new(&request, &name)),
        None => list::page(request),
    }
}

/// Returns the service that is the user's home page. Read access is granted by *logger*, the name under which a program
/// logs. A user who may read only one logger lands on the service of that name.
pub(super) fn home(request: &RequestContext) -> Option<&str> {
    let loggers = request.rights.loggers().filter(|loggers| loggers.len() == 1 && request.site.pool.is_some())?;
    loggers.first().map(String::as_str).filter(|name| !name.is_empty())
}

/// Builds the page of the user's home service, if there is one.
pub(super) fn home_page(request: &RequestContext) -> Option<Page> {
    let name = home(request)?;
    let mut request = request.clone();
    request.path = PATH.to_owned();
    request.parameters.retain(|(key, _)| key != "service");
    request.parameters.push(("service".to_owned(), name.to_owned()));
    request.scope = Scope::from_address(PATH, &request.parameters);
    Some(one::page(Service::new(&request, name)))
}

/// Renders a table around `rows`. The headings are `first`, then `numbers`, which are aligned like numbers, and then
/// `last`.
fn table(caption: &str, first: &[&str], numbers: &[&str], last: &[&str], rows: Html) -> Html {
    ScrollTable::new(caption, "data measures").texts(first).numbers(numbers).texts(last).show(rows)
}

impl Service {
    /// Renders the service's name as a link to the service's page.
    fn link(&self) -> Html {
        match self.name.as_str() {
            "" => html! { span.null { "(no name)" } },
            name => {
                html! { a href=(self.request.link(PATH, &[("service", name), ("environment", self.environment.as_deref().unwrap_or_default())])) { (visible(name)) } }
            }
        }
    }
}
