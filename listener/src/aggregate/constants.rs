//! Adds an input's *constant fields* as tags to its statsd series. Constant fields are keys and values from the
//! configuration that every message of the input gets:
//!
//! ```text
//! constant fields   env=prod
//! line              hits:1|c|#region:eu
//! series            hits, with the tags env=prod and region=eu
//! ```
//!
//! The tags are added when a series is first seen. Each later value only costs a few more bytes in the key by which its
//! series is looked up.
use super::{Aggregator, Refused, overflowed};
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
    key: Vec<u8>,
}

/// One list of constant fields.
#[derive(Debug)]
struct List {
    configured: Tags,
    /// The configured fields as tags, with the characters that carbon forbids replaced.
    tags: Tags,
    hash: u64,
}

impl Constants {
    /// The current record's constant fields, as tags.
    pub fn tags(&self) -> &[(String, String)] {
        self.current.map_or(&[], |at| &self.known[at].tags)
    }
}

/// Hashes a list of constant fields. State files store this hash, so it must be the same in every build.
fn hash(fields: &[(&str, &str)]) -> u64 {
    let texts = fields.iter().flat_map(|&(key, value)| [key, value]);
    // 0xff separates the texts, because that byte never occurs in UTF-8.
    let digest = texts.fold(Sha256::new(), |hasher, text| hasher.chain_update(text).chain_update([0xff_u8])).finalize();
    u64::from_le_bytes(std::array::from_fn(|at| digest[at]))
}

impl Aggregator {
    /// A hash of the current record's constant fields; 0 if the record has none.
    pub(crate) fn constants_hash(&self) -> u64 {
        self.constants.current.map_or(0, |at| self.constants.known[at].hash)
    }

    /// Sets the constant fields for the values that follow. A value's own tag wins over a field with the same key.
    pub(crate) fn set_constants(&mut self, fields: &[(&str, &str)]) {
        let Constants { known, current, .. } = &mut self.constants;
        *current = (!fields.is_empty()).then(|| {
            let is_same = |known: &Tags| known.iter().map(|(key, value)| (&**key, &**value)).eq(fields.iter().copied());
            known.iter().position(|list| is_same(&list.configured)).unwrap_or_else(|| {
                let tag = |(key, value): &(&str, &str)| {
                    let name = format!("_;{}={}", key.replace([';', '='], "_"), value.replace(';', "_"));
                    canonical(name.as_bytes(), b"").ok()?.1.pop()
                };
                let configured = fields.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
                known.push(List { configured, tags: fields.iter().filter_map(tag).collect(), hash: hash(fields) });
                known.len() - 1
            })
        });
    }

    /// Finds or creates the series of a value whose record has the list of constant fields with the index `at`.
    pub(super) fn find_with(&mut self, at: usize, revision: Revision, sample: &Sample<'_>) -> Result<u32, Refused> {
        let Constants { known, key, .. } = &mut self.constants;
        // The lookup key is the raw tags, a line break and the list's index. A sender's tags never contain a line
        // break, so the key cannot equal the tags of another line.
        key.clear();
        key.extend_from_slice(sample.tags);
        key.push(b'\n');
        key.extend_from_slice(&(at as u32).to_le_bytes());
        if let Some(series) = self.index.find(sample.kind, sample.name, key) {
            return Ok(series);
        }
        let (name, tags) = canonical_in(revision, sample.name, sample.tags).map_err(Refused::Name)?;
        let admitted = match tags.len() > self.config.tags_max {
            true => Err(Refused::TooManyTags),
            false => {
                let tags = with_constants(&tags, &known[at].tags).into_owned();
                self.index.admit(sample.kind, (sample.name, key), &name, tags)
            }
        };
        if matches!(admitted, Err(Refused::TooManySeries | Refused::TooManyTags)) {
            overflowed(&mut self.overflow, &name);
        }
        admitted
    }
}
