//! The cost of turning a message or line from bytes into a row: each format alone, and with row building.
//!
//! Throughput is in lines or messages, on one core.
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use metlog_formats::metlog_json::{Decoder, objects};
use metlog_formats::prometheus::scrape::{self, Page, Syntax, Target};
use metlog_formats::statsd::{self, Annotation, Lines, Reason, Sample, Value};
use metlog_formats::{Arrival, Decoded, Entry, Scratch, syslog};
use metlog_model::rows::MessageRows;
use metlog_model::wire::limits::DATAGRAM_BYTES_DEFAULT;
use metlog_model::wire::v1::{Datagram, Draft, Encoder};
use std::hint::black_box;

/// Rows in a plausible listener batch.
const ROWS: u64 = 8_192;

/// Sums its input so that nothing is optimised away.
#[derive(Default)]
struct Sum {
    values: f64,
    bytes: usize,
    bad: u64,
}

impl Lines for Sum {
    fn sample(&mut self, sample: Sample<'_>) {
        self.bytes += sample.name.len() + sample.tags.len();
        self.values += match sample.value {
            Value::Number(number) | Value::Delta(number) | Value::Negative(number) => number / sample.rate,
            Value::Member(member) => member.len() as f64,
        };
    }
    fn message(&mut self, _: &Annotation<'_>) {
        self.bad += 1;
    }
    fn bad(&mut self, _: &[u8], _: Reason) {
        self.bad += 1;
    }
}

/// As many lines as fit in a datagram, and their count.
fn datagram(mut line: impl FnMut(usize) -> String) -> (Vec<u8>, u64) {
    let mut bytes = Vec::new();
    for n in 0.. {
        let line = line(n);
        if bytes.len() + line.len() >= DATAGRAM_BYTES_DEFAULT {
            return (bytes, n as u64);
        }
        bytes.extend_from_slice(line.as_bytes());
        bytes.push(b'\n');
    }
    (bytes, 0)
}

fn statsd_lines(c: &mut Criterion) {
    let mut group = c.benchmark_group("statsd");
    let cases = [
        ("counter", datagram(|n| format!("api.requests.{}:{}|c", n % 10, n))),
        (
            "mixed",
            datagram(|n| match n % 4 {
                0 => format!("browserid.login.success:{n}|c"),
                1 => format!("sync.storage.put:{n}.25|ms|@0.1"),
                2 => format!("queue.depth:-{n}|g"),
                _ => format!("web.latency:{n}|ms"),
            }),
        ),
        ("dogstatsd", datagram(|n| format!("page.views:{n}|c|@0.5|#env:prod,host:web{}", n % 10))),
        ("packed", datagram(|n| format!("page.views:{n}:2:32.5:4|d|#env:prod|c:ci-2f4a"))),
        ("set", datagram(|n| format!("visitors:user-{n}|s"))),
    ];
    for (name, (bytes, lines)) in cases {
        let parse = |datagrams: u64| {
            let mut sum = Sum::default();
            for _ in 0..datagrams {
                statsd::parse(black_box(&bytes), &mut sum);
            }
            assert_eq!(sum.bad, 0);
            (sum.values, sum.bytes)
        };
        group.throughput(Throughput::Elements(lines));
        group.bench_function(name, |b| b.iter(|| black_box(parse(1))));
        // As many lines as the other benchmarks have rows, which is what `cargo xtask instructions` counts.
        let datagrams = ROWS / lines;
        group.throughput(Throughput::Elements(datagrams * lines));
        group.bench_function(format!("{name} many"), |b| b.iter(|| black_box(parse(datagrams))));
    }
    group.finish();
}

