//! Inflates compressed requests incrementally, so that a few bytes cannot expand beyond the request size limit.
use super::failure::Failure;
use super::submit::Room;
use axum::http::{HeaderMap, header};
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use std::io::Read;

/// Bytes inflated per step.
const STEP_BYTES: usize = 256 << 10;
/// The memory to reserve, as a multiple of the output so far. A growing vector may allocate twice its length.
const COPIES: usize = 2;
/// The first bytes of Snappy's framing format. No valid block starts like this.
const SNAPPY_FRAMED: &[u8] = b"\xff\x06\0\0sNaPpY";

/// The error for an unknown content encoding.
pub(crate) const UNSUPPORTED: &str = "the content encoding must be gzip, deflate, zstd, snappy or identity";

/// How a body is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Uncompressed.
    Identity,
    /// `gzip`
    Gzip,
    /// `deflate`: zlib.
    Deflate,
    /// `zstd`
    Zstd,
    /// `snappy`: framed or a single block. Senders use the name for both.
    Snappy,
}

impl Encoding {
    /// Parses the name in a header; `None` if it is unknown.
    pub(crate) fn from_name(name: &str) -> Option<Encoding> {
        match name.trim().to_ascii_lowercase().as_str() {
            "" | "identity" => Some(Encoding::Identity),
            "gzip" | "x-gzip" => Some(Encoding::Gzip),
            "deflate" => Some(Encoding::Deflate),
            "zstd" => Some(Encoding::Zstd),
            "snappy" | "x-snappy-framed" => Some(Encoding::Snappy),
            _ => None,
        }
    }

    /// The encoding of an HTTP body; `None` if it is unknown.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Encoding> {
        match headers.get(header::CONTENT_ENCODING) {
            Some(name) => Encoding::from_name(name.to_str().ok()?),
            None => Some(Encoding::Identity),
        }
    }
}

/// Decompresses a body, and grows the reservation in `room` to hold the result.
///
/// # Errors
/// If the body is invalid or exceeds `bytes_max`, or there is no memory for it.
pub(crate) fn inflate(
    encoding: Encoding,
    body: Vec<u8>,
    bytes_max: usize,
    room: &mut Room,
) -> Result<Vec<u8>, Failure> {
    match encoding {
        Encoding::Identity if body.len() > bytes_max => Err(Failure::TooLong(bytes_max)),
        Encoding::Identity => Ok(body),
        Encoding::Gzip => read(MultiGzDecoder::new(&body[..]), body.len(), COPIES, bytes_max, room),
        Encoding::Deflate => read(ZlibDecoder::new(&body[..]), body.len(), COPIES, bytes_max, room),
        // Streaming encoders write nothing for an empty message.
        Encoding::Zstd | Encoding::Snappy if body.is_empty() => Ok(body),
        Encoding::Zstd => {
            let decoder = zstd::Decoder::with_buffer(&body[..]).map_err(invalid)?;
            // The decoder's window holds up to another copy of the output.
            read(decoder, body.len(), COPIES + 1, bytes_max, room)
        }
        Encoding::Snappy if body.starts_with(SNAPPY_FRAMED) => {
            read(snap::read::FrameDecoder::new(&body[..]), body.len(), COPIES, bytes_max, room)
        }
        Encoding::Snappy => {
            let length = snap::raw::decompress_len(&body).map_err(invalid)?;
            if length > bytes_max {
                return Err(Failure::TooLong(bytes_max));
            }
            room.grow(body.len() + length)?;
            snap::raw::Decoder::new().decompress_vec(&body).map_err(invalid)
        }
    }
}

/// Reads a decoder to its end, reserving `compressed_bytes` bytes plus `copies` times the output so far.
fn read(
    mut decoder: impl Read,
    compressed_bytes: usize,
    copies: usize,
    bytes_max: usize,
    room: &mut Room,
) -> Result<Vec<u8>, Failure> {
    let mut inflated = Vec::new();
    loop {
        room.grow(compressed_bytes + copies * (inflated.len() + STEP_BYTES).min(bytes_max))?;
        let read_bytes = (&mut decoder).take(STEP_BYTES as u64).read_to_end(&mut inflated).map_err(invalid)?;
        if read_bytes == 0 {
            return Ok(inflated);
        }
        if inflated.len() > bytes_max {
            return Err(Failure::TooLong(bytes_max));
        }
    }
}

fn invalid(error: impl std::error::Error) -> Failure {
    Failure::Invalid(format!("the body cannot be decompressed: {error}"))
}
