//! Opens the object store that a URL names, and checks the store's options.
//!
//! The binary opens the store once, and hands it to the sink that writes rows and to the query engine. Those two
//! crates therefore need not depend on each other.
use crate::address::{Address, public_endpoint};
use crate::error::StoreError;
use crate::remote::{Connector, RETRY_TIME, Remote, S3Signer, redacted};
use crate::secret::{redact, register_option};
use crate::settings::{self, Settings, is_on};
use metlog_runtime::error::with_causes;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

/// Longest wait for a connection to a remote store.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout per request to a remote store, unless the `timeout` option overrides it. For an upload, only the time
/// without progress counts.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How many times a request that got no response is retried. A throttled request is repeated for [`RETRY_TIME`]
/// instead.
const RETRIES_MAX: usize = 2;

/// The supported remote stores.
#[derive(Clone, Copy)]
enum Provider {
    S3,
    Gs,
    Az,
}

/// The provider for a URL scheme.
fn provider_of(scheme: &str) -> Option<Provider> {
    match scheme {
        "s3" | "s3a" => Some(Provider::S3),
        "gs" => Some(Provider::Gs),
        "az" | "abfs" | "abfss" => Some(Provider::Az),
        _ => None,
    }
}

/// The frequently used options that every provider has. The next three lists add each provider's own.
const USUAL: &[&str] =
    &["skip_signature", "allow_http", "allow_invalid_certificates", "timeout", "connect_timeout", "proxy_url"];
const S3_USUAL: &[&str] =
    &["region", "endpoint", "access_key_id", "secret_access_key", "session_token", "virtual_hosted_style_request"];
const GS_USUAL: &[&str] = &["service_account", "service_account_key", "application_credentials", "base_url"];
const AZ_USUAL: &[&str] = &[
    "account_name",
    "account_key",
    "sas_token",
    "bearer_token",
    "client_id",
    "client_secret",
    "tenant_id",
    "endpoint",
    "use_emulator",
    "use_azure_cli",
];
/// Dummy values for the required settings of a store, so that one option can be tried alone.
const COMPLETE: [(&str, &str); 3] =
    [("AWS_ACCESS_KEY_ID", "x"), ("AWS_SECRET_ACCESS_KEY", "x"), ("AZURE_STORAGE_ACCOUNT_NAME", "x")];

/// A warehouse's location.
#[derive(Debug, Clone)]
pub struct Store {
    /// The store's client. For `file://` the client's root is the folder itself, so nothing outside can be named.
    pub objects: Arc<dyn ObjectStore>,
    /// The warehouse's path within the store.
    pub prefix: Path,
    /// The folder, for `file://`.
    pub folder: Option<PathBuf>,
    /// Where other query engines find the store, if it is remote.
    pub address: Option<Address>,
}

impl Store {
    /// The location of a key that is relative to the warehouse.
    pub fn path(&self, key: &str) -> Path {
        Path::from_iter(self.prefix.parts().chain(Path::from(key).parts()))
    }
}

/// A configuration error reported by the store's client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The option at fault, or `None` if no single option is, as when the URL or the environment is wrong.
    pub option: Option<String>,
    /// What is wrong.
    pub message: String,
}

