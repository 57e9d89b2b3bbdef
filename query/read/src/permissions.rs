//! Users, and which rows each user may see.
//!
//! [`Permissions`] travel with each query to the process that runs the query and builds its catalogue of tables. A
//! *restricted* reader is limited to some loggers. For such a reader, each table in the catalogue filters its own rows
//! (`query/engine/src/scan/restricted`), so a plan never sees a hidden row. A table that does not declare which columns
//! name a row's logger ([`Definition::owner`]) cannot be filtered, and is left out.
//!
//! [`Definition::owner`]: metlog_model::table::Definition::owner
pub mod owner;

use crate::error::{Error, ErrorKind};
use crate::service::{self, Rules};
use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, StringArray};
use arrow::compute::{cast, filter_record_batch, or};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use metlog_model::table::{Owner, Table};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How much a user may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// May read the rows of the permitted loggers.
    Reader,
    /// May read everything, including information about the server itself.
    Admin,
}

/// A user and what they may see. Result caches must include this in their keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Permissions {
    user: Option<String>,
    /// The groups that give the user's role, if the permissions come from groups.
    #[serde(skip)]
    groups: BTreeSet<String>,
    role: Role,
    /// `None` means all loggers.
    loggers: Option<BTreeSet<String>>,
    /// Whether the user may save reports and dashboards. This is independent of the [`Role`], since an admin can be
    /// [read-only](Permissions::read_only) too.
    #[serde(default)]
    can_edit: bool,
    /// The loggers for which `can_edit` holds; `None` means all that the user may read. It is not sent to workers and
    /// peers, which only read.
    #[serde(skip)]
    editable: Option<BTreeSet<String>>,
    /// The rules for services of the server that the user is asking, if that is not this process.
    #[serde(skip)]
    services: Option<Arc<Rules>>,
}

impl Permissions {
    /// Full access without a user: for a command on a warehouse, or a server without authentication.
    pub const fn everything() -> Permissions {
        Permissions {
            user: None,
            groups: BTreeSet::new(),
            role: Role::Admin,
            loggers: None,
            can_edit: true,
            editable: None,
            services: None,
        }
    }

    /// A user who may do everything.
    pub fn admin(user: impl Into<String>) -> Permissions {
        Permissions { user: Some(user.into()), ..Permissions::everything() }
    }

    /// A user who reads what these loggers sent, or with `None`, what any logger sent.
    pub fn reader(user: impl Into<String>, loggers: Option<Vec<String>>) -> Permissions {
        let loggers = loggers.map(|loggers| loggers.into_iter().collect());
        Permissions {
            user: Some(user.into()),
            groups: BTreeSet::new(),
            role: Role::Reader,
            loggers,
            can_edit: false,
            editable: None,
            services: None,
        }
    }

    /// A reader who may also save reports and dashboards.
    pub fn editor(user: impl Into<String>, loggers: Option<Vec<String>>) -> Permissions {
        Permissions { can_edit: true, ..Permissions::reader(user, loggers) }
    }

    /// The same user, with a role that comes from these groups.
    #[must_use]
    pub fn in_groups(self, groups: BTreeSet<String>) -> Permissions {
        Permissions { groups, ..self }
    }

    /// The groups that give the user's role. For an editor, those in which the user only reads are left out.
    pub fn groups(&self) -> &BTreeSet<String> {
        &self.groups
    }

    /// The same user, who may edit only what belongs to these loggers; `None` means all that the user may read.
    #[must_use]
    pub fn editing_only(self, loggers: Option<Vec<String>>) -> Permissions {
        Permissions { editable: loggers.map(BTreeSet::from_iter), ..self }
    }

