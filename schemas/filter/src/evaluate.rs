//! Evaluates filters in memory, using the same Arrow comparisons as SQL.
use super::column::{Column, ColumnType, EXCEPTION, EXCEPTION_ID, PATTERN};
use super::expression::{Expression, Literal, Order, Test};
use crate::service::{self, Rules};
use crate::{exception, extraction, long_integer};
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Datum, Float64Array, Int64Array, RecordBatch, Scalar, StringArray,
    TimestampMicrosecondArray,
};
use arrow::compute::kernels::cmp;
use arrow::compute::{and, cast, contains, not, or, prep_null_mask_filter};
use arrow::datatypes::Float64Type;
use arrow::error::ArrowError;
use metlog_model::table::timestamp_type;
use metlog_search::pattern::patterns;
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

/// Returns whether each row matches. A comparison with a missing value is false, so the result has no nulls.
pub(super) fn select(
    expression: &Expression,
    batch: &RecordBatch,
    services: &Rules,
) -> Result<BooleanArray, ArrowError> {
    let all = |parts: &[Expression], join: fn(&BooleanArray, &BooleanArray) -> Result<BooleanArray, ArrowError>| {
        let mut parts = parts.iter().map(|part| select(part, batch, services));
        let first = parts.next().unwrap_or_else(|| Ok(vec![true; batch.num_rows()].into()))?;
        parts.try_fold(first, |selected, part| join(&selected, &part?))
    };
    match expression {
        Expression::And(parts) => all(parts, and),
        Expression::Or(parts) => all(parts, or),
        Expression::Not(inner) => not(&select(inner, batch, services)?),
        Expression::Extract(_) => Ok(vec![true; batch.num_rows()].into()),
        Expression::Anywhere(search) => search.select(batch),
        Expression::Named { map, test } => {
            let other_type = || ArrowError::SchemaError(format!("the column `{map}` has an unexpected type"));
            Ok(BooleanArray::new(test.select(stored(batch, map)?).ok_or_else(other_type)?, None))
        }
        Expression::Shorthand { meaning, .. } => select(meaning, batch, services),
        Expression::Is(column, test) => {
            let found = passes(column, test, batch, services)?;
            Ok(if found.null_count() > 0 { prep_null_mask_filter(&found) } else { found })
        }
    }
}

fn passes(column: &Column, test: &Test, batch: &RecordBatch, services: &Rules) -> Result<BooleanArray, ArrowError> {
    let name = if column.name == PATTERN { "payload" } else { &column.name };
    let array = &if column.is_derived { derived(column, batch, services)? } else { Arc::clone(stored(batch, name)?) };
    if column.kind == ColumnType::List {
        return any(column, test, array);
    }
    let values = match &column.key {
        Some(key) if !column.extractions.is_empty() => extracted(column, batch, &of_key(column, array, key)?)?,
        Some(key) => of_key(column, array, key)?,
        None if column.name == PATTERN => Arc::new(patterns(texts(column, array)?)),
        None => Arc::clone(array),
    };
    match test {
        Test::Equal(literal) => cmp::eq(&as_type(&values, literal)?, &scalar(literal)),
        Test::Order(order, Literal::Long(bound)) => {
            let texts = texts(column, &values)?;
            Ok(texts.iter().map(|text| text.map(|text| long_integer::passes(text, *order, *bound))).collect())
        }
        Test::Order(order, literal) => compare(*order, &as_type(&values, literal)?, &scalar(literal)),
        Test::Matches(pattern) => {
            let texts = texts(column, &values)?;
            Ok(texts.iter().map(|text| text.map(|text| pattern.is_match(text))).collect())
        }
        Test::Contains(part) => contains(texts(column, &values)?, &Scalar::new(StringArray::from(vec![part.as_str()]))),
    }
}

pub(super) fn stored<'b>(batch: &'b RecordBatch, name: &str) -> Result<&'b ArrayRef, ArrowError> {
    batch.column_by_name(name).ok_or_else(|| ArrowError::SchemaError(format!("these rows have no column `{name}`")))
}

pub(super) fn derived(column: &Column, batch: &RecordBatch, services: &Rules) -> Result<ArrayRef, ArrowError> {
    if column.name == EXCEPTION || column.name == EXCEPTION_ID {
        let describe = if column.name == EXCEPTION { exception::of_messages } else { exception::ids };
        let payloads = texts(column, stored(batch, "payload")?)?;
        return Ok(Arc::new(describe(payloads, stored(batch, "fields")?)?));
    }
    if column.kind == ColumnType::List {
        let names = texts(column, stored(batch, "name")?)?;
        return Ok(Arc::new(services.of_all_series(names, stored(batch, "tags")?)?));
    }
    let fields = service::field_values(stored(batch, "fields")?)?;
    Ok(Arc::new(services.of_messages(texts(column, stored(batch, "logger")?)?, fields)))
}

