//! TLS for scraping: the certificate authorities that a scrape trusts, and its client certificate.
use reqwest::{ClientBuilder, Identity};
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

/// The name of the error with which `rustls` refuses a server certificate that is marked as a CA. The error's type is
/// not exported.
const MARKED_AS_AUTHORITY: &str = "CaUsedAsEndEntity";

/// Why a job's TLS files cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("`{0}` has no valid certificate")]
    NoCertificate(&'static str),
    #[error("`key_file` does not have the private key of `cert_file`")]
    NoKey,
    #[error(transparent)]
    Setup(#[from] rustls::Error),
}

/// The contents of a job's TLS files, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    pub authorities: Option<String>,
    pub certificate: Option<String>,
    pub key: Option<String>,
}

/// Omits the contents, which include the private key.
impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Files")
    }
}

impl Files {
    /// Configures an HTTP client with these files. Without `authorities`, the client keeps its default roots.
    pub(super) fn configure(&self, client: ClientBuilder) -> Result<ClientBuilder, Error> {
        #[expect(deprecated, reason = "object_store brings ring, and one TLS stack is enough")]
        let provider = Arc::new(ring::default_provider());
        let key = self.key.as_deref().unwrap_or_default();
        let mut client_identity = None;
        if let Some(certificate) = &self.certificate {
            let chain = certificates("cert_file", certificate)?;
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| Error::NoKey)?;
            // Check that the key belongs to the certificate.
            CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider).map_err(|_| Error::NoKey)?;
            client_identity = Some((chain, key));
        }
        // Without `ca_file`, reqwest's own TLS setup is enough. With it, the client needs the custom `Verifier`.
        let Some(authorities) = &self.authorities else {
            let Some(certificate) = &self.certificate else { return Ok(client) };
            let identity = Identity::from_pem(format!("{certificate}\n{key}").as_bytes());
            return Ok(client.identity(identity.map_err(|_| Error::NoKey)?));
        };
        let trusted = certificates("ca_file", authorities)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider)).build();
        let verifier = Verifier { standard: standard.map_err(|_| Error::NoCertificate("ca_file"))?, trusted };
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(client.use_preconfigured_tls(match client_identity {
            Some((chain, key)) => config.with_client_auth_cert(chain, key)?,
            None => config.with_no_client_auth(),
        }))
    }
}

fn certificates(setting: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let parsed = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    parsed.ok().filter(|parsed| !parsed.is_empty()).ok_or(Error::NoCertificate(setting))
}

/// Verifies as usual, but also accepts a server certificate that is itself in `ca_file`, as Prometheus does. `openssl
/// req -x509` marks a self-signed certificate as a CA, and `rustls` refuses a CA as a server's certificate.
#[derive(Debug)]
struct Verifier {
    standard: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let outcome = self.standard.verify_server_cert(certificate, intermediates, name, ocsp_response, now);
        let Err(rustls::Error::InvalidCertificate(refusal)) = &outcome else { return outcome };
        // `rustls` checks the period of validity first, so neither of these errors hides an expired certificate.
        let lacks_only_an_issuer = match refusal {
            CertificateError::Other(cause) => format!("{cause:?}").contains(MARKED_AS_AUTHORITY),
            refusal => *refusal == CertificateError::UnknownIssuer,
        };
        if !lacks_only_an_issuer || !self.trusted.iter().any(|trusted| trusted.as_ref() == certificate.as_ref()) {
            return outcome;
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn self_signed(until_year: i32) -> CertificateDer<'static> {
        let mut params = rcgen::CertificateParams::new(["exporter".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_self_signed_certificate_must_be_listed_valid_and_for_the_target() {
        let [valid, expired, unlisted] = [4000, 2000, 4000].map(self_signed);
        let trusted = vec![valid.clone(), expired.clone()];
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.clone());
        #[expect(deprecated, reason = "object_store brings ring, and one TLS stack is enough")]
        let standard = WebPkiServerVerifier::builder_with_provider(roots.into(), ring::default_provider().into());
        let verifier = Verifier { standard: standard.build().unwrap(), trusted };
        let accepts = |certificate, name: &str| {
            verifier.verify_server_cert(certificate, &[], &name.try_into().unwrap(), &[], UnixTime::now()).is_ok()
        };
        assert!(accepts(&valid, "exporter"));
        assert!(!accepts(&valid, "other") && !accepts(&expired, "exporter") && !accepts(&unlisted, "exporter"));
    }
}
