//! What a scan requests from a peer, and how the peer applies that request to its rows.
use super::SENDERS;
use crate::hot::CompiledPushdown;
use crate::hot::pushdown::Pushdown;
use crate::permissions::Permissions;
use arrow::array::{AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray};
use arrow::compute::{and, filter, filter_record_batch};
use arrow::datatypes::TimestampMicrosecondType;
use arrow::error::ArrowError;
use metlog_model::streams::expand;
use metlog_model::table::Table;
use serde::{Deserialize, Serialize};

/// What precedes the JSON of a [`Pushdown`] in [`Selection::filters`]. Peers of 0.1.1 send and expect it.
const PUSHDOWN_PREFIX: &str = "and ";

/// Rows and columns of a table. The conditions only reduce what is sent: the query applies them again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// The table's name, or [`SENDERS`].
    pub table: String,
    /// The names of the columns. A peer of an older release omits the columns that it lacks.
    pub columns: Vec<String>,
    /// The first and last µs of the rows' time.
    pub times: Option<(i64, i64)>,
    /// The pushdown, whose cost is bounded: a peer never runs SQL. Other entries are ignored.
    pub filters: Vec<String>,
}

impl Selection {
    /// Adds a pushdown.
    #[must_use]
    pub fn with_pushdown(mut self, pushdown: &Pushdown) -> Selection {
        self.filters.extend(serde_json::to_string(pushdown).ok().map(|json| format!("{PUSHDOWN_PREFIX}{json}")));
        self
    }
}

/// Applies a [`Selection`] and a reader's permissions.
#[derive(Debug)]
pub struct Selector {
    selection: Selection,
    table: Option<Table>,
    compiled: CompiledPushdown,
    permissions: Permissions,
}

impl Selector {
    /// Compiles a selection. A pushdown that this release cannot parse is ignored.
    pub fn new(selection: Selection, permissions: Permissions) -> Selector {
        let table = Table::from_name(&selection.table);
        let pushdown =
            selection.filters.iter().find_map(|text| serde_json::from_str(text.strip_prefix(PUSHDOWN_PREFIX)?).ok());
        let compiled = CompiledPushdown::new(&pushdown.unwrap_or_default());
        Selector { selection, table, compiled, permissions }
    }

    /// The table, unless it is [`SENDERS`] or unknown.
    pub fn table(&self) -> Option<Table> {
        self.table
    }

    /// True if the selected table is [`SENDERS`], the list of the programs that send data.
    pub fn is_of_senders(&self) -> bool {
        self.selection.table == SENDERS
    }

    /// The selected part of a batch with all the table's columns.
    ///
    /// # Errors
    /// If the rows are from another table.
    pub fn apply(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let Some(table) = self.table else {
            return self.project(&self.permissions.filter_senders(batch)?);
        };
        let (batch, mask) = self.search(table, batch)?;
        self.compiled.finish(&filter_record_batch(&self.project(&batch)?, &mask)?)
    }

    /// The times of the rows that [`Selector::apply`] returns, in µs.
    ///
    /// # Errors
    /// If the rows are from another table.
    pub fn times(&self, batch: &RecordBatch) -> Result<Vec<i64>, ArrowError> {
        let timeless = || ArrowError::InvalidArgumentError(format!("{} has no times", self.selection.table));
        let table = self.table.ok_or_else(timeless)?;
        let (batch, mask) = self.search(table, batch)?;
        let times = filter(time_column(table, &batch).ok_or_else(timeless)?, &mask)?;
        Ok(times.as_primitive::<TimestampMicrosecondType>().values().to_vec())
    }

    /// Returns a batch from which some unwanted rows may have been removed, and the mask of that batch's selected rows.
    fn search(&self, table: Table, batch: &RecordBatch) -> Result<(RecordBatch, BooleanArray), ArrowError> {
        let is_restricted = self.permissions.is_restricted();
        let batch = if is_restricted { self.permissions.filter(table, &expand(batch)?)? } else { batch.clone() };
        let mut mask = BooleanArray::new(self.compiled.select(&batch), None);
        if let Some((times, (first, last))) = time_column(table, &batch).zip(self.selection.times) {
            mask = and(&mask, &BooleanArray::from_unary(times, |time| (first..=last).contains(&time)))?;
        }
        Ok((batch, mask))
    }

    fn project(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let fields = batch.schema_ref().fields().iter().enumerate();
        let wanted = fields.filter(|(_, field)| self.selection.columns.contains(field.name()));
        batch.project(&wanted.map(|(at, _)| at).collect::<Vec<_>>())
    }
}

fn time_column(table: Table, batch: &RecordBatch) -> Option<&TimestampMicrosecondArray> {
    batch.column_by_name(table.definition().time)?.as_primitive_opt()
}
