//! Keeps a misspelt retention rule from costing the rows that it was meant to keep.
//!
//! With `type=purchse` kept for years, the purchases would expire with all other messages. So rows are not removed if a
//! rule has a name that no stored row has, and would keep some of them with a similar name. The pass reports an error
//! instead. A rule for an event that nobody sends yet stops nothing, unless a similar one is sent.
use super::context::Context;
use super::report::Report;
use super::retention::Selection;
use super::settings::{Cutoffs, Decision};
use crate::codec::RowFilter;
use crate::error::{Error, Result};
use arrow::array::{BooleanArray, RecordBatch};
use arrow::error::ArrowError;
use metlog_filter::spelling::{Name, names};
use metlog_filter::{Filter, service};
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::HOUR;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

/// The search for a name goes on with this many objects at a time.
const OBJECTS_AT_ONCE: usize = 4;

/// The names in a table's rules, and the similar names among the expired rows that have been inspected.
pub(super) struct Doubts(Vec<Doubt>);

struct Doubt {
    /// The index of the name's rule.
    rule: usize,
    /// The cutoff of that rule.
    cutoff: i64,
    name: Name,
    similar: OnceCell<String>,
}

/// The terms that the table has been searched for, each with the time in µs at which no row had it, or else `None`.
#[derive(Default)]
pub(super) struct SearchedNames(RefCell<BTreeMap<(Table, String), Option<i64>>>);

impl Doubts {
    pub(super) fn new(cutoffs: &Cutoffs) -> Doubts {
        let mut doubts = Vec::new();
        for (index, (rule, cutoff)) in cutoffs.of_rules().iter().enumerate() {
            if let Selection::Filter(text) = rule.selection() {
                let doubt = |name| Doubt { rule: index, cutoff: *cutoff, name, similar: OnceCell::new() };
                doubts.extend(names(rule.filter(), text).into_iter().map(doubt));
            }
        }
        Doubts(doubts)
    }

    /// Looks for expired rows whose fate may be another if a name were spelled like theirs.
    pub(super) fn inspect(
        &self,
        rows: &RecordBatch,
        times: &[i64],
        decisions: &[Decision],
    ) -> std::result::Result<(), ArrowError> {
        for Doubt { rule, cutoff, name, similar } in self.0.iter().filter(|doubt| doubt.similar.get().is_none()) {
            let depends_on_name = |row: usize| match decisions[row] {
                Decision { is_expired: false, .. } => false,
                Decision { rule: deciding, .. } if name.is_negated => deciding == Some(*rule),
                Decision { rule: deciding, .. } => deciding.is_none_or(|it| it > *rule) && times[row] >= *cutoff,
            };
            if let Some(other) = name.similar(rows, depends_on_name)? {
                similar.get_or_init(|| other);
            }
        }
        Ok(())
    }

    /// Returns the reason to keep the inspected rows, if there is one.
    pub(super) async fn objection(&self, context: &Context, table: Table) -> Result<Option<Error>> {
        for Doubt { name, similar, .. } in &self.0 {
            if let Some(similar) = similar.get()
                && !Box::pin(is_stored(context, table, &name.term)).await?
            {
                let term = name.term.to_string();
                return Ok(Some(Error::MisspeltRule { term, quoted: name.quoted(), similar: similar.clone() }));
            }
        }
        Ok(None)
    }
}

/// True if any stored row matches the term. A search in vain reads the whole table, so its result holds for an hour.
async fn is_stored(context: &Context, table: Table, term: &Filter) -> Result<bool> {
    let key = (table, term.to_string());
    let known = context.searched_names.0.borrow().get(&key).copied();
    match known {
        Some(None) => return Ok(true),
        Some(Some(missing_at)) if context.now() < missing_at + HOUR => return Ok(false),
        _ => (),
    }

    let is_found = search(context, table, term).await?;
    context.searched_names.0.borrow_mut().insert(key, (!is_found).then(|| context.now()));
    Ok(is_found)
}

/// Reads a table from its newest rows on, until one matches.
async fn search(context: &Context, table: Table, term: &Filter) -> Result<bool> {
    let view = context.verified_view(table).await?;
    let days = view.days().await?;
    let of_days = days.iter().rev().map(|day| day.hours().map(Partition::Hour).collect());
    for partitions in of_days.chain([vec![Partition::Unknown]]) {
        let objects = Vec::from_iter(view.find(&partitions).await?.objects.into_iter().map(|object| object.meta));
        for some in objects.rchunks(OBJECTS_AT_ONCE) {
            if context.count_rows(table, some.to_vec(), &Matching(term), &mut Report::default()).await? > 0 {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

struct Matching<'f>(&'f Filter);

impl RowFilter for Matching<'_> {
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError> {
        self.0.select(rows, service::rules())
    }
}
