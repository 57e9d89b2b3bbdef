//! Requests to a running server's HTTP API.
use crate::arguments::ServerOptions;
use crate::config;
use crate::config::PORT_QUERY;
use crate::failure::Failure;
use metlog_runtime::boxed;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Request, RequestBuilder, Response, StatusCode, Url};
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::OnceCell;

/// The time limit for connecting. Only `get_with_timeout` also limits the wait for a response. Other requests rely on
/// the server's own time limits.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit of a whole request in `get_with_timeout`.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// A client for the HTTP API of one server.
#[derive(Debug)]
pub struct ApiClient {
    base: Url,
    client: Client,
    /// Repeats a request over plain HTTP that was redirected, and follows the redirect, also to HTTPS.
    following: OnceCell<Client>,
    token: Option<String>,
}

impl ApiClient {
    /// Determines which server to use, without contacting it.
    ///
    /// # Errors
    /// If the configuration or address is invalid, or the CA file cannot be read.
    pub fn new(options: &ServerOptions) -> Result<ApiClient, Failure> {
        let mut ca_file = options.ca_file.clone().or_else(|| std::env::var_os("METLOG_CA_FILE").map(PathBuf::from));
        let address = match &options.server {
            Some(address) => address.trim_end_matches('/').to_owned(),
            None => {
                let config = config::look_into(options.config.as_deref())?;
                let scheme = if config.access.tls.is_some() { "https" } else { "http" };
                // When the address comes from the server's own configuration, the certificate named there is trusted
                // too.
                ca_file = ca_file.or(config.access.tls.map(|tls| tls.certificate));
                let first = config.query.listen.first().copied();
                let bound = first.unwrap_or(SocketAddr::from(([127, 0, 0, 1], PORT_QUERY)));
                format!("{scheme}://{}", reachable(&bound.to_string()))
            }
        };
        let url = if address.contains("://") { format!("{address}/") } else { format!("http://{address}/") };
        let base = Url::parse(&url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
            .ok_or_else(|| Failure::usage(format!("--server: `{address}` is not a valid host:port")))?;
        let mut client = builder();
        if base.scheme() == "http" {
            // Reading the system's certificates costs more than most commands. Only a redirect can make them necessary.
            client = client.tls_built_in_root_certs(false).redirect(Policy::none());
        } else {
            for certificate in ca_file.as_deref().map(certificates).transpose()?.into_iter().flatten() {
                client = client.add_root_certificate(certificate);
            }
        }
        let token = options
            .access_token
            .clone()
            .or_else(|| std::env::var("METLOG_TOKEN").ok())
            .filter(|token| !token.is_empty());
        Ok(ApiClient { base, client: client.build().map_err(Failure::failed)?, following: OnceCell::new(), token })
    }

    /// The server's host and port, for use in messages.
    pub fn address(&self) -> &str {
        self.base.authority()
    }

    /// Sends a GET request for `path` with these parameters.
    ///
    /// # Errors
    /// If there is no response. A response may still be an error: see [`ApiClient::error`].
    pub async fn get(&self, path: &str, pairs: &[(&str, &str)]) -> Result<Response, Failure> {
        let mut url = self.url(path);
        if !pairs.is_empty() {
            url.query_pairs_mut().extend_pairs(pairs);
        }
        self.send(self.client.get(url)).await
    }

    /// Like [`ApiClient::get`], but gives up after `STATUS_TIMEOUT`. This suits requests that should be quick.
    ///
    /// # Errors
    /// If there is no response in time.
    pub async fn get_with_timeout(&self, path: &str, pairs: &[(&str, &str)]) -> Result<Response, Failure> {
        let mut url = self.url(path);
        url.query_pairs_mut().extend_pairs(pairs);
        self.send(self.client.get(url).timeout(STATUS_TIMEOUT)).await
    }

    /// Sends a POST request to `path` with a JSON body.
    ///
    /// # Errors
    /// As for [`ApiClient::get`].
    pub async fn post(&self, path: &str, body: &serde_json::Value, accept: &str) -> Result<Response, Failure> {
        self.send(self.client.post(self.url(path)).header("accept", accept).json(body)).await
    }

    /// Sends a POST request with a form as its body.
    ///
    /// # Errors
    /// As for [`ApiClient::get`].
    pub async fn post_form(&self, path: &str, form: &[(&str, String)], accept: &str) -> Result<Response, Failure> {
        self.send(self.client.post(self.url(path)).header("accept", accept).form(form)).await
    }

    /// The path under which a proxy shows the server, or an empty one.
    fn sub_path(&self) -> &str {
        self.base.path().trim_end_matches('/')
    }

    fn url(&self, path: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}{path}", self.sub_path()));
        url
    }

    #[boxed]
    async fn send(&self, request: RequestBuilder) -> Result<Response, Failure> {
        let request = self.token.iter().fold(request, |request, token| request.bearer_auth(token));
        let request = request.build().map_err(Failure::failed)?;
        let repeated = request.try_clone().filter(|_| !self.sub_path().is_empty());
        let response = self.execute(request).await?;
        match repeated {
            // The path of the address may be a page's, as in a copied link, rather than a sub-path.
            Some(mut request) if is_unknown_path(&response) => {
                let path = request.url().path()[self.sub_path().len()..].to_owned();
                request.url_mut().set_path(&path);
                self.execute(request).await
            }
            _ => Ok(response),
        }
    }

