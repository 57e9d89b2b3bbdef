//! Recognises whether a directory or prefix holds a warehouse, so that a command does not write to the wrong place.
use crate::error::Result;
use crate::layout::Kind;
use crate::storage::Storage;
use futures::TryStreamExt;
use metlog_model::ddl::ICEBERG_DIRECTORY;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_store::{ONE_COPY_KEY, Store};

/// The directory in which listeners claim their names before storing any row.
const OWNERS: &str = "_owners";
/// The top-level names that a warehouse can have before any listener has claimed a name.
const EARLY: [&str; 9] =
    [ONE_COPY_KEY, "catalog", ICEBERG_DIRECTORY, "listeners", "servers", "saved", "alerts", "_probe", "lost+found"];

/// What a directory or prefix holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Objects of a table, or signs of a listener that has not stored any yet.
    Warehouse,
    /// Nothing but a few files that a new warehouse can have. The place may be a new warehouse, or a mistyped name.
    Empty,
    /// Something else, such as the parent or a subdirectory of a warehouse.
    Other,
}

impl Place {
    /// Finds out what `store` holds, without writing anything.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn of(store: &Store) -> Result<Place> {
        let storage = Storage::from(store.clone());
        let top = storage.store.list_with_delimiter(Some(&storage.prefix)).await?;
        let has = |name: &str| top.common_prefixes.iter().any(|path| path.filename() == Some(name));
        if has(OWNERS) {
            return Ok(Place::Warehouse);
        }
        for table in Table::ALL.into_iter().filter(|table| has(table.name())) {
            let mut objects = storage.store.list(Some(&storage.path(table.name())));
            while let Some(meta) = objects.try_next().await? {
                let path = ObjectPath::parse(storage.key(&meta.location));
                // Merged objects alone prove nothing, because a warehouse's subdirectory `merged/` looks like a
                // warehouse that has only merged objects.
                if path.is_some_and(|path| Kind::from(&path) == Kind::Original || has("catalog")) {
                    return Ok(Place::Warehouse);
                }
            }
        }
        let mut names = top.common_prefixes.iter().chain(top.objects.iter().map(|meta| &meta.location));
        let is_early = |name: &str| name.is_empty() || name.starts_with('.') || EARLY.contains(&name);
        Ok(if names.all(|path| is_early(storage.key(path))) { Place::Empty } else { Place::Other })
    }
}
