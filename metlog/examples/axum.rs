//! An axum service that times, counts and traces its requests, and propagates their traces.
//!
//! `cargo run -p metlog --features tower --example axum -- 127.0.0.1:8123`, with `metlog up` running beside it; then
//! `curl 127.0.0.1:8123/users/25`.
//!
//! `POST /test` is the endpoint for the W3C Trace Context suite: it takes `[{"url": …, "arguments": […]}]` and posts
//! the arguments to each URL with the trace headers.
use axum::extract::{Json, MatchedPath, Path};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Router, http::HeaderMap};
use metlog::tower::Layer;
use metlog::{Instrument, SpanKind};
use serde_json::Value;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8123".to_owned());
    let _guard = metlog::init(metlog::Config::default().logger("axum").with_env()?)?;

    // The layer runs after the router has matched a route. The span is named after the route's template, and not after
    // the path, so that the number of span names stays small.
    let traced = Layer::new().route(|request| request.extensions.get::<MatchedPath>().map(|path| path.as_str().into()));
    let app = Router::new().route("/users/{id}", get(user)).route("/test", post(pass_on)).layer(traced);

    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    axum::serve(listener, app).await?;
    Ok(())
}

/// A handler runs inside its request's span. The message below carries that span's IDs, and `select` becomes its child.
async fn user(Path(id): Path<u64>) -> Result<String, StatusCode> {
    metlog::send(["user", "asked"], id.to_string());
    let name = find(id).in_span(metlog::start_span("select")).await;
    name.map(str::to_owned).ok_or(StatusCode::NOT_FOUND)
}

async fn find(id: u64) -> Option<&'static str> {
    ["ann", "bob"].get(usize::try_from(id).ok()?).copied()
}

/// `reqwest` takes no layers, so the headers are injected by hand. Tower-based clients can use `ClientLayer`.
async fn pass_on(Json(calls): Json<Vec<Value>>) -> StatusCode {
    let client = reqwest::Client::new();
    for call in calls {
        let url = call["url"].as_str().unwrap_or_default().to_owned();
        let span = metlog::start_span("POST");
        span.kind(SpanKind::Client).attribute("url.full", url.as_str());
        let ask = async {
            let mut headers = HeaderMap::new();
            metlog::tower::inject(&mut headers); // writes the context of the span that this future runs in
            client.post(&url).headers(headers).json(&call["arguments"]).send().await
        };
        if let Err(error) = ask.in_span(span).await {
            metlog::message("no response").of_type("axum").field("url", &url).field("error", error.to_string()).send();
        }
    }
    StatusCode::OK
}
