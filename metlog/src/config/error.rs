//! Why a configuration was refused.
use std::fmt;
use std::path::PathBuf;

/// An invalid configuration. The message says what to change.
#[derive(Debug)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file could not be read.
    Read {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        error: std::io::Error,
    },
    /// The text is not valid TOML, or a key of `[metlog]` is unknown or has the wrong type.
    Toml {
        /// The file, if the text came from one.
        path: Option<PathBuf>,
        /// Line, column, key and what was expected.
        message: String,
    },
    /// There is no `[metlog]` section.
    NoSection {
        /// The file, if the text came from one.
        path: Option<PathBuf>,
    },
    /// An environment variable has an invalid value.
    Environment {
        /// The variable's name.
        variable: &'static str,
        /// What is wrong with the variable's value.
        reason: String,
    },
    /// A key has an invalid value.
    Invalid {
        /// The key's name.
        key: &'static str,
        /// What is wrong with the key's value.
        reason: String,
    },
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix =
            |path: &Option<PathBuf>| path.as_ref().map_or(String::new(), |path| format!("{}: ", path.display()));
        match self {
            ConfigError::Read { path, error } => write!(f, "{}: {error}", path.display()),
            ConfigError::Toml { path, message } => write!(f, "{}{}", prefix(path), message.trim_end()),
            ConfigError::NoSection { path } => write!(f, "{}there is no [metlog] section", prefix(path)),
            ConfigError::Environment { variable, reason } => write!(f, "{variable} {reason}"),
            ConfigError::Invalid { key, reason } => write!(f, "metlog.{key}: {reason}"),
        }
    }
}

impl std::error::Error for ConfigError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            ConfigError::Read { error, .. } => Some(error),
            _ => None,
        }
    }
}
