//! Combines the environment and the configured options into the settings of a remote store. Options take precedence.
use crate::error::StoreError;
use crate::secret::register_option;
use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;
use std::path::PathBuf;
use std::str::FromStr;

/// How one kind of store is configured. Settings are named as in `object_store`, the store's client. It accepts several
/// spellings of a setting, such as `endpoint` and `aws_endpoint_url`, and each name here stands for all of them.
pub(crate) struct Rules {
    scheme: &'static str,
    /// The prefix of the store's environment variables.
    prefix: &'static str,
    /// Standard variables that the client knows under another name.
    renamed: &'static [(&'static str, &'static str)],
    /// Settings that give the store's address, in the client's order of preference.
    addresses: &'static [&'static str],
    /// The ways to authenticate, each as a list of settings. A way is selected by giving the first of its settings. If
    /// an option selects one way, the variables of the other ways are dropped. Otherwise the client's fixed order of
    /// preference could let a variable override an option.
    credentials: &'static [&'static [&'static str]],
}

pub(crate) const S3: Rules = Rules {
    scheme: "s3",
    prefix: "AWS_",
    renamed: &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", "metadata_endpoint")],
    addresses: &["aws_endpoint_url_s3", "endpoint"],
    credentials: &[
        &["access_key_id", "secret_access_key", "session_token"],
        &["web_identity_token_file"],
        &["container_credentials_relative_uri"],
        &["container_credentials_full_uri"],
    ],
};

pub(crate) const GS: Rules = Rules {
    scheme: "gs",
    prefix: "GOOGLE_",
    renamed: &[],
    addresses: &["base_url"],
    credentials: &[&["service_account"], &["service_account_key"], &["application_credentials"]],
};

pub(crate) const AZ: Rules = Rules {
    scheme: "az",
    prefix: "AZURE_",
    // Set by Azure's hosting services: App Service, Functions and Container Apps. The client reads the matching
    // IDENTITY_HEADER itself.
    renamed: &[("IDENTITY_ENDPOINT", "msi_endpoint")],
    addresses: &["endpoint"],
    credentials: &[&["bearer_token"], &["account_key"], &["federated_token_file"], &["client_secret"], &["sas_token"]],
};

/// Variables that choose an identity for AWS's own tools, but that the client does not read.
const PROFILE_VARIABLES: [&str; 4] =
    ["AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"];
/// In each pair, the client ignores the first setting unless the second is set too.
const PAIRS: [(&str, &str); 3] = [
    ("aws_role_arn", "aws_web_identity_token_file"),
    ("aws_web_identity_token_file", "aws_role_arn"),
    ("aws_container_credentials_full_uri", "aws_container_authorization_token_file"),
];

/// Settings that complete one of the ways to authenticate.
const IDENTITIES: &[&str] =
    &["role_arn", "role_session_name", "container_authorization_token_file", "client_id", "tenant_id"];
/// Settings besides the addresses that decide where requests go.
const LOCATIONS: &[&str] = &["bucket", "account_name", "container_name", "use_emulator", "use_fabric_endpoint"];

/// True for the spellings of "true" that `object_store` accepts.
pub(crate) fn is_on(value: &str) -> bool {
    ["1", "true", "on", "yes", "y"].contains(&value.to_ascii_lowercase().as_str())
}

/// True if this option of a store says who makes the requests.
pub fn is_credential(option: &str) -> bool {
    is_among(option, |rules| [&rules.credentials.concat(), IDENTITIES].concat())
}

/// True if this option of a store says where the requests go.
pub fn is_location(option: &str) -> bool {
    is_among(option, |rules| [rules.addresses, LOCATIONS].concat())
}

/// True if, for some kind of store, `option` is a spelling of one of the settings that `names` returns.
fn is_among(option: &str, names: fn(&Rules) -> Vec<&'static str>) -> bool {
    fn has<K: FromStr + PartialEq>(names: &[&str], option: &str) -> bool {
        let Ok(wanted) = option.to_ascii_lowercase().parse::<K>() else { return false };
        names.iter().any(|name| name.parse::<K>().is_ok_and(|key| key == wanted))
    }
    has::<AmazonS3ConfigKey>(&names(&S3), option)
        || has::<GoogleConfigKey>(&names(&GS), option)
        || has::<AzureConfigKey>(&names(&AZ), option)
}

