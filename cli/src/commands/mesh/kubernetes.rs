//! Reads a mesh agent's zone and rack from the labels of its Kubernetes node, which the downward API does not provide.
use crate::arguments::NodeLabelOptions;
use crate::config::MeshConfig;
use crate::failure::Failure;
use metlog_runtime::error::with_causes;

/// Sets the zone and rack from the labels of the node named `mesh.name`, if the command line names such labels. A label
/// that the node lacks only causes a warning.
///
/// # Errors
/// Outside a pod, or if the API server does not return the node. The agent must not start then, because results with a
/// wrong zone would mislead the diagnosis of network faults.
pub(super) async fn locate(mesh: &mut MeshConfig, options: &NodeLabelOptions) -> Result<(), Failure> {
    if options.zone_label.is_none() && options.rack_label.is_none() {
        return Ok(());
    }
    let node = metlog_listener::kubernetes_node(&mesh.name).await.map_err(|error| {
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
