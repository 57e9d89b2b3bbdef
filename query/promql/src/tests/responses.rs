//! Tests the JSON bodies and tables that a worker returns.
use super::memory::{Memory, far_deadline};
use crate::labels::{Labels, NAME};
use crate::request::{Evaluation, Lookup, Request};
use crate::respond::respond;
use crate::storage::Metadata;
use crate::timing::Timing;
use arrow::array::{AsArray, RecordBatch};
use metlog_engine::Config;
use metlog_engine::output::{Format, Writer};
use serde_json::{Value, json};

fn ask(request: &Request) -> RecordBatch {
    let mut memory = Memory::default();
    memory.floats.insert(Labels::new([(NAME, "up"), ("job", "a\"")]), [(1_000, 1.0), (2_000, 0.5)].into());
    memory.floats.insert(Labels::new([(NAME, "a.b"), ("value", "v")]), [(2_000, f64::INFINITY)].into());
    memory.increments.insert(Labels::new([(NAME, "hits")]), [(0, 100.0), (1_000, 5.0), (2_000, 3.0)].into());
    let about =
        |name: &str| Metadata { name: name.into(), kind: "gauge".into(), help: "h".into(), unit: String::new() };
    memory.metadata = vec![about("up"), about("up"), about("x")];
    respond(request, &memory, &Config::default(), far_deadline()).unwrap()
}

fn body(request: &Request) -> Value {
    serde_json::from_str(ask(request).column(0).as_string::<i32>().value(0)).unwrap()
}

/// Builds an instant query at 2 s, or a range query with steps at 1 s and 2 s.
fn evaluation(expression: &str, is_range: bool) -> Evaluation {
    let timing = if is_range { Timing::range(1_000, 2_500, 1_000) } else { Timing::instant(2_000) };
    Evaluation { expression: expression.to_owned(), timing: timing.unwrap(), lookback: None, limit: None }
}

#[test]
fn each_type_has_its_json() {
    let up = json!({"__name__": "up", "job": "a\""});
    for (expression, is_range, kind, result) in [
        ("1+1", false, "scalar", json!([2, "2"])),
        ("'x'", false, "string", json!([2, "x"])),
        ("up", false, "vector", json!([{"metric": up, "value": [2, "0.5"]}])),
        ("down", false, "vector", json!([])),
        ("up[1m]", false, "matrix", json!([{"metric": up, "values": [[1, "1"], [2, "0.5"]]}])),
        ("-time()", true, "matrix", json!([{"metric": {}, "values": [[1, "-1"], [2, "-2"]]}])),
        ("increase(hits[2s])", true, "matrix", json!([{"metric": {}, "values": [[1, "105"], [2, "8"]]}])),
        ("rate(hits[1s] offset 1s)", false, "vector", json!([{"metric": {}, "value": [2, "5"]}])),
    ] {
        let expected = json!({"status": "success", "data": {"resultType": kind, "result": result}});
        assert_eq!(body(&Request::Query(evaluation(expression, is_range))), expected);
    }
}

#[test]
fn lookups_are_sorted_and_say_when_they_are_cut() {
    let lookup = |selectors: &[&str], end, limit| Lookup {
        selectors: selectors.iter().map(|text| (*text).to_owned()).collect(),
        start: 0,
        end,
        limit,
    };
    assert_eq!(body(&Request::LabelNames(lookup(&[], 2_000, None)))["data"], json!(["__name__", "job", "value"]));
    let series = body(&Request::Series(lookup(&["up", "{job!=''}", "{'a.b'}"], 1_000, None)));
    assert_eq!(series["data"], json!([{"__name__": "up", "job": "a\""}]));
    assert_eq!(
        body(&Request::LabelValues(NAME.to_owned(), lookup(&[], 2_000, Some(1)))),
        json!({"status": "success", "data": ["a.b"], "warnings": ["results truncated due to limit"]})
    );
    let metadata = body(&Request::Metadata { metric: None, limit: Some(1), limit_per_metric: None });
    assert_eq!(metadata["data"], json!({"up": [{"type": "gauge", "help": "h", "unit": ""}]}));
}

#[test]
fn tables_have_a_column_for_each_label_or_a_row_for_each_step() {
    let csv = |expression, is_range| {
        let rows = ask(&Request::Rows(evaluation(expression, is_range)));
        let mut writer = Writer::new(Format::Csv, &rows.schema(), Vec::new()).unwrap();
        writer.write(&rows).unwrap();
        String::from_utf8(writer.finish().unwrap()).unwrap().lines().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(csv("count by (value) ({__name__!=''})", false), ["exported_value,value", ",1.0", "v,1.0"]);
    assert_eq!(
        csv("sum(up)", true),
        ["time,series,value", "1970-01-01T00:00:01Z,{},1.0", "1970-01-01T00:00:02Z,{},0.5"]
    );
    let warned = ask(&Request::Rows(evaluation("quantile(2, up)", false))).schema();
    let expected = ["PromQL warning: quantile value should be between 0 and 1, got 2"];
    assert_eq!(metlog_engine::notes(&warned).collect::<Vec<_>>(), expected);
}
