//! Re-exports items that moved to `metlog_store`, so that programs which use their old paths in this crate still
//! compile. The items are listed one by one, so that the rest of `metlog_store` stays internal.

/// The object store for a URL.
pub mod store {
    pub use metlog_store::{
        CONNECT_TIMEOUT, Fault, REQUEST_TIMEOUT, Store, StoreError, check_option, faults, open_store, usual_options,
        warnings,
    };

    /// Durable writes to a warehouse that is a directory.
    pub mod files {
        pub use metlog_store::files::{TEMPORARY, create, link, put};
    }
}

pub mod parquet {
    pub use metlog_store::parquet::{object_properties, summary_properties};

    /// The configuration of the Parquet sink.
    pub mod config {
        pub use metlog_store::parquet::Config;
    }

    /// Markers that announce late objects.
    pub mod late {
        pub use metlog_store::late::{COMPACTOR_KEY, LATE_AFTER_MICROS, directory, hour, key};
    }
}
