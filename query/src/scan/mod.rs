//! From a table name to rows: which hot rows and stored objects a query reads, and the plan that reads each row once.
pub(crate) mod footers;
pub(crate) mod hot;
pub(crate) mod map_values;
pub(crate) mod objects;
pub(crate) mod partition;
pub(crate) mod pass_through;
pub mod peers;
pub(crate) mod restricted;
pub(crate) mod snapshot;
pub(crate) mod status_tables;
pub(crate) mod store;
pub(crate) mod table;
pub(crate) mod time_range;
pub(crate) mod trace_index;
pub(crate) mod trace_summaries;
pub(crate) mod unpartitioned;
pub(crate) mod warehouse;
