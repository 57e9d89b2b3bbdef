//! `metlog password`: hashes a user's password, and prints the line for the configuration file.
use super::print;
use crate::failure::Failure;
use console::Term;
use metlog_http::access::password::{PASSWORD_BYTES_MAX, hash};
use std::io::{IsTerminal, stdin};

/// Reads a password (twice if interactive) and prints the line.
///
/// # Errors
/// If no password is given, or the two differ.
pub(crate) fn run() -> Result<(), Failure> {
    let password = if stdin().is_terminal() { typed()? } else { piped()? };
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Failure::failed(format!("the password must be 1 to {PASSWORD_BYTES_MAX} bytes long")));
    }
    let hash = hash(&password).map_err(Failure::failed)?;
    print(&format!("password = \"{hash}\"\n"))
}

fn typed() -> Result<String, Failure> {
    let terminal = Term::stderr();
    let ask =
        |prompt: &str| terminal.write_str(prompt).and_then(|()| terminal.read_secure_line()).map_err(Failure::failed);
    let password = ask("Password: ")?;
    if ask("Again: ")? != password {
        return Err(Failure::failed("the passwords do not match"));
    }
    Ok(password)
}

fn piped() -> Result<String, Failure> {
    let mut line = String::new();
    stdin().read_line(&mut line).map_err(Failure::failed)?;
    Ok(line.trim_end_matches(['\n', '\r']).to_owned())
}
