//! Dashboards: panels side by side, which share a time range and all parameters of the same name.
//!
//! | module | purpose |
//! |---|---|
//! | `list`, `one` | the list of dashboards, and the page of one |
//! | `panels` | the grid of cards |
//! | `variables`, `filter` | the parameters and the search that apply to all panels |
//! | `edit`, `arrange` | the settings form, and editing on the dashboard's own page |
mod arrange;
mod edit;
mod filter;
mod list;
mod one;
mod panels;
mod variables;

use crate::view::route::Route;

const NEW: &str = "/dashboards/-/new";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/dashboards", list::show),
        Route::get("/dashboards/{name}", one::show),
        Route::post("/dashboards/{name}", one::show),
        Route::get(NEW, edit::open),
        Route::post(NEW, edit::submit),
        Route::get("/dashboards/{name}/edit", edit::open),
        Route::post("/dashboards/{name}/edit", edit::submit),
    ]
}
