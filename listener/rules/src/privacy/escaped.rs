//! Decodes text whose quotes or separators are escaped, so that its keys can be found. Each of these has `password`:
//!
//! ```text
//! {\x22password\x22:\x22x\x22}         q=%7B%22password%22%3A%22x%22%7D       /a?b=1\u0026password=x
//! {&quot;password&quot;:&quot;x&quot;}     "{""password"":""x""}"
//! ```
use std::ops::Range;

/// The quotes of HTML.
const ENTITIES: [(&str, u8); 7] = [
    ("&quot;", b'"'),
    ("&#34;", b'"'),
    ("&#x22;", b'"'),
    ("&apos;", b'\''),
    ("&#39;", b'\''),
    ("&#039;", b'\''),
    ("&#x27;", b'\''),
];
/// The end of a key in JSON within CSV.
pub(super) const DOUBLED_KEY_END: &str = "\"\":";

/// True if a text begins with an escape sequence that may hide a key.
pub(super) fn hides_syntax(text: &[u8]) -> bool {
    match text {
        [b'%', rest @ ..] => matches!(rest, [b'2', b'2' | b'7', ..]),
        _ => sequence(text).is_some_and(|(code, _)| u8::try_from(code).is_ok_and(|byte| b"\"'&=<".contains(&byte))),
    }
}

/// The code and the length of the escape sequence at the start of a text. Only the code of `\u` is more than a byte.
fn sequence(text: &[u8]) -> Option<(u32, usize)> {
    let digits = match text {
        [b'%', ..] => 1..3,
        [b'\\', b'x', ..] => 2..4,
        [b'\\', b'u', ..] => 2..6,
        [b'&', b'q' | b'a' | b'#', ..] => {
            let (entity, byte) = ENTITIES.iter().find(|(entity, _)| text.starts_with(entity.as_bytes()))?;
            return Some((u32::from(*byte), entity.len()));
        }
        _ => return None,
    };
    let add = |code: u32, digit: &u8| Some(16 * code + char::from(*digit).to_digit(16)?);
    Some((text.get(digits.clone())?.iter().try_fold(0, add)?, digits.end))
}

/// A text without its escape sequences.
pub(super) struct Decoded {
    pub text: String,
    /// For each byte and for the end, the offset in the escaped text.
    offsets: Vec<usize>,
}

impl Decoded {
    pub(super) fn new(escaped: &str) -> Decoded {
        let has_doubled_quotes = escaped.contains(DOUBLED_KEY_END);
        let (mut bytes, mut offsets) = (Vec::new(), Vec::new());
        let mut at = 0;
        while let rest @ [first, ..] = &escaped.as_bytes()[at..] {
            let (code, length) = match rest {
                [b'"', b'"', ..] if has_doubled_quotes => (u32::from(b'"'), 2),
                // A form encodes the space after a colon or a comma in this way.
                [b'+', ..] if matches!(escaped.as_bytes()[..at], [.., b'%', _, _]) => (u32::from(b' '), 1),
                _ => sequence(rest).unwrap_or((u32::from(*first), 1)),
            };
            match u8::try_from(code) {
                Ok(byte) if !rest.starts_with(br"\u") || length == 1 => bytes.push(byte),
                _ => bytes.extend(char::from_u32(code).unwrap_or('?').encode_utf8(&mut [0; 4]).bytes()),
            }
            offsets.resize(bytes.len(), at);
            at += length;
        }
        offsets.push(at);

        // Each invalid byte is replaced by one byte, so that the offsets hold.
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().map(|_| '?'));
        }
        Decoded { text, offsets }
    }

    /// The range of the escaped text from which a range was decoded.
    pub(super) fn source(&self, range: Range<usize>) -> Range<usize> {
        self.offsets[range.start]..self.offsets[range.end]
    }
}
