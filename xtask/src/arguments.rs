//! The options and names that follow a command.
use std::path::PathBuf;

/// Options that take no value.
const FLAGS: [&str; 8] =
    ["--again", "--all", "--check", "--full", "--keep-going", "--lz4", "--split", "--without-lnav"];

#[derive(Clone, Default)]
pub(crate) struct Arguments {
    options: Vec<(String, String)>,
    pub names: Vec<String>,
}

impl Arguments {
    /// Accepts only the `known` options. Everything after `--` is a name.
    pub(crate) fn parse(mut words: impl Iterator<Item = String>, known: &[&str]) -> Result<Arguments, String> {
        let mut arguments = Arguments::default();
        while let Some(word) = words.next() {
            if word == "--" {
                arguments.names.extend(&mut words);
            } else if !word.starts_with("--") {
                arguments.names.push(word);
            } else if !known.contains(&word.as_str()) {
                return Err(format!("unknown option {word}; see `cargo xtask help`"));
            } else if FLAGS.contains(&word.as_str()) {
                arguments.options.push((word, String::new()));
            } else {
                let value = words.next().ok_or_else(|| format!("{word} needs a value"))?;
                arguments.options.push((word, value));
            }
        }
        Ok(arguments)
    }

    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().rfind(|(option, _)| option == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.option(flag).is_some()
    }

    /// The option and its value, to pass on to another program; nothing if it was not given.
    pub(crate) fn forward<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.option(name).into_iter().flat_map(move |value| [name, value])
    }

    /// The file that an option names, as an absolute path.
    pub(crate) fn file(&self, name: &str) -> Result<Option<PathBuf>, String> {
        self.option(name)
            .map(|path| std::fs::canonicalize(path).map_err(|error| format!("{path}: {error}")))
            .transpose()
    }

    /// The binary that `--binary` names, or else the one that `build` makes.
    pub(crate) fn binary_or(&self, build: impl FnOnce() -> Result<PathBuf, String>) -> Result<PathBuf, String> {
        self.file("--binary")?.map_or_else(build, Ok)
    }

    /// Whether `name` is among the names; no names select everything.
    pub(crate) fn selects(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|selected| selected == name)
    }
}
