//! Finds the credentials in the configuration, and registers them for redaction, which hides them in logs and error
//! messages.
//!
//! Registration happens before any key is validated, so that not even the error about an invalid value shows a secret.
//! The Kafka and HTTP sinks register further credentials of their own, through `OptionalSink`.
use crate::config::keys::{Secret, secret_at};
use metlog_document::Section;
use metlog_store::secret::{register, register_header, register_option, register_url};
use toml::de::DeValue;

/// Calls `visit` with each string or integer below `section`, valid or not, and with the path of keys that leads there,
/// such as `["alert", "webhook"]`.
pub(crate) fn for_each_text(section: &Section<'_>, visit: fn(&[&str], &str)) {
    for (key, value) in section.entries() {
        visit_texts(&mut vec![key], value, visit);
    }
}

fn visit_texts<'k>(path: &mut Vec<&'k str>, value: &'k DeValue<'_>, visit: fn(&[&str], &str)) {
    match value {
        DeValue::Table(table) => {
            for (key, value) in table.iter() {
                path.push(key.get_ref());
                visit_texts(path, value.get_ref(), visit);
                path.pop();
            }
        }
        DeValue::Array(items) => items.iter().for_each(|item| visit_texts(path, item.get_ref(), visit)),
        DeValue::String(text) => visit(path, text),
        // An integer may be a secret that consists of digits and was written without quotes.
        DeValue::Integer(number) => visit(path, number.as_str()),
        _ => (),
    }
}

/// Registers `text` for redaction if the key at `path` holds a credential.
pub(crate) fn register_one(path: &[&str], text: &str) {
    match secret_at(path) {
        Some(Secret::Whole) => register(text),
        Some(Secret::Url) => register_url(text),
        Some(Secret::StoreOption(name)) => register_option(name, text),
        Some(Secret::Header(name)) => {
            register_header(name, text);
            // A whole header line may have been given as the name.
            name.split_once(':').into_iter().for_each(|(name, value)| register_header(name, value));
        }
        None => (),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{config, problems};

    #[test]
    fn invalid_secrets_are_not_shown() {
        for text in [
            "sink.http.url = 'https://ann:MARKER1@h/no-uuid?key=MARKER2'",
            "sink.http.url = 'htps:/h/in/MARKER003/{uuid}'",
            "sink.http.bearer_token = 4711471101",
            "sink.forward = { gateways = ['https://ann:MARKER11@h'], token = 4711471108 }",
            "sink.http.headers.x-team = 4711471102",
            "sink.parquet.url = 'https://a.example/logs?sv=1&sig=MARKER4'",
            "sink.parquet = { url = 's3://b', options.secret_access_key = 4711471103 }",
            "sink.parquet = { url = 'gs://b', options.service_account = '{\"private_key\": \"MARKER5\"}' }",
            "sink.kafka.brokers = 'ann:MARKER6@kafka'",
            "sink.kafka.properties.'sasl.password' = 4711471104",
            "alert.webhook = 'hooks.example/services/MARKER7'",
            "access.tls = { certificate = 'a', key = '-----BEGIN PRIVATE KEY-----MARKER8' }",
            "sink.http = { url = 'http://h/{uuid}', headers.'X-Api-Key: MARKER9' = '' }",
            "sink.parquet = { url = 's3://b', options.session_token = \"MARKER10\\nb\" }",
            "listener.keys.a = 4711471105",
            "privacy.rules = [{ action = 'hash', fields = 'a', key = 4711471106 }]",
            "access.users = [{ name = 'ann', password = 4711471107 }]",
        ] {
            let found = problems(text);
            assert!(!found.contains("MARKER") && !found.contains("47114711"), "{found}");
        }
    }

    #[test]
    fn debug_output_has_no_secret() {
        let config = config(
            "sink.http = { url = 'https://ann:MARKER-a@h/MARKER-b/{uuid}', bearer_token = 'MARKER-c' }\n\
             sink.parquet = { url = 'az://c/p?sig=MARKER-d', options = { account_name = 'a', sas_token = 'sig=MARKER-e' } }\n\
             alert = { webhook = 'https://h/MARKER-f', headers.x-key = 'MARKER-g' }\n\
             listener.keys.a = 'MARKER-h'\nprivacy.rules = [{ action = 'hash', fields = 'a', key = 'MARKER-i' }]",
        );
        let text = format!("{config:?}");
        let bytes = format!("{:?}", b"MARKER");
        assert!(!text.contains("MARKER") && !text.contains(bytes.trim_matches(['[', ']'])), "{text}");
        assert_eq!(config.sinks.parquet.place(), "az://c/p");
    }
}
