//! Reads the defaults that a container image or a service manager gives in environment variables, such as
//! `METLOG_DATA`.
//!
//! These defaults cannot be kept in the packaged configuration file, because users replace that file with their own.
//!
//! A flag overrides the file, and the file overrides a variable. For example, take `METLOG_BIND=0.0.0.0` and a file
//! that sets only `listener.statsd = "127.0.0.1:9125"`. Then statsd uses the file's address, while the other default
//! ports are opened on `0.0.0.0`.
use super::document::Document;
use super::{intake, values};
use metlog_listener::last_used;
use metlog_model::object_path::is_listener_name;
use metlog_sink::parquet::Owner;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The data directory, relative to the working directory, if nothing names another.
const DATA: &str = "data";
/// Docker and Podman name a container's host after this many hexadecimal digits of the container's ID.
const CONTAINER_ID_DIGITS: usize = 12;

/// The values of the variables. An empty variable counts as unset.
pub(super) struct Defaults {
    data: Option<PathBuf>,
    name: Option<String>,
    /// The IP address of the ports that are open by default.
    pub bind: IpAddr,
    /// The default of `access.insecure`.
    pub insecure: bool,
    /// The default of `listener.unix_mode`.
    pub unix_mode: Option<u32>,
    /// The default of `listener.stop_timeout`.
    pub stop_timeout: Option<Duration>,
}

impl Defaults {
    /// Parses the variables, and records each invalid one as a problem of `document`.
    pub(super) fn new(document: &Document<'_>, variables: &[(String, String)]) -> Defaults {
        let variables = Variables { document, variables };
        let name = |text: &str| is_listener_name(text).then(|| text.to_owned());
        let bind = variables.parse("METLOG_BIND", "an IP address such as 0.0.0.0", |text| text.parse().ok());
        Defaults {
            data: variables.parse("METLOG_DATA", "a path", |text| Some(text.into())),
            name: variables.parse("METLOG_LISTENER_NAME", "letters, digits, `_` and `.`", name),
            bind: bind.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            insecure: variables.parse("METLOG_INSECURE", "true or false", |text| text.parse().ok()).unwrap_or(false),
            unix_mode: variables.parse("METLOG_UNIX_MODE", "octal permissions such as 0660", intake::parse_mode),
            stop_timeout: variables.parse("METLOG_STOP_TIMEOUT", "a duration such as 45s", values::parse_duration),
        }
    }

    /// Returns the data directory. `typed` is the file's `data` key, which takes precedence. If `METLOG_DATA` is set
    /// and `typed` is no absolute path, the user may have meant another directory. A warning is then added for each
    /// other candidate that has data.
    ///
    /// If the file names no directory, the default is `METLOG_DATA`. But older releases ignored that variable and used
    /// `./data`. In the container image and the systemd units, that is `$METLOG_DATA/data`. An upgraded installation
    /// must keep its rows, so all three directories are candidates, and the one that was used last is chosen.
    pub(super) fn data(&self, typed: Option<PathBuf>, working_directory: &Path, warnings: &mut Vec<String>) -> PathBuf {
        let relative = working_directory.join(DATA);
        let is_absolute = typed.as_ref().is_some_and(|typed| typed.is_absolute());
        let typed = typed.map(|typed| working_directory.join(typed));
        let Some(named) = self.data.as_ref().filter(|_| !is_absolute) else { return typed.unwrap_or(relative) };
        let named = working_directory.join(named);
        let mut candidates = vec![named.clone()];
        // `$METLOG_DATA/data` only has to exist, and need not pass `has_data`. `metlog serve` writes no `journal`
        // directory, and a new, empty volume may be mounted there.
        candidates.extend(Some(named.join(DATA)).filter(|nested| nested.is_dir()));
        if has_data(&relative) && !candidates.contains(&relative) {
            candidates.push(relative);
        }
        // Of equal candidates, `max_by_key` returns the last.
        let latest = candidates.iter().max_by_key(|directory| (last_used(directory), has_data(directory)));
        let chosen = typed.as_ref().or(latest).unwrap_or(&named);
        for other in candidates.iter().filter(|other| *other != chosen && has_data(other)) {
            warnings.push(format!(
                "data: using {}, but {} is a data directory too, whose rows may not be shown. To choose one, set `data` \
                 to its absolute path",
                chosen.display(),
                other.display()
            ));
        }
        chosen.clone()
    }

    /// Returns the default of `listener.name`, or `None` if the listener is named after its host.
    ///
    /// `METLOG_LISTENER_NAME` is used in two cases. One is a host name that is a container's ID, which changes with
    /// every container. The other is a data directory that already records the variable's value as its listener's name.
    ///
    /// In any other case the variable would rename an existing listener. That would break a listener that forwards its
    /// data to a gateway (another server that stores the data): its token for the gateway is valid for the old name
    /// only.
    pub(crate) fn listener_name(&self, hostname: &str, data: &Path) -> Option<String> {
        self.name.clone().filter(|name| is_container_id(hostname) || Owner::has_name(data, name))
    }
}

/// Whether a host name is the ID of a container, which changes with every container.
pub(super) fn is_container_id(hostname: &str) -> bool {
    hostname.len() == CONTAINER_ID_DIGITS && hostname.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn has_data(directory: &Path) -> bool {
    ["journal", "warehouse"].iter().any(|name| directory.join(name).is_dir())
}

struct Variables<'v, 't> {
    document: &'v Document<'t>,
    variables: &'v [(String, String)],
}

impl Variables<'_, '_> {
    fn parse<T>(&self, name: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let (_, text) = self.variables.iter().find(|(found, text)| found == name && !text.is_empty())?;
        let value = parse(text);
        if value.is_none() {
            self.document.problem(String::new(), 0, format!("the variable {name} must be {expected}, not {text:?}"));
        }
        value
    }
}
