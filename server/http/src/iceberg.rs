//! Serves a read-only REST catalog for Apache Iceberg, a table format that outside query engines such as Spark and
//! DuckDB can read.
//!
//! The compactor exports Iceberg metadata that lists each table's files. The catalog only provides each table's newest
//! metadata. Engines then read the files from the store, with their own credentials.
use crate::error;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::future::join_all;
use metlog_model::ddl::{ICEBERG_CURRENT_METADATA, ICEBERG_DIRECTORY};
use metlog_model::table::Table;
use metlog_read::Permissions;
use metlog_runtime::openapi::Description;
use metlog_store::checksum::decode_json;
use metlog_store::{Address, Store};
use object_store::ObjectStoreExt;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The OpenAPI description of this file's routes.
pub const OPENAPI: Description = Description::new(include_str!("iceberg.json"));

/// The only namespace. The usual names are unsuitable: `main` is special in DuckDB, and `default` is a keyword.
const NAMESPACE: &str = "warehouse";

/// The endpoints that the catalog advertises. Clients that understand this list attempt nothing else.
const ENDPOINTS: [&str; 6] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Path(#[from] PathRejection),
    #[error(transparent)]
    Query(#[from] QueryRejection),
    #[error("the catalog requires access to all loggers")]
    Restricted,
    #[error("the catalog is read-only")]
    ReadOnly,
    #[error("no such path: the catalog's address ends in /iceberg, and it has only namespaces and tables")]
    NoRoute,
    #[error("there is no namespace {0:?}: the tables are in {NAMESPACE:?}")]
    NoNamespace(String),
    #[error("there is no table {0:?}")]
    NoTable(String),
    #[error("{0} is not exported yet: wait for the next merge pass, or run `metlog compact`")]
    NotExported(String),
    #[error("the export of {0} is damaged: wait for the next merge pass, or run `metlog compact`")]
    Damaged(String),
    #[error("the warehouse cannot be read: {0}")]
    Store(#[from] object_store::Error),
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let (status, exception) = match &self {
            Error::Path(_) | Error::Query(_) => (StatusCode::BAD_REQUEST, "BadRequestException"),
            Error::Restricted | Error::ReadOnly => (StatusCode::FORBIDDEN, "ForbiddenException"),
            Error::NoRoute => (StatusCode::NOT_FOUND, "NotFoundException"),
            Error::NoNamespace(_) => (StatusCode::NOT_FOUND, "NoSuchNamespaceException"),
            Error::NoTable(_) | Error::NotExported(_) => (StatusCode::NOT_FOUND, "NoSuchTableException"),
            Error::Damaged(_) | Error::Store(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailableException"),
        };
        error::for_iceberg(status, exception, &self.to_string())
    }
}

/// Returns the routes of the catalog for this warehouse.
pub fn routes(store: Store) -> Router {
    let routes = [
        ("/iceberg/v1/config", get(config)),
        ("/iceberg/v1/namespaces", get(list_namespaces).post(refuse)),
        ("/iceberg/v1/namespaces/{namespace}", get(load_namespace).delete(refuse)),
        ("/iceberg/v1/namespaces/{namespace}/tables", get(list_tables).post(refuse)),
        ("/iceberg/v1/namespaces/{namespace}/tables/{table}", get(load_table).post(refuse).delete(refuse)),
        ("/iceberg/{*rest}", get(|| async { Error::NoRoute }).post(refuse).delete(refuse)),
    ];
    OPENAPI.register(Router::new(), Router::route, routes).route_layer(from_fn(guard)).with_state(store)
}

/// Refuses readers who are restricted to some loggers, and answers a successful HEAD with the 204 that clients expect.
async fn guard(permissions: Permissions, request: Request, next: Next) -> Result<Response, Error> {
    if permissions.is_restricted() {
        return Err(Error::Restricted);
    }
    let method = request.method().clone();
    let response = next.run(request).await;
    let confirms_existence = method == Method::HEAD && response.status().is_success();
    Ok(if confirms_existence { StatusCode::NO_CONTENT.into_response() } else { response })
}

async fn refuse() -> Error {
    Error::ReadOnly
}

/// Returns the catalog's configuration. The store's address is only a default and not an override, since a client may
/// reach the store under a different name than the server does.
async fn config(State(store): State<Store>) -> Json<Value> {
    let defaults = store.address.clone().map(store_properties).unwrap_or_default();
    // Without this setting, older Java clients would post a report after every scan.
    let overrides = json!({"rest-metrics-reporting-enabled": "false"});
    Json(json!({"defaults": defaults, "overrides": overrides, "endpoints": ENDPOINTS}))
}

/// Converts a store's address to Iceberg's properties. Iceberg's Java and Python clients name some properties
/// differently.
fn store_properties(address: Address) -> BTreeMap<&'static str, String> {
    let properties = match address {
        Address::S3 { endpoint, region, is_virtual_hosted } => vec![
            ("s3.path-style-access", endpoint.as_ref().map(|_| (!is_virtual_hosted).to_string())),
            // A virtual-hosted endpoint already contains the bucket's name, which engines would add once more.
            ("s3.endpoint", endpoint.filter(|_| !is_virtual_hosted)),
            ("s3.region", region.clone()),
            ("client.region", region),
        ],
        Address::Gs { endpoint } => vec![("gcs.service.host", endpoint)],
        Address::Az { account, .. } => vec![("adls.account-name", account)],
    };
    properties.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

#[derive(Deserialize)]
struct Listing {
    #[serde(default)]
    parent: String,
}

async fn list_namespaces(listing: Result<Query<Listing>, QueryRejection>) -> Result<Json<Value>, Error> {
    let Query(Listing { parent }) = listing?;
    if parent.is_empty() {
        return Ok(Json(json!({"namespaces": [[NAMESPACE]]})));
    }
    require_namespace(parent)?;
    Ok(Json(json!({"namespaces": []})))
}

async fn load_namespace(namespace: Result<Path<String>, PathRejection>) -> Result<Json<Value>, Error> {
    require_namespace(namespace?.0)?;
    Ok(Json(json!({"namespace": [NAMESPACE], "properties": {}})))
}

/// Lists only the exported tables, since some engines load every table that is listed.
async fn list_tables(
    State(store): State<Store>,
    namespace: Result<Path<String>, PathRejection>,
) -> Result<Json<Value>, Error> {
    require_namespace(namespace?.0)?;
    let found = join_all(Table::ALL.map(|table| read_metadata(&store, table))).await;
    let mut identifiers = Vec::new();
    for (table, metadata) in Table::ALL.into_iter().zip(found) {
        if metadata?.is_some() {
            identifiers.push(json!({"namespace": [NAMESPACE], "name": table.name()}));
        }
    }
    Ok(Json(json!({"identifiers": identifiers})))
}

async fn load_table(
    State(store): State<Store>,
    names: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<Value>, Error> {
    let Path((namespace, name)) = names?;
    // An unknown namespace must give `NoTable` too. For example, `messages.files` is Iceberg's built-in table of the
    // files of `messages`. Spark first asks for it as an ordinary table `files` in a namespace that ends in `messages`,
    // and tries the built-in meaning only after `NoTable`.
    let table = Table::ALL.into_iter().find(|table| namespace == NAMESPACE && table.name() == name);
    let table = table.ok_or_else(|| Error::NoTable(format!("{namespace}.{name}")))?;
    let Some(stored) = read_metadata(&store, table).await? else { return Err(Error::NotExported(name)) };
    let metadata: Value = decode_json(&stored).unwrap_or_default();
    let Some(location) = versioned_location(&metadata) else { return Err(Error::Damaged(name)) };
    Ok(Json(json!({"metadata-location": location, "metadata": metadata, "config": {}})))
}

/// Returns the location of the metadata's versioned file. The export writes the metadata twice: under a name with the
/// version, and under a fixed name that the catalog reads. Clients detect a new version by a new location, so they must
/// be given the versioned name.
fn versioned_location(metadata: &Value) -> Option<String> {
    let version = metadata["current-snapshot-id"].as_u64()?;
    Some(format!("{}/metadata/v{version}.metadata.json", metadata["location"].as_str()?))
}

async fn read_metadata(store: &Store, table: Table) -> object_store::Result<Option<Vec<u8>>> {
    let path = store.path(&format!("{ICEBERG_DIRECTORY}/{}/metadata/{ICEBERG_CURRENT_METADATA}", table.name()));
    match store.objects.get(&path).await {
        Ok(object) => Ok(Some(object.bytes().await?.into())),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn require_namespace(name: String) -> Result<(), Error> {
    if name == NAMESPACE { Ok(()) } else { Err(Error::NoNamespace(name)) }
}
