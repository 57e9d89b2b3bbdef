//! Where a remote store is, for other query engines that read it with credentials of their own.
use url::Url;

/// The settings of a store that say where the store is. None of the settings is a credential.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// Amazon S3, or a store that imitates it.
    S3 {
        /// The URL of the service, or `None` for Amazon's own.
        endpoint: Option<String>,
        /// The region, or `None` if no setting names one.
        region: Option<String>,
        /// True if the bucket is named by the host instead of the path.
        is_virtual_hosted: bool,
    },
    /// Google Cloud Storage.
    Gs {
        /// The URL of the service, or `None` for Google's own.
        endpoint: Option<String>,
    },
    /// Azure Blob Storage.
    Az {
        /// The storage account.
        account: Option<String>,
    },
}

/// An endpoint without the parts of a URL that can hold a credential: user, password, query and fragment.
pub(crate) fn public_endpoint(endpoint: &str) -> Option<String> {
    let url = Url::parse(endpoint).ok().filter(Url::has_host)?;
    Some(format!("{}{}", url.origin().ascii_serialization(), url.path().trim_end_matches('/')))
}
