//! The keys of `[listener]` that configure the sources of messages, such as allowed web origins, the permissions of
//! Unix sockets, the time zone of syslog, and log files.
use super::document::{Section, ValueError};
use super::{submit, values};
use metlog_formats::Arrival;
use metlog_listener::config::{Options, UnixPermissions};
use metlog_logs::parse::Zone;
use toml::de::DeValue;

/// Reads the options for the sources from the `[listener]` section, along with the constant fields, a gateway's tokens,
/// and when requests are acknowledged.
pub(super) fn read(listener: &mut Section<'_>) -> Options {
    let cors_origins = listener.read("cors_origins", submit::origins).unwrap_or_default();
    let mut options = Options { cors_origins, ..Options::default() };
    super::files::read(listener, &mut options);
    options.rules = super::rules::constants(listener);
    options.journald = super::files::journald(listener);
    options.kubernetes = super::files::kubernetes(listener);
    options.gateway_tokens = super::forward::gateway_tokens(listener);
    options.unix =
        UnixPermissions { mode: listener.read("unix_mode", mode), group: listener.read("unix_group", values::text) };
    options.syslog_time_zone =
        Some(listener.read("syslog_time_zone", zone).unwrap_or_else(|| Zone::from_host().to_string()));
    let series_max = listener.read("remote_write_series_max", values::integer(1..=100_000_000));
    options.remote_write_series_max = Some(series_max.unwrap_or(1_000_000) as usize);
    let moments = [("journaled", false), ("stored", true)];
    options.acknowledges_stored = listener.read("acknowledge", values::choice(&moments)).unwrap_or(false);
    options
}

fn zone(value: &DeValue<'_>) -> Result<String, ValueError> {
    match values::text(value)? {
        zone if zone.eq_ignore_ascii_case("utc") => Ok("UTC".to_owned()),
        zone if Arrival::is_zone(&zone) => Ok(zone),
        _ => Err(ValueError::Malformed {
            expected: "UTC, an offset such as \"+02:00\", or a name such as \"Europe/Berlin\"",
        }),
    }
}

/// Reads file permissions. The value must be a string, since TOML would read 660 as a decimal number.
fn mode(value: &DeValue<'_>) -> Result<u32, ValueError> {
    let mode = value.as_str().and_then(parse_mode);
    mode.ok_or(ValueError::Malformed { expected: "a string of octal permissions, such as \"0660\"" })
}

/// Parses octal file permissions, such as `0660`.
pub(crate) fn parse_mode(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777 && text.len() >= 3 && !text.starts_with('+'))
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{config, problems};

    #[test]
    fn unix_mode_is_an_octal_string() {
        let unix = config("[listener]\nunix_mode = \"0620\"\nunix_group = \"apps\"\n").intake.unix;
        assert_eq!((unix.mode, unix.group.as_deref()), (Some(0o620), Some("apps")));
        for wrong in ["660", "\"\"", "\"6\"", "\"0680\"", "\"1777\"", "\"+666\"", "\"rw-\""] {
            let problems = problems(&format!("[listener]\nunix_mode = {wrong}\n"));
            assert!(problems.contains("octal permissions"), "{wrong}: {problems}");
        }
    }

    #[test]
    fn syslog_time_zone_is_an_offset_or_a_name() {
        for (written, zone) in [("utc", "UTC"), ("-05:00", "-05:00"), ("Europe/Berlin", "Europe/Berlin")] {
            let options = config(&format!("[listener]\nsyslog_time_zone = \"{written}\"\n")).intake;
            assert_eq!(options.syslog_time_zone.as_deref(), Some(zone));
        }
        assert!(problems("[listener]\nsyslog_time_zone = \"Berlin\"\n").contains("a name such as"));
    }

    #[test]
    fn cors_origins_must_be_written_as_browsers_send_them() {
        assert_eq!(config("[listener]\ncors_origins = [\"http://a:81\"]\n").intake.cors_origins, ["http://a:81"]);
        assert!(problems("[listener]\ncors_origins = [\"https://a/\"]\n").contains("is not a valid origin"));
    }
}
