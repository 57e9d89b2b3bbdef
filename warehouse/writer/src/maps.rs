//! A column of maps as lists of numbers, with one number for each distinct *field*, a pair of a key and a value.
//!
//! ```text
//! rows      {pod: a, n: 1}, {pod: a, n: 2}
//! fields    0: pod=a, 1: n=1, 2: n=2
//! numbers   [0, 1], [0, 2]
//! ```
//!
//! Sorting, indexing and encoding all work on the numbers, so only this module looks up the strings of each row. Two
//! shortcuts make that cheaper. If a batch holds some fields once for many rows, such as a pod's labels, they are
//! looked up only once. And a field that equals the one at the same position in the previous row is not hashed.
use crate::rows::Rows;
use arrow::array::{Array, AsArray, MapArray, StringArray};
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use metlog_model::streams::FieldsColumn;
use metlog_model::wire::short::equal;
use std::hash::BuildHasher;

/// A distinct key.
pub(crate) struct Key<'a> {
    pub name: &'a str,
    /// The key's fields, as indexes into [`Maps::fields`].
    pub fields: Vec<u32>,
}

/// A distinct key and value.
pub(crate) struct Field<'a> {
    pub value: &'a str,
    /// The field's key, as an index into [`Maps::keys`].
    pub key: u32,
    /// How often the field occurs in the rows.
    pub count: u32,
}

/// Lists of numbers, one after the other.
pub(crate) struct Lists<T> {
    items: Vec<T>,
    /// Where each list starts, and where the last one ends.
    starts: Vec<usize>,
}

impl<T: Copy> Lists<T> {
    pub(crate) fn with_capacity(lists: usize, items: usize) -> Lists<T> {
        let mut starts = Vec::with_capacity(lists + 1);
        starts.push(0);
        Lists { items: Vec::with_capacity(items), starts }
    }

    /// Adds an item to the current list, which [`Lists::end`] ends.
    #[inline(always)]
    pub(crate) fn push(&mut self, item: T) {
        self.items.push(item);
    }

    #[inline(always)]
    pub(crate) fn end(&mut self) {
        self.starts.push(self.items.len());
    }

    pub(crate) fn len(&self) -> usize {
        self.starts.len() - 1
    }

    #[inline(always)]
    pub(crate) fn get(&self, at: u32) -> &[T] {
        &self.items[self.starts[at as usize]..self.starts[at as usize + 1]]
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &[T]> + Clone {
        self.starts.windows(2).map(|ends| &self.items[ends[0]..ends[1]])
    }
}

/// A column of maps, with each distinct key and field held once.
pub(crate) struct Maps<'a> {
    pub keys: Vec<Key<'a>>,
    pub fields: Vec<Field<'a>>,
    /// Each row's fields, as indexes into `fields`.
    pub rows: Lists<u32>,
}

/// A map of texts without nulls.
#[derive(Clone, Copy)]
struct Source<'a> {
    offsets: &'a [i32],
    keys: &'a StringArray,
    values: &'a StringArray,
}

impl<'a> Source<'a> {
    fn new(maps: &'a MapArray) -> Option<Source<'a>> {
        let source = Source {
            offsets: maps.value_offsets(),
            keys: maps.keys().as_string_opt()?,
            values: maps.values().as_string_opt()?,
        };
        (maps.null_count() + source.values.null_count() == 0).then_some(source)
    }

    #[inline(always)]
    fn entries(self, row: usize) -> impl Iterator<Item = (&'a str, &'a str)> {
        (self.offsets[row] as usize..self.offsets[row + 1] as usize)
            .map(|at| (self.keys.value(at), self.values.value(at)))
    }
}

/// Gives keys and fields their numbers.
#[derive(Default)]
struct Numbering<'a> {
    keys: Vec<Key<'a>>,
    fields: Vec<Field<'a>>,
    by_name: HashMap<&'a str, u32>,
    /// For each key, a table of all its fields but the first. Most keys have few values, so these tables stay in the
    /// CPU's cache.
    by_value: Vec<HashTable<HashedField>>,
    hasher: DefaultHashBuilder,
}

/// A field's number with its hash, so that growing the table reads no text.
struct HashedField {
    field: u32,
    hash: u32,
}

