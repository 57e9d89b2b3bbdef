//! Tests of the cases in which a rollup is not stored. The content of rollups is tested through the queries that read
//! them.
use super::*;
use crate::tests::read;
use arrow::array::BinaryArray;
use metlog_model::table::metrics_rows;
use metlog_model::time::SECOND;
use metlog_model::window::{Metric, MetricData, Window};
use sketches_ddsketch::{Config, DDSketch};
use std::sync::Arc;

/// Builds the rollup of one timer from pairs of a second and a sketch. Returns the number of rows, or `None` if the
/// rollup is not stored.
fn rolled_up(resolution: Resolution, rows: &[(i64, &[u8])]) -> Option<usize> {
    let window = |(second, _): &(i64, _)| {
        let rows =
            vec![Metric { name: "t".into(), tags: Vec::new().into(), fresh: true, data: MetricData::Timer(None) }];
        let end = second * SECOND;
        let length = SECOND;
        let hostname = "h".into();
        Window { end, length, hostname, values: 1, bad_lines: 0, packets: 1, lines: 1, rows }
    };
    let (schema, mut columns, _) = metrics_rows(&rows.iter().map(window).collect::<Vec<_>>()).unwrap().into_parts();
    columns[schema.index_of("sketch").unwrap()] = Arc::new(BinaryArray::from_iter_values(rows.iter().map(|row| row.1)));
    let mut writer = Box::new(RollupWriter::new(resolution, WriterProperties::default()).unwrap());
    writer.add(&RecordBatch::try_new(schema, columns).unwrap()).unwrap();
    Some(writer.finish().unwrap()).filter(|bytes| !bytes.is_empty()).map(|bytes| read(bytes).num_rows())
}

fn sketch(accuracy: f64) -> Vec<u8> {
    let mut sketch = DDSketch::new(Config::new(accuracy, 2_048, 1e-9));
    sketch.add(1.0);
    sketch.to_java_bytes()
}

#[test]
fn rollup_that_saves_little_is_not_stored() {
    let sketch = sketch(0.01);
    let rows = [1, 61, 121].map(|second| (second, &sketch[..]));
    assert_eq!([Resolution::Minute, Resolution::Hour].map(|it| rolled_up(it, &rows)), [None, Some(1)]);
}

#[test]
fn sketches_that_cannot_be_merged_leave_no_hourly_rollup() {
    for other in [sketch(0.05), vec![0xff]] {
        let rows = [(1, &sketch(0.01)[..]), (2, &other[..])];
        assert_eq!([Resolution::Minute, Resolution::Hour].map(|it| rolled_up(it, &rows)), [Some(1), None]);
    }
}
