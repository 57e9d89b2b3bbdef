//! `POST /api/reload`, and what a reload of the configuration reports.
use crate::certificate::Validity;
use crate::error;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use metlog_read::Permissions;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The path of the reload route, which `metlog reload` posts to.
pub const PATH: &str = "/api/reload";

/// A process that can read its configuration file again.
pub trait Reload: Send + Sync + 'static {
    /// Reads the configuration file and applies the changes. This blocks the thread.
    ///
    /// # Errors
    /// If the file cannot be used; nothing has changed then.
    fn reload(&self) -> Result<Reloaded, NotReloaded>;

    /// Returns what the last reload could not put into force.
    fn pending(&self) -> Pending;

    /// Returns a warning about the configuration that is in force.
    fn warning(&self) -> Option<String> {
        None
    }

    /// The certificates that are in force.
    fn certificates(&self) -> Vec<Validity> {
        Vec::new()
    }
}

/// The outcome of a successful reload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reloaded {
    /// The keys that have changed, and are in force now.
    pub applied: Vec<String>,
    /// The keys that have changed, but keep their old value until a restart.
    pub needs_restart: Vec<String>,
    /// Warnings about effects of the changes that may be unintended.
    pub warnings: Vec<String>,
}

/// Why a file was refused, with one line for each problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct NotReloaded(pub String);

/// The parts of the configuration file that are not in force, as `/health` reports them.
#[derive(Debug, Clone, Default)]
pub struct Pending {
    /// Why the last reload was refused.
    pub problems: Vec<String>,
    /// A warning that names the settings which wait for a restart.
    pub warning: Option<String>,
}

/// The request extension with the process's reloader, which is absent if the process has no configuration file.
pub(crate) type Reloading = Option<Extension<Arc<dyn Reload>>>;

pub(crate) async fn reload(permissions: Permissions, reloading: Reloading) -> Response {
    if !permissions.is_admin() || !permissions.can_edit() {
        let message = "reloading needs the role `admin`, or loopback on a server without users";
        return error::response(StatusCode::FORBIDDEN, "forbidden", message);
    }
    let Some(Extension(process)) = reloading else {
        let message = "the server was started without --config, so it has no file to reload";
        return error::response(StatusCode::CONFLICT, "request", message);
    };
    match tokio::task::spawn_blocking(move || process.reload()).await {
        Ok(Ok(reloaded)) => Json(reloaded).into_response(),
        Ok(Err(NotReloaded(why))) => error::response(StatusCode::UNPROCESSABLE_ENTITY, "request", &why),
        Err(error) => error::response(StatusCode::INTERNAL_SERVER_ERROR, "internal", &error.to_string()),
    }
}
