//! Zipkin's collector: `POST /api/v2/spans` in JSON or protobuf, and `POST /api/v1/spans` in JSON or Thrift. Also
//! routes to the read API at the same address.
use super::{RequestFormat, Unreadable, content_type, take_http};
use crate::intake::cors;
use crate::intake::failure::Reasons;
use crate::intake::service::{Server, Service};
use crate::intake::submit::Submit;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use metlog_formats::zipkin::{self, request};
use tower::ServiceExt;

/// This server's entry in `SERVERS`.
pub(crate) static ZIPKIN: Server = Server { key: "zipkin", name: "listener.zipkin", default_port: 9411, service };

const REASONS: Reasons = Reasons { unreadable: "zipkin_unreadable", ..Reasons::GENERAL };
const NOT_FOUND: &str = "no such path: send spans to /api/v2/spans";

const JSON: RequestFormat = RequestFormat {
    code: zipkin::CODE,
    reasons: REASONS,
    has_spans: |_| true,
    to_journal: |bytes| {
        let list = bytes.trim_ascii();
        request::check_json(list).map_err(Unreadable::ZipkinJson)?;
        Ok(list.to_vec())
    },
};

const THRIFT: RequestFormat = RequestFormat {
    to_journal: |bytes| if request::is_thrift(&bytes) { Ok(bytes) } else { Err(Unreadable::ZipkinThrift) },
    ..JSON
};

const PROTO: RequestFormat = RequestFormat {
    to_journal: |bytes| {
        if !request::is_proto(&bytes) {
            return Err(Unreadable::ZipkinProto);
        }
        // An empty span list encodes to no bytes; use the JSON equivalent.
        if bytes.is_empty() { Ok(b"[]".to_vec()) } else { Ok(bytes) }
    },
    ..JSON
};

fn service(submit: Submit) -> Service {
    let routes = [("/api/v1/spans", post(v1).fallback(read)), ("/api/v2/spans", post(v2).fallback(read))];
    let add = |router: Router<Submit>, path: &str, methods: axum::routing::MethodRouter<Submit>| {
        router.route(path, methods.clone()).route(&format!("/zipkin{path}"), methods)
    };
    let router = crate::intake::openapi::ZIPKIN.register(Router::new(), add, routes);
    let cors = from_fn_with_state(submit.clone(), cors::open_posts);
    Service::Http(router.route_layer(cors).fallback(read).with_state(submit))
}

/// Passes any other request to the read API, if one is installed.
async fn read(State(submit): State<Submit>, request: Request) -> Response {
    // The read API has no route that takes data.
    submit.note_wrong_path(&request, NOT_FOUND);
    match submit.reads() {
        Some(routes) => routes.clone().oneshot(request).await.into_response(),
        None => (StatusCode::NOT_FOUND, format!("{NOT_FOUND}\n")).into_response(),
    }
}

async fn v1(State(submit): State<Submit>, request: Request) -> Response {
    let format = match content_type(&request).as_deref() {
        Some("application/x-thrift" | "application/vnd.apache.thrift.binary") => THRIFT,
        _ => JSON,
    };
    take_http(&submit, request, format).await
}

async fn v2(State(submit): State<Submit>, request: Request) -> Response {
    let format = match content_type(&request).as_deref() {
        Some("application/x-protobuf" | "application/protobuf") => PROTO,
        Some("application/x-thrift") => THRIFT,
        _ => JSON,
    };
    take_http(&submit, request, format).await
}
