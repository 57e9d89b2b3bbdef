//! `metlog ddl`: the statements that declare the tables in another engine.
use super::print;
use crate::arguments::DdlOptions;
use crate::config;
use crate::failure::Failure;
use crate::startup::sinks::open_url;

/// Prints the statements; changes nothing.
///
/// # Errors
/// If the configuration is invalid, or the engine cannot declare the tables.
pub(crate) fn run(options: &DdlOptions) -> Result<(), Failure> {
    let mut warehouse = match &options.warehouse {
        Some(url) => url.clone(),
        None => config::look_into(options.config.as_deref())?.sinks.parquet.require_url()?.to_owned(),
    };
    if warehouse.starts_with("az://") && options.dialect.has_hadoop_urls() {
        warehouse = with_account(&warehouse, options)?;
    }
    print(&match options.iceberg {
        true => options.dialect.iceberg_statements(&warehouse).map_err(Failure::failed)?,
        false => options.dialect.statements(&warehouse).map_err(Failure::failed)?,
    })
}

/// Returns an Azure URL with the account that the configuration or the environment names. The store is not contacted.
fn with_account(url: &str, options: &DdlOptions) -> Result<String, Failure> {
    let parquet = config::look_into(options.config.as_deref())?.sinks.parquet;
    let is_configured = parquet.url.as_deref().is_some_and(|it| it.starts_with("az://"));
    let store = open_url(url, if is_configured { &parquet.options } else { &[] }).map_err(|failure| {
        Failure::usage(format!(
            "{failure}. Write the warehouse as abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX"
        ))
    })?;
    Ok(store.address.map_or_else(|| url.to_owned(), |address| address.url_for_engines(url)))
}