/// Returns the configured credential files that are read only when a store is opened. These are Google's: the other
/// clients read their files again whenever a token expires.
pub fn credential_files(
    options: &[(String, String)],
    environment: impl IntoIterator<Item = (String, String)>,
) -> Vec<PathBuf> {
    let Ok(settings) = Settings::<GoogleConfigKey>::new(&GS, options, environment) else { return Vec::new() };
    let names = ["service_account", "application_credentials"];
    names.into_iter().filter_map(|name| settings.get(name)).map(PathBuf::from).collect()
}

/// Settings in the order in which to apply them: a later one replaces an earlier one.
pub(crate) struct Settings<K>(pub Vec<(K, String)>);

impl<K: FromStr + PartialEq> Settings<K> {
    pub(crate) fn new(
        rules: &Rules,
        options: &[(String, String)],
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Settings<K>, StoreError> {
        options.iter().for_each(|(name, value)| register_option(name, value));
        let parse = |(name, value): &(String, String)| match name.to_ascii_lowercase().parse() {
            Ok(key) => Ok((key, value.clone())),
            Err(_) => Err(StoreError::Option { scheme: rules.scheme.to_owned(), key: name.clone() }),
        };
        let options = Settings(options.iter().map(parse).collect::<Result<_, _>>()?);
        let mut settings = Settings::from_environment(rules, environment);
        if rules.addresses.iter().any(|name| options.get(name).is_some()) {
            settings.remove(rules.addresses);
        }
        if let Some(chosen) = rules.credentials.iter().find(|method| options.get(method[0]).is_some()) {
            rules.credentials.iter().filter(|method| *method != chosen).for_each(|method| settings.remove(method));
        }
        // A session token is valid only with the keys that it was issued with.
        if options.get("secret_access_key").is_some_and(|secret| settings.get("secret_access_key") != Some(secret)) {
            settings.remove(&["session_token"]);
        }
        settings.0.extend(options.0);
        settings.allow_plain_http(rules);
        Ok(settings)
    }

    /// Reads the store's variables. An empty variable counts as unset, because Docker Compose passes on an empty value
    /// for a variable that the host lacks.
    fn from_environment(rules: &Rules, environment: impl IntoIterator<Item = (String, String)>) -> Settings<K> {
        let mut settings = Vec::new();
        for (name, value) in environment.into_iter().filter(|(_, value)| !value.is_empty()) {
            if let Some((_, option)) = rules.renamed.iter().find(|(variable, _)| *variable == name) {
                // Insert at the front, so that a variable with the client's own name wins.
                settings.splice(..0, option.parse().ok().map(|key| (key, value)));
            } else if name.starts_with(rules.prefix) {
                register_option(&name, &value);
                settings.extend(name.to_ascii_lowercase().parse().ok().map(|key| (key, value)));
            }
        }
        Settings(settings)
    }

    fn get(&self, name: &str) -> Option<&str> {
        let wanted: K = name.parse().ok()?;
        self.0.iter().rfind(|(key, _)| *key == wanted).map(|(_, value)| value.as_str())
    }

    fn remove(&mut self, names: &[&str]) {
        let keys: Vec<K> = names.iter().filter_map(|name| name.parse().ok()).collect();
        self.0.retain(|(key, _)| !keys.contains(key));
    }

    /// An `http://` endpoint is intentional, but the client would refuse it without `allow_http`. An explicit
    /// `allow_http` takes precedence.
    fn allow_plain_http(&mut self, rules: &Rules) {
        let scheme = rules.addresses.iter().find_map(|name| self.get(name)).and_then(|address| address.get(..7));
        if scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("http://")) && self.get("allow_http").is_none() {
            self.0.extend("allow_http".parse().ok().map(|key| (key, "true".to_owned())));
        }
    }

