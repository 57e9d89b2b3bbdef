//! Tests of streams. A compact batch must save memory, and must expand to the same rows as if each row had its own
//! copy.
use super::*;
use crate::rows::MessageRows;
use crate::span::{SpanRows, Value};
use crate::table::{RowBuilder, Table};

type Pairs<'p> = &'p [(&'p str, &'p str)];

const RECEIVED_AT: i64 = 1;

/// The memory of one copy of the field `label` with a value of 1,000 bytes: the key, the value and two offsets.
const LABEL_COPY_BYTES: usize = "label".len() + 1_000 + 2 * size_of::<i32>();

/// Appends a message with its `own` fields and, if given, the fields of a `stream`.
fn add(rows: &mut MessageRows, own: Pairs<'_>, stream: Option<Pairs<'_>>) {
    let stream = stream.map(|fields| rows.stream(fields.iter().copied()));
    let mut row = rows.begin();
    for (key, value) in own {
        row.field(key, value);
    }
    if let Some(stream) = stream {
        row.share(stream);
    }
    row.commit(RECEIVED_AT);
}

impl<'a> Entries<'a> {
    fn pairs(&self, row: usize) -> Vec<(&'a str, &'a str)> {
        self.range(row).map(|at| (self.keys.value(at), self.values.value(at))).collect()
    }
}

/// The fields of each row of an expanded batch.
fn fields(batch: &RecordBatch) -> Vec<Vec<(&str, &str)>> {
    let entries = Entries::new(batch["fields"].as_map());
    (0..batch.num_rows()).map(|row| entries.pairs(row)).collect()
}

#[test]
fn pieces_expand_to_little_and_have_all_rows_in_order() {
    let label = "x".repeat(100_000);
    let mut rows = MessageRows::default();
    for number in 0..101 {
        add(&mut rows, &[("n", &number.to_string())], Some(&[("label", &label)]));
    }
    let batch = rows.finish_compact().unwrap();
    let expanded = Vec::from_iter(pieces(&batch).unwrap().iter().map(|piece| expand(piece).unwrap()));
    assert_eq!(Vec::from_iter(expanded.iter().map(RecordBatch::num_rows)), [25, 25, 25, 26]);
    assert!(expanded.iter().flat_map(fields).eq(fields(&expand(&batch).unwrap())));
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
    for own in lists {
        for stream in lists {
            add(&mut shared, own, Some(stream));
            add(&mut copied, &[own, stream].concat(), None);
        }
    }
    let compact = shared.finish_compact().unwrap();
    let copied = copied.finish_compact().unwrap();
    assert_eq!(copied.schema(), Table::Messages.schema());
    assert_ne!(compact.schema(), copied.schema());
    assert_eq!(expand(&compact).unwrap(), copied);
    assert_eq!(expand(&compact.slice(7, 25)).unwrap(), copied.slice(7, 25));
    let fields_and_timestamp = [9, 0];
    let projected = compact.project(&fields_and_timestamp).unwrap();
    assert_eq!(expand(&projected).unwrap(), copied.project(&fields_and_timestamp).unwrap());
}

#[test]
fn a_stream_is_held_once() {
    let label = "x".repeat(1_000);
    let mut rows = MessageRows::default();
    for _ in 0..1_000 {
        add(&mut rows, &[("n", "1")], Some(&[("label", &label)]));
    }
    let batch = rows.finish_compact().unwrap();
    assert!(batch["fields"].get_array_memory_size() < 30_000);
    assert_eq!(shared_bytes(&batch), 1_000 * LABEL_COPY_BYTES);
}

/// Appends a span whose resource has these attributes.
fn add_span(rows: &mut SpanRows, resource: Pairs<'_>) {
    let mut set = rows.resource("otlp");
    for (key, value) in resource {
        set.attribute(key, Value::Str(value));
    }
    let mut row = rows.begin();
    row.trace_id([1; 16]).span_id([1; 8]);
    row.commit(RECEIVED_AT).unwrap();
}

