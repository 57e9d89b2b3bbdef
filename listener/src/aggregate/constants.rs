//! Adds an input's constant fields as tags to its statsd series:
//!
//! ```text
//! constant fields   env=prod
//! line              hits:1|c|#region:eu
//! series            hits, with the tags env=prod and region=eu
//! ```
//!
//! The tags are added when a series is first seen. Each later value only costs a few more bytes in the key by which its
//! series is looked up.
use super::identity::Identity;
use super::{Aggregator, Refused, count_overflow};
use metlog_formats::Revision;
use metlog_formats::statsd::{Sample, canonical, canonical_in};
use metlog_model::table::metrics::with_constants;
use sha2::{Digest, Sha256};

type Tags = Vec<(String, String)>;

/// The constant fields of the journal records whose values are being aggregated.
#[derive(Debug, Default)]
pub(super) struct Constants {
    /// Every distinct list of constant fields seen so far.
    known: Vec<List>,
    /// The index in `known` of the current record's list; `None` if the record has no constant fields.
    pub current: Option<usize>,
    /// A reused buffer for the key by which a series is looked up.
    key: Vec<u8>,
}

/// One list of constant fields.
#[derive(Debug)]
struct List {
    configured: Tags,
    /// The configured fields as tags, with the characters that carbon forbids replaced.
    tags: Tags,
    /// The [`hash`] of the configured fields.
    hash: u64,
}

impl List {
    fn new(fields: &[(&str, &str)]) -> List {
        List {
            configured: fields.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect(),
            tags: fields.iter().filter_map(|&(key, value)| to_tag(key, value)).collect(),
            hash: hash(fields),
        }
    }

    fn has_fields(&self, fields: &[(&str, &str)]) -> bool {
        self.configured.iter().map(|(key, value)| (key.as_str(), value.as_str())).eq(fields.iter().copied())
    }
}

/// Cleans a field as a sender's tag is cleaned, by parsing it as the only tag of a placeholder name.
fn to_tag(key: &str, value: &str) -> Option<(String, String)> {
    let tagged_name = format!("_;{}={}", key.replace([';', '='], "_"), value.replace(';', "_"));
    let (_, mut tags) = canonical(tagged_name.as_bytes(), b"").ok()?;
    tags.pop()
}

impl Constants {
    /// The current record's constant fields, as tags.
    pub(super) fn tags(&self) -> &[(String, String)] {
        self.current.map_or(&[], |index| &self.known[index].tags)
    }

    /// The index in `known` of the list with these fields, which is added if it is new.
    fn find_or_add(&mut self, fields: &[(&str, &str)]) -> usize {
        if let Some(index) = self.known.iter().position(|list| list.has_fields(fields)) {
            return index;
        }
        self.known.push(List::new(fields));
        self.known.len() - 1
    }
}

/// Hashes a list of constant fields. State files store this hash, so it must be the same in every build.
fn hash(fields: &[(&str, &str)]) -> u64 {
    let texts = fields.iter().flat_map(|&(key, value)| [key, value]);
    // 0xff separates the texts, because that byte never occurs in UTF-8.
    let digest = texts.fold(Sha256::new(), |hasher, text| hasher.chain_update(text).chain_update([0xff_u8])).finalize();
    // Keep the digest's first eight bytes.
    u64::from_le_bytes(std::array::from_fn(|index| digest[index]))
}

impl Aggregator {
    /// A hash of the current record's constant fields; 0 if the record has none.
    pub(crate) fn constants_hash(&self) -> u64 {
        self.constants.current.map_or(0, |index| self.constants.known[index].hash)
    }

    /// Sets the constant fields for the values that follow. A value's own tag wins over a field with the same key.
    pub(crate) fn set_constants(&mut self, fields: &[(&str, &str)]) {
        self.constants.current = if fields.is_empty() { None } else { Some(self.constants.find_or_add(fields)) };
    }

    /// Finds or creates the series of a value whose record has the list of constant fields with the index `index`.
    pub(super) fn find_with_constants(
        &mut self,
        index: usize,
        revision: Revision,
        sample: &Sample<'_>,
    ) -> Result<u32, Refused> {
        let Constants { known, key, .. } = &mut self.constants;
        // The lookup key is the raw tags, a line break and the list's index. A sender's tags never contain a line
        // break, so the key cannot equal the tags of another line.
        key.clear();
        key.extend_from_slice(sample.tags);
        key.push(b'\n');
        key.extend_from_slice(&(index as u32).to_le_bytes());
        if let Some(series) = self.index.find(sample.kind, sample.name, key) {
            return Ok(series);
        }
        let (name, tags) = canonical_in(revision, sample.name, sample.tags).map_err(Refused::Name)?;
        if tags.len() > self.config.tags_max {
            count_overflow(&mut self.overflow, &name);
            return Err(Refused::TooManyTags);
        }
        let identity = Identity::new(sample.kind, &name, with_constants(&tags, &known[index].tags).into_owned());
        let key = key.clone();
        self.place(revision, identity, (sample.name, &key))
    }
}
