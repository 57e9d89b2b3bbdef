//! The *envelope*: the request body in which a host sends a journal segment to a gateway, which stores it for the host.
//!
//! An envelope is one zstd frame with a checksum. The frame holds:
//!
//! ```text
//! {"version":1,"listener":"web","segment":7,...}    one line of JSON: the label
//! <state file>                                      the segment's start state, `state_bytes` long
//! <segment file>                                    the rest of `bytes`
//! ```
//!
//! A reader skips unknown fields of the [`Label`], and refuses other versions.
use super::cold::Cold;
use super::replay::Sealed;
use metlog_model::hot::ColdSegment;
use metlog_sink::parquet::{History, Origin};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};

const VERSION: u32 = 1;
const LABEL_BYTES_MAX: u64 = 4 << 10;
/// The fastest compression level, since the forwarding hosts pay for the CPU time.
const LEVEL: i32 = 1;
/// Limits the memory that a frame can make the decoder allocate to 8 MiB.
const WINDOW_LOG_MAX: u32 = 23;

/// The first line of an envelope, which describes the segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    version: u32,
    /// The listener's name, as used in the keys of the segment's objects.
    pub listener: String,
    /// The segment's number, as used in the keys of its objects.
    pub segment: u64,
    /// The number of messages that the host counted in the segment. A gateway that decodes a different number stores
    /// nothing.
    pub messages: u64,
    /// The statsd window that was open when the segment was sealed.
    pub sealed: Option<Sealed>,
    /// Whether the segment began under the host's current name, or under a former one.
    #[serde(default)]
    pub history: History,
    pub state_bytes: u64,
    /// The combined size of the state file and the segment file.
    pub bytes: u64,
}

impl Label {
    /// The origin of the rows in `segment`, which is the segment file that follows this label.
    ///
    /// # Errors
    /// If `segment` is not a valid segment file.
    pub(crate) fn origin(&self, segment: &[u8]) -> io::Result<Origin> {
        super::origin::from_file(io::Cursor::new(segment), self.sealed, self.messages, self.history.clone())
    }
}

/// Builds the envelope of a segment, compressing its files one chunk at a time.
///
/// # Errors
/// If the files cannot be read.
pub(crate) fn pack(cold: &Cold, listener: &str, messages: u64, history: History) -> io::Result<Vec<u8>> {
    let label = Label {
        version: VERSION,
        listener: listener.to_owned(),
        segment: cold.number,
        messages,
        sealed: cold.sealed,
        history,
        state_bytes: cold.state_bytes()?,
        bytes: cold.bytes()?,
    };
    let mut frame = zstd::Encoder::new(Vec::new(), LEVEL)?;
    frame.include_checksum(true)?;
    writeln!(frame, "{}", serde_json::to_string(&label)?)?;
    cold.for_each_chunk(|piece| frame.write_all(piece))?;
    frame.finish()
}

/// An envelope of which only the label has been read, so that the caller can check the size before decompressing.
pub(crate) struct Opened<'b> {
    pub label: Label,
    reader: BufReader<zstd::Decoder<'static, &'b [u8]>>,
}

impl<'b> Opened<'b> {
    /// Reads the label of an envelope.
    ///
    /// # Errors
    /// If the envelope does not begin with a label of this version.
    pub(crate) fn new(envelope: &'b [u8]) -> io::Result<Opened<'b>> {
        let mut frame = zstd::Decoder::with_buffer(envelope)?;
        frame.window_log_max(WINDOW_LOG_MAX)?;
        let mut reader = BufReader::new(frame);
        let mut line = Vec::new();
        reader.by_ref().take(LABEL_BYTES_MAX).read_until(b'\n', &mut line)?;
        let label: Label = serde_json::from_slice(&line)?;
        match label {
            Label { version: VERSION, .. } if label.state_bytes <= label.bytes => Ok(Opened { label, reader }),
            Label { version: VERSION, .. } => Err(io::Error::other("its state is longer than its content")),
            Label { version, .. } => Err(io::Error::other(format!("version {version} needs a newer gateway"))),
        }
    }

    /// Decompresses the state file followed by the segment file. Allocates as many bytes as the label declares.
    ///
    /// # Errors
    /// If the length or the checksum is wrong.
    pub(crate) fn content(mut self) -> io::Result<Vec<u8>> {
        let mut content = vec![0; usize::try_from(self.label.bytes).map_err(io::Error::other)?];
        self.reader.read_exact(&mut content)?;
        // The decoder verifies the checksum only when it reaches the end of the frame.
        match self.reader.read(&mut [0])? {
            0 => Ok(content),
            _ => Err(io::Error::other("it is longer than its label says")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::record::{Builder, Framing, code};
    use metlog_sink::parquet::Fingerprint;

    /// Packs and unpacks a segment with one record of logs. Returns the bytes and the fingerprint as a gateway sees
    /// them.
    fn received(datagram: &[u8]) -> (Vec<u8>, Fingerprint) {
        let framing = Framing::salted(0x0102_0304_0506_0708);
        let mut record = Builder::default();
        record.begin(code::LOGS);
        record.datagram(b"");
        record.datagram(datagram);
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&framing.head()).unwrap();
        file.write_all(record.finish(framing, 1)).unwrap();
        let cold = Cold::stateless(file.path(), 1, Sealed { until: 0, serial: 0, by_start: false }).unwrap();
        let envelope = pack(&cold, "host", 1, History::Own).unwrap();
        let opened = Opened::new(&envelope).unwrap();
        let label = opened.label.clone();
        let segment = opened.content().unwrap().split_off(label.state_bytes as usize);
        let fingerprint = label.origin(&segment).unwrap().fingerprint;
        assert_eq!(fingerprint, cold.origin(1, History::Own).unwrap().fingerprint);
        (segment, fingerprint)
    }

    #[test]
    fn a_fingerprint_depends_on_the_content() {
        let (segment, fingerprint) = received(b"one");
        assert_eq!(fingerprint.bytes, segment.len() as u64);
        assert_ne!(fingerprint, received(b"two").1);
    }
}