/// Maximum matches per search in one string.
const PLACES_MAX: usize = 100;

/// Appends the byte ranges in `text` that a search matches to `found`.
pub(super) fn places(test: &Test, text: &str, found: &mut Vec<Range<usize>>) {
    match test {
        Test::Contains(part) => {
            found.extend(text.match_indices(part.as_str()).take(PLACES_MAX).map(|(at, part)| at..at + part.len()));
        }
        Test::Matches(pattern) => found.extend(pattern.find_iter(text).take(PLACES_MAX).map(|place| place.range())),
        Test::Equal(_) | Test::Order(..) => (),
    }
}

/// Returns, for each list, whether any of its items passes the test.
fn any(column: &Column, test: &Test, array: &ArrayRef) -> Result<BooleanArray, ArrowError> {
    let lists = array.as_list_opt::<i32>().ok_or_else(|| other_type(column))?;
    let items = texts(column, lists.values())?;
    let passes = |text: &str| match test {
        Test::Equal(Literal::Text(value)) => text == value,
        Test::Matches(pattern) => pattern.is_match(text),
        _ => false,
    };
    let found = lists.offsets().windows(2).map(|ends| {
        let mut range = ends[0] as usize..ends[1] as usize;
        range.any(|at| !items.is_null(at) && passes(items.value(at)))
    });
    // A null list has no items.
    Ok(found.enumerate().map(|(row, is_found)| Some(is_found && !lists.is_null(row))).collect())
}

/// Returns the value under `key` in each row's map, or null where the key is missing.
fn of_key(column: &Column, array: &ArrayRef, key: &str) -> Result<ArrayRef, ArrowError> {
    let maps = array.as_map_opt().ok_or_else(|| other_type(column))?;
    let keys = texts(column, maps.keys())?;
    let values = texts(column, maps.values())?;
    let found = maps.offsets().windows(2).enumerate().map(|(row, ends)| {
        let mut range = ends[0] as usize..ends[1] as usize;
        let at = range.find(|at| keys.value(*at) == key)?;
        (!maps.is_null(row) && !values.is_null(at)).then(|| values.value(at))
    });
    Ok(Arc::new(found.collect::<StringArray>()))
}

/// Returns the value that the column's extractions find in each payload, or else the value of the stored `field`.
fn extracted(column: &Column, batch: &RecordBatch, field: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let both = texts(column, stored(batch, "payload")?)?.iter().zip(texts(column, field)?);
    let values = both.map(|(payload, field)| {
        extraction::value(&column.extractions, payload.unwrap_or_default()).or(field.map(Cow::Borrowed))
    });
    Ok(Arc::new(values.collect::<StringArray>()))
}

pub(super) fn texts<'a>(column: &Column, array: &'a ArrayRef) -> Result<&'a StringArray, ArrowError> {
    array.as_string_opt::<i32>().ok_or_else(|| other_type(column))
}

fn other_type(column: &Column) -> ArrowError {
    ArrowError::SchemaError(format!("the column `{}` has an unexpected type", column.name))
}

/// Casts the values to the literal's type; non-numeric text becomes null.
fn as_type(values: &ArrayRef, literal: &Literal) -> Result<ArrayRef, ArrowError> {
    let values = cast(values, scalar(literal).into_inner().data_type())?;
    // In SQL, -0 equals 0, but Arrow's comparisons tell them apart. Adding zero turns -0 into 0.
    Ok(match values.as_primitive_opt::<Float64Type>() {
        Some(numbers) => Arc::new(numbers.unary::<_, Float64Type>(|number| number + 0.0)),
        None => values,
    })
}

fn scalar(literal: &Literal) -> Scalar<ArrayRef> {
    let array: ArrayRef = match literal {
        Literal::Text(text) => Arc::new(StringArray::from(vec![text.as_str()])),
        Literal::Whole(number) => Arc::new(Int64Array::from(vec![*number])),
        Literal::Number(number) => Arc::new(Float64Array::from(vec![*number])),
        Literal::Long(number) => Arc::new(Float64Array::from(vec![*number as f64])),
        Literal::Time(time) => Arc::new(TimestampMicrosecondArray::from(vec![*time]).with_data_type(timestamp_type())),
        Literal::Boolean(boolean) => Arc::new(BooleanArray::from(vec![*boolean])),
    };
    Scalar::new(array)
}

fn compare(order: Order, left: &dyn Datum, right: &dyn Datum) -> Result<BooleanArray, ArrowError> {
    match order {
        Order::Less => cmp::lt(left, right),
        Order::AtMost => cmp::lt_eq(left, right),
        Order::Greater => cmp::gt(left, right),
        Order::AtLeast => cmp::gt_eq(left, right),
    }
}
