//! Tests the stores that `open_store` returns, against servers on loopback that have the habits of real stores.
use crate::{Address, ErrorClass, Store, open_store};
use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::{Error, ObjectStoreExt};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

type Responder = fn(&Request) -> (StatusCode, String);

/// Returns the server's URL, and the method and path of each request.
async fn serve(respond: Responder) -> (String, Arc<Mutex<Vec<String>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    let handle = move |request: Request| {
        seen.lock().push(format!("{} {}", request.method(), request.uri().path()));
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
        let mut sent: Vec<_> = requests.lock().drain(..).filter(|line| line.starts_with("DELETE")).collect();
        sent.sort();
        let sent = percent_encoding::percent_decode_str(&sent.join(", ")).decode_utf8_lossy().into_owned();
        assert_eq!(sent, "DELETE /logs/dt=1/a&b, DELETE /logs/missing");
        let error = store.objects.delete(&store.path("locked")).await.unwrap_err().to_string();
        assert!(error.contains("it is locked"), "{error}");
        assert_eq!(std::mem::take(&mut *requests.lock()), ["DELETE /logs/locked"], "bulk is not tried again");
    }
}

/// Decides whether a mock store returns a key in a listing from an offset.
type OffsetRule = fn(key: &str, offset: &str) -> bool;

/// Six objects in each hour of two days, and one without an hour.
fn table_keys() -> Vec<String> {
    let hours = (0..48).map(|hour| format!("t/dt={}/hour={:02}", hour / 24, hour % 24));
    hours
        .flat_map(|hour| (0..6).map(move |nth| format!("{hour}/{nth}")))
        .chain(["t/dt=_/hour=_/0".to_owned()])
        .collect()
}

fn list_table(request: &Request, rule: OffsetRule, has_delimiters: bool) -> (StatusCode, String) {
    let query: HashMap<_, _> = url::form_urlencoded::parse(request.uri().query().unwrap().as_bytes()).collect();
    let prefix = query["prefix"].as_ref();
    let mut entries = BTreeSet::new();
    for key in table_keys().iter().filter(|key| query.get("start-after").is_none_or(|offset| rule(key, offset))) {
        let Some(rest) = key.strip_prefix(prefix) else { continue };
        entries.insert(match rest.split_once('/').filter(|_| has_delimiters && query.contains_key("delimiter")) {
            Some((name, _)) => format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"),
            None => format!(
                "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            ),
        });
    }
    (StatusCode::OK, format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(entries)))
}

#[tokio::test]
async fn listing_from_an_offset_has_the_later_keys_whatever_the_store_makes_of_offsets() {
    fn skips_named_directory(key: &str, offset: &str) -> bool {
        key > offset && !key.starts_with(&format!("{offset}/"))
    }
    fn stays_in_directory(key: &str, offset: &str) -> bool {
        key > offset && key.starts_with(offset.rsplit_once('/').unwrap().0)
    }
    let stores: [(&str, Responder, bool); 6] = [
        ("Amazon", |it| list_table(it, |key, offset| key > offset, true), true),
        ("SeaweedFS", |it| list_table(it, skips_named_directory, true), true),
        ("ignores offsets", |it| list_table(it, |_, _| true, true), true),
        ("returns nothing", |it| list_table(it, |_, _| false, true), false),
        ("stays in the directory", |it| list_table(it, stays_in_directory, true), false),
        ("lacks delimiters too", |it| list_table(it, |_, _| false, false), false),
    ];
    for (name, respond, is_trusted) in stores {
        let (server, requests) = serve(respond).await;
        let [store, _] = s3_and_azure(&server);
        for offset in ["t/dt=0/hour=00", "t/dt=1/hour=10", "t/dt=2/hour=03", "t/dt=0/hour=23/3", "t/dt=1/hour=18"] {
            requests.lock().clear();
            let listing = store.objects.list_with_offset(Some(&"t".into()), &offset.into());
            let mut listed: Vec<String> = listing.map_ok(|it| it.location.into()).try_collect().await.unwrap();
            listed.sort();
            assert_eq!(
                listed,
                Vec::from_iter(table_keys().into_iter().filter(|key| **key > *offset)),
                "{name} {offset}"
            );
        }
        assert_eq!(requests.lock().len() == 1, is_trusted, "{name}");
    }
}

#[tokio::test]
async fn retries_end_in_time_for_the_caller_to_get_the_stores_error() {
    let (server, requests) = serve(|_| (StatusCode::SERVICE_UNAVAILABLE, "SlowDown".to_owned())).await;
    let [store, _] = s3_and_azure(&server);
    let error = crate::timeout(Duration::from_secs(3), store.objects.get(&store.path("a"))).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("SlowDown"), "{error}");
    assert_eq!(ErrorClass::from(&error), ErrorClass::Failing);
    assert!(requests.lock().len() > 3);
}

#[tokio::test]
async fn errors_fall_into_three_classes() {
    // The requested key spells out the status and the error code to respond with.
    let (server, _) = serve(|request| {
        let (status, code) = request.uri().path().rsplit('/').next().unwrap().split_once('-').unwrap();
        (status.parse().unwrap(), format!("<Error><Code>{code}</Code></Error>"))
    })
    .await;
    let [store, _] = s3_and_azure(&server);
    for (response, class) in [
        ("404-NoSuchKey", ErrorClass::Gone),
        ("403-InvalidObjectState", ErrorClass::Refused),
        ("403-AccessDenied", ErrorClass::Refused),
        ("409-BlobArchived", ErrorClass::Refused),
        ("400-KMS.DisabledException", ErrorClass::Refused),
        ("400-CloudKmsDisabledKey", ErrorClass::Refused),
        ("403-UserProjectAccountProblem", ErrorClass::Failing),
        ("403-InvalidAccessKeyId", ErrorClass::Failing),
        ("400-ExpiredToken", ErrorClass::Failing),
        ("401-Unauthorized", ErrorClass::Failing),
    ] {
        assert_eq!(ErrorClass::from(&store.objects.get(&store.path(response)).await.unwrap_err()), class, "{response}");
    }
}

#[test]
fn address_has_no_credential() {
    let options = [
        ("endpoint", "http://ann:MARKER@127.0.0.1:9/base/?sig=MARKER"),
        ("region", "north"),
        ("skip_signature", "true"),
    ];
    let endpoint = Some("http://127.0.0.1:9/base".to_owned());
    let expected = Address::S3 { endpoint, region: Some("north".to_owned()), is_virtual_hosted: false };
    assert_eq!(open("s3://logs", &options).address, Some(expected));
}
