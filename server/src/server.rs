//! Binds the addresses that expose data, with TLS and authentication if configured.
use crate::access::{Access, AccessConfig, protect};
use crate::bind_error::BindError;
use metlog_fleet::Fleet;
use metlog_listener::{Limits, Listener, Tls};
use metlog_query::{Permissions, Pool, graphite};
use metlog_schemas::budget::Budget;
use metlog_web::{Library, Site};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The configuration key of the HTTP addresses, which names them in errors and logs.
pub const HTTP_KEY: &str = "query.listen";
const FLIGHT_KEY: &str = "query.flight";

/// Where a server listens, and for whom.
#[derive(Debug, Clone)]
pub struct Config {
    /// HTTP addresses, at least one.
    pub listen: Vec<SocketAddr>,
    /// Flight SQL addresses; empty if it is not served.
    pub flight: Vec<SocketAddr>,
    /// Who has access.
    pub access: AccessConfig,
    /// This host's name, by which browsers may reach a loopback address.
    pub hostname: String,
    /// The memory that connections share with the rest of the process.
    pub budget: Budget,
}

/// Addresses that are bound but not yet served.
pub struct Server {
    http: Vec<(SocketAddr, TcpListener)>,
    flight: Vec<(SocketAddr, TcpListener)>,
    tls: Option<Tls>,
    access: Arc<Access>,
    fleet: Option<Fleet>,
    config: Config,
}

impl Server {
    /// Binds the HTTP and Flight SQL addresses.
    ///
    /// # Errors
    /// If an address is in use, or the certificate is unusable.
    pub async fn bind(config: Config) -> Result<Server, BindError> {
        let tls = config.access.tls.as_ref().map(|files| Tls::load(&files.certificate, &files.key));
        let tls = tls.transpose().map_err(BindError::Tls)?;
        let http = bind(HTTP_KEY, &config.listen).await?;
        let flight = bind(FLIGHT_KEY, &config.flight).await?;
        let access = Access::new(&config.access, &config.hostname);
        let server = Server { http, flight, tls, access, fleet: None, config };
        server.warn_of_plain_text();
        Ok(server)
    }

    /// Adds the other listeners of the warehouse to the status and the live tail.
    pub fn with_fleet(self, fleet: Option<Fleet>) -> Server {
        Server { fleet, ..self }
    }

    /// The bound addresses; at least one.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.http.iter().map(|(address, _)| *address).collect()
    }

    /// Where Flight SQL is bound.
    pub fn flight_addresses(&self) -> Vec<SocketAddr> {
        self.flight.iter().map(|(address, _)| *address).collect()
    }

    /// Serves Zipkin's read API on the address its clients send to, for anyone with read access here.
    fn serve_zipkin(&self, listener: &Listener, pool: &Arc<Pool>) {
        let bound = listener.addresses().into_iter().filter(|(key, _)| key == "zipkin");
        let bound: Vec<SocketAddr> = bound.filter_map(|(_, address)| address.parse().ok()).collect();
        let is_open = |address: &&SocketAddr| !address.ip().to_canonical().is_loopback();
        let open = bound.iter().find(is_open);
        let Some(address) = open.or(bound.first()) else { return };
        if open.is_some() && !self.config.access.is_required() && !self.config.access.insecure {
            tracing::warn!("{address} accepts spans but does not serve queries: configure [access] first");
            return;
        }
        let routes = metlog_query::zipkin::router(Arc::clone(pool));
        listener.serve_zipkin_reads(protect(&self.access, routes, *address, false));
    }

    /// Serves the web UI, the listener's state if there is one, and the query APIs if the site has a pool, until the
    /// returned value is dropped.
    pub fn serve(
        self,
        listener: Option<&Listener>,
        site: Site,
        library: Library,
        graphite: graphite::Config,
    ) -> JoinSet<()> {
        let pool = site.pool.clone();
        if let Some((listener, pool)) = listener.zip(pool.as_ref()) {
            self.serve_zipkin(listener, pool);
        }
        let routes = crate::routes::router(listener, self.fleet, site, graphite).layer(axum::Extension(library));
        let mut servers = JoinSet::new();
        let is_tls = self.tls.is_some();
        for (address, listener) in self.http {
            let routes = protect(&self.access, routes.clone(), address, is_tls);
            servers.spawn(metlog_listener::serve(
                listener,
                routes,
                HTTP_KEY,
                Limits::default(),
                self.config.budget.clone(),
                self.tls.clone(),
            ));
        }
        let Some(pool) = pool else { return servers };
        for (address, listener) in self.flight {
            let access = Arc::clone(&self.access);
            let start_session = Arc::new(move |permissions: &Permissions| access.start_session(permissions.clone()).0);
            let routes = metlog_query::flight_router(Arc::clone(&pool), start_session);
            let routes = protect(&self.access, routes, address, is_tls);
            let tls = self.tls.clone();
            servers.spawn(metlog_listener::serve_grpc(
                listener,
                routes,
                FLIGHT_KEY,
                Limits::default(),
                self.config.budget.clone(),
                tls,
            ));
        }
        servers
    }

    /// Passwords should not cross a network in plain text.
    fn warn_of_plain_text(&self) {
        let is_open = |address: &SocketAddr| !address.ip().to_canonical().is_loopback();
        let is_encrypted = self.tls.is_some() || !self.config.access.trusted_proxies.is_empty();
        let addresses = self.addresses().into_iter().chain(self.flight_addresses());
        if let Some(address) = addresses.into_iter().find(is_open)
            && self.config.access.is_required()
            && !is_encrypted
        {
            tracing::warn!("passwords and tokens are sent to {address} unencrypted: configure [access.tls]");
        }
    }
}

async fn bind(key: &'static str, addresses: &[SocketAddr]) -> Result<Vec<(SocketAddr, TcpListener)>, BindError> {
    let mut bound = Vec::new();
    for &address in addresses {
        let failed = |source| BindError::Address { key, address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        bound.push((listener.local_addr().map_err(failed)?, listener));
    }
    Ok(bound)
}
