//! Arbitrary bytes as a Metlog JSON datagram: split, decoded, and pushed as rows. The lexer is compared with `jiter`.
#![no_main]
use libfuzzer_sys::fuzz_target;
use metlog_formats::metlog_json::{Decoder, objects, statistic};
use metlog_model::rows::MessageRows;
use metlog_model::time::{TIMESTAMP_END, TIMESTAMP_MIN};

// These modules are private to their crate, so they are compiled again here.
#[path = "../../formats/src/metlog_json/lexer.rs"]
mod lexer;
#[path = "../../formats/src/metlog_json/lexer_oracle.rs"]
mod lexer_oracle;

fuzz_target!(|bytes: &[u8]| {
    lexer_oracle::compare(&String::from_utf8_lossy(bytes));
    let mut decoder = Decoder::default();
    let mut rows = MessageRows::default();
    let mut messages = 0;
    for object in objects(bytes) {
        assert!(!object.trim_ascii().is_empty());
        let Ok(row) = decoder.decode(object, &mut rows) else { continue };
        assert!(row.timestamp.is_none_or(|timestamp| (TIMESTAMP_MIN..TIMESTAMP_END).contains(&timestamp)));
        if let Some(Ok(statistic)) = statistic(&row) {
            assert!(statistic.value.is_finite() && statistic.rate > 0.0);
        }
        let received_at = 1;
        row.commit(received_at);
        messages += 1;
    }
    assert_eq!(rows.finish().expect("rows make a batch").num_rows(), messages);
});
