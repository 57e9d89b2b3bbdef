//! Turns a stream of bytes into lines of text: compression, encodings and line endings.
//!
//! A text's *framing* says what ends its lines: a newline, a carriage return, or the end of an object in a JSON array.
//! A *unit* is a byte, or two bytes in UTF-16.
use crate::framing::{Framing, START_BYTES_MAX, Splitter, Step, is_otlp};
use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};
use flate2::read::MultiGzDecoder;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};
use std::ops::Range;
use std::str::FromStr;

/// Longer lines are truncated to this many bytes.
pub const LINE_BYTES_MAX: usize = 2 << 20;
/// The length limit for a line of OTLP, which holds a batch of thousands of messages.
const BATCH_BYTES_MAX: usize = 16 << 20;

const BUFFER_BYTES: usize = 64 << 10;
const PEEK_BYTES: usize = 1_024;
/// The length of the longest signature of a file format.
const SIGNATURE_BYTES: usize = 10;
/// Where the header of a tar archive names its format.
const TAR_MAGIC_AT: usize = 257;
const TAR_HEADER_BYTES: usize = 512;
/// Where a tar header has the sum of its bytes, in octal digits.
const TAR_CHECKSUM: Range<usize> = 148..156;
/// The signatures of the supported kinds of compression.
const GZIP: &[u8] = &[0x1f, 0x8b];
const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
/// Signatures of formats that would be garbage if read as text.
const UNSUPPORTED: [(&[u8], &str); 7] = [
    (b"\xfd7zXZ\0", "xz"),
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"PK\x03\x04", "zip"),
    (b"7z\xbc\xaf\x27\x1c", "7z"),
    (b"\x1f\x9d", "compress (.Z)"),
    (b"\xff\xfe\0\0", "UTF-32"),
    (b"\0\0\xfe\xff", "UTF-32"),
];

pub(crate) type Source = Box<dyn Read + Send>;

/// A character encoding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8.
    #[default]
    Utf8,
    /// ISO 8859-1, with the additions of Windows-1252.
    Latin1,
    /// UTF-16, little-endian.
    Utf16Le,
    /// UTF-16, big-endian.
    Utf16Be,
}

/// The error for an unknown name of an [`Encoding`].
#[derive(Debug, thiserror::Error)]
#[error("expected utf-8, latin-1, utf-16le or utf-16be")]
pub struct UnknownEncoding;

impl FromStr for Encoding {
    type Err = UnknownEncoding;

    fn from_str(name: &str) -> Result<Encoding, UnknownEncoding> {
        match name.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
            "utf8" => Ok(Encoding::Utf8),
            "latin1" | "iso88591" | "windows1252" | "cp1252" => Ok(Encoding::Latin1),
            "utf16le" => Ok(Encoding::Utf16Le),
            "utf16be" => Ok(Encoding::Utf16Be),
            _ => Err(UnknownEncoding),
        }
    }
}

impl Encoding {
    /// The encoding that a text's byte order mark names, or else `self`.
    pub(crate) fn detect(self, start: &[u8]) -> Encoding {
        match encoding_rs::Encoding::for_bom(start) {
            Some((marked, _)) if marked == UTF_16LE => Encoding::Utf16Le,
            Some((marked, _)) if marked == UTF_16BE => Encoding::Utf16Be,
            Some(_) => Encoding::Utf8,
            None => self,
        }
    }

    /// Fails for UTF-16 that would be read byte by byte. Its rows would have a NUL beside each letter, which hides
    /// their values from searches and privacy rules.
    pub(crate) fn refuse_unmarked_utf16(self, start: &[u8]) -> io::Result<()> {
        let name = match start {
            _ if self.unit_bytes() == 2 => return Ok(()),
            [1..=127, 0, 1..=127, 0, ..] => "utf-16le",
            [0, 1..=127, 0, 1..=127, ..] => "utf-16be",
            _ => return Ok(()),
        };
        let message = format!("it is UTF-16 without a byte order mark: set the encoding to {name}");
        Err(io::Error::new(ErrorKind::Unsupported, message))
    }

