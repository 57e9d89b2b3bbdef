//! The configuration of Prometheus scraping.
use axum::http::HeaderValue;
use metlog_formats::prometheus::scrape::Target;
use metlog_logs::files::Pattern;
use reqwest::Url;
use std::path::PathBuf;
use std::time::Duration;

/// Pages of metrics that are scraped with the same settings.
#[derive(Debug, Clone, PartialEq)]
pub struct ScrapeJob {
    /// The URL of each page, and the labels of its series. No two targets of a listener may have the same labels.
    pub targets: Vec<(Url, Target)>,
    /// The time between two scrapes of a target.
    pub interval: Duration,
    /// The time allowed for the whole page to arrive.
    pub timeout: Duration,
    /// Maximum size of a page, once it is decompressed.
    pub page_bytes_max: usize,
    /// If not empty, only metrics whose names match one of these patterns are stored.
    pub keep: Vec<Pattern>,
    /// Metrics whose names match one of these patterns are not stored.
    pub drop: Vec<Pattern>,
    /// The value of the `Authorization` header.
    pub authorization: Option<HeaderValue>,
    /// A file with a bearer token, which is read again for each scrape.
    pub token_file: Option<PathBuf>,
    /// A PEM file with the certificate authorities to trust instead of the system's. Read again for each scrape.
    pub ca_file: Option<PathBuf>,
    /// A PEM file with the client certificate, followed by its chain. Read again for each scrape.
    pub cert_file: Option<PathBuf>,
    /// A PEM file with the private key of the client certificate.
    pub key_file: Option<PathBuf>,
}

impl Default for ScrapeJob {
    fn default() -> ScrapeJob {
        ScrapeJob {
            targets: Vec::new(),
            interval: Duration::from_secs(15),
            timeout: Duration::from_secs(10),
            page_bytes_max: 16 << 20,
            keep: Vec::new(),
            drop: Vec::new(),
            authorization: None,
            token_file: None,
            ca_file: None,
            cert_file: None,
            key_file: None,
        }
    }
}
