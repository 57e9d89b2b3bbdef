//! `metlog ddl`: the statements that declare the tables in another engine.
use super::print;
use crate::arguments::DdlOptions;
use crate::config;
use crate::failure::Failure;
use crate::output::logs;
use crate::startup::sinks::open_url;
use arrow::datatypes::SchemaRef;
use metlog_kept::Kept;
use metlog_runtime::error::with_causes;

/// Prints the statements; changes nothing.
///
/// # Errors
/// If the configuration is invalid, or the engine cannot declare the tables.
pub(crate) fn run(options: &DdlOptions) -> Result<(), Failure> {
    let url = match &options.warehouse {
        Some(url) => url.clone(),
        None => config::look_into(options.config.as_deref())?.sinks.parquet.require_url()?.to_owned(),
    };
    let mut warehouse = url.clone();
    if warehouse.starts_with("az://") && options.dialect.has_hadoop_urls() {
        warehouse = with_account(&warehouse, options)?;
    }
    print(&match options.iceberg {
        true => options.dialect.iceberg_statements(&warehouse).map_err(Failure::failed)?,
        false => {
            // The other tables can be declared from anywhere, as before a bucket exists.
            let kept = kept_tables(&url, options).unwrap_or_else(|failure| {
                logs::say_failure(&format!("kept tables are not declared: {failure}"));
                Vec::new()
            });
            options.dialect.statements(&warehouse, &kept).map_err(Failure::failed)?
        }
    })
}

/// Returns the names and columns of the kept tables. A bucket is read only if a configuration says how.
fn kept_tables(url: &str, options: &DdlOptions) -> Result<Vec<(String, SchemaRef)>, Failure> {
    let store = match config::local_directory(url) {
        Some(directory) if directory.join(metlog_kept::SCHEMA).exists() => open_url(url, &[])?,
        None if options.warehouse.is_none() => {
            open_url(url, &config::look_into(options.config.as_deref())?.sinks.parquet.options)?
        }
        _ => return Ok(Vec::new()),
    };

    let kept = Kept::from(store);
    let read = async {
        let mut tables = Vec::new();
        for name in kept.names().await? {
            // DuckDB cannot declare a table without objects.
            let view = kept.open(&name).await?.filter(|view| view.periods().next().is_some());
            tables.extend(view.map(|view| (name, view.stored_schema())));
        }
        Ok(tables)
    };
    super::warehouse::runtime()?
        .block_on(read)
        .map_err(|error: metlog_kept::Error| Failure::failed(with_causes(&error)))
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
