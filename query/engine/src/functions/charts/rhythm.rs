//! `last_reports(timestamp)` and `gauge_end(timestamp)`: the times that make a gauge's [`Rhythm`], and the end that
//! follows from them.
use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, TimestampMicrosecondType};
use datafusion::common::ScalarValue;
use datafusion::common::cast::as_binary_array;
use datafusion::error::Result;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, Volatility, create_udaf};
use metlog_model::sent::idle::Rhythm;
use metlog_model::table::timestamp_type;
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn last_reports() -> AggregateUDF {
    function("last_reports", DataType::new_list(timestamp_type(), true), Output::Times)
}

/// `idle_after` is the setting `statsd.idle_after`.
pub(crate) fn gauge_end(idle_after: Duration) -> AggregateUDF {
    function("gauge_end", timestamp_type(), Output::End { idle_after })
}

fn function(name: &str, returns: DataType, output: Output) -> AggregateUDF {
    let new = move |_: AccumulatorArgs| Ok(Box::new(Reports { rhythm: Rhythm::default(), output }) as _);
    let state = Arc::new(vec![DataType::Binary]);
    create_udaf(name, vec![timestamp_type()], Arc::new(returns), Volatility::Immutable, Arc::new(new), state)
}

fn timestamp(micros: Option<i64>) -> ScalarValue {
    ScalarValue::TimestampMicrosecond(micros, Some("UTC".into()))
}

#[derive(Debug, Clone, Copy)]
enum Output {
    Times,
    End { idle_after: Duration },
}

#[derive(Debug)]
struct Reports {
    rhythm: Rhythm,
    output: Output,
}

impl Accumulator for Reports {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let times = values[0].as_primitive_opt::<TimestampMicrosecondType>();
        // Rows mostly ascend, so from the back all but the first few are too old to be kept.
        times.into_iter().flat_map(|times| times.iter().rev().flatten()).for_each(|time| self.rhythm.add(time));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for state in as_binary_array(&states[0])?.iter().flatten() {
            state.as_chunks().0.iter().for_each(|time| self.rhythm.add(i64::from_le_bytes(*time)));
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::Binary(Some(self.rhythm.times().iter().flat_map(|time| time.to_le_bytes()).collect()))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(match self.output {
            Output::End { idle_after } => timestamp(self.rhythm.end(idle_after)),
            Output::Times => {
                let times = Vec::from_iter(self.rhythm.times().iter().map(|time| timestamp(Some(*time))));
                ScalarValue::List(ScalarValue::new_list_nullable(&times, &timestamp_type()))
            }
        })
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}
