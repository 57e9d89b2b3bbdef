//! Programs written against the first release still build and work.
#![allow(clippy::unwrap_used)]
mod program;

use std::path::Path;
use std::process::Command;

#[test]
fn the_program_runs() {
    program::main();
}

/// The workspace's build turns all features on, so the program is checked as a package of its own.
#[test]
fn the_program_builds_without_naming_a_feature() {
    let client = Path::new(env!("CARGO_MANIFEST_DIR"));
    let package = Path::new(env!("CARGO_TARGET_TMPDIR")).join("released-api");
    std::fs::create_dir_all(&package).unwrap();
    // With the workspace's versions, nothing has to be downloaded.
    std::fs::copy(client.join("../Cargo.lock"), package.join("Cargo.lock")).unwrap();
    let program = client.join("tests/released_api/program.rs");
    for options in ["", ", default-features = false", r#", features = ["cadence"]"#] {
        let manifest = format!(
            r#"
            [workspace]
            [package]
            name = "released-api"
            edition = "2024"
            [[bin]]
            name = "program"
            path = {program:?}
            [dependencies]
            metlog = {{ path = {client:?}{options} }}
            "#
        );
        std::fs::write(package.join("Cargo.toml"), manifest).unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.current_dir(&package).args(["check", "--offline", "--quiet", "--target-dir", "target"]);
        let output = cargo.output().unwrap();
        assert!(output.status.success(), "with `{options}`: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[cfg(feature = "tracing")]
#[test]
fn the_tracing_layer_keeps_its_constructors() {
    use tracing_subscriber::layer::SubscriberExt;

    let (destination, captured) = metlog::Destination::capture();
    let client = metlog::Client::new(metlog::Config::default().destination(destination).statsd(false)).unwrap();
    let _: [metlog::Layer; 2] = [metlog::Layer::new(), metlog::Layer::default()];
    let layer = metlog::Layer::with_client(client.clone()).of_type(metlog::LAYER_TYPE_DEFAULT);
    tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || tracing::info!("paid"));
    assert!(client.flush_timeout(std::time::Duration::from_secs(60)));
    assert_eq!(captured.messages()[0].r#type, "log");
}
