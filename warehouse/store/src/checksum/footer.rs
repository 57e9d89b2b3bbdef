//! Reads and edits the key-values of a Parquet footer, and leaves the footer's other bytes unchanged.
//!
//! A footer is a struct in the *compact protocol*, a binary encoding of the serialization framework Thrift. The
//! `parquet` crate is not used here, because it can only encode a whole footer anew, drops unknown fields, and panics
//! on some damaged footers.
use metlog_model::wire::varint;

// The codes with which the compact protocol marks the end of a struct, and the kinds of values.
const STOP: u8 = 0;
const TRUE: u8 = 1;
const FALSE: u8 = 2;
const BYTE: u8 = 3;
const I16: u8 = 4;
const I32: u8 = 5;
const I64: u8 = 6;
const DOUBLE: u8 = 7;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// The IDs and kinds of the required fields: the version, the schema, the number of rows and the row groups. The kinds
/// are compared too, because each ID is stored as the difference from the previous one. If damage removes the first
/// field, the others shift down to valid IDs, and only their kinds reveal the loss.
const REQUIRED: [(i16, u8); 4] = [(1, I32), (2, LIST), (3, I64), (4, LIST)];
/// The ID of the field `key_value_metadata` of `FileMetaData`.
const KEY_VALUES: i16 = 5;
/// The ID of the key in an item of `key_value_metadata`.
const KEY: i16 = 1;
/// The ID of the value in an item of `key_value_metadata`.
const VALUE: i16 = 2;
/// A list's first byte has four bits for the size. If they have this value, the real size follows as a varint.
const LONG_LIST: u8 = 15;
/// Deeper nesting counts as malformed. Real footers nest about eight deep.
const DEPTH_MAX: usize = 32;

struct Field<'b> {
    id: i16,
    kind: u8,
    /// The field's value, still encoded.
    value: &'b [u8],
}

/// A well-formed footer, without the length and magic number that follow it.
pub(super) struct Footer<'b>(Vec<Field<'b>>);

impl<'b> Footer<'b> {
    pub(super) fn parse(bytes: &'b [u8]) -> Option<Footer<'b>> {
        let mut input = Input(bytes);
        let mut fields = Vec::new();
        input.fields(0, &mut |field| fields.push(field))?;
        let is_complete =
            REQUIRED.iter().all(|required| fields.iter().any(|field| (field.id, field.kind) == *required));
        (is_complete && input.0.is_empty()).then_some(Footer(fields))
    }

    /// The footer's key-values. A key without a value gets the empty text.
    pub(super) fn key_values(&self) -> Option<Vec<(String, String)>> {
        let Some(list) = self.0.iter().find(|field| field.id == KEY_VALUES) else { return Some(Vec::new()) };
        let mut input = Input(list.value);
        let (count, _) = input.list()?;
        let item = |_| {
            let mut fields = Vec::new();
            input.fields(0, &mut |field| fields.push(field))?;
            let text = |id| {
                let field = fields.iter().find(|field| field.id == id)?;
                Some(String::from_utf8_lossy(Input(field.value).binary()?).into_owned())
            };
            Some((text(KEY)?, text(VALUE).unwrap_or_default()))
        };
        (0..count).map(item).collect()
    }

    /// Encodes the footer with the `added` key-values, which replace any with the same keys.
    pub(super) fn with_key_values(self, added: &[(&str, &str)]) -> Option<Vec<u8>> {
        let stored = self.key_values()?;
        let stored = stored.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let kept = stored.filter(|(key, _)| added.iter().all(|(other, _)| other != key));
        let list = encode_list(&kept.chain(added.iter().copied()).collect::<Vec<_>>());
        let mut fields: Vec<Field<'_>> = self.0.into_iter().filter(|field| field.id != KEY_VALUES).collect();
        fields.push(Field { id: KEY_VALUES, kind: LIST, value: &list });
        fields.sort_by_key(|field| field.id);
        Some(encode_struct(&fields))
    }
}

fn encode_list(key_values: &[(&str, &str)]) -> Vec<u8> {
    let short_size = key_values.len().min(LONG_LIST.into()) as u8;
    let mut bytes = vec![short_size << 4 | STRUCT];
    if short_size == LONG_LIST {
        varint::put(key_values.len() as u64, &mut bytes);
    }
    for (key, value) in key_values {
        bytes.extend(encode_struct(&[
            Field { id: KEY, kind: BINARY, value: &binary(key) },
            Field { id: VALUE, kind: BINARY, value: &binary(value) },
        ]));
    }
    bytes
}

fn encode_struct(fields: &[Field<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut previous = 0;
    for field in fields {
        match field.id.checked_sub(previous) {
            Some(step @ 1..=15) => bytes.push((step as u8) << 4 | field.kind),
            _ => {
                let zigzag = (field.id << 1 ^ field.id >> 15).cast_unsigned();
                bytes.push(field.kind);
                varint::put(zigzag.into(), &mut bytes);
            }
        }
        bytes.extend(field.value);
        previous = field.id;
    }
    bytes.push(STOP);
    bytes
}

fn binary(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    varint::put(text.len() as u64, &mut bytes);
    bytes.extend(text.as_bytes());
    bytes
}

/// The bytes that are left to decode. Each method returns `None` if the bytes are malformed.
struct Input<'b>(&'b [u8]);

impl<'b> Input<'b> {
    fn take(&mut self, count: usize) -> Option<&'b [u8]> {
        self.0.split_off(..count)
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn varint(&mut self) -> Option<u64> {
        varint::take(&mut self.0)
    }

    fn binary(&mut self) -> Option<&'b [u8]> {
        let length = self.varint()?;
        self.take(length.try_into().ok()?)
    }

    /// The size of a list, and the kind of its items.
    fn list(&mut self) -> Option<(u64, u8)> {
        let header = self.byte()?;
        let size = if header >> 4 == LONG_LIST { self.varint()? } else { (header >> 4).into() };
        Some((size, header & 0x0f))
    }

    /// Decodes a struct, and passes each field to `visit`.
    fn fields(&mut self, depth: usize, visit: &mut dyn FnMut(Field<'b>)) -> Option<()> {
        let mut id: i16 = 0;
        loop {
            let header = self.byte()?;
            if header == STOP {
                return Some(());
            }
            id = match header >> 4 {
                0 => {
                    let zigzag = u16::try_from(self.varint()?).ok()?;
                    (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()
                }
                step => id.checked_add(step.into())?,
            };
            let kind = header & 0x0f;
            let start = self.0;
            // A Boolean field has its value in its header.
            if !matches!(kind, TRUE | FALSE) {
                self.skip(kind, depth)?;
            }
            visit(Field { id, kind, value: &start[..start.len() - self.0.len()] });
        }
    }

    fn skip(&mut self, kind: u8, depth: usize) -> Option<()> {
        match kind {
            TRUE | FALSE | BYTE => self.byte().map(drop),
            I16 | I32 | I64 => self.varint().map(drop),
            DOUBLE => self.take(size_of::<f64>()).map(drop),
            BINARY => self.binary().map(drop),
            LIST if depth < DEPTH_MAX => {
                let (size, kind) = self.list()?;
                (0..size).try_for_each(|_| self.skip(kind, depth + 1))
            }
            STRUCT if depth < DEPTH_MAX => self.fields(depth + 1, &mut drop),
            _ => None,
        }
    }
}
