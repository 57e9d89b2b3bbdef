//! Interactive login: the form, and the session it starts.
use super::{Access, AuthError, credentials};
use axum::extract::{Form, Query, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use metlog_query::Permissions;
use metlog_schemas::openapi::Description;
use metlog_web::{LOGIN_POLICY, Notice, login_page};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

/// The description of this file's routes.
pub const OPENAPI: Description = Description::new(include_str!("login.json"));

/// How a request arrived.
#[derive(Debug, Clone, Copy)]
pub struct Connection {
    /// Over TLS, at least as far as the proxy.
    pub is_tls: bool,
}

/// Routes for login, logout and the current user.
pub fn routes(access: &Arc<Access>) -> Router {
    let routes = [("/login", get(form).post(log_in)), ("/logout", post(log_out)), ("/api/user", get(user))];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(Arc::clone(access))
}

/// Where to redirect afterwards.
#[derive(Debug, Default, Deserialize)]
struct Next {
    #[serde(default)]
    next: String,
}

async fn form(
    Query(Next { next }): Query<Next>,
    permissions: Option<Extension<Permissions>>,
    Extension(Connection { is_tls }): Extension<Connection>,
    headers: HeaderMap,
) -> Response {
    if permissions.is_some() {
        return Redirect::to(path_of(&next)).into_response();
    }
    // The cookie has outlived its session: the session expired, or the server restarted.
    let is_over = credentials::session(&headers, is_tls).is_some();
    page(&next, "", None, is_over)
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
    match access.by_password(&user, &password).await {
        Ok(permissions) => {
            let (session, seconds) = access.start_session(permissions);
            with_cookie(Redirect::to(path_of(&next)), &credentials::set_cookie(&session, is_tls, seconds))
        }
        Err(error) => page(&next, &user, Some(error), false),
    }
}

async fn log_out(
    State(access): State<Arc<Access>>,
    Extension(Connection { is_tls }): Extension<Connection>,
    headers: HeaderMap,
) -> Response {
    if let Some(session) = credentials::session(&headers, is_tls) {
        access.sessions.end(session);
    }
    with_cookie(Redirect::to("/login"), &credentials::set_cookie("", is_tls, 0))
}

/// The current user and their permissions.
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

/// A path on this server, never anything a browser would interpret as another server.
fn path_of(next: &str) -> &str {
    let second = next.chars().nth(1);
    let is_ours =
        next.starts_with('/') && second != Some('/') && second != Some('\\') && !next.contains(char::is_control);
    if is_ours && next != "/login" { next } else { "/" }
}

fn page(next: &str, user: &str, error: Option<AuthError>, is_over: bool) -> Response {
    let notice = match (error, is_over) {
        (Some(AuthError::TooMany), _) => Some(Notice::Fault(AuthError::TooMany.message())),
        (Some(_), _) => Some(Notice::Fault("Incorrect username or password.")),
        (None, true) => Some(Notice::Note("Your session has expired. Log in again to continue.")),
        (None, false) => None,
    };
    let page = login_page(path_of(next), user, notice);
    let status = match error {
        None => StatusCode::OK,
        Some(AuthError::TooMany) => StatusCode::TOO_MANY_REQUESTS,
        Some(_) => StatusCode::UNAUTHORIZED,
    };
    // Under `no-referrer` the form is posted with `Origin: null`, which over plain HTTP looks like another site.
    let headers = [(header::CONTENT_SECURITY_POLICY, LOGIN_POLICY), (header::REFERRER_POLICY, "same-origin")];
    (status, headers, Html(page.into_string())).into_response()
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
