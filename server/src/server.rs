//! Binds the HTTP and Flight SQL (SQL over gRPC) addresses, and serves the web UI, the query APIs and the status
//! routes.
use crate::openapi::openapi_document;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{Html, IntoResponse, Response};
use metlog_api::partial::allow_on_request;
use metlog_engine::{Permissions, Pool};
use metlog_fleet::Fleet;
use metlog_http::access::{LoginForm, protect};
use metlog_http::{BindError, Config, Gate, Ports, SubPath};
use metlog_listener::Listener;
use metlog_model::omitted_tags::OmittedTags;
use metlog_reports::saved::Library;
use metlog_runtime::boxed;
use metlog_store::Store;
use metlog_web::{LOGIN_POLICY, Notice, Site};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

const ONLY_SPANS: &str = "accepts spans but does not serve queries: configure [access] first";

/// One of the server's own routes, which a sub-path would hide.
#[derive(Debug)]
pub struct HiddenRoute(pub String);

/// Addresses that are bound but not yet served.
pub struct Server {
    ports: Ports,
    fleet: Option<Fleet>,
    warehouse: Option<Store>,
    omitted_tags: watch::Receiver<OmittedTags>,
    gate: Gate,
}

impl Server {
    /// Binds the HTTP and Flight SQL addresses.
    ///
    /// # Errors
    /// If an address is in use, or the certificate is unusable.
    #[boxed]
    pub async fn bind(config: Config) -> Result<Server, BindError> {
        Ok(Server {
            ports: Ports::bind(config, login_page).await?,
            fleet: None,
            warehouse: None,
            omitted_tags: watch::Sender::default().subscribe(),
            gate: Gate::default(),
        })
    }

    /// Adds the other listeners of the warehouse to the status and the live tail.
    pub fn with_fleet(self, fleet: Option<Fleet>) -> Server {
        Server { fleet, ..self }
    }

    /// Adds the readiness check and the Iceberg catalog, and shares logins with the other servers of the warehouse.
    pub fn with_warehouse(self, warehouse: Option<Store>) -> Server {
        Server { warehouse, ..self }
    }

    /// Sets the tags that the paths of Graphite's API leave out.
    pub fn with_omitted_tags(self, omitted_tags: watch::Receiver<OmittedTags>) -> Server {
        Server { omitted_tags, ..self }
    }

    /// Returns the bound ports, with the authentication and certificate that protect them.
    pub fn ports(&mut self) -> &mut Ports {
        &mut self.ports
    }

    /// Makes the HTTP addresses work under a sub-path of a proxy's site.
    ///
    /// # Errors
    /// A route that lies below the sub-path. A request for it could not be told from one that has the sub-path.
    pub fn serve_under(&mut self, sub_path: SubPath) -> Result<(), HiddenRoute> {
        let api: Value = serde_json::from_str(openapi_document()).unwrap_or_default();
        let of_api = api["paths"].as_object().into_iter().flat_map(|paths| paths.keys().map(String::as_str));
        let of_views = metlog_web::view_routes().into_iter().map(|(_, path)| path);
        if let Some(route) = of_api.chain(of_views).find(|route| sub_path.strip(route).is_some()) {
            return Err(HiddenRoute(route.to_owned()));
        }
        self.ports.serve_under(sub_path);
        Ok(())
    }

    /// Returns the gate that queries pass through. A shutdown uses it to refuse new queries and to wait for running
    /// ones.
    pub fn gate(&self) -> Gate {
        self.gate.clone()
    }

    /// Returns the bound HTTP addresses, of which there is at least one.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.ports.addresses()
    }

    /// Returns the bound Flight SQL addresses.
    pub fn flight_addresses(&self) -> Vec<SocketAddr> {
        self.ports.flight_addresses()
    }

    /// Serves the read API of Zipkin on the address that receives spans in Zipkin's format, under this server's access
    /// rules.
    fn serve_zipkin(&self, listener: &Listener, pool: &Arc<Pool>) {
        let bound = listener.addresses().into_iter().filter(|(key, _)| key == "zipkin");
        let bound: Vec<SocketAddr> = bound.filter_map(|(_, address)| address.parse().ok()).collect();
        // One set of routes serves all these addresses, so protect it for the most exposed one. If that is not a
        // loopback address, queries are served only if clients must authenticate, or the configuration allows anyone to
        // read.
        let is_open = |address: &&SocketAddr| !address.ip().to_canonical().is_loopback();
        let open = bound.iter().find(is_open);
        let Some(address) = open.or(bound.first()) else { return };
        let access = Arc::clone(self.ports.access());
        let routes = metlog_traces::zipkin::router(Arc::clone(pool)).layer(from_fn(allow_on_request));
        let routes = protect(&access, self.gate.guard(routes), *address, false);
        if open.is_none() {
            return listener.serve_zipkin_reads(routes);
        }
        if !access.may_be_exposed() {
            tracing::warn!("{address} {ONLY_SPANS}");
        }
        // Check on every request, because users can be added and removed while the server runs.
        listener.serve_zipkin_reads(routes.layer(from_fn(move |request: Request, next: Next| {
            let may_be_exposed = access.may_be_exposed();
            async move {
                match may_be_exposed {
                    true => next.run(request).await,
                    false => (StatusCode::NOT_FOUND, format!("this address {ONLY_SPANS}\n")).into_response(),
                }
            }
        })));
    }

    /// Serves the web UI until the returned tasks are dropped. Also serves the status routes if there is a listener,
    /// and the query APIs if `site` has a pool of query workers.
    pub fn serve(
        self,
        listener: Option<&Listener>,
        site: Site,
        library: Library,
        graphite: metlog_graphite::Config,
    ) -> JoinSet<()> {
        let pool = site.pool.clone();
        if let Some((listener, pool)) = listener.zip(pool.as_ref()) {
            self.serve_zipkin(listener, pool);
        }
        if let Some(warehouse) = &self.warehouse {
            self.ports.access().share_sessions(warehouse.clone());
        }
        let routes =
            crate::routes::router(listener, self.fleet, self.warehouse, site, graphite, self.omitted_tags, &self.gate)
                .layer(axum::Extension(library));
        let flight = pool.map(|pool| {
            let access = Arc::clone(self.ports.access());
            let start_session = Arc::new(move |permissions: &Permissions| access.start_session(permissions.clone()).0);
            let routes = metlog_api::flight::flight_router(pool, start_session);
            self.gate.guard(routes.layer(from_fn(allow_on_request)))
        });
        self.ports.serve(&routes, flight.as_ref())
    }
}

fn login_page(form: &LoginForm<'_>) -> Response {
    let expired = form.is_over.then_some(Notice::Note("Your session has expired. Log in again to continue."));
    let page = metlog_web::login_page(form.next, form.user, form.fault.map(Notice::Fault).or(expired));
    // Override the usual `no-referrer` policy. Under that policy, a browser posts the form with `Origin: null`. Over
    // plain HTTP no other header shows where the form is from, so the login would be refused as cross-site.
    let headers = [(header::CONTENT_SECURITY_POLICY, LOGIN_POLICY), (header::REFERRER_POLICY, "same-origin")];
    (headers, Html(page.into_string())).into_response()
}
