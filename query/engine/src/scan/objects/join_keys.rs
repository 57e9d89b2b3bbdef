//! Narrows a scan to the keys that a join has found on its small side, when the key is a map entry such as
//! `fields['trace_id']`. DataFusion's reader does this only for plain columns.
//!
//! The join still compares every row, so a filter that is not understood here can safely be dropped.
use super::ObjectScan;
use crate::scan::predicate::{Op, Predicate, Subject, physical, terms};
use arrow::array::{Array, AsArray};
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::physical_expr::expressions::{DynamicFilterPhysicalExpr, InListExpr, Literal, in_list, lit};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr, split_conjunction};
use datafusion::physical_expr_common::physical_expr::snapshot_physical_expr;
use std::collections::BTreeSet;
use std::sync::Arc;

type Expression = Arc<dyn PhysicalExpr>;

/// True for a dynamic filter.
pub(super) fn is_dynamic(filter: &Expression) -> bool {
    filter.is::<DynamicFilterPhysicalExpr>()
}

/// A join key that is a map entry, with the values that the other side of the join has.
struct Keys {
    field: Expression,
    /// The map and the key that `field` reads.
    subject: Subject,
    values: BTreeSet<String>,
}

impl ObjectScan {
    /// Replaces the scan's [dynamic filters](is_dynamic) with conditions on the join keys that are known so far.
    pub(super) fn with_join_keys(mut self) -> Result<ObjectScan> {
        if !self.reading.has_join {
            return Ok(self);
        }
        let (dynamic, fixed): (Vec<_>, Vec<_>) = self.conditions.into_iter().partition(is_dynamic);
        self.conditions = fixed;
        let table = Arc::clone(self.config.file_source.table_schema().table_schema());
        let mut predicates = Vec::new();
        for filter in dynamic {
            let current = snapshot_physical_expr(filter)?;
            for Keys { field, subject, values } in split_conjunction(&current).into_iter().flat_map(keys_of) {
                let literals = values.iter().map(|value| lit(value.as_str())).collect();
                self.conditions.push(in_list(field, literals, &false, &table)?);
                predicates.push(Predicate::Test(subject, Op::In(values.into_iter().map(ScalarValue::from).collect())));
            }
        }
        if !predicates.is_empty() {
            self.reading.required = self.reading.required.iter().cloned().chain(terms::clauses(&predicates)).collect();
        }
        Ok(self)
    }
}

/// Extracts the keys from `key IN (…)`, or from `struct(key, …) IN (…)` for a join on several keys.
fn keys_of(condition: &Expression) -> Vec<Keys> {
    let Some(list) = condition.downcast_ref::<InListExpr>().filter(|list| !list.negated()) else { return Vec::new() };
    let several = list.expr().downcast_ref::<ScalarFunctionExpr>().filter(|call| call.name() == "struct");
    let fields = several.map_or(std::slice::from_ref(list.expr()), ScalarFunctionExpr::args);
    let keys = |(at, field): (usize, &Expression)| {
        let subject = physical::subject(field).filter(|it| matches!(it, Subject::Entry { .. }))?;
        let values = list.list().iter().map(|item| text(item, at)).collect::<Option<_>>()?;
        Some(Keys { field: Arc::clone(field), subject, values })
    };
    fields.iter().enumerate().filter_map(keys).collect()
}

/// Returns the text of key number `at` in an item of the `IN` list. Returns `None` if that key is not a text, or is
/// null. The scan is then not narrowed by that key: some joins match nulls, and `IN` would drop the rows with a null
/// key.
fn text(item: &Expression, at: usize) -> Option<String> {
    match item.downcast_ref::<Literal>()?.value() {
        ScalarValue::Utf8(text) => text.clone(),
        ScalarValue::Struct(keys) => {
            let texts = keys.columns().get(at)?.as_string_opt::<i32>()?;
            texts.is_valid(0).then(|| texts.value(0).to_owned())
        }
        _ => None,
    }
}
