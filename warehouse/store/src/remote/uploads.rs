//! Sends requests with a large body, and gives them up only when they stall.
//!
//! The client of `object_store` limits the total time of a request, and does not show how much of a body has been sent.
//! So a large request is signed by `object_store`, and then sent through a second client with the same connection
//! options.
use crate::patience::{Patience, Stalled};
use http_body_util::BodyExt;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Certificate, Client, NoProxy, Proxy, RequestBuilder};
use std::io;
use std::time::Duration;
use tokio::sync::OnceCell;

/// A body of this size or more has no limit on its total time. A smaller body is sent within the default timeout even
/// at about a kilobyte a second.
pub const UNHURRIED_BYTES_MIN: usize = 32 << 10;

#[derive(Debug)]
pub(super) struct Uploads {
    options: ClientOptions,
    /// Built at the first upload, because building a client loads the system's certificates, and readers never upload.
    client: OnceCell<Client>,
    patience: Patience,
}

fn duration(options: &ClientOptions, key: ClientConfigKey) -> Option<Duration> {
    humantime::parse_duration(&options.get_config_value(&key)?).ok()
}

fn is_on(options: &ClientOptions, key: ClientConfigKey) -> bool {
    options.get_config_value(&key).is_some_and(|value| crate::settings::is_on(&value))
}

fn build_client(options: &ClientOptions) -> reqwest::Result<Client> {
    let text = |key| options.get_config_value(&key);
    let mut builder = Client::builder()
        .user_agent(text(ClientConfigKey::UserAgent).unwrap_or_else(|| "metlog".to_owned()))
        .danger_accept_invalid_certs(is_on(options, ClientConfigKey::AllowInvalidCertificates))
        .https_only(!is_on(options, ClientConfigKey::AllowHttp))
        .no_gzip();
    if let Some(timeout) = duration(options, ClientConfigKey::ConnectTimeout) {
        builder = builder.connect_timeout(timeout);
    }
    if let Some(timeout) = duration(options, ClientConfigKey::PoolIdleTimeout) {
        builder = builder.pool_idle_timeout(timeout);
    }
    if is_on(options, ClientConfigKey::Http1Only) {
        builder = builder.http1_only();
    }
    if is_on(options, ClientConfigKey::Http2Only) {
        builder = builder.http2_prior_knowledge();
    }
    if let Some(url) = text(ClientConfigKey::ProxyUrl) {
        let excluded = text(ClientConfigKey::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
        builder = builder.proxy(Proxy::all(url)?.no_proxy(excluded));
        if let Some(certificate) = text(ClientConfigKey::ProxyCaCertificate) {
            builder = builder.add_root_certificate(Certificate::from_pem(certificate.as_bytes())?);
        }
    }
    builder.build()
}

/// Converts an error for `object_store`, which decides by the kind whether to retry. The URL is left out, since it may
/// hold a signature.
fn http_error(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
    HttpError::new(kind, error.without_url())
}

async fn exchange(request: RequestBuilder) -> reqwest::Result<HttpResponse> {
    let received = request.send().await?;
    let status = received.status();
    let headers = received.headers().clone();
    let mut response = HttpResponse::new(received.bytes().await?.into());
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    Ok(response)
}

impl Uploads {
    pub(super) fn new(options: &ClientOptions) -> Uploads {
        let timeout = duration(options, ClientConfigKey::Timeout).unwrap_or(Duration::MAX);
        let patience = Patience::new(timeout).allowing_for_buffers();
        Uploads { options: options.clone(), client: OnceCell::new(), patience }
    }

    pub(super) async fn execute(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let client = self.client.get_or_try_init(async || build_client(&self.options)).await.map_err(http_error)?;
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let length = body.len();
        // `Patience::send` sets this header again together with the body.
        head.headers.remove(CONTENT_LENGTH);
        let request = client.request(head.method, head.uri.to_string()).headers(head.headers);
        match self.patience.send(request, body, exchange).await {
            Ok(response) => response.map_err(http_error),
            Err(Stalled(waited)) => {
                self.patience.grow(length);
                let message = format!("timed out: an upload made no progress for {waited:?}; see the option `timeout`");
                Err(HttpError::new(HttpErrorKind::Timeout, io::Error::new(io::ErrorKind::TimedOut, message)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Store, open_store};
    use axum::extract::Request;
    use futures::StreamExt;
    use object_store::ObjectStoreExt;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    const TIMEOUT: Duration = Duration::from_millis(500);

    async fn bucket(server: axum::Router) -> Store {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async { axum::serve(listener, server).await });
        let timeout = format!("{}ms", TIMEOUT.as_millis());
        let options = [
            ("endpoint", endpoint.as_str()),
            ("access_key_id", "made-up-id"),
            ("secret_access_key", "made-up-key"),
            ("timeout", timeout.as_str()),
        ];
        open_store("s3://bucket", &options.map(|(key, value)| (key.to_owned(), value.to_owned())), []).unwrap()
    }

    #[tokio::test]
    async fn upload_that_makes_progress_outlasts_the_timeout_and_is_sent_once() {
        const BYTES: usize = 8 << 20;
        let received = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&received);
        let read_slowly = move |request: Request| async move {
            let mut pieces = request.into_body().into_data_stream();
            while let Some(Ok(piece)) = pieces.next().await {
                counter.fetch_add(piece.len(), Ordering::SeqCst);
                tokio::time::sleep(TIMEOUT.mul_f64(3.0 * piece.len() as f64 / BYTES as f64)).await;
            }
            [("etag", "\"1\"")]
        };
        let store = bucket(axum::Router::new().fallback(read_slowly)).await;
        store.objects.put(&"object".into(), vec![7; BYTES].into()).await.unwrap();
        assert_eq!(received.load(Ordering::SeqCst), BYTES);
    }

    #[tokio::test]
    async fn upload_that_stalls_fails_and_names_the_option() {
        let store = bucket(axum::Router::new().fallback(std::future::pending::<()>)).await;
        let error = store.objects.put(&"object".into(), vec![7; 64 << 10].into()).await.unwrap_err();
        assert!(metlog_runtime::error::with_causes(&error).contains("the option `timeout`"), "{error}");
    }
}
