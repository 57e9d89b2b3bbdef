//! TLS for the served addresses: one certificate, reloaded when its file changes.
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert, ServerConfig};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, ServerConnection, StreamOwned};
use tokio_rustls::server::TlsStream;

/// The ALPN identifier for HTTP/2.
pub(super) const HTTP2_ALPN: &[u8] = b"h2";

/// How often the files are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The certificate for the TCP addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsConfig {
    /// A PEM file with the certificate, followed by its chain.
    pub certificate: PathBuf,
    /// A PEM file with the certificate's private key.
    pub key: PathBuf,
    /// The `[listener]` keys whose addresses do not use TLS.
    pub plain: Vec<String>,
}

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the fields")]
pub enum TlsError {
    /// A file cannot be read, or is not the expected PEM.
    #[error("{}: {cause}", file.display())]
    Pem { file: PathBuf, cause: pem::Error },
    #[error("{}: no PEM certificate found", file.display())]
    NoCertificate { file: PathBuf },
    /// The key is of an unsupported kind, or does not belong to the certificate.
    #[error("{}: {cause}", file.display())]
    Key { file: PathBuf, cause: rustls::Error },
    /// The cryptography library does not support the protocol versions.
    #[error(transparent)]
    Versions(rustls::Error),
}

/// Accepts TLS connections, TLS 1.2 and 1.3.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ServerConfig>,
    /// The configuration for line protocols, which has no session tickets. Send-only clients never read the tickets,
    /// and closing a connection with unread data resets the connection.
    lines_config: Arc<ServerConfig>,
    resolver: Arc<CertificateResolver>,
}

/// A certificate that has been read, and is not in use yet.
pub struct Renewal {
    resolver: Arc<CertificateResolver>,
    next: Current,
}

impl Renewal {
    /// Starts using the certificate for new connections.
    pub fn apply(self) {
        *self.resolver.current.lock() = self.next;
    }
}

impl std::fmt::Debug for Renewal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Renewal").field("files", &self.next.files).finish_non_exhaustive()
    }
}

/// A blocking TLS stream.
pub type Blocking<S> = StreamOwned<ServerConnection, S>;

/// The TLS setup for each of a listener's ports.
#[derive(Debug, Clone, Default)]
pub struct PortTls {
    tls: Option<Tls>,
    /// The keys in `[listener]` of the inputs that do not use TLS.
    plain: Vec<String>,
}

impl PortTls {
    /// Loads the certificate that the configuration names, if any.
    ///
    /// # Errors
    /// Same as [`Tls::load`].
    pub fn load(config: Option<&TlsConfig>) -> Result<PortTls, TlsError> {
        let Some(TlsConfig { certificate, key, plain }) = config else { return Ok(PortTls::default()) };
        Ok(PortTls { tls: Some(Tls::read(certificate, key)?), plain: plain.clone() })
    }

    /// The TLS setup that all addresses with TLS share.
    pub fn shared(&self) -> Option<Tls> {
        self.tls.clone()
    }

    /// The TLS setup for the addresses with this key in `[listener]`; `None` if they are plain.
    pub fn for_input(&self, key: &str) -> Option<Tls> {
        let is_plain = self.plain.iter().any(|plain| plain == key);
        if is_plain { None } else { self.tls.clone() }
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls")
    }
}

impl Tls {
    /// Loads a certificate chain and its private key, both in PEM. The files are reloaded when either changes. If a
    /// reload fails, the previous certificate stays in use and the failure is logged.
    ///
    /// # Errors
    /// Which file cannot be used, and why.
    pub fn load(certificate: &Path, key: &Path) -> Result<Tls, String> {
        Tls::read(certificate, key).map_err(|error| error.to_string())
    }

    fn read(certificate: &Path, key: &Path) -> Result<Tls, TlsError> {
        let resolver = Arc::new(CertificateResolver { current: Mutex::new(Current::read(certificate, key)?) });
        #[expect(deprecated, reason = "object_store brings ring, and one TLS stack is enough")]
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Versions)?;
        let mut config = config.with_no_client_auth().with_cert_resolver(resolver.clone());
        config.alpn_protocols = vec![HTTP2_ALPN.to_vec(), b"http/1.1".to_vec()];
        let mut lines_config = config.clone();
        lines_config.send_tls13_tickets = 0;
        Ok(Tls { config: Arc::new(config), lines_config: Arc::new(lines_config), resolver })
    }

    /// Reads the certificate that is to replace this one, from the same files or others.
    ///
    /// # Errors
    /// Which file cannot be used, and why.
    pub fn renewal(&self, certificate: &Path, key: &Path) -> io::Result<Renewal> {
        let next = Current::read(certificate, key).map_err(io::Error::other)?;
        Ok(Renewal { resolver: Arc::clone(&self.resolver), next })
    }

    /// The certificate chain that a new connection gets, in DER.
    pub fn chain(&self) -> Vec<Vec<u8>> {
        self.resolver.key(Instant::now()).cert.iter().map(|certificate| certificate.to_vec()).collect()
    }

    /// Performs the handshake. The caller must apply a timeout.
    ///
    /// # Errors
    /// If negotiation with the client fails.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        TlsAcceptor::from(Arc::clone(&self.config)).accept(stream).await
    }

    /// Wraps a blocking stream in TLS; the handshake happens on the first read.
    ///
    /// # Errors
    /// If the configuration is faulty.
    pub fn blocking<S: io::Read + io::Write>(&self, stream: S) -> io::Result<Blocking<S>> {
        let connection = ServerConnection::new(Arc::clone(&self.lines_config)).map_err(io::Error::other)?;
        Ok(StreamOwned::new(connection, stream))
    }
}

