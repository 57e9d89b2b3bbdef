//! Functions that reach into a trace span's events, links and attributes: `attribute_values`, `event_names`,
//! `exception_text`, `any_field_matches`, `field_matches` and `field_value`.
//!
//! `attribute_values(events, 'exception.type')` returns all values of a key as a list of strings. That is awkward in
//! plain SQL, for two reasons. Each event has its own map of attributes, so the list of events would have to be
//! unnested. And if a key occurs twice in one map, the second is stored under another name, `key#2`.
use super::simple;
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, ListArray, ListBuilder, MapArray, StringArray, StringBuilder,
    new_empty_array, new_null_array,
};
use arrow::datatypes::{DataType, Field};
use datafusion::common::{ScalarValue, exec_datafusion_err, plan_datafusion_err, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarUDF};
use metlog_catalog::search::fields::exception_texts;
use metlog_model::table::list_type;
use metlog_read::fields::{self, FieldTest};
use metlog_read::filter::{Comparison, Operator};
use regex::Regex;
use std::sync::Arc;

/// The field that holds an event's or link's attributes.
const ATTRIBUTES: &str = "attributes";

pub(crate) fn values() -> ScalarUDF {
    simple::with_check("attribute_values", 2, list_type(), check_values, |arguments| {
        let rows = &arguments[0];
        let key = if rows.is_empty() { ScalarValue::Null } else { ScalarValue::try_from_array(&arguments[1], 0)? };
        let Some(key) = key.try_as_str().flatten() else { return Ok(new_null_array(&list_type(), rows.len())) };
        Ok(Arc::new(found(rows.as_ref(), key)?))
    })
}

fn check_values(call: &ReturnFieldArgs) -> Result<()> {
    let has_attributes = |kind: &DataType| matches!(part(kind, ATTRIBUTES).unwrap_or(kind), DataType::Map(..));
    match (call.arg_fields, call.scalar_arguments) {
        ([rows, _], [_, Some(key)]) if has_attributes(rows.data_type()) && key.data_type().is_string() => Ok(()),
        _ => plan_err!("attribute_values(events, 'key') or (links, 'key'): the key must be a string constant"),
    }
}

/// Returns the type of the field `name` in a list of structs.
fn part<'t>(list: &'t DataType, name: &str) -> Option<&'t DataType> {
    let DataType::List(item) = list else { return None };
    let DataType::Struct(parts) = item.data_type() else { return None };
    Some(parts.find(name)?.1.data_type())
}

/// `event_names(events)`: the event names, as a list of strings.
pub(super) fn names() -> ScalarUDF {
    simple::with_check("event_names", 1, list_type(), |call| event_names(&without_rows(call)).map(drop), event_names)
}

fn event_names(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let names_in = |events: &ArrayRef| {
        let list = events.as_list_opt::<i32>()?;
        let names = Arc::clone(list.values().as_struct_opt()?.column_by_name("name")?);
        let element = Arc::new(Field::new("element", DataType::Utf8, true));
        ListArray::try_new(element, list.offsets().clone(), names, list.nulls().cloned()).ok()
    };
    let names = arguments.first().and_then(names_in);
    Ok(Arc::new(names.ok_or_else(|| plan_datafusion_err!("event_names(events): a list of events is required"))?))
}

/// `exception_text(fields)` or `(events)`: the values of the fields that describe an exception, as one text.
pub(super) fn exception_text() -> ScalarUDF {
    simple::with_check(
        "exception_text",
        1,
        DataType::Utf8,
        |call| exceptions(&without_rows(call)).map(drop),
        exceptions,
    )
}

fn exceptions(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    if let [rows] = arguments
        && matches!(rows.data_type(), DataType::Map(..) | DataType::List(_))
        && let Some(texts) = exception_texts(rows)
    {
        return Ok(Arc::new(texts));
    }
    plan_err!("exception_text(fields) or (events): a map of strings or a list of events is required")
}

/// `any_field_matches(fields, pattern)`: whether a regular expression matches the value of a field that is no label.
pub(super) fn any_field_matches() -> ScalarUDF {
    let check = |call: &ReturnFieldArgs| match call.scalar_arguments {
        [_, Some(pattern)] if pattern.data_type().is_string() => Ok(()),
        _ => plan_err!("any_field_matches(fields, 'pattern'): the pattern must be a string constant"),
    };
    simple::with_check(fields::FUNCTION, 2, DataType::Boolean, check, |arguments| match arguments[0].is_empty() {
        true => Ok(new_empty_array(&DataType::Boolean)),
        false => matching_fields(&arguments[0], &ScalarValue::try_from_array(&arguments[1], 0)?),
    })
}

fn matching_fields(maps: &ArrayRef, pattern: &ScalarValue) -> Result<ArrayRef> {
    let Some(regex) = pattern.try_as_str().flatten().and_then(|pattern| Regex::new(pattern).ok()) else {
        return plan_err!("any_field_matches: '{pattern}' is not a regular expression");
    };
    let Some(found) = fields::matching(maps, &regex) else {
        return plan_err!("any_field_matches(fields, 'pattern'): a map of strings is required");
    };
    Ok(Arc::new(BooleanArray::new(found, maps.logical_nulls())))
}

