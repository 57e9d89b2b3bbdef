//! Builds the part of a row group's search index that is about one column of maps.
//!
//! Every field gets postings, for its value and for the IDs inside it. A key also gets a column, a copy of its values
//! that is quick to test, if its values are few, are all numbers, or name users. The rows' exception texts get one more
//! column.
//!
//! A column has a dictionary of the distinct values, and a code for each row: 0 for null, or one more than the value's
//! index. If a key occurs only among the fields of streams, its column has one code for each stream instead.
use super::streams::InferredStreams;
use super::texts::Coded;
use crate::maps::{Lists, Maps};
use metlog_search::embedded::{BLOCK_ROWS, Builder, CodesOf, MapContents};
use metlog_search::fields::{SEPARATOR, is_exception_key, is_id};
use metlog_search::inner_ids::InnerIds;
use metlog_search::keys::Keys;
use metlog_search::{Postings, TEXT, parse_number};
use parquet::errors::Result;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The most keys that get a column. Frequent keys are preferred.
const COLUMNS_MAX: usize = 64;
/// A key gets a column only if at least one in this many rows has a value.
const ROWS_PER_VALUE_MAX: usize = 128;
/// The most distinct values in a column of texts, except for the keys of users.
const DISTINCT_MAX: usize = 4_096;
/// A key's distinct values may together take this many bytes for each occurrence of the key. With more, the column
/// would be nearly a second copy of the data.
const DICTIONARY_BYTES_PER_VALUE: usize = 4;
/// The keys that name a user. Charts count distinct users over all rows, so these keys get a column however many values
/// they have. Doing the same for every key would store each request's ID twice.
///
/// The exception is a row group whose rows mostly belong to streams, as the logs of pods do. Users are rarely counted
/// in such logs, and the column would take 8 % of their bytes.
const USER_KEYS: [&str; 4] = ["user", "user_id", "user.id", "enduser.id"];
/// Like `DICTIONARY_BYTES_PER_VALUE`, for the keys of users. Longer values are documents, not names.
const USER_BYTES_PER_VALUE: usize = 256;
/// Every search for a word reads all distinct exception texts of a row group, so the texts get a column only up to this
/// size.
const EXCEPTION_BYTES_MAX: usize = 4 << 20;
/// The index lists the keys whose values look like IDs, unless there are more than this many. A search for an ID that
/// names no key costs one lookup for each listed key.
const ID_KEYS_MAX: usize = 64;
/// The index lists all keys, unless they are longer than this together. A search by a short name then has to read them
/// from the object.
const KEYS_BYTES_MAX: usize = 4 << 10;

/// A key that gets a column.
struct Chosen {
    key: usize,
    /// The key's values as numbers, if there are too many for a column of texts.
    numbers: Option<Vec<f64>>,
    codes_of: CodesOf,
}

/// Indexes the column of maps called `name`. `streams` says which rows share fields, such as a pod's labels. The rows
/// of `maps` and `streams` must be in their final order.
pub(super) fn add(
    name: &str,
    maps: &Maps<'_>,
    streams: &InferredStreams,
    section: &mut Builder,
    postings: &mut Postings,
) -> Result<()> {
    let inner_ids = add_postings(name, maps, postings);
    let (by_stream, by_row): (Vec<_>, Vec<_>) =
        choose(maps, streams).into_iter().partition(|chosen| chosen.codes_of == CodesOf::Streams);
    let of_streams = codes(maps, &by_stream, streams.shared.iter().map(Vec::as_slice));
    let of_rows = codes(maps, &by_row, maps.rows.iter());
    for (chosen, codes) in by_stream.iter().zip(of_streams).chain(by_row.iter().zip(of_rows)) {
        let key = maps.keys[chosen.key].name;
        match &chosen.numbers {
            Some(numbers) => section.numbers(name, key, numbers, &codes)?,
            None => {
                let values: Vec<&[u8]> = maps.fields_of(chosen.key).map(|field| field.value.as_bytes()).collect();
                section.column(name, Some(key), &values, &codes, chosen.codes_of)?;
            }
        }
    }
    let has_exceptions = add_exceptions(name, maps, section, postings)?;
    let with_ids = (0..maps.keys.len()).filter(|key| maps.fields_of(*key).any(|field| is_id(field.value)));
    let id_keys: BTreeSet<String> = with_ids.take(ID_KEYS_MAX + 1).map(|key| maps.keys[key].name.to_owned()).collect();
    let streams = (!by_stream.is_empty()).then_some((streams.shared.len(), streams.of_rows.as_slice()));
    let id_keys = (id_keys.len() <= ID_KEYS_MAX).then_some(id_keys);
    let names = maps.keys.iter().map(|key| key.name);
    let keys =
        (names.clone().map(str::len).sum::<usize>() <= KEYS_BYTES_MAX).then(|| names.map(str::to_owned).collect());
    Ok(section.map(name, MapContents { has_exceptions, id_keys, keys, inner_ids }, streams)?)
}

