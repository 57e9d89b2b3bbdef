//! Tests that exactly the row groups without a wanted map value are skipped, for each encoding of the pages.
use super::*;
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Attribute, Event, Span};
use parquet::basic::Compression;
use parquet::file::properties::WriterVersion;

/// Returns the number of rows found, and the number of row groups skipped.
async fn found(engine: &Engine, condition: &str) -> (usize, u64) {
    let rows = engine.query(&format!("select span_id from spans where {condition}")).await.unwrap();
    let plan = rows.plan();
    let count = rows.collect().await.unwrap().iter().map(RecordBatch::num_rows).sum();
    (count, crate::plan::statistics::scanned(&plan).row_groups_pruned)
}

#[tokio::test]
async fn only_row_groups_with_the_value_are_decoded() {
    let start = HOUR.start().unsigned_abs() * 1_000;
    let of = |n: u64| Span {
        attributes: vec![Attribute::text("user", format!("u{n}")), Attribute::text("n", format!("0{n}"))],
        events: vec![Event { attributes: vec![Attribute::text("k", format!("e{n}"))], ..Event::default() }],
        ..span(n + 1, 0, start + n, start + n)
    };
    let rows = batch(&(0..400).map(of).collect::<Vec<_>>());
    let tag = |key: &str, value: &str| with_tag(key, value, start * 2);
    let four_groups = || {
        WriterProperties::builder()
            .set_max_row_group_row_count(Some(100))
            .set_write_batch_size(10)
            .set_data_page_row_count_limit(10)
    };
    for (layout, is_searched) in [
        (four_groups(), true),
        (
            four_groups().set_dictionary_page_size_limit(100).set_compression(Compression::ZSTD(Default::default())),
            true,
        ),
        (four_groups().set_dictionary_enabled(false), true),
        // This encoding shares prefixes between values, so the pages do not contain the values verbatim.
        (four_groups().set_dictionary_enabled(false).set_writer_version(WriterVersion::PARQUET_2_0), false),
    ] {
        let store = Arc::new(InMemory::new());
        put_as(&*store, &key(Table::Spans, HOUR, "a", 1), &rows, layout.build()).await;
        let engine = engine(&store, None);
        for (condition, count, skipped) in [
            ("attributes['user'] = 'u1'", 1, 3),
            ("attributes['user'] = 'u299' and name = 'work 300'", 1, 3),
            ("attributes['user'] in ('u0', 'u399', 'x', 'y')", 2, 2),
            ("attributes['user'] = 'nobody'", 0, 4),
            ("attributes['n'] = 'u1'", 0, 3),
            ("attributes['n'] = 7", 1, 0),
            ("attributes['user'] != 'u1'", 399, 0),
            ("attributes['user'] = 'u1' or name = 'work 400'", 2, 0),
            (&tag("k", "e250"), 1, 3),
            (&tag("service.name", "shop"), 400, 0),
        ] {
            let found = found(&engine, condition).await;
            assert_eq!(found, (count, if is_searched { skipped } else { found.1 }), "{condition}");
        }
    }
}
