//! Interactive login: the form, and the session it starts.
use super::{Access, AuthError, credentials};
use axum::extract::{Form, Query, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use metlog_read::Permissions;
use metlog_runtime::openapi::Description;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

/// The OpenAPI description of this file's routes.
pub(crate) const OPENAPI: Description = Description::new(include_str!("login.json"));

/// What the login page shows.
#[derive(Debug, Clone, Copy)]
pub struct LoginForm<'f> {
    /// The path on this server to go to afterwards.
    pub next: &'f str,
    /// The name that was entered.
    pub user: &'f str,
    /// Why the last attempt failed.
    pub fault: Option<&'f str>,
    /// True if the visitor's session has ended.
    pub is_over: bool,
}

/// Renders the login page.
pub type LoginPage = fn(&LoginForm<'_>) -> Response;

/// A request extension that says how the request arrived.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connection {
    /// Whether the client used TLS, either to this server or to a trusted proxy.
    pub is_tls: bool,
}

/// Routes for login, logout and the current user.
pub(super) fn routes(access: &Arc<Access>) -> Router {
    let routes = [("/login", get(form).post(log_in)), ("/logout", post(log_out)), ("/api/user", get(user))];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(Arc::clone(access))
}

/// The query parameter with the path to redirect to after the login.
#[derive(Debug, Default, Deserialize)]
struct Next {
    #[serde(default)]
    next: String,
}

async fn form(
    State(access): State<Arc<Access>>,
    Query(Next { next }): Query<Next>,
    permissions: Option<Extension<Permissions>>,
    Extension(Connection { is_tls }): Extension<Connection>,
    headers: HeaderMap,
) -> Response {
    if permissions.is_some() {
        return Redirect::to(path_of(&next)).into_response();
    }
    // The visitor is not logged in, so any cookie is from a session that is over: it expired or was ended, or the
    // user's credentials changed.
    let is_over = credentials::session(&headers, is_tls).is_some();
    page(&access, &next, "", None, is_over)
}

#[derive(Deserialize)]
struct Login {
    user: String,
    password: String,
    #[serde(default)]
    next: String,
}

async fn log_in(
    State(access): State<Arc<Access>>,
    Extension(Connection { is_tls }): Extension<Connection>,
    Form(Login { user, password, next }): Form<Login>,
) -> Response {
    match access.log_in(&user, &password).await {
        Ok((session, seconds)) => {
            with_cookie(Redirect::to(path_of(&next)), &credentials::set_cookie(&session, is_tls, seconds))
        }
        Err(error) => page(&access, &next, &user, Some(error), false),
    }
}

async fn log_out(
    State(access): State<Arc<Access>>,
    Extension(Connection { is_tls }): Extension<Connection>,
    headers: HeaderMap,
) -> Response {
    if let Some(session) = credentials::session(&headers, is_tls) {
        access.log_out(session).await;
    }
    with_cookie(Redirect::to("/login"), &credentials::set_cookie("", is_tls, 0))
}

/// Serves `/api/user`: the caller's name and role, and the loggers whose messages the caller may see.
async fn user(permissions: Permissions) -> Response {
    let role = match (permissions.is_admin(), permissions.can_edit()) {
        (true, _) => "admin",
        (false, true) => "editor",
        (false, false) => "reader",
    };
    Json(json!({"user": permissions.user(), "role": role, "loggers": permissions.loggers()})).into_response()
}

fn with_cookie(response: Redirect, cookie: &str) -> Response {
    let mut response = response.into_response();
    if let Ok(cookie) = HeaderValue::from_str(cookie) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

/// Returns `next` if it is a path on this server, and otherwise `/`. A redirect must never lead to anything that a
/// browser would interpret as another server.
fn path_of(next: &str) -> &str {
    let second = next.chars().nth(1);
    let is_ours =
        next.starts_with('/') && second != Some('/') && second != Some('\\') && !next.contains(char::is_control);
    if is_ours && next != "/login" { next } else { "/" }
}

fn page(access: &Access, next: &str, user: &str, error: Option<AuthError>, is_over: bool) -> Response {
    let (status, fault) = match error {
        None => (StatusCode::OK, None),
        Some(AuthError::TooMany) => (StatusCode::TOO_MANY_REQUESTS, Some(AuthError::TooMany.message())),
        Some(_) => (StatusCode::UNAUTHORIZED, Some("Incorrect username or password.")),
    };
    (status, (access.login_page)(&LoginForm { next: path_of(next), user, fault, is_over })).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_sent_to_another_server() {
        assert_eq!(path_of("/messages?q=1"), "/messages?q=1");
        for other in [
            "",
            "//evil.example.org",
            "/\\evil.example.org",
            "https://evil.example.org",
            "/\t/evil",
            "javascript:x",
            "/login",
        ] {
            assert_eq!(path_of(other), "/", "{other}");
        }
    }
}
