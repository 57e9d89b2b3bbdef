//! Replays attacks against a running binary. Each file in `tests/attacks` is one attack.
use super::{Context, NOTEBOOK};
use crate::TaskResult;
use crate::command::run;
use crate::workspace::files;

const DIRECTORY: &str = "tests/attacks";

/// Runs the named attacks, or all, one after another. The kernel may drop no datagram, so they need a quiet machine.
pub(super) fn test(context: &Context) -> TaskResult {
    let files = files()?;
    let all: Vec<&str> =
        files.iter().filter_map(|file| file.strip_prefix(DIRECTORY).ok()?.to_str()?.strip_suffix(".py")).collect();
    if let Some(unknown) = context.arguments.names.iter().find(|name| !all.contains(&name.as_str())) {
        return Err(format!("no attack is named `{unknown}`; there are {}", all.join(", ")));
    }
    let selected: Vec<&str> = all.into_iter().filter(|name| context.arguments.selects(name)).collect();
    if selected.is_empty() {
        return Err(format!("{DIRECTORY}: there is no attack"));
    }
    let attack = |name: &&str| run(&mut context.script(NOTEBOOK, &format!("{DIRECTORY}/{name}.py"))).err();
    let failures: Vec<String> = selected.iter().filter_map(attack).collect();
    println!("{} passed, {} failed", selected.len() - failures.len(), failures.len());
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}
