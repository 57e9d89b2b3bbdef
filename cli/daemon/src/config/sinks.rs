//! The `[sink]` section: where a listener delivers what it has received.
//!
//! The store is either `[sink.parquet]`, which writes the warehouse's files itself, or `[sink.forward]`, which sends
//! the rows to gateways. This file reads both. Each other sink has a module that implements [`OptionalSink`].
mod graphite;
mod http;
pub(super) mod kafka;
mod optional;

use super::document::{InvalidSetting, Section, ValueError, nearest};
use super::values;
use metlog_model::carbon::Naming;
use metlog_sink::{forward, parquet};
use metlog_store::secret::without_credentials;
use metlog_store::{check_option, faults, usual_options};
use optional::OptionalSink;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use reqwest::Url;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;
use toml::de::DeValue;

const KIB: u64 = 1 << 10;
const GIB: u64 = 1 << 30;
const SECOND: Duration = Duration::from_secs(1);
/// The bounds of `roll_after`, the age at which a segment is closed and stored.
const ROLL_AFTER_BOUNDS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(86_400);
/// The bounds of `roll_bytes`, the size at which a segment is closed and stored.
const ROLL_BYTES_BOUNDS: RangeInclusive<u64> = 64 * KIB..=GIB;
/// The default segment size when forwarding. It is smaller than the Parquet sink's, since a segment must cross the
/// network in one request and fit into a gateway's memory.
const FORWARD_ROLL_BYTES: u64 = 16 << 20;
/// All characters that must be escaped in a URL path, and some that need not be.
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'_').remove(b'-').remove(b'~');

/// The settings of all sinks.
#[derive(Debug, Clone)]
pub struct SinksConfig {
    /// The Graphite sink.
    pub graphite: graphite::Settings,
    /// How series are named in Graphite, whether or not that sink is enabled.
    pub naming: Naming,
    /// The Parquet sink, which writes to the warehouse.
    pub parquet: ParquetConfig,
    /// The settings for forwarding, if this host sends to gateways instead of writing to the store.
    pub forward: Option<forward::Config>,
    /// The HTTP document sink.
    pub http: http::Settings,
    /// The Kafka sink, which is enabled if it has brokers.
    pub kafka: metlog_sink::kafka::Config,
}

impl SinksConfig {
    /// The enabled sinks other than the store, with their names.
    pub fn optional(&self) -> impl Iterator<Item = (&'static str, &dyn OptionalSink)> {
        // The pattern names every field, so that a new sink causes a compile error until it is listed here.
        let SinksConfig { graphite, http, kafka, naming: _, parquet: _, forward: _ } = self;
        let all: [(_, &dyn OptionalSink); _] = [("graphite", graphite), ("http", http), ("kafka", kafka)];
        all.into_iter().filter(|(_, sink)| sink.is_enabled())
    }
}

/// The `parquet` sink and its store.
#[derive(Clone)]
pub struct ParquetConfig {
    /// The warehouse's URL, which begins with `file://`, `s3://`, `gs://` or `az://`. A host with `[sink.forward]` has
    /// none.
    pub url: Option<String>,
    /// Store options, named as in the object_store crate.
    pub options: Vec<(String, String)>,
    /// The age at which a segment is stored.
    pub roll_after: Duration,
    /// The size in bytes at which a segment is stored, even before `roll_after`.
    pub roll_bytes: u64,
    /// How objects are written.
    pub objects: parquet::Config,
    /// The `compression_level` of the large objects into which the sink's objects are later merged.
    pub merged_compression_level: i32,
}

/// Why a command cannot run on a forwarding host.
#[derive(Debug, thiserror::Error)]
#[error("a host with [sink.forward] has no warehouse: run `metlog listen`, and query elsewhere")]
pub struct NoWarehouse;

/// The directory that a warehouse's URL names, or `None` if the warehouse is not local.
pub fn local_directory(url: &str) -> Option<std::path::PathBuf> {
    let url = reqwest::Url::parse(url).ok()?;
    url.to_file_path().ok().filter(|_| url.scheme() == "file")
}

impl ParquetConfig {
    /// The warehouse's directory, or `None` if the warehouse is not local.
    pub(crate) fn directory(&self) -> Option<std::path::PathBuf> {
        local_directory(self.url.as_ref()?)
    }

    /// The URL, for a command that needs the warehouse.
    ///
    /// # Errors
    /// On a forwarding host.
    pub fn require_url(&self) -> Result<&str, NoWarehouse> {
        self.url.as_deref().ok_or(NoWarehouse)
    }

    /// Describes the warehouse's location, for use in messages.
    pub fn place(&self) -> &str {
        self.url.as_deref().unwrap_or("behind the gateways")
    }
}

/// Omits the values of the options, which include credentials.
impl std::fmt::Debug for ParquetConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ParquetConfig { url, options, roll_after, roll_bytes, objects, merged_compression_level } = self;
        let options: Vec<_> = options.iter().map(|(name, _)| name).collect();
        write!(f, "ParquetConfig{:?}", (url, options, roll_after, roll_bytes, objects, merged_compression_level))
    }
}

/// Reads all sinks. The warehouse is in `data` unless a URL is set. `environment` holds the variables for opening a
/// remote store; with `None`, the store is not checked.
pub(super) fn read(sink: &mut Section<'_>, data: &Path, environment: Option<&[(String, String)]>) -> SinksConfig {
    let graphite: graphite::Settings = optional::read(sink, "graphite", data);
    let mut parquet = parquet(sink.section("parquet"), data, environment);
    SinksConfig {
        naming: graphite.naming(),
        graphite,
        forward: forward(sink.section("forward"), &mut parquet.roll_after, &mut parquet.roll_bytes),
        parquet,
        http: optional::read(sink, "http", data),
        kafka: optional::read(sink, "kafka", data),
    }
}

