//! Makes received text safe to display, by escaping characters that could control a terminal or disguise the text.

/// Escapes control characters (`\n`, `\u{1b}`) and invisible characters, such as the bidirectional override `\u{202e}`,
/// so that text is displayed in the order it is stored.
pub fn escape(text: &str) -> String {
    text.chars().fold(String::with_capacity(text.len()), |mut text, c| {
        if c.is_control() {
            text.extend(c.escape_default());
        } else if is_invisible(c) {
            text.extend(c.escape_unicode());
        } else {
            text.push(c);
        }
        text
    })
}

/// Directional marks, line and paragraph separators, and zero-width characters other than joiners.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
        | '\u{feff}' | '\u{e0000}'..='\u{e007f}')
}
