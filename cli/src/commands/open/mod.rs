//! The commands that read log files without configuration: `metlog open`, `metlog query --from-files` and
//! `metlog import`.
//!
//! The module `sources` finds the files, `recipe` decides how they are parsed, and `report` tells the user the outcome
//! per file.
//!
//! - `metlog open` (module `serve`) stores the lines with a listener. This one is private and has no sockets (module
//!   `session`). Its data directory is either temporary (module `scratch`) or given as `--data` (module `kept`).
//! - `metlog query --from-files` (module `query`) scans the files directly if possible, and otherwise runs such a
//!   listener.
//! - `metlog import` sends the lines to a running server, in the same way as `metlog replay --state`.
mod kept;
mod query;
mod recipe;
mod report;
mod scratch;
mod serve;
mod session;
mod sources;

pub(crate) use query::query;
pub(crate) use serve::run;

use super::replay;
use crate::arguments::{ImportOptions, ReplayOptions};
use crate::failure::Failure;
use crate::output::logs;
use metlog_logs::parse::Format;
use scratch::Scratch;
use sources::Sources;

/// Runs `metlog import`: sends the files to a running server, until the server has confirmed every line.
///
/// # Errors
/// If a file cannot be read, or the server accepts nothing for a minute.
pub(crate) fn import(options: ImportOptions) -> Result<(), Failure> {
    let ImportOptions { given_to, to, server, logger, service, mut template, state, files } = options;
    let scratch = Scratch::new()?;
    let sources = Sources::find(&files, &scratch, None, false)?;
    template.input_format.get_or_insert(Format::Auto);
    let r#type = template.input(Format::Auto).parse.r#type;
    let files = sources.files.clone();
    let options = ReplayOptions {
        given_to,
        to,
        server,
        rate: 0,
        r#type,
        logger,
        service,
        template,
        dry_run: false,
        follow: false,
        state,
        files,
    };
    let shipped = replay::ship(&options)?;
    report::files(&sources, &shipped.follower.summaries(), &Vec::from_iter(shipped.follower.problems().clone()));
    replay::unverified(shipped.unnumbered).iter().for_each(|remark| logs::say(&remark.to_string()));
    report::outcome(shipped.follower.problems().iter().cloned())
}