    /// The framing of a text that starts with these bytes. With `takes_arrays`, a JSON array's objects count as lines.
    pub(crate) fn framing(self, start: &[u8], takes_arrays: bool) -> Framing {
        Framing::detect(&self.decode_start(start), takes_arrays)
    }

    /// Whether `start` is enough to detect the text's framing.
    pub(crate) fn shows_framing(self, start: &[u8]) -> bool {
        start.contains(&b'\n') && Framing::is_decided(&self.decode_start(start))
    }

    /// Decodes the start of a text, without a last character that is cut off.
    fn decode_start(self, start: &[u8]) -> String {
        self.decode(start.to_vec()).0.trim_end_matches(char::REPLACEMENT_CHARACTER).to_owned()
    }

    /// The size of a code unit, in bytes.
    pub(crate) fn unit_bytes(self) -> usize {
        if matches!(self, Encoding::Utf16Le | Encoding::Utf16Be) { 2 } else { 1 }
    }

    /// Decodes bytes. Returns the text, and the value for [`Line::invalid`].
    pub(crate) fn decode(self, bytes: Vec<u8>) -> (String, Option<Vec<u8>>) {
        let decoder = match self {
            // Valid UTF-8 needs no copy.
            Encoding::Utf8 => {
                return match String::from_utf8(bytes) {
                    Ok(text) => (text, None),
                    Err(error) => (String::from_utf8_lossy(error.as_bytes()).into_owned(), Some(error.into_bytes())),
                };
            }
            Encoding::Latin1 => WINDOWS_1252,
            Encoding::Utf16Le => UTF_16LE,
            Encoding::Utf16Be => UTF_16BE,
        };
        let (text, has_errors) = decoder.decode_without_bom_handling(&bytes);
        (text.into_owned(), has_errors.then(Vec::new))
    }
}

/// One line, without its terminator or a byte order mark.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Line {
    /// The decoded text.
    pub text: String,
    /// False if the source ended in the middle of the line.
    pub is_terminated: bool,
    /// Whether the line was longer than [`LINE_BYTES_MAX`].
    pub is_truncated: bool,
    /// Set if invalid bytes were replaced with U+FFFD. For UTF-8, holds the line's original bytes, because they may be
    /// one part of a longer line that is valid. For UTF-16, the vector is empty.
    pub invalid: Option<Vec<u8>>,
}

/// The lines of one source.
pub struct Lines {
    reader: BufReader<Source>,
    encoding: Encoding,
    pub(crate) framing: Framing,
    /// The framing to use if JSON arrays are split into their objects.
    as_json: Framing,
}

impl Lines {
    /// Reads a source from its start. The first bytes determine the compression; a byte order mark overrides `encoding`.
    ///
    /// # Errors
    /// If the source cannot be read, or has a known format that is not supported ([`ErrorKind::Unsupported`]).
    pub fn open(source: impl Read + Send + 'static, encoding: Encoding) -> io::Result<Lines> {
        let (start, source) = peek(Box::new(source), |start| start.len() >= SIGNATURE_BYTES || start.contains(&b'\n'))?;
        let source = if is_compressed(&start)? { decompress(&start, source)? } else { source };
        let (start, source) = peek_framing(source, encoding)?;
        let encoding = encoding.detect(&start);
        refuse_archive(&start)?;
        encoding.refuse_unmarked_utf16(&start)?;
        let as_json = encoding.framing(&start, true);
        Ok(Lines { as_json, ..Lines::new(source, encoding, encoding.framing(&start, false)) })
    }

    /// Reads uncompressed text from the start of a line.
    pub(crate) fn new(source: Source, encoding: Encoding, framing: Framing) -> Lines {
        Lines { reader: BufReader::with_capacity(BUFFER_BYTES, source), encoding, framing, as_json: framing }
    }

    /// Makes a line of each object, if the source is a JSON array.
    pub(crate) fn split_array(&mut self) {
        self.framing = self.as_json;
    }

