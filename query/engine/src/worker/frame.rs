//! The wire format of the channel between the server and a worker. Integers are little-endian.
//!
//! ```text
//! kind (1 byte) | request id (4 bytes) | payload length (4 bytes) | payload
//! ```
use crate::scan::store::cache::ENTRY_BYTES_MAX;
use crate::scan::store::shared_listings::LISTING_BYTES_MAX;
use std::io::{self, Read, Write};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size of the kind, the request id and the payload length.
const HEADER_BYTES: usize = 1 + 4 + 4;

/// Maximum payload that a worker accepts from its server.
pub(crate) const BYTES_MAX_TO_WORKER: usize = 256 << 20;

/// Maximum payload that the server accepts from a worker. The largest payload is a listing of the object store, whose
/// size JSON escaping can double.
pub(crate) const BYTES_MAX_TO_SERVER: usize = 2 * LISTING_BYTES_MAX + 1_024;
const _: () = assert!(ENTRY_BYTES_MAX <= LISTING_BYTES_MAX, "an entry of the object cache must fit into a frame");

/// The type of a frame. Each variant's comment begins with the side that sends the frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub(crate) enum FrameKind {
    /// Server: [`super::messages::Setup`], sent once at the start.
    Setup = 1,
    /// Server: a [`super::messages::Query`] to run.
    Query = 2,
    /// Server: the reply to the request with this id.
    Reply = 3,
    /// Server: why the request with this id failed, as text.
    Refusal = 4,
    /// Worker: ready for queries.
    Ready = 16,
    /// Worker: take a snapshot of the hot rows; the reply is [`super::messages::Taken`].
    Take = 17,
    /// Worker: read rows of that snapshot ([`crate::scan::hot::Request`]); the reply is written by
    /// [`super::messages::write_hot_reply`].
    Rows = 18,
    /// Worker: read from a file with hot rows that are no longer in memory ([`super::messages::BytesOf`]); the reply is
    /// the bytes, or empty at the end of the file.
    Bytes = 19,
    /// Worker: read the table `senders`, which exists only in the server's memory; the reply is an Arrow stream.
    Senders = 20,
    /// Worker: the result begins ([`super::messages::Begin`]).
    Begin = 21,
    /// Worker: the next chunk of the result.
    Body = 22,
    /// Worker: the result is complete ([`super::messages::Done`]).
    Done = 23,
    /// Worker: the query failed, before or during the result ([`super::messages::Failed`]).
    Failed = 24,
    /// Worker: scan progress ([`crate::Scanned`]).
    Progress = 25,
    /// Worker: a key of the object cache; the reply is the cached bytes, or empty on a miss.
    CacheGet = 26,
    /// Worker: a key of the object cache, followed by the bytes to cache. There is no reply.
    CachePut = 27,
    /// Worker: a request about the other servers that receive data ([`super::peers::Request`]).
    Peers = 28,
    /// Worker: ask for a listing that workers share ([`crate::scan::store::shared_listings::Request`]). The reply may
    /// wait until another worker has made the listing, so replies to later requests may come first.
    AskListing = 29,
    /// Worker: a listing for other workers to use ([`crate::scan::store::shared_listings::Delivery`]). There is no
    /// reply.
    DeliverListing = 30,
    /// Worker: ask for the definition of a table in the schema `reports`; the reply is written by
    /// [`super::reports::reply`].
    Report = 31,
    /// Worker: ask for the names in the schema `reports`; the reply is written by [`super::reports::names_reply`].
    ReportNames = 32,
}

/// One message on the channel. A reply has the `id` of the request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: FrameKind,
    pub(crate) id: u32,
    pub(crate) payload: Vec<u8>,
}

impl Frame {
    pub(crate) fn new(kind: FrameKind, id: u32, payload: Vec<u8>) -> Frame {
        Frame { kind, id, payload }
    }

    /// Creates a frame with `value` as a JSON payload.
    ///
    /// # Errors
    /// If serialisation fails.
    pub(crate) fn json(kind: FrameKind, id: u32, value: &impl serde::Serialize) -> io::Result<Frame> {
        Ok(Frame { kind, id, payload: serde_json::to_vec(value)? })
    }

    /// Parses the payload as JSON.
    ///
    /// # Errors
    /// If the payload is not valid JSON for `T`.
    pub(crate) fn value<T: serde::de::DeserializeOwned>(&self) -> io::Result<T> {
        Ok(serde_json::from_slice(&self.payload)?)
    }

    fn header(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        header[0] = self.kind as u8;
        header[1..5].copy_from_slice(&self.id.to_le_bytes());
        header[5..].copy_from_slice(&(self.payload.len() as u32).to_le_bytes());
        header
    }
}

/// Parses and validates the kind, id and length.
fn parse(header: [u8; HEADER_BYTES], bytes_max: usize) -> io::Result<(FrameKind, u32, usize)> {
    let [code, a, b, c, d, length @ ..] = header;
    let length = u32::from_le_bytes(length) as usize;
    match FrameKind::from_repr(code).filter(|_| length <= bytes_max) {
        Some(kind) => Ok((kind, u32::from_le_bytes([a, b, c, d]), length)),
        None => Err(io::Error::new(io::ErrorKind::InvalidData, format!("a frame of kind {code} with {length} bytes"))),
    }
}

/// Writes a frame. This call blocks.
///
/// # Errors
/// If the frame cannot be written in full.
pub(crate) fn write(out: &mut impl Write, frame: &Frame) -> io::Result<()> {
    out.write_all(&frame.header())?;
    out.write_all(&frame.payload)
}

/// Reads a frame. This call blocks.
///
/// # Errors
/// As for [`Read::read_exact`], or if the input is not a valid frame.
pub(crate) fn read(input: &mut impl Read, bytes_max: usize) -> io::Result<Frame> {
    let mut header = [0; HEADER_BYTES];
    input.read_exact(&mut header)?;
    let (kind, id, length) = parse(header, bytes_max)?;
    let mut payload = vec![0; length];
    input.read_exact(&mut payload)?;
    Ok(Frame { kind, id, payload })
}

/// Async version of [`write`].
///
/// # Errors
/// If the frame cannot be written in full.
pub(crate) async fn send(out: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> io::Result<()> {
    out.write_all(&frame.header()).await?;
    out.write_all(&frame.payload).await
}

/// Async version of [`read`]. Cancelling the future may lose part of a frame, which leaves the channel unusable.
///
/// # Errors
/// If the input fails or ends early, or does not hold a valid frame.
pub(crate) async fn receive(input: &mut (impl AsyncRead + Unpin), bytes_max: usize) -> io::Result<Frame> {
    let mut header = [0; HEADER_BYTES];
    input.read_exact(&mut header).await?;
    let (kind, id, length) = parse(header, bytes_max)?;
    let mut payload = vec![0; length];
    input.read_exact(&mut payload).await?;
    Ok(Frame { kind, id, payload })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_read_as_it_was_written() {
        for kind in (0..=u8::MAX).filter_map(FrameKind::from_repr) {
            let frame = Frame::new(kind, 7, b"payload".to_vec());
            let mut bytes = Vec::new();
            write(&mut bytes, &frame).unwrap();
            assert_eq!(read(&mut bytes.as_slice(), 7).unwrap(), frame);
            assert_eq!(read(&mut bytes.as_slice(), 6).unwrap_err().kind(), io::ErrorKind::InvalidData);
            assert_eq!(read(&mut &bytes[..bytes.len() - 1], 7).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        }
        assert_eq!(read(&mut [0; 9].as_slice(), 7).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
