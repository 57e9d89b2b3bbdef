//! Tests that SQL, filters and permissions agree on which rows belong to a service.
use super::permissions::{ask_as, series};
use super::*;
use crate::Permissions;
use crate::filter::Filter;
use crate::service::{FIELD, OF_MESSAGE, Rules};
use arrow::array::AsArray;

/// Installs rules that assign rows to services. Rules apply to the whole process, so no other test may use these names.
fn install_rules() {
    let mut rules = Rules::default();
    for (pattern, service) in [("legacy", "notes"), ("legacy.*", "notes"), ("legacy.pay*", "till")] {
        rules.add_logger(pattern, service).unwrap();
    }
    rules.add_metrics("legacy.db", "notes").unwrap();
    rules.install();
}

/// Returns messages with the given loggers and fields, whose payloads are `a`, `b` and so on.
fn lettered(messages: &[(&str, &[(&str, &str)])]) -> RecordBatch {
    let mut rows = MessageRows::default();
    for ((logger, fields), payload) in messages.iter().zip('a'..) {
        let fields = fields.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let logger = (*logger).into();
        let payload = payload.into();
        rows.push_message(&Message { timestamp: HOUR.start(), logger, payload, fields, ..Message::default() }, 1);
    }
    rows.finish().unwrap()
}

fn texts(batch: &RecordBatch, column: &str) -> Vec<String> {
    batch.column_by_name(column).unwrap().as_string::<i32>().iter().flatten().map(str::to_owned).collect()
}

async fn found(permissions: &Permissions, engine: &Engine, column: &str, from: &str) -> Vec<String> {
    let rows = ask_as(permissions, engine, &format!("select {column} from {from} order by 1")).await.unwrap();
    rows.as_array().unwrap().iter().map(|row| row[column].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn message_belongs_to_its_field_or_else_its_rule_or_else_its_logger() {
    install_rules();
    let rows = lettered(&[
        ("notes", &[]),
        ("werkzeug", &[("level", "INFO"), (FIELD, "notes")]),
        ("legacy", &[]),
        ("legacy.db", &[(FIELD, "")]),
        ("legacy.payments", &[]),
        ("legacy", &[(FIELD, "till")]),
        ("legacy2", &[("service", "notes"), ("err.type", "Late")]),
    ]);
    let store = Arc::new(InMemory::new());
    put(&*store, &key(Table::Messages, HOUR, "a", 1), &rows).await;
    let all = Permissions::everything();
    for engine in [engine(&store, None), engine(&Arc::default(), Some(FakeHot::new(1, vec![rows.clone()])))] {
        for (text, expected) in [
            ("service=notes", "abcd"),
            ("service=till", "ef"),
            ("service=werkzeug or service=legacy", ""),
            ("service!=notes", "efg"),
            ("service~^till|^legacy", "efg"),
            ("service!~t", "g"),
            ("exception=Late", "g"),
            ("exception=\"\"", "abcdef"),
            ("\"service=notes\" or service.name=notes", ""),
            ("service=notes logger=werkzeug", "b"),
        ] {
            let filter = Filter::parse(Table::Messages, text).unwrap();
            assert_eq!(texts(&filter.apply(&rows).unwrap(), "payload").concat(), expected, "{text}");
            let from = format!("messages where {}", filter.to_sql());
            assert_eq!(found(&all, &engine, "payload", &from).await.concat(), expected, "{from}");
        }
        let from = format!("messages where {OF_MESSAGE} = 'notes'");
        assert_eq!(found(&all, &engine, "payload", &from).await.concat(), "abcd");
        // A user who may read a logger sees all of that logger's messages, whichever service they belong to.
        for (name, expected) in [("notes", "abcd"), ("till", "ef"), ("legacy", "cf")] {
            let reader = Permissions::reader("ann", Some(vec![name.into()]));
            assert_eq!(found(&reader, &engine, "payload", "messages").await.concat(), expected, "{name}");
            assert_eq!(texts(&reader.filter(Table::Messages, &rows).unwrap(), "payload").concat(), expected);
        }
    }
}

#[tokio::test]
async fn series_belongs_to_its_prefixes_tags_and_rules() {
    install_rules();
    let rows = series(&[
        ("a", &[("service.name", "notes")]),
        ("b", &[("logger", "legacy")]),
        ("legacy.db.query", &[]),
        ("notes.hits", &[]),
        ("legacy.dbx", &[]),
        ("notes2.hits", &[("peer", "notes"), ("service", "legacy")]),
    ]);
    let store = Arc::new(InMemory::new());
    put(&*store, &key(Table::Metrics, HOUR, "a", 1), &rows).await;
    let engine = engine(&store, None);
    let expected = ["a", "b", "legacy.db.query", "notes.hits"];
    let filter = Filter::parse(Table::Metrics, "service=notes").unwrap();
    assert_eq!(texts(&filter.apply(&rows).unwrap(), "name"), expected);
    let from = format!("metrics where {}", filter.to_sql());
    assert_eq!(found(&Permissions::everything(), &engine, "name", &from).await, expected);
    let reader = Permissions::reader("ann", Some(vec!["notes".into()]));
    assert_eq!(found(&reader, &engine, "name", "metrics").await, expected);
}