/// `field_matches(fields, name, operator, value)`: whether any field with a short name passes a comparison.
pub(super) fn field_matches() -> ScalarUDF {
    let check = |call: &ReturnFieldArgs| {
        let test = field_test(call.scalar_arguments.iter().skip(1).map(|it| it.cloned()))?;
        passing_fields(&without_rows(call)[0], &test).map(drop)
    };
    simple::with_check(fields::BY_NAME, 4, DataType::Boolean, check, |arguments| {
        if arguments[0].is_empty() {
            return Ok(new_empty_array(&DataType::Boolean));
        }
        let test = field_test(arguments[1..].iter().map(|it| ScalarValue::try_from_array(it, 0).ok()))?;
        passing_fields(&arguments[0], &test)
    })
}

/// Compiles the last three arguments of `field_matches`. One that is no constant is `None`.
fn field_test(constants: impl Iterator<Item = Option<ScalarValue>>) -> Result<FieldTest> {
    let texts: Option<Vec<String>> = constants.map(|it| Some(it?.try_as_str()??.to_owned())).collect();
    let Some([column, sign, value]) = texts.and_then(|texts| <[String; 3]>::try_from(texts).ok()) else {
        return plan_err!("field_matches(fields, 'name', '=', 'value'): the last three must be string constants");
    };
    let Some(operator) = Operator::from_sign(&sign) else {
        return plan_err!("field_matches: '{sign}' is none of the operators =, ~, <, <=, > and >=");
    };
    let test = FieldTest::new(&Comparison { column, operator, value });
    test.map_err(|error| plan_datafusion_err!("field_matches: {}", error.message))
}

fn passing_fields(maps: &ArrayRef, test: &FieldTest) -> Result<ArrayRef> {
    match test.select(maps) {
        Some(found) => Ok(Arc::new(BooleanArray::new(found, None))),
        None => plan_err!("field_matches(fields, 'name', '=', 'value'): a map of strings is required"),
    }
}

/// `field_value(fields, name)`: the value of the field with a short name.
pub(super) fn field_value() -> ScalarUDF {
    let check = |call: &ReturnFieldArgs| named_values(&without_rows(call)[0], call.scalar_arguments[1]).map(drop);
    simple::lookup(fields::VALUE_BY_NAME, check, |arguments| match arguments[0].is_empty() {
        true => Ok(new_empty_array(&DataType::Utf8)),
        false => named_values(&arguments[0], Some(&ScalarValue::try_from_array(&arguments[1], 0)?)),
    })
}

/// `name` is `None` if it is no constant.
fn named_values(maps: &ArrayRef, name: Option<&ScalarValue>) -> Result<ArrayRef> {
    match name.and_then(|name| fields::values_by_name(maps, name.try_as_str()??)) {
        Some(values) => Ok(Arc::new(values)),
        None => plan_err!("field_value(fields, 'name'): a map of strings and a string constant are required"),
    }
}

/// Returns empty arrays of the arguments' types. Calling a function on these checks the types at planning time.
fn without_rows(call: &ReturnFieldArgs) -> Vec<ArrayRef> {
    call.arg_fields.iter().map(|field| new_empty_array(field.data_type())).collect()
}

/// Collects the values of `key` for each row, in stored order. A row is a list of events or links, or a single map.
fn found(rows: &dyn Array, key: &str) -> Result<ListArray> {
    let list = rows.as_list_opt::<i32>();
    let maps = match list {
        Some(list) => list.values().as_struct_opt().and_then(|items| items.column_by_name(ATTRIBUTES)?.as_map_opt()),
        None => rows.as_map_opt(),
    };
    let maps: &MapArray = maps.ok_or_else(|| exec_datafusion_err!("attribute_values: items without attributes"))?;
    let text = |column: &Arc<dyn Array>| arrow::compute::cast(column, &DataType::Utf8);
    let keys = text(maps.keys())?;
    let values = text(maps.values())?;
    let keys: &StringArray = keys.as_string();
    let values: &StringArray = values.as_string();
    let element = Field::new("element", DataType::Utf8, true);
    let mut builder = ListBuilder::new(StringBuilder::new()).with_field(element);
    let first_map = |row: usize| list.map_or(row, |list| list.value_offsets()[row] as usize);
    let of_maps = maps.value_offsets();
    for row in 0..rows.len() {
        if rows.is_null(row) {
            builder.append_null();
            continue;
        }
        for item in first_map(row)..first_map(row + 1) {
            for entry in of_maps[item] as usize..of_maps[item + 1] as usize {
                if is_key(keys.value(entry), key) {
                    builder.values().append_option(values.is_valid(entry).then(|| values.value(entry)));
                }
            }
        }
        builder.append(true);
    }
    Ok(builder.finish())
}

/// Returns true if `stored` is `key` or a repetition of it: `key#2`, `key#3` and so on.
fn is_key(stored: &str, key: &str) -> bool {
    let is_repetition = |suffix: &str| suffix.strip_prefix('#').is_some_and(|number| number.parse::<u32>().is_ok());
    stored.strip_prefix(key).is_some_and(|suffix| suffix.is_empty() || is_repetition(suffix))
}