#[test]
fn spans_get_their_own_resources_back() {
    let lists: [Pairs<'_>; 5] =
        [&[], &[("pod", "a")], &[("pod", "ä")], &[("zone", "a")], &[("pod", "a"), ("zone", "")]];
    // Each resource follows each other one, and the empty resource comes last.
    let pairs = lists.iter().flat_map(|first| lists.iter().flat_map(move |second| [*first, *second]));
    let resources = Vec::from_iter(pairs.chain([lists[0]]));
    let mut rows = SpanRows::default();
    // The second round reuses the builder after `finish`.
    for _ in 0..2 {
        for resource in &resources {
            add_span(&mut rows, resource);
            assert!(rows.begin().commit(RECEIVED_AT).is_err(), "a span without ids is refused");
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
    // The two resources alternate, in runs of three spans.
    for nth in 0..1_000 {
        add_span(&mut rows, &[("label", &labels[nth / 3 % 2])]);
    }
    assert!(rows.text_bytes() > 1_000_000);
    let batch = rows.finish_compact().unwrap();
    assert!(batch["resource_attributes"].get_array_memory_size() < 30_000);
    assert_eq!(shared_bytes(&batch), 1_000 * LABEL_COPY_BYTES);
}

#[test]
fn a_constant_is_added_unless_the_row_or_its_stream_has_the_key() {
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

/// A compact batch with one row for each pod, whose name is the row's stream. An empty name gives no stream.
fn batch_with_pods(pods: &[&str]) -> RecordBatch {
    let mut rows = MessageRows::default();
    for &pod in pods {
        if pod.is_empty() {
            add(&mut rows, &[], None);
        } else {
            add(&mut rows, &[], Some(&[("pod", pod)]));
        }
    }
    rows.finish_compact().unwrap()
}

#[test]
fn rows_index_the_streams_of_their_batch() {
    let batch = batch_with_pods(&["c", "", "a"]);
    let (_, _, shared) = compact_column(&batch).unwrap();
    // 0 is no stream.
    assert_eq!(shared.of_rows, [1, 0, 2]);
    let streams = Entries::new(shared.streams);
    let expected: [Pairs<'_>; 3] = [&[], &[("pod", "c")], &[("pod", "a")]];
    assert_eq!(Vec::from_iter((0..shared.streams.len()).map(|stream| streams.pairs(stream))), expected);
    assert!(compact_column(&batch_with_pods(&[""])).is_none());
}

/// A compact batch with one sample for each of `series_count` series, whose labels take 1,000 bytes each. All batches
/// from one builder share a dictionary of the series' texts.
fn scrape(rows: &mut crate::table::samples::Rows, series_count: usize) -> RecordBatch {
    let labels = "x".repeat(1_000);
    let timestamp = 1;
    for key in (0..series_count).map(usize::to_le_bytes) {
        // A series' texts are its name, job, instance and labels.
        let series = rows.find_series(&key).unwrap_or_else(|| rows.add_series(&key, ["m", "", "", &labels]));
        rows.push_sample(series, timestamp, None);
    }
    rows.finish_compact().unwrap()
}

#[test]
fn a_shared_dictionary_counts_once_and_for_no_more_than_copies_would() {
    let mut rows = crate::table::samples::Rows::default();
    // Three batches share about 1 MB of labels, which count once.
    let batches = [scrape(&mut rows, 1_000), scrape(&mut rows, 1_000), scrape(&mut rows, 1_000)];
    assert!((1_060_000..1_120_000).contains(&memory_bytes(&batches)), "{}", memory_bytes(&batches));
    // Ten rows count for about ten copies of the labels, although their dictionary holds all series.
    let few = scrape(&mut rows, 10);
    assert!((10_000..30_000).contains(&memory_bytes([&few])), "{}", memory_bytes([&few]));
    assert!(rows.cache_bytes() > 1_000_000);
    // With a copy in each row, every batch would take about 1 MB.
    let mut meter = Meter::default();
    for batch in &batches {
        let Measured { held, shared } = meter.add(batch);
        assert!((1_030_000..1_050_000).contains(&(held + shared)), "{held} + {shared}");
    }
}
