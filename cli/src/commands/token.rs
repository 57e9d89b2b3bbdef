//! `metlog token`: a new token, and the configuration lines that authorise it.
use super::print;
use crate::arguments::TokenOptions;
use crate::failure::Failure;
use metlog_http::access::token::{generate, hash, parse_time};
use toml::Value;

/// Generates a token, and prints it with its configuration lines. The token itself is not stored anywhere.
///
/// # Errors
/// If the date is invalid, or `--loggers` is given for an admin.
pub(crate) fn run(options: &TokenOptions) -> Result<(), Failure> {
    if options.expires.as_ref().is_some_and(|expires| parse_time(expires).is_none()) {
        return Err(Failure::usage("--expires: must be a date such as 2027-12-31"));
    }
    if options.role == "admin" && !options.loggers.is_empty() {
        return Err(Failure::usage("--loggers: an admin sees all loggers"));
    }
    let token = generate();
    print(&format!(
        "# This token is shown only once. Give it to {}.\n#   {token}\n{}",
        options.name.replace(char::is_control, " "),
        lines(options, &hex::encode(hash(&token)))
    ))
}

fn lines(options: &TokenOptions, hash: &str) -> String {
    let text = |text: &str| Value::from(text).to_string();
    let mut lines = format!("[[access.tokens]]\nname = {}\nsha256 = \"{hash}\"\n", text(&options.name));
    if options.groups.is_empty() {
        lines.push_str(&format!("role = {}\n", text(&options.role)));
    } else {
        lines.push_str(&format!("groups = {}\n", Value::from(options.groups.clone())));
    }
    if !options.loggers.is_empty() {
        lines.push_str(&format!("loggers = {}\n", Value::from(options.loggers.clone())));
    }
    if let Some(expires) = &options.expires {
        lines.push_str(&format!("expires = {}\n", text(expires)));
    }
    lines
}