fn add_postings(name: &str, maps: &Maps<'_>, postings: &mut Postings) -> InnerIds {
    let of_column = Keys::of(name);
    let of_keys: Vec<Keys> = maps.keys.iter().map(|key| of_column.under(key.name)).collect();
    let mut inner_ids = InnerIds::default();
    let mut keys = Lists::with_capacity(maps.fields.len(), maps.fields.len());
    for field in &maps.fields {
        keys.push(of_keys[field.key as usize].item(field.value));
        inner_ids.keys(field.value, |key| keys.push(key));
        keys.end();
    }

    // For each field, the block after the last one that has a posting, so that each block is added only once.
    let mut next_blocks = vec![0_u32; keys.len()];
    for (row, fields) in maps.rows.iter().enumerate() {
        let block = row / BLOCK_ROWS;
        for field in fields.iter().map(|field| *field as usize) {
            if next_blocks[field] as usize <= block {
                next_blocks[field] = block as u32 + 1;
                keys.get(field as u32).iter().for_each(|key| postings.add(*key, block));
            }
        }
    }
    inner_ids
}

/// Chooses the keys that get a column, with the keys of users first and the others by frequency.
fn choose(maps: &Maps<'_>, streams: &InferredStreams) -> Vec<Chosen> {
    let mut stream_rows = vec![0; streams.shared.len()];
    streams.of_rows.iter().for_each(|stream| stream_rows[*stream as usize] += 1);
    // Stream 0 has the rows that belong to no real stream.
    let counts_users = stream_rows[0] * 2 >= maps.rows.len();
    // For each key, in how many rows it occurs as a field of the row's stream.
    let mut shared_counts = vec![0; maps.keys.len()];
    for (fields, rows) in streams.shared.iter().zip(stream_rows) {
        fields.iter().for_each(|field| shared_counts[maps.fields[*field as usize].key as usize] += rows);
    }
    let mut keys: Vec<(usize, usize)> = (0..maps.keys.len()).map(|key| (key, maps.count(key) as usize)).collect();
    let is_user = |key: usize| counts_users && USER_KEYS.contains(&maps.keys[key].name);
    keys.retain(|(key, count)| is_user(*key) || count * ROWS_PER_VALUE_MAX >= maps.rows.len());
    keys.sort_by_key(|(key, count)| Reverse((is_user(*key), *count)));
    let column = |(key, count): (usize, usize)| {
        let values = maps.fields_of(key).map(|field| field.value);
        let fits = |bytes_per_value: usize| values.clone().map(str::len).sum::<usize>() <= count * bytes_per_value;
        let has_few_values = values.len() <= DISTINCT_MAX && fits(DICTIONARY_BYTES_PER_VALUE);
        if has_few_values || (is_user(key) && fits(USER_BYTES_PER_VALUE)) {
            let codes_of = if shared_counts[key] == count { CodesOf::Streams } else { CodesOf::Rows };
            return Some(Chosen { key, numbers: None, codes_of });
        }
        Some(Chosen { key, numbers: Some(values.map(parse_number).collect::<Option<_>>()?), codes_of: CodesOf::Rows })
    };
    keys.into_iter().filter_map(column).take(COLUMNS_MAX).collect()
}

/// Returns the codes of each chosen column. Each of `lists` has the fields of one row or of one stream, and gets one
/// code in each column.
fn codes<'l>(maps: &Maps<'_>, columns: &[Chosen], lists: impl ExactSizeIterator<Item = &'l [u32]>) -> Vec<Vec<u32>> {
    if columns.is_empty() {
        return Vec::new();
    }
    // For each field whose key was chosen, the key's column and the value's code.
    let mut places: Vec<Option<(u16, u32)>> = vec![None; maps.fields.len()];
    for (column, chosen) in (0..).zip(columns) {
        (1..)
            .zip(&maps.keys[chosen.key].fields)
            .for_each(|(code, field)| places[*field as usize] = Some((column, code)));
    }
    let mut codes = vec![vec![0; lists.len()]; columns.len()];
    for (at, fields) in lists.enumerate() {
        // Go backwards, so that the first value of a repeated key wins, as in `map['key']`.
        for (column, code) in fields.iter().rev().filter_map(|field| places[*field as usize]) {
            codes[usize::from(column)][at] = code;
        }
    }
    codes
}

/// Indexes the rows' exception texts. Returns true if any row has one.
fn add_exceptions(name: &str, maps: &Maps<'_>, section: &mut Builder, postings: &mut Postings) -> Result<bool> {
    let is_exception: Vec<bool> = maps.keys.iter().map(|key| is_exception_key(key.name.as_bytes())).collect();
    if !is_exception.contains(&true) {
        return Ok(false);
    }
    let mut keys = Keys::of(TEXT);
    let mut column = Some(Coded::default());
    let mut has_any = false;
    let mut joined = String::new();
    let mut shape = Vec::new();
    for (row, fields) in maps.rows.iter().enumerate() {
        let fields = fields.iter().map(|field| &maps.fields[*field as usize]);
        joined.clear();
        joined.extend(fields.filter(|it| is_exception[it.key as usize]).flat_map(|it| [SEPARATOR, it.value]).skip(1));
        if joined.is_empty() {
            column.iter_mut().for_each(|column| column.codes.push(0));
            continue;
        }
        has_any = true;
        keys.ids(&joined, &mut shape, |key| postings.add(key, row / BLOCK_ROWS));
        column.iter_mut().for_each(|column| column.push(joined.as_bytes()));
        column.take_if(|column| column.dictionary.page().len() > EXCEPTION_BYTES_MAX);
    }
    if let Some(Coded { dictionary, codes }) = column.filter(|_| has_any) {
        section.column(name, None, &dictionary.values(), &codes, CodesOf::Rows)?;
    }
    Ok(has_any)
}
