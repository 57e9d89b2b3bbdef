//! Rows that share fields equal rows that each have their own.
use super::*;
use crate::rows::MessageRows;
use crate::span::{SpanRows, Value};
use crate::table::{RowBuilder, Table};

type Pairs<'p> = &'p [(&'p str, &'p str)];

fn add(rows: &mut MessageRows, own: Pairs<'_>, stream: Option<Pairs<'_>>) {
    let stream = stream.map(|fields| rows.stream(fields.iter().copied()));
    let mut row = rows.begin();
    own.iter().for_each(|(key, value)| row.field(key, value));
    stream.into_iter().for_each(|stream| row.share(stream));
    row.commit(1);
}

fn fields(batch: &RecordBatch) -> Vec<Vec<(&str, &str)>> {
    let entries = Entries::new(batch["fields"].as_map());
    (0..batch.num_rows()).map(|row| entries.pairs(row)).collect()
}

#[test]
fn a_compact_batch_expands_to_the_rows_that_copies_give() {
    let lists: [Pairs<'_>; 6] = [
        &[],
        &[("pod", "a"), ("zone", "ä")],
        &[("pod", "b")],
        &[("user", "1"), ("user", "2")],
        &[("user#2", ""), ("", "")],
        &[("status", "200")],
    ];
    let mut shared = MessageRows::default();
    let mut copied = MessageRows::default();
    for (own, stream) in lists.iter().flat_map(|own| lists.iter().map(move |stream| (own, stream))) {
        add(&mut shared, own, Some(stream));
        add(&mut copied, &[*own, *stream].concat(), None);
    }
    let compact = shared.finish_compact().unwrap();
    let copied = copied.finish_compact().unwrap();
    assert_eq!(copied.schema(), Table::Messages.schema());
    assert_ne!(compact.schema(), copied.schema());
    assert_eq!(expand(&compact).unwrap(), copied);
    assert_eq!(expand(&compact.slice(7, 25)).unwrap(), copied.slice(7, 25));
    assert_eq!(expand(&compact.project(&[9, 0]).unwrap()).unwrap(), copied.project(&[9, 0]).unwrap());
}

#[test]
fn a_stream_is_held_once() {
    let label = "x".repeat(1_000);
    let mut rows = MessageRows::default();
    (0..1_000).for_each(|_| add(&mut rows, &[("n", "1")], Some(&[("label", &label)])));
    let batch = rows.finish_compact().unwrap();
    assert!(batch["fields"].get_array_memory_size() < 30_000);
    assert_eq!(shared_bytes(&batch), 1_000 * (5 + 1_000 + 8));
}

fn add_span(rows: &mut SpanRows, resource: Pairs<'_>) {
    let mut set = rows.resource("otlp");
    for (key, value) in resource {
        set.attribute(key, Value::Str(value));
    }
    let mut row = rows.begin();
    row.trace_id([1; 16]).span_id([1; 8]);
    row.commit(1).unwrap();
}

#[test]
fn spans_get_their_own_resources_back() {
    let lists: [Pairs<'_>; 5] =
        [&[], &[("pod", "a")], &[("pod", "ä")], &[("zone", "a")], &[("pod", "a"), ("zone", "")]];
    let pairs = lists.iter().flat_map(|first| lists.iter().flat_map(move |second| [*first, *second]));
    let resources = Vec::from_iter(pairs.chain([lists[0]]));
    let mut rows = SpanRows::default();
    for _ in 0..2 {
        for resource in &resources {
            add_span(&mut rows, resource);
            assert!(rows.begin().commit(1).is_err());
        }
        let batch = rows.finish().unwrap();
        assert_eq!(batch.schema(), Table::Spans.schema());
        let entries = Entries::new(batch["resource_attributes"].as_map());
        assert_eq!(Vec::from_iter((0..batch.num_rows()).map(|row| entries.pairs(row))), resources);
    }
}

#[test]
fn a_resource_is_held_once() {
    let labels = ["x", "y"].map(|letter| letter.repeat(1_000));
    let mut rows = SpanRows::default();
    (0..1_000).for_each(|nth| add_span(&mut rows, &[("label", &labels[nth / 3 % 2])]));
    assert!(rows.text_bytes() > 1_000_000);
    let batch = rows.finish_compact().unwrap();
    assert!(batch["resource_attributes"].get_array_memory_size() < 30_000);
    assert_eq!(shared_bytes(&batch), 1_000 * (5 + 1_000 + 8));
}

#[test]
fn constants_go_to_the_rows_of_a_record_that_lack_them() {
    let mut rows = MessageRows::default();
    rows.set_constants(&[("env".to_owned(), "prod".to_owned())]);
    add(&mut rows, &[], None);
    add(&mut rows, &[("env", "own")], Some(&[("pod", "a")]));
    add(&mut rows, &[], Some(&[("env", "stream")]));
    add(&mut rows, &[], Some(&[("pod", "a")]));
    rows.begin_record();
    rows.set_constants(&[]);
    add(&mut rows, &[], Some(&[("pod", "a")]));
    let expected: [Pairs<'_>; 5] = [
        &[("env", "prod")],
        &[("env", "own"), ("pod", "a")],
        &[("env", "stream")],
        &[("pod", "a"), ("env", "prod")],
        &[("pod", "a")],
    ];
    assert_eq!(fields(&rows.finish().unwrap()), expected);
}

#[test]
fn streams_are_numbered_across_batches_by_their_fields() {
    let batch = |pods: &[&str]| {
        let mut rows = MessageRows::default();
        pods.iter().for_each(|pod| add(&mut rows, &[], Some(&[("pod", *pod)][..]).filter(|_| !pod.is_empty())));
        rows.finish_compact().unwrap()
    };
    let batches = [batch(&["c", "", "a"]), batch(&[""]), batch(&["b", "c"])];
    let streams = Streams::new(&batches);
    let numbers = [(0, 0), (0, 1), (0, 2), (1, 0), (2, 0), (2, 1)].map(|(batch, row)| streams.row_stream(batch, row));
    assert_eq!(numbers, [3, 0, 1, 0, 2, 3]);
    assert_eq!((streams.count(), streams.fields(0), streams.fields(2)), (4, &[][..], &[("pod", "b")][..]));
}

#[cfg(feature = "samples")]
#[test]
fn the_texts_of_series_count_once_and_for_no_more_than_their_copies() {
    let mut rows = crate::table::samples::Rows::default();
    let labels = "x".repeat(1_000);
    let mut scrape = |series: usize| {
        for key in (0..series).map(usize::to_le_bytes) {
            let series = rows.find_series(&key).unwrap_or_else(|| rows.add_series(&key, ["m", "", "", &labels]));
            rows.push_sample(series, 1, None);
        }
        rows.finish_compact().unwrap()
    };
    let batches = [scrape(1_000), scrape(1_000), scrape(1_000)];
    assert!((1_060_000..1_120_000).contains(&memory_bytes(&batches)), "{}", memory_bytes(&batches));
    let few = scrape(10);
    assert!((10_000..30_000).contains(&memory_bytes([&few])), "{}", memory_bytes([&few]));
    assert!(rows.cache_bytes() > 1_000_000);
    let mut meter = Meter::default();
    for batch in &batches {
        let Measured { held, shared } = meter.add(batch);
        assert!((1_030_000..1_050_000).contains(&(held + shared)), "{held} + {shared}");
    }
}
