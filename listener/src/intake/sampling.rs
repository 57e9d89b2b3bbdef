//! Serves sampling strategies to tracing clients: over HTTP like Jaeger's agent and collector, and over gRPC like
//! Jaeger's sampling manager.
use crate::intake::grpc::{Status, receive, respond, unimplemented};
use crate::intake::service::{Server, Service};
use crate::intake::submit::Submit;
use crate::sampling::strategy::{Pick, Strategy};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use metlog_formats::otlp::proto::{Cursor, put_bytes, put_fixed64, put_number};

/// This server's entry in `SERVERS`.
pub(crate) static SAMPLING: Server = Server {
    key: "sampling",
    name: "listener.sampling",
    default_port: 5778,
    service: |submit| Service::Http(router(submit)),
};

/// The method path of Jaeger's sampling manager.
pub(crate) const GRPC_PATH: &str = "/jaeger.api_v2.SamplingManager/GetSamplingStrategy";
/// Maximum length of a gRPC request and of a service name.
const NAME_BYTES_MAX: usize = 4096;

/// Field numbers and values from jaeger-idl, proto/api_v2/sampling.proto.
mod idl {
    pub(crate) const REQUEST_SERVICE: u32 = 1;

    pub(crate) const RESPONSE_TYPE: u32 = 1;
    pub(crate) const RESPONSE_PROBABILISTIC: u32 = 2;
    pub(crate) const RESPONSE_RATE_LIMITING: u32 = 3;
    pub(crate) const RESPONSE_PER_OPERATION: u32 = 4;
    /// A value of the response's type.
    pub(crate) const TYPE_RATE_LIMITING: u64 = 1;

    pub(crate) const PROBABILISTIC_RATE: u32 = 1;
    pub(crate) const RATE_LIMITING_TRACES_PER_SECOND: u32 = 1;

    pub(crate) const PER_OPERATION_DEFAULT_PROBABILITY: u32 = 1;
    pub(crate) const PER_OPERATION_LOWER_BOUND: u32 = 2;
    pub(crate) const PER_OPERATION_STRATEGIES: u32 = 3;

    pub(crate) const OPERATION_NAME: u32 = 1;
    pub(crate) const OPERATION_PROBABILISTIC: u32 = 2;
}

fn router(submit: Submit) -> Router {
    let routes = [
        ("/sampling", get(strategy)),
        ("/api/sampling", get(strategy)),
        // Jaeger's clients request baggage restrictions; there are never any.
        ("/baggageRestrictions", get(|| async { ([(header::CONTENT_TYPE, "application/json")], "[]") })),
    ];
    super::openapi::SAMPLING
        .register(Router::new(), Router::route, routes)
        // This path is left out of the OpenAPI description, because at the main HTTP address it is the web UI.
        .route("/", get(legacy))
        .route(GRPC_PATH, post(grpc))
        .fallback(fallback)
        .with_state(submit)
}

async fn fallback(request: Request) -> Response {
    if request.uri().path().starts_with("/jaeger.") {
        return unimplemented(&request);
    }
    let text = "not found: the paths are /sampling, /api/sampling and /, each with ?service=NAME\n";
    (StatusCode::NOT_FOUND, text).into_response()
}

/// Handles `/sampling` and `/api/sampling`.
pub async fn strategy(State(submit): State<Submit>, request: Request) -> Response {
    answer(&submit, &request, Strategy::json)
}

/// Handles `/`, whose older format has numbers instead of names for the strategy types.
async fn legacy(State(submit): State<Submit>, request: Request) -> Response {
    answer(&submit, &request, Strategy::legacy_json)
}

fn answer(submit: &Submit, request: &Request, write: fn(&Strategy) -> serde_json::Value) -> Response {
    match service(request.uri().query().unwrap_or_default()) {
        Some(service) => Json(write(&submit.sampling().strategy(&service))).into_response(),
        None => (StatusCode::BAD_REQUEST, "'service' parameter must be provided once\n").into_response(),
    }
}

