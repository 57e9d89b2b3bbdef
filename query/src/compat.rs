//! Paths that programs written against a release use, for items that are defined elsewhere.
pub use crate::api::flight::{BeginSession, flight_router};
pub use crate::api::sql::PARTIAL;
pub use crate::api::{graphite, jaeger, zipkin};
pub use crate::output as format;
pub use metlog_read::permissions::{Permissions, Permissions as Rights, Role};
pub use metlog_read::service::OWNER_TAGS;
pub use metlog_read::{Error, ErrorKind, Hot, decode_cold, filter, service};
