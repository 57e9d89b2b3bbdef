//! Decodes a file of traces with the decoders of the ports.
//!
//! A port knows a request's format from its address and content type. A file has neither, and tools wrap what they save
//! in envelopes of their own. So a file is first reduced, by its content alone, to the requests that ports would take.
mod binary;
mod json;

use crate::cost::{self, Terms};
use crate::{Decoded, Entry, Scratch};
use arrow::array::RecordBatch;
use metlog_model::span::SpanRows;

/// The formats that are read, for the user.
pub const FORMATS: &str = "OTLP, Tempo, Jaeger or Zipkin, as JSON, protobuf or Thrift";

/// The first bytes of files that users may take for traces, each with what to tell them.
const OTHER_FILES: [(&[u8], &str); 4] = [
    (b"\x1f\x8b", "it is compressed with gzip: unpack it first"),
    (b"\x28\xb5\x2f\xfd", "it is compressed with zstd: unpack it first"),
    (b"PK\x03\x04", "it is a zip archive: unpack it first"),
    (b"PAR1", "it is a Parquet file: save the traces as Jaeger JSON or OTLP JSON instead"),
];

/// What a file has, as requests to ports.
#[derive(Debug)]
pub struct Requests {
    /// Each request, after the journal record code of its format.
    requests: Vec<(u8, Vec<u8>)>,
    /// Why parts of the file are in no request.
    omissions: Vec<String>,
}

/// The spans of a file.
#[derive(Debug)]
pub struct FileSpans {
    /// Rows of the table `spans`, at least one.
    pub rows: RecordBatch,
    /// Why parts of the file are not among the rows.
    pub omissions: Vec<String>,
}

impl Requests {
    /// Finds the requests in a file.
    ///
    /// # Errors
    /// The cause, if the file is in none of the [`FORMATS`].
    pub fn from_file(file: &[u8]) -> Result<Requests, String> {
        if let Some((_, cause)) = OTHER_FILES.iter().find(|(start, _)| file.starts_with(start)) {
            return Err((*cause).to_owned());
        }

        // Protobuf begins with a line feed, which JSON may do too, so the stricter test comes first.
        if let Some(request) = binary::request(file) {
            return Ok(Requests { requests: vec![request], omissions: Vec::new() });
        }

        let converted = from_utf16(file);
        let text = converted.as_ref().map_or(file, String::as_bytes);
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        match text.trim_ascii_start().first() {
            Some(b'{' | b'[') => Ok(json::requests(text)),
            Some(_) => Err(format!("it is cut short, or is not {FORMATS}")),
            None => Err("it is empty".to_owned()),
        }
    }

    /// Estimates the memory that [`Requests::decode`] takes. The estimate is exact if that decides whether it is above
    /// `bytes_max`.
    pub fn decoded_bytes(&self, bytes_max: usize) -> usize {
        // Each row gets a copy of its resource.
        let terms = Terms { copies: 1, ..Terms::new(bytes_max) };
        let costs = self.requests.iter().map(|(code, bytes)| cost::estimate(*code, [&bytes[..]].into_iter(), &terms));
        costs.map(|cost| cost.bytes(&terms)).sum()
    }

    /// Decodes the requests, as if they had arrived at `received_at`, in µs since 1970. The caller has made sure that
    /// [the rows](Requests::decoded_bytes) fit in memory.
    ///
    /// # Errors
    /// The cause, if the file has no valid span.
    pub fn decode(self, received_at: i64) -> Result<FileSpans, String> {
        let Requests { requests, mut omissions } = self;
        let mut scratch = Scratch::default();
        let mut out = Decoded::default();
        out.rows.of::<SpanRows>().set_charged(true);
        for (code, request) in requests {
            crate::decode(code, &request, Entry { index: 0, received_at }, &mut scratch, &mut out);
        }

        omissions.extend(out.counts.rejected.iter().map(|(reason, count)| match count {
            1 => format!("1 span is invalid ({reason})"),
            _ => format!("{count} spans are invalid ({reason})"),
        }));
        let rows = out.rows.of::<SpanRows>().finish().map_err(|error| error.to_string())?;
        match (rows.num_rows(), omissions.is_empty()) {
            (0, true) => Err("it has no spans".to_owned()),
            (0, false) => Err(omissions.join("; ")),
            _ => Ok(FileSpans { rows, omissions }),
        }
    }
}

/// Converts text that has the byte order mark of UTF-16, which is how Windows PowerShell saves a program's output.
fn from_utf16(file: &[u8]) -> Option<String> {
    let unit = match file {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let units = file.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
    Some(char::decode_utf16(units).map(|letter| letter.unwrap_or(char::REPLACEMENT_CHARACTER)).collect())
}
