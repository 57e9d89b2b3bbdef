//! The secret that the hosts of the fleet share, and the signatures that are made with it.
//!
//! A signature proves that the caller knows the secret, without revealing it. It covers the address that is called, and
//! the ticket, which is the request's body:
//!
//! ```text
//! authorization: Metlog-HMAC-SHA256 <hex of HMAC(key = "Bearer <secret>", "<address>\n<ticket>")>
//! ```
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use std::fmt;
use std::net::SocketAddr;
use subtle::ConstantTimeEq;
use tonic::metadata::AsciiMetadataValue;

/// The prefix of a signed call's `authorization` header.
pub(crate) const SIGNED: &str = "Metlog-HMAC-SHA256 ";

/// The secret that all hosts of a fleet share.
#[derive(Clone, PartialEq)]
pub struct Token {
    /// The key of signatures.
    key: String,
}

impl Token {
    /// Creates the token. Returns `None` unless `secret` has at least 16 characters, all of them visible ASCII.
    pub fn new(secret: &str) -> Option<Token> {
        let is_valid = secret.len() >= 16 && secret.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then(|| Token { key: format!("Bearer {secret}") })
    }

    /// Returns the `authorization` header of one call. The ticket names the receiving process and what the caller may
    /// read.
    ///
    /// The address is signed too, because callers learn it from an object in the warehouse. An attacker who can write
    /// there could otherwise publish their own address under a real listener's name and ID, and replay the signed calls
    /// that arrive there to the real listener.
    pub(crate) fn sign(&self, address: SocketAddr, ticket: &[u8]) -> Option<AsciiMetadataValue> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.key.as_bytes()).ok()?;
        mac.update(format!("{address}\n").as_bytes());
        mac.update(ticket);
        let mut header: AsciiMetadataValue =
            format!("{SIGNED}{}", hex::encode(mac.finalize().into_bytes())).parse().ok()?;
        header.set_sensitive(true);
        Some(header)
    }

    pub(crate) fn is_signature(&self, header: &[u8], address: SocketAddr, ticket: &[u8]) -> bool {
        self.sign(address, ticket).is_some_and(|expected| equal(header, &expected))
    }
}

fn equal(given: &[u8], expected: &AsciiMetadataValue) -> bool {
    Sha256::digest(given).as_slice().ct_eq(Sha256::digest(expected.as_encoded_bytes()).as_slice()).into()
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}