/// Opens the store of `url`; for `file://` the folder is created. A remote store is not contacted.
///
/// `environment` is the process's environment, from which the known `AWS_…`, `GOOGLE_…` or `AZURE_…` variables are
/// used. `options` come from the configuration, and take precedence. An option has the name of its variable in lower
/// case, with or without the prefix: `endpoint`, `region`, `access_key_id`, `allow_http`, `timeout`. An `http://`
/// endpoint implies `allow_http`.
///
/// # Errors
/// For a URL of an unsupported kind, an option unknown to the store, or a folder that cannot be created.
pub fn open_store(
    url: &str,
    options: &[(String, String)],
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Store, StoreError> {
    open_renewable(url, options, environment).map(|(store, _)| store)
}

/// Like [`open_store`], and also returns the client of a remote store, through which its credentials can be replaced.
///
/// # Errors
/// Same as [`open_store`].
pub fn open_renewable(
    url: &str,
    options: &[(String, String)],
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<(Store, Option<Arc<Remote>>), StoreError> {
    let given = url;
    register_option("url", given);
    let wrong = |detail: String| StoreError::Url { url: redact(given), detail };
    let url = Url::parse(given).map_err(|error| wrong(format!(": {error}")))?;
    let prefix = || Path::from_url_path(url.path()).map_err(|error| wrong(format!(": {error}")));
    if url.scheme() == "file" {
        return Ok((open_folder(&url, options, wrong)?, None));
    }
    let connector = Connector::default();
    let (client, address): (Box<dyn ObjectStore>, Address) = match provider_of(url.scheme()) {
        Some(Provider::S3) => {
            let builder = s3_builder(options, environment)?.with_url(given).with_http_connector(connector.clone());
            let address = s3_address(&builder);
            let s3 = builder.build().map_err(redacted)?;
            let signer: S3Signer = Arc::downgrade(s3.credentials());
            connector.signer.get_or_init(|| signer);
            (Box::new(s3), address)
        }
        Some(Provider::Gs) => {
            let builder = gcs_builder(options, environment)?.with_url(given).with_http_connector(connector);
            let endpoint = builder.get_config_value(&GoogleConfigKey::BaseUrl).as_deref().and_then(public_endpoint);
            (Box::new(builder.build().map_err(redacted)?), Address::Gs { endpoint })
        }
        Some(Provider::Az) => {
            let builder = azure_builder(options, environment)?.with_url(given).with_http_connector(connector);
            let account = builder.get_config_value(&AzureConfigKey::AccountName);
            let endpoint = builder.get_config_value(&AzureConfigKey::Endpoint).as_deref().and_then(public_endpoint);
            (Box::new(builder.build().map_err(redacted)?), Address::Az { account, endpoint })
        }
        None => return Err(wrong(String::new())),
    };
    let remote = Arc::new(Remote::new(client.into(), matches!(address, Address::Az { .. })));
    let store = Store { objects: remote.clone(), prefix: prefix()?, folder: None, address: Some(address) };
    Ok((store, Some(remote)))
}

fn s3_address(builder: &AmazonS3Builder) -> Address {
    let setting = |key| builder.get_config_value(&key);
    let endpoint = setting(AmazonS3ConfigKey::S3Endpoint).or_else(|| setting(AmazonS3ConfigKey::Endpoint));
    Address::S3 {
        endpoint: endpoint.as_deref().and_then(public_endpoint),
        region: setting(AmazonS3ConfigKey::Region),
        is_virtual_hosted: setting(AmazonS3ConfigKey::VirtualHostedStyleRequest).is_some_and(|value| is_on(&value)),
    }
}

fn client_options() -> ClientOptions {
    ClientOptions::new().with_connect_timeout(CONNECT_TIMEOUT).with_timeout(REQUEST_TIMEOUT)
}

fn retry() -> RetryConfig {
    RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_TIME, ..RetryConfig::default() }
}

pub(crate) fn s3_builder(
    options: &[(String, String)],
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<AmazonS3Builder, StoreError> {
    let builder = AmazonS3Builder::new().with_client_options(client_options()).with_retry(retry());
    let settings = Settings::new(&settings::S3, options, environment)?.0.into_iter();
    Ok(settings.fold(builder, |builder, (key, value)| builder.with_config(key, value)))
}

pub(crate) fn gcs_builder(
    options: &[(String, String)],
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<GoogleCloudStorageBuilder, StoreError> {
    let builder = GoogleCloudStorageBuilder::new().with_client_options(client_options()).with_retry(retry());
    let settings = Settings::new(&settings::GS, options, environment)?.0.into_iter();
    Ok(settings.fold(builder, |builder, (key, value)| builder.with_config(key, value)))
}

pub(crate) fn azure_builder(
    options: &[(String, String)],
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<MicrosoftAzureBuilder, StoreError> {
    let builder = MicrosoftAzureBuilder::new().with_client_options(client_options()).with_retry(retry());
    let settings = Settings::new(&settings::AZ, options, environment)?.0.into_iter();
    Ok(settings.fold(builder, |builder, (key, value)| builder.with_config(key, value)))
}

/// Returns a warning for each credential that is set for the store of `url`, but that [`open_store`] does not use.
pub fn warnings(url: &str, options: &[(String, String)], environment: &[(String, String)]) -> Vec<String> {
    let Some(Provider::S3) = provider_of(url.split(':').next().unwrap_or_default()) else { return Vec::new() };
    let settings = Settings::<AmazonS3ConfigKey>::new(&settings::S3, options, environment.iter().cloned());
    settings.map(|settings| settings.ignored_by_s3(environment)).unwrap_or_default()
}

/// Checks that the store of `url` has this option.
///
/// # Errors
/// [`StoreError::Option`] if the option is unknown.
pub fn check_option(url: &str, key: &str) -> Result<(), StoreError> {
    let scheme = url.split(':').next().unwrap_or_default();
    let name = key.to_ascii_lowercase();
    let known = match provider_of(scheme) {
        Some(Provider::S3) => name.parse::<AmazonS3ConfigKey>().is_ok(),
        Some(Provider::Gs) => name.parse::<GoogleConfigKey>().is_ok(),
        Some(Provider::Az) => name.parse::<AzureConfigKey>().is_ok(),
        None => false,
    };
    let unknown = || StoreError::Option { scheme: scheme.to_owned(), key: key.to_owned() };
    known.then_some(()).ok_or_else(unknown)
}

/// Returns the frequently used options of the store of `url`, from which a correction for a misspelt name can be
/// suggested.
pub fn usual_options(url: &str) -> Vec<&'static str> {
    let own = match provider_of(url.split(':').next().unwrap_or_default()) {
        Some(Provider::S3) => S3_USUAL,
        Some(Provider::Gs) => GS_USUAL,
        Some(Provider::Az) => AZ_USUAL,
        None => return Vec::new(),
    };
    [own, USUAL].concat()
}

/// Returns the problems that would make [`open_store`] refuse a remote store. The search ends at the first problem that
/// cannot be traced to one option.
///
/// The store is not contacted. Credential files are read if an option or variable names them, and Google's are also
/// read from the default location of Google's tools. `file://` is not checked, since that would create the folder.
pub fn faults(url: &str, options: &[(String, String)], environment: &[(String, String)]) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut left = options.to_vec();
    while !url.starts_with("file:")
        && let Some(message) = refused(url, &left, environment)
    {
        let Some(at) = blamed(url, &left, environment, &message) else {
            faults.push(Fault { option: None, message });
            break;
        };
        // Try again without the faulty option, since the store may also be refused for another reason.
        faults.push(Fault { option: Some(left.remove(at).0), message });
    }
    faults
}

/// Returns the index of the option that is to blame for the error `message`.
///
/// That is an option which causes the same error alone, as an invalid value does. Failing that, it is an option without
/// which the store opens, such as an access key ID whose secret is missing.
fn blamed(url: &str, options: &[(String, String)], environment: &[(String, String)], message: &str) -> Option<usize> {
    let complete: Vec<_> = COMPLETE.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    // True if these options cause the same error when the environment has only the dummy values.
    let said = |options: &[(String, String)]| refused(url, options, &complete).is_some_and(|said| said == message);
    let without = |at: usize| [&options[..at], &options[at + 1..]].concat();
    let mut places = 0..options.len();
    let alone = if said(&[]) { None } else { places.clone().find(|&at| said(&options[at..=at])) };
    alone.or_else(|| places.find(|&at| refused(url, &without(at), environment).is_none()))
}

/// Why the store cannot be opened: the innermost error's message.
fn refused(url: &str, options: &[(String, String)], environment: &[(String, String)]) -> Option<String> {
    match open_store(url, options, environment.iter().cloned()).err()? {
        StoreError::Store(object_store::Error::Generic { source, .. }) => Some(with_causes(&*source)),
        other => Some(other.to_string()),
    }
}

fn open_folder(
    url: &Url,
    options: &[(String, String)],
    wrong: impl Fn(String) -> StoreError,
) -> Result<Store, StoreError> {
    if let Some((key, _)) = options.first() {
        return Err(StoreError::Option { scheme: "file".into(), key: key.clone() });
    }
    let folder = url.to_file_path().map_err(|()| wrong(String::new()))?;
    let failed = |error| StoreError::Folder { folder: folder.clone(), error };
    if !folder.is_dir() {
        metlog_runtime::atomic_file::create_directory(&folder).map_err(failed)?;
    }
    let folder = folder.canonicalize().map_err(failed)?;
    let objects = Arc::new(LocalFileSystem::new_with_prefix(&folder)?);
    Ok(Store { objects, prefix: Path::default(), folder: Some(folder), address: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(url: &str, options: &[(&str, &str)]) -> Result<Store, StoreError> {
        let options: Vec<_> = options.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let environment = [("AWS_REGION", "eu-x"), ("AWS_NO_SUCH_THING", "1"), ("HOME", "/")];
        open_store(url, &options, environment.map(|(key, value)| (key.to_owned(), value.to_owned())))
    }

    #[test]
    fn each_kind_of_url_opens_its_store() {
        let s3 = open("s3://bucket/a/b", &[("access_key_id", "k"), ("secret_access_key", "s")]).unwrap();
        assert_eq!(s3.prefix.as_ref(), "a/b");
        let region = |options: &[(String, String)]| {
            let builder = s3_builder(options, [("AWS_REGION".to_owned(), "eu-x".to_owned())]).unwrap();
            builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap()
        };
        assert_eq!(region(&[]), "eu-x", "the environment counts");
        assert_eq!(region(&[("region".to_owned(), "us-y".to_owned())]), "us-y", "the configuration takes precedence");
        assert!(open("az://container/p", &[("account_name", "a")]).is_ok());
        let gs = open("gs://bucket/p", &[("skip_signature", "true")]).unwrap();
        assert_eq!(gs.prefix.as_ref(), "p");
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/ware house");
        let local = open(Url::from_file_path(&path).unwrap().as_str(), &[]).unwrap();
        assert!(path.is_dir());
        assert_eq!(local.folder, Some(path.canonicalize().unwrap()));
    }

    #[test]
    fn what_cannot_be_opened_says_why() {
        for (url, options, said) in [
            ("ftp://x/y", &[][..], "is not file:///directory"),
            ("warehouse", &[], "relative URL"),
            ("s3://bucket", &[("regoin", "x")], "`s3` has no option `regoin`"),
            ("file:///tmp", &[("region", "x")], "`file` has no option `region`"),
            ("file:///proc/nowhere", &[], "directory `/proc/nowhere`"),
        ] {
            let error = open(url, options).map(|_| ()).unwrap_err().to_string();
            assert!(error.contains(said), "{url}: {error}");
        }
    }

    #[test]
    fn usual_options_are_options() {
        for url in ["s3://b", "gs://b", "az://c"] {
            assert!(!usual_options(url).is_empty());
            for option in usual_options(url) {
                check_option(url, option).unwrap();
            }
        }
        assert!(usual_options("gs://b").contains(&"base_url") && usual_options("az://c").contains(&"endpoint"));
    }

    /// The faults found, as `option: message`.
    fn found(url: &str, options: &[(&str, &str)], environment: &[(&str, &str)]) -> Vec<String> {
        let owned = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
        };
        let faults = faults(url, &owned(options), &owned(environment)).into_iter();
        faults.map(|fault| format!("{}: {}", fault.option.as_deref().unwrap_or("url"), fault.message)).collect()
    }

    #[test]
    fn faults_are_laid_to_the_option_that_is_wrong() {
        let id = ("access_key_id", "k");
        let secret = ("secret_access_key", "s");
        assert_eq!(found("s3://b", &[id, secret, ("allow_http", "true"), ("timeout", "5s")], &[]), [""; 0]);
        assert_eq!(found("s3://b", &[id], &[("AWS_SECRET_ACCESS_KEY", "s")]), [""; 0], "the environment counts");
        assert_eq!(found("s3://b", &[id], &[]), ["access_key_id: Missing SecretAccessKey"]);
        assert_eq!(found("s3://b", &[], &[("AWS_ACCESS_KEY_ID", "k")]), ["url: Missing SecretAccessKey"]);
        let mut both = found("s3://b", &[id, ("allow_http", "maybe"), secret, ("timeout", "soon")], &[]);
        both.sort();
        assert_eq!(
            both,
            ["allow_http: failed to parse \"maybe\" as boolean", "timeout: failed to parse \"soon\" as Duration"]
        );
        assert_eq!(found("az://c", &[], &[]), ["url: Account must be specified"]);
        assert_eq!(
            found("az://c", &[("account_name", "a"), ("use_emulator", "?")], &[]),
            ["use_emulator: failed to parse \"?\" as boolean"]
        );
        assert_eq!(found("file:///proc/nowhere", &[], &[]), [""; 0], "no folder is made");
    }
}
