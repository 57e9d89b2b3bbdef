//! Turns a table name into rows: chooses the hot rows and stored objects that a query reads, and plans the scan.
//!
//! # The idea
//!
//! A table's rows are in three places. Hot rows are held by a listener. That is either this server's listener ([`hot`])
//! or another's ([`peers`]). All other rows are in Parquet [`objects`] in the warehouse. A scan is the union of these
//! three *sources*, and [`table`] plans it. Each source uses the query's filters to skip rows as early as possible. The
//! filters are turned into [`predicate`]s once, and each source uses the predicates that it understands.
//!
//! # Invariants
//!
//! - **Each row is read once.** A query takes a [`snapshot`] of the hot rows first, and lists the store second. A
//!   listener stores its hot rows one segment at a time. If it does so between the two steps, the segment's rows are in
//!   both the snapshot and the listing. So the query ignores that segment's objects.
//! - **Skipping never changes a result.** A source may return rows that fail a filter, because DataFusion applies the
//!   filter again. A source must never drop a row that passes. So an unknown operator, an unknown encoding or a damaged
//!   index rules out nothing. Only a plain [`time_range`] is applied by the scan alone, and exactly.
//! - **No gap goes unseen.** If an object or a peer cannot be read, the query fails or the result is marked as partial.
//!
//! # An example
//!
//! ```sql
//! select payload from messages
//! where timestamp >= '2026-03-04T10:30:00Z' and fields['app'] = 'shop' and payload like '%refused%'
//! ```
//!
//! 1. The three filters become three predicates: two comparisons and a `like`.
//! 2. The time filter chooses the [`partition`]s to list. All rows from 11:00 on pass that filter, so the time column
//!    of these rows is not even read.
//! 3. Listeners are sent all three predicates as a pushdown, and reply with only the hot rows that may match.
//! 4. In each row group of an object, the search index names the blocks of rows that have the entry `app=shop`.
//! 5. For these blocks, the other conditions are tested on dictionaries, which list each distinct value once. `refused`
//!    is looked for in the few distinct shapes of the lines, instead of in every line.
//! 6. Only the `payload` of the remaining rows is decoded.
//!
//! # Adding an operator
//!
//! An operator that DataFusion knows already gives correct results. To let scans use the operator to skip rows:
//!
//! 1. Add a variant to [`predicate::Op`], and recognise the operator in `Predicate::of_test`. No other code has to take
//!    DataFusion's expression apart.
//! 2. Handle the variant in `test` of `predicate/hot.rs`, to which the compiler will lead you. `None` is always
//!    correct.
//! 3. If the operator implies that a row contains some value or substring, return that from `terms` in
//!    `predicate/terms.rs`, so that indexes are searched.
//! 4. If the operator searches long texts, add a case to `Input::of_text` in `objects/search/condition.rs`. On labels
//!    and on map entries, any operator is tested on dictionaries already.
mod cached;
pub(crate) mod counts;
pub(crate) mod csv_table;
pub(crate) mod daily;
pub(crate) mod footers;
pub(crate) mod forward;
pub(crate) mod hot;
pub(crate) mod kept;
pub(crate) mod listed;
pub(crate) mod lookback;
pub(crate) mod map_values;
pub(crate) mod objects;
mod page_reader;
pub(crate) mod partition;
pub(crate) mod pass_through;
pub mod peers;
pub(crate) mod predicate;
pub(crate) mod restricted;
pub(crate) mod rollups;
pub(crate) mod rounded_times;
pub(crate) mod series;
pub(crate) mod series_sql;
pub(crate) mod snapshot;
pub(crate) mod spans;
pub(crate) mod started;
pub(crate) mod status_tables;
pub(crate) mod store;
pub(crate) mod table;
pub(crate) mod tag_condition;
pub(crate) mod text_condition;
pub(crate) mod time_range;
pub(crate) mod trace_index;
pub(crate) mod trace_summaries;
pub(crate) mod unpartitioned;
pub(crate) mod warehouse;
