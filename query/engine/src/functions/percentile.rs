//! `percentile_cont` with exact interpolation.
//!
//! A percentile usually lies between two values, and is then their weighted mean. DataFusion's version truncates the
//! weight to six digits, so a third of the way from 0 to 3,000,000 would give 999,999.
use arrow::array::{ArrayRef, AsArray, BooleanArray, Float64Array, RecordBatch};
use arrow::datatypes::{DataType, FieldRef, Float64Type, Schema};
use datafusion::common::types::{NativeType, logical_float64};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{HashMap, ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::functions_aggregate::percentile_cont::PercentileCont;
use datafusion::logical_expr::function::{AccumulatorArgs, AggregateFunctionSimplification, StateFieldsArgs};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Coercion, ColumnarValue, Documentation, EmitTo, GroupsAccumulator,
    Signature, TypeSignatureClass,
};
use std::sync::Arc;

pub(super) fn continuous() -> AggregateUDF {
    let inner = PercentileCont::new();
    let double = TypeSignatureClass::Native(logical_float64());
    let number = Coercion::new_implicit(double, vec![TypeSignatureClass::Numeric], NativeType::Float64);
    let doubles = Signature::coercible(vec![number; 2], inner.signature().volatility);
    let signature = Signature { parameter_names: inner.signature().parameter_names.clone(), ..doubles };
    AggregateUDF::new_from_impl(Percentile { inner, signature })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Percentile {
    inner: PercentileCont,
    signature: Signature,
}

impl AggregateUDFImpl for Percentile {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn aliases(&self) -> &[String] {
        self.inner.aliases()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.inner.documentation()
    }

    fn supports_within_group_clause(&self) -> bool {
        true
    }

    fn simplify(&self) -> Option<AggregateFunctionSimplification> {
        self.inner.simplify()
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    /// The intermediate state is the same as in DataFusion's version: one list of all values.
    fn state_fields(&self, arguments: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(arguments)
    }

    fn accumulator(&self, arguments: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Values { fraction: fraction(&arguments)?, is_distinct: arguments.is_distinct, all: Vec::new() }))
    }

    fn groups_accumulator_supported(&self, arguments: AccumulatorArgs) -> bool {
        self.inner.groups_accumulator_supported(arguments)
    }

    fn create_groups_accumulator(&self, arguments: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        let fraction = fraction(&arguments)?;
        Ok(Box::new(Groups { fraction, inner: self.inner.create_groups_accumulator(arguments)? }))
    }
}

/// Returns the wanted position among the values in ascending order: 0 is the smallest, and 1 the largest.
fn fraction(arguments: &AccumulatorArgs) -> Result<f64> {
    let no_columns = RecordBatch::new_empty(Arc::new(Schema::empty()));
    let is_descending = arguments.order_bys.first().is_some_and(|key| key.options.descending);
    match arguments.exprs.get(1).map(|fraction| fraction.evaluate(&no_columns)) {
        Some(Ok(ColumnarValue::Scalar(ScalarValue::Float64(Some(fraction))))) if (0.0..=1.0).contains(&fraction) => {
            Ok(if is_descending { 1.0 - fraction } else { fraction })
        }
        _ => plan_err!("percentile_cont needs a constant from 0 to 1, such as 0.95"),
    }
}

/// Interpolates linearly between the two values around `fraction`. Reorders `values`, and returns `None` if there are
/// none.
fn interpolate(values: &mut [f64], fraction: f64) -> Option<f64> {
    let position = fraction * values.len().checked_sub(1)? as f64;
    let (_, &mut lower, above) = values.select_nth_unstable_by(position as usize, f64::total_cmp);
    let weight = position.fract();
    Some(match above.iter().copied().min_by(f64::total_cmp) {
        // Equal values are not interpolated, because subtracting two equal infinities would give NaN.
        Some(upper) if weight > 0.0 && upper != lower => lower + (upper - lower) * weight,
        _ => lower,
    })
}

fn numbers(array: &ArrayRef) -> impl Iterator<Item = f64> {
    array.as_primitive::<Float64Type>().iter().flatten()
}

/// The values of one group, or of a window's frame.
#[derive(Debug)]
struct Values {
    fraction: f64,
    is_distinct: bool,
    all: Vec<f64>,
}

impl Accumulator for Values {
    fn update_batch(&mut self, arguments: &[ArrayRef]) -> Result<()> {
        self.all.extend(numbers(&arguments[0]));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0].as_list::<i32>().iter().flatten().try_for_each(|values| self.update_batch(&[values]))
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn retract_batch(&mut self, arguments: &[ArrayRef]) -> Result<()> {
        let mut leaving: HashMap<u64, usize> = HashMap::new();
        numbers(&arguments[0]).for_each(|value| *leaving.entry(value.to_bits()).or_default() += 1);
        self.all.retain(|value| match leaving.get_mut(&value.to_bits()) {
            Some(count) if *count > 0 => {
                *count -= 1;
                false
            }
            _ => true,
        });
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values = Float64Array::from(std::mem::take(&mut self.all));
        Ok(vec![SingleRowListArrayBuilder::new(Arc::new(values)).build_list_scalar()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if !self.is_distinct {
            return Ok(interpolate(&mut self.all, self.fraction).into());
        }
        let mut distinct = self.all.clone();
        distinct.sort_unstable_by(f64::total_cmp);
        distinct.dedup();
        Ok(interpolate(&mut distinct, self.fraction).into())
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.all.capacity() * size_of::<f64>()
    }
}

/// The values of many groups. DataFusion's accumulator, `inner`, collects them, and only the final interpolation is
/// replaced.
struct Groups {
    fraction: f64,
    inner: Box<dyn GroupsAccumulator>,
}

impl GroupsAccumulator for Groups {
    fn update_batch(
        &mut self,
        arguments: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        self.inner.update_batch(arguments, groups, filter, group_count)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> Result<()> {
        self.inner.merge_batch(states, groups, group_count)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.inner.state(emit_to)
    }

    /// Passes on only the values, because DataFusion's accumulator panics if it also gets the percentile argument.
    fn convert_to_state(&self, arguments: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        self.inner.convert_to_state(&arguments[..1], filter)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let state = self.inner.state(emit_to)?;
        let of_group = |values: Option<ArrayRef>| interpolate(&mut Vec::from_iter(numbers(&values?)), self.fraction);
        Ok(Arc::new(state[0].as_list::<i32>().iter().map(of_group).collect::<Float64Array>()))
    }

    fn size(&self) -> usize {
        self.inner.size()
    }
}