    /// The same user without the loggers that they may only read.
    #[must_use]
    pub fn for_editing(&self) -> Permissions {
        self.clone().within(self.editable.as_ref())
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

    /// The same user, asking through a server that has these rules for services.
    #[must_use]
    pub fn with_services(self, services: Option<Arc<Rules>>) -> Permissions {
        Permissions { services, ..self }
    }

    /// The rules for services by which this user's permissions and filters apply.
    pub fn services(&self) -> &Rules {
        self.services.as_deref().unwrap_or(service::rules())
    }

    /// True if all of these loggers are visible; `None` means all that there are.
    pub fn covers(&self, loggers: Option<&BTreeSet<String>>) -> bool {
        self.loggers.as_ref().is_none_or(|own| loggers.is_some_and(|loggers| loggers.is_subset(own)))
    }

    /// True if the user may save anything. [`Permissions::for_editing`] says for which loggers.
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

    /// True if the table is visible at all.
    pub fn sees_table(&self, table: Table) -> bool {
        !self.is_restricted() || table.definition().owner.is_some()
    }

    /// Returns the visible rows of a table. A message is visible if the permitted loggers include either its logger or
    /// the name of its [service]. `batch` must have at least the columns that identify a row's owner.
    ///
    /// # Errors
    /// If those columns are missing.
    pub fn filter(&self, table: Table, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        if !self.is_restricted() {
            return Ok(batch.clone());
        }
        match table.definition().owner {
            None => Ok(batch.slice(0, 0)),
            Some(owner) => {
                let mut mask = self.mask(owner, batch)?;
                if table == Table::Messages {
                    mask = or(&mask, &self.sees_each(&services_of_messages(batch, self.services())?))?;
                }
                filter_record_batch(batch, &mask)
            }
        }
    }

    /// The visible rows of the table of senders.
    ///
    /// # Errors
    /// If the rows have no logger column.
    pub fn filter_senders(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        if !self.is_restricted() {
            return Ok(batch.clone());
        }
        filter_record_batch(batch, &self.mask(Owner::Column("logger"), batch)?)
    }

    /// Checks that the user is an admin.
    ///
    /// # Errors
    /// [`ErrorKind::Forbidden`] for everybody else.
    pub fn require_admin(&self) -> Result<(), Error> {
        if self.is_admin() {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Forbidden, "only users with the role `admin` may see this"))
    }

    /// True for each visible row.
    fn mask(&self, owner: Owner, batch: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        match owner {
            Owner::Column(name) => Ok(self.sees_each(&text(batch, name)?)),
            Owner::Series => {
                let services = self.services().of_all_series(&text(batch, "name")?, column(batch, "tags")?)?;
                let seen = self.sees_each(services.values().as_string::<i32>());
                let is_seen = |ends: &[i32]| Some((ends[0]..ends[1]).any(|at| seen.value(at as usize)));
                Ok(services.offsets().windows(2).map(is_seen).collect())
            }
        }
    }

    fn sees_each(&self, loggers: &StringArray) -> BooleanArray {
        loggers.iter().map(|logger| Some(logger.is_some_and(|logger| self.sees_logger(logger)))).collect()
    }
}

/// The columns that identify a row's owner.
pub fn columns_of(table: Table, owner: Owner) -> Vec<&'static str> {
    match owner {
        Owner::Column(name) if table == Table::Messages => vec![name, "fields"],
        Owner::Column(name) => vec![name],
        Owner::Series => vec!["name", "tags"],
    }
}

/// Returns the service of each message. If the batch has no `fields` column, the logger stands in for the service. That
/// is safe, because the service can only make more rows visible than the logger alone.
fn services_of_messages(batch: &RecordBatch, rules: &Rules) -> Result<StringArray, ArrowError> {
    let loggers = text(batch, "logger")?;
    Ok(match batch.column_by_name("fields") {
        Some(fields) => rules.of_messages(&loggers, service::field_values(fields)?),
        None => loggers,
    })
}

fn column<'b>(batch: &'b RecordBatch, name: &str) -> Result<&'b ArrayRef, ArrowError> {
    batch.column_by_name(name).ok_or_else(|| ArrowError::SchemaError(format!("rows are missing the column `{name}`")))
}

fn text(batch: &RecordBatch, name: &str) -> Result<StringArray, ArrowError> {
    // The cast also expands dictionaries.
    Ok(cast(column(batch, name)?, &DataType::Utf8)?.as_string::<i32>().clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_get_the_form_that_release_0_1_1_reads() {
        let loggers = |names: &[&str]| Some(Vec::from_iter(names.iter().map(ToString::to_string)));
        let member = Permissions::editor("sam", loggers(&["mail", "shop"]))
            .editing_only(loggers(&["shop"]))
            .in_groups(["shop".to_owned()].into());
        let released = r#"{"user":"sam","role":"reader","loggers":["mail","shop"],"can_edit":true}"#;
        assert_eq!(serde_json::to_string(&member).unwrap(), released);
    }
}
