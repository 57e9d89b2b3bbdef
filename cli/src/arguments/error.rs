//! Why the value of an option is refused. clap prints the message after the option's name and the value.
use metlog_model::wire::Severity;

#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidValue {
    #[error("expected one of {}", .names.join(", "))]
    UnknownName { names: Vec<&'static str> },
    #[error("expected a number from 0 to 7, or one of {}", Severity::NAMES.map(|(_, names)| names[0]).join(", "))]
    UnknownSeverity,
    #[error("expected KEY=VALUE")]
    NotKeyAndValue,
    #[error("expected a host and a port, such as graphite.example.org:2003")]
    NotHostAndPort,
    #[error("expected a duration, such as 12h or 30d")]
    NotDuration,
    #[error("expected a directory or a URL")]
    NotDirectoryOrUrl,
    #[error(transparent)]
    UnusablePath(#[from] std::io::Error),
}
