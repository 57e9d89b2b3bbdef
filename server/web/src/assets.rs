//! Serves the scripts, styles and images that are embedded in the binary.
//!
//! All files are in one folder, whose name is a hash of all their contents. Any change gives every file a new URL, so
//! browsers can cache each file forever. The file names need no hash, so JavaScript modules can import each other by
//! plain name.
//!
//! A hash in each file's name would need an import map. That would have to be an inline script, which the content
//! security policy forbids.
use crate::site::Site;
use axum::Router;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use sha2::{Digest, Sha256};
use std::sync::LazyLock;
use tower_http::compression::CompressionLayer;

/// Lets browsers cache an asset for a year, the longest that they honour.
const CACHE: &str = "public, max-age=31536000, immutable";

/// The number of hex digits in the folder's name.
const HASH_DIGITS: usize = 16;

struct Asset {
    name: &'static str,
    content: &'static [u8],
}

macro_rules! assets {
    ($($name:literal),* $(,)?) => {
        static ASSETS: [Asset; [$($name),*].len()] = [$(Asset {
            name: $name,
            content: include_bytes!(concat!("../assets/", $name)),
        }),*];
    };
}

assets! {
    "page.css",
    "parts.css",
    "exceptions.css",
    "charts.css",
    "page.js",
    "time.js",
    "calendar.js",
    "incomplete.js",
    "number.js",
    "redraw.js",
    "menus.js",
    "search.js",
    "results.js",
    "chart.js",
    "live.js",
    "messages.js",
    "extract.js",
    "explore.js",
    "promql.js",
    "forms.js",
    "drafts.js",
    "draft.js",
    "import.js",
    "completion.js",
    "elements.js",
    "address.js",
    "refresh.js",
    "dashboard.js",
    "first.js",
    "traces.js",
    "icon.svg",
    "vendor/uplot.js",
    "vendor/uplot.css",
    "vendor/editor.js",
    "vendor/LICENSES.txt",
}

/// The folder that holds all assets.
static FOLDER: LazyLock<String> = LazyLock::new(|| {
    let mut hash = Sha256::new();
    for asset in &ASSETS {
        hash.update(asset.name.len().to_le_bytes());
        hash.update(asset.name);
        hash.update(asset.content.len().to_le_bytes());
        hash.update(asset.content);
    }
    let digits = hex::encode(hash.finalize());
    format!("/assets/{}", &digits[..HASH_DIGITS])
});

/// Returns the URL of an asset.
pub(crate) fn address(name: &str) -> String {
    debug_assert!(ASSETS.iter().any(|asset| asset.name == name), "{name} is an asset");
    format!("{}/{name}", *FOLDER)
}

pub(crate) fn router() -> Router<Site> {
    Router::new()
        .route("/assets/{hash}/{*name}", get(serve))
        .route("/favicon.ico", get(icon))
        .route_layer(CompressionLayer::new())
}

/// Serves `/favicon.ico`, which browsers request for a response that is not an HTML page.
async fn icon() -> Response {
    respond("icon.svg")
}

async fn serve(Path((_, name)): Path<(String, String)>) -> Response {
    // Ignore the hash, so that a page still open from the previous version gets the current file of that name.
    respond(&name)
}

fn respond(name: &str) -> Response {
    let Some(asset) = ASSETS.iter().find(|asset| asset.name == name) else {
        return (StatusCode::NOT_FOUND, "no such file").into_response();
    };
    ([(header::CONTENT_TYPE, media_type(name)), (header::CACHE_CONTROL, CACHE)], asset.content).into_response()
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("txt") => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    }
}