    /// Returns a warning for each setting of S3 credentials that has no effect. With such a setting, requests are made
    /// under another identity than the user expects.
    pub(crate) fn ignored_by_s3(&self, environment: &[(String, String)]) -> Vec<String> {
        let has = |name: &str| self.get(name).is_some();
        let source = if has("access_key_id") {
            "the access key"
        } else if has("role_arn") && has("web_identity_token_file") {
            "the web identity token"
        } else if has("container_credentials_relative_uri")
            || has("container_credentials_full_uri") && has("container_authorization_token_file")
        {
            "the container's role"
        } else {
            "the instance's role"
        };
        let set = environment.iter().filter(|(name, value)| PROFILE_VARIABLES.contains(&&**name) && !value.is_empty());
        let profiles = set.map(|(name, _)| {
            format!(
                "{name} is ignored, since metlog reads no AWS profiles; it uses {source}. To use a profile, set the \
                 variables that `aws configure export-credentials --format env` prints"
            )
        });
        let halves = PAIRS.iter().filter(|(name, needed)| has(name) && !has(needed)).map(|(name, needed)| {
            format!("{} is ignored without {}; metlog uses {source}", name.to_uppercase(), needed.to_uppercase())
        });
        profiles.chain(halves).collect()
    }
}

#[cfg(test)]
mod tests {
    //! These tests inspect builders. Only the last test makes requests, to a server that it starts.
    use crate::open::{azure_builder, gcs_builder, open_store, s3_builder, warnings};
    use axum::http::HeaderMap;
    use axum::routing::{get, put};
    use object_store::ObjectStoreExt;
    use parking_lot::Mutex;
    use std::sync::Arc;

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    fn owned(pairs: Pairs<'_>) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    fn s3(options: Pairs<'_>, environment: Pairs<'_>, name: &str) -> Option<String> {
        s3_builder(&owned(options), owned(environment)).unwrap().get_config_value(&name.parse().unwrap())
    }

    fn azure(options: Pairs<'_>, environment: Pairs<'_>, name: &str) -> Option<String> {
        azure_builder(&owned(options), owned(environment)).unwrap().get_config_value(&name.parse().unwrap())
    }

