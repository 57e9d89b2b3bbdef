//! Dashboards: reports side by side, which share a time range and all parameters of the same name.
//!
//! `reports::dashboard` is a dashboard's TOML. `list` shows all of them and `one` a single one, whose `panels` get
//! their parameters from its `variables`. `edit` is the form of its settings, and `arrange` edits it in place.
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
        Route::get(NEW, edit::open),
        Route::post(NEW, edit::submit),
        Route::get("/dashboards/{name}/edit", edit::open),
        Route::post("/dashboards/{name}/edit", edit::submit),
    ]
}
