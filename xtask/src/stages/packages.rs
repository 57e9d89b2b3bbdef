//! Checks of the crates that applications link: they can be published, their documentation builds, and they are portable.
use crate::command::run;
use crate::paths::target;
use crate::tools::Tool;
use crate::workspace::cargo;
use std::process::Command;

/// The published packages, in publication order.
const PACKAGES: [&str; 2] = ["metlog-wire", "metlog"];
/// The compiler that their `rust-version` names.
pub(super) const OLDEST_RUST: Tool = Tool::Conda("oldest-rust", &["rust=1.85.0"]);

/// Packages each crate and builds it with all features from the packages alone, as users will; also builds its
/// documentation.
pub(super) fn check() -> crate::TaskResult {
    let named: Vec<&str> = PACKAGES.iter().flat_map(|package| ["--package", package]).collect();
    // Cargo serves `metlog-wire` to `metlog` from a registry in the target folder, and caches it by that folder and its
    // version. A new folder each time keeps it from using an earlier run's code.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let folder = target().join(format!("package-{}", now.as_micros()));
    // Includes the developer's local changes.
    let mut package = cargo(&[&["package", "--locked", "--all-features", "--allow-dirty"][..], &named].concat());
    let packaged = run(package.env("CARGO_TARGET_DIR", &folder).env("CARGO_BUILD_BUILD_DIR", &folder));
    let _ = std::fs::remove_dir_all(&folder);
    packaged?;
    let mut doc = cargo(&[&["doc", "--locked", "--all-features", "--no-deps"][..], &named].concat());
    run(doc.env("RUSTDOCFLAGS", "-D warnings"))
}

/// Compiles an application with the oldest supported Rust: with the client's default features, and with all of them.
pub(super) fn check_oldest_rust() -> crate::TaskResult {
    let programs = OLDEST_RUST.path().join("bin");
    // That directory also has Cargo, and the linker that this compiler calls for build scripts.
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    for features in ["", "optional"] {
        let mut check = cargo(&["check", "--locked", "--features", features]);
        check.args(["--manifest-path", "tests/environments/rust/oldest/Cargo.toml"]);
        check.env("PATH", &path).env("RUSTC", programs.join("rustc"));
        run(check.env("CARGO_TARGET_DIR", target().join("oldest-rust")))?;
    }
    Ok(())
}

/// Lints the client for the other systems that applications run on. This needs their standard library, but no linker.
pub(super) fn check_targets() -> crate::TaskResult {
    ["x86_64-pc-windows-gnu", "aarch64-apple-darwin"].into_iter().try_for_each(|target| {
        run(Command::new("rustup").args(["target", "add", target]))?;
        let mut clippy = cargo(&["clippy", "--locked", "--package", "metlog", "--lib", "--all-features"]);
        run(clippy.args(["--target", target, "--", "-D", "warnings"]))
    })
}
