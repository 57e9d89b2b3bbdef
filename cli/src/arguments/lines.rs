//! The options that say how log files are read, which several commands share.
use clap::Args;
use metlog_logs::files::Input;
use metlog_logs::lines::Encoding;
use metlog_logs::parse::{self, Format, Keys, Multiline, Scale, Zone};
use regex::Regex;

pub(super) const FORMATS: &str = "What the lines are: auto, lines, json, logfmt, docker, cri, syslog or combined";

/// How the parts of a plain line are extracted.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TemplateOptions {
    #[arg(long = "format", value_name = "NAME", help = format!("{FORMATS} [default: auto]"))]
    pub input_format: Option<Format>,
    /// The key of JSON or logfmt, or the column of a table, that has the time. Nested keys are joined with dots.
    #[arg(long, value_name = "KEY")]
    pub time_key: Option<String>,
    /// The key or column that has the severity.
    #[arg(long, value_name = "KEY")]
    pub severity_key: Option<String>,
    /// What a severity means that is a number: syslog, pino, python, slog, zap, zerolog, dotnet, opentelemetry or
    /// monolog [default: judged by the file's lines].
    #[arg(long, value_name = "NAME")]
    pub severity_scale: Option<Scale>,
    /// The key or column that has the text.
    #[arg(long, value_name = "KEY")]
    pub message_key: Option<String>,
    /// The key or column that has the type, such as the name of an event.
    #[arg(long, value_name = "KEY")]
    pub type_key: Option<String>,
    /// Whether stack traces and indented lines are joined with their message: auto or off [default: auto, but off for
    /// the format `lines`].
    #[arg(long, value_name = "MODE")]
    pub multiline: Option<Multiline>,
    /// A message starts at each line that matches; any other line is joined with the one before.
    #[arg(long, value_name = "REGEX", value_parser = Regex::new, conflicts_with = "multiline")]
    pub multiline_start: Option<Regex>,
    /// Regular expression with named groups: `time`, `severity`, `type`, `logger`, `hostname`, `pid` and `payload` set
    /// those message columns; any other group becomes a field. Without `payload` the payload is the whole line. A line
    /// that does not match is sent whole, and counted.
    #[arg(long, value_name = "REGEX", value_parser = Regex::new)]
    pub line_regex: Option<Regex>,
    /// strftime format of `time`, such as `%d/%b/%Y:%H:%M:%S %z`; without it the usual formats are tried. A missing year
    /// becomes the latest one that is not in the future.
    #[arg(long, value_name = "FORMAT")]
    pub time_format: Option<String>,
    /// Time zone for timestamps that have none: utc, an offset such as -05:00, or a name such as Europe/Berlin
    /// [default: this host's, unless the file shows another].
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    pub time_zone: Option<Zone>,
    /// Encoding of files without a byte order mark: utf-8, latin-1, utf-16le or utf-16be [default: utf-8].
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<Encoding>,
}

impl TemplateOptions {
    /// Returns the settings for reading log files that these options give, without any paths yet. The format is
    /// `default` unless `--format` was given.
    pub(crate) fn input(&self, default: Format) -> Input {
        let parse = parse::Options {
            format: default,
            r#type: "line".to_owned(),
            zone: Zone::from_host(),
            ..parse::Options::default()
        };
        self.override_input(Input { parse, ..Input::default() })
    }

    /// Overrides each setting of `input` for which an option was given.
    pub(crate) fn override_input(&self, mut input: Input) -> Input {
        let multiline = self.multiline_start.clone().map(Multiline::Start).or(self.multiline.clone());
        let parse = &mut input.parse;
        parse.format = self.input_format.unwrap_or(parse.format);
        parse.multiline = multiline.or(parse.multiline.take());
        parse.pattern = self.line_regex.clone().or(parse.pattern.take());
        parse.time_format = self.time_format.clone().or(parse.time_format.take());
        parse.zone = self.time_zone.unwrap_or(parse.zone);
        parse.is_zone_given |= self.time_zone.is_some();
        input.encoding = self.encoding.unwrap_or(input.encoding);
        input
    }

    /// Returns the keys for time, severity, message and type that the options name.
    pub(crate) fn keys(&self) -> Keys {
        self.override_keys(Keys::default())
    }

    /// Overrides each field of `keys` for which an option was given.
    pub(crate) fn override_keys(&self, mut keys: Keys) -> Keys {
        keys.time = self.time_key.clone().or(keys.time);
        keys.severity = self.severity_key.clone().or(keys.severity);
        keys.message = self.message_key.clone().or(keys.message);
        keys.r#type = self.type_key.clone().or(keys.r#type);
        keys.severity_scale = self.severity_scale.or(keys.severity_scale);
        keys
    }
}
