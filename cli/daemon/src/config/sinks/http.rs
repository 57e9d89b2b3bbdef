//! Reads `[sink.http]`, and builds the HTTP document sink from those settings.
use super::optional::{Opened, OptionalSink};
use crate::config::document::{Section, ValueError};
use crate::config::values;
use metlog_sink::AnySink;
use metlog_sink::http::{Config, Http, UrlTemplate};
use metlog_store::secret::register_url;
use std::path::Path;
use std::time::Duration;

/// The folder under `data` for documents that a server refused permanently.
const SET_ASIDE: &str = "set_aside/http";

/// The settings of the HTTP sink, or `None` if no URL is set.
pub(super) type Settings = Option<Config>;

impl OptionalSink for Settings {
    fn register_secret(path: &[&str], text: &str) {
        if path == ["url"] {
            register_url(text);
        }
    }

    fn read(mut section: Section<'_>, data: &Path) -> Settings {
        let url = section.read("url", |value| UrlTemplate::parse(&values::text(value)?).map_err(ValueError::refused));
        // Without a URL, use a placeholder, so that the other keys are still read and checked.
        let nowhere = UrlTemplate::parse("http://localhost/{uuid}").ok()?;
        let mut config = Config::new(url.clone().unwrap_or(nowhere), data.join(SET_ASIDE));
        let timeout_bounds = Duration::from_millis(100)..=Duration::from_secs(600);
        config.headers = section.texts("headers", values::header);
        config.bearer_token = section.read("bearer_token", values::bearer_token);
        config.gzip = section.read("gzip", values::boolean).unwrap_or(config.gzip);
        let typed = |read: Option<u64>, default: usize| read.map_or(default, |number| number as usize);
        config.batch_messages =
            typed(section.read("batch_messages", values::integer(1..=1_000_000)), config.batch_messages);
        config.batch_bytes = typed(section.read("batch_bytes", values::size(1 << 10..=1 << 30)), config.batch_bytes);
        config.in_flight = typed(section.read("in_flight", values::integer(1..=256)), config.in_flight);
        config.timeout = section.read("timeout", values::duration(timeout_bounds)).unwrap_or(config.timeout);
        section.finish();
        url.map(|_| config)
    }

    fn is_enabled(&self) -> bool {
        self.is_some()
    }

    fn copies_rows(&self) -> bool {
        true
    }

    fn summary(&self) -> Vec<String> {
        self.iter().map(|config| format!("{} concurrent documents", config.in_flight)).collect()
    }

    fn open(&self, listener: &metlog_listener::config::Config) -> Opened {
        let mut config = self.clone().ok_or("it has no URL")?;
        // Fill in the listener's configured name, because the receiver's routes expect that one. The name under which
        // the listener writes to the warehouse can differ.
        config.url = config.url.with_listener(&listener.name);
        Ok(AnySink::other(Http::new(config)?))
    }
}
