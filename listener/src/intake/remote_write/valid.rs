//! A bounded cache of the encoded labels that were found valid, so that a series is parsed and hashed only once.
use crate::pipeline::CacheAccount;
use metlog_model::key_numbers::KeyNumbers;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// What parsing a series' labels found out.
#[derive(Debug, Clone, Copy)]
pub(super) struct Parsed {
    /// The hash that identifies the series among the active ones.
    pub id: u64,
    pub label_bytes: usize,
}

/// The cache, which takes no more series once it is full. If a full cache were emptied instead, a sender with more
/// series than fit would never find any of them.
#[derive(Debug, Default)]
pub(super) struct ValidLabels {
    /// For each series' encoded labels, its index in `parsed`.
    numbers: KeyNumbers,
    parsed: Vec<Parsed>,
    /// The cache's size limit, and the counter in which its size is published.
    account: Arc<CacheAccount>,
}

impl ValidLabels {
    pub(super) fn new(account: Arc<CacheAccount>) -> ValidLabels {
        account.bytes.store(0, Ordering::Relaxed);
        ValidLabels { numbers: KeyNumbers::default(), parsed: Vec::new(), account }
    }

    pub(super) fn find(&mut self, encoded: &[u8]) -> Option<Parsed> {
        self.numbers.find(encoded).map(|number| self.parsed[number as usize])
    }

    /// Adds labels if there is room for them. `parse` is called only then.
    pub(super) fn add(&mut self, encoded: &[u8], parse: impl FnOnce() -> Parsed) {
        // The buffers double when they grow.
        let has_room = 2 * (self.memory_bytes() + encoded.len()) <= self.account.bytes_max;
        if has_room && self.numbers.find(encoded).is_none() {
            self.numbers.add(encoded);
            self.parsed.push(parse());
            self.account.bytes.store(self.memory_bytes() as u64, Ordering::Relaxed);
        }
    }

    /// Forgets all series, so that those that have ended make room for new ones.
    pub(super) fn clear(&mut self) {
        *self = ValidLabels::new(self.account.clone());
    }

    fn memory_bytes(&self) -> usize {
        self.numbers.memory_bytes() + self.parsed.capacity() * size_of::<Parsed>()
    }
}
