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
        /// The URL of the service, or `None` for the one of Azure's public cloud.
        endpoint: Option<String>,
    },
}

/// The domain of the storage accounts in Azure's public cloud.
const AZURE_DOMAIN: &str = "core.windows.net";

impl Address {
    /// Returns the URL of a warehouse in this store as Hadoop and Iceberg's readers take it. They do not know the
    /// scheme `az`, and need the account in the URL: `abfss://container@account.dfs.core.windows.net/prefix`.
    pub fn url_for_engines(&self, url: &str) -> String {
        let (Address::Az { account, endpoint }, Some((_, rest))) = (self, url.split_once("://")) else {
            return url.to_owned();
        };
        let (container, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        match account {
            Some(account) if !container.contains('@') => {
                // A national cloud has a domain of its own.
                let endpoint = endpoint.as_deref().and_then(|endpoint| Url::parse(endpoint).ok());
                let domain = endpoint.as_ref().and_then(|it| it.host_str()?.strip_prefix(&format!("{account}.blob.")));
                format!("abfss://{container}@{account}.dfs.{}{path}", domain.unwrap_or(AZURE_DOMAIN))
            }
            _ => format!("abfss://{}{path}", container.replace(".blob.", ".dfs.")),
        }
    }
}

/// An endpoint without the parts of a URL that can hold a credential: user, password, query and fragment.
pub(crate) fn public_endpoint(endpoint: &str) -> Option<String> {
    let url = Url::parse(endpoint).ok().filter(Url::has_host)?;
    Some(format!("{}{}", url.origin().ascii_serialization(), url.path().trim_end_matches('/')))
}

#[cfg(test)]
mod tests {
    use crate::open_store;

    #[test]
    fn engines_get_the_account_in_an_azure_url() {
        let whole = "abfss://logs@acme.dfs.core.windows.net/a/b";
        let account = ("account_name", "acme");
        let national = ("endpoint", "https://acme.blob.core.chinacloudapi.cn");
        for (url, options, expected) in [
            ("az://logs/a/b", &[account][..], whole),
            ("az://logs/a/b", &[account, ("endpoint", "http://127.0.0.1:1")], whole),
            ("az://logs@acme.blob.core.windows.net/a/b", &[], whole),
            (whole, &[("account_name", "other")], whole),
            ("az://logs", &[account, national], "abfss://logs@acme.dfs.core.chinacloudapi.cn"),
            ("s3://logs/a", &[], "s3://logs/a"),
        ] {
            let options = Vec::from_iter(options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
            let address = open_store(url, &options, []).unwrap().address.unwrap();
            assert_eq!(address.url_for_engines(url), expected);
        }
    }
}
