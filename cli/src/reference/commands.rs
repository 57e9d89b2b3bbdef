//! Generates `docs/reference/cli.md` from clap's definition of the command line.
use super::escape;
use crate::arguments::{Arguments, EXIT_CODES};
use clap::{Arg, Command, CommandFactory};

const INTRODUCTION: &str = "# Command line

```sh
metlog up                                        # receive, store and serve
metlog query \"select count(*) from messages\"     # in another terminal
metlog help query                                # a command's part of this page
```

Settings without a flag are in the [configuration file](configuration.md).";

pub(super) fn page() -> String {
    let mut metlog = Arguments::command().disable_help_subcommand(true);
    metlog.build();
    let commands = || metlog.get_subcommands().filter(|command| !command.is_hide_set());
    let mut page = format!("{INTRODUCTION} {EXIT_CODES}\n\n| command | purpose |\n|---|---|\n");
    for command in commands() {
        let name = command.get_name();
        let about = about(command);
        let purpose = about.split(". ").next().unwrap_or_default();
        page += &format!("| [`{name}`](#metlog-{name}) | {purpose} |\n");
    }
    page += "\nEvery command takes these options:\n";
    page += &table(metlog.get_arguments().filter(|argument| argument.is_global_set()));
    page.extend(commands().map(section));
    page
}

fn about(command: &Command) -> String {
    escape(&command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default())
}

fn section(command: &Command) -> String {
    let usage = command.clone().render_usage();
    let notes = command.get_after_help().map(|notes| format!("\n\n{notes}")).unwrap_or_default();
    let is_own = |argument: &&Arg| !argument.is_global_set() && !argument.is_hide_set() && argument.get_id() != "help";
    let options = table(command.get_arguments().filter(is_own));
    format!("\n## metlog {}\n\n{}.\n\n```text\n{usage}{notes}\n```\n{options}", command.get_name(), about(command))
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = arguments.map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| option | meaning | default |\n|---|---|---|\n{rows}") }
}

fn row(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut meaning = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut defaults = Vec::new();
    if argument.get_action().takes_values() {
        let values: Vec<_> = argument.get_possible_values().iter().map(|it| format!("`{}`", it.get_name())).collect();
        if !values.is_empty() {
            meaning = format!("{}. Values: {}", meaning.trim_end_matches('.'), values.join(", "));
        }
        let given = argument.get_default_values().iter().filter(|value| !value.is_empty());
        defaults.extend(given.map(|value| format!("`{}`", value.to_string_lossy())));
    }
    format!("| `{short}{argument}` | {} | {} |\n", escape(&meaning), defaults.join(", "))
}
