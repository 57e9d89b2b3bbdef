//! `${env:NAME}` and `${file:PATH}` in strings of the configuration, which keep secrets and per-host values out of the file.
//!
//! They are replaced after parsing, so a value needs no quoting and cannot add keys.
use toml::Spanned;
use toml::de::DeValue;

/// Expands every string below `value`. `problem` gets the byte offset of each string that fails, and the reason.
pub fn all(value: &mut Spanned<DeValue<'_>>, problem: &mut impl FnMut(usize, String)) {
    let at = value.span().start;
    match value.get_mut() {
        DeValue::String(text) => match expand(text) {
            Ok(expanded) => *text = expanded.into(),
            Err(message) => problem(at, message),
        },
        DeValue::Array(items) => items.iter_mut().for_each(|item| all(item, problem)),
        DeValue::Table(table) => table.iter_mut().for_each(|(_, item)| all(item, problem)),
        _ => (),
    }
}

fn expand(mut rest: &str) -> Result<String, String> {
    let mut out = String::new();
    while let Some((before, after)) = rest.split_once("${") {
        out.push_str(before);
        rest = after;
        match after.split_once(':') {
            Some(("env" | "file", _)) if before.ends_with('$') => out.push('{'),
            Some((source @ ("env" | "file"), tail)) => {
                let (name, tail) =
                    tail.split_once('}').ok_or_else(|| format!("`${{{source}:` has no closing brace"))?;
                out.push_str(&if source == "env" { variable(name) } else { file(name) }?);
                rest = tail;
            }
            _ => out.push_str("${"),
        }
    }
    Ok(out + rest)
}

fn variable(name: &str) -> Result<String, String> {
    std::env::var(name).map_err(|_| format!("the environment variable `{name}` is not set, or is not UTF-8"))
}

fn file(path: &str) -> Result<String, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("cannot read `{path}`: {error}"))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::tests::{config, problems};
    use super::*;

    #[test]
    fn only_references_are_replaced_and_only_once() {
        assert_eq!(expand("${x} $${y} $${env:PATH} ${").unwrap(), "${x} $${y} ${env:PATH} ${");
        assert_eq!(expand("<${env:PATH}>").unwrap(), format!("<{}>", std::env::var("PATH").unwrap()));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\"${env:PATH}\n").unwrap();
        let text = format!("[listener]\njson_tags = ['${{file:{}}}']", file.path().display());
        assert_eq!(config(&text).listener.json_tags, ["\"${env:PATH}"]);
    }

    #[test]
    fn a_missing_value_is_an_error_with_its_position() {
        assert!(problems("\ndata = '${env:METLOG_UNSET}'").starts_with("metlog.toml:2:8: the environment variable"));
        assert!(problems("data = '${file:/no/such}'").contains("cannot read `/no/such`"));
        assert!(problems("data = '${env:PATH'").contains("no closing brace"));
    }
}
