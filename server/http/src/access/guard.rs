//! The middleware in front of all routes of an address. For each request, it:
//!
//! 1. checks the `Host` and the origin, to keep other sites' pages out;
//! 2. authenticates the sender, and attaches the sender's permissions;
//! 3. ends the response early if a reload of the configuration changes those permissions.
use super::{Access, AuthError, Caller, browser, credentials, cut_off, login, origin};
use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Redirect, Response};
use futures::FutureExt;
use futures::future::{BoxFuture, pending};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::task::unconstrained;

/// The paths that need no credentials: the health checks, login and logout.
const OPEN_PATHS: [&str; 4] = ["/health", "/health/ready", "/login", "/logout"];

/// The path prefix of the web UI's assets, which are public because they are the same for everyone.
const OPEN_FOLDER: &str = "/assets/";

/// The properties of the address at which requests arrive.
#[derive(Debug, Clone, Copy)]
struct Endpoint {
    is_loopback: bool,
    is_tls: bool,
}

/// Guards the routes served at `address`, and adds the login routes. Apart from the public paths, only authenticated
/// requests get through, each with its sender's [`metlog_read::Permissions`].
pub fn protect(access: &Arc<Access>, routes: Router, address: SocketAddr, is_tls: bool) -> Router {
    let endpoint = Endpoint { is_loopback: address.ip().to_canonical().is_loopback(), is_tls };
    let access = Arc::clone(access);
    let routes = routes.merge(login::routes(&access));
    routes.layer(from_fn(move |request: Request, next: Next| {
        let access = Arc::clone(&access);
        let kind = request.headers().get(header::CONTENT_TYPE);
        let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let is_iceberg = request.uri().path().starts_with("/iceberg/");
        async move {
            let response = match respond(&access, request, endpoint, next).await {
                Ok(response) => response,
                Err(rejected) if is_grpc => in_grpc(&rejected),
                Err(rejected) if is_iceberg => in_iceberg(*rejected).await,
                Err(rejected) => *rejected,
            };
            let mut response = metlog_read::headers::of_api(response).await;
            let cache = HeaderValue::from_static("no-store");
            response.headers_mut().entry(header::CACHE_CONTROL).or_insert(cache);
            response
        }
    }))
}

/// Serves a request for as long as the sender has access.
async fn respond(
    access: &Arc<Access>,
    request: Request,
    endpoint: Endpoint,
    next: Next,
) -> Result<Response, Box<Response>> {
    let (request, mut revoked) = admit(access, request, endpoint).await?;
    let response = tokio::select! {
        biased;
        () = &mut revoked => None,
        // Check again afterwards, because the handler may have started a session just after access changed.
        response = next.run(request) => (&mut revoked).now_or_never().is_none().then_some(response),
    };
    let changed = || rejection(StatusCode::UNAUTHORIZED, "forbidden", "access has changed during the request");
    Ok(cut_off::when(revoked, response.ok_or_else(changed)?))
}

