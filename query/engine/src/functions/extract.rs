//! The function `extract_field(text, template)`, which is what a filter's `extract` term makes of a payload.
use super::simple;
use arrow::array::{Array, AsArray, StringArray, new_empty_array};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use datafusion::common::{ScalarValue, plan_datafusion_err, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::{ReturnFieldArgs, ScalarUDF};
use metlog_read::extract::{Extraction, FUNCTION};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// The most templates that a thread keeps compiled.
const RECENT_MAX: usize = 4;

thread_local! {
    /// Compiling a template takes as long as applying it to thousands of rows.
    static RECENT: RefCell<Vec<Rc<Extraction>>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn function() -> ScalarUDF {
    let check = |call: &ReturnFieldArgs| match (call.arg_fields, call.scalar_arguments) {
        ([text, _], [_, Some(template)]) if text.data_type().is_string() => compiled(template).map(drop),
        _ => plan_err!("extract_field(text, 'template'): a string and a string constant are required"),
    };
    simple::with_check(FUNCTION, 2, DataType::Utf8, check, |arguments| {
        if arguments[0].is_empty() {
            return Ok(new_empty_array(&DataType::Utf8));
        }
        let extraction = compiled(&ScalarValue::try_from_array(&arguments[1], 0)?)?;
        let texts = cast(&arguments[0], &DataType::Utf8)?;
        Ok(Arc::new(StringArray::from_iter(texts.as_string::<i32>().iter().map(|text| extraction.value(text?)))))
    })
}

fn compiled(template: &ScalarValue) -> Result<Rc<Extraction>> {
    let template = template.try_as_str().flatten().unwrap_or_default();
    RECENT.with_borrow_mut(|recent| {
        if let Some(known) = recent.iter().find(|known| known.template == template) {
            return Ok(Rc::clone(known));
        }

        let new = Extraction::from_template(template).map_err(|why| plan_datafusion_err!("extract_field: {why}"))?;
        let new = Rc::new(new);
        recent.truncate(RECENT_MAX - 1);
        recent.insert(0, Rc::clone(&new));
        Ok(new)
    })
}
