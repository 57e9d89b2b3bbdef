//! Encodes the columns `shape` and `span_ids` of `trace_summaries`, which record the parent and the service of each
//! span in a summary.
//!
//! `span_ids` holds each distinct span id and parent id once, as 8 big-endian bytes. `shape` refers to ids by position,
//! so traces that took the same path have equal shapes, which compress to almost nothing.
//!
//! A shape is the number of spans (1 byte); for each span its id, parent (255: none), service and flags (1 byte each);
//! then each service name as a little-endian `u32` length and UTF-8. For a call from `web` to `db`:
//!
//! ```text
//! 2                  two spans
//! 0 255 0 2          id 0, no parent, service 0, CLIENT
//! 1 0 1 1            id 1, parent 0, service 1, SERVER
//! 3 "web" 2 "db"     services 0 and 1
//! ```

/// The maximum number of spans in one summary, chosen so that the positions of all span and parent ids fit in a byte.
pub const SPANS_MAX: usize = 127;
/// Flag: the span's kind is `server`.
pub const SERVER: u8 = 1;
/// Flag: the span's kind is `client`.
pub const CLIENT: u8 = 2;
/// Flag: the span's status is `error`.
pub const ERROR: u8 = 4;
const NO_PARENT: u8 = u8::MAX;

/// One span of a shape.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node<'a> {
    /// The position of the span's id in `span_ids`.
    pub id: u8,
    /// The position of the parent's id in `span_ids`; `None` for a root.
    pub parent: Option<u8>,
    /// The span's service.
    pub service: &'a str,
    /// A combination of [`SERVER`], [`CLIENT`] and [`ERROR`].
    pub flags: u8,
}

/// Parses a shape into its spans; `None` if the bytes are not a valid shape.
pub fn read(shape: &[u8]) -> Option<Vec<Node<'_>>> {
    let (count, rest) = shape.split_first()?;
    let (nodes, mut names) = rest.split_at_checked(usize::from(*count) * 4)?;
    let mut services = Vec::new();
    while !names.is_empty() {
        let (length, rest) = names.split_first_chunk()?;
        let (name, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        services.push(std::str::from_utf8(name).ok()?);
        names = rest;
    }
    let node = |&[id, parent, service, flags]: &[u8; 4]| {
        let service = *services.get(usize::from(service))?;
        Some(Node { id, parent: (parent != NO_PARENT).then_some(parent), service, flags })
    };
    nodes.as_chunks().0.iter().map(node).collect()
}

/// Writes both columns, for one summary after another.
#[derive(Default)]
pub(super) struct Writer<'a> {
    nodes: Vec<[u8; 4]>,
    ids: Vec<[u8; 8]>,
    services: Vec<&'a str>,
    shape: Vec<u8>,
}

impl<'a> Writer<'a> {
    pub(super) fn clear(&mut self) {
        self.nodes.clear();
        self.ids.clear();
        self.services.clear();
    }

    /// Adds one of at most [`SPANS_MAX`] spans. Ids are in hexadecimal; a root's parent is empty.
    pub(super) fn push(&mut self, id: &str, parent: &str, service: &'a str, flags: u8) {
        let id = position(&mut self.ids, id_number(id).to_be_bytes());
        let parent =
            if parent.is_empty() { NO_PARENT } else { position(&mut self.ids, id_number(parent).to_be_bytes()) };
        self.nodes.push([id, parent, position(&mut self.services, service), flags]);
    }

    /// Returns the bytes of `shape` and of `span_ids`.
    pub(super) fn finish(&mut self) -> (&[u8], &[u8]) {
        self.shape.clear();
        self.shape.push(self.nodes.len() as u8);
        self.shape.extend_from_slice(self.nodes.as_flattened());
        for service in &self.services {
            self.shape.extend_from_slice(&(service.len() as u32).to_le_bytes());
            self.shape.extend_from_slice(service.as_bytes());
        }
        (&self.shape, self.ids.as_flattened())
    }
}

/// The position of `item` in `known`. A new item is appended.
fn position<T: PartialEq>(known: &mut Vec<T>, item: T) -> u8 {
    if let Some(at) = known.iter().rposition(|other| *other == item) {
        return at as u8;
    }
    known.push(item);
    (known.len() - 1) as u8
}

/// Parses an id of 16 hexadecimal digits. The digits are not validated, because id columns hold nothing else.
#[inline]
pub fn id_number(hex: &str) -> u64 {
    // An ASCII digit's low 4 bits are its value. A letter has the bit 0x40, and is worth its low 4 bits plus 9.
    hex.bytes().fold(0_u64, |id, digit| id << 4 | u64::from((digit & 15) + 9 * (digit >> 6)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guarantees: the stored format does not change, and a truncated shape is refused.
    #[test]
    fn a_shape_has_these_bytes() {
        let mut writer = Writer::default();
        writer.push("0123456789abcdef", "00000000000000ff", "db", SERVER | ERROR);
        writer.push("00000000000000ff", "", "web", CLIENT);
        let (shape, ids) = writer.finish();
        assert_eq!(shape, b"\x02\0\x01\0\x05\x01\xff\x01\x02\x02\0\0\0db\x03\0\0\0web");
        assert_eq!(ids, b"\x01\x23\x45\x67\x89\xab\xcd\xef\0\0\0\0\0\0\0\xff");
        assert_eq!(read(shape).unwrap()[1], Node { id: 1, parent: None, service: "web", flags: CLIENT });
        assert!((0..shape.len()).all(|cut| read(&shape[..cut]).is_none()));
    }
}
