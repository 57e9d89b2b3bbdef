//! `metlog-agent completions`: a shell completion script, generated from the definition of the command line.
use crate::arguments::command;
use clap_complete::Shell;

/// Generates the completion script for `shell`.
pub(crate) fn script(shell: Shell) -> String {
    // With a hyphen in the program's name, clap_complete's script for bash completes nothing after a command. So
    // generate that script for a name with `_`, and then register it for the real name.
    let name = if shell == Shell::Bash { "metlog_agent" } else { "metlog-agent" };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), name, &mut script);
    String::from_utf8_lossy(&script).replace("-o default metlog_agent", "-o default metlog-agent")
}
