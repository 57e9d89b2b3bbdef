//! The settings of a parser, and their names.
use super::time::Zone;
use regex::Regex;
use std::fmt;
use std::str::FromStr;

/// How lines are interpreted.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The format of the lines.
    pub format: Format,
    /// Which lines continue the previous line. `None` means `Off` for [`Format::Lines`], and otherwise `Auto`.
    pub multiline: Option<Multiline>,
    /// The type of messages that do not specify one.
    pub r#type: String,
    /// The logger of messages, instead of the name of their file or container.
    pub logger: Option<String>,
    /// A pattern whose named groups become columns and fields. The pattern is tried before the format.
    pub pattern: Option<Regex>,
    /// The strftime format of times; `None` tries the usual formats.
    pub time_format: Option<String>,
    /// The zone of timestamps that are written without one.
    pub zone: Zone,
    /// Whether the user has named that zone. If not, a file is read in the zone that it shows.
    pub is_zone_given: bool,
}

/// The format of a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    /// Detects the format of each line.
    Auto,
    /// Text that is kept as it is.
    #[default]
    Lines,
    /// A JSON object on each line.
    Json,
    /// `key=value` pairs.
    Logfmt,
    /// Docker's `json-file`, around lines of any format.
    Docker,
    /// What containerd and CRI-O write, around lines of any format.
    Cri,
    /// RFC 3164, RFC 5424, and the files of syslog daemons.
    Syslog,
    /// The access logs of Apache and nginx.
    Combined,
}

impl Format {
    /// Each format and its name.
    pub const ALL: [(&str, Format); 8] = [
        ("auto", Format::Auto),
        ("lines", Format::Lines),
        ("json", Format::Json),
        ("logfmt", Format::Logfmt),
        ("docker", Format::Docker),
        ("cri", Format::Cri),
        ("syslog", Format::Syslog),
        ("combined", Format::Combined),
    ];

    /// True if a line may be in the format `other`.
    pub(super) fn allows(self, other: Format) -> bool {
        self == other || self == Format::Auto
    }
}

/// The error for an unknown name of a [`Format`].
#[derive(Debug, thiserror::Error)]
#[error("expected one of {}", Format::ALL.map(|(name, _)| name).join(", "))]
pub struct UnknownFormat;

impl FromStr for Format {
    type Err = UnknownFormat;

    fn from_str(text: &str) -> Result<Format, UnknownFormat> {
        Format::ALL.into_iter().find(|(name, _)| *name == text).map(|(_, format)| format).ok_or(UnknownFormat)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Format::ALL.iter().find(|(_, format)| format == self).map_or(Ok(()), |(name, _)| f.write_str(name))
    }
}

/// Which lines are joined with the one before.
#[derive(Debug, Clone)]
pub enum Multiline {
    /// No lines are joined.
    Off,
    /// Indented lines and the lines of stack traces are joined.
    Auto,
    /// Lines that do not match this pattern are joined.
    Start(Regex),
}

/// The error for an unknown name of a [`Multiline`] mode.
#[derive(Debug, thiserror::Error)]
#[error("expected auto or off")]
pub struct UnknownMultiline;

impl FromStr for Multiline {
    type Err = UnknownMultiline;

    fn from_str(text: &str) -> Result<Multiline, UnknownMultiline> {
        match text {
            "auto" => Ok(Multiline::Auto),
            "off" => Ok(Multiline::Off),
            _ => Err(UnknownMultiline),
        }
    }
}
