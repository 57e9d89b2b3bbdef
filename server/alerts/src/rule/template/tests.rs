//! Tests of the rejections and limits of templates. `tests/prometheus/test_rule_files.py` compares their output with
//! Prometheus's.
use super::*;

fn run(text: &str, style: Style) -> Result<String, String> {
    let labels = Labels::from([("job".to_owned(), "{{ $value }}".to_owned()), ("zone".to_owned(), "b".to_owned())]);
    let server = Server { labels: Labels::from([("env".to_owned(), "prod".to_owned())]), url: "http://m".to_owned() };
    Template::new(text, style).and_then(|it| it.run(&labels, 1.0 / 3.0, &server)).map_err(|error| error.to_string())
}

#[test]
fn the_style_decides_how_values_are_written_and_labels_stay_text() {
    let text = "{{ $value }}|{{ $labels }}|{{ $labels.none }}|{{ printf `%.1f` $value }}";
    assert_eq!(run(text, Style::Rounded).unwrap(), "0.333|job={{ $value }}, zone=b||0.3");
    assert_eq!(run(text, Style::Prometheus).unwrap(), "0.3333333333333333|map[job:{{ $value }} zone:b]||0.3");
    assert_eq!(run("{{ printf `%d` $value }}", Style::Rounded).unwrap(), "0.333");
}

#[test]
fn labels_as_fields_and_stray_percent_signs_run_as_in_go() {
    for (text, expected) in [
        ("{{ with .Labels }}{{ if true }}{{ end }}{{ .zone }}{{ $.Labels.zone }}{{ end }}", "bb"),
        (
            "{{ $externalLabels.env }}|{{ .ExternalLabels.none }}|{{ $externalURL }}|{{ $labels.env }}",
            "prod||http://m|",
        ),
        ("{{ $value | printf `%.1f% busy` }}", "0.3%!b(MISSING)usy"),
        ("{{ printf `%s %.2v` $labels `abc` }}", "map[job:{{ $value }} zone:b] ab"),
    ] {
        assert_eq!(run(text, Style::Prometheus).as_deref(), Ok(expected));
    }
    assert_eq!(run("{{ printf `%i` $value }}", Style::Rounded).unwrap(), "0.333");
}

#[test]
fn what_metlog_lacks_is_named_even_in_a_branch_that_does_not_run() {
    for (action, name) in [
        ("query `up` | first", "query"),
        ("print (graphLink `up`)", "graphLink"),
        ("(args 1).arg0", "args"),
        ("$label.job", "$label"),
        ("template `other`", "template"),
        ("printf `%[1]f` $value", "[n]"),
        ("checked", "checked"),
        (".Lables.job", "Lables"),
        ("with $labels }}{{ $.value }}{{ end", "value"),
        ("with $labels }}{{ else }}{{ .job }}{{ end", "job"),
        ("printf `%x` $value", "%x"),
        ("$value | printf `%s %% %#v` 1", "%#v"),
    ] {
        let why =
            Template::check(&format!("{{{{ if true }}}}{{{{ else }}}}{{{{ {action} }}}}{{{{ end }}}}")).unwrap_err();
        assert!(why.to_string().contains(name), "{action}: {why}");
    }
}

#[test]
fn a_template_cannot_take_much_time_or_memory() {
    let doubling = format!("{{{{ $a := `a` }}}}{}", "{{ $a = print $a $a }}".repeat(40));
    let nested = format!("{{{{ {}1{} }}}}", "print (".repeat(5_000), ")".repeat(5_000));
    for (text, expected) in [
        (doubling.as_str(), "handles more than"),
        (nested.as_str(), "nest"),
        ("{{ range 1000000 }}{{ range 1000000 }}{{ end }}{{ end }}", "range iteration"),
        ("{{ printf `%20000d` 1 }}", "longer than"),
        ("{{ $a := printf `%9999d` 1 }}{{ reReplaceAll `` $a $a }}", "handles more than"),
        ("{{ printf `%*d` 99999 1 }}", "has no `[n]` or `*`"),
    ] {
        let why = run(text, Style::Prometheus).unwrap_err();
        assert!(why.contains(expected), "{expected}: {why}");
    }
}

#[test]
fn no_depth_overflows_the_stack() {
    for depth in [20, 49, 98, 4_000] {
        let brackets = format!("{{{{ {}1{} }}}}", "print (".repeat(depth), ")".repeat(depth));
        let branches = format!("{{{{if 0}}}}{}{{{{else}}}}1{{{{end}}}}", "{{else if 0}}".repeat(depth));
        for text in [brackets, branches] {
            match run(&text, Style::Prometheus) {
                Ok(output) => assert_eq!(output, "1"),
                Err(why) => assert!(depth > 20, "{why}"),
            }
        }
    }
}
