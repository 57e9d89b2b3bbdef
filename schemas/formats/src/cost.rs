//! Estimates the memory that decoding will take, without decoding.
//!
//! The size of an input says little: an empty log record has 2 bytes on the wire and 60 as a row, and every row may
//! repeat its resource. Each format therefore *weighs* its datagrams on a [`Scale`], which adds up their items and the
//! parts of each item, such as attributes and events.
//!
//! Some formats take about as long to weigh exactly as to decode. Those give the likely cost, and their *doubt*: how
//! much more the worst input of that size could take. They are weighed exactly only if the doubt could change a
//! decision.
use crate::Revision;
use crate::thrift::{self, FieldType, Protocol};
use metlog_model::rows::MessageRows;

/// The size of a row without its texts and parts, for the tables `messages`, `spans` and `metrics`.
pub(crate) const MESSAGE_BYTES: usize = 64;
pub(crate) const SPAN_BYTES: usize = 256;
pub(crate) const POINT_BYTES: usize = 192;
/// The size of an attribute or a field without its text.
pub(crate) const ATTRIBUTE_BYTES: usize = 10;
/// The size of a span's event, and of a link, without their texts and attributes.
pub(crate) const EVENT_BYTES: usize = 32;
pub(crate) const LINK_BYTES: usize = 64;
/// The most that a decoder or a privacy rule needs for each part of the item that it is working on.
pub(crate) const WORKING_BYTES: usize = 384;
/// Shared text counts for 1/n of its copies if nothing holds them all at once, because readers copy some of the rows.
const SHARED_FRACTION: usize = 16;
/// Copies of shared text beyond this size always count in full. Each row is stored with its copy, which takes time.
const SHARED_BYTES_MAX: usize = 512 << 20;
/// Before [`Revision::Fourth`], decoders rejected the items whose copies would have exceeded at most this size.
const FORMER_COPIES_BYTES_MAX: usize = 256 << 20;

/// The memory that decoding some datagrams takes, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// The number of messages, spans or data points. Complete only if the cost exceeds the limit that was given.
    pub items: usize,
    /// The rows, without the text that they have in common.
    pub own: usize,
    /// The text that rows have in common, and of which each row holds a copy, such as a service's name.
    pub repeated: usize,
    /// The text that rows share in one copy, such as a resource, counted once for each row.
    pub shared: usize,
    /// The buffers for the item with the most parts.
    pub working: usize,
}

/// The circumstances that a cost depends on, and the limit that it is compared with.
#[derive(Debug, Clone, Copy)]
pub struct Terms<'a> {
    /// The constant fields that the listener adds to all rows.
    pub constants: &'a [(&'a str, &'a str)],
    /// How many copies of their shared text all rows get at once, from rules or from a sink.
    pub copies: usize,
    /// The keys of the fields whose values rules copy into each message.
    pub copied_keys: &'a [&'a str],
    /// The version of the decoding rules.
    pub revision: Revision,
    /// The limit, in bytes.
    pub bytes_max: usize,
}

impl Terms<'_> {
    /// The terms for input without constant fields, whose shared text nothing copies.
    pub fn new(bytes_max: usize) -> Terms<'static> {
        Terms { constants: &[], copies: 0, copied_keys: &[], revision: Revision::default(), bytes_max }
    }
}

impl Cost {
    /// The memory to charge.
    pub fn bytes(&self, terms: &Terms<'_>) -> usize {
        let copies_max = if terms.revision < Revision::Fourth { FORMER_COPIES_BYTES_MAX } else { usize::MAX };
        let shared = self.shared.min(copies_max);
        let shared = match terms.copies {
            0 if shared <= SHARED_BYTES_MAX => shared / SHARED_FRACTION,
            copies => shared * copies.max(1),
        };
        self.own + self.repeated.min(copies_max) + shared + self.working
    }
}

