//! The form of every message in this crate: a head in JSON, followed by a body of raw bytes. Both ends are the same
//! build, so there is no versioning.
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;

/// The room that a message leaves for its head.
pub(crate) const HEAD_BYTES_MAX: usize = 64 << 10;

/// JSON in its compact form never contains this byte.
const END_OF_HEAD: u8 = b'\n';

pub(crate) fn pack(head: &impl Serialize, body: &[u8]) -> io::Result<Bytes> {
    let mut packet = serde_json::to_vec(head)?;
    packet.push(END_OF_HEAD);
    packet.extend_from_slice(body);
    Ok(packet.into())
}

pub(crate) fn unpack<H: DeserializeOwned>(packet: &Bytes) -> io::Result<(H, Bytes)> {
    let end = packet.iter().position(|byte| *byte == END_OF_HEAD).ok_or(io::ErrorKind::InvalidData)?;
    Ok((serde_json::from_slice(&packet[..end])?, packet.slice(end + 1..)))
}