/// Checks and authenticates a request. Returns the request with permissions attached, and a future that completes when
/// those permissions change.
async fn admit(
    access: &Arc<Access>,
    mut request: Request,
    endpoint: Endpoint,
) -> Result<(Request, BoxFuture<'static, ()>), Box<Response>> {
    let policy = access.policy();
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0.ip());
    let peer = peer.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let is_trusted = policy.is_trusted(peer);
    let scheme = request.headers().get("x-forwarded-proto");
    let is_tls = endpoint.is_tls || (is_trusted && scheme.is_some_and(|scheme| scheme == "https"));
    if browser::has_remembered_password(request.uri(), request.headers(), is_tls) {
        request.headers_mut().remove(header::AUTHORIZATION);
    }

    let method = request.method();
    let uri = request.uri();
    let headers = request.headers();
    // A trusted proxy forwards requests from other hosts, under any name, so its requests do not count as local.
    let is_local = endpoint.is_loopback && !is_trusted;
    if is_local && !origin::is_for_us(uri, headers, &policy.hosts) {
        let message = "unknown Host header for a server on loopback: add the name to `hosts` in [access]";
        return Err(rejection(StatusCode::MISDIRECTED_REQUEST, "forbidden", message));
    }
    // A browser attaches cookies and Basic credentials to other sites' requests by itself, but never a bearer token. So
    // a request with only a token needs no check of its origin.
    let has_only_token = matches!(credentials::authorization(headers), Some(credentials::Authorization::Bearer(_)))
        && !headers.contains_key(header::COOKIE);
    if !has_only_token && origin::is_of_another_site(method, uri, headers) {
        return Err(rejection(StatusCode::FORBIDDEN, "forbidden", "cross-site requests are not allowed"));
    }
    let is_open = OPEN_PATHS.contains(&uri.path()) || uri.path().starts_with(OPEN_FOLDER);
    let caller = Caller { headers: headers.clone(), peer, is_tls };
    let authenticated = access.authenticate(&policy, &caller).await;
    // A reload request is never cut off. Its sender must learn the outcome, even if the reload removes that sender.
    let revoked = match authenticated.clone() {
        Ok(permissions) if !is_open && uri.path() != crate::reload::PATH => {
            // `respond` polls this future once, and takes `Pending` to mean that access is unchanged. Tokio also
            // returns `Pending` to make a busy task yield, and `unconstrained` turns that off.
            unconstrained(Arc::clone(access).revoked(Arc::clone(&policy), caller, permissions)).boxed()
        }
        _ => pending().boxed(),
    };
    let permissions = match authenticated {
        Ok(permissions) if policy.is_required() || is_local => Some(permissions),
        // The server has no authentication, and the client is not local. Such a client may read, but not save.
        Ok(permissions) => Some(permissions.read_only()),
        Err(_) if is_open => None,
        Err(error) => return Err(unauthenticated(&request, is_tls, error)),
    };
    let has_session = permissions.is_some() && access.has_session(headers, is_tls);
    request.extensions_mut().insert(login::Connection { is_tls });
    if has_session {
        request.extensions_mut().insert(metlog_read::Session);
    }
    if let Some(permissions) = permissions {
        request.extensions_mut().insert(permissions);
    }
    Ok((request, revoked))
}

/// Converts a rejection to gRPC's form: an HTTP 200 without a body, whose headers carry the gRPC status.
fn in_grpc(rejected: &Response) -> Response {
    let (code, message) = match rejected.status() {
        StatusCode::UNAUTHORIZED => ("16", "missing, invalid or expired credentials"),
        StatusCode::TOO_MANY_REQUESTS => ("8", AuthError::TooMany.message()),
        _ => ("7", "permission denied"),
    };
    let headers = [("content-type", "application/grpc"), ("grpc-status", code), ("grpc-message", message)];
    headers.into_response()
}

/// Converts a rejection to the JSON form that clients of an Apache Iceberg table catalog, served under `/iceberg/`, can
/// show.
async fn in_iceberg(rejected: Response) -> Response {
    let (parts, body) = rejected.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    let body: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = body["error"]["message"].as_str().unwrap_or(AuthError::Missing.message());
    let exception = match parts.status {
        StatusCode::UNAUTHORIZED => "NotAuthorizedException",
        _ => "ForbiddenException",
    };
    let error = crate::error::for_iceberg(parts.status, exception, message);
    Response::from_parts(parts, error.into_body())
}

fn rejection(status: StatusCode, kind: &str, message: &str) -> Box<Response> {
    tracing::info!(reason = message, "refused");
    Box::new(crate::error::response(status, kind, message))
}

/// Redirects a browser to the login page, and tells a program what is missing.
fn unauthenticated(request: &Request, is_tls: bool, error: AuthError) -> Box<Response> {
    let headers = request.headers();
    if error == AuthError::Missing && request.method() == Method::GET && browser::accepts_page(headers) {
        let here = request.uri().path_and_query().map_or("/", |here| here.as_str());
        let here = utf8_percent_encode(here, NON_ALPHANUMERIC);
        return Box::new(Redirect::to(&format!("/login?next={here}")).into_response());
    }
    // The address to which a form is posted may have no page to return to.
    if error == AuthError::Missing && browser::is_navigation(headers) {
        return Box::new(Redirect::to("/login").into_response());
    }

    let status = match error {
        AuthError::Missing | AuthError::Wrong => StatusCode::UNAUTHORIZED,
        AuthError::Unknown => StatusCode::FORBIDDEN,
        AuthError::TooMany => StatusCode::TOO_MANY_REQUESTS,
    };
    let mut response = rejection(status, "forbidden", error.message());
    if status == StatusCode::UNAUTHORIZED {
        let challenges: &[&str] = if browser::may_be_browser(headers, is_tls) {
            &["Bearer realm=\"metlog\""]
        } else {
            &["Basic realm=\"metlog\", charset=\"UTF-8\"", "Bearer realm=\"metlog\""]
        };
        for challenge in challenges {
            response.headers_mut().append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }
    if status == StatusCode::TOO_MANY_REQUESTS {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}