    async fn execute(&self, request: Request) -> Result<Response, Failure> {
        let repeated = request.try_clone().filter(|_| self.base.scheme() == "http");
        let mut response = self.client.execute(request).await;
        if let Some(request) = repeated
            && response.as_ref().is_ok_and(|response| response.status().is_redirection())
        {
            let following = self.following.get_or_try_init(async || builder().build()).await;
            response = following.map_err(Failure::failed)?.execute(request).await;
        }
        response.map_err(|error| {
            let address = self.address();
            if error.is_connect() {
                return Failure::failed(format!("cannot connect to {address}: is `metlog up` running there?"));
            }
            Failure::failed(format!("{address}: {}", root_cause(&error)))
        })
    }

    /// Returns the response if its status is one of success.
    ///
    /// # Errors
    /// The server's message, for any other status.
    pub async fn successful(&self, response: Response) -> Result<Response, Failure> {
        if response.status().is_success() { Ok(response) } else { Err(self.error(response).await) }
    }

    /// Reads the body of a response from `path` as JSON, whatever its status.
    ///
    /// # Errors
    /// If the body is cut off, or is not the expected JSON.
    pub async fn decode<T: DeserializeOwned>(&self, path: &str, response: Response) -> Result<T, Failure> {
        response.json().await.map_err(|error| Failure::failed(format!("{}{path}: {error}", self.address())))
    }

    /// Converts an error response into a failure with the server's message.
    pub async fn error(&self, response: Response) -> Failure {
        self.error_at(response, TextOffset::default()).await
    }

    /// Like [`ApiClient::error`], for a query that starts at `place` in a file. The error's position refers to the
    /// file.
    #[boxed]
    pub async fn error_at(&self, response: Response, place: TextOffset) -> Failure {
        let status = response.status();
        let body = response.text().await.unwrap_or_default();
        let error = serde_json::from_str::<serde_json::Value>(&body).unwrap_or_default()["error"].take();
        // Most routes return `error` as an object with a `message`. In the Prometheus-compatible routes, `error` is the
        // message itself.
        let Some(message) = error["message"].as_str().or(error.as_str()) else {
            return Failure::failed(format!("{}: {status}: {}", self.address(), body.trim()));
        };
        match (error["line"].as_u64(), error["column"].as_u64()) {
            (Some(line), Some(column)) => Failure::failed(format!("{}: {message}", place.plus(line, column))),
            _ => Failure::failed(message),
        }
    }
}

fn builder() -> ClientBuilder {
    // Proxy variables in the environment are meant for the internet, not for requests to a metlog server.
    Client::builder().no_proxy().connect_timeout(CONNECT_TIMEOUT)
}

/// True if metlog itself, and not a proxy, says that it has no such route.
fn is_unknown_path(response: &Response) -> bool {
    response.status() == StatusCode::NOT_FOUND && response.headers().contains_key(metlog_http::error::UNKNOWN_PATH)
}

/// Where a substring starts in the enclosing text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TextOffset {
    /// The number of lines before the substring.
    pub lines: u64,
    /// The number of characters before the substring on its first line.
    pub columns: u64,
}

impl TextOffset {
    /// Converts a 1-based line and column in the substring to `line:column` in the enclosing text.
    pub fn plus(self, line: u64, column: u64) -> String {
        let before = if line == 1 { self.columns } else { 0 };
        format!("{}:{}", line + self.lines, column + before)
    }
}

/// Returns the message of the last error in the chain of sources.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().map(ToString::to_string).unwrap_or_default()
}

fn certificates(file: &Path) -> Result<Vec<reqwest::Certificate>, Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::failed(format!("{}: {error}", file.display()));
    let pem = std::fs::read(file).map_err(|error| failed(&error))?;
    reqwest::Certificate::from_pem_bundle(&pem).map_err(|error| failed(&error))
}

/// Converts a bound address to one that can be sent to: `0.0.0.0:5565` becomes `127.0.0.1:5565`, and the path
/// `/run/metlog` becomes `unix:/run/metlog`.
pub fn reachable(bound: &str) -> String {
    match bound.rsplit_once(':') {
        _ if bound.starts_with('/') => format!("unix:{bound}"),
        Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        _ => bound.to_owned(),
    }
}

/// Creates a single-threaded runtime, which is enough for a command that makes a few requests.
///
/// # Errors
/// If the system lacks the resources for a runtime.
pub fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(address: &str) -> Result<ApiClient, Failure> {
        ApiClient::new(&ServerOptions { server: Some(address.to_owned()), ..ServerOptions::default() })
    }

    #[test]
    fn accepts_addresses_with_or_without_scheme() {
        for address in ["127.0.0.1:5580", "http://127.0.0.1:5580/", "127.0.0.1:5580/"] {
            assert_eq!(server(address).unwrap().address(), "127.0.0.1:5580");
        }
        assert_eq!(server("not an address").unwrap_err().parts().0, 2);
    }

    #[test]
    fn bound_addresses_become_ones_to_send_to() {
        for (bound, reached) in [
            ("0.0.0.0:5565", "127.0.0.1:5565"),
            ("[::]:5565", "[::1]:5565"),
            ("127.0.0.1:1", "127.0.0.1:1"),
            ("/run/m.sock", "unix:/run/m.sock"),
        ] {
            assert_eq!(reachable(bound), reached);
        }
    }

    #[test]
    fn connection_failure_names_the_address() {
        let free = "127.0.0.1:1";
        let server = server(free).unwrap();
        let failure = runtime().unwrap().block_on(server.get("/health", &[])).unwrap_err();
        assert_eq!(failure.parts(), (1, format!("cannot connect to {free}: is `metlog up` running there?").as_str()));
    }
}
