//! Keeps credentials out of errors and logs. This is the only module that decides what is a credential.
//!
//! Code that receives a credential registers it for the whole process. Code that turns a failure into text calls
//! [`redact`], which removes the registered values wherever they appear, since a server may echo them. [`redact`] also
//! removes anything that looks like a credential, because another process or an earlier release may have written the
//! text:
//!
//! ```text
//! GET /c/k?sp=r&sig=Ab1&x=1    becomes    GET /c/k?sp=r&sig=***&x=1
//! ```
mod shapes;
#[cfg(test)]
mod tests;
mod values;

pub use shapes::without_credentials;
pub(crate) use values::Secrets;

use parking_lot::RwLock;

/// What is shown in the place of a credential.
const MASK: &str = "***";

static REGISTERED: RwLock<Secrets> = RwLock::new(Secrets::new());

/// Registers a password, key or token.
pub fn register(value: &str) {
    REGISTERED.write().add(value);
}

/// Registers the credentials in an option of a store or of Kafka, if it has any.
pub fn register_option(name: &str, value: &str) {
    REGISTERED.write().add_option(name, value);
}

/// Registers the credentials in a request header. Any header may hold one, whatever its name.
pub fn register_header(name: &str, value: &str) {
    REGISTERED.write().add_header(name, value);
}

/// Registers the credentials in the URL of a webhook, which may be part of its path. The URL need not be valid.
pub fn register_url(url: &str) {
    REGISTERED.write().add_webhook(url);
}

/// Returns the text with a mask in place of each registered or recognisable credential.
pub fn redact(text: &str) -> String {
    shapes::mask(&REGISTERED.read().mask(text))
}
