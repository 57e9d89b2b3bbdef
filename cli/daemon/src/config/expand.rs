//! Expands `${env:NAME}` and `${file:PATH}` in the configuration's strings, so that secrets and per-host values can
//! stay out of the file.
//!
//! References are replaced after parsing, so a substituted value needs no quoting and cannot add keys. A doubled dollar
//! sign escapes a reference: `$${env:NAME}` becomes the literal text `${env:NAME}`.
use toml::Spanned;
use toml::de::DeValue;

/// Why a reference cannot be replaced.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExpandError {
    /// The reference has no closing brace. `kind` is `env` or `file`.
    #[error("`${{{kind}:` has no closing brace")]
    Unclosed { kind: String },
    #[error("the environment variable `{name}` is not set, or is not UTF-8")]
    Variable { name: String },
    #[error("cannot read `{path}`: {cause}")]
    File { path: String, cause: std::io::Error },
}

/// Expands every string below `value`. `problem` gets the byte offset of each string that fails, and the reason.
pub(super) fn all(value: &mut Spanned<DeValue<'_>>, problem: &mut impl FnMut(usize, ExpandError)) {
    let at = value.span().start;
    match value.get_mut() {
        DeValue::String(text) => match expand(text) {
            Ok(expanded) => *text = expanded.into(),
            Err(cause) => problem(at, cause),
        },
        DeValue::Array(items) => items.iter_mut().for_each(|item| all(item, problem)),
        DeValue::Table(table) => table.iter_mut().for_each(|(_, item)| all(item, problem)),
        _ => (),
    }
}

fn expand(mut rest: &str) -> Result<String, ExpandError> {
    let mut out = String::new();
    while let Some((before, after)) = rest.split_once("${") {
        out.push_str(before);
        rest = after;
        match after.split_once(':') {
            Some(("env" | "file", _)) if before.ends_with('$') => out.push('{'),
            Some((source @ ("env" | "file"), tail)) => {
                let (name, tail) =
                    tail.split_once('}').ok_or_else(|| ExpandError::Unclosed { kind: source.to_owned() })?;
                out.push_str(&if source == "env" { variable(name) } else { file(name) }?);
                rest = tail;
            }
            _ => out.push_str("${"),
        }
    }
    Ok(out + rest)
}

fn variable(name: &str) -> Result<String, ExpandError> {
    std::env::var(name).map_err(|_| ExpandError::Variable { name: name.to_owned() })
}

fn file(path: &str) -> Result<String, ExpandError> {
    let text = std::fs::read_to_string(path).map_err(|cause| ExpandError::File { path: path.to_owned(), cause })?;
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
