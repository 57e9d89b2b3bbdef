//! Counts the rows of each retention rule, for a dry run and for the log. A filter that selects too much or too little
//! shows in these numbers.
use crate::codec::{RowFilter, times};
use crate::compact::Compactor;
use crate::compact::retention::RetentionRule;
use crate::compact::settings::Cutoffs;
use crate::compact::spelling::Doubts;
use crate::error::Result;
use crate::layout;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::error::ArrowError;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_runtime::boxed;
use std::cell::RefCell;

/// The rows about which one rule decides.
#[derive(Debug, Clone)]
pub struct RuleCount {
    /// `None` for the rows that no rule selects.
    pub rule: Option<RetentionRule>,
    /// The rows that this rule is the first to select.
    pub rows: u64,
    /// How many of these are older than the rule keeps them.
    pub expired: u64,
}

/// Matches the expired rows. It counts all rows that it sees, and inspects them for misspelt rules.
pub(in crate::compact) struct Counting<'c> {
    table: Table,
    pub(in crate::compact) doubts: Doubts,
    cutoffs: &'c Cutoffs,
    /// One for each rule, and a last one for all other rows.
    counts: RefCell<Vec<RuleCount>>,
}

impl Counting<'_> {
    pub(in crate::compact) fn new(table: Table, cutoffs: &Cutoffs) -> Counting<'_> {
        let rules = cutoffs.of_rules().iter().map(|(rule, _)| Some(rule.clone())).chain([None]);
        let counts = RefCell::new(rules.map(|rule| RuleCount { rule, rows: 0, expired: 0 }).collect());
        Counting { table, doubts: Doubts::new(cutoffs), cutoffs, counts }
    }

    /// Logs how many rows of an hour are about to be removed, and why.
    pub(super) fn log(&self, hour: Hour) {
        let directory = layout::directory(self.table.name(), hour);
        for RuleCount { rule, expired, .. } in self.counts.borrow().iter().filter(|count| count.expired > 0) {
            match rule {
                Some(rule) => {
                    tracing::info!(hour = directory, rows = expired, "expired by the rule `{}`", rule.filter())
                }
                None => tracing::info!(hour = directory, rows = expired, "expired, and no rule keeps them longer"),
            }
        }
    }
}

impl RowFilter for Counting<'_> {
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError> {
        let decisions = self.cutoffs.decide(rows)?;
        self.doubts.inspect(rows, times(self.table, rows)?, &decisions)?;

        let mut counts = self.counts.borrow_mut();
        let others = counts.len() - 1;
        for decision in &decisions {
            let count = &mut counts[decision.rule.unwrap_or(others)];
            count.rows += 1;
            count.expired += u64::from(decision.is_expired);
        }
        Ok(decisions.iter().map(|decision| Some(decision.is_expired)).collect())
    }
}

impl Compactor {
    /// Reads a whole table, and counts the rows of each retention rule, and last all other rows. What has expired goes
    /// by the time of the last pass, which may be a dry run.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed(?Send)]
    pub async fn count_by_rule(&mut self, table: Table) -> Result<Vec<RuleCount>> {
        let cutoffs = self.context.cutoffs(table, 0);
        let counting = Counting::new(table, &cutoffs);
        self.count(table, &counting).await?;
        Ok(counting.counts.into_inner())
    }
}
