//! Binds the addresses that expose data, with TLS and authentication if configured.
use crate::access::{Access, AccessConfig, LoginPage, protect};
use crate::bind_error::BindError;
use crate::monitoring::Warnings;
use crate::reload::Reload;
use crate::sub_path::SubPath;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::{Extension, Router};
use futures::future::{BoxFuture, FutureExt, Shared};
use metlog_net::{Limits, Tls};
use metlog_runtime::boxed;
use metlog_runtime::budget::Budget;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The configuration key of the HTTP addresses, which names them in errors and logs.
pub const HTTP_KEY: &str = "query.listen";
const FLIGHT_KEY: &str = "query.flight";
/// The path prefixes of the APIs that read rows. `hold_queries_until` delays requests to these paths.
const QUERY_PATHS: [&str; 10] = [
    "/api/",
    "/events/",
    "/explore/export",
    "/iceberg/",
    "/jaeger",
    "/metrics/",
    "/prometheus/",
    "/render",
    "/tags",
    "/zipkin/",
];
/// The paths below `QUERY_PATHS` that are never delayed, because they show the progress of the input.
const PROGRESS_PATHS: [&str; 2] = ["/api/files", "/api/tail"];

/// The addresses and access settings of a server.
#[derive(Debug, Clone)]
pub struct Config {
    /// HTTP addresses, at least one.
    pub listen: Vec<SocketAddr>,
    /// Flight SQL addresses; empty if Flight SQL is not served.
    pub flight: Vec<SocketAddr>,
    /// Who has access.
    pub access: AccessConfig,
    /// This host's name, by which browsers may reach a loopback address.
    pub hostname: String,
    /// The memory that connections share with the rest of the process.
    pub budget: Budget,
}

/// A check whether a client runs under a permitted local account, given the client's and the server's address. The
/// check may block.
type AccountCheck = Arc<dyn Fn(SocketAddr, SocketAddr) -> bool + Send + Sync>;

/// A future that completes when the server has read all of its input.
type Completion = Shared<BoxFuture<'static, ()>>;

/// Addresses that are bound but not yet served.
pub struct Ports {
    http: Vec<(SocketAddr, TcpListener)>,
    flight: Vec<(SocketAddr, TcpListener)>,
    tls: Option<Tls>,
    access: Arc<Access>,
    reload: Option<Arc<dyn Reload>>,
    warnings: Option<Warnings>,
    account_check: Option<AccountCheck>,
    completion: Option<Completion>,
    sub_path: Option<SubPath>,
    config: Config,
}

impl Ports {
    /// Binds the HTTP and Flight SQL addresses.
    ///
    /// # Errors
    /// If an address is in use, or the certificate is unusable.
    #[boxed]
    pub async fn bind(config: Config, login_page: LoginPage) -> Result<Ports, BindError> {
        let tls = config.access.tls.as_ref().map(|files| Tls::load(&files.certificate, &files.key));
        let tls = tls.transpose().map_err(BindError::Tls)?;
        let http = bind(HTTP_KEY, &config.listen).await?;
        let flight = bind(FLIGHT_KEY, &config.flight).await?;
        let access = Access::new(&config.access, &config.hostname, login_page);
        let ports = Ports {
            http,
            flight,
            tls,
            access,
            reload: None,
            warnings: None,
            account_check: None,
            completion: None,
            sub_path: None,
            config,
        };
        ports.warn_of_plain_text();
        Ok(ports)
    }

    /// Enables `/api/reload` for admins, and makes `/health` report the state of reloads and of the certificates.
    pub fn reload_with(&mut self, process: Arc<dyn Reload>) {
        self.reload = Some(process);
    }

    /// Adds warnings to `/health`.
    pub fn warn_with(&mut self, warnings: Warnings) {
        self.warnings = Some(warnings);
    }

    /// Serves only clients that pass `check`, which gets the client's and the server's address, and may block.
    pub fn check_accounts(&mut self, check: impl Fn(SocketAddr, SocketAddr) -> bool + Send + Sync + 'static) {
        self.account_check = Some(Arc::new(check));
    }

    /// Makes requests to the query APIs wait for `completion`, which completes once the server has all its rows, as
    /// when `metlog open` has read its files. Pages are not delayed, because a page shows that it is partial, whereas a
    /// script would not notice.
    pub fn hold_queries_until(&mut self, completion: impl Future<Output = ()> + Send + 'static) {
        self.completion = Some(completion.boxed().shared());
    }

