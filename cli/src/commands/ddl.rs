//! `metlog ddl`: the statements that declare the tables in another engine.
use super::print;
use crate::arguments::DdlOptions;
use crate::config;
use crate::failure::Failure;

/// Prints the statements; changes nothing.
///
/// # Errors
/// If the configuration is invalid, or the engine cannot declare the tables.
pub(crate) fn run(options: &DdlOptions) -> Result<(), Failure> {
    let warehouse = match &options.warehouse {
        Some(url) => url.clone(),
        None => config::look_into(options.config.as_deref())?.sinks.parquet.require_url()?.to_owned(),
    };
    print(&match options.iceberg {
        true => options.dialect.iceberg_statements(&warehouse).map_err(Failure::failed)?,
        false => options.dialect.statements(&warehouse).map_err(Failure::failed)?,
    })
}