/// The single `service` parameter in a query string.
fn service(query: &str) -> Option<String> {
    let mut services = form_urlencoded::parse(query.as_bytes()).filter(|(key, _)| key == "service");
    let (_, service) = services.next()?;
    if services.next().is_some() {
        return None;
    }
    (service.len() <= NAME_BYTES_MAX).then(|| service.into_owned())
}

/// Handles the gRPC method `GetSamplingStrategy`.
pub async fn grpc(State(submit): State<Submit>, request: Request) -> Response {
    let received = receive(&submit, request, NAME_BYTES_MAX).await;
    let inflated = received.and_then(|(body, mut room)| body.inflate(&mut room).map(|message| (message, room)));
    let (message, _room) = match inflated {
        Ok(inflated) => inflated,
        Err(failure) => return Status::from(failure).into_response(),
    };
    let mut service = String::new();
    let mut cursor = Cursor::new(&message);
    while let Ok(Some((field, value))) = cursor.next() {
        if field == idl::REQUEST_SERVICE
            && let Ok(name) = value.text()
        {
            name.clone_into(&mut service);
        }
    }
    respond(&to_protobuf(&submit.sampling().strategy(&service)))
}

/// Encodes a strategy as `SamplingStrategyResponse`.
fn to_protobuf(strategy: &Strategy) -> Vec<u8> {
    let put_double = |field: u32, number: f64, to: &mut Vec<u8>| put_fixed64(field, number.to_bits(), to);
    let rate = |probability: f64| {
        let mut rate = Vec::new();
        put_double(idl::PROBABILISTIC_RATE, probability, &mut rate);
        rate
    };
    let mut response = Vec::new();
    match strategy.pick {
        Pick::Probability(probability) => put_bytes(idl::RESPONSE_PROBABILISTIC, &rate(probability), &mut response),
        Pick::TracesPerSecond(per_second) => {
            let mut limit = Vec::new();
            put_number(idl::RATE_LIMITING_TRACES_PER_SECOND, u64::from(per_second), &mut limit);
            put_number(idl::RESPONSE_TYPE, idl::TYPE_RATE_LIMITING, &mut response);
            put_bytes(idl::RESPONSE_RATE_LIMITING, &limit, &mut response);
        }
    }
    if let Some(operations) = &strategy.operations {
        let mut per_operation = Vec::new();
        put_double(idl::PER_OPERATION_DEFAULT_PROBABILITY, operations.default_probability, &mut per_operation);
        put_double(idl::PER_OPERATION_LOWER_BOUND, operations.lower_bound_per_second, &mut per_operation);
        for (operation, probability) in &operations.listed {
            let mut entry = Vec::new();
            put_bytes(idl::OPERATION_NAME, operation.as_bytes(), &mut entry);
            put_bytes(idl::OPERATION_PROBABILISTIC, &rate(*probability), &mut entry);
            put_bytes(idl::PER_OPERATION_STRATEGIES, &entry, &mut per_operation);
        }
        put_bytes(idl::RESPONSE_PER_OPERATION, &per_operation, &mut response);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_must_be_named_once() {
        for (query, expected) in [
            ("service=a", Some("a")),
            ("x=1&service=a%20b+c", Some("a b c")),
            ("service=", Some("")),
            ("", None),
            ("services=a", None),
            ("service=a&service=b", None),
        ] {
            assert_eq!(service(query).as_deref(), expected, "{query}");
        }
    }

    #[test]
    fn protobuf_has_what_json_has() {
        let bytes = to_protobuf(&Strategy { pick: Pick::TracesPerSecond(300), operations: None });
        assert_eq!(bytes, b"\x08\x01\x1a\x03\x08\xac\x02");
        let bytes = to_protobuf(&Strategy::of_probability(0.5));
        assert_eq!(bytes, b"\x12\x09\x09\x00\x00\x00\x00\x00\x00\xe0\x3f");
    }
}