#[derive(Debug)]
struct Files {
    certificate: PathBuf,
    key: PathBuf,
}

impl Files {
    fn read(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        let chain = CertificateDer::pem_file_iter(&self.certificate)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .map_err(|cause| TlsError::Pem { file: self.certificate.clone(), cause })?;
        if chain.is_empty() {
            return Err(TlsError::NoCertificate { file: self.certificate.clone() });
        }
        let key =
            PrivateKeyDer::from_pem_file(&self.key).map_err(|cause| TlsError::Pem { file: self.key.clone(), cause })?;
        #[expect(deprecated, reason = "object_store brings ring, and one TLS stack is enough")]
        let certified = CertifiedKey::from_der(chain, key, &ring::default_provider());
        certified.map(Arc::new).map_err(|cause| TlsError::Key { file: self.key.clone(), cause })
    }

    /// Each file's modification time.
    fn modified_times(&self) -> [Option<SystemTime>; 2] {
        [&self.certificate, &self.key].map(|file| std::fs::metadata(file).and_then(|metadata| metadata.modified()).ok())
    }
}

/// The certificate in use, with its files' modification times and when those were last checked.
struct Current {
    files: Files,
    modified_times: [Option<SystemTime>; 2],
    checked_at: Instant,
    key: Arc<CertifiedKey>,
}

impl Current {
    fn read(certificate: &Path, key: &Path) -> Result<Current, TlsError> {
        let files = Files { certificate: certificate.to_owned(), key: key.to_owned() };
        Ok(Current { modified_times: files.modified_times(), checked_at: Instant::now(), key: files.read()?, files })
    }
}

/// Provides the certificate for each handshake, and reloads it if its files have changed.
struct CertificateResolver {
    current: Mutex<Current>,
}

impl std::fmt::Debug for CertificateResolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateResolver").finish_non_exhaustive()
    }
}

impl CertificateResolver {
    /// The certificate and key for a handshake. Reloads changed files, at most once per [`CHECK_INTERVAL`].
    fn key(&self, now: Instant) -> Arc<CertifiedKey> {
        let mut current = self.current.lock();
        if now.duration_since(current.checked_at) < CHECK_INTERVAL {
            return Arc::clone(&current.key);
        }
        current.checked_at = now;
        let modified_times = current.files.modified_times();
        if modified_times != current.modified_times {
            // A failed read is tried again: correcting a file's permissions does not change its modification time.
            match current.files.read() {
                Ok(key) => {
                    tracing::info!("certificate reloaded");
                    current.modified_times = modified_times;
                    current.key = key;
                }
                Err(error) => tracing::error!("cannot reload the certificate: {error}"),
            }
        }
        Arc::clone(&current.key)
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.key(Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_used_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let certificate = folder.path().join("certificate.pem");
        let key = folder.path().join("key.pem");
        let error = Tls::load(&certificate, &key).unwrap_err();
        assert!(error.contains("certificate.pem"), "{error}");
        std::fs::write(&certificate, "nothing").unwrap();
        let error = Tls::load(&certificate, &key).unwrap_err();
        assert!(error.contains("certificate.pem"), "{error}");
    }

    #[test]
    fn a_failed_reload_is_tried_again_though_the_files_have_the_same_times() {
        let folder = tempfile::tempdir().unwrap();
        let certificate = folder.path().join("certificate.pem");
        let key = folder.path().join("key.pem");
        let write = |path: &Path, text: &str, modified_seconds: u64| {
            std::fs::write(path, text).unwrap();
            let modified = SystemTime::UNIX_EPOCH + Duration::from_secs(modified_seconds);
            std::fs::File::open(path).unwrap().set_modified(modified).unwrap();
        };
        let [old, renewed] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
        write(&certificate, &old.cert.pem(), 1);
        write(&key, &old.signing_key.serialize_pem(), 1);
        let resolver = CertificateResolver { current: Mutex::new(Current::read(&certificate, &key).unwrap()) };
        let start = Instant::now();

        write(&certificate, &renewed.cert.pem(), 2);
        write(&key, "unreadable", 2);
        assert_eq!(&resolver.key(start + CHECK_INTERVAL).cert[0], old.cert.der());

        write(&key, &renewed.signing_key.serialize_pem(), 2);
        assert_eq!(&resolver.key(start + 2 * CHECK_INTERVAL).cert[0], renewed.cert.der());
    }
}
