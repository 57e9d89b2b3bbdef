//! The Rust example of the project's README.
//!
//! `cargo run -p metlog --example readme`, with `metlog up` running beside it.

fn main() -> Result<(), metlog::ConfigError> {
    let _guard = metlog::init(metlog::Config::default().logger("sync").with_env()?)?;
    metlog::send(["browserid", "login"], "user 25");
    metlog::incr("logins");
    metlog::timing("login_time", std::time::Duration::from_micros(12_500));
    Ok(())
}
