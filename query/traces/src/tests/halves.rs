//! Tests the joining of halves.
use super::*;
use crate::halves;

#[test]
fn two_halves_are_one_span() {
    let half = |kind: SpanKind, service: &str, start: u64, end: u64, event: &str| Span {
        kind,
        service: service.into(),
        events: vec![Event { time: start, name: event.into(), ..Event::default() }],
        ..span(1, 0, start, end)
    };
    let client = half(SpanKind::Client, "front", 10, 50, "cs");
    let server = half(SpanKind::Server, "back", 20, 40, "sr");
    for halves in [vec![client.clone(), server.clone()], vec![server.clone(), client.clone()]] {
        let mut trace = trace([halves, vec![span(2, 1, 25, 30)]].concat());
        halves::join(&mut trace, |span| span.span_id == SpanId(1));
        let [whole, _] = &trace.spans[..] else { panic!("{trace:?}") };
        assert_eq!((whole.start, whole.end, whole.kind, whole.service.as_str()), (10, 50, SpanKind::Server, "back"));
        let names: Vec<&str> = whole.events.iter().map(|event| event.name.as_str()).collect();
        assert_eq!(names, ["cs", "sr"]);
        assert_eq!(value_of(&whole.attributes, halves::CLIENT), Some(&Value::Text("front".into())));
    }
    let mut twice = trace(vec![client.clone(), client]);
    halves::join(&mut twice, |_| true);
    assert_eq!(twice.spans.len(), 2, "two of a kind are no halves");
}
