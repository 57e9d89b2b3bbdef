//! Makes received text safe to display, by escaping characters that could control a terminal or disguise the text.

/// Escapes control characters (`\n`, `\u{1b}`) and invisible characters, such as the bidirectional override `\u{202e}`,
/// so that text is displayed in the order it is stored.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    push_escaped(text, &mut escaped);
    escaped
}

/// Appends what [`escape`] returns.
pub fn push_escaped(text: &str, to: &mut String) {
    // Without an early exit, the compiler checks many bytes at once.
    if text.bytes().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~')) {
        return to.push_str(text);
    }
    for c in text.chars() {
        if c.is_control() {
            to.extend(c.escape_default());
        } else if is_invisible(c) {
            to.extend(c.escape_unicode());
        } else {
            to.push(c);
        }
    }
}

/// Directional marks, line and paragraph separators, and zero-width characters other than joiners.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
        | '\u{feff}' | '\u{e0000}'..='\u{e007f}')
}
