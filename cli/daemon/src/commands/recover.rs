//! `metlog recover`: tries again to deliver the files that a listener has moved to the directory `set_aside`, because
//! they were corrupt or a sink refused them.
use super::print;
use crate::arguments::{AddressOptions, ConfigOptions};
use crate::config::{self, Program};
use crate::failure::Failure;
use crate::output::plural::{counted, verb};
use crate::startup::{private, sinks};
use metlog_listener::{Redelivered, redeliver};
use tokio::runtime::Runtime;

const NOTHING: &str = "nothing is set aside, so there is nothing to recover\n";

/// Offers the files in `set_aside` to the sinks, and prints the outcome for each file.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, and 1 if another metlog is using the data folder, or anything is still
/// set aside.
pub fn run(program: Program, options: &ConfigOptions) -> Result<(), Failure> {
    let mut config =
        config::load_for(program, options.config.as_deref(), options.data.as_deref(), &AddressOptions::default())?;
    // The service may get its data directory from `METLOG_DATA`, which the user's shell lacks. A directory that does
    // not exist is then probably the wrong one, so stop before anything is created there.
    if !config.listener.data.exists() {
        let data = config.listener.data.display();
        tracing::warn!("the data directory {data} does not exist; `--data` names another");
        return print(NOTHING);
    }
    private::refuse_root(&config.listener.data, "data directory")?;

    let runtime = Runtime::new().map_err(Failure::failed)?;
    let warehouse = sinks::open_warehouse_if_any(&config)?;
    let configured_name = config.listener.name.clone();
    let mut others = runtime.block_on(sinks::open_for_writing(&mut config, warehouse))?;
    let mut store = others.remove(0);
    let offered = runtime.block_on(redeliver(&config.listener, &configured_name, &mut store, &mut others));
    let offered = offered.map_err(Failure::failed)?;
    if offered.is_empty() {
        return print(NOTHING);
    }
    let left = offered.iter().filter(|offered| offered.left.is_some()).count();
    print(&offered.iter().map(line).collect::<String>())?;
    match left {
        0 => Ok(()),
        left => Err(Failure::failed(format!(
            "{} {} still set aside",
            counted(left as u64, "file"),
            verb(left as u64, "is", "are")
        ))),
    }
}

fn line(offered: &Redelivered) -> String {
    let stored = counted(offered.stored, "message");
    match &offered.left {
        None => format!("{}: {stored} stored\n", offered.file.display()),
        Some(why) => format!("{}: {stored} stored, still set aside: {why}\n", offered.file.display()),
    }
}
