//! Removes erased values from the silences in a warehouse, including those that have ended.
//!
//! A silence with such a value in a label is deleted, since it is about rows that no longer exist. One that only has it
//! in its reason stays in force, and loses the reason.
use crate::runner::silence::Silence;
use metlog_reports::saved::{Error, Item, Kind, Library};
use metlog_runtime::boxed;
use metlog_store::Store;
use std::collections::BTreeSet;

const ERASED_REASON: &str = "(removed by an erasure)";

/// Tells whether a label's value, a reason or a word of a reason must be erased.
type IsErased<'e> = &'e dyn Fn(&str) -> bool;

/// All stored versions of a warehouse's silences.
#[derive(Debug)]
pub struct StoredSilences {
    library: Library,
    all: Vec<(Item, Silence)>,
}

impl StoredSilences {
    /// Reads the silences.
    ///
    /// # Errors
    /// If the store fails.
    #[boxed]
    pub async fn read(store: &Store) -> Result<StoredSilences, Error> {
        let library = Library::new(store.objects.clone(), store.prefix.clone(), store.folder.clone());
        let parse = |item: Item| {
            let silence = toml::from_str(item.text.as_ref().ok()?).ok()?;
            Some((item, silence))
        };
        let all = library.all_versions(Kind::Silence).await?.into_iter().filter_map(parse).collect();
        Ok(StoredSilences { library, all })
    }

    /// The texts that may have been copied from rows.
    pub fn terms(&self) -> BTreeSet<&str> {
        self.all.iter().flat_map(|(_, silence)| terms_of(silence)).collect()
    }

    /// The number of silences that [`StoredSilences::erase`] would change.
    pub fn count(&self, is_erased: IsErased<'_>) -> u64 {
        self.all.iter().filter(|(_, silence)| terms_of(silence).any(is_erased)).count() as u64
    }

    /// Removes the erased values.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn erase(&self, is_erased: IsErased<'_>) -> Result<(), Error> {
        for (item, silence) in self.all.iter().filter(|(_, silence)| terms_of(silence).any(is_erased)) {
            let text = if label_values(silence).any(is_erased) { None } else { without_reason(item) };
            self.library.erase_version(Kind::Silence, item, text.as_deref()).await?;
        }
        Ok(())
    }
}

fn label_values(silence: &Silence) -> impl Iterator<Item = &str> {
    silence.labels.values().map(String::as_str).filter(|value| !value.is_empty())
}

fn terms_of(silence: &Silence) -> impl Iterator<Item = &str> {
    let reason = if silence.reason == ERASED_REASON { "" } else { silence.reason.as_str() };
    let words = reason.split(|c: char| c.is_whitespace() || ",;=/()'\"".contains(c));
    let words = words.map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()));
    label_values(silence).chain(words.chain([reason]).filter(|term| !term.is_empty()))
}

/// Returns the silence's text with another reason, and all other keys unchanged.
fn without_reason(item: &Item) -> Option<String> {
    let mut table: toml::Table = toml::from_str(item.text.as_ref().ok()?).ok()?;
    table.insert("reason".to_owned(), ERASED_REASON.into());
    toml::to_string(&table).ok()
}
