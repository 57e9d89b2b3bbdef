//! Reads a mesh agent's zone and rack from the labels of its Kubernetes node, which the downward API does not provide.
use crate::arguments::NodeLabelOptions;
use crate::config::MeshConfig;
use crate::failure::Failure;
use metlog_model::error::with_causes;
use reqwest::{Certificate, Client};
use serde_json::Value;
use std::error::Error;
use std::time::Duration;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(20);

/// Sets zone and rack from the node named `mesh.name`, if the command line asks for it. A missing label changes nothing.
///
/// # Errors
/// Outside a pod, or if the API server does not return the node: results with a wrong zone would mislead the verdicts.
pub async fn locate(mesh: &mut MeshConfig, options: &NodeLabelOptions) -> Result<(), Failure> {
    if options.zone_label.is_none() && options.rack_label.is_none() {
        return Ok(());
    }
    let node = node(&mesh.name).await.map_err(|error| {
        Failure::failed(format!("cannot read the labels of Kubernetes node {}: {}", mesh.name, with_causes(&*error)))
    })?;
    for (label, place) in [(&options.zone_label, &mut mesh.zone), (&options.rack_label, &mut mesh.rack)] {
        let Some(label) = label else { continue };
        match node["metadata"]["labels"][label].as_str() {
            Some(value) => value.clone_into(place),
            None => tracing::warn!("mesh: node {} has no label {label}", mesh.name),
        }
    }
    Ok(())
}

async fn node(name: &str) -> Result<Value, Box<dyn Error>> {
    let variable = |name| std::env::var(name).map_err(|_| format!("{name} is not set: is this a pod?"));
    let read = |file| {
        let path = format!("{SERVICE_ACCOUNT}/{file}");
        std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))
    };
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let client = Client::builder().no_proxy().timeout(TIMEOUT).tls_built_in_root_certs(false);
    let authorities = Certificate::from_pem_bundle(read("ca.crt")?.as_bytes())?;
    let client = authorities.into_iter().fold(client, reqwest::ClientBuilder::add_root_certificate).build()?;
    let request = client.get(format!("https://{host}:{port}/api/v1/nodes/{name}")).bearer_auth(read("token")?.trim());
    Ok(request.send().await?.error_for_status()?.json().await?)
}
