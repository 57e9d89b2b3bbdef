//! The format of every message in this crate: a JSON head, a newline, and a body of raw bytes. Both ends run the same
//! build, so the format has no version.
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;

/// The bytes that size limits reserve for a message's head.
pub(crate) const HEAD_BYTES_MAX: usize = 64 << 10;

/// Compact JSON never contains a raw newline.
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
