//! Users, and which rows they may see.
//!
//! [`Permissions`] travel with each query to the process that runs it and builds its catalogue. For a reader restricted to
//! some loggers, the catalogue contains only tables that filter their rows (`scan/restricted.rs`), so a plan only ever works
//! on the remaining rows. A table that does not declare who owns its rows ([`Definition::owner`]) is omitted from such
//! a catalogue.
//!
//! [`Definition::owner`]: metlog_schemas::table::Definition::owner
use crate::error::{Error, ErrorKind};
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, MapArray, RecordBatch, StringArray};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use metlog_schemas::table::{Owner, Table};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The tags of a series that name its logger. OpenTelemetry's metrics have `service.name`.
pub const OWNER_TAGS: [&str; 3] = ["logger", "service", "service.name"];

/// What a user may do beyond reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Reads.
    Reader,
    /// Reads everything, including information about the server itself.
    Admin,
}

/// A user and what they may see. Result caches must include this in their keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Permissions {
    user: Option<String>,
    role: Role,
    /// `None` means all loggers.
    loggers: Option<BTreeSet<String>>,
    /// Not a [`Role`], because programs match on those exhaustively.
    #[serde(default)]
    can_edit: bool,
}

impl Permissions {
    /// Full access without a user: for a command on a warehouse, or a server without authentication.
    pub const fn everything() -> Permissions {
        Permissions { user: None, role: Role::Admin, loggers: None, can_edit: true }
    }

    /// A user who may do everything.
    pub fn admin(user: impl Into<String>) -> Permissions {
        Permissions { user: Some(user.into()), ..Permissions::everything() }
    }

    /// A user who reads what these loggers sent, or everything.
    pub fn reader(user: impl Into<String>, loggers: Option<Vec<String>>) -> Permissions {
        let loggers = loggers.map(|loggers| loggers.into_iter().collect());
        Permissions { user: Some(user.into()), role: Role::Reader, loggers, can_edit: false }
    }

    /// A reader who may also save reports and dashboards.
    pub fn editor(user: impl Into<String>, loggers: Option<Vec<String>>) -> Permissions {
        Permissions { can_edit: true, ..Permissions::reader(user, loggers) }
    }

    /// The same user without the permission to save.
    #[must_use]
    pub fn read_only(self) -> Permissions {
        Permissions { can_edit: false, ..self }
    }

    /// The same user, seeing at most these loggers; `None` means all.
    #[must_use]
    pub fn within(self, loggers: Option<&BTreeSet<String>>) -> Permissions {
        let Some(loggers) = loggers else { return self };
        let loggers = loggers.iter().filter(|logger| self.sees_logger(logger)).cloned().collect();
        Permissions { role: Role::Reader, loggers: Some(loggers), ..self }
    }

    /// True if all of these loggers are visible; `None` means all that there are.
    pub fn covers(&self, loggers: Option<&BTreeSet<String>>) -> bool {
        self.loggers.as_ref().is_none_or(|own| loggers.is_some_and(|loggers| loggers.is_subset(own)))
    }

    /// True if the user may save reports and dashboards.
    pub fn can_edit(&self) -> bool {
        self.can_edit
    }

    /// The user name; `None` without authentication.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// True for users who may also see information about the server itself, not just about loggers.
    pub fn is_admin(&self) -> bool {
        self.role == Role::Admin
    }

    /// The loggers whose rows are visible; `None` if all are.
    pub fn loggers(&self) -> Option<&BTreeSet<String>> {
        self.loggers.as_ref()
    }

    /// True if some rows are hidden.
    pub fn is_restricted(&self) -> bool {
        self.loggers.is_some()
    }

    /// True if this logger's rows are visible.
    pub fn sees_logger(&self, logger: &str) -> bool {
        self.loggers.as_ref().is_none_or(|loggers| loggers.contains(logger))
    }

    /// True if the series with this name and these tags is visible: its name is one of the loggers, or starts with one
    /// followed by a dot, or one of its [`OWNER_TAGS`] names one.
    pub fn sees_series<'a>(&self, name: &str, tags: impl IntoIterator<Item = (&'a str, &'a str)>) -> bool {
        let Some(loggers) = &self.loggers else { return true };
        let is_below = |logger: &String| {
            name.strip_prefix(logger.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let is_tagged = |(key, value)| OWNER_TAGS.contains(&key) && loggers.contains(value);
        loggers.iter().any(|logger| !logger.is_empty() && is_below(logger)) || tags.into_iter().any(is_tagged)
    }

    /// True if the table is visible at all.
    pub fn sees_table(&self, table: Table) -> bool {
        !self.is_restricted() || table.definition().owner.is_some()
    }

    /// The visible rows of a table. `batch` must have at least the columns that identify a row's owner.
    ///
    /// # Errors
    /// If those columns are missing.
    pub fn filter(&self, table: Table, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        if !self.is_restricted() {
            return Ok(batch.clone());
        }
        match table.definition().owner {
            None => Ok(batch.slice(0, 0)),
            Some(owner) => filter_record_batch(batch, &self.mask(owner, batch)?),
        }
    }

    /// # Errors
    /// [`ErrorKind::Forbidden`] for everybody but admins.
    pub fn require_admin(&self) -> Result<(), Error> {
        if self.is_admin() {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Forbidden, "only users with the role `admin` may see this"))
    }

    /// True for each visible row.
    pub(crate) fn mask(&self, owner: Owner, batch: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        match owner {
            Owner::Column(name) => {
                let loggers = text(batch, name)?;
                Ok(loggers.iter().map(|logger| Some(logger.is_some_and(|logger| self.sees_logger(logger)))).collect())
            }
            Owner::Series => {
                let (names, tags) = (text(batch, "name")?, tags(batch)?);
                let is_seen = |row: usize| {
                    let none = StringArray::from(Vec::<&str>::new());
                    let entries = tags.is_valid(row).then(|| tags.value(row));
                    let (keys, values) = match &entries {
                        Some(entries) => {
                            (entries.column(0).as_string_opt::<i32>(), entries.column(1).as_string_opt::<i32>())
                        }
                        None => (Some(&none), Some(&none)),
                    };
                    let pairs = keys.zip(values).into_iter().flat_map(|(keys, values)| keys.iter().zip(values.iter()));
                    let name = if names.is_valid(row) { names.value(row) } else { "" };
                    self.sees_series(name, pairs.filter_map(|(key, value)| key.zip(value)))
                };
                Ok((0..batch.num_rows()).map(|row| Some(is_seen(row))).collect())
            }
        }
    }
}

/// The columns that identify a row's owner.
pub(crate) fn columns_of(owner: Owner) -> Vec<&'static str> {
    match owner {
        Owner::Column(name) => vec![name],
        Owner::Series => vec!["name", "tags"],
    }
}

fn column<'b>(batch: &'b RecordBatch, name: &str) -> Result<&'b ArrayRef, ArrowError> {
    batch.column_by_name(name).ok_or_else(|| ArrowError::SchemaError(format!("rows are missing the column `{name}`")))
}

fn text(batch: &RecordBatch, name: &str) -> Result<StringArray, ArrowError> {
    // Handles dictionaries too.
    Ok(cast(column(batch, name)?, &DataType::Utf8)?.as_string::<i32>().clone())
}

fn tags(batch: &RecordBatch) -> Result<&MapArray, ArrowError> {
    column(batch, "tags")?.as_map_opt().ok_or_else(|| ArrowError::SchemaError("`tags` is not a map".to_owned()))
}