impl<'a> Numbering<'a> {
    /// The name of a field's key.
    fn name(&self, field: u32) -> &'a str {
        self.keys[self.fields[field as usize].key as usize].name
    }

    /// Returns the number of a field. `guess` is a field that probably has the same key, and perhaps the same value.
    #[inline(always)]
    fn number(&mut self, name: &'a str, value: &'a str, guess: Option<u32>) -> u32 {
        if let Some(guess) = guess {
            let field = &self.fields[guess as usize];
            if equal(self.keys[field.key as usize].name.as_bytes(), name.as_bytes()) {
                let is_same = equal(field.value.as_bytes(), value.as_bytes());
                return if is_same { guess } else { self.field(field.key, value) };
            }
        }
        let key = *self.by_name.entry(name).or_insert_with(|| {
            self.keys.push(Key { name, fields: Vec::new() });
            self.by_value.push(HashTable::new());
            self.keys.len() as u32 - 1
        });
        self.field(key, value)
    }

    #[inline]
    fn field(&mut self, key: u32, value: &'a str) -> u32 {
        let widened = |hash: u32| u64::from(hash) << 32 | u64::from(hash);
        let hash = self.hasher.hash_one(value) as u32;
        let of_key = &mut self.keys[key as usize].fields;
        let by_value = &mut self.by_value[key as usize];
        let has_value = |field: u32| equal(self.fields[field as usize].value.as_bytes(), value.as_bytes());
        let known = by_value.find(widened(hash), |it| it.hash == hash && has_value(it.field)).map(|it| it.field);
        if let Some(known) = known.or_else(|| of_key.first().copied().filter(|first| has_value(*first))) {
            return known;
        }
        let field = self.fields.len() as u32;
        self.fields.push(Field { value, key, count: 0 });
        // A key's first field stays out of the hash table, and is compared separately above. Where a sender uses IDs as
        // keys, nearly every key has only one value, and then needs no table at all.
        if !of_key.is_empty() {
            by_value.insert_unique(widened(hash), HashedField { field, hash }, |it| widened(it.hash));
        }
        of_key.push(field);
        field
    }
}

impl<'a> Maps<'a> {
    /// Numbers the fields of a column, given its array in each batch. The result has the rows in the order in which
    /// they lie in memory, until [`Maps::reorder`] is called. Returns `None` unless the column has maps of texts
    /// without nulls.
    pub(crate) fn new(columns: &[&'a dyn Array], rows: &Rows) -> Option<Maps<'a>> {
        let mut numbering = Numbering::default();
        let mut lists = Lists::with_capacity(rows.len(), 0);
        let mut previous = 0..0;
        for (batch, rows) in rows.by_batch() {
            // A row has its `own` fields, and may also belong to a stream, whose fields the batch holds once for all
            // its rows. A stream's fields are numbered when its first row is met.
            let FieldsColumn { own, shared } = FieldsColumn::of(columns[batch])?;
            let own = Source::new(own)?;
            let is_sorted = shared.is_some_and(|shared| shared.is_sorted());
            let mut shared = match shared {
                Some(shared) => Some((Source::new(shared.streams)?, shared.of_rows, vec![None; shared.streams.len()])),
                None => None,
            };
            for row in rows {
                let start = lists.items.len();
                for (name, value) in own.entries(row) {
                    // The field at the same position in the previous row probably has the same key.
                    let guess = previous.next().map(|at: usize| lists.items[at]);
                    lists.push(numbering.number(name, value, guess));
                }
                if let Some((streams, of_rows, numbered)) = &mut shared {
                    let stream = of_rows[row] as usize;
                    let fields: &Vec<u32> = numbered[stream].get_or_insert_with(|| {
                        streams.entries(stream).map(|(name, value)| numbering.number(name, value, None)).collect()
                    });
                    lists.items.extend_from_slice(fields);
                    if is_sorted && !fields.is_empty() {
                        lists.items[start..].sort_by_key(|field| numbering.name(*field));
                    }
                }
                lists.end();
                previous = start..lists.items.len();
            }
        }
        let Numbering { keys, mut fields, .. } = numbering;
        lists.items.iter().for_each(|field| fields[*field as usize].count += 1);
        Some(Maps { keys, fields, rows: lists })
    }

    /// Puts the rows in the order that they are written in.
    pub(crate) fn reorder(&mut self, rows: &Rows) {
        let mut ordered = Lists::with_capacity(rows.len(), self.rows.items.len());
        for number in &rows.order {
            ordered.items.extend_from_slice(self.rows.get(*number));
            ordered.end();
        }
        self.rows = ordered;
    }

    /// How often a key occurs.
    pub(crate) fn count(&self, key: usize) -> u32 {
        self.fields_of(key).map(|field| field.count).sum()
    }

    /// The fields of a key.
    pub(crate) fn fields_of(&self, key: usize) -> impl ExactSizeIterator<Item = &Field<'a>> + Clone {
        self.keys[key].fields.iter().map(|field| &self.fields[*field as usize])
    }
}