fn parquet(mut section: Section<'_>, data: &Path, environment: Option<&[(String, String)]>) -> ParquetConfig {
    let mut objects = parquet::Config::default();
    let level = section.read("compression_level", values::integer(1..=22));
    let zstd = level.map_or(objects.compression_level, |level| level as i32);
    let snappy = parquet::Config::SNAPPY;
    let lz4 = parquet::Config::LZ4;
    // Each pair has the level for the sink's objects, and the level for merged objects. Merged objects use zstd even if
    // LZ4 is chosen. LZ4's speed would gain little there, because searches go through indexes, and its larger files
    // would be kept for long.
    let codecs = [("zstd", (zstd, zstd)), ("snappy", (snappy, snappy)), ("lz4", (lz4, zstd))];
    let (level, merged_compression_level) =
        section.read("compression", values::choice(&codecs)).unwrap_or((zstd, zstd));
    objects.compression_level = level;
    let url = section.read("url", store_url).unwrap_or_else(|| file_url(&data.join("warehouse")));
    let option = |key: &str, text: &str| {
        check_option(&url, key).map_err(|error| {
            let meant = nearest(&key.to_ascii_lowercase(), &usual_options(&url)).map(str::to_owned);
            ValueError::refused(InvalidSetting::UnknownStoreOption { cause: Box::new(error), meant })
        })?;
        // These options go into HTTP headers, and the store's client panics on characters that a header cannot hold.
        let is_header = ["token", "key_id", "region"].iter().any(|end| key.to_ascii_lowercase().ends_with(end));
        if is_header && text.contains(char::is_control) {
            return Err(ValueError::Constraint { rule: "must not have a line break or another control character" });
        }
        Ok((key.to_owned(), text.to_owned()))
    };
    let config = ParquetConfig {
        roll_after: section.read("roll_after", values::duration(ROLL_AFTER_BOUNDS)).unwrap_or(Duration::from_secs(60)),
        roll_bytes: section.read("roll_bytes", values::size(ROLL_BYTES_BOUNDS)).unwrap_or(64 << 20),
        options: section.texts("options", option),
        objects,
        merged_compression_level,
        url: Some(url.clone()),
    };
    // Report the problems that only the store's client can detect: unparsable and missing values.
    let tried = environment.map(|environment| faults(&url, &config.options, environment));
    for fault in tried.unwrap_or_default() {
        match fault.option {
            Some(option) => section.problem_in("options", &option, fault.message),
            None => section.problem("url", fault.message),
        }
    }
    section.finish();
    config
}

/// Returns a folder's `file://` URL, with special characters escaped.
fn file_url(folder: &Path) -> String {
    format!("file://{}", percent_encode(folder.as_os_str().as_encoded_bytes(), ESCAPED_IN_PATH))
}

fn store_url(value: &DeValue<'_>) -> Result<String, ValueError> {
    let given = values::text(value)?;
    let url = without_credentials(&given);
    if url != given {
        tracing::warn!("sink.parquet.url: a password or query is ignored; put credentials into [sink.parquet.options]");
    }
    match url.split_once("://") {
        Some(("file", path)) if path.starts_with('/') => Ok(url),
        Some(("file", _)) => Err(ValueError::Constraint {
            rule: "a file URL needs three slashes and an absolute path: file:///var/lib/metlog",
        }),
        Some(("s3" | "gs" | "az" | "abfss", bucket)) if !bucket.is_empty() && !bucket.starts_with('/') => Ok(url),
        _ => Err(ValueError::unexpected_text("file:///directory, s3://bucket/prefix, gs://… or az://…", &url)),
    }
}

/// Reads `[sink.forward]`. If forwarding is on, also overwrites `roll_after` and `roll_bytes` with the section's values
/// or defaults.
fn forward(mut section: Section<'_>, roll_after: &mut Duration, roll_bytes: &mut u64) -> Option<forward::Config> {
    let gateways = section.read("gateways", gateways);
    let token = section.read("token", values::bearer_token);
    let after = section.read("roll_after", values::duration(ROLL_AFTER_BOUNDS));
    let bytes = section.read("roll_bytes", values::size(ROLL_BYTES_BOUNDS));
    let timeout = section.read("timeout", values::duration(SECOND / 10..=3_600 * SECOND));
    if ["gateways", "token", "roll_after", "roll_bytes", "timeout"].iter().any(|key| section.has(key)) {
        section.require("gateways");
        section.require("token");
    }
    section.finish();
    let mut config = forward::Config::new(gateways?, token?);
    *roll_after = after.unwrap_or(60 * SECOND);
    *roll_bytes = bytes.unwrap_or(FORWARD_ROLL_BYTES);
    config.timeout = timeout.unwrap_or(config.timeout);
    config.report_interval = Some((*roll_after).clamp(SECOND, 60 * SECOND));
    Some(config)
}

fn gateways(value: &DeValue<'_>) -> Result<Vec<String>, ValueError> {
    let is_plain = |url: Url| {
        let has_more = !url.username().is_empty() || url.password().or(url.query()).or(url.fragment()).is_some();
        matches!(url.scheme(), "http" | "https") && !has_more
    };
    match values::texts(value)? {
        urls if !urls.is_empty() && urls.iter().all(|url| Url::parse(url).is_ok_and(is_plain)) => Ok(urls),
        _ => Err(ValueError::Constraint {
            rule: "must list URLs such as \"https://gateway.example.org:5582\", without a user or a query",
        }),
    }
}
