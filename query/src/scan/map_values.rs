//! Whether a row group can satisfy `attributes['key'] = 'value'`, without decoding its maps.
//!
//! A value that is in a column is, byte for byte, in its dictionary page or in one of its plain pages. Searching those
//! costs a small part of building the maps, needs nothing written beforehand, and has no false negatives. Anything that is
//! not understood, be it a filter or an encoding, counts as a possible match.
//!
//! DataFusion uses neither statistics nor Bloom filters of nested columns, and a Bloom filter would cost a hash per
//! attribute at intake.
use crate::scan::footers;
use arrow::datatypes::DataType;
use bytes::Bytes;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use memchr::memmem;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::basic::{Encoding, Type};
use parquet::column::page::Page;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::serialized_reader::SerializedPageReader;
use std::ops::Range;
use std::sync::Arc;

/// With more alternatives than this, searching for each costs as much as decoding.
const ALTERNATIVES_MAX: usize = 32;

/// A text among the map values of a column: of the column itself, or of the attributes of its events or links.
#[derive(Debug)]
struct Term {
    column: String,
    value: String,
}

/// The map values that a scan's filters require.
#[derive(Debug)]
pub(crate) struct Wanted {
    /// A matching row has at least one term of each clause.
    clauses: Vec<Vec<Term>>,
    /// The time column, and the first and last µs of the scan.
    time: (&'static str, Option<(i64, i64)>),
}

impl Wanted {
    /// `None` if the filters require no map value.
    pub(crate) fn of(filters: &[Expr], time: &'static str, range: Option<(i64, i64)>) -> Option<Wanted> {
        let clauses: Vec<_> =
            filters.iter().filter_map(terms).filter(|terms| terms.len() <= ALTERNATIVES_MAX).collect();
        (!clauses.is_empty()).then_some(Wanted { clauses, time: (time, range) })
    }

    /// False if no row of the group matches.
    pub(crate) async fn may_be_in(&self, group: &RowGroupMetaData, file: &mut impl AsyncFileReader) -> Result<bool> {
        let times = footers::bounds(group, self.time.0).zip(self.time.1);
        if times.is_some_and(|(is, wanted)| is.1 < wanted.0 || wanted.1 < is.0) {
            return Ok(false);
        }
        for terms in &self.clauses {
            if !has_any(terms, group, file).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Terms of which a row has at least one if the filter holds for it.
fn terms(filter: &Expr) -> Option<Vec<Term>> {
    let equal = |a: &Expr, b: &Expr| term("get_field", a, b);
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::Eq => Some(vec![equal(left, right).or_else(|| equal(right, left))?]),
            Operator::Or => Some(terms(left)?.into_iter().chain(terms(right)?).collect()),
            Operator::And => terms(left).or_else(|| terms(right)),
            _ => None,
        },
        Expr::InList(list) if !list.negated => list.list.iter().map(|value| equal(&list.expr, value)).collect(),
        Expr::ScalarFunction(call) if call.name() == "array_has" => match call.args.as_slice() {
            [list, value] => Some(vec![term("attribute_values", uncast(list), value)?]),
            _ => None,
        },
        _ => None,
    }
}

/// The planner casts a list of texts only to rename its item field.
pub(crate) fn uncast(list: &Expr) -> &Expr {
    match list {
        Expr::Cast(cast) if matches!(cast.field.data_type(), DataType::List(item) if item.data_type().is_string()) => {
            &cast.expr
        }
        other => other,
    }
}

/// The term of `function(column, key)` and a constant text.
fn term(function: &str, call: &Expr, value: &Expr) -> Option<Term> {
    let (Expr::ScalarFunction(call), Expr::Literal(value, _)) = (call, value) else { return None };
    let [Expr::Column(column), _] = call.args.as_slice() else { return None };
    let value = value.try_as_str().flatten().filter(|_| call.name() == function)?;
    Some(Term { column: column.name.clone(), value: value.to_owned() })
}

async fn has_any(terms: &[Term], group: &RowGroupMetaData, file: &mut impl AsyncFileReader) -> Result<bool> {
    if !terms.iter().all(|term| group.columns().iter().any(|chunk| term.is_of(chunk))) {
        return Ok(true);
    }
    let chunks: Vec<_> = group.columns().iter().filter(|chunk| terms.iter().any(|term| term.is_of(chunk))).collect();
    // Dictionaries first: they are small, and a frequent value is in them.
    for part in 0..2 {
        let (chunks, ranges): (Vec<&ColumnChunkMetaData>, Vec<_>) =
            chunks.iter().map(|chunk| (*chunk, parts(chunk)[part].clone())).filter(|(_, at)| !at.is_empty()).unzip();
        if ranges.is_empty() {
            continue;
        }
        let fetched = file.get_byte_ranges(ranges).await?;
        for (chunk, bytes) in chunks.into_iter().zip(fetched) {
            for page in pages(chunk, bytes)? {
                let page = page?;
                if terms.iter().any(|term| term.is_of(chunk) && term.may_be_in(&page)) {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// The bytes of a chunk's dictionary page, and those of its data pages unless they only refer to the dictionary.
fn parts(chunk: &ColumnChunkMetaData) -> [Range<u64>; 2] {
    let (start, length) = chunk.byte_range();
    let data = chunk.data_page_offset().unsigned_abs();
    let is_all_coded = chunk.page_encoding_stats_mask().is_some_and(|mask| mask.is_only(Encoding::RLE_DICTIONARY));
    [start..data, data..if is_all_coded && start < data { data } else { start + length }]
}

/// Decompresses consecutive pages of a chunk.
fn pages(chunk: &ColumnChunkMetaData, bytes: Bytes) -> Result<SerializedPageReader<Bytes>> {
    let from_zero = chunk.clone().into_builder().set_dictionary_page_offset(None).set_data_page_offset(0);
    let chunk = from_zero.set_total_compressed_size(bytes.len() as i64).build()?;
    SerializedPageReader::new(Arc::new(bytes), &chunk, 0, None)
}

impl Term {
    fn is_of(&self, chunk: &ColumnChunkMetaData) -> bool {
        chunk.column_type() == Type::BYTE_ARRAY
            && matches!(chunk.column_path().parts(), [column, .., _, leaf] if *column == self.column && leaf == "value")
    }

    fn may_be_in(&self, page: &Page) -> bool {
        let value = self.value.as_bytes();
        match page.encoding() {
            // With its length in front, `200` is not found in `1200`.
            Encoding::PLAIN => {
                memmem::find(page.buffer(), &[&(value.len() as u32).to_le_bytes(), value].concat()).is_some()
            }
            Encoding::DELTA_LENGTH_BYTE_ARRAY => memmem::find(page.buffer(), value).is_some(),
            Encoding::RLE_DICTIONARY => page.is_dictionary_page(),
            _ => true,
        }
    }
}
