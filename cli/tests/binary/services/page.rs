//! Reads cards, rows and links from the web UI's HTML.
use regex::Regex;

/// The HTML of the card with this id.
#[track_caller]
pub(super) fn card<'p>(page: &'p str, id: &str) -> &'p str {
    let (_, rest) = page.split_once(&format!("class=\"card\" id=\"{id}\"")).unwrap_or_else(|| panic!("{id}: {page}"));
    rest.split_once("</section>").unwrap().0
}

fn unescaped(text: &str) -> String {
    text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&")
}

/// The text of some HTML, with `|` after each cell or line of a tile.
fn text(html: &str) -> String {
    let cells = Regex::new(r#"</t[dh]>|</?strong>|</span><span class="note">"#).unwrap().replace_all(html, "|");
    let text = Regex::new("<[^>]*>").unwrap().replace_all(&cells, "");
    unescaped(&text.replace(" |", "|")).trim_end_matches('|').to_owned()
}

/// The text of each row of a table's body, or of each tile.
pub(super) fn rows(card: &str) -> Vec<String> {
    let body = card.rsplit("<tbody>").next().unwrap();
    let row = Regex::new(r#"<tr>.*?</tr>|<div class="measure">.*?</div>"#).unwrap();
    row.find_iter(body).map(|row| text(row.as_str())).collect()
}

/// The target of the first link with this text.
#[track_caller]
pub(super) fn link(html: &str, wanted: &str) -> String {
    let link = Regex::new(r#"<a [^>]*?href="([^"]*)"[^>]*>(.*?)</a>"#).unwrap();
    let found = link.captures_iter(html).find(|link| text(&link[2]) == wanted);
    unescaped(&found.unwrap_or_else(|| panic!("no link `{wanted}` in {html}"))[1])
}
