//! Distinct strings, kept in the form of a column chunk's dictionary page.
use hashbrown::{DefaultHashBuilder, HashTable};
use metlog_model::wire::short::{append, equal};
use std::hash::{BuildHasher, Hasher};

/// Appends a string in Parquet's `PLAIN` encoding.
#[inline(always)]
pub(crate) fn push_plain(page: &mut Vec<u8>, value: &[u8]) {
    page.extend_from_slice(&(value.len() as u32).to_le_bytes());
    append(page, value);
}

/// Where a string is in a [`Dictionary`].
pub(crate) struct Lookup {
    pub index: u32,
    /// True if this is the string's first lookup for the current data page. The caller must then add the string to that
    /// page's statistics.
    pub is_new_to_page: bool,
}

/// Numbers distinct strings in the order in which they are first seen.
#[derive(Default)]
pub(crate) struct Dictionary {
    page: Vec<u8>,
    entries: Vec<Entry>,
    table: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

struct Entry {
    start: u32,
    end: u32,
    hash: u64,
    /// The number of the last data page that looked up the string.
    page: usize,
}

impl Dictionary {
    /// The uncompressed dictionary page.
    pub(crate) fn page(&self) -> &[u8] {
        &self.page
    }

    /// The number of strings.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The strings, by index.
    pub(crate) fn values(&self) -> Vec<&[u8]> {
        self.entries.iter().map(|entry| &self.page[entry.start as usize..entry.end as usize]).collect()
    }

    /// True if the string at `index` is `value`.
    #[inline(always)]
    pub(crate) fn has_at(&self, index: u32, value: &[u8]) -> bool {
        let entry = &self.entries[index as usize];
        equal(&self.page[entry.start as usize..entry.end as usize], value)
    }

    /// Finds or adds a string, for the data page with the number `page`.
    #[inline]
    pub(crate) fn index(&mut self, value: &[u8], page: usize) -> Lookup {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(value);
        let hash = hasher.finish();
        if let Some(&index) = self.table.find(hash, |index| self.has_at(*index, value)) {
            let last_page = std::mem::replace(&mut self.entries[index as usize].page, page);
            return Lookup { index, is_new_to_page: last_page != page };
        }
        push_plain(&mut self.page, value);
        let index = self.entries.len() as u32;
        let end = self.page.len() as u32;
        self.entries.push(Entry { start: end - value.len() as u32, end, hash, page });
        self.table.insert_unique(hash, index, |index| self.entries[*index as usize].hash);
        Lookup { index, is_new_to_page: true }
    }
}
