//! Sends requests to Kubernetes' API server, by default as the service account of the pod that this process runs in.
use crate::config::KubernetesConfig;
use metlog_runtime::boxed;
use metlog_runtime::error::with_causes;
use reqwest::{Certificate, RequestBuilder, Response, StatusCode};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const NODE_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a request to the API has failed.
pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A client of one API server.
pub(super) struct Client {
    http: reqwest::Client,
    /// The server's URL, without a final slash.
    server: String,
    /// The file with the bearer token, which is read again for each request.
    token_file: Option<PathBuf>,
}

impl Client {
    pub(super) fn new(config: &KubernetesConfig) -> Result<Client, Failure> {
        // Use the service account's files only with the pod's own API server, so that the token goes nowhere else.
        let service_account_file = |name: &str| config.url.is_none().then(|| Path::new(SERVICE_ACCOUNT).join(name));
        let server = match &config.url {
            Some(url) => url.clone(),
            None => in_cluster_server()?,
        };
        let mut http = reqwest::Client::builder().no_proxy().connect_timeout(CONNECT_TIMEOUT);
        if let Some(path) = config.ca_file.clone().or_else(|| service_account_file("ca.crt")) {
            http = http.tls_built_in_root_certs(false);
            for authority in Certificate::from_pem_bundle(read(&path)?.as_bytes())? {
                http = http.add_root_certificate(authority);
            }
        }
        Ok(Client {
            http: http.redirect(reqwest::redirect::Policy::none()).build()?,
            server: server.trim_end_matches('/').to_owned(),
            token_file: config.token_file.clone().or_else(|| service_account_file("token")),
        })
    }

    /// Gets a resource of the core API. `permission` names what the account needs, for the error message. `customize`
    /// adds to the request before it is sent.
    pub(super) async fn get(
        &self,
        resource: &str,
        permission: &str,
        customize: impl FnOnce(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response, Failure> {
        let url = format!("{}/api/v1/{resource}", self.server);
        let mut request = customize(self.http.get(&url));
        if let Some(path) = &self.token_file {
            request = request.bearer_auth(read(path)?.trim());
        }
        let response = request.send().await.map_err(|error| format!("{url}: {}", with_causes(&error.without_url())))?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status @ StatusCode::FORBIDDEN => {
                Err(format!("{url}: {status}: the account must be allowed to {permission}").into())
            }
            status => Err(format!("{url}: {status}").into()),
        }
    }
}

/// Fetches a node's object from the API server of the pod that this process runs in.
///
/// # Errors
/// If this process is not in a pod, or the server does not return the node.
#[boxed]
pub async fn node(name: &str) -> Result<serde_json::Value, Failure> {
    let config = KubernetesConfig { node: name.to_owned(), url: None, token_file: None, ca_file: None };
    let client = Client::new(&config)?;
    let response = client.get(&format!("nodes/{name}"), "get nodes", |request| request.timeout(NODE_TIMEOUT)).await?;
    Ok(response.json().await?)
}

/// The API server of the pod that this process runs in.
fn in_cluster_server() -> Result<String, Failure> {
    let variable = |name| {
        std::env::var(name).map_err(|_| format!("{name} is not set: is this a pod? For logs outside one, set `url`"))
    };
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    Ok(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
}

fn read(path: &Path) -> Result<String, Failure> {
    Ok(std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?)
}
