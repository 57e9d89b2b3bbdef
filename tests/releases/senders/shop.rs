//! Sends one of everything, like `shop.py`.
use metlog::{Config, Severity};
use std::time::Duration;

fn main() -> Result<(), metlog::ConfigError> {
    let _guard = metlog::init(Config::default().with_env()?)?;
    let span = metlog::span("checkout");
    span.attribute("items", 3).event("paid");
    metlog::message("café closed").of_type("login").severity(Severity::WARNING).field("user", 25).send();
    drop(span);
    metlog::send(["cart", "add"], "pear");
    metlog::incr("orders");
    metlog::timing("query", Duration::from_millis(12));
    metlog::gauge("queue", 7);
    metlog::set("users", "ann");
    Ok(())
}