/// Estimates the cost of decoding the datagrams of one journal record. `code` is the record's code.
pub fn estimate<'d>(code: u8, datagrams: impl Iterator<Item = &'d [u8]> + Clone, terms: &Terms<'_>) -> Cost {
    let weigh_all = |is_exact| {
        let mut scale = Scale {
            is_exact,
            constants: terms.constants,
            copied_keys: terms.copied_keys,
            revision: terms.revision,
            ..Scale::default()
        };
        datagrams.clone().for_each(|datagram| crate::weigh(code, datagram, &mut scale));
        scale
    };
    let likely = weigh_all(false);
    let is_certain = likely.doubt == 0 || likely.cost.bytes(terms) + likely.doubt <= terms.bytes_max;
    if is_certain { likely.cost } else { weigh_all(true).cost }
}

/// Adds up the cost of datagrams.
#[derive(Debug, Default)]
pub struct Scale<'a> {
    pub(crate) cost: Cost,
    /// How much more than `cost` the datagrams could take.
    pub(crate) doubt: usize,
    /// True if formats must leave no doubt.
    pub(crate) is_exact: bool,
    pub(crate) constants: &'a [(&'a str, &'a str)],
    pub(crate) copied_keys: &'a [&'a str],
    pub(crate) revision: Revision,
    /// Scratch space for a format that weighs a message by decoding it.
    pub(crate) rows: MessageRows,
}

impl Scale<'_> {
    /// Adds an item that takes `bytes` beside the text on the wire, and has this many parts.
    #[inline]
    pub(crate) fn add_item(&mut self, bytes: usize, parts: usize) {
        self.cost.items += 1;
        self.cost.own += bytes;
        self.work_on(parts);
    }

    /// Notes that this many parts are in a decoder's buffers at once.
    #[inline]
    pub(crate) fn work_on(&mut self, parts: usize) {
        self.cost.working = self.cost.working.max(parts * WORKING_BYTES);
    }

    /// The size of the constant fields in a row.
    pub(crate) fn constant_bytes(&self) -> usize {
        self.constants.iter().map(|(key, value)| key.len() + value.len() + ATTRIBUTE_BYTES).sum()
    }

    /// Adds the constant fields of this many resources of spans. A resource holds them in a column and in an index.
    pub(crate) fn add_resources(&mut self, count: usize) {
        self.cost.own += count * 2 * self.constant_bytes();
    }

    /// Weighs a list of spans in Thrift, without their text. Returns the number of spans.
    pub(crate) fn add_thrift_spans<'a>(&mut self, mut reader: impl Protocol<'a>) -> usize {
        let Ok((FieldType::Struct, spans)) = reader.list() else { return 0 };
        if self.is_exact {
            for _ in 0..spans {
                self.add_thrift_span(&mut reader);
            }
        } else {
            self.cost.items += spans;
            self.cost.own += spans * SPAN_BYTES;
            self.doubt_thrift(reader.rest().len());
        }
        spans
    }

    /// Adds the doubt about this many bytes of spans in Thrift, where a part can be a single byte.
    pub(crate) fn doubt_thrift(&mut self, bytes: usize) {
        self.doubt += bytes * (EVENT_BYTES + WORKING_BYTES);
    }

    /// Weighs the span at the reader's position, without its text.
    pub(crate) fn add_thrift_span<'a>(&mut self, reader: &mut impl Protocol<'a>) {
        let mut parts = 0;
        // The parts before an error are decoded all the same.
        let _ = thrift::count_elements(reader, &mut parts);
        self.add_item(SPAN_BYTES + parts * EVENT_BYTES, parts);
    }
}

/// Counts the bytes for which `is_counted` returns true.
#[inline]
pub(crate) fn count_bytes(bytes: &[u8], is_counted: impl Fn(u8) -> bool) -> usize {
    // Sums of one byte each let the compiler test many bytes with one instruction.
    let count = |chunk: &[u8]| chunk.iter().fold(0_u8, |count, byte| count.wrapping_add(is_counted(*byte).into()));
    bytes.chunks(128).map(|chunk| usize::from(count(chunk))).sum()
}
