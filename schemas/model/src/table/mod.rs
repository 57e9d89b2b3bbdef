//! The tables of the warehouse: one file per table, and one registry that all other code uses.
//!
//! A table's file provides `definition()`, with its columns, their meaning, encoding and order, and `Rows`, which
//! builds its rows. Nothing outside this folder matches on tables.
//!
//! Types are those that Hive 4, Spark, DuckDB and DataFusion all read: UTC microsecond timestamps, no unsigned
//! numbers, no views.
mod builder;
mod definition;
mod map;
pub mod messages;
pub mod metrics;
pub mod pings;
pub mod probes;
pub mod sample_metadata;
pub mod samples;
pub mod spans;
#[cfg(feature = "toy")]
pub mod toy;

pub use crate::column::{list_type, map_type, timestamp_type};
pub use builder::{Builders, RowBuilder, TableRows};
pub use definition::{Column, ColumnEncoding, Definition, Owner, PARTITION_COLUMNS};
pub use map::TableMap;
pub use metrics::metrics_rows;

use arrow::datatypes::SchemaRef;
use std::sync::LazyLock;

/// Defines the enum `Table` and its methods from a list such as `messages: Messages`. Each entry has a table's module,
/// whose name is also the table's name in SQL, and its variant. An entry may begin with a `#[cfg]` attribute.
macro_rules! tables {
    ($($(#[$attribute:meta])* $module:ident: $table:ident),* $(,)?) => {
        /// A table of the warehouse.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(usize)]
        pub enum Table {
            $($(#[$attribute])* #[doc = concat!("`", stringify!($module), "`")] $table),*
        }

        impl Table {
            /// The number of tables.
            pub const COUNT: usize = [$($(#[$attribute])* Table::$table),*].len();

            /// All tables.
            pub const ALL: [Table; Table::COUNT] = [$($(#[$attribute])* Table::$table),*];

            /// The table's name in SQL and in paths.
            pub const fn name(self) -> &'static str {
                match self {
                    $($(#[$attribute])* Table::$table => stringify!($module)),*
                }
            }

            fn define(self) -> Definition {
                match self {
                    $($(#[$attribute])* Table::$table => $module::definition()),*
                }
            }

            /// Creates the table's row builder.
            fn builder(self) -> Box<dyn RowBuilder> {
                match self {
                    $($(#[$attribute])* Table::$table => Box::<$module::Rows>::default()),*
                }
            }
        }
    };
}

// One line per table. This order is used in documentation and listings; nothing on disk depends on it.
tables! {
    messages: Messages,
    metrics: Metrics,
    spans: Spans,
    pings: Pings,
    probes: Probes,
    samples: Samples,
    sample_metadata: SampleMetadata,
    #[cfg(feature = "toy")] toy: Toy,
}

static DEFINITIONS: LazyLock<TableMap<Definition>> = LazyLock::new(|| TableMap::of(Table::define));

impl Table {
    /// Looks up a table by name.
    pub fn from_name(name: &str) -> Option<Table> {
        Table::ALL.into_iter().find(|table| table.name() == name)
    }

    /// The table's definition.
    pub fn definition(self) -> &'static Definition {
        &DEFINITIONS[self]
    }

    /// The table's columns, excluding [`PARTITION_COLUMNS`].
    pub fn schema(self) -> SchemaRef {
        self.definition().schema().clone()
    }
}

#[cfg(test)]
mod tests;
