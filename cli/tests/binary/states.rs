//! Tests what the web UI's pages show without rows: each part (card) displays its own empty or error state, and the
//! page stays complete.
use crate::permissions::VIEWS;
use crate::running::Running;

/// Returns the GET addresses in `VIEWS`, except for exports and for what only scripts read.
fn pages() -> impl Iterator<Item = String> {
    let others = ["/export", "/explore/result", "/explore/schema", "/messages/extract", "/live/"];
    let addresses = VIEWS
        .iter()
        .filter(|(of, ..)| of.starts_with("GET "))
        .map(|(.., request)| request.replace("{row}", "at=1&id=0"));
    addresses.filter(move |address| !others.iter().any(|other| address.contains(other)))
}

/// The parts of a page, each from its heading to the next.
fn parts(page: &str) -> impl Iterator<Item = &str> {
    page.split("<section class=\"card").skip(1)
}

/// How many parts of a page say that they have nothing to show, on an empty installation.
fn empty_notices(address: &str) -> usize {
    match address.split('?').next().unwrap() {
        "/reports" | "/live" | "/services/deploys" | "/explore/completions" => 0,
        "/messages/row" | "/messages/row/fields" | "/traces/upload" | "/traces/upload/0" | "/traces/diff" => 0,
        "/services" if address.contains("service=") => 2,
        "/overview/rejected" | "/overview/volume" | "/messages" | "/messages/patterns" | "/series" => 2,
        "/overview/pipeline" => 3,
        "/" | "/overview" | "/series/cardinality" | "/traces/services" | "/mesh" => 4,
        "/mesh/pair" => 7,
        _ => 1,
    }
}

/// How many parts of a page are loaded with SQL, and so report a failure on a server without SQL.
fn parts_needing_sql(address: &str) -> usize {
    match address.split('?').next().unwrap() {
        "/services" | "/incidents" | "/exceptions" | "/explore" | "/traces/map" | "/traces/live" => 1,
        "/messages/chart" | "/messages/compare" | "/traces/chart" | "/traces/compare" | "/series/chart" => 1,
        "/overview/volume" | "/messages/row" | "/series" => 2,
        "/messages" | "/messages/patterns" | "/traces" => 3,
        "/series/cardinality" | "/traces/services" | "/mesh" => 4,
        "/mesh/pair" => 7,
        _ => 0,
    }
}

/// Guarantees: on an empty installation nothing fails, and no part is left at "Loading".
#[test]
fn every_view_of_an_empty_installation_says_that_there_is_nothing() {
    let running = Running::up("");
    for address in pages() {
        let (status, page) = running.get(&address);
        assert!(status == 200 || (status == 404 && address.contains("/traces/")), "{address}: {status}");
        let is_whole = page.ends_with("</main></body></html>") || !page.starts_with("<!doctype");
        assert!(is_whole, "{address} is cut off: {page}");
        // Only what does not exist cannot be viewed: a message, an upload, or the traces to compare.
        if !["/messages/row", "/traces/upload/", "/traces/diff"].iter().any(|path| address.starts_with(path)) {
            assert!(!page.contains("class=\"fault\""), "{address}: {page}");
        }
        for part in parts(&page) {
            let after = part.split("Loading…</p>").nth(1);
            assert!(after.is_none_or(|after| !after.trim_start().starts_with("</section>")), "{address}: {part}");
        }
        assert_eq!(page.matches("class=\"empty\"").count(), empty_notices(&address), "{address}: {page}");
    }
}

/// Guarantees: each failing part shows one error in its own place, and the rest of the page renders.
#[test]
fn every_view_without_sql_says_so_in_each_part() {
    let running = Running::start(tempfile::tempdir().unwrap(), "", &["listen"]);
    for address in pages() {
        let (status, page) = running.get(&address);
        assert!(status < 500, "{address}: {status}");
        let is_whole = page.ends_with("</main></body></html>") || !page.starts_with("<!doctype");
        assert!(is_whole, "{address} is cut off: {page}");
        let mut failed = 0;
        for part in parts(&page).filter(|part| part.contains("Loading…")) {
            let is_said =
                part.contains("SQL is not available") || part.contains("class=\"empty\"") || part.contains("<form");
            assert!(is_said, "{address}: {part}");
            failed += usize::from(part.contains("class=\"fault\""));
        }
        assert_eq!(failed, parts_needing_sql(&address), "{address}: {page}");
    }
}
