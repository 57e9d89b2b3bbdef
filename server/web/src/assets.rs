//! Serves the scripts, styles and images that are embedded in the binary. Each file is compressed when it is first
//! needed, and the result is kept.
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
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use std::io::Write;
use std::sync::{LazyLock, OnceLock};

/// Lets browsers cache an asset for a year, the longest that they honour.
const CACHE: &str = "public, max-age=31536000, immutable";

/// The number of hex digits in the folder's name.
const HASH_DIGITS: usize = 16;

struct Asset {
    name: &'static str,
    plain: &'static [u8],
    /// `plain`, compressed with gzip.
    packed: OnceLock<Bytes>,
}

macro_rules! assets {
    ($($name:literal),* $(,)?) => {
        static ASSETS: [Asset; [$($name),*].len()] = [$(Asset {
            name: $name,
            plain: include_bytes!(concat!("../assets/", $name)),
            packed: OnceLock::new(),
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
    "chart.js",
    "live.js",
    "messages.js",
    "extract.js",
    "explore.js",
    "promql.js",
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
        hash.update(asset.plain.len().to_le_bytes());
        hash.update(asset.plain);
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
    Router::new().route("/assets/{hash}/{*name}", get(serve)).route("/favicon.ico", get(icon))
}

/// Serves `/favicon.ico`, which browsers request for a response that is not an HTML page.
async fn icon(headers: HeaderMap) -> Response {
    respond("icon.svg", &headers)
}

async fn serve(Path((_, name)): Path<(String, String)>, headers: HeaderMap) -> Response {
    // Ignore the hash, so that a page still open from the previous version gets the current file of that name.
    respond(&name, &headers)
}

fn respond(name: &str, headers: &HeaderMap) -> Response {
    let Some(asset) = ASSETS.iter().find(|asset| asset.name == name) else {
        return (StatusCode::NOT_FOUND, "no such file").into_response();
    };
    let fixed =
        [(header::CONTENT_TYPE, media_type(name)), (header::CACHE_CONTROL, CACHE), (header::VARY, "accept-encoding")];
    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_packed =
        accepted.split(',').any(|coding| coding.split(';').next().is_some_and(|name| name.trim() == "gzip"));
    if is_packed && let Some(packed) = asset.packed() {
        return (fixed, [(header::CONTENT_ENCODING, "gzip")], packed).into_response();
    }
    (fixed, Bytes::from_static(asset.plain)).into_response()
}

impl Asset {
    fn packed(&self) -> Option<Bytes> {
        if let Some(packed) = self.packed.get() {
            return Some(packed.clone());
        }
        let mut packer = GzEncoder::new(Vec::new(), Compression::best());
        let packed = packer.write_all(self.plain).and_then(|()| packer.finish()).ok()?;
        Some(self.packed.get_or_init(|| Bytes::from(packed)).clone())
    }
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
