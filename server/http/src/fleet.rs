//! Makes this process's listener a member of the fleet, and serves the routes under `/api/fleet`.
use crate::access::{TlsFiles, cut_off};
use crate::bind_error::BindError;
use crate::error::{self, Unrestricted};
use crate::hot::HotListener;
use axum::body::Bytes;
use axum::extract::{RawQuery, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::FutureExt;
use futures::future::{BoxFuture, pending};
use futures::stream::BoxStream;
use metlog_fleet::{Announcer, Config, Fleet, Local, Member, Profile};
use metlog_listener::Listener;
use metlog_model::fleet::Report;
use metlog_net::{Limits, Tls};
use metlog_read::Permissions;
use metlog_read::peers::Peers;
use metlog_runtime::budget::Budget;
use metlog_runtime::openapi::Description;
use metlog_store::Store;
use metlog_store::flush::{FlushRequest, Remains};
use serde_json::Value;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tower::ServiceExt;

/// The OpenAPI description of this file's routes.
pub(crate) const OPENAPI: Description = Description::new(include_str!("fleet.json"));

const KEY: &str = "fleet.listen";
/// The name of the sink that writes to the warehouse. Its lag is reported as the listener's lag.
const STORE_SINK: &str = "parquet";

/// The address at which a listener serves its peers, bound but not yet served.
pub struct PeerPort {
    socket: TcpListener,
    /// Where peers reach the listener.
    address: SocketAddr,
    tls: Option<Tls>,
    config: Config,
    profile: Option<Profile>,
}

impl PeerPort {
    /// Binds `fleet.listen`.
    ///
    /// # Errors
    /// If the address is in use or cannot be announced, or the certificate is unusable.
    pub async fn bind(config: &Config, certificate: Option<&TlsFiles>) -> Result<PeerPort, BindError> {
        let unusable = |why: String| BindError::Fleet(metlog_fleet::Error::Tls(why));
        let tls = certificate.map(|files| Tls::load(&files.certificate, &files.key)).transpose().map_err(unusable)?;
        if tls.is_none() && config.tls.is_some() {
            return Err(unusable("a listener needs `certificate` and `key` as well".to_owned()));
        }
        let failed = |source| BindError::Address { key: KEY, address: config.listen, source };
        let socket = metlog_net::listen_tcp(config.listen).and_then(TcpListener::from_std).map_err(failed)?;
        let address = metlog_fleet::reachable_address(config, socket.local_addr().map_err(failed)?)?;
        if tls.is_none() && !address.ip().to_canonical().is_loopback() {
            tracing::warn!("peers read rows from {address} unencrypted: configure [fleet.tls]");
        }
        Ok(PeerPort { socket, address, tls, config: config.clone(), profile: None })
    }

    /// Returns the port with the profile that the listener will announce, which has details such as its host name.
    #[must_use]
    pub fn with_profile(self, profile: Profile) -> PeerPort {
        PeerPort { profile: Some(profile), ..self }
    }

    /// The certificate that the listener shows its peers.
    pub fn tls(&self) -> Option<Tls> {
        self.tls.clone()
    }

    /// The address to announce.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves `routes` for as long as the runtime lives. The routes must authenticate their callers themselves.
    pub fn serve(self, routes: Router, budget: Budget) {
        tokio::spawn(metlog_net::serve_grpc(self.socket, routes, KEY, Limits::default(), budget, self.tls));
    }

    /// Serves a listener's unstored rows for as long as the runtime lives, and announces the listener as `name`.
    /// `is_protected` is true if the listener's readers must authenticate.
    pub async fn join(
        self,
        listener: &Listener,
        name: String,
        warehouse: Store,
        is_protected: bool,
        budget: Budget,
    ) -> (Arc<Member>, Announcer) {
        self.join_following(listener, name, warehouse, watch::channel(is_protected).1, budget).await
    }

    /// Like `join`, but `is_protected` can change while the listener runs, as when a reload adds the first user.
    pub async fn join_following(
        self,
        listener: &Listener,
        name: String,
        warehouse: Store,
        is_protected: watch::Receiver<bool>,
        budget: Budget,
    ) -> (Arc<Member>, Announcer) {
        let member = Member::new(name, self.address, Arc::new(HotListener(listener.clone())));
        if let Some(profile) = self.profile {
            member.set_profile(profile).await;
        }
        let routes = |is_protected| {
            let decoder = Arc::new(metlog_listener::decode_segment);
            metlog_fleet::router(Arc::clone(&member), &self.config, is_protected, decoder, budget.clone())
        };
        // If the shared secret `fleet.token` is set, peers must authenticate whatever `is_protected` says.
        let routes = match self.config.token {
            Some(_) => routes(true),
            None => open_until(is_protected, routes(false), routes(true)),
        };
        tokio::spawn(metlog_net::serve_grpc(self.socket, routes, KEY, Limits::default(), budget, self.tls));
        let announcer = Announcer::start(Arc::clone(&member), warehouse, &self.config).await;
        (member, announcer)
    }
}

/// Announces a listener that serves no peers in `store`, only so that it can be asked for a flush.
pub async fn announce_unlisted(listener: &Listener, name: String, store: Store) -> Announcer {
    let member = Member::new(name, (Ipv4Addr::LOCALHOST, 0).into(), Arc::new(HotListener(listener.clone())));
    // Nobody reads its counts, so heartbeats are enough.
    Announcer::start(member, store, &Config { announce_interval: Some(Duration::MAX), ..Config::default() }).await
}

/// Serves the `open` routes while `is_protected` is false, and the `protected` routes otherwise. When it turns true,
/// any response of the `open` routes that is still in progress is cut off.
fn open_until(is_protected: watch::Receiver<bool>, open: Router, protected: Router) -> Router {
    Router::new().fallback(move |request: Request| async move {
        let mut is_protected = is_protected;
        if *is_protected.borrow() {
            return protected.oneshot(request).await.into_response();
        }
        let closed = async move {
            if is_protected.wait_for(|is_protected| *is_protected).await.is_err() {
                pending::<()>().await;
            }
        };
        cut_off::when(closed.boxed(), open.oneshot(request).await.into_response())
    })
}

impl Local for HotListener {
    fn report(&self) -> Report {
        let store = self.0.sinks().into_iter().find(|sink| sink.sink == STORE_SINK);
        Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ledger: self.0.dated_ledger(),
            lag_seconds: store.map_or(0.0, |store| store.lag_seconds),
            ..Report::default()
        }
    }

    fn tail(&self, parameters: Value, permissions: Permissions) -> Option<BoxStream<'static, Bytes>> {
        crate::tail::for_peer(&self.0, parameters, permissions)
    }

    fn flush<'f>(&'f self, request: &'f FlushRequest) -> BoxFuture<'f, ()> {
        self.0.flush(request).boxed()
    }

    fn remains(&self, has_stopped: bool) -> Remains {
        self.0.remains(has_stopped)
    }

    fn set_has_peers(&self, has_peers: bool) {
        self.0.set_has_peers(has_peers);
    }

    fn window_length(&self) -> Duration {
        self.0.window_length()
    }
}

/// Returns the routes that report on the fleet.
pub(crate) fn routes(fleet: Fleet) -> Router {
    let routes = [("/api/fleet", get(status)), ("/api/fleet/overwriting", get(overwriting))];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(fleet)
}

async fn overwriting(_: Unrestricted, State(fleet): State<Fleet>, RawQuery(query): RawQuery) -> Response {
    let is_for_all = query.is_some_and(|query| query.split('&').any(|pair| pair == "all=true"));
    match fleet.shared_paths(is_for_all).await {
        Ok(overwriting) => Json(overwriting).into_response(),
        Err(error) => error::response(StatusCode::INTERNAL_SERVER_ERROR, "internal", &error.to_string()),
    }
}

async fn status(_: Unrestricted, State(fleet): State<Fleet>) -> Response {
    match fleet.status().await {
        Ok(status) => Json(status).into_response(),
        Err(error) => error::response(StatusCode::INTERNAL_SERVER_ERROR, "internal", &error.to_string()),
    }
}
