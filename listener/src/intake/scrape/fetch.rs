//! Fetches the page of a scrape target, within the job's timeout and size limit.
//!
//! A page on its way has a [`Slot`]. Only once it is whole does it take a `Room`, from the memory for requests.
use super::lookups::Lookups;
use super::names::Names;
use super::tls;
use super::transit::{Shortage, Slot};
use crate::config::ScrapeJob;
use crate::intake::failure::{Failure, Unavailable};
use crate::intake::inflate::Encoding;
use crate::intake::submit::{Room, Submit};
use flate2::write::MultiGzDecoder;
use metlog_formats::prometheus::scrape::{self, Syntax};
use metlog_runtime::error::with_causes;
use reqwest::redirect::{Attempt, Policy};
use reqwest::{Client, ClientBuilder, RequestBuilder, Response, StatusCode, Url, header};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Mutex;

/// The accepted formats in Prometheus's order of preference, so that an exporter gives metlog and Prometheus the same
/// series.
const ACCEPT: &str = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,\
    application/openmetrics-text;version=0.0.1;q=0.5,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,\
    text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
const REDIRECTS_MAX: usize = 5;

/// Why a scrape failed. The same cause always gives the same text, so that a lasting failure is logged only once.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error("the page is not valid gzip")]
    Gzip,
    #[error("{0}")]
    Request(String),
    #[error("the target answered {0}")]
    Status(StatusCode),
    #[error("the page did not arrive within `timeout`")]
    Timeout,
    #[error("the page exceeds `page_max`, {0} bytes")]
    TooLong(usize),
    #[error("the scrape could not go on: {0}")]
    Shortage(#[from] Shortage),
    #[error("the scrape was given up: {0}")]
    Evicted(Shortage),
    #[error(transparent)]
    Page(#[from] scrape::Error),
    #[error("{}", explain(.0))]
    Intake(#[from] Failure),
}

impl Error {
    /// Whether others are using what the scrape needs, so that another attempt may succeed.
    pub(super) fn is_busy(&self) -> bool {
        matches!(self, Error::Shortage(_) | Error::Intake(Failure::Unavailable(Unavailable::Busy(_))))
    }
}

/// The message for a page that the listener itself could not take.
fn explain(failure: &Failure) -> &'static str {
    match failure {
        Failure::Unavailable(Unavailable::Full(_)) => "the journal is full or cannot be written",
        Failure::Unavailable(Unavailable::Stopping) => "the listener is stopping",
        _ => "the page needs more memory than `limits.memory` leaves for it: raise that, or keep fewer metrics",
    }
}

impl From<reqwest::Error> for Error {
    /// Leaves out the URL, whose query may hold a secret.
    fn from(error: reqwest::Error) -> Error {
        Error::Request(with_causes(&error.without_url()))
    }
}

/// Fetches the pages of all targets with the same settings, which share its HTTP clients.
#[derive(Debug)]
pub(super) struct Fetcher {
    /// The settings, without targets.
    pub job: ScrapeJob,
    /// True if the targets use HTTPS. The system's certificates are not loaded otherwise.
    pub has_tls: bool,
    /// True if connections stay open between scrapes.
    pub keeps_connections: bool,
    /// Decides which metrics the job keeps, by their names.
    pub names: Names,
    lookups: Lookups,
    /// The HTTP clients, with the contents of the TLS files that they were built from.
    clients: Mutex<Option<(tls::Files, Clients)>>,
}

impl PartialEq for Fetcher {
    fn eq(&self, other: &Fetcher) -> bool {
        std::ptr::eq(self, other)
    }
}

#[derive(Debug, Clone)]
struct Clients {
    pooled: Client,
    /// A client without a connection pool, for a second attempt, which must not get another idle connection.
    without_pool: Client,
}

/// A page, and the memory that it takes.
pub(super) struct Fetched {
    pub text: Vec<u8>,
    pub syntax: Syntax,
    pub room: Room,
}

/// Checks that the token and TLS files of a job can be used, by reading them as each scrape does.
///
/// # Errors
/// If a file cannot be read, or is invalid.
pub fn check_files(job: &ScrapeJob) -> std::io::Result<()> {
    if let Some(token_file) = &job.token_file {
        read(token_file).map_err(std::io::Error::other)?;
    }
    let files = tls_files(job).map_err(std::io::Error::other)?;
    files.configure(Client::builder()).map(drop).map_err(std::io::Error::other)
}

fn tls_files(job: &ScrapeJob) -> Result<tls::Files, Error> {
    let read = |path: &Option<PathBuf>| path.as_deref().map(read).transpose();
    Ok(tls::Files { authorities: read(&job.ca_file)?, certificate: read(&job.cert_file)?, key: read(&job.key_file)? })
}

impl Fetcher {
    pub(super) fn new(job: ScrapeJob, has_tls: bool, keeps_connections: bool) -> Fetcher {
        let names = Names::new(&job);
        Fetcher { job, has_tls, keeps_connections, names, lookups: Lookups::default(), clients: Mutex::default() }
    }

    /// The job's HTTP clients, which are rebuilt if a TLS file has changed.
    async fn clients(&self) -> Result<Clients, Error> {
        let files = tls_files(&self.job)?;
        let mut built = self.clients.lock().await;
        if let Some((built_from, clients)) = &*built
            && *built_from == files
        {
            return Ok(clients.clone());
        }
        let without_pool = self.builder(&files)?.pool_max_idle_per_host(0).build()?;
        let pooled = if self.keeps_connections { self.builder(&files)?.build()? } else { without_pool.clone() };
        let clients = Clients { pooled, without_pool };
        *built = Some((files, clients.clone()));
        Ok(clients)
    }

    fn builder(&self, files: &tls::Files) -> Result<ClientBuilder, Error> {
        // Follow redirects only within the same server, so that credentials go nowhere else.
        let follow = |attempt: Attempt<'_>| {
            let is_same_server = attempt.previous().iter().all(|url| url.origin() == attempt.url().origin());
            if is_same_server && attempt.previous().len() <= REDIRECTS_MAX { attempt.follow() } else { attempt.stop() }
        };
        let builder = Client::builder()
            .no_proxy()
            .dns_resolver(Arc::new(self.lookups.clone()))
            // reqwest's gzip decoder stops after the first member of a multi-member stream.
            .no_gzip()
            .redirect(Policy::custom(follow))
            .user_agent(concat!("metlog/", env!("CARGO_PKG_VERSION")))
            .tls_built_in_root_certs(self.has_tls);
        Ok(files.configure(builder)?)
    }

    /// Fetches and decompresses the page at `url`, within the job's timeout.
    pub(super) async fn fetch(&self, url: &Url, slot: Slot<'_>, submit: &Submit) -> Result<Fetched, Error> {
        tokio::select! {
            biased;
            shortage = slot.evicted() => Err(Error::Evicted(shortage)),
            fetched = self.get(url, &slot, submit) => fetched,
            () = tokio::time::sleep(self.job.timeout) => Err(Error::Timeout),
        }
    }

    fn request(&self, client: &Client, url: &Url, token: Option<&str>) -> RequestBuilder {
        let mut request =
            client.get(url.clone()).header(header::ACCEPT, ACCEPT).header(header::ACCEPT_ENCODING, "gzip");
        request = request.header("x-prometheus-scrape-timeout-seconds", self.job.timeout.as_secs_f64().to_string());
        if let Some(authorization) = &self.job.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if let Some(token) = token {
            request = request.bearer_auth(token.trim());
        }
        request
    }

    /// Sends the request, and sends it once more on a new connection if the server had closed the pooled one.
    async fn send(&self, url: &Url) -> Result<Response, Error> {
        let Clients { pooled, without_pool } = self.clients().await?;
        let token = self.job.token_file.as_deref().map(read).transpose()?;
        let send = |client: &Client| self.request(client, url, token.as_deref()).send();
        let first = send(&pooled).await;
        // A server may close an idle connection just as it is used again (RFC 9112, 9.3.1), some with the status 408.
        let was_closed = match &first {
            Ok(response) => response.status() == StatusCode::REQUEST_TIMEOUT,
            Err(error) => error.is_request() && !error.is_connect(),
        };
        Ok(if was_closed { send(&without_pool).await? } else { first? })
    }

    /// Does the work of `fetch`, without the timeout: sends the request, and reads the body piece by piece.
    async fn get(&self, url: &Url, slot: &Slot<'_>, submit: &Submit) -> Result<Fetched, Error> {
        let mut response = self.send(url).await?;
        if response.status() != StatusCode::OK {
            return Err(Error::Status(response.status()));
        }
        let kind = response.headers().get(header::CONTENT_TYPE).map(|kind| kind.as_bytes().to_ascii_lowercase());
        let is_open_metrics = kind.is_some_and(|kind| kind.starts_with(b"application/openmetrics-text"));
        let syntax = if is_open_metrics { Syntax::OpenMetrics } else { Syntax::Text };
        let is_gzip = Encoding::from_headers(response.headers()) == Some(Encoding::Gzip);

        let mut text = Vec::new();
        let mut append = |piece: &[u8]| self.append(piece, &mut text, slot, submit);
        let mut gzip = is_gzip.then(|| MultiGzDecoder::new(Vec::new()));
        while let Some(chunk) = response.chunk().await? {
            let Some(gzip) = &mut gzip else {
                append(&chunk)?;
                continue;
            };
            // Each step inflates a few KiB, so the limits are checked before a small page has become a huge one.
            let mut rest = &chunk[..];
            while !rest.is_empty() {
                let taken = gzip.write(rest).map_err(|_| Error::Gzip)?;
                if taken == 0 {
                    return Err(Error::Gzip);
                }
                rest = &rest[taken..];
                append(&std::mem::take(gzip.get_mut()))?;
            }
        }
        if let Some(gzip) = gzip {
            append(&gzip.finish().map_err(|_| Error::Gzip)?)?;
        }

        let mut room = submit.begin(0).map_err(Failure::from)?;
        room.grow(text.capacity())?;
        Ok(Fetched { text, syntax, room })
    }

    /// Appends a piece to the `text` of a page, within the size limits, and reserves the memory for it.
    fn append(&self, piece: &[u8], text: &mut Vec<u8>, slot: &Slot<'_>, submit: &Submit) -> Result<(), Error> {
        let page_bytes_max = self.job.page_bytes_max;
        let needed = text.len() + piece.len();
        if needed > page_bytes_max {
            return Err(Error::TooLong(page_bytes_max));
        }
        // A page that never ends must leave memory for the other targets.
        if needed > submit.body_bytes_max() {
            return Err(Failure::OverBudget.into());
        }
        if needed > text.capacity() {
            let capacity = (2 * needed).min(page_bytes_max).min(submit.body_bytes_max());
            slot.grow(capacity as u64)?;
            text.reserve_exact(capacity - text.len());
        }
        text.extend_from_slice(piece);
        Ok(())
    }
}

fn read(path: &Path) -> Result<String, Error> {
    std::fs::read_to_string(path).map_err(|source| Error::File { path: path.to_owned(), source })
}