    /// Makes the HTTP addresses work under a sub-path of a proxy's site.
    pub fn serve_under(&mut self, sub_path: SubPath) {
        self.sub_path = Some(sub_path);
    }

    /// The certificate that all addresses serve, if TLS is configured.
    pub fn tls(&self) -> Option<Tls> {
        self.tls.clone()
    }

    /// The bound HTTP addresses; at least one.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.http.iter().map(|(address, _)| *address).collect()
    }

    /// Where Flight SQL is bound.
    pub fn flight_addresses(&self) -> Vec<SocketAddr> {
        self.flight.iter().map(|(address, _)| *address).collect()
    }

    /// The authentication state that all addresses share.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// The configuration that the addresses were bound with.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Serves the routes behind authentication until the returned value is dropped. If `flight` is `None`, the Flight
    /// SQL addresses are closed.
    pub fn serve(self, http: &Router, flight: Option<&Router>) -> JoinSet<()> {
        let Ports { tls, access, reload, account_check, completion, config: Config { budget, .. }, .. } = self;
        let http = reload.into_iter().fold(http.clone(), |routes, process| routes.layer(Extension(process)));
        let http = self.warnings.into_iter().fold(http, |routes, warnings| routes.layer(Extension(warnings)));
        let http = &completion.into_iter().fold(http, |routes, it| routes.layer(from_fn_with_state(it, hold_query)));
        let guarded = |routes: &Router, address| {
            let routes = protect(&access, routes.clone(), address, tls.is_some());
            match account_check.clone() {
                Some(check) => routes.layer(from_fn_with_state((check, address), refuse_other_accounts)),
                None => routes,
            }
        };
        let mut servers = JoinSet::new();
        for (address, socket) in self.http {
            let mut routes = guarded(http, address);
            if let Some(sub_path) = &self.sub_path {
                routes = sub_path.serve(routes);
            }
            let limits = Limits::default();
            servers.spawn(metlog_net::serve(socket, routes, HTTP_KEY, limits, budget.clone(), tls.clone()));
        }
        let Some(flight) = flight else { return servers };
        for (address, socket) in self.flight {
            let routes = guarded(flight, address);
            let limits = Limits::default();
            servers.spawn(metlog_net::serve_grpc(socket, routes, FLIGHT_KEY, limits, budget.clone(), tls.clone()));
        }
        servers
    }

    /// Warns if passwords and tokens would cross a network unencrypted.
    fn warn_of_plain_text(&self) {
        let is_open = |address: &SocketAddr| !address.ip().to_canonical().is_loopback();
        let is_encrypted = self.tls.is_some() || !self.config.access.trusted_proxies.is_empty();
        let addresses = self.addresses().into_iter().chain(self.flight_addresses());
        if let Some(address) = addresses.into_iter().find(is_open)
            && self.access.is_required()
            && !is_encrypted
        {
            tracing::warn!("passwords and tokens are sent to {address} unencrypted: configure [access.tls]");
        }
    }
}

async fn refuse_other_accounts(
    State((check, server)): State<(AccountCheck, SocketAddr)>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if tokio::task::spawn_blocking(move || check(client, server)).await.unwrap_or(false) {
        return next.run(request).await;
    }
    crate::error::response(StatusCode::FORBIDDEN, "forbidden", "this server answers only the account that started it")
}

/// Returns true if [`Ports::hold_queries_until`] delays requests to this path.
pub fn is_query_path(path: &str) -> bool {
    QUERY_PATHS.iter().any(|start| path.starts_with(start)) && !PROGRESS_PATHS.contains(&path)
}

async fn hold_query(State(completion): State<Completion>, request: Request, next: Next) -> Response {
    if is_query_path(request.uri().path()) {
        completion.await;
    }
    next.run(request).await
}

async fn bind(key: &'static str, addresses: &[SocketAddr]) -> Result<Vec<(SocketAddr, TcpListener)>, BindError> {
    let mut bound = Vec::new();
    for &address in addresses {
        let failed = |source| BindError::Address { key, address, source };
        let listener = metlog_net::listen_tcp(address).and_then(TcpListener::from_std).map_err(failed)?;
        bound.push((listener.local_addr().map_err(failed)?, listener));
    }
    Ok(bound)
}
