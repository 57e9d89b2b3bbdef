//! Tests that the HTTP sink sends over TLS only to a server whose certificate the system trusts.
//!
//! Trusted certificates come from the process environment, so each test runs its client in a separate process by
//! re-executing this binary.
use axum::Router;
use axum::http::StatusCode;
use axum::routing::any;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use metlog_sink::conformance::sample_batch;
use metlog_sink::http::{Config, Http, UrlTemplate};
use metlog_sink::{Next, Sink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The environment variable that passes the server's URL to the client process.
const URL: &str = "METLOG_TEST_URL";

/// The path of a file in `tests/tls`, which has a self-signed certificate for `localhost` and its key, for tests only.
fn tls_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/tls").join(name)
}

/// Starts a server that accepts everything; returns its port and request count.
async fn server() -> (u16, Arc<AtomicUsize>) {
    let certificate = CertificateDer::from_pem_file(tls_file("certificate.pem")).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(tls_file("key.pem")).expect("a key");
    #[expect(deprecated, reason = "object_store brings ring, and one TLS stack is enough")]
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(vec![certificate], key);
    let acceptor = TlsAcceptor::from(Arc::new(config.expect("a configuration")));
    let answered = Arc::new(AtomicUsize::new(0));
    let counter = answered.clone();
    let count = move || async move {
        counter.fetch_add(1, Ordering::SeqCst);
        StatusCode::CREATED
    };
    let routes = Router::new().route("/{*path}", any(count));
    let listener = tokio::net::TcpListener::bind("localhost:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            let service = TowerToHyperService::new(routes.clone());
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    (port, answered)
}

/// Runs [`client`] in a process that trusts only the certificates in the file `trusted`.
async fn run_client(port: u16, trusted: PathBuf) -> Output {
    let mut client = Command::new(std::env::current_exe().expect("this test"));
    client.args(["--exact", "https::client", "--ignored", "--nocapture"]);
    client.env(URL, format!("https://localhost:{port}/submit/{{logger}}/{{uuid}}")).env("SSL_CERT_FILE", trusted);
    client.env_remove("SSL_CERT_DIR").env("NO_PROXY", "localhost");
    tokio::task::spawn_blocking(move || client.output()).await.expect("it ran").expect("it started")
}

/// The client process: runs the sink's start-up check (`probe`), writes a batch, and prints the outcome of each step.
#[tokio::test]
#[ignore = "the other tests run it, in a process of its own"]
async fn client() {
    let url = std::env::var(URL).expect("only the other tests of this file can run it");
    let folder = tempfile::tempdir().expect("a folder");
    let url = UrlTemplate::parse(&url).expect("a URL");
    let mut sink = Http::new(Config::new(url, folder.path())).expect("a sink");
    let probed = sink.probe().await;
    let written = sink.write(&sample_batch().expect("a batch")).await.map(|_| ());
    for (step, result) in [("probe", probed), ("write", written)] {
        match result {
            Ok(()) => println!("{step}: accepted"),
            Err(error) if error.next == Next::SetAside => println!("{step}: set aside: {error}"),
            Err(error) => println!("{step}: retry: {error}"),
        }
    }
}

#[tokio::test]
async fn documents_go_to_a_server_whose_certificate_is_trusted() {
    let (port, answered) = server().await;
    let output = run_client(port, tls_file("certificate.pem")).await;
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains("probe: accepted") && stdout.contains("write: accepted"), "{output:?}");
    assert_eq!(answered.load(Ordering::SeqCst), 1 + 2, "the probe and two documents");
}

/// Guarantees: an untrusted server gets no request, and the error names the certificate and asks for a retry.
#[tokio::test]
async fn a_server_with_an_untrusted_certificate_gets_nothing() {
    let (port, answered) = server().await;
    let no_certificates = tempfile::NamedTempFile::new().expect("a file");
    let output = run_client(port, no_certificates.path().to_owned()).await;
    let stdout = String::from_utf8_lossy(&output.stdout);
    for prefix in ["probe: retry: ", "write: retry: "] {
        let reason = stdout.lines().find_map(|line| line.split_once(prefix)).map(|(_, reason)| reason);
        assert!(reason.is_some_and(|reason| reason.contains("certificate")), "{output:?}");
    }
    assert_eq!(answered.load(Ordering::SeqCst), 0);
}
