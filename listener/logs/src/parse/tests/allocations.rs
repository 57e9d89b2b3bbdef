//! Tests that reading a line allocates nothing, once the buffers have grown.
#[path = "../../../../../schemas/wire/tests/allocator/mod.rs"]
mod allocator;

use super::*;

/// Runs the test below in another process. Threads share the caches of constant regular expressions, so a concurrent
/// test could take the cache that has already grown, and cause an allocation.
#[test]
fn a_line_needs_no_allocation() {
    let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
    let output = alone.args(["--ignored", "allocations::count_in_a_process_of_its_own"]).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
}

#[test]
#[ignore = "needs a process of its own, which `a_line_needs_no_allocation` starts"]
fn count_in_a_process_of_its_own() {
    let mut allocating_lines = Vec::new();
    // A file's first line, which is empty unless the file is a table, and the line that is then repeated.
    for (header, line) in [
        ("", r#"10.0.0.1 - jo [04/Mar/2025:06:06:07 +0100] "GET /a HTTP/1.1" 200 12 "-" "curl/8" 0.2505"#),
        ("", r#"{"level":30,"time":1741064767000,"pid":7,"hostname":"a","span_id":"0123456789ABCDEF","msg":"a"}"#),
        ("", r#"{"log_timestamp":"2025-03-04T05:06:07Z","sev":"warn","a":{"b":[1]},"status":200,"request_time":0.1}"#),
        ("", r#"{"log":"WARN slow\n","stream":"stdout","time":"2025-03-04T05:06:07Z"}"#),
        ("", r#"{"time":"2025-03-04T05:06:07Z","msg":"a \"b\"\n\u00e9"}"#),
        ("", r#"2025-03-04T05:06:07Z stdout F level=warn msg="a b""#),
        ("", "2025-03-04 05:06:07,000 [main] INFO shop.Cart - saved"),
        ("", "[7] 04.03.2025 05:06:07 i saved"),
        ("", r#"Mar  4 05:06:07 web1 shop[12]: {"level":"error","msg":"refused"}"#),
        ("time,user,action", "2025-03-04 05:06:07,ann,login"),
    ] {
        let mut parser = Parser::new(Options { format: Format::Auto, ..Options::default() });
        let mut joiner = Joiner::new(Path::new("app.log"));
        joiner.add_path(Path::new("app.log"));
        let mut planner = Planner::new(joiner);
        planner.activate(&parser, 0, &Plan::default(), &Progress::default());
        let mut previous = Previous::default();
        let mut each =
            |parsed: Parsed<'_>| assert!(matches!(parsed, Parsed::Text(record) if record.timestamp == TIME), "{line}");
        let mut output = parser.output(&mut previous, NOW, &mut each);
        // Each line's number serves as its end offset, which only has to increase.
        planner.push_str(header, (), 1, &mut output);
        let mut push = |end: u64| planner.push_str(line, (), end, &mut output);
        // The first lines fill the samples from which the planner learns the format, and let the buffers grow.
        for end in 2..600 {
            push(end);
        }
        let ((), allocations) = allocator::counted(|| {
            for end in 600..610 {
                push(end);
            }
        });
        if allocations > 0 {
            allocating_lines.push((allocations, line));
        }
    }
    assert_eq!(allocating_lines, []);
}