    #[test]
    fn configured_endpoint_wins_over_every_variable() {
        let configured = "http://127.0.0.1:1";
        let other = "http://127.0.0.1:2";
        for variable in ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"] {
            for option in ["endpoint", "endpoint_url", "AWS_ENDPOINT", "aws_endpoint_url_s3"] {
                let value = |name| s3(&[(option, configured)], &[(variable, other)], name);
                let found: Vec<_> = ["endpoint", "aws_endpoint_url_s3"].into_iter().filter_map(value).collect();
                assert_eq!(found, [configured], "{option} against {variable}");
            }
        }
        assert_eq!(s3(&[], &[("AWS_ENDPOINT_URL_S3", other)], "aws_endpoint_url_s3").as_deref(), Some(other));
        assert_eq!(s3(&[], &[("AWS_ENDPOINT_URL_S3", "")], "aws_endpoint_url_s3"), None);
    }

    #[test]
    fn http_endpoint_implies_allow_http() {
        let allows =
            |options: Pairs<'_>, environment: Pairs<'_>| s3(options, environment, "allow_http").unwrap() == "true";
        let http = "http://127.0.0.1:1";
        let https = "https://127.0.0.1:1";
        assert!(allows(&[("endpoint", http)], &[]));
        assert!(allows(&[("aws_endpoint", "HTTP://127.0.0.1:1")], &[]));
        assert!(allows(&[], &[("AWS_ENDPOINT_URL", http)]));
        assert!(allows(&[], &[("AWS_ENDPOINT_URL_S3", http), ("AWS_ENDPOINT_URL", https)]));
        assert!(!allows(&[], &[("AWS_ENDPOINT_URL_S3", https), ("AWS_ENDPOINT_URL", http)]));
        assert!(!allows(&[("endpoint", https)], &[("AWS_ENDPOINT", http)]));
        assert!(!allows(&[("endpoint", https)], &[]));
        assert!(!allows(&[("endpoint", http), ("allow_http", "false")], &[]));
    }

    #[test]
    fn configured_credentials_are_not_mixed_with_the_environment() {
        let session = [("AWS_ACCESS_KEY_ID", "e"), ("AWS_SECRET_ACCESS_KEY", "e"), ("AWS_SESSION_TOKEN", "t")];
        assert_eq!(s3(&[("access_key_id", "k"), ("secret_access_key", "s")], &session, "session_token"), None);
        assert_eq!(s3(&[("access_key_id", "e"), ("secret_access_key", "e")], &session, "session_token").unwrap(), "t");
        assert_eq!(s3(&[("region", "r")], &session, "session_token").unwrap(), "t");
        assert_eq!(s3(&[("access_key_id", "k")], &session, "secret_access_key").unwrap(), "e");
        assert_eq!(s3(&[("web_identity_token_file", "f"), ("role_arn", "r")], &session, "access_key_id"), None);
        assert_eq!(azure(&[("sas_token", "a=b")], &[("AZURE_STORAGE_ACCOUNT_KEY", "k")], "account_key"), None);
        let gcs = gcs_builder(&owned(&[("service_account_key", "k")]), owned(&[("GOOGLE_SERVICE_ACCOUNT", "f")]));
        assert_eq!(gcs.unwrap().get_config_value(&"service_account".parse().unwrap()), None);
    }

    #[test]
    fn standard_identity_endpoints_are_passed_on() {
        let standard = "http://127.0.0.1:1/a";
        let own = "http://127.0.0.1:2/b";
        let aws = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", standard)];
        assert_eq!(s3(&[], &aws, "metadata_endpoint").unwrap(), standard);
        let both = [("AZURE_MSI_ENDPOINT", own), ("IDENTITY_ENDPOINT", standard)];
        assert_eq!(azure(&[], &both[1..], "msi_endpoint").unwrap(), standard);
        assert_eq!(azure(&[], &both, "msi_endpoint").unwrap(), own);
        assert_eq!(azure(&[("msi_endpoint", own)], &both[1..], "msi_endpoint").unwrap(), own);
    }

    #[test]
    fn ignored_credentials_are_reported() {
        let found = |url, environment: Pairs<'_>| warnings(url, &[], &owned(environment)).join("\n");
        let profile = ("AWS_PROFILE", "prod");
        assert!(found("s3://b", &[profile]).starts_with("AWS_PROFILE is ignored"));
        assert!(found("s3://b", &[profile]).contains("the instance's role"));
        assert!(found("s3://b", &[profile, ("AWS_ACCESS_KEY_ID", "k")]).contains("the access key"));
        assert!(found("s3://b", &[("AWS_ROLE_ARN", "r")]).contains("without AWS_WEB_IDENTITY_TOKEN_FILE"));
        assert_eq!(found("s3://b", &[("AWS_ROLE_ARN", "r"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "f")]), "");
        assert_eq!(found("file:///w", &[profile]), "");
    }

    #[tokio::test]
    async fn azure_signs_with_the_token_of_the_identity_endpoint() {
        let authorization = Arc::new(Mutex::new(None));
        let seen = authorization.clone();
        let store = move |headers: HeaderMap| async move {
            *seen.lock() = headers.get("authorization").cloned();
            [("etag", "1")]
        };
        let token = || async { r#"{"access_token": "issued", "expires_on": "9999999999"}"# };
        let routes = axum::Router::new().route("/token", get(token)).route("/container/object", put(store));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, routes).into_future());
        let identity = format!("{server}/token");
        let options = [("account_name", "a"), ("endpoint", &server)];
        let environment = [("IDENTITY_ENDPOINT", &*identity)];
        // Check before any request: without these two settings, the client would contact its default addresses.
        assert_eq!(azure(&options, &environment, "msi_endpoint").as_ref(), Some(&identity));
        assert_eq!(azure(&options, &environment, "endpoint").as_ref(), Some(&server));
        let store = open_store("az://container", &owned(&options), owned(&environment)).unwrap();
        store.objects.put(&store.path("object"), "x".into()).await.unwrap();
        assert_eq!(authorization.lock().as_ref().unwrap(), "Bearer issued");
    }
}
