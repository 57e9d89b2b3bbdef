//! A segment on its way to a gateway: one zstd frame with a checksum, which holds a line of JSON, the start state's file
//! and the segment's file. A reader skips unknown fields of that line, and refuses other versions.
use super::cold::Cold;
use super::replay::Sealed;
use metlog_model::hot::ColdSegment;
use metlog_sink::parquet::{Fingerprint, History, Origin};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};

const VERSION: u32 = 1;
const LABEL_BYTES_MAX: u64 = 4 << 10;
/// The fastest, since hosts pay for it.
const LEVEL: i32 = 1;
/// Bounds the memory that a frame can ask its decoder for, to 8 MiB.
const WINDOW_LOG_MAX: u32 = 23;

/// The first line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    version: u32,
    /// The name in the keys of its objects.
    pub listener: String,
    /// The number in them.
    pub segment: u64,
    /// What the host has counted in it. A gateway that reads any other number stores nothing.
    pub messages: u64,
    pub sealed: Option<Sealed>,
    #[serde(default)]
    pub history: History,
    /// That of the host's file. Older hosts send it with a segment that they have rewritten without streams, which
    /// would otherwise look like another segment with the same number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fingerprint: Option<Fingerprint>,
    pub state_bytes: u64,
    /// Of the state and the segment together.
    pub bytes: u64,
}

impl Label {
    /// The origin of the rows in the segment that follows it.
    ///
    /// # Errors
    /// If the label has no fingerprint, and that is not a segment.
    pub fn origin(&self, segment: &[u8]) -> io::Result<Origin> {
        match self.fingerprint {
            Some(fingerprint) => Ok(super::origin::with(fingerprint, self.sealed, self.history.clone())),
            None => super::origin::of(io::Cursor::new(segment), self.sealed, self.messages, self.history.clone()),
        }
    }
}

/// Compresses a segment from its files, a piece at a time.
///
/// # Errors
/// If they cannot be read.
pub fn pack(cold: &Cold, listener: &str, messages: u64, history: History) -> io::Result<Vec<u8>> {
    let label = Label {
        version: VERSION,
        listener: listener.to_owned(),
        segment: cold.number,
        messages,
        sealed: cold.sealed,
        history,
        fingerprint: None,
        state_bytes: cold.state_bytes()?,
        bytes: cold.bytes()?,
    };
    let mut frame = zstd::Encoder::new(Vec::new(), LEVEL)?;
    frame.include_checksum(true)?;
    writeln!(frame, "{}", serde_json::to_string(&label)?)?;
    cold.write(|piece| frame.write_all(piece))?;
    frame.finish()
}

/// An envelope of which only the label has been read, so that its size can be judged first.
pub struct Opened<'b> {
    pub label: Label,
    rest: BufReader<zstd::Decoder<'static, &'b [u8]>>,
}

impl<'b> Opened<'b> {
    /// # Errors
    /// If it does not begin with a label of this version.
    pub fn new(envelope: &'b [u8]) -> io::Result<Opened<'b>> {
        let mut frame = zstd::Decoder::with_buffer(envelope)?;
        frame.window_log_max(WINDOW_LOG_MAX)?;
        let mut rest = BufReader::new(frame);
        let mut line = Vec::new();
        rest.by_ref().take(LABEL_BYTES_MAX).read_until(b'\n', &mut line)?;
        let label: Label = serde_json::from_slice(&line)?;
        match label {
            Label { version: VERSION, .. } if label.state_bytes <= label.bytes => Ok(Opened { label, rest }),
            Label { version: VERSION, .. } => Err(io::Error::other("its state is longer than its content")),
            Label { version, .. } => Err(io::Error::other(format!("version {version} needs a newer gateway"))),
        }
    }

    /// The state followed by the segment. It takes as much memory as the label says.
    ///
    /// # Errors
    /// If the length or the checksum is wrong.
    pub fn content(mut self) -> io::Result<Vec<u8>> {
        let mut content = vec![0; usize::try_from(self.label.bytes).map_err(io::Error::other)?];
        self.rest.read_exact(&mut content)?;
        // Reaching the end is what verifies the checksum.
        match self.rest.read(&mut [0])? {
            0 => Ok(content),
            _ => Err(io::Error::other("it is longer than its label says")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::record::{Builder, Framing, code};

    /// The bytes of a segment with one record of logs as a gateway gets them, and the fingerprint that it finds.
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