fn syslog_messages(c: &mut Criterion) {
    let cases = [
        ("rfc3164", "<30>Mar  4 05:06:07 web-1 sshd[4242]: Accepted publickey for deploy from 10.0.0.7 port 50122"),
        ("rfc5424", "<165>1 2026-03-04T05:06:07.123Z web-1.example.org shop 4242 ID47 - The order 1207 was paid"),
        ("structured", r#"<165>1 2026-03-04T05:06:07.123Z web-1 shop 4242 - [order@32473 id="1207" by="Jo Doe"] paid"#),
    ];
    let entry = Entry { index: 0, received_at: 1_772_600_767_000_000 };
    let mut group = c.benchmark_group("syslog");
    group.throughput(Throughput::Elements(ROWS));
    for (name, text) in cases {
        let mut datagram = Vec::new();
        Arrival { time: entry.received_at, zone: "UTC", host: "10.0.0.1" }.write(text.as_bytes(), &mut datagram);
        group.bench_function(format!("{name} to rows"), |b| {
            b.iter(|| {
                let mut scratch = Scratch::default();
                let mut decoded = Decoded::default();
                for _ in 0..ROWS {
                    metlog_formats::decode(syslog::CODE, black_box(&datagram), entry, &mut scratch, &mut decoded);
                }
                assert!(decoded.rejects.is_empty());
                decoded
            });
        });
    }
    group.finish();
}

fn scraped_pages(c: &mut Criterion) {
    let sample = |n| format!("http_requests_total{{code=\"200\",handler=\"/api/items/{n}\",method=\"get\"}} {n}\n");
    let page = format!("# TYPE http_requests counter\n{}# EOF\n", (0..ROWS).map(sample).collect::<String>());
    let mut target = Target::default();
    target.labels.insert("job".to_owned(), "shop".to_owned());
    target.labels.insert("instance".to_owned(), "web-1:9100".to_owned());
    let mut group = c.benchmark_group("scrape");
    group.throughput(Throughput::Elements(ROWS));
    for (name, syntax) in [("text", Syntax::Text), ("openmetrics", Syntax::OpenMetrics)] {
        let read = || Page::read::<scrape::Error>(black_box(page.as_bytes()), syntax, &target, |_| true, |_| Ok(()));
        group.bench_function(name, |b| b.iter(|| read().expect("a valid page")));
    }
    group.finish();
}

fn metlog_json(c: &mut Criterion) {
    let flat = r#"{"timestamp":"2026-01-02T03:04:05.678901Z","type":"login","logger":"browserid","severity":6,"payload":"user logged in","fields":{"user":"25","ms":42},"env_version":"0.8","metlog_pid":34328,"metlog_hostname":"web1"}"#;
    let nested = r#"{"severity":6,"timestamp":"2012-07-18T21:13:25.687518","metlog_hostname":"app1.web.example.services.org","fields":{"headers":{"path":"/1.0/11224/apps/","host":"dev-app5.services.example.org:443","User-Agent":""},"threadlocal":{}},"metlog_pid":26482,"logger":"","type":"wsgi","payload":"","env_version":"0.8"}"#;
    let mut group = c.benchmark_group("metlog_json");
    for (name, text) in [("flat", flat), ("nested", nested)] {
        let mut decoder = Decoder::default();
        let mut rows = MessageRows::default();
        group.throughput(Throughput::Elements(1));
        group.bench_function(format!("{name} {} bytes", text.len()), |b| {
            b.iter(|| decoder.decode(black_box(text.as_bytes()), &mut rows).expect("decodes").pid);
        });
        group.throughput(Throughput::Elements(ROWS));
        group.bench_function(format!("{name} to batch"), |b| {
            b.iter(|| {
                for _ in 0..ROWS {
                    for object in objects(black_box(text.as_bytes())) {
                        decoder.decode(object, &mut rows).expect("decodes").commit(1);
                    }
                }
                rows.finish().expect("a batch")
            });
        });
    }
    group.finish();
}

/// A full datagram of messages with three tokens and a 100-byte payload, and the message count.
fn wire_datagram() -> (Vec<u8>, u64) {
    let mut encoder = Encoder::new(DATAGRAM_BYTES_DEFAULT, 7, 42, "web1", "browserid", None);
    let payload = "x".repeat(100);
    let draft = Draft { timestamp: 1_767_323_045_678_901, r#type: "login", payload: &payload, ..Draft::default() };
    let fields = [("user", "25"), ("ms", "42")];
    let tokens = ["browserid", "login", "success"];
    while encoder.push(draft.timestamp, &draft, tokens.into_iter(), fields.into_iter()).is_ok() {}
    let messages = u64::from(encoder.messages());
    (encoder.finish(0, 0).to_vec(), messages)
}

fn wire(c: &mut Criterion) {
    let (bytes, messages) = wire_datagram();
    let mut group = c.benchmark_group("wire");
    group.throughput(Throughput::Elements(messages));
    group.bench_function("decode", |b| {
        b.iter(|| {
            let datagram = Datagram::decode(black_box(&bytes)).expect("a datagram");
            datagram.messages().map(|message| message.expect("a message").payload.len()).sum::<usize>()
        });
    });
    let datagrams = ROWS / messages;
    group.throughput(Throughput::Elements(datagrams * messages));
    group.bench_function("to batch", |b| {
        b.iter_batched_ref(
            MessageRows::default,
            |rows| {
                for _ in 0..datagrams {
                    let datagram = Datagram::decode(black_box(&bytes)).expect("a datagram");
                    for message in datagram.messages() {
                        rows.push_view(&message.expect("a message"), 1);
                    }
                }
                rows.finish().expect("a batch")
            },
            BatchSize::LargeInput,
        );
    });
    group.finish();
}

criterion_group!(benches, statsd_lines, syslog_messages, scraped_pages, metlog_json, wire);
criterion_main!(benches);