    /// True if the next read may block.
    pub fn is_drained(&self) -> bool {
        self.reader.buffer().is_empty()
    }

    /// True if the next read will not block.
    pub(crate) fn has_buffered_line(&self) -> bool {
        self.reader.buffer().contains(&if self.framing.is_array() { b'}' } else { b'\n' })
    }

    /// Appends the buffered whole lines to `run` unchanged, up to `bytes_max`. Stops before any line that needs
    /// [`Lines::read`], such as one with invalid UTF-8.
    pub(crate) fn read_run(&mut self, bytes_max: usize, run: &mut String) {
        if self.encoding != Encoding::Utf8 || self.framing != Framing::Newlines {
            return;
        }
        let bytes = self.reader.buffer();
        let bytes = &bytes[..bytes.len().min(bytes_max)];
        let whole_lines = |end: usize| &bytes[..memchr::memrchr(b'\n', &bytes[..end]).map_or(0, |at| at + 1)];
        let text = str::from_utf8(whole_lines(bytes.len()));
        let text = text.or_else(|error| str::from_utf8(whole_lines(error.valid_up_to()))).unwrap_or_default();
        run.push_str(text);
        let taken = text.len();
        self.reader.consume(taken);
    }

    /// The next line, or `None` at the end. All bytes that are consumed are passed to `consumed`.
    ///
    /// NULs in front of a line are skipped: they are the hole that a writer leaves when its file is truncated.
    ///
    /// # Errors
    /// If the source cannot be read or decompressed.
    pub fn read(&mut self, mut consumed: impl FnMut(&[u8])) -> io::Result<Option<Line>> {
        let mut line = Line::default();
        let mut bytes = Vec::new();
        // The first byte of an incomplete unit of UTF-16.
        let mut half = None;
        let mut splitter = Splitter::new(self.framing);
        while !line.is_terminated {
            let available = match self.reader.fill_buf() {
                Ok([]) => break,
                Ok(available) => available,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            let (taken, is_terminated) = match self.encoding {
                Encoding::Utf8 | Encoding::Latin1 if self.framing == Framing::Newlines => {
                    take_bytes(available, &mut bytes)
                }
                encoding => take_units(available, encoding, &mut splitter, &mut half, &mut bytes),
            };
            line.is_terminated = is_terminated;
            let bytes_max = if is_otlp(&bytes) { BATCH_BYTES_MAX } else { LINE_BYTES_MAX };
            line.is_truncated |= bytes.len() > bytes_max;
            bytes.truncate(bytes_max);
            consumed(&available[..taken]);
            self.reader.consume(taken);
        }
        // The source has ended with only an array's punctuation, such as the closing `]`, which is no line.
        if splitter.is_between_objects() {
            return Ok(None);
        }
        bytes.extend(half);
        (line.text, line.invalid) = self.encoding.decode(bytes);
        // Concatenated files have a byte order mark in the middle too.
        if line.text.starts_with('\u{feff}') {
            line.text.remove(0);
        }
        if line.text.ends_with('\r') {
            line.text.pop();
        }
        Ok((line.is_terminated || !line.text.is_empty()).then_some(line))
    }
}

/// Appends up to the next newline. Returns the number of bytes taken, and whether the line is complete.
fn take_bytes(available: &[u8], line: &mut Vec<u8>) -> (usize, bool) {
    let end = memchr::memchr(b'\n', available);
    let text = &available[..end.unwrap_or(available.len())];
    let hole = if line.is_empty() { text.iter().take_while(|byte| **byte == 0).count() } else { 0 };
    line.extend_from_slice(&text[hole..]);
    (text.len() + usize::from(end.is_some()), end.is_some())
}

/// Appends units until the `splitter` finds the end of the line, in any encoding and framing. Returns the number of
/// bytes taken, and whether the line is complete. `half` is the first byte of an incomplete unit of UTF-16.
fn take_units(
    available: &[u8],
    encoding: Encoding,
    splitter: &mut Splitter,
    half: &mut Option<u8>,
    line: &mut Vec<u8>,
) -> (usize, bool) {
    for (at, &byte) in available.iter().enumerate() {
        let first = half.take();
        let unit = match (encoding, first) {
            (Encoding::Utf8 | Encoding::Latin1, _) => u16::from(byte),
            (Encoding::Utf16Le, Some(first)) => u16::from_le_bytes([first, byte]),
            (Encoding::Utf16Be, Some(first)) => u16::from_be_bytes([first, byte]),
            (_, None) => {
                *half = Some(byte);
                continue;
            }
        };
        let step = splitter.step(unit);
        if matches!(step, Step::Restart | Step::Discard) {
            line.clear();
        }
        if matches!(step, Step::Keep | Step::Restart | Step::Close) {
            line.extend(first);
            line.push(byte);
        }
        if matches!(step, Step::Close | Step::Terminate) {
            return (at + 1, true);
        }
    }
    (available.len(), false)
}

/// Reads enough of a source to detect its framing. Returns those bytes, and a source that starts from the beginning
/// again. Does not wait for interactive input beyond the first line, unless that line opens an array.
pub(crate) fn peek_framing(source: Source, encoding: Encoding) -> io::Result<(Vec<u8>, Source)> {
    peek(source, |start| encoding.detect(start).shows_framing(start))
}

/// Reads a source until `is_enough`. Returns those bytes, and a source that starts from the beginning again.
fn peek(mut source: Source, is_enough: impl Fn(&[u8]) -> bool) -> io::Result<(Vec<u8>, Source)> {
    let mut start = Vec::new();
    let mut bytes = [0; PEEK_BYTES];
    while start.len() < START_BYTES_MAX && !is_enough(&start) {
        match source.read(&mut bytes) {
            Ok(0) => break,
            Ok(length) => start.extend_from_slice(&bytes[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => (),
            Err(error) => return Err(error),
        }
    }
    Ok((start.clone(), Box::new(Cursor::new(start).chain(source))))
}

/// Whether a file that starts with these bytes needs [`decompress`]; an error if its format is not supported.
pub(crate) fn is_compressed(start: &[u8]) -> io::Result<bool> {
    // In bzip2, a digit for the block size is followed by the signature of a block or of the end of the stream.
    let is_bzip2 = start.starts_with(b"BZh") && matches!(start.get(4..10), Some(b"1AY&SY" | b"\x17rE8P\x90"));
    let other = UNSUPPORTED.iter().find(|(signature, _)| start.starts_with(signature)).map(|(_, name)| *name);
    let unsupported = if is_bzip2 { Some("bzip2") } else { other };
    match unsupported {
        Some(name) => Err(io::Error::new(
            ErrorKind::Unsupported,
            format!("{name} is not supported: convert the file to plain UTF-8, gzip or zstd"),
        )),
        None => Ok(start.starts_with(GZIP) || start.starts_with(ZSTD)),
    }
}

/// True if a file that starts with these bytes is neither text, nor compressed in a known way.
pub(crate) fn is_binary(start: &[u8]) -> bool {
    // UTF-16 has NULs too, but never three in a row.
    is_compressed(start).is_ok_and(|is_compressed| !is_compressed) && start.windows(3).any(|bytes| bytes == [0; 3])
}

/// Fails if the decompressed data starts like a tar archive, whose headers would be read as garbage lines.
pub(crate) fn refuse_archive(start: &[u8]) -> io::Result<()> {
    let has_magic = |rest: &[u8]| rest.starts_with(b"ustar\0") || rest.starts_with(b"ustar  \0");
    let is_tar =
        start.get(TAR_MAGIC_AT..).is_some_and(has_magic) || start.get(..TAR_HEADER_BYTES).is_some_and(is_tar_header);
    if is_tar {
        let message = "tar is not supported: unpack the archive, and name its files";
        return Err(io::Error::new(ErrorKind::Unsupported, message));
    }
    Ok(())
}

/// Whether the bytes have a valid tar checksum. The oldest tar format has no magic, so only this distinguishes it from
/// text.
fn is_tar_header(header: &[u8]) -> bool {
    let digits = String::from_utf8_lossy(&header[TAR_CHECKSUM]);
    // The checksum's own bytes are summed as spaces.
    let counted = |(at, byte): (usize, &u8)| u32::from(if TAR_CHECKSUM.contains(&at) { b' ' } else { *byte });
    let is_sum = |stated: u32| stated == header.iter().enumerate().map(counted).sum::<u32>();
    header.contains(&0) && u32::from_str_radix(digits.trim_matches([' ', '\0']), 8).is_ok_and(is_sum)
}

/// Decompresses a source whose first bytes are `start`.
pub(crate) fn decompress(start: &[u8], source: Source) -> io::Result<Source> {
    if start.starts_with(GZIP) {
        Ok(Box::new(MultiGzDecoder::new(source)))
    } else {
        Ok(Box::new(zstd::stream::read::Decoder::new(source)?))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::io::Write;

    pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut writer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        writer.write_all(bytes).unwrap();
        writer.finish().unwrap()
    }

    fn read_all(bytes: &[u8], encoding: Encoding) -> io::Result<Vec<Line>> {
        let mut lines = Lines::open(Cursor::new(bytes.to_vec()), encoding)?;
        std::iter::from_fn(|| lines.read(|_| ()).transpose()).collect()
    }

    fn texts(bytes: &[u8], encoding: Encoding) -> Vec<String> {
        read_all(bytes, encoding).unwrap().into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn variants_of_a_file_give_the_same_lines() {
        // U+010A and U+0A05 contain the byte of a newline in UTF-16.
        let clean = "one\n\n  two \nĊ ਅ 😀\nlast";
        let expected: Vec<&str> = clean.split('\n').collect();
        for text in [clean.to_owned(), format!("\u{feff}{clean}"), clean.replace('\n', "\r\n")] {
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            let is_marked = text.starts_with('\u{feff}');
            for (bytes, actual) in
                [(text.into_bytes(), Encoding::Utf8), (little, Encoding::Utf16Le), (big, Encoding::Utf16Be)]
            {
                // A mark overrides the configured encoding.
                let configured = if is_marked { Encoding::Latin1 } else { actual };
                let concatenated = [gzip(&bytes[..5]), gzip(&bytes[5..])].concat();
                for bytes in [concatenated, zstd::stream::encode_all(&bytes[..], 1).unwrap(), bytes] {
                    assert_eq!(texts(&bytes, configured), expected, "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn the_configured_encoding_decides_for_a_text_without_a_mark() {
        assert_eq!(texts(b"a\0b\0", Encoding::Utf16Le), ["ab"]);
        assert_eq!(texts(b"a\0b\0", Encoding::Utf16Be), ["\u{6100}\u{6200}"]);
    }

    #[test]
    fn utf16_without_a_mark_is_refused_with_the_encoding_to_set() {
        for (bytes, name) in [(b"a\0b\0\n\0", "utf-16le"), (b"\0a\0b\0\n", "utf-16be")] {
            for configured in [Encoding::Utf8, Encoding::Latin1] {
                for bytes in [bytes.to_vec(), gzip(bytes)] {
                    let error = read_all(&bytes, configured).unwrap_err().to_string();
                    assert!(error.ends_with(name), "{error}");
                    assert_eq!(texts(&bytes, name.parse().unwrap()), ["ab"]);
                }
            }
        }
    }

    #[test]
    fn invalid_utf16_is_replaced_and_flagged() {
        for (bytes, text) in [(&b"a\0\0\xd8b\0"[..], "a\u{fffd}b"), (b"a\0b", "a\u{fffd}")] {
            let line = read_all(bytes, Encoding::Utf16Le).unwrap().remove(0);
            assert_eq!((line.text.as_str(), line.invalid), (text, Some(Vec::new())));
        }
    }

    #[test]
    fn carriage_returns_end_lines_only_where_no_newline_does() {
        let long = "x".repeat(5_000);
        assert_eq!(texts(format!("{long}\rb\r\rc").as_bytes(), Encoding::Utf8), [&long, "b", "", "c"]);
        assert_eq!(texts(b"10%\r20%\ndone\r\n", Encoding::Utf8), ["10%\r20%", "done"]);
    }

    #[test]
    fn objects_of_an_array_are_lines_and_no_other_text_is_lost() {
        let split = |text: &str| {
            let mut lines = Lines::open(Cursor::new(text.to_owned()), Encoding::Utf8).unwrap();
            lines.split_array();
            Vec::from_iter(std::iter::from_fn(|| lines.read(|_| ()).unwrap()).map(|line| line.text))
        };
        let tricky = r#"{"a":"}\"{\\","b":[{}]}"#;
        assert_eq!(split(&format!("\u{feff} [{tricky}, {{}}]\n[{tricky}]")), [tricky, "{}", tricky]);
        assert_eq!(split("[\r\n  {\r\n    \"a\": 1\r\n  }\r\n]\r\n"), ["{\"a\": 1}"]);
        assert_eq!(split("[{\"a\":\"cut\n[main] died\n[{\"b\""), ["{\"a\":\"cut", "[main] died", "{\"b\""]);
        assert_eq!(split("[]\n"), [""; 0]);
        for text in ["[2025-03-04] a, {b}", "[{main}] a", "[] a", r#"[{"id":1}] done"#, r#"[{"id":1}] [main] a"#] {
            assert_eq!(split(text), [text]);
        }
    }

    #[test]
    fn latin1_is_decoded_on_request_and_flagged_otherwise() {
        assert_eq!(texts(b"caf\xe9 \x80\x9f\xa0\n", Encoding::Latin1), ["café €Ÿ\u{a0}"]);
        let line = read_all(b"caf\xe9\n", Encoding::Utf8).unwrap().remove(0);
        assert_eq!((line.text.as_str(), line.invalid.is_some()), ("caf\u{fffd}", true));
    }

    #[test]
    fn refuses_unsupported_formats_by_name() {
        for (bytes, name) in [(&b"\xfd7zXZ\0\0\x04"[..], "xz"), (b"BZh91AY&SY\x01", "bzip2")] {
            let error = read_all(bytes, Encoding::Utf8).unwrap_err().to_string();
            assert!(error.starts_with(name), "{error}");
        }
        let tar = [b"app.log", &[0; 250][..], b"ustar\0", &[0; 249], b"text\n"].concat();
        let v7 = |checksum: &[u8]| [b"a", &[0; 147][..], checksum, &[0; 356], b"text\n"].concat();
        assert!(read_all(&v7(b"000542\0 "), Encoding::Utf8).is_ok(), "the checksum is wrong");
        for bytes in [gzip(&tar), tar, gzip(&v7(b"000541\0 ")), v7(b"000541\0 ")] {
            assert!(read_all(&bytes, Encoding::Utf8).unwrap_err().to_string().starts_with("tar is not supported"));
        }
        assert_eq!(texts(b"BZh is text\n", Encoding::Utf8), ["BZh is text"]);
        let whole = gzip(&[b'x'; 1_000]);
        assert!(read_all(&whole[..whole.len() - 9], Encoding::Utf8).is_err(), "an incomplete file is an error");
    }

    #[test]
    fn skips_holes_and_bounds_long_lines() {
        let bytes = [vec![0; 100_000], b"a\0b\n".to_vec(), vec![b'x'; LINE_BYTES_MAX + 1], b"\nc\n".to_vec()].concat();
        let lines = read_all(&bytes, Encoding::Utf8).unwrap();
        let found: Vec<_> = lines.iter().map(|line| (line.text.len(), line.is_truncated)).collect();
        assert_eq!(found, [(3, false), (LINE_BYTES_MAX, true), (1, false)]);
    }
}
