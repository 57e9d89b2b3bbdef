//! Renders received data as harmless text. Characters that control the display, such as a right-to-left override, are
//! shown as codes instead of taking effect. Cells and blocks also drop a terminal's colour codes.
use maud::{Html, html};
pub(crate) use metlog_model::colours::without_colours;
use std::borrow::Cow;

/// The number of characters that a cell shows before the link `show all`.
const CELL_CHARACTERS_MAX: usize = 240;

/// The most bytes of one value that a page shows. Downloads and the API return the full value.
const CELL_BYTES_MAX: usize = 64 * 1024;

/// How many lines at the start of a long text stay unfolded. Java and JavaScript name the exception and its location at
/// the start of a stack trace.
const HEAD_LINES: usize = 9;
/// How many lines at the end of a long text stay unfolded. Python names the exception and its location there.
const TAIL_LINES: usize = 13;

/// Returns true for characters that are invisible, or that reorder or join the surrounding text.
fn steers(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// Returns the visible replacement for a control character, such as `\n` or `U+202E`.
fn shown(c: char) -> String {
    match c {
        '\n' => "\\n".to_owned(),
        '\r' => "\\r".to_owned(),
        '\t' => "\\t".to_owned(),
        c => format!("U+{:04X}", u32::from(c)),
    }
}

/// Renders text with all display control characters made visible.
pub fn visible(text: &str) -> Html {
    let mut rest = text;
    html! {
        @while let Some((at, c)) = rest.char_indices().find(|(_, c)| steers(*c)) {
            (rest[..at])
            span.steers { (shown(c)) }
            ({ rest = &rest[at + c.len_utf8()..]; "" })
        }
        (rest)
    }
}

/// Like [`visible`], but keeps line breaks and expands tabs, for text such as SQL.
pub(crate) fn visible_lines(text: &str) -> Html {
    html! { @for line in text.lines() { (visible(&line.replace('\t', "    "))) "\n" } }
}

/// Makes display control characters visible without HTML elements, for attributes and titles.
pub(crate) fn visible_plain(text: &str) -> String {
    text.chars().fold(String::with_capacity(text.len()), |mut out, c| {
        if steers(c) {
            out.push_str(&shown(c))
        } else {
            out.push(c)
        }
        out
    })
}

/// Returns true for text of several lines, such as a stack trace.
pub(crate) fn has_lines(text: &str) -> bool {
    text.trim().contains('\n')
}

/// Returns true for an indented line, which in a stack trace names a call or shows source code.
fn is_frame(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

/// Returns the lines that best summarize a text: the first line, and the last exception of a stack trace. The last
/// exception is the root cause in Java, and the one finally raised in Python.
pub(crate) fn key_lines(text: &str) -> Vec<&str> {
    let lines: Vec<&str> = text.trim().lines().collect();
    let is_exception =
        |pair: &&[&str]| is_frame(pair[0]) && !is_frame(pair[1]) && pair[1].contains(char::is_alphabetic);
    let last = lines.windows(2).rfind(is_exception).map(|pair| pair[1]);
    lines.first().copied().into_iter().chain(last).collect()
}

/// Marks a line break in text that is shown on one line.
pub(crate) fn line_break() -> Html {
    html! { " " span class="break" {} }
}

/// Renders the start of each of the [`key_lines`], all on one line.
pub(crate) fn headline(text: &str) -> Html {
    html! { @for (at, line) in key_lines(&without_colours(text)).into_iter().enumerate() {
        @let end = line.char_indices().nth(CELL_CHARACTERS_MAX).map_or(line.len(), |(end, _)| end);
        @if at > 0 { (line_break()) }
        (visible(&line[..end])) @if end < line.len() { "…" }
    } }
}

/// Renders text with line breaks and indentation. The middle of a long text is folded, so that both ends stay in sight.
/// Beyond [`CELL_BYTES_MAX`], the middle is left out.
pub(crate) fn block(text: &str) -> Html {
    let text = without_colours(text);
    let text = text.trim_end_matches(['\r', '\n']);
    let is_cut = text.len() > CELL_BYTES_MAX;
    let kept = match is_cut {
        true => {
            let head = &text[..text.floor_char_boundary(CELL_BYTES_MAX / 2)];
            Cow::Owned(format!("{head}\n…\n{}", &text[text.ceil_char_boundary(text.len() - CELL_BYTES_MAX / 2)..]))
        }
        false => Cow::Borrowed(text),
    };
    let lines: Vec<&str> = kept.lines().collect();
    let shown = |lines: &[&str]| {
        html! { @if !lines.is_empty() { pre { @for (at, line) in lines.iter().enumerate() {
            @if at > 0 { "\n" }
            span.frame[is_frame(line)] { (visible(&line.replace('\t', "    "))) }
        } } } }
    };
    // Hiding a few lines would save no room.
    let hidden = lines.len().checked_sub(HEAD_LINES + TAIL_LINES).filter(|hidden| *hidden > 3);
    html! {
        div.lines-of-text {
            @if let Some(hidden) = hidden {
                (shown(&lines[..HEAD_LINES]))
                details { summary { (hidden) " more lines" } (shown(&lines[HEAD_LINES..][..hidden])) }
                (shown(&lines[HEAD_LINES + hidden..]))
            } @else { (shown(&lines)) }
            @if is_cut { p.note { "The first and last 32 KiB of " (metlog_reports::number::bytes(text.len() as u64)) "." } }
        }
    }
}

/// Renders text for a table cell. Long or multi-line text is shortened, and expands on a click.
pub fn cell(text: &str) -> Html {
    let text = &*without_colours(text);
    if has_lines(text) {
        return html! { details.long { summary { (headline(text)) " " span.more { "… show all" } } (block(text)) } };
    }
    let Some((cut, _)) = text.char_indices().nth(CELL_CHARACTERS_MAX) else { return visible(text) };
    let end = text.floor_char_boundary(CELL_BYTES_MAX);
    html! {
        details.long {
            summary { (visible(&text[..cut])) span.more { "… show all" } }
            (visible(&text[cut..end]))
            @if end < text.len() { " " span.note { "first 64 KiB of " (metlog_reports::number::bytes(text.len() as u64)) } }
        }
    }
}

/// Returns true if the fragment renders nothing.
pub(crate) fn is_blank(fragment: &Html) -> bool {
    // `Html` does not lend its text.
    fragment.clone().into_string().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_steers_is_seen() {
        assert_eq!(
            visible("a\u{202e}b\n<i>").into_string(),
            "a<span class=\"steers\">U+202E</span>b<span class=\"steers\">\\n</span>&lt;i&gt;"
        );
        assert_eq!(visible_plain("\u{1b}[31m\u{feff}x"), "U+001B[31mU+FEFFx");
        assert_eq!(visible("naïve 日本 🦀").into_string(), "naïve 日本 🦀");
    }

    #[test]
    fn colour_codes_are_dropped_and_other_sequences_shown() {
        let coloured = "\u{1b}[35m\u{1b}[1mGET\u{1b}[0m \u{1b}[38;2;1;2;3mm\u{1b}[m\u{1b}[K \u{1b}[38:5:9m500";
        assert_eq!(cell(coloured).into_string(), "GET m 500");
        assert_eq!(without_colours("a\u{1b}[2Jb\u{1b}[3"), "a\u{1b}[2Jb\u{1b}[3");
    }

    #[test]
    fn key_lines_name_the_exception() {
        for (text, expected) in [
            ("Traceback:\r\n  File \"a\"\r\n    f()\r\nKeyError: 1\r\nmore\r\n", &["Traceback:", "KeyError: 1"][..]),
            ("A: a\n\tat f\nCaused by: B\n\tat g\nCaused by: C\n\tat h\n\t... 3 more", &["A: a", "Caused by: C"]),
            ("TypeError: x\n    at f (a.js:1) {\n  code: 1\n}", &["TypeError: x"]),
            ("", &[]),
        ] {
            assert_eq!(key_lines(text), expected);
        }
    }

    #[test]
    fn both_ends_of_a_long_stack_trace_are_in_sight() {
        let shown = block(&format!("first\n{}<last>\n", "  ä frame\n".repeat(20_000))).into_string();
        let head = shown.split("<details").next().unwrap();
        let tail = shown.rsplit("</details>").next().unwrap();
        assert!(head.contains("first") && tail.contains("&lt;last&gt;") && tail.contains("32 KiB of"), "{head} {tail}");
        assert!(!shown.contains("\\n") && shown.matches("frame</span>").count() < 7_000);
    }

    #[test]
    fn long_text_opens_on_demand_and_is_bounded() {
        assert!(!cell("short").into_string().contains("details"));
        let long = cell(&"ä".repeat(100_000)).into_string();
        assert!(
            long.starts_with("<details") && long.contains("show all") && long.contains("195 KiB"),
            "{}",
            &long[long.len() - 200..]
        );
        assert!(long.len() < 70_000);
    }
}
