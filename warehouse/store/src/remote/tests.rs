//! The stores that `open_store` returns, against servers on loopback that echo requests or lack bulk delete.
use crate::{Store, open_store};
use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::{Error, ObjectStoreExt};
use std::sync::{Arc, Mutex};

type Responder = fn(&Request) -> (StatusCode, String);

/// Returns the server's URL, and the method and path of each request.
async fn serve(respond: Responder) -> (String, Arc<Mutex<Vec<String>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    let handle = move |request: Request| {
        seen.lock().unwrap().push(format!("{} {}", request.method(), request.uri().path()));
        std::future::ready(respond(&request))
    };
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    tokio::spawn(axum::serve(socket, Router::new().fallback(handle)).into_future());
    (url, requests)
}

fn open(url: &str, options: &[(&str, &str)]) -> Store {
    let options: Vec<_> = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    open_store(url, &options, []).unwrap()
}

fn s3_and_azure(endpoint: &str) -> [Store; 2] {
    let keys = [("access_key_id", "id"), ("secret_access_key", "MARKER-1"), ("session_token", "MARKER/2+")];
    [
        open("s3://logs", &[&keys[..], &[("endpoint", endpoint)]].concat()),
        open("az://logs", &[("endpoint", endpoint), ("account_name", "a"), ("sas_token", "sv=1&sig=MARKER%2B3")]),
    ]
}

fn echo(request: &Request) -> (StatusCode, String) {
    let values: Vec<_> =
        request.headers().values().map(|value| value.to_str().unwrap().replace("Bearer", "")).collect();
    (StatusCode::FORBIDDEN, format!("denied: {} {values:?}", request.uri().to_string().replace('=', " is ")))
}

#[tokio::test]
async fn errors_keep_their_kind_and_cause_but_no_credential() {
    for store in s3_and_azure(&serve(echo).await.0) {
        let objects = &store.objects;
        let path = store.path("a");
        let errors = [
            objects.get(&path).await.unwrap_err(),
            objects.put(&path, "x".into()).await.unwrap_err(),
            objects.delete(&path).await.unwrap_err(),
            objects.copy(&path, &store.path("b")).await.unwrap_err(),
            objects.list(None).next().await.unwrap().unwrap_err(),
            objects.list_with_delimiter(None).await.unwrap_err(),
        ];
        assert!(matches!(errors[0], Error::PermissionDenied { .. }));
        for error in errors {
            let text = format!("{error} {error:?} {store:?}");
            assert!(text.contains("403 Forbidden: denied") && !text.contains("MARKER"), "{text}");
        }
    }
}

#[tokio::test]
async fn echo_of_a_token_that_no_setting_has_is_removed() {
    let (server, _) = serve(|request| match request.uri().path() {
        "/identity" => (StatusCode::OK, r#"{"access_token": "Issued.Token1", "expires_on": "9999999999"}"#.to_owned()),
        _ => echo(request),
    })
    .await;
    let identity = format!("{server}/identity");
    let store = open("az://logs", &[("endpoint", &server), ("account_name", "a"), ("msi_endpoint", &identity)]);
    let error = store.objects.get(&store.path("a")).await.unwrap_err().to_string();
    assert!(error.contains("denied") && !error.contains("Issued"), "{error}");
}

#[tokio::test]
async fn store_without_bulk_delete_gets_single_deletes() {
    let (server, requests) = serve(|request| {
        let is_authorized = request.headers().contains_key("authorization") || request.uri().query().is_some();
        match request.uri().path() {
            _ if request.method() != Method::DELETE => (StatusCode::NOT_IMPLEMENTED, String::new()),
            "/logs/missing" => (StatusCode::NOT_FOUND, "NoSuchKey".to_owned()),
            path if path == "/logs/locked" || !is_authorized => (StatusCode::FORBIDDEN, "it is locked".to_owned()),
            _ => (StatusCode::NO_CONTENT, String::new()),
        }
    })
    .await;
    for store in s3_and_azure(&server) {
        let paths = ["dt=1/a&b", "missing"].map(|key| store.path(key));
        let deleted = store.objects.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
        assert_eq!(deleted.try_collect::<Vec<_>>().await.unwrap(), paths);
        let mut sent: Vec<_> = requests.lock().unwrap().drain(..).filter(|line| line.starts_with("DELETE")).collect();
        sent.sort();
        let sent = percent_encoding::percent_decode_str(&sent.join(", ")).decode_utf8_lossy().into_owned();
        assert_eq!(sent, "DELETE /logs/dt=1/a&b, DELETE /logs/missing");
        let error = store.objects.delete(&store.path("locked")).await.unwrap_err().to_string();
        assert!(error.contains("it is locked"), "{error}");
        assert_eq!(std::mem::take(&mut *requests.lock().unwrap()), ["DELETE /logs/locked"], "bulk is not tried again");
    }
}
