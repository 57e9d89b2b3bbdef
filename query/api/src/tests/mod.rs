//! Tests the APIs, and through them the pool of worker processes.
#[allow(dead_code, reason = "the engine's tests use the rest")]
#[path = "../../../engine/src/tests/fake_store.rs"]
mod fake_store;
#[allow(dead_code, reason = "the engine's tests use the rest")]
#[path = "../../../engine/src/tests/fixtures.rs"]
mod fixtures;
mod http;
mod responses;
mod streamed;
mod workers;

use fixtures::*;
use futures::FutureExt;
use metlog_engine::{Config, Engine, Hot};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::path::Path;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
