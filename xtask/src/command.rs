//! Runs other programs, and quotes the output of those that fail: in a long log, the cause is hard to find.
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::process::{Command, ExitStatus};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// How the test runners begin to report a failure.
const FAILURE_MARKS: [&str; 6] = ["FAIL", "---- ", "Traceback", "not ok", "✖", "error"];
/// Lines quoted for each failure.
const CONTEXT_LINES: usize = 8;
/// Lines quoted for one command.
const QUOTED_LINES_MAX: usize = 48;

/// Runs a command to completion in the workspace root.
///
/// # Errors
/// If it cannot start or fails. Unless the output goes to a terminal, the error quotes the reported failures.
pub(crate) fn run(command: &mut Command) -> Result<(), String> {
    let words: Vec<_> = std::iter::once(command.get_program()).chain(command.get_args()).collect();
    let line = words.join(OsStr::new(" ")).to_string_lossy().into_owned();
    eprintln!("+ {line}");
    command.current_dir(crate::paths::root());
    // Packages are installed without bytecode. Unless it is kept, each Python process compiles all that it imports.
    command.env_remove("PYTHONDONTWRITEBYTECODE").env("PYTHONPYCACHEPREFIX", crate::paths::cache().join("bytecode"));
    // Cargo sets this for rustc. It would also raise the memory use of a benchmark's peer that uses jemalloc.
    command.env_remove("MALLOC_CONF");
    let ended = if std::io::stdout().is_terminal() {
        command.status().map(|status| (status, Vec::new()))
    } else {
        tee(command, std::io::stdout())
    };
    let (status, output) = ended.map_err(|error| format!("{line}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("failed, {status}: {line}{}", quote(&output))) }
}

/// Runs a command in the workspace root and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let (is_success, output) = output_of_any_status(command)?;
    if is_success { Ok(output) } else { Err(format!("{} failed:\n{output}", command.get_program().display())) }
}

/// Whether the command succeeded, and its standard output; after a failure, its standard error as well.
pub(crate) fn output_of_any_status(command: &mut Command) -> Result<(bool, String), String> {
    let output = command.current_dir(crate::paths::root()).output();
    let mut output = output.map_err(|error| format!("{}: {error}", command.get_program().display()))?;
    if !output.status.success() {
        output.stdout.append(&mut output.stderr);
    }
    Ok((output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned()))
}

/// Appends a command, with its environment, to the arguments of a script that will run it.
pub(crate) fn wrap<'a>(script: &'a mut Command, inner: &Command) -> &'a mut Command {
    for (name, value) in inner.get_envs() {
        match value {
            Some(value) => script.env(name, value),
            None => script.env_remove(name),
        };
    }
    script.arg(inner.get_program()).args(inner.get_args())
}

/// Copies the command's output to `to`, and returns its lines.
fn tee(command: &mut Command, mut to: impl Write + Send + 'static) -> std::io::Result<(ExitStatus, Vec<String>)> {
    let (reader, writer) = std::io::pipe()?;
    let (sender, lines) = mpsc::channel();
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // Closes this process's ends of the pipe.
    command.stdout(std::io::stdout()).stderr(std::io::stderr());
    std::thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            _ = writeln!(to, "{line}");
            _ = sender.send(line);
        }
    });
    let status = child.wait()?;
    // A server that the command left running may hold the pipe open.
    let deadline = Instant::now() + Duration::from_secs(10);
    let next = || lines.recv_timeout(deadline.checked_duration_since(Instant::now())?).ok();
    Ok((status, std::iter::from_fn(next).collect()))
}

/// The lines that follow each failure mark, and the last ones.
fn quote(output: &[String]) -> String {
    let is_marked = |line: &String| FAILURE_MARKS.iter().any(|mark| line.trim_start().starts_with(mark));
    let is_quoted = |at: &usize| {
        at + CONTEXT_LINES >= output.len() || output[..=*at].iter().rev().take(CONTEXT_LINES).any(is_marked)
    };
    (0..output.len()).filter(is_quoted).take(QUOTED_LINES_MAX).map(|at| format!("\n  | {:.500}", output[at])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_quoted_from_both_streams() {
        let (status, output) =
            tee(Command::new("sh").args(["-c", "echo FAIL early >&2; seq 20; exit 3"]), std::io::sink()).unwrap();
        assert_eq!(status.code(), Some(3));
        assert_eq!(quote(&output).replace("\n  |", ""), " FAIL early 1 2 3 4 5 6 7 13 14 15 16 17 18 19 20");
    }
}
