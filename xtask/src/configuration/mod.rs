//! Writes the manual's reference of the configuration from the documented file, which a test of the daemon keeps complete.
mod parse;

use crate::TaskResult;
use crate::paths::{read, root};
use parse::{Group, Table};

const SOURCE: &str = "docker/metlog.toml";
const PAGE: &str = "docs/reference/configuration.md";
const INTRODUCTION: &str = r#"# Configuration

<!-- Generated from docker/metlog.toml by `cargo xtask reference configuration`. -->

metlog needs no configuration. To change something, write only those keys into a TOML file:

```toml
[warehouse.retention]
messages = "30d"
```

```sh
metlog check --config metlog.toml     # names every mistake
metlog up --config metlog.toml
```

Durations are written `"100ms"`, `"10s"`, `"1h30m"`, `"1d"` or `"1y"`, and sizes `"64MiB"`, `"1GB"` or as a number of bytes. In any string,
`${env:NAME}` and `${file:/path}` are [replaced](security.md#secrets); write `$${env:NAME}` for the text itself. A table in double brackets may be repeated.
Every key below has its default, "none" if it is unset, or "required" if its table needs it. Examples are marked as such.
[`metlog.toml`](../../docker/metlog.toml) has this page as a file to start from.
"#;
/// The stated default of a key that is commented out with its default value, since setting it changes something else.
const AS_SHOWN: &str = "as shown";
const TOP_LEVEL: &str = "Top level";

/// Rewrites the page.
pub(crate) fn write() -> TaskResult {
    std::fs::write(root().join(PAGE), page(&read(SOURCE)?)?).map_err(|error| format!("{PAGE}: {error}"))
}

fn page(source: &str) -> Result<String, String> {
    let tables = parse::tables(source).map_err(|why| format!("{SOURCE}: {why}"))?;
    let index: String = tables.iter().map(index_row).collect();
    let sections: String = tables.iter().map(section).collect::<Result<_, _>>()?;
    Ok(format!("{INTRODUCTION}\n## Index\n\n| table | about |\n|---|---|\n{index}{sections}"))
}

fn title(table: &Table) -> String {
    table.header.map_or_else(|| TOP_LEVEL.to_owned(), |header| format!("`{header}`"))
}

fn index_row(table: &Table) -> String {
    let mut anchor = title(table).to_lowercase().replace(' ', "-");
    anchor.retain(|character| character.is_ascii_alphanumeric() || "-_".contains(character));
    let comment = table.comment.join(" ");
    let about = if comment.is_empty() {
        let keys = table.groups.iter().flat_map(|group| &group.keys);
        keys.map(|key| format!("`{}`", key.name)).collect::<Vec<_>>().join(", ")
    } else {
        markdown(comment.split(". ").next().unwrap_or_default().trim_end_matches('.'))
    };
    row(&[format!("[{}](#{anchor})", title(table)), about])
}

fn section(table: &Table) -> Result<String, String> {
    let mut parts = vec![format!("\n## {}\n", title(table))];
    if !table.comment.is_empty() {
        parts.push(description(&table.comment));
    }
    if table.groups.iter().any(|group| !group.comment.is_empty()) {
        let rows: Result<String, String> = table.groups.iter().map(group_row).collect();
        let rows = rows.map_err(|why| format!("{SOURCE}: {}: {why}", title(table)))?;
        parts.push(format!("| key | default | meaning |\n|---|---|---|\n{rows}"));
    } else if !table.groups.is_empty() {
        parts.push(format!("For example:\n\n```toml\n{}\n```\n", table.lines.join("\n")));
    }
    Ok(parts.join("\n"))
}

/// Lines that are indented by two spaces begin the items of a list: a term, a gap, and its meaning.
fn description(comment: &[&str]) -> String {
    let mut blocks: Vec<(Option<&str>, String)> = Vec::new();
    for line in comment {
        let item = line.strip_prefix("  ").filter(|item| !item.starts_with(' ')).and_then(|item| item.split_once("  "));
        match (item, blocks.last_mut()) {
            (Some((term, meaning)), _) => blocks.push((Some(term), meaning.trim().to_owned())),
            (None, Some((term, text))) if term.is_none() || line.starts_with(' ') => {
                text.push(' ');
                text.push_str(line.trim());
            }
            (None, _) => blocks.push((None, (*line).to_owned())),
        }
    }
    let paragraphs = blocks.chunk_by(|(first, _), (second, _)| first.is_some() == second.is_some());
    let line = |(term, text): &(Option<&str>, String)| match term {
        Some(term) => format!("- `{}`: {}\n", term.replace(", ", "`, `"), markdown(text)),
        None => format!("{}\n", markdown(text)),
    };
    paragraphs.map(|paragraph| paragraph.iter().map(line).collect()).collect::<Vec<String>>().join("\n")
}

fn group_row(group: &Group) -> Result<String, String> {
    let (comment, stated) = split_default(&group.comment.join(" "));
    let mut names = Vec::new();
    let mut defaults = Vec::new();
    let mut meaning = vec![markdown(&comment)];
    for key in &group.keys {
        names.push(format!("`{}`", key.name));
        if key.is_default || stated.as_deref() == Some(AS_SHOWN) {
            defaults.push(format!("`{}`", key.value));
            continue;
        }
        let missing = || format!("the comment above `{}` needs \"Default: …\" or \"Required.\"", key.name);
        defaults.push(markdown(stated.as_deref().ok_or_else(missing)?));
        meaning.push(format!("Example: `{} = {}`", key.name, key.value));
    }
    defaults.dedup_by(|first, second| first == second && !first.starts_with('`'));
    meaning.retain(|line| !line.is_empty());
    Ok(row(&[names, defaults, meaning].map(|lines| lines.join("<br>"))))
}

/// Takes the sentence "Default: …" or "Required." out of a comment, and returns the rest and what that sentence says.
fn split_default(comment: &str) -> (String, Option<String>) {
    if let Some((before, after)) = comment.split_once("Default: ") {
        let (default, rest) = after.split_once(". ").unwrap_or((after.trim_end_matches('.'), ""));
        return (format!("{before}{rest}").trim_end().to_owned(), Some(default.to_owned()));
    }
    match comment.strip_suffix("Required.") {
        Some(rest) => (rest.trim_end().to_owned(), Some("required".to_owned())),
        None => (comment.to_owned(), None),
    }
}

fn row(cells: &[String]) -> String {
    let cells: Vec<_> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// Outside backticks, a comment is plain text, in which the paths of the manual's pages become links.
fn markdown(comment: &str) -> String {
    let convert = |(at, part): (usize, &str)| {
        if at % 2 == 1 { part.to_owned() } else { part.split(' ').map(word).collect::<Vec<_>>().join(" ") }
    };
    comment.split('`').enumerate().map(convert).collect::<Vec<_>>().join("`")
}

fn word(word: &str) -> String {
    if let Some((page, rest)) = word.strip_prefix("docs/reference/").and_then(|path| path.split_once(".md")) {
        return format!("[{page}]({page}.md){rest}");
    }
    ['\\', '*', '<', '$'].iter().fold(word.to_owned(), |word, special| word.replace(*special, &format!("\\{special}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_shows(source: &str, expected: &str) {
        let page = page(&format!("# About the file.\n\n{source}")).unwrap();
        assert!(page.contains(expected), "{page}");
    }

    #[test]
    fn the_page_is_up_to_date() {
        let is_current = page(&read(SOURCE).unwrap()).unwrap() == read(PAGE).unwrap();
        assert!(is_current, "{PAGE} is out of date: run `cargo xtask reference configuration`");
    }

    #[test]
    fn an_example_never_looks_like_a_default() {
        let source = "[a]\n# Two\n# lines. Default: none. More.\n#first = 1\nsecond = 2\n";
        assert_shows(source, "| `first`<br>`second` | none<br>`2` | Two lines. More.<br>Example: `first = 1` |\n");
        assert_shows("[a]\n# Text. Default: as shown.\n#x = 1\n", "| `x` | `1` | Text. |\n");
        assert_shows("[a]\n# Text. Required.\n#x = 1\n", "| `x` | required | Text.<br>Example: `x = 1` |\n");
    }

    #[test]
    fn a_key_whose_default_is_not_stated_is_an_error() {
        assert!(page("\n[a]\n# Text.\n#x = 1\n").unwrap_err().contains("`[a]`: the comment above `x` needs"));
    }

    #[test]
    fn the_index_links_to_each_table_once() {
        let source = "# Rules. More.\n#[[a.b_c]]\n#x = 1\n#[[a.b_c]]\n#x = 2\n";
        assert_shows(source, "| [`[[a.b_c]]`](#ab_c) | Rules |\n\n");
        assert_shows(source, "```toml\n[[a.b_c]]\nx = 1\n[[a.b_c]]\nx = 2\n```");
    }

    #[test]
    fn comments_stay_text_and_name_pages_by_links() {
        let source = "[a]\n# \"*\" or `*|<`, see docs/reference/logs.md.\nx = 1\n";
        assert_shows(source, r#"| "\*" or `*\|<`, see [logs](logs.md). |"#);
    }

    #[test]
    fn indented_lines_are_a_list() {
        let source = "# Keys:\n#   a, b   one\n#          more\n#   c      two\n# After.\n[t]\n";
        assert_shows(source, "Keys:\n\n- `a`, `b`: one more\n- `c`: two\n\nAfter.\n");
    }

    #[test]
    fn a_line_that_would_be_left_out_is_an_error() {
        assert!(page("\nx = [\n  1,\n]\n").unwrap_err().starts_with("docker/metlog.toml: line 3 is no comment"));
    }
}
