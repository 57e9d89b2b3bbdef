//! The keys of `[listener]` that say who may send: web origins, and the permissions of Unix sockets.
use super::document::Section;
use super::{submit, values};
use metlog_listener::config::{Options, UnixPermissions};
use toml::de::DeValue;

/// Reads them from that section.
pub fn read(listener: &mut Section<'_>) -> Options {
    let mut options = Options::default();
    options.cors_origins = listener.read("cors_origins", submit::origins).unwrap_or_default();
    options.unix =
        UnixPermissions { mode: listener.read("unix_mode", mode), group: listener.read("unix_group", values::text) };
    options
}

/// A string, since TOML would read 660 as a decimal number.
fn mode(value: &DeValue<'_>) -> Result<u32, String> {
    let digits = value.as_str().filter(|text| text.len() >= 3 && !text.starts_with('+'));
    let mode = digits.and_then(|digits| u32::from_str_radix(digits, 8).ok()).filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| "must be a string of octal permissions, such as \"0660\"".to_owned())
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
    fn cors_origins_must_be_written_as_browsers_send_them() {
        assert_eq!(config("[listener]\ncors_origins = [\"http://a:81\"]\n").intake.cors_origins, ["http://a:81"]);
        assert!(problems("[listener]\ncors_origins = [\"https://a/\"]\n").contains("is not a valid origin"));
    }
}
